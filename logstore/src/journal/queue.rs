//! The queue of operations waiting for the journal writer.
//!
//! Invariant: the operations of one shard are dequeued in the order they arrived. Votes, truncations and purges move
//! ahead of the appends of *other* shards, together with the earlier appends of their own shard.
//!
//! Frames are queued directly in the block that will be written. The writer takes a batch, and hands back the previous
//! one for reuse.

use std::collections::VecDeque;

use crate::id::ShardId;

use super::batch::{Batch, QueuedOperation};
use super::block::BLOCK_HEADER_BYTES;
use super::frame::EncodedFrame;

/// The maximum number of batch buffers kept for reuse. The writer hands back one for each that it takes, so few
/// are ever spare.
const SPARE_BUFFERS_MAX: usize = 2;

/// The writer's queue.
pub(crate) struct Queue {
    urgent: VecDeque<Batch>,
    appends: VecDeque<Batch>,
    spares: Vec<Batch>,
    /// Maximum total size, in bytes, of the journal frames in one write batch. A single operation that is larger may
    /// exceed it.
    batch_bytes_max: usize,
    bytes: usize,
    /// The truncations, purges and tombstones that are queued or being written.
    removals: usize,
}

impl Queue {
    /// An empty queue whose batches hold at most `batch_bytes_max` bytes of frames, unless a single operation is
    /// larger.
    pub fn new(batch_bytes_max: usize) -> Queue {
        let (urgent, appends, spares) = Default::default();
        Queue { urgent, appends, spares, batch_bytes_max, bytes: 0, removals: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.urgent.is_empty() && self.appends.is_empty()
    }

    /// Bytes that are queued or being written.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the next batch's block, if it holds only appends and can take no more.
    pub fn full_batch_bytes(&self) -> Option<usize> {
        (self.urgent.is_empty() && self.appends.len() > 1).then(|| self.appends[0].block.len())
    }

    /// Adds an append at the end of the queue.
    pub fn push(&mut self, work: QueuedOperation, frames: &[EncodedFrame]) {
        self.bytes += total_len(frames);
        let Queue { appends, spares, batch_bytes_max, .. } = self;
        add_to_last_batch(appends, spares, *batch_bytes_max, work, frames);
    }

    /// Queues an operation ahead of the waiting appends of other shards.
    pub fn push_urgent(&mut self, work: QueuedOperation, frames: &[EncodedFrame]) {
        self.bytes += total_len(frames);
        self.removals += usize::from(work.what.removes_entries());
        if self.appends.iter().any(|batch| batch.works.iter().any(|append| append.shard == work.shard)) {
            self.move_appends_to_urgent_queue(work.shard);
        }
        let Queue { urgent, spares, batch_bytes_max, .. } = self;
        add_to_last_batch(urgent, spares, *batch_bytes_max, work, frames);
    }

    /// Replaces `batch`, which has been written, with the next batch, or with an empty one if nothing is queued.
    pub fn take(&mut self, batch: &mut Batch) {
        let next = self.urgent.pop_front().or_else(|| self.appends.pop_front());
        let Some(mut next) = next else { return batch.clear() };
        if self.urgent.is_empty()
            && let Some(appends) = self.appends.front_mut()
            && next.fits(appends.block.len() - BLOCK_HEADER_BYTES, self.batch_bytes_max)
        {
            next.append(appends);
            self.appends.pop_front().into_iter().for_each(|spent| self.keep_buffer_for_reuse(spent));
        }
        let spent = std::mem::replace(batch, next);
        self.keep_buffer_for_reuse(spent);
    }

    /// Removes and returns all queued operations.
    pub fn drain(&mut self) -> impl Iterator<Item = QueuedOperation> {
        let batches = self.urgent.drain(..).chain(self.appends.drain(..));
        batches.flat_map(|batch| batch.works)
    }

    /// Records that an operation has been synced.
    pub fn synced(&mut self, work: &QueuedOperation) {
        self.bytes -= work.bytes();
        self.removals -= usize::from(work.what.removes_entries());
    }

    /// Whether a truncation, purge or tombstone is not yet synced.
    pub fn has_removal(&self) -> bool {
        self.removals > 0
    }

    /// Moves a shard's queued appends to the urgent queue, which is written ahead of the ordinary appends.
    fn move_appends_to_urgent_queue(&mut self, shard: ShardId) {
        for batch in std::mem::take(&mut self.appends) {
            for work in batch.works {
                let frames = batch.block.at(&work.frames);
                let to = if work.shard == shard { &mut self.urgent } else { &mut self.appends };
                add_to_last_batch(to, &mut self.spares, self.batch_bytes_max, work, frames);
            }
        }
    }

    /// Keeps a batch's buffer for reuse, unless enough buffers are kept already.
    fn keep_buffer_for_reuse(&mut self, mut spent: Batch) {
        if self.spares.len() < SPARE_BUFFERS_MAX {
            spent.clear();
            self.spares.push(spent);
        }
    }
}

/// Adds an operation to the last batch, or to a new batch if it does not fit.
fn add_to_last_batch(
    to: &mut VecDeque<Batch>,
    spares: &mut Vec<Batch>,
    batch_bytes_max: usize,
    work: QueuedOperation,
    frames: &[EncodedFrame],
) {
    match to.back_mut().filter(|last| last.fits(total_len(frames), batch_bytes_max)) {
        Some(last) => last.add(work, frames),
        None => {
            let mut batch = spares.pop().unwrap_or_else(Batch::new);
            batch.add(work, frames);
            to.push_back(batch);
        }
    }
}

fn total_len(frames: &[EncodedFrame]) -> usize {
    frames.iter().map(EncodedFrame::len).sum()
}

#[cfg(test)]
mod tests {
    use super::super::batch::OperationKind;
    use super::super::frame::FrameHeader;
    use super::super::{Entry, EntryKind, Vote};
    use super::*;
    use crate::id::{LogId, LogIndex};
    use bytes::Bytes;
    use proptest::prelude::*;

