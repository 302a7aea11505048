//! The records of one log entry in wire format, with their recipients.
//!
//! Each record is encoded once per log entry, however many recipients it has. Both the in-process gateway and the link
//! to a standalone gateway use this encoding.

use std::ops::Range;
use std::sync::Arc;

use bytes::BytesMut;
use fanout::tail::{Delivery, LargeGroupSubscribers};
use logstore::id::{ConnectionId, ConversationId, SeqId};
use logstore::{BodyPlace, RecordHead};
use sequencer::state::without_content;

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

/// Scratch space for sorting one shard's deliveries. It is reused across entries, so a busy shard allocates nothing.
#[derive(Default)]
pub(crate) struct EntryEncoder {
    bytes: BytesMut,
    spans: Vec<RecordSpan>,
    pairs: Vec<(ConnectionId, u32)>,
}

/// An entry's encoded records and their recipients.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct EncodedEntry<'a> {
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
        self.bytes.clear();
        self.spans.clear();
        self.pairs.clear();
        let records = &delivery.batch.applied.records;
        for (target, number) in delivery.targets.iter().zip(0u32..) {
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
            let to = &delivery.connections[target.to.start as usize..target.to.end as usize];
            self.pairs.extend(to.iter().map(|&connection| (connection, number)));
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

    /// Returns the log entry that was encoded last.
    pub(crate) fn encoded(&self) -> EncodedEntry<'_> {
        EncodedEntry { bytes: &self.bytes, spans: &self.spans, pairs: &self.pairs }
    }

    /// Frees the buffers after an unusually large entry.
    pub(crate) fn shrink(&mut self) {
        if self.bytes.capacity() > SCRATCH_BYTES_MAX {
            *self = EntryEncoder::default();
        }
    }
}
