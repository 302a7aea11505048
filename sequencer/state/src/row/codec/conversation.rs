//! Encoding of a conversation's row: its latest seq_id, 1:1 or group data, trimmed and recalled messages, import
//! progress and group settings.
//!
//! Invariant: a row is written in the oldest encoding version that can represent it.

use std::sync::Arc;

use bytes::BytesMut;
use logstore::Lifetime;
use logstore::id::{BodyHash, ClientMsgId, LogIndex, Ordinal, SeqId, TimeMs, UserId};
use skein_model::{ImportId, Retention};

use super::StateRow;
use super::group::{
    PART_ANNOUNCEMENT, PART_EXTRA, PART_SLOW_MODE, put_group_extra, put_optional_settings, put_settings,
    read_group_extra, read_optional_settings, read_settings,
};
use super::member::read_draft;
use super::room::{put_periods, put_room, read_earlier_periods, read_room};
use super::seq_page::{put_paged_seqs, read_paged_seqs};
use crate::Level;
use crate::codec::{Fields, Malformed, Sink, layout, newtypes};
use crate::row::{ConversationRow, DailyCount, DirectRow, Floor, GroupRow, Importing, Recalled, Upkeep};

/// The tags that identify the optional parts of a conversation row in encoding version 4. The parts are stored in
/// ascending order of tag, and a tag of 0 ends the list.
const PART_OPTIONAL_STATE: u8 = 1;
const PART_IMPORT: u8 = 2;
const PART_SETTINGS: u8 = 3;
const PART_CHANGED_RANGE: u8 = 4;
const PART_LIFETIMES: u8 = 5;
const PART_DRAFTS: u8 = 10;
/// Tags of the optional row parts that were added in format level 3.
const PART_ORIGINAL_NAME: u8 = 11;
const PART_FORMER_INVITERS: u8 = 12;
/// Tags of the parts with which a row exceeds the limits of the format levels below 8.
const PART_PAGED_RECALLS: u8 = 18;
const PART_BEYOND_LIMIT: u8 = 19;
/// The tag of the part that format level 10 adds.
const PART_LAST_IMPORTED_KEY: u8 = 20;
/// The tags of the parts that format level 11 adds.
const PART_THREAD_ROOTS: u8 = 21;
const PART_ROOM: u8 = 22;
const PART_EARLIER_PERIODS: u8 = 23;
const PART_CALL: u8 = 24;
const PART_ENCRYPTION: u8 = 25;

