//! The tail: a shard's most recently applied entries, kept in memory for readers.
//!
//! Invariants: indexes are contiguous. Memory is bounded in bytes, except that the newest entry is always kept. A
//! reader gets each entry once and in order, or is told where it resumes after a gap.

use std::collections::VecDeque;
use std::mem::size_of;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use logstore::BodyPlace;
use logstore::id::LogIndex;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::runtime::Instant;
use crate::{Applied, CommittedRecord, Outcome};

/// Maximum number of log entries that a reader gets per read. Their total size is bounded by the size of the in-memory
/// tail.
const ENTRIES_PER_READ_MAX: usize = 256;

/// How far back a busy shard's tail reaches. A gateway leaves a hung node after 3 s, and resumes from another's tail.
const BUSY_SPAN: Duration = Duration::from_secs(7);

/// One applied log entry, as seen by readers of the buffer of recently applied entries (the tail).
#[derive(Clone, Debug)]
pub struct TailBatch {
    /// The results of applying the entry.
    pub applied: Applied,
    /// The log entry's payload. Message bodies are slices of this buffer.
    pub payload: Bytes,
}

impl TailBatch {
    /// Returns the body of the record at index `record` in `applied.records`, without copying it. Panics if there is no
    /// such record.
    pub fn body(&self, record: usize) -> Bytes {
        let record = &self.applied.records[record];
        match record.head.body {
            BodyPlace::InEntry { offset, len } => self.payload.slice(offset as usize..(offset + len) as usize),
            BodyPlace::Made | BodyPlace::Sealed | BodyPlace::Removed => record.made_body.clone().expect(
                "if a record's body is not in the log entry's payload, the state machine must have generated it",
            ),
        }
    }

    /// The entry's approximate size in memory.
    fn bytes(&self) -> usize {
        let made = |record: &CommittedRecord| record.made_body.as_ref().map_or(0, Bytes::len);
        size_of::<TailBatch>()
            + self.payload.len()
            + (self.applied.records.len() + self.applied.imported.len()) * size_of::<CommittedRecord>()
            + self.applied.records.iter().map(made).sum::<usize>()
            + self.applied.outcomes.len() * size_of::<Outcome>()
            + self.applied.outcomes.iter().map(Outcome::heap_bytes).sum::<usize>()
            + size_of_val(&self.applied.placed[..])
            + size_of_val(&self.applied.new_places[..])
            + self.applied.cursors.len() * size_of::<crate::CursorMoved>()
    }
}

/// The result of one read from the in-memory tail of applied entries.
#[derive(Debug)]
pub enum TailStep {
    /// The next applied entries, in order.
    Batches(Vec<Arc<TailBatch>>),
    /// The entries that the reader needed next are no longer in memory. The reader continues after the log index
    /// `floor`.
    Reset {
        /// The entries up to this index are no longer in memory, and must be read from the log.
        floor: LogIndex,
    },
}

/// An in-memory buffer of a shard's most recently applied log entries.
pub(crate) struct AppliedLogTail {
    kept: Arc<SharedRecentBatchRing>,
}

struct SharedRecentBatchRing {
    ring: Mutex<RecentBatchRing>,
    grown: Notify,
}

struct RecentBatchRing {
    batches: VecDeque<BufferedBatch>,
    bytes: usize,
    bytes_max: usize,
    /// The size limit set by the memory budget. To meet this limit, entries are evicted only after they have been read
    /// for delivery to connections.
    share_bytes: usize,
    /// Above this size, entries that were applied [`BUSY_SPAN`] before the newest are evicted once they have been read.
    busy_bytes: usize,
    /// The last log index that the priority reader has read, or `None` if there is no such reader. The priority reader
    /// is the one that delivers entries to connections.
    priority_read: Option<LogIndex>,
    /// The log index just before the oldest entry in memory.
    floor: LogIndex,
    stopped: bool,
}

struct BufferedBatch {
    batch: Arc<TailBatch>,
    /// The batch's size in bytes, stored here so that it need not be recomputed when the batch is evicted.
    bytes: usize,
    applied_at: Instant,
}