    const MAX: usize = 1 << 20;

    fn push(queue: &mut Queue, shard: u16, index: u64) {
        let id = LogId { index: LogIndex(index), ..LogId::default() };
        let entries = [Entry { id, kind: EntryKind::Normal, payload: Bytes::from_static(&[7; 100]) }];
        let frame = EncodedFrame::of_entry(ShardId(shard), &entries[0]);
        queue.push(queued_operation(shard, OperationKind::append(&entries, 0)), &[frame]);
    }

    fn push_vote(queue: &mut Queue, shard: u16, n: u64) {
        let what = OperationKind::Vote(Vote(Bytes::copy_from_slice(&n.to_le_bytes())));
        let framed = what.encode_frame(ShardId(shard));
        queue.push_urgent(queued_operation(shard, what.clone()), framed.as_slice());
    }

    fn queued_operation(shard: u16, what: OperationKind) -> QueuedOperation {
        QueuedOperation { shard: ShardId(shard), what, frames: 0..0, done: None }
    }

    fn describe(work: &QueuedOperation) -> String {
        match &work.what {
            OperationKind::Append { first, .. } => format!("{}:{first}", work.shard),
            _ => format!("{}:vote", work.shard),
        }
    }

    /// Empties the queue. Returns a description of each operation, in the order in which they were taken, and checks
    /// that each has a matching journal frame.
    fn drain(queue: &mut Queue) -> Vec<String> {
        let (mut order, mut batch) = (Vec::new(), Batch::new());
        while !queue.is_empty() {
            queue.take(&mut batch);
            assert_eq!(batch.block.count() as usize, batch.works.len());
            for work in &batch.works {
                let (head, _) =
                    FrameHeader::decode_verified(&batch.block.at(&work.frames)[0].slices().concat()).unwrap();
                assert_eq!(head.shard, work.shard);
                assert!(!matches!(&work.what, OperationKind::Append { first, .. } if *first != head.id.index));
            }
            batch.works.iter().for_each(|work| queue.synced(work));
            order.extend(batch.works.iter().map(describe));
        }
        order
    }

    #[test]
    fn a_vote_overtakes_appends_of_other_shards_only() {
        for max in [MAX, 200, 1] {
            let mut queue = Queue::new(max);
            for (shard, index) in [(1, 1), (2, 1), (1, 2), (3, 1)] {
                push(&mut queue, shard, index);
            }
            push_vote(&mut queue, 1, 0);
            push(&mut queue, 1, 3);
            push_vote(&mut queue, 4, 0);
            assert_eq!(drain(&mut queue), ["1:1", "1:2", "1:vote", "4:vote", "2:1", "3:1", "1:3"]);
            assert_eq!(queue.bytes(), 0);
        }
    }

    #[test]
    fn a_removal_counts_until_it_is_synced() {
        let (mut queue, mut batch, what) = (Queue::new(MAX), Batch::new(), OperationKind::Purge(LogId::default()));
        queue.push_urgent(queued_operation(1, what.clone()), what.encode_frame(ShardId(1)).as_slice());
        queue.take(&mut batch);
        assert!(queue.is_empty() && queue.has_removal());
        queue.synced(&batch.works[0]);
        assert!(!queue.has_removal());
    }

    #[test]
    fn a_batch_is_bounded_but_never_empty() {
        let mut queue = Queue::new(1);
        push(&mut queue, 1, 1);
        push(&mut queue, 1, 2);
        let mut batch = Batch::new();
        queue.take(&mut batch);
        assert_eq!(batch.works.len(), 1);
    }

    #[test]
    fn urgent_operations_and_appends_share_a_batch_if_they_fit() {
        let mut queue = Queue::new(MAX);
        push(&mut queue, 2, 1);
        push_vote(&mut queue, 1, 0);
        let mut batch = Batch::new();
        queue.take(&mut batch);
        assert_eq!(batch.works.iter().map(describe).collect::<Vec<_>>(), ["1:vote", "2:1"]);
    }

    proptest! {
        #[test]
        fn operations_of_one_shard_keep_their_order(
            plan in proptest::collection::vec((0..4_u16, any::<bool>(), any::<bool>()), 0..60),
            max in 1..1000_usize,
        ) {
            let (mut queue, mut n, mut order, mut batch) = (Queue::new(max), 0, Vec::new(), Batch::new());
            for (shard, urgent, take) in plan {
                n += 1;
                if urgent { push_vote(&mut queue, shard, n) } else { push(&mut queue, shard, n) }
                if take {
                    queue.take(&mut batch);
                    order.append(&mut batch.works);
                }
            }
            while !queue.is_empty() {
                queue.take(&mut batch);
                prop_assert!(batch.works.len() == 1 || batch.block.len() - BLOCK_HEADER_BYTES <= max);
                order.append(&mut batch.works);
            }
            prop_assert_eq!(order.len() as u64, n);
            let mut last = [0; 4];
            for work in order {
                let at = match work.what {
                    OperationKind::Append { first, .. } => first.0,
                    OperationKind::Vote(vote) => u64::from_le_bytes(vote.0[..].try_into().unwrap()),
                    _ => unreachable!(),
                };
                prop_assert!(at > std::mem::replace(&mut last[usize::from(work.shard.0)], at));
            }
        }
    }
}