impl StateRow for ConversationRow {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.last_seq.0);
        out.u64(self.last_ordinal.0);
        out.u64(self.last_index.0);
        out.u64(self.last_time.0);
        out.option(self.direct.as_ref(), put_direct);
        out.option(self.group.as_deref(), |out, group| group.put(out));
    }

    fn read(f: &mut Fields<'_>) -> Result<ConversationRow, Malformed> {
        Ok(ConversationRow {
            last_seq: SeqId(f.counter()?),
            last_ordinal: Ordinal(f.counter()?),
            last_index: LogIndex(f.u64()?),
            last_time: TimeMs(f.u64()?),
            direct: f.option(read_direct)?,
            group: f.option(GroupRow::read)?.map(Box::new),
            upkeep: None,
            settings: None,
        })
    }

    fn has_version_2_fields(&self) -> bool {
        self.upkeep.is_some()
    }

    fn put_version_2_fields(&self, out: &mut BytesMut) {
        if let Some(upkeep) = &self.upkeep {
            put_retention_and_removal_state(out, upkeep);
        }
    }

    fn read_version_2_fields(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        self.upkeep = Some(Arc::new(read_removal_state(f)?));
        Ok(())
    }

    fn has_import(&self) -> bool {
        self.import().is_some()
    }

    fn put_import(&self, out: &mut BytesMut) {
        if let Some(Importing { import, at, is_over, before }) = self.import() {
            out.u128(import.0);
            out.u64(at.0);
            out.bool(is_over);
            out.option(before.as_ref(), put_direct);
        }
    }

    fn read_import(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        let (import, at, is_over) = (ImportId(f.u128()?), LogIndex(f.u64()?), f.bool()?);
        let import = Importing { import, at, is_over, before: f.option(read_direct)? };
        self.optional_state_mut().import = Some(import);
        Ok(())
    }

    fn has_parts(&self) -> bool {
        let is_kept = !self.lifetimes().is_empty() || !self.drafts().is_empty();
        self.settings.is_some() || self.changed_message_range().is_some() || is_kept || self.level() > Level::FIRST
    }

    fn put_parts(&self, out: &mut BytesMut) {
        if self.has_version_2_fields() {
            out.u8(PART_OPTIONAL_STATE);
            self.put_version_2_fields(out);
        }
        if self.has_import() {
            out.u8(PART_IMPORT);
            self.put_import(out);
        }
        if let Some(settings) = &self.settings {
            out.u8(PART_SETTINGS);
            put_settings(out, settings);
        }
        if let Some((first, last)) = self.changed_message_range() {
            out.put(&[PART_CHANGED_RANGE]);
            [first, last].into_iter().for_each(|seq| out.u64(seq.0));
        }
        if !self.lifetimes().is_empty() {
            out.u8(PART_LIFETIMES);
            put_message_lifetimes(out, self.lifetimes());
        }
        if let Some(settings) = &self.settings {
            put_optional_settings(out, settings);
        }
        if !self.drafts().is_empty() {
            out.u8(PART_DRAFTS);
            out.list(self.drafts(), |out, (user, text)| {
                out.u64(user.0);
                out.text(text);
            });
        }
        if let Some(upkeep) = &self.upkeep {
            put_former_member_fields(out, upkeep);
        }
        if let Some(settings) = &self.settings {
            put_group_extra(out, &settings.extra);
        }
        if let Some(upkeep) = &self.upkeep {
            put_fields_beyond_limits(out, upkeep);
        }
        if self.last_imported_key() != 0 {
            out.u8(PART_LAST_IMPORTED_KEY);
            out.u64(self.last_imported_key());
        }
        if let Some((first, last)) = self.thread_roots() {
            out.u8(PART_THREAD_ROOTS);
            [first, last].into_iter().for_each(|seq| out.u64(seq.0));
        }
        if let Some(room) = self.stored_room() {
            out.u8(PART_ROOM);
            put_room(out, room);
        }
        if let Some(room) = self.stored_room().filter(|room| room.earlier != [None; 2]) {
            out.u8(PART_EARLIER_PERIODS);
            put_periods(out, room.earlier);
        }
        if let Some(call) = self.call() {
            out.u8(PART_CALL);
            out.field(call);
        }
        if let Some(keys) = self.encryption() {
            out.u8(PART_ENCRYPTION);
            out.field(keys);
        }
        out.u8(0);
    }

    fn read_parts(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        let mut before = 0;
        loop {
            let part = f.u8()?;
            match part {
                0 if self.settings.as_ref().is_none_or(|settings| settings.is_sound()) => return Ok(()),
                0 => return f.expected("group settings with bounded lists in ascending order"),
                _ if part <= before => return f.expected("optional row parts in ascending order of their tags"),
                PART_OPTIONAL_STATE => self.read_version_2_fields(f)?,
                // The import state is stored in the row's `Upkeep` struct, which exists only once `PART_OPTIONAL_STATE` has
                // been read.
                PART_IMPORT if self.has_version_2_fields() => self.read_import(f)?,
                PART_SETTINGS => self.settings = Some(Arc::new(read_settings(f)?)),
                PART_CHANGED_RANGE if self.has_version_2_fields() => {
                    let changed = (SeqId(f.u64()?), SeqId(f.u64()?));
                    self.optional_state_mut().changed = Some(changed);
                }
                PART_LIFETIMES if self.has_version_2_fields() => {
                    self.optional_state_mut().lifetimes = read_lifetimes(f)?;
                }
                PART_SLOW_MODE..=PART_ANNOUNCEMENT if self.settings.is_some() => {
                    read_optional_settings(part, f, Arc::make_mut(self.settings.get_or_insert_default()))?;
                }
                PART_DRAFTS if self.has_version_2_fields() => {
                    self.optional_state_mut().drafts = read_drafts(f)?;
                }
                PART_ORIGINAL_NAME if self.has_version_2_fields() => {
                    self.optional_state_mut().first_name = Some(f.text()?)
                }
                PART_FORMER_INVITERS if self.has_version_2_fields() => {
                    self.optional_state_mut().former_inviters = read_former_inviters(f)?
                }
                PART_EXTRA if self.settings.is_some() => {
                    Arc::make_mut(self.settings.get_or_insert_default()).extra = read_group_extra(f)?;
                }
                PART_PAGED_RECALLS if self.has_version_2_fields() => {
                    self.optional_state_mut().paged_recalls = Some(read_paged_seqs(f)?)
                }
                PART_BEYOND_LIMIT if self.has_version_2_fields() => {
                    self.optional_state_mut().beyond_limit = read_daily_count(f)?
                }
                PART_LAST_IMPORTED_KEY if self.has_version_2_fields() => match f.u64()? {
                    0 => return f.expected("a key other than 0"),
                    key => self.optional_state_mut().last_imported_key = key,
                },
                PART_THREAD_ROOTS if self.has_version_2_fields() => {
                    self.optional_state_mut().thread_roots = Some((SeqId(f.u64()?), SeqId(f.u64()?)));
                }
                PART_ROOM if self.settings.is_some() => {
                    Arc::make_mut(self.settings.get_or_insert_default()).room = read_room(f)?;
                }
                PART_EARLIER_PERIODS if before == PART_ROOM => {
                    Arc::make_mut(self.settings.get_or_insert_default()).room.earlier = read_earlier_periods(f)?;
                }
                PART_CALL if self.has_version_2_fields() => self.optional_state_mut().call = Some(f.field()?),
                PART_ENCRYPTION if self.has_version_2_fields() => {
                    self.optional_state_mut().encryption = Some(f.field()?);
                }
                _ => return f.expected("a known tag for an optional part of a conversation row"),
            }
            before = part;
        }
    }
}