impl AppliedLogTail {
    /// Creates an empty tail (the buffer of recently applied entries) that keeps at most `bytes_max` bytes.
    pub(crate) fn new(bytes_max: usize) -> AppliedLogTail {
        let ring = RecentBatchRing {
            batches: VecDeque::new(),
            bytes: 0,
            bytes_max,
            share_bytes: usize::MAX,
            busy_bytes: usize::MAX,
            priority_read: None,
            floor: LogIndex(0),
            stopped: false,
        };
        AppliedLogTail { kept: Arc::new(SharedRecentBatchRing { ring: Mutex::new(ring), grown: Notify::new() }) }
    }

    /// Adds the next entry. Readers are woken by [`AppliedLogTail::wake`].
    pub(crate) fn push(&self, batch: Arc<TailBatch>) {
        self.kept.ring.lock().push(batch);
    }

    /// Drops all entries, and expects the next pushed entry to be the one after `index`.
    pub(crate) fn clear_and_restart_after_index(&self, index: LogIndex) {
        self.kept.ring.lock().clear(index);
    }

    /// Drops entries up to `index` from the buffer. A reader that has not reached that index gets a `Reset`, which
    /// tells it that it has missed entries.
    pub(crate) fn forget_upto(&self, index: LogIndex) {
        self.kept.ring.lock().forget_upto(index);
    }

    /// Returns the total size of the log entries in this buffer, and the number of bytes by which that exceeds the
    /// buffer's share of the memory budget.
    pub(crate) fn bytes(&self) -> (usize, usize) {
        let ring = self.kept.ring.lock();
        (ring.bytes, ring.bytes.saturating_sub(ring.share_bytes))
    }

    /// Sets the buffer's size limit to `share_bytes`. The buffer may grow to `bytes_max` to keep entries that have not
    /// yet been read for delivery to connections. Also frees spare capacity left by a burst.
    pub(crate) fn limit(&self, share_bytes: usize, bytes_max: usize) {
        let mut ring = self.kept.ring.lock();
        (ring.share_bytes, ring.bytes_max) = (share_bytes, bytes_max);
        ring.evict();
        let needed = ring.batches.len().max(ENTRIES_PER_READ_MAX);
        if ring.batches.capacity() / 4 > needed {
            ring.batches.shrink_to(2 * needed);
        }
    }

    /// Keeps only the last seconds of entries while the tail is larger than `busy_bytes`.
    pub(crate) fn limit_span_above(&self, busy_bytes: usize) {
        self.kept.ring.lock().busy_bytes = busy_bytes;
    }

    /// Wakes the readers that are waiting for new entries.
    pub(crate) fn wake(&self) {
        self.kept.grown.notify_waiters();
    }

    /// Makes all readers finish once they have read the remaining entries.
    pub(crate) fn stop(&self) {
        self.kept.ring.lock().stopped = true;
        self.wake();
    }

    /// Creates a reader of all entries whose index is greater than `after`.
    pub(crate) fn reader(&self, after: LogIndex) -> TailReader {
        TailReader { kept: self.kept.clone(), after, has_priority: false, applied_at: None }
    }
}

impl RecentBatchRing {
    fn push(&mut self, batch: Arc<TailBatch>) {
        let index = batch.applied.index;
        if self.floor.0 + self.batches.len() as u64 + 1 != index.0 {
            self.clear(LogIndex(index.0 - 1));
        }
        let bytes = batch.bytes();
        self.bytes += bytes;
        self.batches.push_back(BufferedBatch { batch, bytes, applied_at: Instant::runtime_now() });
        self.evict();
    }

    fn evict(&mut self) {
        while self.should_evict_oldest_batch() && self.batches.len() > 1 {
            self.drop_oldest_entry();
        }
    }

    fn should_evict_oldest_batch(&self) -> bool {
        let is_oldest_read = || self.priority_read.is_none_or(|read| read > self.floor);
        let is_surplus = self.bytes > self.share_bytes || (self.bytes > self.busy_bytes && self.span() > BUSY_SPAN);
        self.bytes > self.bytes_max || (is_surplus && is_oldest_read())
    }

