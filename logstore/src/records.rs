//! The records of one shard. Recent (unsealed) records are indexed in memory, in one generation for each interval
//! between two `Seal` commands. All older records are in segment files.
//!
//! ```text
//!   frozen, oldest first                        current
//!   | generation 7 | generation 8 |  generation 9, still growing
//!        each covers the entries up to its Seal, and is dropped once its segment is published
//! ```
//!
//! Every record in a segment file is older than every record indexed in memory.
//!
//! Invariants: a conversation's `seq` is contiguous across generations (the in-memory indexes of the records between
//! two `Seal` commands). A generation never changes once a `Seal` has frozen it, so a segment can be built from exactly
//! that generation while newer records arrive.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::SegmentSet;
use crate::id::{ConversationId, LogIndex, SeqId, UserId};
use crate::record::RecordHead;
use crate::unsealed::{Slot, Unsealed};

/// The records of one shard. This type looks up recent records, which are still only in the journal. Older records are
/// in segment files, which the caller reads through the `SegmentSet` that this type provides.
pub struct Records {
    sealed: Arc<SegmentSet>,
    frozen: VecDeque<(u64, Arc<Unsealed>)>,
    current: Unsealed,
}

impl Records {
    /// Creates the index of a shard whose records are all in the segments `sealed`.
    pub fn above(sealed: Arc<SegmentSet>) -> Records {
        Records { sealed, frozen: VecDeque::new(), current: Unsealed::new() }
    }

    /// The segment files. They hold all records that are older than those indexed in memory.
    pub fn sealed(&self) -> &Arc<SegmentSet> {
        &self.sealed
    }

    /// Prefetches into the CPU cache the memory that `push` will need to add records of these conversations; see
    /// [`Unsealed::touch`].
    pub fn touch(&self, conversations: impl Iterator<Item = ConversationId> + Clone) -> u64 {
        self.current.touch(conversations)
    }

    /// Adds a record to the in-memory index of the records since the last `Seal` command; see [`Unsealed::push`].
    pub fn push(&mut self, head: &RecordHead, command_offset: u32, made_body: Option<Bytes>) {
        self.current.push(head, command_offset, made_body);
    }

    /// Makes the in-memory index of the latest records immutable, and starts an empty index. `generation` is the number
    /// of the `Seal` command that will move those records to a segment file.
    pub fn freeze(&mut self, generation: u64) {
        assert!(
            self.frozen.back().is_none_or(|(last, _)| *last < generation),
            "record generations must be frozen in ascending order of seal number"
        );
        self.frozen.push_back((generation, Arc::new(std::mem::take(&mut self.current))));
    }

    /// Returns the immutable index of the records between `Seal` command number `generation` and the `Seal` before it,
    /// if that index is still in memory.
    pub fn frozen(&self, generation: u64) -> Option<Arc<Unsealed>> {
        self.frozen.iter().find(|(number, _)| *number == generation).map(|(_, records)| records.clone())
    }

    /// Installs the segments that hold all records up to `Seal` command number `upto`. Returns what they replace: the
    /// previous segment set, and the in-memory indexes of those records. Release any locks before dropping the result,
    /// because freeing an index of a million rows takes tens of milliseconds.
    #[must_use = "drop the returned value after releasing any lock"]
    pub fn publish(&mut self, sealed: Arc<SegmentSet>, upto: u64) -> (Arc<SegmentSet>, Vec<Arc<Unsealed>>) {
        let gone = self.frozen.partition_point(|(number, _)| *number <= upto);
        let gone = self.frozen.drain(..gone).map(|(_, records)| records).collect();
        (self.replace(sealed), gone)
    }

    /// Replaces the segment set with one that holds exactly the same records, and returns the old set.
    pub fn replace(&mut self, sealed: Arc<SegmentSet>) -> Arc<SegmentSet> {
        std::mem::replace(&mut self.sealed, sealed)
    }

    /// The first and last seq_id among a conversation's records that are not yet in a segment.
    pub fn bounds(&self, conversation: ConversationId) -> Option<(SeqId, SeqId)> {
        let mut bounds = self.generations().filter_map(|records| records.bounds(conversation));
        let (first, last) = bounds.next()?;
        Some((first, bounds.next_back().map_or(last, |(_, last)| last)))
    }

    /// The in-memory index entry of a record that is not yet in a segment.
    pub fn get(&self, conversation: ConversationId, seq: SeqId) -> Option<Slot> {
        self.generations().rev().find_map(|records| records.get(conversation, seq))
    }

    /// The in-memory index entries of a conversation's records in `from..=to`, in order. Only records that are not yet
    /// in a segment have such entries.
    pub fn slots(&self, conversation: ConversationId, from: SeqId, to: SeqId) -> impl Iterator<Item = &Slot> {
        self.generations().flat_map(move |records| records.slots(conversation, from, to))
    }

    /// Whether a conversation's records `from..=to` can be counted as unread for `reader` from the in-memory index
    /// alone, without reading their log entries. All of them must be in that index and satisfy [`Slot::is_plain`].
    pub fn are_plain(&self, conversation: ConversationId, from: SeqId, to: SeqId, reader: UserId) -> bool {
        let plain = self.slots(conversation, from, to).take_while(|slot| slot.is_plain(reader));
        plain.count() as u64 == to.next().0.saturating_sub(from.0)
    }

    /// The body of a record that the state machine generated, such as a membership change.
    pub fn made_body(&self, conversation: ConversationId, seq: SeqId) -> Option<Bytes> {
        self.generations().rev().find_map(|records| records.made_body(conversation, seq))
    }

