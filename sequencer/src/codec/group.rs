//! Encoding of group settings and of group changes other than membership. See `docs/format.md` for the layouts.

use bytes::{Bytes, BytesMut};
use logstore::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};

use super::Malformed;
use super::field::{Fields, Sink, put_users, read_users};
use crate::state::{GroupSettings, InGroup, JoinLink, Pending, Pin, Silenced};
use crate::{GroupEdit, GroupEdited, GroupSet, Joining, LinkId};

const SET: u8 = 1;
const ANNOUNCED: u8 = 2;
const ROLES: u8 = 3;
const TRANSFERRED: u8 = 4;
const MUTED: u8 = 5;
const INVITED: u8 = 6;
const ASKED: u8 = 7;
const DECLINED: u8 = 8;
const DISSOLVED: u8 = 9;
/// A `SET` with additional fields that the original encoding lacks.
const SET_MORE: u8 = 10;
const PINNED: u8 = 11;
const NICKNAMED: u8 = 12;
const LINKED: u8 = 13;
const UNLINKED: u8 = 14;
const LIFETIME: u8 = 20;

/// Tags of the optional parts of a conversation row that hold group settings missing from the first settings part.
pub(super) const SLOW: u8 = 6;
pub(super) const PINS: u8 = 7;
pub(super) const LINKS: u8 = 8;
pub(super) const ANNOUNCED_BY: u8 = 9;

/// Prefix of a record body: version 1 and reserved bytes.
const BODY_HEAD: [u8; 4] = [1, 0, 0, 0];

/// Encodes the body of a group edit record.
pub(crate) fn put_group_body(what: &GroupEdited) -> Bytes {
    let mut out = BytesMut::new();
    out.put(&BODY_HEAD);
    put_edited(&mut out, what);
    out.freeze()
}

/// The inverse of [`put_group_body`].
pub(crate) fn read_group_body(bytes: &[u8]) -> Result<GroupEdited, Malformed> {
    let mut f = Fields::new(bytes, 0);
    if f.array("the body of a group's edit")? != BODY_HEAD {
        return Err(Malformed { offset: 0, what: "version 1" });
    }
    let what = read_edited(&mut f)?;
    f.finish()?;
    Ok(what)
}

pub(super) fn put_group_edit(out: &mut impl Sink, edit: &GroupEdit) {
    out.u128(edit.group.0);
    out.u64(edit.actor.0);
    out.u128(edit.request.0);
    out.u64(edit.checked_upto);
    if !edit.admins.is_empty() {
        put_users(out, &edit.admins);
    }
    put_edited(out, &edit.what);
}

/// `names_admins`: the command kind indicates that a list of admins is present.
pub(super) fn read_group_edit(f: &mut Fields<'_>, names_admins: bool) -> Result<GroupEdit, Malformed> {
    let (group, actor, request) = (ConversationId(f.u128()?), UserId(f.u64()?), ClientMsgId(f.u128()?));
    let checked_upto = f.u64()?;
    let admins = if names_admins { read_users(f)? } else { Vec::new() };
    if names_admins && admins.is_empty() {
        return f.fail("admins");
    }
    Ok(GroupEdit { group, actor, request, checked_upto, what: read_edited(f)?, admins })
}

fn put_edited(out: &mut impl Sink, what: &GroupEdited) {
    match what {
        GroupEdited::Set(set) => {
            let says_more = says_more(set);
            out.u8(if says_more { SET_MORE } else { SET });
            put_set(out, set);
            if says_more {
                put_set_more(out, set);
            }
        }
        GroupEdited::Announced(text) => {
            out.u8(ANNOUNCED);
            out.text(text);
        }
        GroupEdited::Roles { admin, users } => {
            out.u8(ROLES);
            out.bool(*admin);
            put_users(out, users);
        }
        GroupEdited::Transferred(user) => {
            out.u8(TRANSFERRED);
            out.u64(user.0);
        }
        GroupEdited::Muted { user, until } => {
            out.u8(MUTED);
            out.u64(user.0);
            out.u64(until.0);
        }
        GroupEdited::Linked { link, until, uses } => {
            out.u8(LINKED);
            out.u128(link.0);
            out.u64(until.0);
            out.u32(*uses);
        }
        GroupEdited::Unlinked(link) => {
            out.u8(UNLINKED);
            out.u128(link.0);
        }
        GroupEdited::Nicknamed { user, name } => {
            out.u8(NICKNAMED);
            out.u64(user.0);
            out.text(name);
        }
        GroupEdited::Pinned { seq, is_pinned } => {
            out.u8(PINNED);
            out.u64(seq.0);
            out.bool(*is_pinned);
        }
        GroupEdited::Invited(users) => {
            out.u8(INVITED);
            put_users(out, users);
        }
        GroupEdited::Asked => out.u8(ASKED),
        GroupEdited::Declined(users) => {
            out.u8(DECLINED);
            put_users(out, users);
        }
        GroupEdited::Dissolved => out.u8(DISSOLVED),
        GroupEdited::Lifetime(ms) => {
            out.u8(LIFETIME);
            out.u64(*ms);
        }
    }
}

