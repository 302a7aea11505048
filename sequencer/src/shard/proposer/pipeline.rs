//! Keeps each connection's messages in order. For each pair of connection and conversation, the proposer tracks the
//! message number that it expects next.
//!
//! A pipeline is one connection's sends to one conversation, numbered 1, 2, 3, ... within an epoch that the client
//! chooses.
//!
//! Invariants:
//!
//! - Message n of an epoch (a client's run of consecutively numbered sends) is accepted only after message n - 1.
//! - Once an epoch has ended, no further message of that epoch is accepted.
//! - A message is not accepted while an earlier message of the same pipeline could still be refused with a temporary
//!   error.
//! - Pipeline state belongs to one Raft term and is cleared at the start of the next, so a delayed message is never
//!   accepted based on stale state.
//! - Dropping pipeline state is always safe. An epoch that the leader does not know is accepted only if it starts with
//!   its first message. So later messages of a forgotten epoch are refused, and the clients resend them in a new epoch.

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use logstore::id::{ConnectionId, ConversationId};

use crate::{PipelineSlot, ShardScale};

/// Maximum number of tracked pipelines. A pipeline keeps one connection's sends to one conversation in order, and takes
/// 56 bytes. Above this limit all pipelines are dropped, and their clients resend with a higher epoch number.
const PIPELINES_MAX: usize = 1 << 20;

/// Whether a message may be proposed now, given its position in its connection's send order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendOrderVerdict {
    /// Accept the message. Either it is the next one in the connection's send order, or it is an earlier one, which the
    /// state machine will recognize as a retry by its id.
    Take,
    /// Delay the message, because an earlier message has no final outcome yet. Check it again once that outcome is
    /// known.
    Hold,
    /// Refuse the message, because an earlier message in its send order was not accepted, or will not be.
    Refuse,
}

/// The send order state of one shard, for every pair of connection and conversation.
#[derive(Default)]
pub(crate) struct Pipelines {
    scale: ShardScale,
    term: u64,
    places: HashMap<(ConnectionId, ConversationId), PipelineState>,
    conversations: HashMap<ConnectionId, Vec<ConversationId>>,
}

/// Tracks one connection's messages to one conversation, so that they are proposed in the order in which they were
/// sent.
#[derive(Clone, Copy, Debug)]
struct PipelineState {
    epoch: u32,
    phase: PipelinePhase,
    /// The number of the next message that the proposer expects in this pipeline (one connection's ordered sends to one
    /// conversation).
    next: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PipelinePhase {
    Open,
    Undecided,
    Ended,
}

impl PipelineState {
    fn at_epoch_start(epoch: u32) -> PipelineState {
        PipelineState { epoch, phase: PipelinePhase::Open, next: 1 }
    }

    /// Returns the state of the client's ordered sends that applies to a message sent in `epoch` (the number of one run
    /// of such sends). Returns `None` if the client has since started a newer epoch.
    fn state_for_epoch(self, epoch: u32) -> Option<PipelineState> {
        match epoch.cmp(&self.epoch) {
            std::cmp::Ordering::Less => None,
            std::cmp::Ordering::Equal => Some(self),
            std::cmp::Ordering::Greater => Some(PipelineState::at_epoch_start(epoch)),
        }
    }

    fn evaluate(&self, n: u64) -> SendOrderVerdict {
        match self.phase {
            PipelinePhase::Ended => SendOrderVerdict::Refuse,
            _ if n == 0 || n > self.next => SendOrderVerdict::Refuse,
            PipelinePhase::Undecided => SendOrderVerdict::Hold,
            PipelinePhase::Open => SendOrderVerdict::Take,
        }
    }
}

impl Pipelines {
    pub(crate) fn new(scale: ShardScale) -> Pipelines {
        Pipelines { scale, ..Pipelines::default() }
    }

    /// Clears all pipeline state if `term` is a new Raft term. Returns whether the state was cleared.
    pub(crate) fn enter_term(&mut self, term: u64) -> bool {
        let is_new = self.term != term;
        if is_new {
            self.term = term;
            self.clear();
        }
        is_new
    }

    /// Decides whether a message may be proposed now, given its position in its connection's send order. Changes no
    /// state.
    pub(crate) fn evaluate(&self, slot: PipelineSlot, conversation: ConversationId) -> SendOrderVerdict {
        let known = self.places.get(&(slot.connection, conversation)).copied();
        let place = known.unwrap_or(PipelineState::at_epoch_start(slot.epoch)).state_for_epoch(slot.epoch);
        place.map_or(SendOrderVerdict::Refuse, |place| place.evaluate(slot.n))
    }

