//! The values of sealed rows. Drawn in `docs/format.md`.
//!
//! What always holds: a value begins with its version and is whole, never a difference; decoding never panics whatever
//! the bytes, takes no memory before it has checked a length, and accepts only what encoding could have written.

mod account;
mod conversation;
mod member;
mod shard;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use logstore::Lifetime;
use logstore::id::{LogIndex, SeqId};

use super::Malformed;
use super::effect::{EFFECT_LEN_MIN, put_effect, read_effect};
use super::field::{Fields, Sink};
use super::lifetimes::{put_lifetimes, read_lifetimes};
use super::shard::read_level;
use crate::state::{Key, ShardRow};
use crate::store::Row;
use crate::{Effect, Level};

/// The version of most rows.
const VERSION: u8 = 1;
/// The version of a row that says what a row of version 1 had no place for, behind that.
const VERSION_MORE: u8 = 2;
/// The version of a conversation's row that says where an import of it is, behind that.
const VERSION_IMPORT: u8 = 3;
/// The version of a conversation's row that says more than that: behind version 1 are parts that say which they are. Of a member's row that
/// says for what his phones were woken, or what he has begun to write. Of a user's row that says when his sessions were refreshed, or how often all were ended. Of a shard's row
/// that says what is not finished.
const VERSION_PARTS: u8 = 4;
/// The version of a shard's row above level 1: the level, then the whole value as it would be written at level 1.
const VERSION_LEVEL: u8 = 5;
/// Room for most rows at once.
const ROW_BYTES: usize = 128;

/// A row that is sealed as one value.
pub(crate) trait StateRow: Sized {
    /// Writes the fields after the version.
    fn put(&self, out: &mut BytesMut);

    /// Reads what `put` writes.
    fn read(f: &mut Fields<'_>) -> Result<Self, Malformed>;

    /// Whether it says what version 1 has no place for.
    fn has_more(&self) -> bool {
        false
    }

    /// Writes that.
    fn put_more(&self, _out: &mut BytesMut) {}

    /// Reads what `put_more` writes.
    fn read_more(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        f.fail("a row of version 1")
    }

    /// Whether it says where an import is.
    fn has_import(&self) -> bool {
        false
    }

    /// Writes that.
    fn put_import(&self, _out: &mut BytesMut) {}

    /// Reads what `put_import` writes.
    fn read_import(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        f.fail("a row of a version that is known")
    }

    /// Whether it says what no version above has a place for.
    fn has_parts(&self) -> bool {
        false
    }

    /// Writes all that version 1 has no place for, in parts.
    fn put_parts(&self, _out: &mut BytesMut) {}

    /// Reads what `put_parts` writes.
    fn read_parts(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        f.fail("a row of a version that is known")
    }

    /// The format level that it states. Only a shard's own row states one.
    fn stated_level(&self) -> Level {
        Level::FIRST
    }

    /// The value's bytes.
    fn encode(&self) -> Bytes {
        match self.stated_level() {
            Level::FIRST => self.encode_without_level(),
            level => value(VERSION_LEVEL, |out| {
                out.u16(level.0);
                out.put(&self.encode_without_level());
            }),
        }
    }

    /// The value as it is written at level 1.
    fn encode_without_level(&self) -> Bytes {
        if self.has_parts() {
            value(VERSION_PARTS, |out| {
                self.put(out);
                self.put_parts(out);
            })
        } else if self.has_import() {
            value(VERSION_IMPORT, |out| {
                self.put(out);
                self.put_more(out);
                self.put_import(out);
            })
        } else if self.has_more() {
            value(VERSION_MORE, |out| {
                self.put(out);
                self.put_more(out);
            })
        } else {
            value(VERSION, |out| self.put(out))
        }
    }

    /// Reads a value after its version.
    fn decode(version: u8, f: &mut Fields<'_>) -> Result<Self, Malformed> {
        let mut row = Self::read(f)?;
        if version == VERSION_MORE || version == VERSION_IMPORT {
            row.read_more(f)?;
            if !row.has_more() {
                return f.fail("more than version 1 says");
            }
        }
        if version == VERSION_IMPORT {
            row.read_import(f)?;
        }
        if version == VERSION_PARTS {
            row.read_parts(f)?;
            if !row.has_parts() {
                return f.fail("more than older versions say");
            }
        }
        Ok(row)
    }

    /// Reads a whole value.
    fn read_value(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut f = Fields::new(bytes, 0);
        let version = read_version(&mut f)?;
        let row = Self::decode(version, &mut f)?;
        f.finish()?;
        Ok(row)
    }
}

/// The value of an outbox page.
pub(crate) fn put_outbox_page<'a>(effects: impl ExactSizeIterator<Item = &'a Arc<Effect>>) -> Bytes {
    value(VERSION, |out| {
        out.count(effects.len());
        effects.for_each(|effect| put_effect(out, effect));
    })
}

/// The value of a note that a conversation was trimmed.
pub(crate) fn put_trimmed(before: SeqId) -> Bytes {
    value(VERSION, |out| out.u64(before.0))
}

/// The value of a note of how long messages last.
pub(crate) fn put_lifetimes_note(lifetimes: &[Lifetime]) -> Bytes {
    value(VERSION, |out| put_lifetimes(out, lifetimes))
}

