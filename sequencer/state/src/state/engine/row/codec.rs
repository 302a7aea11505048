//! Encodes the state rows of all tables. Also encodes the marker rows ("notes") that exist only in segments, and record
//! for example that a conversation was trimmed or a message was recalled.

use std::sync::Arc;

use bytes::Bytes;
use logstore::Lifetime;
use logstore::id::{LogIndex, SeqId};

use super::{Row, table_row};
use crate::codec::{Field, Fields, Malformed, Sink};
use crate::row::codec::value::{
    ROW_VERSION_WITH_FILTER, ROW_VERSION_WITH_FORMAT_LEVEL, ROW_VERSION_WITH_OPTIONAL_PARTS, VERSION,
    VERSION_WITH_IMPORT_PROGRESS, read_version, value,
};
use crate::row::codec::{StateRow, put_message_lifetimes, read_lifetimes};
use crate::row::{Key, PlaceIndexStage, ShardRow, table_key};
use crate::{Effect, Level};

/// Encodes one page of an outbox's effects (cross-shard messages) as a row value.
pub(crate) fn encode_outbox_page<'a>(effects: impl ExactSizeIterator<Item = &'a Arc<Effect>>) -> Bytes {
    value(VERSION, |out| {
        out.count(effects.len());
        effects.for_each(|effect| effect.write_to(out));
    })
}

/// Encodes the value of the marker row which records that a conversation was trimmed: its records below the seq_id
/// `before` were removed.
pub(crate) fn encode_trim_marker(before: SeqId) -> Bytes {
    value(VERSION, |out| out.u64(before.0))
}

/// Encodes a conversation's settings for the lifetime of disappearing messages, as the value of a row that exists only
/// in segment files.
pub(crate) fn encode_lifetimes_row(lifetimes: &[Lifetime]) -> Bytes {
    value(VERSION, |out| put_message_lifetimes(out, lifetimes))
}

/// Encodes the value of a membership index (`Place`) row. The value carries no information, because all of it is in the
/// row's key.
pub(crate) fn encode_membership_index_row() -> Bytes {
    Bytes::from_static(&[VERSION])
}

/// Encodes the value of the marker row which records that a message was recalled.
pub(crate) fn encode_recall_marker() -> Bytes {
    Bytes::from_static(&[VERSION])
}

impl Row {
    /// Encodes the row as the value stored under its key.
    pub fn encode(&self) -> Bytes {
        match self {
            table_row!() => self.encode_table_row(),
            Row::Outbox(row) => row.encode(),
            Row::OutboxPage(effects) => value(VERSION, |out| out.field(effects)),
            Row::Inbox(row) => row.encode(),
            Row::Shard(row) => row.encode(),
            Row::Trimmed(before) => encode_trim_marker(*before),
            Row::Recalled => encode_recall_marker(),
            Row::Erased(row) => row.encode(),
            Row::Place => encode_membership_index_row(),
            Row::Figures(row) => row.encode(),
            Row::Facts(row) => row.encode(),
            Row::ClusterMap(map) => map.encode(),
            Row::Followers(row) => row.encode(),
            Row::Lifetimes(lifetimes) => encode_lifetimes_row(lifetimes),
            Row::Redacted(index) => value(VERSION, |out| out.u64(index.0)),
        }
    }

    /// Decodes the value stored under `key`.
    pub fn decode(key: &Key, bytes: &[u8]) -> Result<Row, Malformed> {
        let mut f = Fields::new(bytes, 0);
        let has_prefix = |f: &Fields<'_>, version| *key == Key::Shard && bytes.get(f.at()) == Some(&version);
        let has_filter = has_prefix(&f, ROW_VERSION_WITH_FILTER);
        let encrypted = if has_filter { f.u8().and_then(|_| f.field())? } else { Default::default() };
        let has_level = has_prefix(&f, ROW_VERSION_WITH_FORMAT_LEVEL);
        let level = if has_level { f.u8().and_then(|_| f.field())? } else { Level::FIRST };
        let version = read_version(&mut f)?;
        let is_known = match key {
            Key::Conversation(_) => true,
            Key::Member(..) | Key::User(_) | Key::Shard | Key::ClusterMap => version != VERSION_WITH_IMPORT_PROGRESS,
            _ => !matches!(version, VERSION_WITH_IMPORT_PROGRESS | ROW_VERSION_WITH_OPTIONAL_PARTS),
        };
        if !is_known {
            return Err(Malformed { offset: 0, what: "a known row version" });
        }
        let row = match key {
            table_key!() => Row::decode_table_row(key, version, &mut f)?,
            Key::Outbox(_) => Row::Outbox(StateRow::decode(version, &mut f)?),
            Key::OutboxPage(..) if version == VERSION => Row::OutboxPage(f.field()?),
            Key::OutboxPage(..) => return f.expected("a row of version 1"),
            Key::Inbox(_) => Row::Inbox(StateRow::decode(version, &mut f)?),
            Key::Shard => {
                let mut row = ShardRow::decode(version, &mut f)?;
                (row.own.level, row.own.encrypted) = (level, encrypted);
                if level >= Level::SIXTH {
                    row.own.place_index = PlaceIndexStage::read_from_row(&mut f)?;
                }
                if level >= Level::SEVENTH {
                    row.own.clock = StateRow::read(&mut f)?;
                }
                if level >= Level::NINTH {
                    row.own.splits = f.field()?;
                    if row.own.checked_shard_table().is_none() {
                        return f.expected("a possible sequence of splits");
                    }
                }
                if level >= Level::TENTH {
                    row.own.streams = f.field()?;
                }
                if level >= Level::TWELFTH {
                    row.own.terms = f.field()?;
                }
                if level >= Level::ELEVENTH {
                    row.own.calls = f.field()?;
                }
                Row::Shard(Box::new(row))
            }
            Key::Erased(_) => Row::Erased(StateRow::decode(version, &mut f)?),
            Key::Trimmed(..) if version == VERSION => Row::Trimmed(SeqId(f.u64()?)),
            Key::Recalled(..) if version == VERSION => Row::Recalled,
            Key::Place(..) if version == VERSION => Row::Place,
            Key::Lifetimes(_) if version == VERSION => Row::Lifetimes(read_lifetimes(&mut f)?),
            Key::Redacted(_) if version == VERSION => Row::Redacted(LogIndex(f.u64()?)),
            Key::Trimmed(..) | Key::Recalled(..) | Key::Place(..) | Key::Lifetimes(_) | Key::Redacted(_) => {
                return f.expected("a row of version 1");
            }
            Key::Figures => Row::Figures(StateRow::decode(version, &mut f)?),
            Key::Facts => Row::Facts(StateRow::decode(version, &mut f)?),
            Key::ClusterMap => Row::ClusterMap(Arc::new(StateRow::decode(version, &mut f)?)),
            Key::Followers => Row::Followers(StateRow::decode(version, &mut f)?),
        };
        f.finish()?;
        Ok(row)
    }
}
