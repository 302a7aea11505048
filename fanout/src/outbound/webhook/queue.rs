//! Gathers one shard's webhook events into requests, of which several can be in flight. Pure logic, without I/O.
//!
//! Invariants:
//!
//! - A conversation is in at most one request in flight, so its events arrive in order.
//! - An event waits for others for [`BATCH_WAIT_MAX`] at most, and not at all after a quiet period of that length.
//! - The receiver has accepted every record up to [`EventQueue::delivered_upto`].
//! - The queue exceeds its limits by at most one read of the log.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use hashbrown::HashMap;
use logstore::RecordKind;
use logstore::id::{ConversationId, LogIndex};
use sequencer::Record;
use tokio::time::Instant;

/// Maximum number of records and of content bytes per webhook request. Encoded as JSON, such a batch stays far below
/// 256 KiB, even if every character needs escaping.
const BATCH_RECORDS_MAX: usize = 50;
const BATCH_BYTES_MAX: usize = 32 << 10;
/// A request costs several times as much as a message. This leaves 5 of the documented 50 ms for a late timer.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(45);
/// The records and content bytes, for each request that may be in flight, that are read ahead to fill other requests.
const READ_AHEAD_RECORDS_MAX: usize = 1000;
const READ_AHEAD_BYTES_MAX: usize = 256 << 10;

/// The records that were read from a shard's log, and that the receiver has not accepted yet.
#[derive(Default)]
pub(super) struct EventQueue {
    /// Has no empty lane.
    lanes: HashMap<ConversationId, Lane>,
    /// The conversations that are in no request, by the number of their oldest record.
    ready: BTreeMap<u64, ConversationId>,
    /// The records of those conversations.
    ready_records: usize,
    queued_records: usize,
    queued_bytes: usize,
    next_number: u64,
    /// All records up to this log index have been pushed.
    read_upto: LogIndex,
    requests: usize,
    requests_max: usize,
    last_request_at: Option<Instant>,
}

/// The queued records of one conversation.
#[derive(Default)]
struct Lane {
    records: VecDeque<QueuedRecord>,
    /// The number of records at the front that are in a request.
    in_flight: usize,
}

struct QueuedRecord {
    record: Record,
    /// Counts the records in the order of their arrival.
    number: u64,
    queued_at: Instant,
    /// The position from which this record and all later ones would be read again. The record's own index cannot serve,
    /// because segments are read by conversation and not in log order.
    resume_after: LogIndex,
}

/// The records of one request, in the order of their arrival.
#[derive(Default)]
pub(super) struct Request {
    pub records: Vec<Record>,
    conversations: Vec<ConversationId>,
}

impl EventQueue {
    /// Creates an empty queue for a reader that starts after the log index `after`.
    pub fn new(requests_max: usize, after: LogIndex) -> EventQueue {
        EventQueue { requests_max, read_upto: after, ..EventQueue::default() }
    }

    /// Whether to read more of the log: another request may start, and the queue has room.
    pub fn wants_records(&self) -> bool {
        self.requests < self.requests_max
            && self.queued_records < self.requests_max * READ_AHEAD_RECORDS_MAX
            && self.queued_bytes < self.requests_max * READ_AHEAD_BYTES_MAX
    }

    /// Queues the records of a read that has reached the log index `upto`.
    pub fn push(&mut self, records: Vec<Record>, upto: LogIndex, now: Instant) {
        let resume_after = std::mem::replace(&mut self.read_upto, upto);
        for mut record in records {
            // The body is a slice, which would keep its whole log entry or segment block in memory.
            record.body = Bytes::copy_from_slice(&record.body);
            self.queued_records += 1;
            self.queued_bytes += record.body.len();
            let lane = self.lanes.entry(record.head.conversation).or_default();
            if lane.records.is_empty() {
                self.ready.insert(self.next_number, record.head.conversation);
            }
            self.ready_records += usize::from(lane.in_flight == 0);
            lane.records.push_back(QueuedRecord { record, number: self.next_number, queued_at: now, resume_after });
            self.next_number += 1;
        }
    }