/// The value of a place: its key says all.
pub(crate) fn put_place() -> Bytes {
    Bytes::from_static(&[VERSION])
}

/// The value of a note that a message was recalled.
pub(crate) fn put_recalled() -> Bytes {
    Bytes::from_static(&[VERSION])
}

impl Row {
    /// The value's bytes.
    pub fn encode(&self) -> Bytes {
        match self {
            Row::Conversation(row) => row.encode(),
            Row::Member(row) => row.encode(),
            Row::User(row) => row.encode(),
            Row::Name(row) => row.encode(),
            Row::Relation(row) => row.encode(),
            Row::Outbox(row) => row.encode(),
            Row::OutboxPage(effects) => value(VERSION, |out| out.list(effects, put_effect)),
            Row::Inbox(row) => row.encode(),
            Row::Shard(row) => row.encode(),
            Row::Trimmed(before) => put_trimmed(*before),
            Row::Recalled => put_recalled(),
            Row::Erased(row) => row.encode(),
            Row::Place => put_place(),
            Row::Figures(row) => row.encode(),
            Row::Facts(row) => row.encode(),
            Row::PushTokens(row) => row.encode(),
            Row::Followers(row) => row.encode(),
            Row::Changes(row) => row.encode(),
            Row::Reactors(row) => row.encode(),
            Row::Media(row) => row.encode(),
            Row::Uploads(row) => row.encode(),
            Row::Lifetimes(lifetimes) => put_lifetimes_note(lifetimes),
            Row::Redacted(index) => value(VERSION, |out| out.u64(index.0)),
        }
    }

    /// The row of a key from its value's bytes.
    pub fn decode(key: &Key, bytes: &[u8]) -> Result<Row, Malformed> {
        let mut f = Fields::new(bytes, 0);
        let has_level = *key == Key::Shard && bytes.first() == Some(&VERSION_LEVEL);
        let level = if has_level { f.u8().and_then(|_| read_level(&mut f))? } else { Level::FIRST };
        let version = read_version(&mut f)?;
        let is_known = match key {
            Key::Conversation(_) => true,
            Key::Member(..) | Key::User(_) | Key::Shard => version != VERSION_IMPORT,
            _ => !matches!(version, VERSION_IMPORT | VERSION_PARTS),
        };
        if !is_known {
            return Err(Malformed { offset: 0, what: "a row of a version that is known" });
        }
        let row = match key {
            Key::Conversation(_) => Row::Conversation(StateRow::decode(version, &mut f)?),
            Key::Member(..) => Row::Member(StateRow::decode(version, &mut f)?),
            Key::User(_) => Row::User(StateRow::decode(version, &mut f)?),
            Key::Name(_) => Row::Name(StateRow::decode(version, &mut f)?),
            Key::Relation(..) => Row::Relation(StateRow::decode(version, &mut f)?),
            Key::Outbox(_) => Row::Outbox(StateRow::decode(version, &mut f)?),
            Key::OutboxPage(..) if version == VERSION => Row::OutboxPage(f.list(EFFECT_LEN_MIN, read_effect)?),
            Key::OutboxPage(..) => return f.fail("a row of version 1"),
            Key::Inbox(_) => Row::Inbox(StateRow::decode(version, &mut f)?),
            Key::Shard => {
                let mut row = ShardRow::decode(version, &mut f)?;
                row.own.level = level;
                Row::Shard(Box::new(row))
            }
            Key::Erased(_) => Row::Erased(StateRow::decode(version, &mut f)?),
            Key::Trimmed(..) if version == VERSION => Row::Trimmed(SeqId(f.u64()?)),
            Key::Recalled(..) if version == VERSION => Row::Recalled,
            Key::Place(..) if version == VERSION => Row::Place,
            Key::Lifetimes(_) if version == VERSION => Row::Lifetimes(read_lifetimes(&mut f)?),
            Key::Redacted(_) if version == VERSION => Row::Redacted(LogIndex(f.u64()?)),
            Key::Trimmed(..) | Key::Recalled(..) | Key::Place(..) | Key::Lifetimes(_) | Key::Redacted(_) => {
                return f.fail("a row of version 1");
            }
            Key::Figures => Row::Figures(StateRow::decode(version, &mut f)?),
            Key::Facts => Row::Facts(StateRow::decode(version, &mut f)?),
            Key::PushTokens(_) => Row::PushTokens(StateRow::decode(version, &mut f)?),
            Key::Followers => Row::Followers(StateRow::decode(version, &mut f)?),
            Key::Changes(..) => Row::Changes(StateRow::decode(version, &mut f)?),
            Key::Reactors(..) => Row::Reactors(StateRow::decode(version, &mut f)?),
            Key::Media(_) => Row::Media(StateRow::decode(version, &mut f)?),
            Key::Uploads(_) => Row::Uploads(StateRow::decode(version, &mut f)?),
        };
        f.finish()?;
        Ok(row)
    }
}

fn read_version(f: &mut Fields<'_>) -> Result<u8, Malformed> {
    match f.u8()? {
        version @ (VERSION | VERSION_MORE | VERSION_IMPORT | VERSION_PARTS) => Ok(version),
        _ => Err(Malformed { offset: 0, what: "a row of a version that is known" }),
    }
}

fn value(version: u8, put: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::with_capacity(ROW_BYTES);
    out.u8(version);
    put(&mut out);
    out.freeze()
}