fn read_edited(f: &mut Fields<'_>) -> Result<GroupEdited, Malformed> {
    Ok(match f.u8()? {
        SET => GroupEdited::Set(read_set(f)?),
        SET_MORE => {
            let set = read_set(f)?;
            GroupEdited::Set(read_set_more(f, set)?)
        }
        ANNOUNCED => GroupEdited::Announced(f.text()?),
        ROLES => GroupEdited::Roles { admin: f.bool()?, users: read_users(f)? },
        TRANSFERRED => GroupEdited::Transferred(UserId(f.u64()?)),
        MUTED => GroupEdited::Muted { user: UserId(f.u64()?), until: TimeMs(f.u64()?) },
        LINKED => GroupEdited::Linked { link: LinkId(f.u128()?), until: TimeMs(f.u64()?), uses: f.u32()? },
        UNLINKED => GroupEdited::Unlinked(LinkId(f.u128()?)),
        NICKNAMED => GroupEdited::Nicknamed { user: UserId(f.u64()?), name: f.text()? },
        PINNED => GroupEdited::Pinned { seq: SeqId(f.u64()?), is_pinned: f.bool()? },
        INVITED => GroupEdited::Invited(read_users(f)?),
        ASKED => GroupEdited::Asked,
        DECLINED => GroupEdited::Declined(read_users(f)?),
        DISSOLVED => GroupEdited::Dissolved,
        LIFETIME => GroupEdited::Lifetime(f.u64()?),
        _ => return f.fail("a change of a group that this version knows"),
    })
}

fn put_set<S: Sink>(out: &mut S, set: &GroupSet) {
    for text in [&set.name, &set.avatar, &set.description] {
        out.option(text.as_ref(), |out, text| out.text(text));
    }
    out.option(set.joining.as_ref(), |out, joining| out.u8(joining_code(*joining)));
    out.option(set.shows_history.as_ref(), |out, shows| out.bool(*shows));
    out.option(set.admins_post.as_ref(), |out, post| out.bool(*post));
    out.option(set.members_max.as_ref(), |out, most| out.u32(*most));
}

fn read_set(f: &mut Fields<'_>) -> Result<GroupSet, Malformed> {
    Ok(GroupSet {
        name: f.option(Fields::text)?,
        avatar: f.option(Fields::text)?,
        description: f.option(Fields::text)?,
        joining: f.option(read_joining)?,
        shows_history: f.option(Fields::bool)?,
        admins_post: f.option(Fields::bool)?,
        members_max: f.option(Fields::u32)?,
        ..GroupSet::default()
    })
}

/// Whether the change needs the extended encoding, `SET_MORE`.
fn says_more(set: &GroupSet) -> bool {
    set.slow_seconds.is_some() || set.members_pin.is_some()
}

fn put_set_more<S: Sink>(out: &mut S, set: &GroupSet) {
    out.option(set.slow_seconds.as_ref(), |out, seconds| out.u32(*seconds));
    out.option(set.members_pin.as_ref(), |out, pin| out.bool(*pin));
}

fn read_set_more(f: &mut Fields<'_>, set: GroupSet) -> Result<GroupSet, Malformed> {
    let set = GroupSet { slow_seconds: f.option(Fields::u32)?, members_pin: f.option(Fields::bool)?, ..set };
    if says_more(&set) { Ok(set) } else { f.fail("more than older versions say") }
}

fn joining_code(joining: Joining) -> u8 {
    match joining {
        Joining::Invited => 1,
        Joining::Requested => 2,
        Joining::Open => 3,
    }
}

fn read_joining(f: &mut Fields<'_>) -> Result<Joining, Malformed> {
    match f.u8()? {
        1 => Ok(Joining::Invited),
        2 => Ok(Joining::Requested),
        3 => Ok(Joining::Open),
        _ => f.fail("who may join"),
    }
}

