//! Divides one shard's webhook events into partitions by conversation, so that several requests can be in flight. Pure
//! logic, without I/O.
//!
//! Invariants:
//!
//! - A conversation belongs to one partition, which has at most one request in flight. So its events arrive in order.
//! - The receiver has accepted every record up to [`Partitions::delivered_upto`].
//! - The queues exceed their limits by at most one read of the log.

use std::collections::VecDeque;

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::LogIndex;
use sequencer::Record;

/// Maximum number of records and of content bytes per webhook request. Encoded as JSON, such a batch stays far below
/// 256 KiB, even if every character needs escaping.
const BATCH_RECORDS_MAX: usize = 50;
const BATCH_BYTES_MAX: usize = 32 << 10;
/// The records and content bytes per partition, on average, that are read ahead to find work for idle partitions.
const READ_AHEAD_RECORDS_MAX: usize = 1000;
const READ_AHEAD_BYTES_MAX: usize = 256 << 10;

/// The records that were read from a shard's log, and that the receiver has not accepted yet.
pub(super) struct Partitions {
    partitions: Vec<Partition>,
    /// All records up to this log index have been pushed.
    read_upto: LogIndex,
    queued_records: usize,
    queued_bytes: usize,
}

/// Identifies a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartitionId(usize);

#[derive(Default)]
struct Partition {
    queue: VecDeque<QueuedRecord>,
    /// The number of records at the front of the queue that are in the request in flight.
    in_flight: usize,
}

struct QueuedRecord {
    record: Record,
    /// The position from which this record and all later ones would be read again. The record's own index cannot serve,
    /// because segments are read by conversation and not in log order.
    resume_after: LogIndex,
}

impl Partitions {
    /// Creates `count` empty partitions for a reader that starts after the log index `after`.
    pub fn new(count: usize, after: LogIndex) -> Partitions {
        let partitions = std::iter::repeat_with(Partition::default).take(count).collect();
        Partitions { partitions, read_upto: after, queued_records: 0, queued_bytes: 0 }
    }

    /// Whether to read more of the log: a partition is idle, and the queues have room.
    pub fn wants_records(&self) -> bool {
        self.partitions.iter().any(|partition| partition.queue.is_empty())
            && self.queued_records < self.partitions.len() * READ_AHEAD_RECORDS_MAX
            && self.queued_bytes < self.partitions.len() * READ_AHEAD_BYTES_MAX
    }

    /// Queues the records of a read that has reached the log index `upto`.
    pub fn push(&mut self, records: Vec<Record>, upto: LogIndex) {
        let resume_after = std::mem::replace(&mut self.read_upto, upto);
        for mut record in records {
            // The body is a slice, which would keep its whole log entry or segment block in memory.
            record.body = Bytes::copy_from_slice(&record.body);
            self.queued_records += 1;
            self.queued_bytes += record.body.len();
            let index = usize::from(record.head.conversation.bucket().0) % self.partitions.len();
            self.partitions[index].queue.push_back(QueuedRecord { record, resume_after });
        }
    }

    /// Returns the next request of each partition that has records and no request in flight.
    pub fn start_requests(&mut self) -> impl Iterator<Item = (PartitionId, Vec<Record>)> {
        let partitions = self.partitions.iter_mut().enumerate();
        partitions.filter_map(|(index, partition)| Some((PartitionId(index), partition.start_request()?)))
    }

    /// Removes the records of a partition's request, which the receiver has accepted.
    pub fn finish_request(&mut self, partition: PartitionId) {
        let Partition { queue, in_flight } = &mut self.partitions[partition.0];
        for queued in queue.drain(..std::mem::take(in_flight)) {
            self.queued_records -= 1;
            self.queued_bytes -= queued.record.body.len();
        }
        if queue.is_empty() {
            queue.shrink_to(BATCH_RECORDS_MAX);
        }
    }

