//! The log entry that a proposer is building, and the limits on what it may hold.

use std::collections::VecDeque;

use crate::shard::log_time::Timestamp;
use crate::shard::proposer::in_flight::TemporarilyRefusableMessage;
use crate::shard::proposer::pending::PendingProposal;
use crate::shard::proposer::reply::ReplyTicket;
use crate::{BatchBuilder, Command, PipelineSlot, encoded_len};

/// The Raft log entry that the proposer is currently filling with commands.
pub(super) struct EntryInProgress {
    pub(super) builder: BatchBuilder,
    pub(super) tickets: Vec<ReplyTicket>,
    pub(super) undecided: Vec<TemporarilyRefusableMessage>,
    bytes_max: usize,
    pub(super) time: Timestamp,
}

impl EntryInProgress {
    /// Creates an empty entry, with exactly the room for the first proposals of `pending` that fit into it.
    pub(super) fn with_room_for(
        pending: &VecDeque<PendingProposal>,
        time: Timestamp,
        bytes_max: usize,
    ) -> EntryInProgress {
        let (mut proposals, mut bytes) = (0, 0);
        for next in pending.iter().map(|work| work.queue_quota_usage().bytes) {
            if bytes + next > bytes_max {
                break;
            }
            (proposals, bytes) = (proposals + 1, bytes + next);
        }
        let (builder, tickets) = (BatchBuilder::with_capacity(bytes), Vec::with_capacity(proposals));
        EntryInProgress { builder, tickets, undecided: Vec::new(), bytes_max, time }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.builder.is_empty()
    }

    /// Whether the proposal `work` should be added to this entry. A proposal that would fit whole in the next entry is
    /// not split to fill this one.
    pub(super) fn should_include_proposal(&self, work: &PendingProposal) -> bool {
        self.is_empty() || self.builder.len() + work.queue_quota_usage().bytes <= self.bytes_max
    }

    /// Whether the command fits in this log entry. A command larger than the entry size limit gets an entry to itself.
    /// A `Level` command (a format upgrade) also gets its own entry, because an older release skips the whole entry
    /// that contains such a command. So do the steps of a split.
    pub(super) fn fits(&self, command: &Command) -> bool {
        let may_share = !command.needs_own_entry();
        self.is_empty() || (may_share && self.builder.len() + encoded_len(command) <= self.bytes_max)
    }

    pub(super) fn push(&mut self, command: &Command) {
        self.builder.add(command);
        if command.needs_own_entry() {
            self.bytes_max = 0;
        }
    }

    pub(super) fn track_message_awaiting_outcome(&mut self, command: &Command, slot: Option<PipelineSlot>) {
        if let (Command::Send(send), Some(slot)) = (command, slot) {
            self.undecided.push(TemporarilyRefusableMessage {
                index: self.builder.count() as usize,
                slot,
                conversation: send.conversation,
            });
        }
        self.push(command);
    }
}