pub(super) fn put_settings(out: &mut BytesMut, settings: &GroupSettings) {
    for text in [&settings.avatar, &settings.description, &settings.announcement] {
        out.text(text);
    }
    out.u8(joining_code(settings.joining));
    out.bool(settings.shows_history);
    out.bool(settings.admins_post);
    out.bool(settings.is_dissolved);
    out.u32(settings.members_max);
    out.u64(settings.muted_until.0);
    out.list(&settings.silenced, |out, silenced| {
        out.u64(silenced.user.0);
        out.u64(silenced.until.0);
    });
    out.list(&settings.pending, |out, pending| {
        out.u64(pending.user.0);
        out.u64(pending.by.0);
        out.u64(pending.since.0);
    });
}

/// Reads the first settings part. The settings are validated later, once all parts have been read.
pub(super) fn read_settings(f: &mut Fields<'_>) -> Result<GroupSettings, Malformed> {
    Ok(GroupSettings {
        avatar: f.text()?,
        description: f.text()?,
        announcement: f.text()?,
        joining: read_joining(f)?,
        shows_history: f.bool()?,
        admins_post: f.bool()?,
        is_dissolved: f.bool()?,
        members_max: f.u32()?,
        muted_until: TimeMs(f.u64()?),
        silenced: f.list(16, |f| Ok(Silenced { user: UserId(f.u64()?), until: TimeMs(f.u64()?) }))?,
        pending: f
            .list(24, |f| Ok(Pending { user: UserId(f.u64()?), by: UserId(f.u64()?), since: TimeMs(f.u64()?) }))?,
        ..GroupSettings::default()
    })
}

/// Writes the optional parts that follow [`put_settings`], each with its tag.
pub(super) fn put_more_settings(out: &mut BytesMut, settings: &GroupSettings) {
    if settings.slow_seconds > 0 {
        out.u8(SLOW);
        out.u32(settings.slow_seconds);
    }
    if settings.members_pin || !settings.pins.is_empty() {
        out.u8(PINS);
        out.bool(settings.members_pin);
        out.list(&settings.pins, |out, pin| [pin.seq.0, pin.by.0, pin.since.0].into_iter().for_each(|n| out.u64(n)));
    }
    if !settings.links.is_empty() {
        out.u8(LINKS);
        out.list(&settings.links, put_link);
    }
    if settings.announced > SeqId(0) {
        out.u8(ANNOUNCED_BY);
        out.u64(settings.announced.0);
        out.u32(settings.confirmed);
    }
}

fn put_link(out: &mut impl Sink, link: &JoinLink) {
    out.u128(link.id.0);
    out.u64(link.by.0);
    out.u64(link.until.0);
    out.u32(link.uses);
}

fn read_link(f: &mut Fields<'_>) -> Result<JoinLink, Malformed> {
    Ok(JoinLink { id: LinkId(f.u128()?), by: UserId(f.u64()?), until: TimeMs(f.u64()?), uses: f.u32()? })
}

/// Reads one optional settings part.
pub(super) fn read_more_settings(part: u8, f: &mut Fields<'_>, settings: &mut GroupSettings) -> Result<(), Malformed> {
    let says_something = match part {
        SLOW => {
            settings.slow_seconds = f.u32()?;
            settings.slow_seconds > 0
        }
        PINS => {
            settings.members_pin = f.bool()?;
            settings.pins = f.list(24, read_pin)?;
            settings.members_pin || !settings.pins.is_empty()
        }
        LINKS => {
            settings.links = f.list(36, read_link)?;
            !settings.links.is_empty()
        }
        ANNOUNCED_BY => {
            (settings.announced, settings.confirmed) = (SeqId(f.u64()?), f.u32()?);
            settings.announced > SeqId(0)
        }
        _ => return f.fail("a part this version knows"),
    };
    if says_something { Ok(()) } else { f.fail("a part that says something") }
}

fn read_pin(f: &mut Fields<'_>) -> Result<Pin, Malformed> {
    Ok(Pin { seq: SeqId(f.u64()?), by: UserId(f.u64()?), since: TimeMs(f.u64()?) })
}

/// Writes a member's group-specific data.
pub(super) fn put_in_group(out: &mut impl Sink, kept: &InGroup) {
    out.u64(kept.wrote_at.0);
    out.text(&kept.nickname);
    out.u64(kept.confirmed.0);
}

/// The inverse of [`put_in_group`].
pub(super) fn read_in_group(f: &mut Fields<'_>) -> Result<InGroup, Malformed> {
    let kept = InGroup { wrote_at: TimeMs(f.u64()?), nickname: f.text()?, confirmed: SeqId(f.u64()?) };
    if kept == InGroup::default() { f.fail("what a group keeps of a member, if there is anything") } else { Ok(kept) }
}
