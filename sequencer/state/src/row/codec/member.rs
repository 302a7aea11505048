//! Encoding of a member's row: cursors, membership intervals and per-user settings.

use std::sync::Arc;

use bytes::BytesMut;
use logstore::id::{LogIndex, Ordinal, SeqId, TimeMs};
use skein_model::Marks;

use super::seq_page::{put_paged_seqs, read_paged_seqs};
use super::{StateRow, group};
use crate::codec::{Fields, Malformed, Sink};
use crate::row::{Interval, MemberRow, PersonalRow, Role};

/// Tags that identify optional parts of an encoded member row: the member's draft, the `hidden_below` field and the
/// member's group-specific data.
const PART_DRAFT: u8 = 4;
const PART_HIDDEN_BEFORE_SEQ: u8 = 5;
const PART_GROUP_DATA: u8 = 10;
/// Tags of the optional member row parts that were added in format level 3.
const PART_GROUP_NAME_WHEN_LEFT: u8 = 11;
const PART_DIRECT_CONVERSATION_OPENED: u8 = 12;
/// Tag of the range of hidden records that are stored in pages, added in format level 8.
const PART_PAGED_HIDDEN: u8 = 18;

impl StateRow for MemberRow {
    fn put(&self, out: &mut BytesMut) {
        out.u8(match self.role {
            Role::Owner => 1,
            Role::Admin => 2,
            Role::Member => 3,
        });
        out.u64(self.visible_from.0);
        out.u64(self.delivered.0);
        out.u64(self.read.0);
        out.u64(self.read_ordinal.0);
        out.u64(self.join_ordinal.0);
        out.u64(self.left_at.0.0);
        out.u64(self.left_at.1.0);
        out.u64(self.changed_at.0);
        out.list(&self.intervals, |out, interval| {
            out.u64(interval.join.0);
            // No membership interval ends before seq_id 2, so an end of 0 can mean that the interval is still open.
            out.u64(interval.end.map_or(0, |end| end.0));
        });
    }

    fn read(f: &mut Fields<'_>) -> Result<MemberRow, Malformed> {
        let role = match f.u8()? {
            1 => Role::Owner,
            2 => Role::Admin,
            3 => Role::Member,
            _ => return f.expected("a known role"),
        };
        Ok(MemberRow {
            role,
            visible_from: SeqId(f.u64()?),
            delivered: SeqId(f.u64()?),
            read: SeqId(f.u64()?),
            read_ordinal: Ordinal(f.u64()?),
            join_ordinal: Ordinal(f.u64()?),
            left_at: (Ordinal(f.u64()?), TimeMs(f.u64()?)),
            changed_at: LogIndex(f.u64()?),
            intervals: f.list(16, read_interval)?.into(),
            woken: SeqId(0),
            personal: None,
            in_group: None,
            opened: false,
        })
    }

    fn has_version_2_fields(&self) -> bool {
        self.personal.is_some()
    }

    fn put_version_2_fields(&self, out: &mut BytesMut) {
        if let Some(row) = &self.personal {
            put_settings(out, row);
        }
    }

    fn read_version_2_fields(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        self.personal = Some(read_settings(f)?).filter(|row| *row != PersonalRow::default()).map(Arc::new);
        Ok(())
    }

    fn has_parts(&self) -> bool {
        self.woken > SeqId(0) || self.has_tagged_parts()
    }

    fn put_parts(&self, out: &mut BytesMut) {
        if self.has_tagged_parts() {
            out.u64(0);
        }
        out.u64(self.woken.0);
        out.option(self.personal.as_deref(), put_settings);
        if self.has_tagged_parts() {
            self.put_optional_tagged_fields(out);
        }
    }

    fn read_parts(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        let first = f.u64()?;
        // Detect the layout. The older one has no tagged parts, and starts with the field `woken` (the last seq_id sent
        // as a push notification), which is never 0 there. A first value of 0 therefore means that tagged parts follow.
        let has_tagged_parts = first == 0;
        self.woken = SeqId(if has_tagged_parts { f.u64()? } else { first });
        self.personal = f.option(read_settings)?.map(Arc::new);
        if has_tagged_parts {
            self.read_optional_tagged_fields(f)?;
        }
        if self.personal.as_deref() == Some(&PersonalRow::default()) {
            return f.expected("non-empty per-conversation settings");
        }
        Ok(())
    }
}

/// Encodes the member fields that were added in later row versions. Each is stored as a tag and a value, in ascending
/// order of tag. A tag of 0 ends the list.
impl MemberRow {
    fn has_tagged_parts(&self) -> bool {
        self.opened || self.in_group.is_some() || self.personal.as_ref().is_some_and(|row| row.has_parts())
    }