    /// The time from the oldest entry to the newest.
    fn span(&self) -> Duration {
        let ends = self.batches.front().zip(self.batches.back());
        ends.map_or(Duration::ZERO, |(oldest, newest)| newest.applied_at - oldest.applied_at)
    }

    fn drop_oldest_entry(&mut self) {
        let Some(oldest) = self.batches.pop_front() else { return };
        self.bytes -= oldest.bytes;
        self.floor = oldest.batch.applied.index;
    }

    fn forget_upto(&mut self, index: LogIndex) {
        while self.batches.front().is_some_and(|oldest| oldest.batch.applied.index <= index) {
            self.drop_oldest_entry();
        }
    }

    fn clear(&mut self, floor: LogIndex) {
        self.batches.clear();
        self.bytes = 0;
        self.floor = floor;
    }

    /// Returns what a reader gets next, given that it has read up to log index `after`. `None` if there is nothing new.
    fn read_after(&self, after: LogIndex) -> Option<TailStep> {
        if after < self.floor {
            return Some(TailStep::Reset { floor: self.floor });
        }
        let skip = usize::try_from(after.0 - self.floor.0).ok()?;
        if skip >= self.batches.len() {
            return None;
        }
        let end = self.batches.len().min(skip + ENTRIES_PER_READ_MAX);
        Some(TailStep::Batches(self.batches.range(skip..end).map(|buffered| buffered.batch.clone()).collect()))
    }

    /// Returns the time at which the log entry after index `after` was applied, if that entry is still in memory.
    fn next_applied_at(&self, after: LogIndex) -> Option<Instant> {
        let skip = usize::try_from(after.0.checked_sub(self.floor.0)?).ok()?;
        Some(self.batches.get(skip)?.applied_at)
    }
}

/// A reader that receives one shard's log entries in order as they are applied.
pub struct TailReader {
    kept: Arc<SharedRecentBatchRing>,
    after: LogIndex,
    has_priority: bool,
    /// The time at which the oldest entry returned by the last read was applied.
    applied_at: Option<Instant>,
}

impl Drop for TailReader {
    fn drop(&mut self) {
        if self.has_priority {
            self.kept.ring.lock().priority_read = None;
        }
    }
}

impl TailReader {
    /// Gives this reader priority: entries that it has not read are not evicted to meet the node's memory budget. They
    /// are still evicted if the buffer of recent entries exceeds its own configured size. Give priority to only one
    /// reader per shard: the one that delivers to connections.
    #[must_use]
    pub fn with_priority(mut self) -> TailReader {
        self.has_priority = true;
        self.kept.ring.lock().priority_read = Some(self.after);
        self
    }

    /// Waits for the next entries, or for a `Reset` if the reader fell behind. `None` once the shard has stopped.
    /// Cancellation-safe.
    pub async fn next(&mut self) -> Option<TailStep> {
        loop {
            let kept = self.kept.clone();
            let mut grown = std::pin::pin!(kept.grown.notified());
            grown.as_mut().enable();
            match self.poll_next_entries() {
                TailPollResult::Step(step) => return Some(step),
                TailPollResult::Stopped => return None,
                TailPollResult::Nothing => grown.await,
            }
        }
    }

    /// Like `next`, but returns `None` instead of waiting.
    pub fn try_next(&mut self) -> Option<TailStep> {
        match self.poll_next_entries() {
            TailPollResult::Step(step) => Some(step),
            TailPollResult::Stopped | TailPollResult::Nothing => None,
        }
    }

    /// Whether entries have been applied since the last read.
    pub fn has_unread_entries(&self) -> bool {
        let ring = self.kept.ring.lock();
        self.after.0 < ring.floor.0 + ring.batches.len() as u64
    }

    /// How long ago the oldest entry of the last read was applied. `None` if that read returned no entries.
    pub fn time_since_applied(&self) -> Option<Duration> {
        self.applied_at.map(|at| Instant::runtime_now() - at)
    }

