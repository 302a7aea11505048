//! Conversions for group changes and settings.

use skein_ids::{SeqId, TimeMs, UserId};
use skein_model::{BanChange, Code, GroupEdited, GroupSet, Joining, LinkId, RequestError, RoomSet, Watching};

use super::{id_bytes, id16, users};
use crate::proto;
use crate::proto::group_edited::What;

fn user_ids_to_wire(users: Vec<UserId>) -> Vec<u64> {
    users.into_iter().map(|user| user.0).collect()
}

/// Encodes a group change.
pub fn edited_to_wire(what: GroupEdited) -> proto::GroupEdited {
    let of = |users| proto::GroupUsers { users: user_ids_to_wire(users) };
    let what = match what {
        GroupEdited::Set(set) => What::Set(set_to_wire(set)),
        GroupEdited::Announced(text) => What::Announced(text),
        GroupEdited::Roles { admin, users } => What::Roles(proto::GroupRoles { admin, users: user_ids_to_wire(users) }),
        GroupEdited::Transferred(user) => What::Transferred(user.0),
        GroupEdited::Muted { user, until } => What::Muted(muted_to_wire(user, until)),
        GroupEdited::Linked { link, until, uses } => {
            What::Linked(proto::GroupLinked { link_id: id_bytes(link.0), until_ms: until.0, uses })
        }
        GroupEdited::Unlinked(link) => What::Unlinked(proto::GroupUnlinked { link_id: id_bytes(link.0) }),
        GroupEdited::Nicknamed { user, name } => What::Nicknamed(proto::GroupNickname { user: user.0, nickname: name }),
        GroupEdited::MemberExtra { user, extra } => What::MemberExtra(proto::GroupMemberExtra { user: user.0, extra }),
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

/// The inverse of [`edited_to_wire`]. Returns `None` for a kind of group change that only a newer version knows.
pub fn edited_from_wire(edited: proto::GroupEdited) -> Option<GroupEdited> {
    Some(match edited.what? {
        What::Set(wire) => GroupEdited::Set(set_from_wire(wire).ok()?),
        What::Announced(text) => GroupEdited::Announced(text),
        What::Roles(wire) => roles_from_wire(wire),
        What::Transferred(user) => GroupEdited::Transferred(UserId(user)),
        What::Muted(wire) => muted_from_wire(&wire),
        What::Linked(wire) => {
            let (until, uses) = (TimeMs(wire.until_ms), wire.uses);
            GroupEdited::Linked { link: link_id(&wire.link_id).ok()?, until, uses }
        }
        What::Unlinked(wire) => GroupEdited::Unlinked(link_id(&wire.link_id).ok()?),
        What::Nicknamed(wire) => GroupEdited::Nicknamed { user: UserId(wire.user), name: wire.nickname },
        What::MemberExtra(wire) => GroupEdited::MemberExtra { user: UserId(wire.user), extra: wire.extra },
        What::Pinned(wire) => GroupEdited::Pinned { seq: SeqId(wire.seq_id), is_pinned: !wire.removed },
        What::Invited(wire) => GroupEdited::Invited(users(wire.users)),
        What::Asked(_) => GroupEdited::Asked,
        What::Declined(wire) => GroupEdited::Declined(users(wire.users)),
        What::Dissolved(_) => GroupEdited::Dissolved,
        What::LifetimeMs(ms) => GroupEdited::Lifetime(ms),
    })
}

/// Encodes a change to a group's settings.
pub fn set_to_wire(set: GroupSet) -> proto::GroupSet {
    proto::GroupSet {
        name: set.name,
        avatar: set.avatar,
        description: set.description,
        joining: set.joining.map(join_policy_to_wire),
        shows_history: set.shows_history,
        admins_post: set.admins_post,
        members_max: set.members_max,
        slow_seconds: set.slow_seconds,
        members_pin: set.members_pin,
        extra: set.extra,
        watching: None,
        watchers_post: None,
    }
}

/// Adds the settings for watchers to the encoding of a group's other settings.
pub fn room_to_wire(room: RoomSet, set: proto::GroupSet) -> proto::GroupSet {
    let watching = room.watching.map(|watching| watching.number().into());
    proto::GroupSet { watching, watchers_post: room.watchers_post, ..set }
}

/// Decodes the settings for watchers. The inverse of [`room_to_wire`].
pub fn room_from_wire(set: &proto::GroupSet) -> Result<RoomSet, RequestError> {
    let decode = |number: u32| {
        let watching = u8::try_from(number).ok().and_then(Watching::from_number);
        watching.ok_or_else(|| RequestError::new(Code::BadField, format!("watching: unknown value {number}")))
    };
    Ok(RoomSet::new(set.watching.map(decode).transpose()?, set.watchers_post))
}

/// Decodes a change to a group's settings. The inverse of [`set_to_wire`].
pub fn set_from_wire(set: proto::GroupSet) -> Result<GroupSet, RequestError> {
    Ok(GroupSet {
        name: set.name,
        avatar: set.avatar,
        description: set.description,
        joining: set.joining.map(join_policy_from_wire).transpose()?,
        shows_history: set.shows_history,
        admins_post: set.admins_post,
        members_max: set.members_max,
        slow_seconds: set.slow_seconds,
        members_pin: set.members_pin,
        extra: set.extra,
    })
}

/// Decodes a join link's id.
pub fn link_id(bytes: &[u8]) -> Result<LinkId, RequestError> {
    id16(bytes, "link_id").map(LinkId)
}

/// Decodes a grant or revocation of the admin role.
pub fn roles_from_wire(roles: proto::GroupRoles) -> GroupEdited {
    GroupEdited::Roles { admin: roles.admin, users: users(roles.users) }
}

/// Decodes the muting or unmuting of group members.
pub fn muted_from_wire(muted: &proto::GroupMuted) -> GroupEdited {
    GroupEdited::Muted { user: UserId(muted.user), until: TimeMs(muted.until_ms) }
}

/// Encodes that `user` is muted in a group until the given time.
pub fn muted_to_wire(user: UserId, until: TimeMs) -> proto::GroupMuted {
    proto::GroupMuted { user: user.0, until_ms: until.0 }
}

/// Encodes the bans that a membership record imposes or lifts.
pub fn bans_to_wire(bans: BanChange) -> proto::BanChange {
    proto::BanChange { users: user_ids_to_wire(bans.users), until_ms: bans.until.0, lifted: bans.is_lifted }
}

/// The inverse of [`bans_to_wire`].
pub fn bans_from_wire(bans: proto::BanChange) -> BanChange {
    match bans.lifted {
        true => BanChange::lifted(users(bans.users)),
        false => BanChange::imposed(users(bans.users), TimeMs(bans.until_ms)),
    }
}

fn join_policy_to_wire(joining: Joining) -> u32 {
    match joining {
        Joining::Invited => 1,
        Joining::Requested => 2,
        Joining::Open => 3,
    }
}

fn join_policy_from_wire(number: u32) -> Result<Joining, RequestError> {
    match number {
        1 => Ok(Joining::Invited),
        2 => Ok(Joining::Requested),
        3 => Ok(Joining::Open),
        _ => Err(RequestError::new(Code::BadField, format!("joining: unknown value {number}"))),
    }
}
