//! The steps of a recovery. Each runs at the *site* that holds its shard: a data directory, on this machine or another.
//!
//! Invariant: every step can be repeated.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use logstore::id::{HistoryId, NodeId, ShardId, TimeMs, UserId};

use crate::codec::{Field, Fields, layout, layouts};
use crate::{Effect, Error, Malformed, Result, ShardTable};

/// A key or a row in its stored encoding.
pub(super) struct Encoded(pub(super) Vec<u8>);

/// Encoded rows with their keys.
pub(super) type Rows = Vec<(Encoded, Encoded)>;

pub(super) enum Step {
    /// Answers with a `Survey`.
    Survey,
    /// Moves the rest of a replica's log into segments.
    Seal(ShardId),
    /// Makes `shard` from the segments of its `ancestor`.
    Derive {
        shard: ShardId,
        ancestor: ShardId,
        table: ShardTable,
    },
    /// Tells a shard of the splits that it has missed. Answers with the number of effects that are skipped.
    Reroute {
        shard: ShardId,
        table: ShardTable,
        delivered: Vec<(ShardId, u64)>,
    },
    /// Answers with the erasures that a shard records.
    Erasures(ShardId),
    /// Answers with the users whose erasure the shard may lack, and erases them unless `is_dry_run`.
    Erase {
        shard: ShardId,
        erasures: Vec<(UserId, TimeMs)>,
        is_dry_run: bool,
    },
    /// Answers with a shard's outbox and inbox positions.
    Mailboxes(ShardId),
    /// Sets the incarnation and the position of the inboxes for some senders.
    ResetInboxes {
        shard: ShardId,
        inboxes: Vec<(ShardId, u64, u64)>,
    },
    /// Starts the new history. The first of `media_nodes` takes over the media files of all nodes that are not listed.
    Switch {
        shard: ShardId,
        history: HistoryId,
        incarnation: u64,
        voters: Vec<NodeId>,
        media_nodes: Vec<NodeId>,
    },
    /// Answers with the [`Pending`] registrations for the first shard above `after` that has any.
    Registrations {
        shard: ShardId,
        after: Option<ShardId>,
    },
    Deliver(Pending),
    /// Answers with a page of a table's rows, and the key after which the next page starts.
    Scan {
        shard: ShardId,
        table: u8,
        after: Option<Encoded>,
    },
    /// Answers with those of the rows that exist.
    Load(Vec<(ShardId, Encoded)>),
    OverwriteNames {
        shard: ShardId,
        rows: Rows,
    },
    /// Answers with the bytes of a shard's manifest.
    Manifest(ShardId),
    /// Answers with a chunk of the file at `position` in a shard's manifest.
    Read {
        shard: ShardId,
        position: u32,
        offset: u64,
    },
}

/// The start of an outbox.
pub(super) struct Pending {
    pub(super) from: ShardId,
    pub(super) to: ShardId,
    pub(super) incarnation: u64,
    pub(super) first: u64,
    pub(super) effects: Vec<Effect>,
}

layouts! {
    Step, unknown "a known step of a recovery";
    since FIRST {
        1 => Step::Survey;
        2 => Step::Seal(shard);
        3 => Step::Derive { shard, ancestor, table };
        4 => Step::Reroute { shard, table, delivered };
        5 => Step::Erasures(shard);
        6 => Step::Erase { shard, erasures, is_dry_run };
        7 => Step::Mailboxes(shard);
        8 => Step::ResetInboxes { shard, inboxes };
        9 => Step::Switch { shard, history, incarnation, voters, media_nodes };
        10 => Step::Registrations { shard, after };
        11 => Step::Deliver(pending);
        12 => Step::Scan { shard, table, after };
        13 => Step::Load(keys);
        14 => Step::OverwriteNames { shard, rows };
        15 => Step::Manifest(shard);
        16 => Step::Read { shard, position, offset };
    }
}
layout!(Pending { from, to, incarnation, first, effects });

/// Lets types be the items of a list.
macro_rules! list_items {
    ($($name:ty),*) => { $(
        impl $crate::codec::ListItem for $name {
            const LEN_MIN: usize = 4;
        }
    )* };
}
pub(super) use list_items;

list_items!(Encoded);

impl Field for Encoded {
    fn write_to(&self, out: &mut impl crate::codec::Sink) {
        out.u32(self.0.len() as u32);
        out.put(&self.0);
    }

    fn read_from(f: &mut Fields<'_>) -> std::result::Result<Encoded, Malformed> {
        Ok(Encoded(f.sized_bytes()?.to_vec()))
    }
}

pub(super) trait Site: Sync {
    /// Runs a step to its end, and returns its encoded answer.
    fn run(&self, step: Step) -> Result<Bytes>;
}

/// The sites of a recovery, by node.
pub(super) type Sites<'a> = BTreeMap<NodeId, &'a dyn Site>;

/// Calls `work` for all items at once, each on a thread of its own.
pub(super) fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        let joined = threads.into_iter().map(|thread| thread.join());
        joined.map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

pub(super) fn encode(value: &impl Field) -> Bytes {
    let mut out = BytesMut::new();
    value.write_to(&mut out);
    out.freeze()
}

pub(super) fn decode<T: Field>(bytes: &[u8]) -> Result<T> {
    let mut fields = Fields::new(bytes, 0);
    fields.field().and_then(|value| fields.finish().map(|()| value)).map_err(malformed)
}

pub(super) fn malformed(Malformed { offset, what }: Malformed) -> Error {
    failure(format!("cannot decode the recovery's data: expected {what} at byte {offset}"))
}

pub(super) fn failure(what: impl Into<String>) -> Error {
    Error::Recovery { what: what.into() }
}