impl ConversationRow {
    fn changed_message_range(&self) -> Option<(SeqId, SeqId)> {
        self.upkeep.as_ref()?.changed
    }

    fn drafts(&self) -> &[(UserId, Arc<str>)] {
        self.upkeep.as_ref().map_or(&[], |upkeep| &upkeep.drafts)
    }
}

fn read_drafts(f: &mut Fields<'_>) -> Result<Vec<(UserId, Arc<str>)>, Malformed> {
    let drafts = f.list(13, |f| Ok((UserId(f.u64()?), read_draft(f)?)))?;
    let ascend = drafts.is_sorted_by(|one, next| one.0 < next.0);
    if ascend && !drafts.is_empty() { Ok(drafts) } else { f.expected("drafts in ascending order of user") }
}

fn put_former_member_fields(out: &mut BytesMut, upkeep: &Upkeep) {
    if let Some(name) = &upkeep.first_name {
        out.u8(PART_ORIGINAL_NAME);
        out.text(name);
    }
    if !upkeep.former_inviters.is_empty() {
        out.u8(PART_FORMER_INVITERS);
        out.list(&upkeep.former_inviters, |out, user| out.u64(user.0));
    }
}

fn read_former_inviters(f: &mut Fields<'_>) -> Result<Vec<UserId>, Malformed> {
    let users = f.list(8, |f| f.u64().map(UserId))?;
    let is_valid = !users.is_empty() && Upkeep::are_former_inviters(&users);
    if is_valid { Ok(users) } else { f.expected("a bounded list of former inviters in ascending order") }
}

fn put_fields_beyond_limits(out: &mut BytesMut, upkeep: &Upkeep) {
    if let Some(set) = upkeep.paged_recalls {
        out.u8(PART_PAGED_RECALLS);
        put_paged_seqs(out, set);
    }
    if upkeep.beyond_limit.count > 0 {
        out.u8(PART_BEYOND_LIMIT);
        out.u64(upkeep.beyond_limit.day);
        out.u64(upkeep.beyond_limit.count);
    }
}

