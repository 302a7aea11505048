//! Starts, answers and ends calls. A call is one text message, and an edit of it for each change of its state.
//!
//! ```text
//!   ringing ──▶ answered ──▶ ended
//!      └──────▶ missed, declined
//! ```
//!
//! Invariants:
//!
//! - A conversation has at most one open call, and that has at most one answer: the first in the log.
//! - Nothing can keep a call from ending. If its message may no longer be edited, it ends without a record.

use logstore::RecordKind;
use logstore::id::{ConnectionId, ConversationId, LogIndex, SeqId, TimeMs, UserId};
use skein_model::CallInfo;

use super::generated::duplicate_or_conflict;
use super::send::authorise_write;
use crate::row::{CallDevice, EditBody, MessageKey, OpenCall, OpenCalls};
use crate::state::ShardState;
use crate::{Applied, CallChange, ChangeCall, Outcome, Refusal, StartCall};

/// An open call after a change.
enum NextCall {
    Open(OpenCall),
    Over(CallInfo),
}

impl ShardState {
    /// The conversations that have an open call. Empty in an excerpt.
    #[doc(hidden)]
    pub fn open_calls(&self) -> &OpenCalls {
        &self.own.calls
    }

    /// Appends nothing, and returns [`Outcome::Done`], if the conversation has an open call.
    pub(in crate::state) fn start_call(
        &mut self,
        start: &StartCall,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let StartCall { conversation, caller, endpoint, connection, is_video, .. } = *start;
        let (key, now) = (MessageKey { conversation, sender: caller, id: start.request }, self.own.time);
        self.check_shard_owns_conversation(conversation)?;
        self.check_not_hidden_by_import(conversation)?;
        if let Some((stored, before)) = self.dedup.find(&key) {
            return duplicate_or_conflict(stored, before, start.hash());
        }
        self.dedup.admit(key.id, now, start.checked_upto)?;
        let row = self.conversation(conversation).ok_or(Refusal::NoSuchConversation)?;
        self.check_id_is_newer_than_trimmed(row, key.id)?;
        authorise_write(conversation, caller, row, || None, now)?;
        if row.call().is_some() {
            return Ok(Outcome::Done);
        }
        if self.own.calls.count() >= OpenCalls::MAX {
            return Err(Refusal::LimitReached);
        }
        let body = start.info().to_body();
        let stored = self.append_generated_record(&key, CallInfo::KIND, start.hash(), body, offset, out);
        self.end_silence(conversation, caller);
        let caller = CallDevice { user: caller, endpoint, connection, heard_at: now };
        let rings_until = TimeMs(now.0.saturating_add(start.ring_ms));
        self.set_call(conversation, Some(OpenCall { seq: stored.seq, is_video, rings_until, caller, answer: None }));
        Ok(Outcome::Sent(stored))
    }

    pub(in crate::state) fn change_call(
        &mut self,
        command: &ChangeCall,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let ChangeCall { conversation, seq, caller, change, .. } = *command;
        self.check_shard_owns_conversation(conversation)?;
        let (row, now) = (self.conversation(conversation).ok_or(Refusal::NoSuchConversation)?, self.own.time);
        let Some(&call) = row.call().filter(|call| call.seq == seq && call.caller.user == caller) else {
            return Ok(Outcome::Done);
        };
        let is_allowed = authorise_write(conversation, caller, row, || None, now).is_ok();
        let is_removed = self.is_removed(conversation, row, seq) || self.own.erasures.has_removed(caller, LogIndex(0));
        let next = match call.after(change, now)? {
            NextCall::Open(_) if !is_allowed => NextCall::Over(call.ended_at(now)),
            next => next,
        };
        let (info, open) = match next {
            NextCall::Open(next) => (next.info(), Some(next)),
            NextCall::Over(info) => (info, None),
        };
        self.set_call(conversation, open);
        if info == call.info() || is_removed {
            return Ok(Outcome::Done);
        }
        Ok(self.edit_call_message(command, info, offset, out))
    }

