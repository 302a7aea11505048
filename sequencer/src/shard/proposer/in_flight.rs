//! An entry in flight, from its submission to Raft until its outcomes are returned to the callers.
//!
//! Invariants: before a caller gets an outcome, the proposer has applied that outcome to its pipeline state (the next
//! message expected from each connection). An entry that Raft drops is treated like an entry that Raft refuses.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use logstore::id::ConversationId;

use crate::raft::types::WriteResult;
use crate::shard::proposer::pacer::Turn;
use crate::shard::proposer::reply::{CommandResult, ReplyTicket};
use crate::shard::proposer::{Proposer, ProposerEvent};
use crate::{Batch, Command, Outcome, PipelineSlot, ProposalError, Refusal};

/// A log entry that was submitted to Raft and has no outcome yet.
pub(super) struct InFlightEntry {
    proposer: Arc<Proposer>,
    tickets: Vec<ReplyTicket>,
    payload: Bytes,
    undecided: Vec<TemporarilyRefusableMessage>,
    refused_in_term: Arc<AtomicU64>,
    turn: Option<Turn>,
}

/// A message in the proposed log entry that the state machine may refuse with a temporary error.
pub(super) struct TemporarilyRefusableMessage {
    /// The index of the message among the entry's commands.
    pub(super) index: usize,
    pub(super) slot: PipelineSlot,
    pub(super) conversation: ConversationId,
}

impl InFlightEntry {
    /// Creates the tracking state for a log entry that is about to be submitted to Raft.
    pub(super) fn new(
        proposer: Arc<Proposer>,
        tickets: Vec<ReplyTicket>,
        payload: Bytes,
        undecided: Vec<TemporarilyRefusableMessage>,
        refused_in_term: Arc<AtomicU64>,
        turn: Option<Turn>,
    ) -> InFlightEntry {
        proposer.in_flight.fetch_add(1, Ordering::AcqRel);
        InFlightEntry { proposer, tickets, payload, undecided, refused_in_term, turn }
    }

    /// Called when Raft has applied or refused the entry.
    pub(super) fn complete(mut self, result: WriteResult) {
        // The turn ends before the replies, so that a caller's next message finds the node quiet.
        self.turn = None;
        let batch = result.ok().and_then(|done| done.data.batch);
        match batch {
            Some(batch) if matches!(batch.applied.outcomes[..], [Outcome::Refused(Refusal::Retired), ..]) => {
                self.tickets.drain(..).for_each(|ticket| ticket.refuse(ProposalError::Retired));
            }
            Some(batch) => self.reply_with_outcomes(&batch.applied.outcomes),
            None => self.refuse_all(),
        }
    }

    fn reply_with_outcomes(&mut self, outcomes: &[Outcome]) {
        self.report_decisions(outcomes);
        let mut at = 0;
        for ticket in self.tickets.drain(..) {
            let end = at + ticket.commands();
            match outcomes.get(at..end) {
                Some(outcomes) => ticket.answer(outcomes.iter().cloned().map(CommandResult::Ok)),
                None => refuse_as_malformed(ticket),
            }
            at = end;
        }
    }

    fn refuse_all(&mut self) {
        if self.tickets.is_empty() {
            return;
        }
        let ended = self
            .pipelined_messages()
            .map(|(_, slot, conversation)| ProposerEvent::Ended(slot, conversation))
            .collect::<Vec<_>>();
        self.proposer.notify_task(ended);
        self.refused_in_term.fetch_add(1, Ordering::AcqRel);
        self.tickets.drain(..).for_each(|ticket| ticket.refuse(ProposalError::NotLeading));
    }

    fn report_decisions(&self, outcomes: &[Outcome]) {
        if outcomes.iter().any(is_temporary_refusal) {
            let ended = self
                .pipelined_messages()
                .filter(|(index, ..)| outcomes.get(*index).is_none_or(is_temporary_refusal))
                .map(|(_, slot, conversation)| ProposerEvent::Ended(slot, conversation));
            self.proposer.notify_task(ended.collect::<Vec<_>>());
        }
        if !self.undecided.is_empty() {
            let decided = self.undecided.iter().filter(|u| !outcomes.get(u.index).is_some_and(is_temporary_refusal));
            self.proposer.notify_task(decided.map(|u| ProposerEvent::Decided(u.slot, u.conversation)));
        }
    }

    /// Returns (index in the log entry, position in its sender's send order, conversation) for each pipelined message
    /// in the entry. This decodes the payload, so use it only on rare paths.
    fn pipelined_messages(&self) -> impl Iterator<Item = (usize, PipelineSlot, ConversationId)> {
        let slots = self.tickets.iter().flat_map(|ticket| {
            let slots = ticket.pipeline_slots();
            (0..ticket.commands()).map(move |i| slots.get(i).copied())
        });
        let commands = Batch::decode(&self.payload).map(|batch| batch.commands).unwrap_or_default();
        commands.into_iter().zip(slots).enumerate().filter_map(|(index, (command, slot))| match command {
            Command::Send(send) => Some((index, slot?, send.conversation)),
            _ => None,
        })
    }
}

impl Drop for InFlightEntry {
    fn drop(&mut self) {
        self.refuse_all();
        self.proposer.finish_entry();
    }
}

fn is_temporary_refusal(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Refused(refusal) if refusal.may_turn_out_otherwise())
}

/// Refuses the ticket's commands because the state machine could not decode their entry. That is a bug, but every
/// caller still gets a response.
fn refuse_as_malformed(ticket: ReplyTicket) {
    let count = ticket.commands();
    ticket.answer(std::iter::repeat_n(Ok(Outcome::Refused(Refusal::Malformed)), count));
}
