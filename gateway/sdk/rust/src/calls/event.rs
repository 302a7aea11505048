//! What the application learns about calls, and the queue in which it waits.
//!
//! Invariant: a call's events leave in order. A status that no signal follows is replaced by the next one, so a late
//! reader does not ring for a call that is over.

use std::collections::VecDeque;
use std::time::Duration;

use skein_ids::UserId;

use crate::{CallId, CallState};

/// Maximum number of a call's unread events. Further signals are not confirmed, so the other device repeats them.
const UNREAD_EVENTS_MAX: usize = 256;

/// An event of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallEvent {
    /// A call has begun or changed.
    Changed(CallStatus),
    /// A signal from the other device. Signals come once and in order, after the status that says the call is answered.
    Signal {
        /// The signal's call.
        call: CallId,
        /// The data that the other device passed to [`Calls::signal`](crate::Calls::signal).
        data: String,
    },
}

/// A call as this device knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallStatus {
    /// The position of the call's message.
    pub id: CallId,
    /// The user who started the call.
    pub caller: UserId,
    /// Whether the caller is this user, on any device.
    pub is_outgoing: bool,
    /// The call's state, which only rises.
    pub state: CallState,
    /// Whether the caller asked for video.
    pub video: bool,
    /// The time from the answer to the end, in the state [`CallState::Ended`].
    pub length: Duration,
    /// Whether this device has started or answered the call. An answered call without it is on another device.
    pub is_here: bool,
    /// Whether to ring: another user's call is ringing, and its time has not passed. It turns off without a connection
    /// too. If the conversation is muted, show the call without sound.
    pub should_ring: bool,
}

#[derive(Debug, Default)]
pub(super) struct EventQueue(VecDeque<CallEvent>);

impl EventQueue {
    pub fn push_status(&mut self, status: CallStatus) {
        match self.0.iter_mut().rfind(|event| event.call() == status.id) {
            Some(CallEvent::Changed(unread)) => *unread = status,
            _ => self.0.push_back(CallEvent::Changed(status)),
        }
    }

    pub fn push_signal(&mut self, call: CallId, data: String) {
        self.0.push_back(CallEvent::Signal { call, data });
    }

    pub fn has_room(&self, call: CallId) -> bool {
        self.0.iter().filter(|event| event.call() == call).count() < UNREAD_EVENTS_MAX
    }

    pub fn pop(&mut self) -> Option<CallEvent> {
        self.0.pop_front()
    }

    pub fn forget(&mut self, call: CallId) {
        self.0.retain(|event| event.call() != call);
    }
}

impl CallEvent {
    fn call(&self) -> CallId {
        match self {
            CallEvent::Changed(status) => status.id,
            CallEvent::Signal { call, .. } => *call,
        }
    }
}
