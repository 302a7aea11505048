//! The delivery scheduler: decides the order in which connections receive a shard's entries. It is pure, with no tasks
//! or locks.
//!
//! Queuing a record for ten thousand connections takes milliseconds, which would delay a 1:1 message in the next log
//! entry. So an entry is delivered to only a few connections immediately. It stays pending for the others, and later
//! entries may overtake it.
//!
//! Invariants: each connection receives its records from every log entry exactly once, in log order. At most
//! [`PENDING_ENTRIES_MAX`] entries are pending.

use std::collections::VecDeque;

use logstore::id::{ConnectionId, LogIndex};
use sequencer::state::TermId;

use crate::backend::{EncodedEntry, RecordSpan};

/// Number of connections that receive a log entry in one batch. A batch takes about 30 microseconds, nearly all of it
/// cache misses.
const CONNECTIONS_PER_BATCH: usize = 64;
/// Maximum number of partly delivered log entries, each of which is kept as a copy. Beyond this, the oldest is
/// delivered to all its remaining connections at once, which applies backpressure to the shard's delivery stream.
const PENDING_ENTRIES_MAX: usize = 4;

/// The records of one log entry, either for a single connection or for all recipients.
#[derive(Clone, Copy)]
pub(super) struct EntryRecords<'a> {
    pub(super) index: LogIndex,
    pub(super) records: EncodedEntry<'a>,
    /// For each record, whether waking its recipients may be delayed so that writes are batched. Empty means that every
    /// record is urgent.
    pub(super) deferrable: &'a [bool],
}

/// The log entries of one shard that have not yet been delivered to all their connections, oldest first.
#[derive(Default)]
pub(super) struct DeliveryScheduler(VecDeque<PendingEntry>);

struct PendingEntry {
    index: LogIndex,
    term: TermId,
    bytes: Vec<u8>,
    spans: Vec<RecordSpan>,
    deferrable: Vec<bool>,
    pairs: Vec<(ConnectionId, u32)>,
    /// For each recipient connection, whether it has received this log entry. The flag is at the index of the
    /// connection's first (connection, record) pair in `pairs`.
    is_given: Vec<bool>,
    /// The index in `pairs` before which every (connection, record) pair has been delivered.
    next: usize,
}

