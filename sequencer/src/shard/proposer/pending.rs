//! Tracks one proposal while its commands are placed into entries.
//!
//! Invariants: each command is added to an entry, answered directly or deferred, exactly once and in order. A proposal
//! whose commands all go into one entry is answered with a single reply, without collecting partial results.

use std::sync::Arc;

use crate::shard::proposer::QueuedProposal;
use crate::shard::proposer::reply::{CommandResult, ProposalCallback, ReplyTicket, ResultCollector};
use crate::{Command, PipelineSlot, encoded_len};

/// A proposal that is being processed. The commands from index `at` onwards remain to be processed.
pub(crate) struct PendingProposal {
    commands: Vec<Command>,
    slots: Vec<PipelineSlot>,
    at: usize,
    /// The commands and bytes that this proposal counts towards the queue limits. If some of its commands must wait,
    /// they are split off and counted separately.
    counted: QueueQuotaUsage,
    results: ReplyMode,
}

/// How much of the proposer's queue limits one proposal uses, in commands and in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueueQuotaUsage {
    pub(super) commands: usize,
    pub(super) bytes: usize,
}

/// Whether the proposal gets a single reply, or a reply assembled from the several log entries that it was split
/// across.
enum ReplyMode {
    /// The proposal's commands have not been split across log entries so far, so one reply covers all of them.
    Whole(ProposalCallback),
    /// The proposal's commands were split across log entries, so their results are collected separately.
    Pieces(SplitResults),
}

struct SplitResults {
    assembly: Arc<ResultCollector>,
    /// Each command's index in the original proposal. Empty if the indexes are the same as in this `PendingProposal`.
    positions: Vec<u32>,
    taken: Vec<u32>,
    taken_slots: Vec<PipelineSlot>,
}

impl PendingProposal {
    pub(super) fn from_queued(queued: QueuedProposal) -> PendingProposal {
        let QueuedProposal { commands, slots, reply, bytes } = queued;
        let counted = QueueQuotaUsage { commands: commands.len(), bytes };
        PendingProposal { commands, slots, at: 0, counted, results: ReplyMode::Whole(reply) }
    }

    /// The next command and its position in its connection's send pipeline. `None` when all commands have been
    /// processed.
    pub(super) fn next(&mut self) -> Option<(&mut Command, Option<PipelineSlot>)> {
        let slot = self.slots.get(self.at).copied();
        self.commands.get_mut(self.at).map(|command| (command, slot))
    }

    /// The commands that have not been processed yet.
    pub(super) fn remaining(&self) -> &[Command] {
        &self.commands[self.at..]
    }

    /// Records that the next command was added to the entry being built.
    pub(super) fn mark_command_added_to_entry(&mut self) {
        let (at, slot) = (self.at, self.slots.get(self.at).copied());
        if let ReplyMode::Pieces(pieces) = &mut self.results {
            pieces.taken.push(pieces.index_in_proposal(at));
            pieces.taken_slots.extend(slot);
        }
        self.at += 1;
    }

    /// Gives the proposal's next command the result `answer`, without appending the command to the log.
    pub(super) fn answer_next_command(self, answer: CommandResult) -> PendingProposal {
        let mut work = self.into_split_reply_mode();
        if let ReplyMode::Pieces(pieces) = &work.results {
            pieces.assembly.add_result(pieces.index_in_proposal(work.at), answer);
        }
        work.at += 1;
        work
    }

    /// Removes the next command from the proposal, so that the command can wait without holding up the others. Returns
    /// two proposals: one with the remaining commands, and one with only the removed command.
    pub(super) fn split_off_next_command(self) -> (PendingProposal, PendingProposal) {
        let mut work = self.into_split_reply_mode();
        let ReplyMode::Pieces(pieces) = &work.results else {
            unreachable!("the proposal was just split, so its reply is collected in pieces")
        };
        // Move the command out and leave `Probe` as a placeholder. The placeholder is never read, because processing
        // resumes at the next command.
        let command = std::mem::replace(&mut work.commands[work.at], Command::Probe);
        let bytes = encoded_len(&command);
        let held = PendingProposal {
            slots: work.slots.get(work.at).copied().into_iter().collect(),
            at: 0,
            counted: QueueQuotaUsage { commands: 1, bytes },
            results: ReplyMode::Pieces(SplitResults {
                assembly: pieces.assembly.clone(),
                positions: vec![pieces.index_in_proposal(work.at)],
                taken: Vec::new(),
                taken_slots: Vec::new(),
            }),
            commands: vec![command],
        };
        work.at += 1;
        work.counted.commands -= 1;
        work.counted.bytes -= bytes;
        (work, held)
    }

    /// Splits the proposal in two because the log entry being built is full. Returns the ticket used to reply to the
    /// commands that fit in that entry, and a proposal with the remaining commands for the next entry.
    pub(super) fn split_at_full_entry(self) -> (Option<ReplyTicket>, PendingProposal) {
        let mut work = self.into_split_reply_mode();
        let ticket = match &mut work.results {
            ReplyMode::Pieces(pieces) => pieces.take_reply_ticket(),
            ReplyMode::Whole(_) => None,
        };
        (ticket, work)
    }

    /// Returns the ticket (reply handle) that collects the outcomes of this proposal's commands in the log entry being
    /// built. Call it once all of the proposal's commands have been processed.
    pub(super) fn finish(self) -> Option<ReplyTicket> {
        debug_assert_eq!(self.at, self.commands.len());
        match self.results {
            ReplyMode::Whole(reply) => Some(ReplyTicket::Whole { reply, slots: self.slots }),
            ReplyMode::Pieces(mut pieces) => pieces.take_reply_ticket(),
        }
    }

    /// The commands and bytes that this proposal counts towards the queue limits.
    pub(super) fn queue_quota_usage(&self) -> QueueQuotaUsage {
        self.counted
    }

    /// Refuses the remaining commands.
    pub(super) fn refuse(self, why: crate::ProposalError) {
        let mut work = match self.results {
            ReplyMode::Whole(reply) if self.at == 0 => return reply.refuse(why),
            _ => self,
        };
        while work.at < work.commands.len() {
            work = work.answer_next_command(Err(why));
        }
    }

    fn into_split_reply_mode(self) -> PendingProposal {
        let PendingProposal { commands, slots, at, counted, results } = self;
        let pieces = match results {
            ReplyMode::Pieces(pieces) => pieces,
            ReplyMode::Whole(reply) => SplitResults {
                assembly: ResultCollector::new(reply),
                positions: Vec::new(),
                taken: (0..at as u32).collect(),
                taken_slots: slots[..at.min(slots.len())].to_vec(),
            },
        };
        PendingProposal { commands, slots, at, counted, results: ReplyMode::Pieces(pieces) }
    }
}

impl SplitResults {
    fn index_in_proposal(&self, at: usize) -> u32 {
        self.positions.get(at).copied().unwrap_or(at as u32)
    }

    fn take_reply_ticket(&mut self) -> Option<ReplyTicket> {
        let positions = std::mem::take(&mut self.taken);
        let slots = std::mem::take(&mut self.taken_slots);
        (!positions.is_empty()).then(|| ReplyTicket::Part { assembly: self.assembly.clone(), positions, slots })
    }
}
