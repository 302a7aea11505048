//! Encoding of a group's settings, of a member's group-specific data, of a ban, and of the body of a membership record.

use bytes::{Bytes, BytesMut};
use logstore::id::{SeqId, TimeMs, UserId};
use skein_model::{BanChange, Joining, LinkId};

use super::StateRow;
use crate::codec::{Field, Fields, Malformed, Sink, layout, newtypes};
use crate::row::{Ban, BanRow, GroupExtra, GroupSettings, InGroup, JoinLink, MembershipBody, Pending, Pin, Silenced};

/// Tags that identify optional parts of an encoded conversation row. These parts hold the group settings that are not
/// in the main settings part.
pub(super) const PART_SLOW_MODE: u8 = 6;
pub(super) const PART_PINS: u8 = 7;
pub(super) const PART_INVITE_LINKS: u8 = 8;
pub(super) const PART_ANNOUNCEMENT: u8 = 9;
/// The tag of the application-defined data, in a conversation row and in a member row. Added in format level 8.
pub(super) const PART_EXTRA: u8 = 15;

/// The flags of a membership record's body. The second is written from format level 8 on.
const FLAG_NEW_OWNER: u8 = 1;
const FLAG_BANS: u8 = 2;

pub(super) fn put_settings(out: &mut BytesMut, settings: &GroupSettings) {
    for text in [&settings.avatar, &settings.description, &settings.announcement] {
        out.text(text);
    }
    out.field(&settings.joining);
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

/// Reads the main part of a group's settings. The settings are validated later, once their optional parts have been
/// read too.
pub(super) fn read_settings(f: &mut Fields<'_>) -> Result<GroupSettings, Malformed> {
    Ok(GroupSettings {
        avatar: f.text()?,
        description: f.text()?,
        announcement: f.text()?,
        joining: f.field()?,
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

/// Writes the optional group settings, each with its tag. They follow the main settings that [`put_settings`] writes.
pub(super) fn put_optional_settings(out: &mut BytesMut, settings: &GroupSettings) {
    if settings.slow_seconds > 0 {
        out.u8(PART_SLOW_MODE);
        out.u32(settings.slow_seconds);
    }
    if settings.members_pin || !settings.pins.is_empty() {
        out.u8(PART_PINS);
        out.bool(settings.members_pin);
        out.list(&settings.pins, |out, pin| [pin.seq.0, pin.by.0, pin.since.0].into_iter().for_each(|n| out.u64(n)));
    }
    if !settings.links.is_empty() {
        out.u8(PART_INVITE_LINKS);
        out.list(&settings.links, put_link);
    }
    if settings.announced > SeqId(0) {
        out.u8(PART_ANNOUNCEMENT);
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

/// Reads one optional part of a group's settings into `settings`. `part` says which part, such as slow mode or pinned
/// messages.
pub(super) fn read_optional_settings(
    part: u8,
    f: &mut Fields<'_>,
    settings: &mut GroupSettings,
) -> Result<(), Malformed> {
    let is_set = match part {
        PART_SLOW_MODE => {
            settings.slow_seconds = f.u32()?;
            settings.slow_seconds > 0
        }
        PART_PINS => {
            settings.members_pin = f.bool()?;
            settings.pins = f.list(24, read_pin)?;
            settings.members_pin || !settings.pins.is_empty()
        }
        PART_INVITE_LINKS => {
            settings.links = f.list(36, read_link)?;
            !settings.links.is_empty()
        }
        PART_ANNOUNCEMENT => {
            (settings.announced, settings.confirmed) = (SeqId(f.u64()?), f.u32()?);
            settings.announced > SeqId(0)
        }
        _ => return f.expected("a known tag for an optional part of the group settings"),
    };
    if is_set { Ok(()) } else { f.expected("a non-default value in an optional part of the group settings") }
}

fn read_pin(f: &mut Fields<'_>) -> Result<Pin, Malformed> {
    Ok(Pin { seq: SeqId(f.u64()?), by: UserId(f.u64()?), since: TimeMs(f.u64()?) })
}

/// Writes a group's application-defined data with its tag, if there is any.
pub(super) fn put_group_extra(out: &mut impl Sink, extra: &GroupExtra) {
    if let Some(author) = extra.author() {
        out.u8(PART_EXTRA);
        out.text(extra.text());
        out.u64(author.0);
    }
}

/// Reads what [`put_group_extra`] wrote after the tag.
pub(super) fn read_group_extra(f: &mut Fields<'_>) -> Result<GroupExtra, Malformed> {
    Ok(GroupExtra::new(read_extra(f)?, UserId(f.u64()?)))
}

/// Reads application-defined data, which is stored only if it is not empty.
pub(super) fn read_extra(f: &mut Fields<'_>) -> Result<String, Malformed> {
    let text = f.text()?;
    if text.is_empty() { f.expected("non-empty application data") } else { Ok(text) }
}

/// Writes a member's group-specific data.
pub(super) fn put_member_group_data(out: &mut impl Sink, data: &InGroup) {
    out.u64(data.wrote_at.0);
    out.text(&data.nickname);
    out.u64(data.confirmed.0);
}

/// Decodes a member's group-specific data, as encoded by [`put_member_group_data`].
pub(super) fn read_member_group_data(f: &mut Fields<'_>) -> Result<InGroup, Malformed> {
    let (wrote_at, nickname, confirmed) = (TimeMs(f.u64()?), f.text()?, SeqId(f.u64()?));
    let data = InGroup { wrote_at, nickname, confirmed, ..InGroup::default() };
    if data == InGroup::default() { f.expected("non-empty group data for the member") } else { Ok(data) }
}

/// Encodes the body of a membership record.
///
/// ```text
/// 0        1        2              4                8                12               20
/// +--------+--------+--------------+----------------+----------------+----------------+---------------+-------------------
/// | version| flags  | reserved 0   | joined count   | left count     | actor          | with flag 1:  | joined, then left:
/// |        |        |              |                |                |                | the new owner | u64 each
/// +--------+--------+--------------+----------------+----------------+----------------+---------------+-------------------
/// ```
///
/// With flag 2, the bans that changed follow: lifted bool, until u64, list of users u64.
pub(crate) fn put_membership(body: &MembershipBody) -> Bytes {
    let MembershipBody { actor, joined, left, owner, bans } = body;
    let has_owner = *owner != UserId(0);
    let flags = (u8::from(has_owner) * FLAG_NEW_OWNER) | (u8::from(bans.is_some()) * FLAG_BANS);
    let mut out = BytesMut::with_capacity(28 + 8 * (joined.len() + left.len()));
    out.put(&[1, flags, 0, 0]);
    out.count(joined.len());
    out.count(left.len());
    out.u64(actor.0);
    if has_owner {
        out.u64(owner.0);
    }
    for user in joined.iter().chain(left) {
        out.u64(user.0);
    }
    if let Some(bans) = bans {
        out.bool(bans.is_lifted);
        out.field(&bans.until);
        out.field(&bans.users);
    }
    out.freeze()
}

/// Decodes the body of a group membership record from the bytes that [`put_membership`] wrote.
pub(crate) fn read_membership(bytes: &[u8]) -> Result<MembershipBody, Malformed> {
    let mut f = Fields::new(bytes, 0);
    let [1, flags @ 0..=3, 0, 0] = f.array("the header of a membership record's body")? else {
        return Err(Malformed { offset: 0, what: "a membership record body of version 1 with only known flags" });
    };
    let (joined_len, left_len) = (f.u32()? as usize, f.u32()? as usize);
    let actor = UserId(f.u64()?);
    let has_owner = flags & FLAG_NEW_OWNER != 0;
    let owner = UserId(if has_owner { f.u64()? } else { 0 });
    if has_owner && owner == UserId(0) {
        return f.expected("a nonzero owner id");
    }
    let (joined, left) = (read_counted_users(&mut f, joined_len)?, read_counted_users(&mut f, left_len)?);
    let bans = (flags & FLAG_BANS != 0).then(|| read_ban_change(&mut f).map(Box::new)).transpose()?;
    f.finish()?;
    Ok(MembershipBody { actor, joined, left, owner, bans })
}

fn read_counted_users(f: &mut Fields<'_>, count: usize) -> Result<Vec<UserId>, Malformed> {
    let bytes = f.take(count.saturating_mul(8), "as many user ids as the membership record's counts state")?;
    Ok(bytes.as_chunks().0.iter().map(|id| UserId(u64::from_le_bytes(*id))).collect())
}

fn read_ban_change(f: &mut Fields<'_>) -> Result<BanChange, Malformed> {
    match (f.bool()?, f.field()?, f.field()?) {
        (false, until, users) => Ok(BanChange::imposed(users, until)),
        (true, TimeMs(0), users) => Ok(BanChange::lifted(users)),
        _ => f.expected("no end time for lifted bans"),
    }
}

layout!(Ban { by, since, until, reason });

impl StateRow for BanRow {
    fn put(&self, out: &mut BytesMut) {
        out.field(&self.0);
    }

    fn read(f: &mut Fields<'_>) -> Result<BanRow, Malformed> {
        f.field().map(BanRow)
    }
}

impl Field for Joining {
    fn write_to(&self, out: &mut impl Sink) {
        out.u8(self.number());
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Joining, Malformed> {
        Joining::from_number(f.u8()?).map_or_else(|| f.expected("a known join policy"), Ok)
    }
}

newtypes!(LinkId(u128));
