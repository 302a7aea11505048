//! The open call of a 1:1 conversation. It exists from format level 11 on.
//!
//! Invariant: the row holds no signal and no network address.

use logstore::id::{ConnectionId, SeqId, TimeMs, UserId};
use skein_model::CallInfo;

use crate::codec::layout;
use crate::row::ConversationRow;

/// A call that is ringing or in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct OpenCall {
    /// The call's message.
    pub seq: SeqId,
    pub is_video: bool,
    /// The log time from which the call can no longer be answered.
    pub rings_until: TimeMs,
    pub caller: CallDevice,
    /// The device that answered, and when.
    pub answer: Option<(CallDevice, TimeMs)>,
}

layout!(OpenCall { seq, is_video, rings_until, caller, answer });

/// One of the two devices of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct CallDevice {
    pub user: UserId,
    /// The number that the device has chosen for this call.
    pub endpoint: u64,
    /// The connection that gets its signals, or 0.
    pub connection: ConnectionId,
    /// The log time of its latest keep-alive.
    pub heard_at: TimeMs,
}

layout!(CallDevice { user, endpoint, connection, heard_at });

impl OpenCall {
    /// The current state of the call's message.
    pub fn info(&self) -> CallInfo {
        CallInfo::new(if self.answer.is_some() { CallInfo::ANSWERED } else { CallInfo::RINGING }, self.is_video, 0)
    }

    /// The device with this user and endpoint, if it takes part.
    pub fn device(&self, user: UserId, endpoint: u64) -> Option<CallDevice> {
        self.device_of(user).filter(|device| device.endpoint == endpoint)
    }

    /// The user's device in this call. The callee has none while it rings.
    pub fn device_of(&self, user: UserId) -> Option<CallDevice> {
        [Some(self.caller), self.answer.map(|(callee, _)| callee)].into_iter().flatten().find(|one| one.user == user)
    }

    /// The time up to which both devices are known to have been there. `None` while the call rings.
    pub fn heard_at(&self) -> Option<TimeMs> {
        self.answer.map(|(callee, _)| callee.heard_at.min(self.caller.heard_at))
    }
}

impl ConversationRow {
    /// The conversation's open call.
    #[doc(hidden)]
    pub fn call(&self) -> Option<&OpenCall> {
        self.upkeep.as_ref()?.call.as_deref()
    }
}
