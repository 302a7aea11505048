//! Commands that start and change calls.
//!
//! Invariant: a command that is applied twice changes nothing the second time.

use logstore::RecordKind;
use logstore::id::{BodyHash, ClientMsgId, ConnectionId, ConversationId, SeqId, TimeMs, UserId};
use skein_model::CallInfo;

use crate::Send;
use crate::codec::{layout, layouts};

/// Appends a call's message, unless the conversation has an open call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct StartCall {
    pub conversation: ConversationId,
    pub caller: UserId,
    /// The message's idempotency key.
    pub request: ClientMsgId,
    /// See [`Send::checked_upto`].
    pub checked_upto: u64,
    pub endpoint: u64,
    pub connection: ConnectionId,
    pub is_video: bool,
    /// How long the call can be answered.
    pub ring_ms: u64,
}

layout!(StartCall { conversation, caller, request, checked_upto, endpoint, connection, is_video, ring_ms });

impl StartCall {
    /// The initial state of the call's message.
    pub fn info(&self) -> CallInfo {
        CallInfo::new(CallInfo::RINGING, self.is_video, 0)
    }

    /// The hash that distinguishes a retry from a different message with the same id.
    pub fn hash(&self) -> BodyHash {
        Send::hash_of(CallInfo::KIND, &self.info().to_body())
    }
}

/// Changes an open call. If its state changes, an edit of its message is appended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct ChangeCall {
    pub conversation: ConversationId,
    /// The call's message. If that call is not open, the command does nothing.
    pub seq: SeqId,
    /// The message's sender, and so the edit's.
    pub caller: UserId,
    /// The edit's id. The server generates it.
    pub request: ClientMsgId,
    pub change: CallChange,
}

layout!(ChangeCall { conversation, seq, caller, request, change });

impl ChangeCall {
    /// The edit's hash. It cannot cover the edit's body, which depends on the state.
    pub fn hash(&self) -> BodyHash {
        Send::hash_of(RecordKind::EDIT, &self.seq.0.to_le_bytes())
    }
}

/// The action of a [`ChangeCall`]. The proposer has checked that `user` is one of the conversation's two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum CallChange {
    /// Answers the call, if it is ringing.
    Answer { user: UserId, endpoint: u64, connection: ConnectionId },
    /// Records that one of the call's devices is still there. A `connection` of 0 keeps the earlier one.
    KeepAlive { user: UserId, endpoint: u64, connection: ConnectionId },
    /// Cancels, declines or hangs up. Without an `endpoint`, any of the user's devices may hang up. A silence of more
    /// than `silence_ms` does not count towards the call's length.
    End { user: UserId, endpoint: Option<u64>, silence_ms: u64 },
    /// Ends the call, if [`OpenCall::heard_at`](crate::state::OpenCall::heard_at) is still what the proposer saw.
    TimeOut { heard_at: Option<TimeMs> },
}

layouts! {
    CallChange, unknown "a known change of a call";
    since ELEVENTH {
        1 => CallChange::Answer { user, endpoint, connection };
        2 => CallChange::KeepAlive { user, endpoint, connection };
        3 => CallChange::End { user, endpoint, silence_ms };
        4 => CallChange::TimeOut { heard_at };
    }
}