    /// When the next request is due. `None` until there are records for it, and room for it to be in flight.
    pub fn next_request_at(&self) -> Option<Instant> {
        let oldest = self.ready.values().next().filter(|_| self.requests < self.requests_max)?;
        let queued_at = self.lanes[oldest].records[0].queued_at;
        let can_grow = self.ready_records < BATCH_RECORDS_MAX && self.wants_records();
        Some(match self.last_request_at {
            Some(last) if can_grow => last.min(queued_at) + BATCH_WAIT_MAX,
            _ => queued_at,
        })
    }

    /// Returns the next request, if one is due.
    pub fn start_request(&mut self, now: Instant) -> Option<Request> {
        self.next_request_at().filter(|due| *due <= now)?;
        let request = self.take_oldest_records();
        for conversation in &request.conversations {
            let lane = &self.lanes[conversation];
            self.ready_records -= lane.records.len();
            if let Some(next) = lane.records.get(lane.in_flight) {
                self.ready.remove(&next.number);
            }
        }
        self.requests += 1;
        self.last_request_at = Some(now);
        Some(request)
    }

    /// Removes the records of a request that the receiver has accepted.
    pub fn finish_request(&mut self, request: Request) {
        self.requests -= 1;
        self.queued_records -= request.records.len();
        self.queued_bytes -= request.records.iter().map(|record| record.body.len()).sum::<usize>();
        for conversation in request.conversations {
            let lane = self.lanes.get_mut(&conversation).expect("a conversation in a request has a lane");
            lane.records.drain(..std::mem::take(&mut lane.in_flight));
            self.ready_records += lane.records.len();
            if let Some(next) = lane.records.front() {
                self.ready.insert(next.number, conversation);
            } else {
                self.lanes.remove(&conversation);
            }
        }
        if self.lanes.is_empty() {
            self.lanes.shrink_to(2 * BATCH_RECORDS_MAX);
        }
    }

    /// The log index up to which the receiver has accepted all records.
    pub fn delivered_upto(&self) -> LogIndex {
        self.lanes.values().map(|lane| lane.records[0].resume_after).min().unwrap_or(self.read_upto)
    }

    /// Fills a request, with one record at least. Its conversations stay in `ready` if they have more.
    fn take_oldest_records(&mut self) -> Request {
        let (mut request, mut bytes) = (Request::default(), 0);
        while let Some(oldest) = self.ready.first_entry().filter(|_| request.records.len() < BATCH_RECORDS_MAX) {
            let lane = self.lanes.get_mut(oldest.get()).expect("a ready conversation has a lane");
            let record = &lane.records[lane.in_flight].record;
            bytes += content_bytes(record);
            if bytes > BATCH_BYTES_MAX && !request.records.is_empty() {
                break;
            }
            let conversation = oldest.remove();
            request.records.push(record.clone());
            request.conversations.extend((lane.in_flight == 0).then_some(conversation));
            lane.in_flight += 1;
            self.ready.extend(lane.records.get(lane.in_flight).map(|next| (next.number, conversation)));
        }
        request
    }
}

/// JSON shows a merged forward twice: as its content, and decoded.
fn content_bytes(record: &Record) -> usize {
    record.body.len() * if record.head.kind.plain() == RecordKind::MERGED { 2 } else { 1 }
}

#[cfg(test)]
mod tests {
    use logstore::id::*;
    use logstore::{BodyPlace, RecordHead};

    use super::*;

