//! Tracks the records that a connection sent and whose seq_ids it may not know yet. A connection's own messages are not
//! pushed to it: it learns their seq_ids from the send response.
//!
//! Invariant: the device's sync cursor does not advance to a record that this connection sent until the response to
//! that send has been written.
//!
//! The gateway does not track which send request produced which record. It knows only that the record came from one of
//! the sends that were unanswered when the record arrived. So the cursor stays below the record until all of those
//! sends are answered. Later sends do not delay it.

use std::collections::VecDeque;

use logstore::id::LogIndex;

/// Identifies a send on one connection, in arrival order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SendNumber(u64);

/// Per shard, the records that this connection sent and whose send responses it may not have received yet.
#[derive(Default)]
pub(super) struct UnacknowledgedOwnRecords {
    begun: u64,
    /// The sends still awaiting a response, in ascending order. Bounded by the limit on requests in flight.
    unanswered: VecDeque<SendNumber>,
    /// The records that this connection sent and for which it has not been sent a response yet, grouped by shard. The
    /// connection's sync cursor may not advance past these records.
    shards: Vec<UnackedShardRecords>,
}

/// The records in one shard that this connection sent and whose send responses are still pending.
struct UnackedShardRecords {
    slot: usize,
    /// The oldest of these records: its log index, and the last send request that must be answered before the record
    /// stops being pending.
    first: AwaitedRecord,
    /// One combined entry for the remaining, later records that also wait for the response to a send request. It holds
    /// the log index of the oldest of those records, and the last send request that any of them waits for.
    rest: Option<AwaitedRecord>,
    /// Whether the client still has to be sent an update of its sync cursor. This is the case if records were written
    /// to the client while cursor updates were being withheld.
    owes_step: bool,
}

#[derive(Clone, Copy)]
struct AwaitedRecord {
    index: LogIndex,
    newest: SendNumber,
}

impl UnacknowledgedOwnRecords {
    /// Registers a new send request as unanswered, and returns its number.
    pub(super) fn begin(&mut self) -> SendNumber {
        self.begun += 1;
        let number = SendNumber(self.begun);
        self.unanswered.push_back(number);
        number
    }

    /// Starts tracking a record that this connection sent. Does nothing if all sends have been answered, because the
    /// response for this record has then already been written.
    pub(super) fn track_own_record(&mut self, slot: usize, index: LogIndex) {
        let Some(&newest) = self.unanswered.back() else { return };
        let until = AwaitedRecord { index, newest };
        match self.shards.iter_mut().find(|shard| shard.slot == slot) {
            None => self.shards.push(UnackedShardRecords { slot, first: until, rest: None, owes_step: false }),
            Some(UnackedShardRecords { rest: Some(rest), .. }) => rest.newest = newest,
            Some(shard) => shard.rest = Some(until),
        }
    }

    /// Returns the highest position for a shard that may be sent to the client in its sync cursor. `taken` is the last
    /// log index processed for that shard.
    pub(super) fn max_cursor_position(&self, slot: usize, taken: LogIndex) -> LogIndex {
        let waits = self.shards.iter().find(|shard| shard.slot == slot);
        waits.map_or(taken, |shard| taken.min(shard.max_sync_cursor_index()))
    }

    /// Like `max_cursor_position`, but call it when the position is about to be written to the client. If a pending
    /// send response keeps the sync cursor from advancing, remembers to send another cursor update once it can advance.
    pub(super) fn step(&mut self, slot: usize, taken: LogIndex) -> LogIndex {
        if let Some(shard) = self.shards.iter_mut().find(|shard| shard.slot == slot) {
            shard.owes_step = true;
        }
        self.max_cursor_position(slot, taken)
    }

    /// Called after the response to send request `number` is written. Calls the callback `owed` for each shard whose
    /// sync cursor must now be sent to the client. The callback's second argument is the log index that the cursor may
    /// not pass yet because of other unanswered sends, or `None` if there is no such limit.
    pub(super) fn answered(&mut self, number: SendNumber, mut owed: impl FnMut(usize, Option<LogIndex>)) {
        self.remove_unanswered_send(number);
        let oldest = self.unanswered.front().copied();
        self.shards.retain_mut(|shard| {
            let (freed, waits) = shard.release_records_of_answered_sends(oldest);
            if freed && shard.owes_step {
                owed(shard.slot, waits.then(|| shard.max_sync_cursor_index()));
            }
            waits
        });
    }

    /// Called after writing a send response whose outcome is unknown. Stops holding back the sync cursor for this
    /// connection's own records. Returns each shard whose cursor was held back, with the log index at which it was
    /// held.
    pub(super) fn handle_unknown_send_outcome(&mut self, number: SendNumber) -> Vec<(usize, LogIndex)> {
        self.remove_unanswered_send(number);
        self.shards.drain(..).map(|shard| (shard.slot, shard.max_sync_cursor_index())).collect()
    }

