//! Reads a call: from its conversation's row while it is open, and from its message afterwards.

use logstore::id::{ConversationId, ConversationName, SeqId, UserId};
use sequencer::state::{CallDevice, OpenCall, SYSTEM_USER, StateView};
use skein_model::CallInfo;

use super::{CallView, Calls, Endpoint, call_ended};
use crate::read::calls::closed;
use crate::service::message::history;
use crate::service::{HistoryQuery, no_such_conversation, parse_conversation_id};
use crate::tail::CallStatus;
use crate::{Code, RequestError};

/// A call as the log has it.
#[derive(Clone, Copy)]
pub(super) struct StoredCall {
    pub status: CallStatus,
    pub open: Option<OpenCall>,
    /// Whether the call is open, and its caller may still write to the callee.
    pub is_allowed: bool,
}

impl StoredCall {
    pub fn view(&self, by: Endpoint) -> CallView {
        CallView { status: self.status, is_here: self.open.and_then(|open| open.device(by.user, by.number)).is_some() }
    }

    /// The device that gets the signals of `from`, or the reason why none does.
    pub fn peer_of(&self, from: Endpoint) -> Result<CallDevice, RequestError> {
        let open = self.open.ok_or_else(call_ended)?;
        let refuse = |why| RequestError::new(Code::NotAllowed, why);
        let (callee, _) = open.answer.ok_or_else(|| refuse("signals can be sent only after the call is answered"))?;
        let own = open.device(from.user, from.number).ok_or_else(|| refuse("the call is on another device"))?;
        Ok(if own == callee { open.caller } else { callee })
    }
}

impl Calls {
    /// Reads a call for one of its users, with every change that was acknowledged before. A `seq` of 0 stands for the
    /// open call.
    pub(super) async fn read(
        &self,
        user: UserId,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<StoredCall, RequestError> {
        match parse_conversation_id(conversation)? {
            ConversationName::Direct(low, high) if user == low || user == high => {}
            ConversationName::Group(_) => return Err(RequestError::new(Code::BadRange, "a group has no calls")),
            _ => return Err(no_such_conversation()),
        }
        let look = |state: &StateView<'_>| {
            let open = state.conversation(conversation)?.call().copied();
            Some((open, open.is_some_and(|open| state.check_may_write(conversation, open.caller.user).is_ok())))
        };
        let looked = self.core.shard_of(conversation).read_linearizable(look).await?;
        let (open, is_allowed) = looked.ok_or_else(no_such_conversation)?;
        let open = open.filter(|open| [SeqId(0), open.seq].contains(&seq));
        let status = match open {
            Some(open) => self.status_of(conversation, &open),
            None if seq == SeqId(0) => {
                return Err(RequestError::new(Code::BadRange, "the conversation has no open call"));
            }
            None => self.read_ended(conversation, seq).await?,
        };
        Ok(StoredCall { status, open, is_allowed })
    }

    /// Like `read`, but also knows how a call has ended whose message is gone.
    pub(super) async fn read_again(&self, before: StoredCall) -> Result<StoredCall, RequestError> {
        let CallStatus { conversation, seq, caller, .. } = before.status;
        match self.read(caller, conversation, seq).await {
            Err(fault) if fault.code == Code::BadRange => {
                let (mut info, now) = (closed(before.status.info), self.core.shard_of(conversation).now());
                info.length_ms =
                    before.open.and_then(|open| open.answer).map_or(0, |(_, at)| now.0.saturating_sub(at.0));
                Ok(StoredCall {
                    status: CallStatus { info, ring_ms: 0, ..before.status },
                    open: None,
                    is_allowed: false,
                })
            }
            read => read,
        }
    }

    pub(super) fn status_of(&self, conversation: ConversationId, call: &OpenCall) -> CallStatus {
        let left_ms = call.rings_until.0.saturating_sub(self.core.shard_of(conversation).now().0);
        let ring_ms = if call.answer.is_some() { 0 } else { left_ms.min(self.timeouts().ring.as_millis() as u64) };
        let (seq, caller, keep_alive_ms) = (call.seq, call.caller.user, self.keep_alive_ms());
        CallStatus { conversation, seq, caller, info: call.info(), ring_ms, keep_alive_ms }
    }

    /// Reads as the system user, because a user may have hidden the message or cleared the conversation during the call.
    async fn read_ended(&self, conversation: ConversationId, seq: SeqId) -> Result<CallStatus, RequestError> {
        let query = HistoryQuery { conversation, from: seq, to: seq, limit: 1, newest_first: false };
        let message = history(&self.core, SYSTEM_USER, query).await?.records.pop();
        let call =
            message.and_then(|message| Some((message.head.sender, CallInfo::of(message.head.kind, &message.body)?)));
        let no_such_call = || RequestError::new(Code::BadRange, format!("there is no call {seq}"));
        let (caller, info) = call.filter(|(_, info)| !info.is_open()).ok_or_else(no_such_call)?;
        Ok(CallStatus { conversation, seq, caller, info, ring_ms: 0, keep_alive_ms: self.keep_alive_ms() })
    }
}
