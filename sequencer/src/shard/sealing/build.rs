//! Produces a segment's content: the records of one generation (the log entries between two `Seal` commands), in
//! (bucket, conversation, seq_id) order.
//!
//! Invariants: the inputs never change. They are a read-only in-memory index of the records (`Unsealed`) and the log
//! entries that it points to. The entries since the previous flush to a segment (`Seal` command) are read once, in
//! order, and held in memory. Their size is bounded by the threshold that triggers a flush.

use bytes::Bytes;
use logstore::id::{LogIndex, SeqId, ShardId};
use logstore::segment::SealedRecord;
use logstore::{EntryKind, Journal, Unsealed};

use crate::shard::read::history;
use crate::{Error, Result};

/// Maximum bytes of log entries read from the journal in one call.
const JOURNAL_READ_BYTES_MAX: usize = 4 << 20;

/// The payloads of the log entries between two `Seal` commands. These entries are called a generation, and are written
/// to one segment file.
pub(super) struct GenerationEntries {
    shard: ShardId,
    after: LogIndex,
    payloads: Vec<Bytes>,
}

impl GenerationEntries {
    /// Reads the log entries with indexes in `(after, upto]` from the journal.
    pub(super) fn read(
        journal: &Journal,
        shard: ShardId,
        after: LogIndex,
        upto: LogIndex,
    ) -> Result<GenerationEntries> {
        let mut payloads = Vec::with_capacity((upto.0 - after.0) as usize);
        let mut next = after.next();
        while next <= upto {
            for entry in journal.read(shard, next..upto.next(), JOURNAL_READ_BYTES_MAX)? {
                payloads.push(if entry.kind == EntryKind::Normal { entry.payload } else { Bytes::new() });
                next = entry.id.index.next();
            }
        }
        Ok(GenerationEntries { shard, after, payloads })
    }

    /// Creates an empty list of log entries. The first entry added to it must be the one that follows log index
    /// `after`.
    pub(super) fn empty_starting_after_index(shard: ShardId, after: LogIndex) -> GenerationEntries {
        GenerationEntries { shard, after, payloads: Vec::new() }
    }

    /// Appends the payload of the next log entry to this list. The payload is empty for an entry without commands.
    pub(super) fn push(&mut self, payload: Bytes) {
        self.payloads.push(payload);
    }

    /// The index of the log entry just before the first entry in this list.
    pub(super) fn after(&self) -> LogIndex {
        self.after
    }

    fn payload(&self, index: LogIndex) -> Result<&Bytes> {
        let place = index.0.checked_sub(self.after.0 + 1);
        let payload = place.and_then(|place| self.payloads.get(usize::try_from(place).ok()?));
        payload.ok_or_else(|| Error::Log(logstore::Error::NoSuchEntry { shard: self.shard, index }))
    }
}

/// Iterates over the records that are to be written to a segment, in the form and order in which the segment stores
/// them.
pub(super) fn segment_records<'a>(
    slots: &'a Unsealed,
    entries: &'a GenerationEntries,
) -> impl Iterator<Item = Result<SealedRecord>> + 'a {
    let mut rows: Vec<_> = slots.rows().collect();
    rows.sort_unstable_by_key(|(conversation, ..)| (conversation.bucket(), *conversation));
    rows.into_iter().flat_map(move |(conversation, first, of_it)| {
        of_it.iter().zip(first.0..).map(move |(slot, seq)| {
            let made = slots.made_body(conversation, SeqId(seq));
            let payload = entries.payload(slot.index)?;
            let record = history::rebuild_record(conversation, SeqId(seq), slot, made, payload);
            let record = record.map_err(|malformed| malformed.at(entries.shard, slot.index))?;
            Ok(SealedRecord::new(&record.head, record.body))
        })
    })
}
