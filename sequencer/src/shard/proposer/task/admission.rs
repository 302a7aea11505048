//! Decides for each queued command whether it joins the entry being built, is answered at once, or waits.

use std::sync::atomic::Ordering;

use logstore::id::{BodyHash, ConnectionId, ConversationId, UserId};

use super::ProposerTask;
use crate::shard::log_time::Timestamp;
use crate::shard::proposer::entry::EntryInProgress;
use crate::shard::proposer::hold::passes_hold;
use crate::shard::proposer::id_lookup::IdLookupResult;
use crate::shard::proposer::lookup_limit::may_be_refused_temporarily;
use crate::shard::proposer::member_lookup::MemberLookupResult;
use crate::shard::proposer::pending::PendingProposal;
use crate::shard::proposer::pipeline::SendOrderVerdict;
use crate::shard::proposer::plaintext;
use crate::shard::proposer::reads::PendingLookupReason;
use crate::shard::proposer::reply::CommandResult;
use crate::state::{RecordHeaderFields, duplicate_or_conflict, head_fields_of};
use crate::{
    Clock, Command, GroupChange, Level, MessageName, Outcome, PipelineSlot, ProposalError, Refusal, Send, Stored,
};

/// Whether a command is added to the entry being built, answered directly or made to wait.
enum CommandAdmission {
    Take,
    /// Add the command to the log entry being built. The connection's later messages to the same conversation must wait
    /// until this command's outcome is final.
    TakeUndecided,
    Answer(CommandResult),
    Hold,
}

impl ProposerTask {
    /// Processes the commands of `work` in order. Each is added to the log entry, answered immediately, or held until
    /// later. Returns the remaining commands if the entry fills up.
    pub(super) fn admit(&mut self, mut work: PendingProposal, entry: &mut EntryInProgress) -> Option<PendingProposal> {
        while let Some((command, slot)) = work.next() {
            if !entry.fits(command) {
                let (ticket, rest) = work.split_at_full_entry();
                entry.tickets.extend(ticket);
                return Some(rest);
            }
            let admission = match self.plaintext.suspect(command) {
                None => self.evaluate(command, slot, &entry.time),
                Some(conversation) => self.evaluate_plaintext(conversation, command, slot, &entry.time),
            };
            match admission {
                CommandAdmission::Take => {
                    entry.push(command);
                    work.mark_command_added_to_entry();
                }
                CommandAdmission::TakeUndecided => {
                    entry.track_message_awaiting_outcome(command, slot);
                    work.mark_command_added_to_entry();
                }
                CommandAdmission::Answer(answer) => work = work.answer_next_command(answer),
                CommandAdmission::Hold => {
                    let (rest, held) = work.split_off_next_command();
                    self.held.entry(connection_of(slot)).or_default().push_back(held);
                    work = rest;
                }
            }
        }
        self.proposer.release_queue_capacity(work.queue_quota_usage());
        entry.tickets.extend(work.finish());
        None
    }

    pub(super) fn reason_to_refuse_clients(&self) -> Option<ProposalError> {
        if self.journal.has_lost(self.core.shard()) {
            // The journal has lost some of this shard's entries. Any later entry would be lost along with them, so no
            // write may be acknowledged.
            return Some(ProposalError::Damaged);
        }
        if self.proposer.is_on_hold.load(Ordering::Relaxed) {
            return Some(ProposalError::NotLeading);
        }
        (self.core.unsealed_bytes() > self.proposer.limits.unsealed_bytes_max).then_some(ProposalError::NoSpace)
    }

    fn applies_to(&self, refusal: ProposalError, command: &Command) -> bool {
        match refusal {
            ProposalError::NotLeading => !passes_hold(command, self.core.shard()),
            _ => is_client_command(command),
        }
    }