    /// Accepts a message if it is the next one in its connection's send order for this conversation.
    #[inline]
    pub(crate) fn accept_if_in_order(&mut self, slot: PipelineSlot, conversation: ConversationId) -> SendOrderVerdict {
        if self.places.len() >= self.scale.apply(PIPELINES_MAX) {
            metrics::counter!("skein_pipelines_forgotten_total").increment(self.places.len() as u64);
            self.clear();
        }
        match self.places.entry((slot.connection, conversation)) {
            Entry::Occupied(mut known) => {
                let Some(mut place) = known.get().state_for_epoch(slot.epoch) else { return SendOrderVerdict::Refuse };
                let verdict = place.accept_if_in_order(slot.n);
                if verdict == SendOrderVerdict::Take {
                    known.insert(place);
                }
                verdict
            }
            Entry::Vacant(unknown) => {
                let mut place = PipelineState::at_epoch_start(slot.epoch);
                let verdict = place.accept_if_in_order(slot.n);
                if verdict == SendOrderVerdict::Take {
                    unknown.insert(place);
                    self.conversations.entry(slot.connection).or_default().push(conversation);
                }
                verdict
            }
        }
    }

    /// Pauses a connection's ordered sends to a conversation, because the state machine may temporarily refuse the
    /// message that was just accepted. Later messages wait until that message has a final outcome.
    pub(crate) fn pause_sends_until_outcome(&mut self, slot: PipelineSlot, conversation: ConversationId) {
        self.change_phase(slot, conversation, PipelinePhase::Open, PipelinePhase::Undecided);
    }

    /// Resumes a connection's ordered sends to a conversation. They were paused until an earlier message had a final
    /// outcome.
    pub(crate) fn resume_sends_after_outcome(&mut self, slot: PipelineSlot, conversation: ConversationId) {
        self.change_phase(slot, conversation, PipelinePhase::Undecided, PipelinePhase::Open);
    }

    /// Stops accepting messages from the client's current run of ordered sends (its epoch) to this conversation. `slot`
    /// identifies the connection and the epoch.
    pub(crate) fn end_send_epoch(&mut self, slot: PipelineSlot, conversation: ConversationId) {
        if let Some(place) = self.places.get_mut(&(slot.connection, conversation))
            && place.epoch == slot.epoch
        {
            place.phase = PipelinePhase::Ended;
        }
    }

    /// Forgets a closed connection.
    pub(crate) fn forget(&mut self, connection: ConnectionId) {
        for conversation in self.conversations.remove(&connection).unwrap_or_default() {
            self.places.remove(&(connection, conversation));
        }
    }

    fn change_phase(
        &mut self,
        slot: PipelineSlot,
        conversation: ConversationId,
        from: PipelinePhase,
        to: PipelinePhase,
    ) {
        if let Some(place) = self.places.get_mut(&(slot.connection, conversation))
            && place.epoch == slot.epoch
            && place.phase == from
        {
            place.phase = to;
        }
    }