impl DeliveryScheduler {
    /// Whether every log entry has been delivered to all its connections.
    pub(super) fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    /// Delivers a new log entry to the first batch of recipient connections, and queues it for the remaining ones.
    pub(super) fn submit_entry(&mut self, entry: EntryRecords<'_>, give: &mut impl FnMut(EntryRecords<'_>)) {
        let mut rest = entry.records.pairs;
        for pairs in rest.chunk_by(|a, b| a.0 == b.0).take(CONNECTIONS_PER_BATCH) {
            self.flush_to(pairs[0].0, give);
            give(EntryRecords { records: EncodedEntry { pairs, ..entry.records }, ..entry });
            rest = &rest[pairs.len()..];
        }
        if !rest.is_empty() {
            while self.0.len() == PENDING_ENTRIES_MAX {
                self.deliver_batch(give);
            }
            self.0.push_back(PendingEntry::new(entry, rest));
        }
    }

    /// Delivers the oldest pending log entry to the next batch of connections.
    pub(super) fn deliver_batch(&mut self, give: &mut impl FnMut(EntryRecords<'_>)) {
        let Some(oldest) = self.0.front_mut() else { return };
        for _ in 0..CONNECTIONS_PER_BATCH {
            oldest.next += oldest.deliver_to_connection_at(oldest.next, give);
            if oldest.next == oldest.pairs.len() {
                self.0.pop_front();
                return;
            }
        }
    }

    /// Delivers all pending records that are addressed to one connection.
    pub(super) fn flush_to(&mut self, connection: ConnectionId, give: &mut impl FnMut(EntryRecords<'_>)) {
        self.0.iter_mut().for_each(|owed| owed.deliver_to(connection, give));
    }

    /// Delivers all pending log entries to all their connections.
    pub(super) fn flush_pending(&mut self, give: &mut impl FnMut(EntryRecords<'_>)) {
        while !self.is_idle() {
            self.deliver_batch(give);
        }
    }
}

impl PendingEntry {
    fn new(entry: EntryRecords<'_>, pairs: &[(ConnectionId, u32)]) -> PendingEntry {
        PendingEntry {
            index: entry.index,
            term: entry.records.term,
            bytes: entry.records.bytes.to_vec(),
            spans: entry.records.spans.to_vec(),
            deferrable: entry.deferrable.to_vec(),
            pairs: pairs.to_vec(),
            is_given: vec![false; pairs.len()],
            next: 0,
        }
    }

    fn deliver_to(&mut self, connection: ConnectionId, give: &mut impl FnMut(EntryRecords<'_>)) {
        let first = self.pairs.partition_point(|pair| pair.0 < connection);
        if self.pairs.get(first).is_some_and(|pair| pair.0 == connection) {
            self.deliver_to_connection_at(first, give);
        }
    }

    /// Delivers this log entry to the connection at `pairs[first]`, unless the connection has already received the
    /// entry. Returns the number of records addressed to that connection.
    fn deliver_to_connection_at(&mut self, first: usize, give: &mut impl FnMut(EntryRecords<'_>)) -> usize {
        let pairs = self.pairs[first..].chunk_by(|a, b| a.0 == b.0).next().unwrap_or_default();
        if !std::mem::replace(&mut self.is_given[first], true) {
            let records = EncodedEntry { term: self.term, bytes: &self.bytes, spans: &self.spans, pairs };
            give(EntryRecords { index: self.index, records, deferrable: &self.deferrable });
        }
        pairs.len()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    /// The deliveries made: each connection, with the entry and record it received.
    type Deliveries = Vec<(ConnectionId, u64, u32)>;

    fn delivery_recorder(given: &mut Deliveries) -> impl FnMut(EntryRecords<'_>) {
        |part| {
            assert_eq!(part.records.bytes, part.index.0.to_le_bytes());
            assert!(part.records.pairs.iter().all(|pair| pair.0 == part.records.pairs[0].0));
            given.extend(part.records.pairs.iter().map(|&(to, number)| (to, part.index.0, number)));
        }
    }

    fn submit_entry(
        scheduler: &mut DeliveryScheduler,
        index: u64,
        pairs: impl IntoIterator<Item = (u64, u32)>,
    ) -> Deliveries {
        let pairs: Vec<_> = pairs.into_iter().map(|(to, number)| (ConnectionId(to), number)).collect();
        let (records, mut given) =
            (EncodedEntry { term: TermId(1), bytes: &index.to_le_bytes(), spans: &[], pairs: &pairs }, Vec::new());
        scheduler.submit_entry(
            EntryRecords { index: LogIndex(index), records, deferrable: &[] },
            &mut delivery_recorder(&mut given),
        );
        given
    }

    #[test]
    fn a_direct_message_overtakes_a_large_group_except_for_its_members() {
        let mut scheduler = DeliveryScheduler::default();
        assert_eq!(submit_entry(&mut scheduler, 1, (0..10_000).map(|to| (to, 0))).len(), CONNECTIONS_PER_BATCH);
        let (member, other) = (ConnectionId(9000), ConnectionId(20_000));
        let given = submit_entry(&mut scheduler, 2, [(member.0, 0), (other.0, 0)]);
        assert_eq!(given, [(member, 1, 0), (member, 2, 0), (other, 2, 0)]);
    }

    proptest! {
        #[test]
        fn every_connection_gets_every_entry_once_and_in_order_under_any_schedule(
            entries in vec((btree_set((0..300u64, 0..2u32), 0..400), 0..3), 1..16),
        ) {
            let (mut scheduler, mut given, mut wanted) = (DeliveryScheduler::default(), Deliveries::new(), Deliveries::new());
            for (index, (pairs, steps)) in (1..).zip(entries) {
                wanted.extend(pairs.iter().map(|&(to, number)| (ConnectionId(to), index, number)));
                given.extend(submit_entry(&mut scheduler, index, pairs));
                prop_assert!(scheduler.0.len() <= PENDING_ENTRIES_MAX);
                (0..steps).for_each(|_| scheduler.deliver_batch(&mut delivery_recorder(&mut given)));
            }
            scheduler.flush_pending(&mut delivery_recorder(&mut given));
            given.sort_by_key(|given| given.0);
            wanted.sort();
            prop_assert_eq!(given, wanted);
        }
    }
}