    /// Like `evaluate`, for a command with plaintext for a conversation that may be encrypted.
    #[cold]
    fn evaluate_plaintext(
        &mut self,
        conversation: ConversationId,
        command: &mut Command,
        slot: Option<PipelineSlot>,
        time: &Timestamp,
    ) -> CommandAdmission {
        let is_encrypted =
            match self.plaintext.is_encrypted(&self.core, &self.proposer, conversation, connection_of(slot)) {
                Ok(is_encrypted) => is_encrypted,
                Err(not_now) => return not_now.into(),
            };
        let admission = self.evaluate(command, slot, time);
        if is_encrypted && matches!(admission, CommandAdmission::Take | CommandAdmission::TakeUndecided) {
            plaintext::remove_text(command, &self.core.read().0);
        }
        admission
    }

    #[inline(always)]
    fn evaluate(&mut self, command: &mut Command, slot: Option<PipelineSlot>, time: &Timestamp) -> CommandAdmission {
        if let Some(refusal) = self.refusal.filter(|refusal| self.applies_to(*refusal, command)) {
            return CommandAdmission::Answer(Err(refusal));
        }
        let is_in_every_level = matches!(command, Command::Send(_)) || command.level() == Level::FIRST;
        if !is_in_every_level && command.level() > self.core.level() {
            return CommandAdmission::Answer(Ok(Outcome::Refused(Refusal::NeedsUpgrade)));
        }
        let send = match command {
            Command::Send(send) => send,
            Command::GroupChange(change) => return self.admit_group_change(change),
            other => return self.admit_other_command(other),
        };
        if !self.held.is_empty() && slot.is_some_and(|slot| self.held.contains_key(&slot.connection)) {
            return CommandAdmission::Hold;
        }
        if self.needs_look_up(send, time) {
            return self.admit_send_after_lookup(send, slot);
        }
        match slot.map_or(SendOrderVerdict::Take, |slot| self.pipelines.accept_if_in_order(slot, send.conversation)) {
            SendOrderVerdict::Take => CommandAdmission::Take,
            SendOrderVerdict::Hold => CommandAdmission::Hold,
            SendOrderVerdict::Refuse => CommandAdmission::Answer(Err(ProposalError::PredecessorFailed)),
        }
    }

    /// Whether a message's id has left the dedup window, is about to, or is probably in a segment. Applying the entry
    /// would find the last kind too, but all replicas would wait for that read, and no limit on the sender would apply.
    #[inline(always)]
    fn needs_look_up(&self, send: &Send, time: &Timestamp) -> bool {
        let (conversation, sender, id) = (send.conversation, send.sender, send.client_msg_id);
        time.dedup_time.is_none_or(|now| may_be_refused_temporarily(id, now))
            || (id.timestamp() <= time.newest_sealed_id
                && self.core.read().0.may_have_sealed(MessageName { conversation, sender, id }))
    }

    /// Decides whether to propose a message whose id is first looked up to detect a retry. The connection's later
    /// messages wait for the result.
    fn admit_send_after_lookup(&mut self, send: &mut Send, slot: Option<PipelineSlot>) -> CommandAdmission {
        match slot.map_or(SendOrderVerdict::Take, |slot| self.pipelines.evaluate(slot, send.conversation)) {
            SendOrderVerdict::Take => {}
            SendOrderVerdict::Hold => return CommandAdmission::Hold,
            SendOrderVerdict::Refuse => return CommandAdmission::Answer(Err(ProposalError::PredecessorFailed)),
        }
        let id = MessageName { conversation: send.conversation, sender: send.sender, id: send.client_msg_id };
        let found = match self.look_up(id, connection_of(slot)) {
            Ok(IdLookupResult { checked_upto, found }) => {
                send.checked_upto = checked_upto;
                found.map(|(stored, body_hash)| outcome_for_retry(send, stored, body_hash))
            }
            Err(not_now) => return not_now.into(),
        };
        if let Some(slot) = slot {
            self.pipelines.accept_if_in_order(slot, send.conversation);
        }
        match (found, slot) {
            (Some(outcome), _) => CommandAdmission::Answer(Ok(outcome)),
            (None, None) => CommandAdmission::Take,
            (None, Some(slot)) => {
                self.pipelines.pause_sends_until_outcome(slot, send.conversation);
                CommandAdmission::TakeUndecided
            }
        }
    }