    fn poll_next_entries(&mut self) -> TailPollResult {
        let (step, stopped) = {
            let mut ring = self.kept.ring.lock();
            if self.has_priority {
                ring.priority_read = Some(self.after);
            }
            self.applied_at = ring.next_applied_at(self.after);
            (ring.read_after(self.after), ring.stopped)
        };
        match step {
            Some(step) => {
                self.after = last_index_of(&step);
                TailPollResult::Step(step)
            }
            None if stopped => TailPollResult::Stopped,
            None => TailPollResult::Nothing,
        }
    }
}

enum TailPollResult {
    Step(TailStep),
    Stopped,
    Nothing,
}

fn last_index_of(step: &TailStep) -> LogIndex {
    match step {
        TailStep::Batches(batches) => {
            batches.last().expect("a list of batches returned to a reader is never empty").applied.index
        }
        TailStep::Reset { floor } => *floor,
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::{
        BodyHash, ClientMsgId, ConnectionId, ConversationId, Ordinal, SeqId, ServerMsgId, ShardId, TimeMs, UserId,
    };
    use logstore::{RecordHead, RecordKind};

    use super::*;

    fn batch(index: u64, payload_bytes: usize) -> Arc<TailBatch> {
        let applied = Applied::new(ShardId(1), LogIndex(index), TimeMs(0));
        Arc::new(TailBatch { applied, payload: Bytes::from(vec![0; payload_bytes]) })
    }

    fn membership_record(body: Bytes) -> CommittedRecord {
        let head = RecordHead {
            conversation: ConversationId::group(1),
            seq: SeqId(1),
            ordinal: Ordinal(0),
            kind: RecordKind::MEMBERSHIP,
            sender: UserId(1),
            server_msg_id: ServerMsgId(1),
            client_msg_id: ClientMsgId(1),
            body_hash: BodyHash(1),
            time: TimeMs(1),
            index: LogIndex(3),
            body: BodyPlace::Made,
            expires: TimeMs(0),
        };
        CommittedRecord { head, origin: ConnectionId(0), command_offset: 0, made_body: Some(body) }
    }

    fn log_indexes_of(step: Option<TailStep>) -> Vec<u64> {
        match step {
            Some(TailStep::Batches(batches)) => batches.iter().map(|b| b.applied.index.0).collect(),
            other => panic!("not batches: {other:?}"),
        }
    }

    #[test]
    fn evicted_entries_are_read_from_the_log_and_later_ones_from_the_tail() {
        let tail = AppliedLogTail::new(1 << 20);
        (1..=5).for_each(|index| tail.push(batch(index, 10)));
        tail.forget_upto(LogIndex(3));
        let step = |after| tail.kept.ring.lock().read_after(LogIndex(after));
        assert!(matches!(step(2), Some(TailStep::Reset { floor: LogIndex(3) })));
        assert_eq!(log_indexes_of(step(3)), [4, 5]);
        tail.forget_upto(LogIndex(9));
        assert!(matches!(step(4), Some(TailStep::Reset { floor: LogIndex(5) })));
        tail.push(batch(6, 10));
        assert_eq!(log_indexes_of(step(5)), [6]);
    }

    #[test]
    fn a_reader_gets_each_entry_once_in_order() {
        let tail = AppliedLogTail::new(1 << 20);
        let mut reader = tail.reader(LogIndex(0));
        (1..=3).for_each(|i| tail.push(batch(i, 10)));
        assert_eq!(log_indexes_of(reader.try_next()), [1, 2, 3]);
        assert!(reader.try_next().is_none());
        assert!(!reader.has_unread_entries());
        tail.push(batch(4, 10));
        assert!(reader.has_unread_entries());
        assert_eq!(log_indexes_of(reader.try_next()), [4]);
        assert_eq!(log_indexes_of(tail.reader(LogIndex(2)).try_next()), [3, 4]);
    }

    #[test]
    fn a_lagging_reader_is_told_where_to_resume() {
        let tail = AppliedLogTail::new(3_000);
        let mut reader = tail.reader(LogIndex(0));
        (1..=10).for_each(|i| tail.push(batch(i, 800)));
        let Some(TailStep::Reset { floor }) = reader.try_next() else { panic!("expected a reset") };
        assert!(floor.0 >= 6, "{floor}");
        assert_eq!(log_indexes_of(reader.try_next()), (floor.0 + 1..=10).collect::<Vec<_>>());
    }

    #[test]
    fn the_memory_budget_evicts_only_entries_that_the_priority_reader_has_read() {
        let tail = AppliedLogTail::new(1 << 20);
        tail.limit(3_000, 1 << 20);
        let mut reader = tail.reader(LogIndex(0)).with_priority();
        (1..=10).for_each(|i| tail.push(batch(i, 800)));
        assert_eq!(log_indexes_of(reader.try_next()), (1..=10).collect::<Vec<_>>());
        assert!(reader.try_next().is_none());
        tail.push(batch(11, 800));
        assert!(tail.bytes().0 <= 3_000);
        tail.push(batch(12, 2 << 20));
        assert!(
            matches!(reader.try_next(), Some(TailStep::Reset { floor: LogIndex(11) })),
            "the configured size holds"
        );
    }

    #[test]
    fn a_busy_tail_keeps_seven_seconds_and_whatever_is_not_delivered() {
        for (entry_bytes, delivered, floor) in [(10, 20, 0), (50_000, 20, 12), (50_000, 5, 5)] {
            crate::runtime::Simulation::new(1).run(async {
                let tail = AppliedLogTail::new(1 << 30);
                tail.limit_span_above(100_000);
                let _reader = tail.reader(LogIndex(delivered)).with_priority();
                for index in 1..=20 {
                    tail.push(batch(index, entry_bytes));
                    crate::runtime::sleep(Duration::from_secs(1)).await;
                }
                assert_eq!(tail.kept.ring.lock().floor, LogIndex(floor));
            });
        }
    }

    #[test]
    fn an_entry_larger_than_the_tail_is_still_kept() {
        let tail = AppliedLogTail::new(100);
        tail.push(batch(1, 10));
        tail.push(batch(2, 5_000));
        assert_eq!(log_indexes_of(tail.reader(LogIndex(1)).try_next()), [2]);
    }

    #[test]
    fn outcomes_and_generated_bodies_count_towards_the_size() {
        let tail = AppliedLogTail::new(100_000);
        let mut reader = tail.reader(LogIndex(0));
        let users: Vec<UserId> = (0..10_000).map(UserId).collect();
        let mut created = Arc::unwrap_or_clone(batch(1, 10));
        created.applied.outcomes = vec![Outcome::Group { seq: SeqId(1), added: users.clone(), removed: users }];
        tail.push(Arc::new(created));
        tail.push(batch(2, 10));
        let Some(TailStep::Reset { floor }) = reader.try_next() else { panic!("the answer is 160 kB") };
        assert_eq!(floor, LogIndex(1));
        let mut made = Arc::unwrap_or_clone(batch(3, 10));
        made.applied.records = vec![membership_record(vec![0; 150_000].into())];
        tail.push(Arc::new(made));
        tail.push(batch(4, 10));
        assert_eq!(log_indexes_of(tail.reader(LogIndex(3)).try_next()), [4]);
        assert!(matches!(tail.reader(LogIndex(2)).try_next(), Some(TailStep::Reset { floor: LogIndex(3) })));
    }

    #[test]
    fn a_reader_ahead_of_the_tail_waits() {
        let tail = AppliedLogTail::new(10_000);
        let mut reader = tail.reader(LogIndex(2));
        tail.push(batch(1, 1));
        tail.push(batch(2, 1));
        assert!(reader.try_next().is_none());
        tail.push(batch(3, 1));
        assert_eq!(log_indexes_of(reader.try_next()), [3]);
    }

    #[tokio::test]
    async fn a_waiting_reader_is_woken_and_ends_when_the_shard_stops() {
        let tail = AppliedLogTail::new(10_000);
        let mut reader = tail.reader(LogIndex(0));
        let waiting = tokio::spawn(async move {
            let first = log_indexes_of(reader.next().await);
            (first, reader.next().await.is_none())
        });
        tokio::task::yield_now().await;
        tail.push(batch(1, 1));
        tail.wake();
        tokio::task::yield_now().await;
        tail.stop();
        assert_eq!(waiting.await.unwrap(), (vec![1], true));
    }
}