    fn remove_unanswered_send(&mut self, number: SendNumber) {
        if let Ok(at) = self.unanswered.binary_search(&number) {
            self.unanswered.remove(at);
        }
    }
}

impl UnackedShardRecords {
    /// The highest log index that the client's sync cursor may reach: just before the first record that is waiting for
    /// its send response.
    fn max_sync_cursor_index(&self) -> LogIndex {
        LogIndex(self.first.index.0.saturating_sub(1))
    }

    /// A record of the client's own holds back its sync cursor until the send requests that it waits for are answered.
    /// Releases the records that wait only for sends before `oldest`, the first unanswered send. Returns whether it
    /// released any record, and whether any record still waits.
    fn release_records_of_answered_sends(&mut self, oldest: Option<SendNumber>) -> (bool, bool) {
        let is_free = |until: &AwaitedRecord| oldest.is_none_or(|oldest| until.newest < oldest);
        if !is_free(&self.first) {
            return (false, true);
        }
        let Some(rest) = self.rest.take_if(|rest| !is_free(rest)) else { return (true, false) };
        self.first = rest;
        (true, true)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn max_cursor_position(own: &UnacknowledgedOwnRecords) -> u64 {
        own.max_cursor_position(0, LogIndex(100)).0
    }

    fn answer_send(own: &mut UnacknowledgedOwnRecords, number: SendNumber) -> Vec<u64> {
        let mut steps = Vec::new();
        own.answered(number, |_, below| steps.push(below.map_or(100, |below| below.0)));
        steps
    }

    #[test]
    fn an_own_record_holds_back_the_cursor_only_for_sends_already_in_flight() {
        let mut own = UnacknowledgedOwnRecords::default();
        let [first, second] = [own.begin(), own.begin()];
        own.track_own_record(0, LogIndex(5));
        let third = own.begin();
        own.track_own_record(0, LogIndex(7));
        assert_eq!(own.step(0, LogIndex(100)), LogIndex(4));
        assert_eq!(answer_send(&mut own, second), [0; 0]);
        assert_eq!(max_cursor_position(&own), 4, "the first may be the one it belongs to");
        assert_eq!(answer_send(&mut own, first), [6]);
        assert_eq!(answer_send(&mut own, third), [100]);
    }

    #[test]
    fn no_cursor_update_is_due_if_nothing_was_written() {
        let mut own = UnacknowledgedOwnRecords::default();
        let send = own.begin();
        own.track_own_record(0, LogIndex(5));
        assert_eq!(answer_send(&mut own, send), [0; 0]);
        assert_eq!(max_cursor_position(&own), 100);
    }

    #[test]
    fn a_record_that_arrives_after_its_send_response_does_not_hold_the_cursor() {
        let mut own = UnacknowledgedOwnRecords::default();
        let send = own.begin();
        answer_send(&mut own, send);
        own.track_own_record(0, LogIndex(5));
        assert_eq!(max_cursor_position(&own), 100);
    }

    #[derive(Clone, Debug)]
    enum TestEvent {
        Begin,
        Answer(usize),
        /// The record of one of the connection's own messages arrives before the response to its send request.
        Record(usize),
    }

    fn arbitrary_event() -> impl Strategy<Value = TestEvent> {
        prop_oneof![
            Just(TestEvent::Begin),
            any::<usize>().prop_map(TestEvent::Answer),
            any::<usize>().prop_map(TestEvent::Record)
        ]
    }

    proptest! {
        #[test]
        fn the_cursor_passes_an_own_record_only_after_its_send_is_answered(
            acts in proptest::collection::vec(arbitrary_event(), 0..200),
        ) {
            let mut own = UnacknowledgedOwnRecords::default();
            let mut unanswered: Vec<(SendNumber, Vec<u64>)> = Vec::new();
            let mut last = 0;
            for (act, index) in acts.into_iter().zip(1..) {
                match act {
                    TestEvent::Begin => unanswered.push((own.begin(), Vec::new())),
                    TestEvent::Record(at) if !unanswered.is_empty() => {
                        let at = at % unanswered.len();
                        unanswered[at].1.push(index);
                        own.track_own_record(0, LogIndex(index));
                    }
                    TestEvent::Answer(at) if !unanswered.is_empty() => {
                        let (number, _) = unanswered.remove(at % unanswered.len());
                        answer_send(&mut own, number);
                    }
                    TestEvent::Answer(_) | TestEvent::Record(_) => {}
                }
                let told = own.max_cursor_position(0, LogIndex(index)).0;
                let oldest = unanswered.iter().flat_map(|(_, records)| records).min();
                prop_assert!(oldest.is_none_or(|oldest| told < *oldest));
                prop_assert!(told >= last, "it never falls");
                last = told;
            }
            for (number, _) in unanswered {
                answer_send(&mut own, number);
            }
            prop_assert_eq!(own.max_cursor_position(0, LogIndex(1000)), LogIndex(1000));
            prop_assert!(own.shards.is_empty() && own.unanswered.is_empty());
        }
    }
}