    /// Decides whether to propose a group change. Unlike a message, a group change has no position in its connection's
    /// send order. If its request id is old, this looks up whether the id was already used. If the owner is leaving, it
    /// finds the next owner.
    fn admit_group_change(&mut self, change: &mut GroupChange) -> CommandAdmission {
        let id = MessageName { conversation: change.group, sender: change.actor, id: change.request };
        let IdLookupResult { checked_upto, found } = match self.look_up(id, connection_of(None)) {
            Ok(looked_up) => looked_up,
            Err(not_now) => return not_now.into(),
        };
        match self.changes.find(&self.core, &self.proposer, (id, connection_of(None)), change, found) {
            Ok(MemberLookupResult::Repeated(outcome)) => outcome.into(),
            Ok(MemberLookupResult::Heir(heir)) => {
                change.checked_upto = checked_upto;
                if change.heir == UserId(0) {
                    change.heir = heir;
                }
                CommandAdmission::Take
            }
            Err(not_now) => not_now.into(),
        }
    }

    /// Decides whether to propose a command that is neither a send nor a group change. If it has an old idempotency
    /// key, the key is looked up first.
    fn admit_other_command(&mut self, command: &mut Command) -> CommandAdmission {
        let Some(RecordHeaderFields { sender, request, hash, .. }) = head_fields_of(command) else {
            return CommandAdmission::Take;
        };
        let Some((conversation, checked_upto)) = command.dedup_fields_mut() else { return CommandAdmission::Take };
        match self.look_up(MessageName { conversation, sender, id: request }, connection_of(None)) {
            Ok(IdLookupResult { found: Some((stored, before)), .. }) => {
                duplicate_or_conflict(stored, before, hash).into()
            }
            Ok(looked_up) => {
                *checked_upto = looked_up.checked_upto;
                CommandAdmission::Take
            }
            Err(not_now) => not_now.into(),
        }
    }

    fn look_up(&mut self, id: MessageName, connection: ConnectionId) -> Result<IdLookupResult, PendingLookupReason> {
        self.old_ids.look_up(&self.core, &self.proposer, id, connection, self.clock.now())
    }
}

/// Whether the command counts as a client command, which may be refused for lack of space. Internal commands, and
/// commands that free space, are never refused for that reason.
fn is_client_command(command: &Command) -> bool {
    use Command::{AckEffects, Effects, Erase, Erased, Init, Merge, Probe, Redact, Seal, Trim};
    let frees_room = matches!(command, Erase { .. } | Erased { .. } | Merge { .. } | Redact(_) | Seal | Trim { .. });
    !frees_room
        && !matches!(
            command,
            AckEffects { .. } | Effects { .. } | Init { .. } | Command::Level(_) | Probe | Command::Split(_)
        )
}

/// Returns the connection that sent a pipelined command (one with a position in its connection's send order). All other
/// commands share one connection id, and so wait in one queue.
fn connection_of(slot: Option<PipelineSlot>) -> ConnectionId {
    slot.map_or(ConnectionId(0), |slot| slot.connection)
}

/// Converts the result of a command's earlier attempt into the response to its retry.
impl From<std::result::Result<Outcome, Refusal>> for CommandAdmission {
    fn from(repeated: std::result::Result<Outcome, Refusal>) -> CommandAdmission {
        CommandAdmission::Answer(Ok(repeated.unwrap_or_else(Outcome::Refused)))
    }
}

impl From<PendingLookupReason> for CommandAdmission {
    fn from(not_now: PendingLookupReason) -> CommandAdmission {
        match not_now {
            PendingLookupReason::Wait => CommandAdmission::Hold,
            PendingLookupReason::Refused(why) => CommandAdmission::Answer(Err(why)),
        }
    }
}

/// Returns the outcome for a send whose message id was already accepted. If the body is the same, that is the stored
/// result, marked as a duplicate. Otherwise the send is refused.
fn outcome_for_retry(send: &Send, stored: Stored, body_hash: BodyHash) -> Outcome {
    if send.body_hash == body_hash {
        Outcome::Sent(Stored { duplicate: true, ..stored })
    } else {
        Outcome::Refused(Refusal::IdempotencyConflict)
    }
}