    fn put_optional_tagged_fields(&self, out: &mut BytesMut) {
        if let Some(row) = &self.personal {
            put_settings_parts(out, row);
        }
        if let Some(kept) = self.in_group.as_deref().filter(|kept| kept.has_level_1_fields()) {
            out.u8(PART_GROUP_DATA);
            group::put_member_group_data(out, kept);
        }
        if let Some(name) = self.name_at_leave() {
            out.u8(PART_GROUP_NAME_WHEN_LEFT);
            out.text(name);
        }
        if self.opened {
            out.u8(PART_DIRECT_CONVERSATION_OPENED);
        }
        if !self.extra().is_empty() {
            out.u8(group::PART_EXTRA);
            out.text(self.extra());
        }
        if let Some(set) = self.paged_hidden() {
            out.u8(PART_PAGED_HIDDEN);
            put_paged_seqs(out, set);
        }
        out.u8(0);
    }

    fn read_optional_tagged_fields(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        let mut before = 0;
        loop {
            let part = f.u8()?;
            match (part, &mut self.personal) {
                (0, _) if before > 0 => return Ok(()),
                _ if part <= before => return f.expected("optional row parts in ascending order of their tags"),
                (PART_GROUP_DATA, _) => self.in_group = Some(Arc::new(group::read_member_group_data(f)?)),
                (PART_GROUP_NAME_WHEN_LEFT, _) => {
                    let name = f.text()?;
                    self.update_member_group_data(|kept| kept.name_at_leave = Some(name));
                }
                (PART_DIRECT_CONVERSATION_OPENED, _) => self.opened = true,
                (group::PART_EXTRA, _) => {
                    let extra = group::read_extra(f)?;
                    self.update_member_group_data(|kept| kept.extra = extra);
                }
                (_, Some(row)) => read_settings_part(part, f, Arc::make_mut(row))?,
                _ => return f.expected("a known tag for an optional part of a member row"),
            }
            before = part;
        }
    }
}

fn read_interval(f: &mut Fields<'_>) -> Result<Interval, Malformed> {
    let (join, end) = (SeqId(f.u64()?), SeqId(f.u64()?));
    Ok(Interval { join, end: (end != SeqId(0)).then_some(end) })
}

/// Encodes a member's conversation settings. Writes only those that exist in version 2 of the member row.
fn put_settings(out: &mut impl Sink, row: &PersonalRow) {
    let PersonalRow { marks, hidden, draft: _, paged_hidden: _ } = row;
    out.bool(marks.pinned);
    out.u64(marks.muted_until.0);
    out.bool(marks.archived);
    out.bool(marks.unread);
    out.list(hidden, |out, seq| out.u64(seq.0));
}

/// The inverse of [`put_settings`].
fn read_settings(f: &mut Fields<'_>) -> Result<PersonalRow, Malformed> {
    let marks = Marks {
        pinned: f.bool()?,
        muted_until: TimeMs(f.u64()?),
        archived: f.bool()?,
        unread: f.bool()?,
        hidden_below: Ordinal(0),
    };
    let hidden = f.list(8, |f| f.u64().map(SeqId))?;
    if hidden.len() > PersonalRow::HIDDEN_MAX || !hidden.is_sorted_by(|one, next| one < next) {
        return f.expected("hidden records in ascending order");
    }
    Ok(PersonalRow { marks, hidden, draft: None, paged_hidden: None })
}

/// Writes the member's settings that do not fit the fields of version 2 of the row encoding. Each is written as a tag
/// followed by its value.
fn put_settings_parts(out: &mut impl Sink, row: &PersonalRow) {
    if let Some(draft) = &row.draft {
        out.u8(PART_DRAFT);
        out.text(draft);
    }
    if row.marks.hidden_below > Ordinal(0) {
        out.u8(PART_HIDDEN_BEFORE_SEQ);
        out.u64(row.marks.hidden_below.0);
    }
}

/// Reads one optional part of a member's settings, as written by [`put_settings_parts`]. The part's tag has already
/// been read, and is passed as `part`.
fn read_settings_part(part: u8, f: &mut Fields<'_>, row: &mut PersonalRow) -> Result<(), Malformed> {
    match part {
        PART_DRAFT => row.draft = Some(read_draft(f)?),
        PART_HIDDEN_BEFORE_SEQ => row.marks.hidden_below = read_hidden_below(f)?,
        PART_PAGED_HIDDEN => row.paged_hidden = Some(read_paged_seqs(f)?),
        _ => return f.expected("a known tag for an optional part of a member's settings"),
    }
    Ok(())
}

fn read_hidden_below(f: &mut Fields<'_>) -> Result<Ordinal, Malformed> {
    match f.u64()? {
        0 => f.expected("a nonzero ordinal (running message count) in `hidden_below`"),
        ordinal => Ok(Ordinal(ordinal)),
    }
}

/// Reads a draft, which must not be empty.
pub(super) fn read_draft(f: &mut Fields<'_>) -> Result<Arc<str>, Malformed> {
    let text = f.text()?;
    if text.is_empty() { f.expected("a non-empty draft") } else { Ok(text.into()) }
}
