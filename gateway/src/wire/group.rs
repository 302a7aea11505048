//! Conversions for group changes and settings between wire messages and internal types. Clients use both directions.

use fanout::service::GroupInfo;
use fanout::{Code, Fault};
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::{GroupSettings, JoinLink, Pin};
use sequencer::{GroupEdited, GroupSet, Joining, LinkId};

use super::proto;
use super::proto::group_edited::What;
use crate::wire::convert::{id_bytes, id16, role_number, users};

fn numbers(users: Vec<UserId>) -> Vec<u64> {
    users.into_iter().map(|user| user.0).collect()
}

/// Encodes a group change.
pub fn edited_to_wire(what: GroupEdited) -> proto::GroupEdited {
    let of = |users| proto::GroupUsers { users: numbers(users) };
    let what = match what {
        GroupEdited::Set(set) => What::Set(set_to_wire(set)),
        GroupEdited::Announced(text) => What::Announced(text),
        GroupEdited::Roles { admin, users } => What::Roles(proto::GroupRoles { admin, users: numbers(users) }),
        GroupEdited::Transferred(user) => What::Transferred(user.0),
        GroupEdited::Muted { user, until } => What::Muted(muted_to_wire(user, until)),
        GroupEdited::Linked { link, until, uses } => {
            What::Linked(proto::GroupLinked { link_id: id_bytes(link.0), until_ms: until.0, uses })
        }
        GroupEdited::Unlinked(link) => What::Unlinked(proto::GroupUnlinked { link_id: id_bytes(link.0) }),
        GroupEdited::Nicknamed { user, name } => What::Nicknamed(proto::GroupNickname { user: user.0, nickname: name }),
        GroupEdited::Pinned { seq, is_pinned } => {
            What::Pinned(proto::GroupPinned { seq_id: seq.0, removed: !is_pinned })
        }
        GroupEdited::Invited(users) => What::Invited(of(users)),
        GroupEdited::Asked => What::Asked(true),
        GroupEdited::Declined(users) => What::Declined(of(users)),
        GroupEdited::Dissolved => What::Dissolved(true),
        GroupEdited::Lifetime(ms) => What::LifetimeMs(ms),
    };
    proto::GroupEdited { what: Some(what) }
}

/// The inverse of [`edited_to_wire`]. Returns `None` for a change from a newer version.
pub fn edited(edited: proto::GroupEdited) -> Option<GroupEdited> {
    Some(match edited.what? {
        What::Set(wire) => GroupEdited::Set(set(wire).ok()?),
        What::Announced(text) => GroupEdited::Announced(text),
        What::Roles(wire) => roles(wire),
        What::Transferred(user) => GroupEdited::Transferred(UserId(user)),
        What::Muted(wire) => muted(&wire),
        What::Linked(wire) => {
            let (until, uses) = (TimeMs(wire.until_ms), wire.uses);
            GroupEdited::Linked { link: link_id(&wire.link_id).ok()?, until, uses }
        }
        What::Unlinked(wire) => GroupEdited::Unlinked(link_id(&wire.link_id).ok()?),
        What::Nicknamed(wire) => GroupEdited::Nicknamed { user: UserId(wire.user), name: wire.nickname },
        What::Pinned(wire) => GroupEdited::Pinned { seq: SeqId(wire.seq_id), is_pinned: !wire.removed },
        What::Invited(wire) => GroupEdited::Invited(users(wire.users)),
        What::Asked(_) => GroupEdited::Asked,
        What::Declined(wire) => GroupEdited::Declined(users(wire.users)),
        What::Dissolved(_) => GroupEdited::Dissolved,
        What::LifetimeMs(ms) => GroupEdited::Lifetime(ms),
    })
}

/// Encodes the settings to change.
pub fn set_to_wire(set: GroupSet) -> proto::GroupSet {
    proto::GroupSet {
        name: set.name,
        avatar: set.avatar,
        description: set.description,
        joining: set.joining.map(joining_number),
        shows_history: set.shows_history,
        admins_post: set.admins_post,
        members_max: set.members_max,
        slow_seconds: set.slow_seconds,
        members_pin: set.members_pin,
    }
}

/// The inverse of [`set_to_wire`].
pub fn set(set: proto::GroupSet) -> Result<GroupSet, Fault> {
    Ok(GroupSet {
        name: set.name,
        avatar: set.avatar,
        description: set.description,
        joining: set.joining.map(joining).transpose()?,
        shows_history: set.shows_history,
        admins_post: set.admins_post,
        members_max: set.members_max,
        slow_seconds: set.slow_seconds,
        members_pin: set.members_pin,
    })
}

/// Decodes a join link's id.
pub fn link_id(bytes: &[u8]) -> Result<LinkId, Fault> {
    id16(bytes, "link_id").map(LinkId)
}

/// Decodes a grant or revocation of the admin role.
pub fn roles(roles: proto::GroupRoles) -> GroupEdited {
    GroupEdited::Roles { admin: roles.admin, users: users(roles.users) }
}

/// Decodes a mute.
pub fn muted(muted: &proto::GroupMuted) -> GroupEdited {
    GroupEdited::Muted { user: UserId(muted.user), until: TimeMs(muted.until_ms) }
}

fn muted_to_wire(user: UserId, until: TimeMs) -> proto::GroupMuted {
    proto::GroupMuted { user: user.0, until_ms: until.0 }
}

fn joining_number(joining: Joining) -> u32 {
    match joining {
        Joining::Invited => 1,
        Joining::Requested => 2,
        Joining::Open => 3,
    }
}

fn joining(number: u32) -> Result<Joining, Fault> {
    match number {
        1 => Ok(Joining::Invited),
        2 => Ok(Joining::Requested),
        3 => Ok(Joining::Open),
        _ => Err(Fault::new(Code::BadField, format!("joining: there is no {number}"))),
    }
}

/// Encodes the group details that are visible to the reader.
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
    };
    let pending = settings.pending.iter().map(|pending| proto::GroupPending {
        user: pending.user.0,
        invited_by: if pending.is_invited() { pending.by.0 } else { 0 },
        since_ms: pending.since.0,
    });
    let pin = |pin: &Pin| proto::GroupPin { seq_id: pin.seq.0, by: pin.by.0, since_ms: pin.since.0 };
    let link = |link: &JoinLink| proto::GroupLink {
        link_id: id_bytes(link.id.0),
        by: link.by.0,
        until_ms: link.until.0,
        uses_left: link.uses,
    };
    proto::GroupInfo {
        conversation: id_bytes(group.0),
        set: Some(set_to_wire(set)),
        announcement,
        owner: owner.0,
        member_count,
        role: role.map_or(0, role_number),
        muted_until_ms: settings.muted_until.0,
        muted: settings.silenced.iter().map(|silenced| muted_to_wire(silenced.user, silenced.until)).collect(),
        pending: pending.collect(),
        dissolved: settings.is_dissolved,
        pins: settings.pins.iter().map(pin).collect(),
        links: settings.links.iter().map(link).collect(),
        announcement_seq: settings.announced.0,
        confirmed: settings.confirmed,
        has_confirmed,
    }
}
