//! The records of one log entry in wire format, with their recipients.
//!
//! Each record is encoded once per log entry, however many recipients it has. Both the in-process gateway and the link
//! to a standalone gateway use this encoding.

use std::ops::Range;
use std::sync::Arc;

use bytes::BytesMut;
use fanout::tail::{Delivery, LargeGroupSubscribers, Target};
use logstore::id::{ConnectionId, ConversationId, SeqId};
use logstore::{BodyPlace, RecordHead};
use sequencer::state::{TermId, without_content};

use crate::wire::record;

/// One record of a log entry that is being delivered: the location of its encoded bytes, and the fields that decide
/// whether it is sent to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordSpan {
    /// The record's conversation.
    pub conversation: ConversationId,
    /// The record's position in the conversation.
    pub seq: SeqId,
    /// The connection that sent the record.
    pub origin: ConnectionId,
    /// Whether the record could contain an @-mention of its recipients. True if it has an `extras` field (where
    /// mentions are stored) and the recipients have not blocked its sender.
    pub has_extras: bool,
    /// Start offset of the record's bytes, encoded as an element of `Deliver.records`.
    pub start: u32,
    /// End offset of the record's bytes.
    pub end: u32,
}

/// Scratch buffers larger than this are freed after the log entry that needed them is delivered.
const SCRATCH_BYTES_MAX: usize = 1 << 20;
/// Up to this many recipients, searching their list for each delivery is cheaper than sorting the deliveries.
const FEW_CONNECTIONS: usize = 8;

/// Scratch space for sorting one shard's deliveries. It is reused across entries, so a busy shard allocates nothing.
#[derive(Default)]
pub(crate) struct EntryEncoder {
    term: TermId,
    bytes: BytesMut,
    spans: Vec<RecordSpan>,
    pairs: Vec<(ConnectionId, u32)>,
    /// Connections, each with one bit for every record that it receives.
    masks: Vec<(ConnectionId, u64)>,
}

/// An entry's encoded records and their recipients.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct EncodedEntry<'a> {
    /// The entry's term.
    pub(crate) term: TermId,
    /// The encoded records, each as an element of the protobuf field `Deliver.records`.
    pub(crate) bytes: &'a [u8],
    /// The location of each record within `bytes`.
    pub(crate) spans: &'a [RecordSpan],
    /// One pair per delivery: the recipient's connection, and the record's index in `spans`. Sorted by connection, then
    /// by the record's position in the log entry.
    pub(crate) pairs: &'a [(ConnectionId, u32)],
}

impl EntryEncoder {
    /// Encodes a log entry's records and sorts them by recipient. The large-group subscriber lists in `crowds` are
    /// expanded into individual recipients.
    pub(crate) fn load(&mut self, delivery: &Delivery, crowds: &[(Range<u32>, Arc<LargeGroupSubscribers>)]) {
        self.term = delivery.batch.applied.term;
        self.bytes.clear();
        self.spans.clear();
        self.pairs.clear();
        let records = &delivery.batch.applied.records;
        for target in &delivery.targets {
            let committed = &records[target.record as usize];
            let start = self.bytes.len() as u32;
            let (head, body) = (&committed.head, committed.body(&delivery.batch.payload));
            if target.is_veiled {
                let head = RecordHead { body: BodyPlace::Removed, ..*head };
                record::put_element(&mut self.bytes, &head, &without_content(head.kind, body));
            } else {
                record::put_element(&mut self.bytes, head, body);
            }
            self.spans.push(RecordSpan {
                conversation: committed.head.conversation,
                seq: committed.head.seq,
                origin: committed.origin,
                has_extras: head.kind.has_extras() && !target.ignores_mentions,
                start,
                end: self.bytes.len() as u32,
            });
        }
        let recipients = |target: &Target| &delivery.connections[target.to.start as usize..target.to.end as usize];
        if crowds.is_empty() && self.pair_with_few_connections(delivery.targets.iter().map(recipients)) {
            return;
        }
        for (target, number) in delivery.targets.iter().zip(0u32..) {
            self.pairs.extend(recipients(target).iter().map(|&connection| (connection, number)));
        }
        for (heard, crowd) in crowds {
            let each = |&connection: &ConnectionId| heard.clone().map(move |number| (connection, number));
            self.pairs.extend(crowd.connections().iter().flat_map(each));
        }
        if crowds.is_empty() {
            // The records are in order already, and a stable sort is quick when there are few different keys.
            self.pairs.sort_by_key(|(connection, _)| connection.0);
        } else {
            // If there is only one subscriber list, its pairs are in order already.
            self.pairs.sort_unstable();
        }
    }

    /// Fills `pairs` from each record's recipients, without sorting it. Returns `false`, and leaves it empty, if there
    /// are too many records or connections.
    fn pair_with_few_connections<'a>(&mut self, recipients: impl ExactSizeIterator<Item = &'a [ConnectionId]>) -> bool {
        if recipients.len() > u64::BITS as usize {
            return false;
        }
        self.masks.clear();
        for (number, connections) in recipients.enumerate() {
            for &connection in connections {
                if let Some((_, mask)) = self.masks.iter_mut().find(|(known, _)| *known == connection) {
                    *mask |= 1 << number;
                } else if self.masks.len() < FEW_CONNECTIONS {
                    self.masks.push((connection, 1 << number));
                } else {
                    return false;
                }
            }
        }
        self.masks.sort_unstable_by_key(|(connection, _)| connection.0);
        for &(connection, mask) in &self.masks {
            self.pairs.extend(set_bits(mask).map(|number| (connection, number)));
        }
        true
    }

    /// Returns the log entry that was encoded last.
    pub(crate) fn encoded(&self) -> EncodedEntry<'_> {
        EncodedEntry { term: self.term, bytes: &self.bytes, spans: &self.spans, pairs: &self.pairs }
    }

    /// Frees the buffers after an unusually large entry.
    pub(crate) fn shrink(&mut self) {
        if self.bytes.capacity() > SCRATCH_BYTES_MAX {
            *self = EntryEncoder::default();
        }
    }
}

/// The positions of the bits that are set, in ascending order.
fn set_bits(mut mask: u64) -> impl Iterator<Item = u32> {
    (0..mask.count_ones()).map(move |_| {
        let lowest = mask.trailing_zeros();
        mask &= mask.wrapping_sub(1);
        lowest
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_connections_are_paired_in_sorted_order() {
        for (records, connections, is_paired) in [(1, 2, true), (64, 8, true), (65, 2, false), (20, 9, false)] {
            let to = |record: u32| [record + 1, record].map(|n| ConnectionId(u64::from(n % connections)));
            let recipients: Vec<_> = (0..records).map(to).collect();
            let mut sorted: Vec<_> = (0..records).flat_map(|record| to(record).map(|one| (one, record))).collect();
            sorted.sort_unstable();
            let mut encoder = EntryEncoder::default();
            assert_eq!(encoder.pair_with_few_connections(recipients.iter().map(|list| &list[..])), is_paired);
            assert_eq!(encoder.pairs, if is_paired { sorted } else { Vec::new() });
        }
    }
}