    /// Returns the seq_id of the conversation's first record after log index `index`. Only records that are not yet in
    /// a segment are searched.
    pub fn first_above(&self, conversation: ConversationId, index: LogIndex) -> Option<SeqId> {
        self.generations().find_map(|records| records.first_above(conversation, index))
    }

    /// All in-memory (unsealed) records whose log index is above `index`, as ranges of (conversation, first seq_id,
    /// last seq_id). The ranges of one conversation are in order. This scans every conversation in memory, so it is
    /// meant for a reader that has lost its position.
    pub fn stretches_above(&self, index: LogIndex) -> Vec<(ConversationId, SeqId, SeqId)> {
        let rows = self.generations().flat_map(Unsealed::rows);
        let above = rows.filter_map(|(conversation, first, slots)| {
            let skipped = slots.partition_point(|slot| slot.index <= index);
            let end = first.0 + slots.len() as u64;
            (skipped < slots.len()).then(|| (conversation, SeqId(first.0 + skipped as u64), SeqId(end - 1)))
        });
        above.collect()
    }

    /// The number of records that have not been moved to segment files yet.
    pub fn len(&self) -> u64 {
        self.generations().map(Unsealed::len).sum()
    }

    /// Whether all records have been written to segment files, so that none is left in this in-memory index.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates over the in-memory record indexes, oldest first. Each `Seal` command (a flush to a segment file) starts
    /// a new index.
    fn generations(&self) -> impl DoubleEndedIterator<Item = &Unsealed> {
        self.frozen.iter().map(|(_, records)| &**records).chain([&self.current])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{BodyHash, ClientMsgId, Ordinal, ServerMsgId, ShardId, TimeMs, UserId};
    use crate::io::faulty::FaultyDisk;
    use crate::record::{BodyPlace, RecordKind};
    use crate::segment::BlockCache;

    const GROUP: ConversationId = ConversationId(2 << 126 | 7);

    fn empty_segment_set() -> SegmentSet {
        let cache = Arc::new(BlockCache::new(4 << 20));
        SegmentSet::open(&FaultyDisk::new().handle(), ShardId(0), &cache).unwrap()
    }

    fn sample_record_header(seq: u64) -> RecordHead {
        RecordHead {
            conversation: GROUP,
            seq: SeqId(seq),
            ordinal: Ordinal(seq),
            kind: RecordKind::TEXT,
            sender: UserId(1),
            server_msg_id: ServerMsgId(seq),
            client_msg_id: ClientMsgId(u128::from(seq)),
            body_hash: BodyHash(0),
            time: TimeMs(seq),
            index: LogIndex(seq * 10),
            body: BodyPlace::Made,
            expires: TimeMs(0),
        }
    }

    fn sample_records() -> Records {
        let mut records = Records::above(Arc::new(empty_segment_set()));
        for seq in 1..=6 {
            records.push(&sample_record_header(seq), 0, Some(Bytes::from(vec![seq as u8])));
            if seq % 2 == 0 {
                records.freeze(seq / 2);
            }
        }
        records.push(&sample_record_header(7), 0, None);
        records
    }

    #[test]
    fn lookups_find_records_in_both_frozen_and_current_in_memory_indexes() {
        let records = sample_records();
        assert_eq!(records.bounds(GROUP), Some((SeqId(1), SeqId(7))));
        assert!((1..=7).all(|seq| records.get(GROUP, SeqId(seq)).is_some_and(|slot| slot.index.0 == seq * 10)));
        assert_eq!(records.made_body(GROUP, SeqId(3)).unwrap(), [3u8][..]);
        let above = |index| records.first_above(GROUP, LogIndex(index)).map(|seq| seq.0);
        assert_eq!([above(0), above(20), above(65), above(70)], [Some(1), Some(3), Some(7), None]);
        assert_eq!(records.len(), 7);
        let stretches: Vec<_> =
            records.stretches_above(LogIndex(30)).into_iter().map(|(_, from, to)| (from.0, to.0)).collect();
        assert_eq!(stretches, [(4, 4), (5, 6), (7, 7)]);
    }

    #[test]
    fn the_unread_count_fast_path_requires_in_memory_records_from_other_users() {
        let mut records = sample_records();
        let are_plain =
            |records: &Records, from, to, reader| records.are_plain(GROUP, SeqId(from), SeqId(to), UserId(reader));
        assert!(are_plain(&records, 1, 7, 2) && are_plain(&records, 4, 5, 2));
        assert!(!are_plain(&records, 1, 7, 1), "they are the reader's own");
        assert!(!are_plain(&records, 1, 8, 2), "one is not here");
        drop(records.publish(records.sealed().clone(), 1));
        assert!(!are_plain(&records, 1, 7, 2) && are_plain(&records, 3, 7, 2));
    }

    #[test]
    fn publishing_a_segment_frees_only_the_in_memory_records_it_covers() {
        let mut records = sample_records();
        let second = records.frozen(2).unwrap();
        let (_, gone) = records.publish(records.sealed().clone(), 2);
        assert!(!gone.is_empty(), "what memory held is the caller's to free");
        assert_eq!(records.bounds(GROUP), Some((SeqId(5), SeqId(7))));
        assert!(records.frozen(2).is_none() && records.frozen(3).is_some());
        assert_eq!(second.bounds(GROUP), Some((SeqId(3), SeqId(4))), "who makes a segment of it keeps it");
    }
}