    /// Ends the call whose message has been recalled, if it is open.
    pub(super) fn end_recalled_call(&mut self, conversation: ConversationId, seq: SeqId) {
        if self.conversation(conversation).and_then(|row| row.call()).is_some_and(|call| call.seq == seq) {
            self.set_call(conversation, None);
        }
    }

    fn edit_call_message(&mut self, command: &ChangeCall, info: CallInfo, offset: u32, out: &mut Applied) -> Outcome {
        let ChangeCall { conversation, seq, caller, request, .. } = *command;
        let key = MessageKey { conversation, sender: caller, id: request };
        let body = EditBody { seq, kind: CallInfo::KIND, content: &info.to_body() }.encode();
        let stored = self.append_generated_record(&key, RecordKind::EDIT, command.hash(), body, offset, out);
        self.message_changes_mut(conversation, seq).edits.push(stored.seq);
        Outcome::Sent(stored)
    }

    fn set_call(&mut self, conversation: ConversationId, call: Option<OpenCall>) {
        let row = self.tables.conversations.get_mut(&conversation).expect("the caller has read the conversation");
        row.optional_state_mut().call = call.map(Box::new);
        row.upkeep.take_if(|upkeep| upkeep.is_empty());
        if call.is_some() { self.own.calls.insert(conversation) } else { self.own.calls.remove(conversation) }
    }
}

impl OpenCall {
    fn after(self, change: CallChange, now: TimeMs) -> Result<NextCall, Refusal> {
        Ok(match change {
            CallChange::Answer { user, .. } if self.answer.is_some() || user == self.caller.user => {
                NextCall::Open(self)
            }
            CallChange::Answer { .. } if now >= self.rings_until => NextCall::Over(self.ended_at(now)),
            CallChange::Answer { user, endpoint, connection } => {
                let callee = CallDevice { user, endpoint, connection, heard_at: now };
                let caller = CallDevice { heard_at: now, ..self.caller };
                NextCall::Open(OpenCall { caller, answer: Some((callee, now)), ..self })
            }
            CallChange::KeepAlive { user, endpoint, connection } => {
                NextCall::Open(self.kept_alive((user, endpoint), connection, now))
            }
            CallChange::End { user, endpoint, silence_ms } => {
                NextCall::Over(self.ended_by(user, endpoint, silence_ms, now)?)
            }
            CallChange::TimeOut { heard_at } if heard_at != self.heard_at() => NextCall::Open(self),
            CallChange::TimeOut { heard_at } => NextCall::Over(self.ended_at(heard_at.unwrap_or(now))),
        })
    }

    fn kept_alive(mut self, named: (UserId, u64), connection: ConnectionId, now: TimeMs) -> OpenCall {
        let devices = [Some(&mut self.caller), self.answer.as_mut().map(|(callee, _)| callee)];
        for device in devices.into_iter().flatten().filter(|device| (device.user, device.endpoint) == named) {
            device.heard_at = now;
            if connection != ConnectionId(0) {
                device.connection = connection;
            }
        }
        self
    }

    fn ended_by(self, user: UserId, endpoint: Option<u64>, silence_ms: u64, now: TimeMs) -> Result<CallInfo, Refusal> {
        match self.heard_at() {
            None if user != self.caller.user => Ok(CallInfo::new(CallInfo::DECLINED, self.is_video, 0)),
            Some(_) if endpoint.is_some_and(|endpoint| self.device(user, endpoint).is_none()) => {
                Err(Refusal::NotAllowed)
            }
            Some(heard_at) if now.0.saturating_sub(heard_at.0) > silence_ms => Ok(self.ended_at(heard_at)),
            _ => Ok(self.ended_at(now)),
        }
    }

    /// The message's final state if the call ends at `time`, other than by being declined.
    fn ended_at(self, time: TimeMs) -> CallInfo {
        match self.answer {
            None => CallInfo::new(CallInfo::MISSED, self.is_video, 0),
            Some((_, answered_at)) => {
                CallInfo::new(CallInfo::ENDED, self.is_video, time.0.saturating_sub(answered_at.0))
            }
        }
    }
}