fn read_daily_count(f: &mut Fields<'_>) -> Result<DailyCount, Malformed> {
    let daily = DailyCount { day: f.u64()?, count: f.counter()? };
    if daily.count > 0 { Ok(daily) } else { f.expected("a count above 0") }
}

fn put_retention_and_removal_state(out: &mut BytesMut, upkeep: &Upkeep) {
    let Floor { before, ordinal, time, trimmed_at } = upkeep.floor;
    [before.0, ordinal.0, time.0, trimmed_at.0].into_iter().for_each(|number| out.u64(number));
    out.field(&upkeep.retention);
    out.list(&upkeep.recalled, |out, each| {
        out.u64(each.seq.0);
        out.u64(each.ordinal.0);
        out.u64(each.sender.0);
        out.u64(each.recalled_at.0);
    });
}

fn read_removal_state(f: &mut Fields<'_>) -> Result<Upkeep, Malformed> {
    let floor = Floor {
        before: SeqId(f.counter()?),
        ordinal: Ordinal(f.counter()?),
        time: TimeMs(f.u64()?),
        trimmed_at: LogIndex(f.u64()?),
    };
    let retention = f.field()?;
    let recalled = f.list(32, read_recalled)?;
    let ascends = recalled.windows(2).all(|pair| pair[0].seq < pair[1].seq && pair[0].ordinal < pair[1].ordinal);
    let above = recalled.first().is_none_or(|first| first.seq >= floor.before);
    if !ascends || !above || recalled.len() > Upkeep::RECALLED_MAX {
        return f.expected("recalled messages in ascending order, none of them already trimmed");
    }
    Ok(Upkeep { floor, recalled, retention, ..Upkeep::default() })
}

fn read_recalled(f: &mut Fields<'_>) -> Result<Recalled, Malformed> {
    Ok(Recalled {
        seq: SeqId(f.u64()?),
        ordinal: Ordinal(f.u64()?),
        sender: UserId(f.u64()?),
        recalled_at: LogIndex(f.u64()?),
    })
}

fn put_direct(out: &mut impl Sink, direct: &DirectRow) {
    out.put(&[direct.heard, direct.exists, direct.low, direct.high]);
}

fn read_direct(f: &mut Fields<'_>) -> Result<DirectRow, Malformed> {
    let [heard, exists, low, high] = f.array("the permission flags of a 1:1 conversation")?;
    if heard.max(exists) > 3 || ![low, high].into_iter().all(DirectRow::is_valid_side) {
        return f.expected("known flags of a 1:1 conversation");
    }
    Ok(DirectRow { heard, exists, low, high })
}

impl StateRow for GroupRow {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.owner.0);
        out.u64(self.creator.0);
        out.u128(self.request.0);
        out.u64(self.asked.0);
        out.u32(self.member_count);
        out.u64(self.created.0);
        out.text(&self.name);
    }

    fn read(f: &mut Fields<'_>) -> Result<GroupRow, Malformed> {
        Ok(GroupRow {
            owner: UserId(f.u64()?),
            creator: UserId(f.u64()?),
            request: ClientMsgId(f.u128()?),
            asked: BodyHash(f.u64()?),
            member_count: f.u32()?,
            created: TimeMs(f.u64()?),
            name: f.text()?,
        })
    }
}

/// Writes a conversation's message lifetimes. Used for the conversation's row, and for the `Key::Lifetimes` row, which
/// exists only in segments for compaction to read.
pub(crate) fn put_message_lifetimes<S: Sink>(out: &mut S, lifetimes: &[Lifetime]) {
    out.list(lifetimes, |out, lifetime| {
        out.u64(lifetime.from.0);
        out.u64(lifetime.ms);
    });
}

pub(crate) fn read_lifetimes(f: &mut Fields<'_>) -> Result<Vec<Lifetime>, Malformed> {
    let lifetimes = f.list(16, |f| Ok(Lifetime { from: SeqId(f.u64()?), ms: f.u64()? }))?;
    if Upkeep::are_lifetimes(&lifetimes) {
        Ok(lifetimes)
    } else {
        f.expected("at least one message lifetime, in ascending order")
    }
}

layout!(Retention { age_ms, records });

newtypes!(ImportId(u128));