    fn clear(&mut self) {
        self.places.clear();
        self.conversations.clear();
    }
}

impl PipelineState {
    fn accept_if_in_order(&mut self, n: u64) -> SendOrderVerdict {
        let verdict = self.evaluate(n);
        if verdict == SendOrderVerdict::Take && n == self.next {
            self.next += 1;
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::SendOrderVerdict::{Hold, Refuse, Take};
    use super::*;

    const CONVERSATION: ConversationId = ConversationId(7);

    fn pipeline_slot(epoch: u32, n: u64) -> PipelineSlot {
        PipelineSlot { connection: ConnectionId(1), epoch, n }
    }

    fn offer_message(pipelines: &mut Pipelines, epoch: u32, n: u64) -> SendOrderVerdict {
        let judged = pipelines.evaluate(pipeline_slot(epoch, n), CONVERSATION);
        let taken = pipelines.accept_if_in_order(pipeline_slot(epoch, n), CONVERSATION);
        assert_eq!(judged, taken, "judging and taking agree on epoch {epoch}, n {n}");
        taken
    }

    /// Pipeline state is valid only within the Raft term in which it was created.
    #[test]
    fn a_late_frame_is_not_accepted_using_pipeline_state_from_an_earlier_term() {
        let mut p = Pipelines::default();
        p.enter_term(1);
        assert_eq!(offer_message(&mut p, 1, 1), Take);
        p.enter_term(3);
        assert_eq!(offer_message(&mut p, 1, 2), Refuse);
        assert_eq!(offer_message(&mut p, 1, 1), Take);
    }

    #[test]
    fn an_unknown_epoch_begins_only_with_its_first_message() {
        let mut p = Pipelines::default();
        assert_eq!(offer_message(&mut p, 5, 2), Refuse);
        assert_eq!(offer_message(&mut p, 5, 0), Refuse);
        assert_eq!(offer_message(&mut p, 5, 1), Take);
        assert_eq!(offer_message(&mut p, 6, 2), Refuse);
        assert_eq!(offer_message(&mut p, 5, 2), Take, "a refused beginning does not end the epoch before");
    }

    #[test]
    fn an_epoch_older_than_the_newest_is_refused() {
        let mut p = Pipelines::default();
        assert_eq!(offer_message(&mut p, 2, 1), Take);
        assert_eq!(offer_message(&mut p, 1, 1), Refuse);
        assert_eq!(offer_message(&mut p, 1, 2), Refuse);
    }

    #[test]
    fn an_out_of_order_message_is_refused_until_the_missing_one_arrives() {
        let mut p = Pipelines::default();
        assert_eq!([1, 3, 4, 2, 3].map(|n| offer_message(&mut p, 1, n)), [Take, Refuse, Refuse, Take, Take]);
    }

    /// A message number below the expected one is not an error.
    #[test]
    fn an_earlier_message_goes_to_dedup_and_does_not_advance_the_pipeline() {
        let mut p = Pipelines::default();
        assert_eq!([1, 2, 1, 2, 3].map(|n| offer_message(&mut p, 1, n)), [Take; 5]);
        assert_eq!(offer_message(&mut p, 1, 5), Refuse);
    }

    /// Each pair of connection and conversation is a separate pipeline.
    #[test]
    fn pipelines_are_independent() {
        let mut p = Pipelines::default();
        assert_eq!(offer_message(&mut p, 1, 1), Take);
        let other = PipelineSlot { connection: ConnectionId(2), epoch: 1, n: 2 };
        assert_eq!(p.accept_if_in_order(other, CONVERSATION), Refuse);
        assert_eq!(p.accept_if_in_order(pipeline_slot(1, 2), ConversationId(8)), Refuse);
        assert_eq!(p.accept_if_in_order(pipeline_slot(1, 2), CONVERSATION), Take);
    }

    /// Later messages wait while an earlier one has no final outcome. After a temporary refusal, the rest of that run
    /// of sends (its epoch) is refused too. Both rules are needed to keep messages in order.
    #[test]
    fn an_undecided_send_delays_later_sends_and_a_temporary_refusal_rejects_them() {
        let mut p = Pipelines::default();
        assert_eq!(offer_message(&mut p, 1, 1), Take);
        p.pause_sends_until_outcome(pipeline_slot(1, 1), CONVERSATION);
        assert_eq!(offer_message(&mut p, 1, 2), Hold);
        p.end_send_epoch(pipeline_slot(1, 1), CONVERSATION);
        assert_eq!([1, 2, 3].map(|n| offer_message(&mut p, 1, n)), [Refuse; 3]);
        assert_eq!(offer_message(&mut p, 2, 1), Take);
    }

    #[test]
    fn delayed_sends_are_accepted_once_the_earlier_send_is_decided() {
        let mut p = Pipelines::default();
        assert_eq!(offer_message(&mut p, 1, 1), Take);
        p.pause_sends_until_outcome(pipeline_slot(1, 1), CONVERSATION);
        p.resume_sends_after_outcome(pipeline_slot(1, 1), CONVERSATION);
        assert_eq!(offer_message(&mut p, 1, 2), Take);
    }

    /// Once Raft refuses to append a message, later messages with the same send epoch (the client's retry round) are
    /// refused too.
    #[test]
    fn a_refused_append_fails_later_sends_only_in_the_same_pipeline_epoch() {
        let mut p = Pipelines::default();
        assert_eq!(offer_message(&mut p, 1, 1), Take);
        p.end_send_epoch(pipeline_slot(1, 1), CONVERSATION);
        assert_eq!(offer_message(&mut p, 1, 2), Refuse);
        assert_eq!(offer_message(&mut p, 2, 1), Take);
        p.end_send_epoch(pipeline_slot(1, 1), CONVERSATION);
        p.resume_sends_after_outcome(pipeline_slot(1, 1), CONVERSATION);
        assert_eq!(offer_message(&mut p, 2, 2), Take, "late news of epoch 1 do not touch epoch 2");
    }

    /// A permanent refusal is a final outcome, so later messages are accepted after it.
    #[test]
    fn a_permanent_refusal_does_not_block_later_messages() {
        let mut p = Pipelines::default();
        assert_eq!(offer_message(&mut p, 1, 1), Take);
        assert_eq!(offer_message(&mut p, 1, 2), Take);
    }

    /// A client resends its unacknowledged messages, oldest first, in a new epoch.
    #[test]
    fn a_client_resends_unanswered_messages_in_a_new_epoch() {
        let mut p = Pipelines::default();
        assert_eq!([1, 2, 3].map(|n| offer_message(&mut p, 1, n)), [Take; 3]);
        assert_eq!([1, 2].map(|n| offer_message(&mut p, 2, n)), [Take; 2]);
        assert_eq!(offer_message(&mut p, 1, 4), Refuse);
    }

    #[test]
    fn a_closed_connection_is_forgotten() {
        let mut p = Pipelines::default();
        assert_eq!(offer_message(&mut p, 1, 1), Take);
        p.forget(ConnectionId(1));
        assert!(p.places.is_empty() && p.conversations.is_empty());
        assert_eq!(offer_message(&mut p, 1, 2), Refuse);
    }
}