    /// The log index up to which the receiver has accepted all records.
    pub fn delivered_upto(&self) -> LogIndex {
        let oldest = self.partitions.iter().filter_map(|partition| partition.queue.front());
        oldest.map(|queued| queued.resume_after).min().unwrap_or(self.read_upto)
    }
}

impl Partition {
    fn start_request(&mut self) -> Option<Vec<Record>> {
        if self.in_flight > 0 || self.queue.is_empty() {
            return None;
        }
        self.in_flight = self.batch_len();
        Some(self.queue.range(..self.in_flight).map(|queued| queued.record.clone()).collect())
    }

    /// Returns how many of the leading records fit in one request. Always at least one.
    fn batch_len(&self) -> usize {
        let mut bytes = 0;
        let fits = self.queue.iter().take(BATCH_RECORDS_MAX).take_while(|queued| {
            // JSON shows a merged forward twice: as its content, and decoded.
            let copies = if queued.record.head.kind.plain() == RecordKind::MERGED { 2 } else { 1 };
            bytes += copies * queued.record.body.len();
            bytes <= BATCH_BYTES_MAX
        });
        fits.count().max(1)
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::*;
    use logstore::{BodyPlace, RecordHead, RecordKind};

    use super::*;

    /// A record of a conversation that belongs to this one of two partitions.
    fn record(partition: u16, body_bytes: usize) -> Record {
        let head = RecordHead {
            conversation: (1..).map(ConversationId::group).find(|id| id.bucket().0 % 2 == partition).unwrap(),
            seq: SeqId(1),
            ordinal: Ordinal(1),
            kind: RecordKind::TEXT,
            sender: UserId(1),
            server_msg_id: ServerMsgId(1),
            client_msg_id: ClientMsgId(1),
            body_hash: BodyHash(0),
            time: TimeMs(0),
            index: LogIndex(100),
            body: BodyPlace::Sealed,
            expires: TimeMs(0),
        };
        Record { head, body: vec![0; body_bytes].into() }
    }

    #[test]
    fn the_position_stops_before_the_oldest_read_with_an_undelivered_record() {
        let mut partitions = Partitions::new(2, LogIndex(10));
        partitions.push(vec![record(0, 1)], LogIndex(20));
        partitions.push(vec![record(1, 1)], LogIndex(30));
        assert_eq!(partitions.start_requests().count(), 2);
        partitions.finish_request(PartitionId(1));
        assert_eq!(partitions.delivered_upto(), LogIndex(10));
        partitions.push(vec![record(0, 1)], LogIndex(40));
        assert_eq!(partitions.start_requests().count(), 0);
        partitions.finish_request(PartitionId(0));
        assert_eq!((partitions.delivered_upto(), partitions.start_requests().count()), (LogIndex(30), 1));
        partitions.finish_request(PartitionId(0));
        assert_eq!(partitions.delivered_upto(), LogIndex(40));
    }

    #[test]
    fn a_merged_forward_takes_twice_its_size_in_a_request() {
        let mut forward = record(0, 4 << 10);
        forward.head.kind = RecordKind::MERGED;
        let mut partitions = Partitions::new(1, LogIndex(0));
        partitions.push(vec![forward; 8], LogIndex(0));
        assert_eq!(partitions.start_requests().next().unwrap().1.len(), 4);
    }

    #[test]
    fn reading_ahead_is_bounded_and_a_single_partition_does_not_read_ahead() {
        for (count, body_bytes, queued, sent) in
            [(1, 1, 1, 1), (2, 1, 2000, 50), (2, 1024, 512, 32), (2, 64 << 10, 8, 1)]
        {
            let mut partitions = Partitions::new(count, LogIndex(0));
            for _ in 0..queued {
                assert!(partitions.wants_records());
                partitions.push(vec![record(0, body_bytes)], LogIndex(0));
            }
            let (partition, request) = partitions.start_requests().next().unwrap();
            assert_eq!((request.len(), partitions.wants_records()), (sent, false));
            partitions.finish_request(partition);
            assert!(partitions.wants_records());
        }
    }
}
