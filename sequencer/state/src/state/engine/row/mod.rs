//! A decoded row of any table.

pub(super) mod codec;

use std::sync::Arc;

use bytes::Bytes;
use logstore::Lifetime;
use logstore::id::{LogIndex, SeqId};

use crate::Effect;
use crate::codec::{Fields, Malformed};
use crate::row::codec::StateRow;
use crate::row::{
    ClusterMap, ClusterMetadata, ErasedRow, Figures, Followers, InboxRow, Key, OutboxHead, ShardRow, with_tables,
};
use crate::table::Weigh;

macro_rules! define_row {
    ($($name:ident $variant:ident $row:ident [$($attribute:tt)*] $fields:tt $numbers:tt)*) => {
        /// A row of any table. The variants from `Outbox` on are never loaded on demand: each is either always in
        /// memory (read from disk only at startup) or exists only on disk.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Row {
            $($($attribute)* $variant(crate::row::$row),)*
            /// The value of `Key::Outbox`.
            Outbox(OutboxHead),
            /// The value of `Key::OutboxPage`.
            OutboxPage(Vec<Effect>),
            /// This shard's progress in applying another shard's cross-shard messages. Stored under `Key::Inbox`.
            Inbox(InboxRow),
            /// The value of `Key::Shard`.
            Shard(Box<ShardRow>),
            /// The value of `Key::Trimmed`: the seq_id of the conversation's first record that was not trimmed.
            Trimmed(SeqId),
            /// The value of `Key::Recalled`, which marks a message as recalled. The value is empty.
            Recalled,
            /// The row which records that a user's messages were erased. It is stored under `Key::Erased`.
            Erased(ErasedRow),
            /// The value of `Key::Place`. That key records that a user has a member row in a conversation, so the
            /// value needs no data.
            Place,
            /// The value of `Key::Figures`: the shard's counters.
            Figures(Figures),
            /// The value of `Key::Facts`: the cluster metadata.
            Facts(ClusterMetadata),
            /// The value of `Key::Followers`: how far push notifications and webhooks have read this shard's log.
            Followers(Followers),
            /// The value of `Key::Lifetimes`: the settings that determine when messages expire.
            Lifetimes(Vec<Lifetime>),
            /// The value of `Key::Redacted`: the index of the log entry that requested the removal of a copy of an
            /// erased user's text.
            Redacted(LogIndex),
            /// The value of `Key::ClusterMap`. It is always in memory.
            ClusterMap(Arc<ClusterMap>),
        }

        /// A pattern for the rows of the tables that `tables!` declares.
        macro_rules! table_row {
            () => { $(Row::$variant(_))|* };
        }
        use table_row;

        /// Callers first match `table_row!()` or `table_key!()`.
        impl Row {
            #[inline]
            fn table_row_heap_bytes(&self) -> usize {
                match self {
                    $(Row::$variant(row) => row.heap_bytes(),)*
                    _ => unreachable!("the row belongs to no table"),
                }
            }

            #[inline]
            fn encode_table_row(&self) -> Bytes {
                match self {
                    $(Row::$variant(row) => row.encode(),)*
                    _ => unreachable!("the row belongs to no table"),
                }
            }

            #[inline]
            fn decode_table_row(key: &Key, version: u8, f: &mut Fields<'_>) -> Result<Row, Malformed> {
                match key {
                    $(Key::$variant(..) => StateRow::decode(version, f).map(Row::$variant),)*
                    _ => unreachable!("the key belongs to no table"),
                }
            }
        }
    };
}
with_tables!(define_row);

impl Row {
    /// The row's approximate size in memory.
    pub fn bytes(&self) -> usize {
        let heap = match self {
            table_row!() => self.table_row_heap_bytes(),
            Row::OutboxPage(effects) => size_of_val(&effects[..]),
            Row::Shard(row) => size_of_val(&**row) + size_of_val(&row.own.table[..]) + size_of_val(&row.window[..]),
            Row::Outbox(_) | Row::Inbox(_) | Row::Place | Row::Figures(_) => 0,
            Row::Facts(facts) => facts.iter().map(|(name, value)| name.len() + value.len()).sum(),
            Row::ClusterMap(map) => size_of_val(map.nodes()) + size_of_val(map.removed()),
            Row::Followers(row) => row.0.len() * Followers::NAME_BYTES_MAX,
            Row::Trimmed(_) | Row::Recalled | Row::Erased(_) | Row::Redacted(_) => 0,
            Row::Lifetimes(lifetimes) => size_of_val(&lifetimes[..]),
        };
        size_of::<Row>() + heap
    }
}