    fn record(group: u64, body_bytes: usize) -> Record {
        let head = RecordHead {
            conversation: ConversationId::group(1 + group),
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
        let (mut queue, now) = (EventQueue::new(2, LogIndex(10)), Instant::now());
        let later = now + BATCH_WAIT_MAX;
        let [first, second] = [(0, 20), (1, 30)].map(|(group, upto)| {
            queue.push(vec![record(group, 1)], LogIndex(upto), now);
            queue.start_request(later).unwrap()
        });
        queue.finish_request(second);
        assert_eq!(queue.delivered_upto(), LogIndex(10));
        queue.push(vec![record(0, 1)], LogIndex(40), now);
        assert_eq!(queue.next_request_at(), None);
        queue.finish_request(first);
        let third = queue.start_request(later).unwrap();
        assert_eq!(queue.delivered_upto(), LogIndex(30));
        queue.finish_request(third);
        assert_eq!(queue.delivered_upto(), LogIndex(40));
    }

    #[test]
    fn an_event_waits_only_soon_after_a_request_and_only_until_its_batch_is_full() {
        let (mut queue, start) = (EventQueue::new(8, LogIndex(0)), Instant::now());
        let mut sent_after = |ms: u64, count: usize| {
            let now = start + Duration::from_millis(ms);
            queue.push(vec![record(ms, 1); count], LogIndex(0), now);
            queue.start_request(now).map_or(0, |request| request.records.len())
        };
        let arrivals = [(0, 1), (10, 1), (44, 1), (45, 0), (46, 49), (47, 1), (92, 1)];
        assert_eq!(arrivals.map(|(ms, count)| sent_after(ms, count)), [1, 0, 0, 2, 0, 50, 1]);
    }

    /// Delivers 3,000 events in a second, a third of them to one conversation. Returns the number of requests.
    fn requests_for_a_second(response_ms: fn(u64) -> u64) -> u64 {
        let (mut queue, start) = (EventQueue::new(22, LogIndex(0)), Instant::now());
        let (mut in_flight, mut requests) = (Vec::<(u64, Request)>::new(), 0);
        let (mut sent, mut accepted) = (HashMap::<_, Vec<_>>::new(), HashMap::<_, Vec<_>>::new());
        for ms in 0..10_000 {
            let now = start + Duration::from_millis(ms);
            for group in [0, 1 + ms % 7, 8 + ms % 300].into_iter().filter(|_| ms < 1000) {
                let mut event = record(group, 200);
                event.head.seq = SeqId(ms);
                sent.entry(event.head.conversation).or_default().push(event.head.seq);
                queue.push(vec![event], LogIndex(ms), now);
            }
            for (_, request) in in_flight.extract_if(.., |(ends, _)| *ends <= ms) {
                for Record { head, .. } in &request.records {
                    accepted.entry(head.conversation).or_default().push(head.seq);
                }
                queue.finish_request(request);
            }
            while let Some(request) = queue.start_request(now) {
                requests += 1;
                in_flight.push((ms + response_ms(requests), request));
            }
            assert!(in_flight.len() <= 22);
        }
        assert_eq!(accepted, sent);
        assert_eq!((queue.delivered_upto(), queue.ready_records, queue.queued_bytes), (LogIndex(999), 0, 0));
        requests
    }

    #[test]
    fn a_fast_receiver_gets_full_requests_and_any_receiver_gets_each_conversation_in_order() {
        assert_eq!(requests_for_a_second(|_| 1), 1 + 3000 / 50);
        assert!(requests_for_a_second(|request| request * 37 % 100) < 300);
    }

    #[test]
    fn a_merged_forward_takes_twice_its_size_in_a_request() {
        let mut forward = record(0, 4 << 10);
        forward.head.kind = RecordKind::MERGED;
        let (mut queue, now) = (EventQueue::new(1, LogIndex(0)), Instant::now());
        queue.push(vec![forward; 8], LogIndex(0), now);
        assert_eq!(queue.start_request(now).unwrap().records.len(), 4);
    }

    #[test]
    fn reading_ahead_is_bounded_and_stops_while_no_request_can_start() {
        for (requests_max, body_bytes, queued, sent) in
            [(1, 1, 1, 1), (2, 1, 2000, 50), (2, 1024, 512, 32), (2, 64 << 10, 8, 1)]
        {
            let (mut queue, now) = (EventQueue::new(requests_max, LogIndex(0)), Instant::now());
            for _ in 0..queued {
                assert!(queue.wants_records());
                queue.push(vec![record(0, body_bytes)], LogIndex(0), now);
            }
            let request = queue.start_request(now).unwrap();
            assert_eq!((request.records.len(), queue.wants_records()), (sent, false));
            queue.finish_request(request);
            assert!(queue.wants_records());
        }
    }
}
