//! Conversions for group details, changes and settings.

use fanout::service::GroupInfo;
use logstore::id::ConversationId;
use sequencer::state::{GroupSettings, JoinLink, Pin};
use sequencer::{GroupEdited, GroupSet};
use skein_model::RoomSet;
use skein_protocol::convert::group::{muted_to_wire, room_to_wire};

use super::convert::{id_bytes, role_number};
use super::proto;

/// More mutes might not fit in a frame.
const LISTED_MUTES_MAX: usize = 20_000;

pub use skein_protocol::convert::group::{
    edited_from_wire as edited, edited_to_wire, link_id, muted_from_wire as muted, roles_from_wire as roles,
    set_from_wire as set, set_to_wire,
};

/// Encodes the group details that are visible to the requesting user.
pub fn info(group: ConversationId, info: GroupInfo) -> proto::GroupInfo {
    let GroupInfo { name, owner, member_count, role, has_confirmed, settings } = info;
    let GroupSettings { avatar, description, announcement, joining, shows_history, admins_post, .. } = settings;
    let set = GroupSet {
        name: Some(name),
        avatar: Some(avatar),
        description: Some(description),
        joining: Some(joining),
        shows_history: Some(shows_history),
        admins_post: Some(admins_post),
        members_max: Some(settings.members_max),
        slow_seconds: Some(settings.slow_seconds),
        members_pin: Some(settings.members_pin),
        extra: Some(settings.extra.text().to_owned()),
    };
    let pending = settings.pending.iter().map(|pending| proto::GroupPending {
        user: pending.user.0,
        invited_by: if pending.is_invited() { pending.by.0 } else { 0 },
        since_ms: pending.since.0,
    });
    let link = |link: &JoinLink| proto::GroupLink {
        link_id: id_bytes(link.id.0),
        by: link.by.0,
        until_ms: link.until.0,
        uses_left: link.uses,
    };
    proto::GroupInfo {
        conversation: id_bytes(group.0),
        set: Some(room_to_wire(settings.room.settings(), set_to_wire(set))),
        announcement,
        owner: owner.0,
        member_count,
        role: role.map_or(0, role_number),
        muted_until_ms: settings.muted_until.0,
        muted: settings
            .silenced
            .iter()
            .take(LISTED_MUTES_MAX)
            .map(|silenced| muted_to_wire(silenced.user, silenced.until))
            .collect(),
        pending: pending.collect(),
        dissolved: settings.is_dissolved,
        pins: pins(&settings.pins),
        links: settings.links.iter().map(link).collect(),
        announcement_seq: settings.announced.0,
        confirmed: settings.confirmed,
        has_confirmed,
    }
}

/// Encodes the pins of a group or a 1:1.
pub(crate) fn pins(pins: &[Pin]) -> Vec<proto::GroupPin> {
    pins.iter().map(|pin| proto::GroupPin { seq_id: pin.seq.0, by: pin.by.0, since_ms: pin.since.0 }).collect()
}

/// Encodes the change that a group change record holds.
pub(crate) fn change_of_record(body: &[u8]) -> Option<proto::GroupEdited> {
    let of_room = || {
        let set = room_to_wire(RoomSet::decode(body)?, proto::GroupSet::default());
        Some(proto::GroupEdited { what: Some(proto::group_edited::What::Set(set)) })
    };
    GroupEdited::decode(body).map(edited_to_wire).or_else(of_room)
}
