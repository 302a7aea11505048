//! One call that the device knows of: its status, and the request that it needs next. No I/O.
//!
//! Invariants:
//!
//! - The state only rises, `is_here` never turns off, and a ring that has stopped does not start again.
//! - A call has at most one request in flight, and none once it is over.

use std::time::Duration;

use skein_ids::UserId;
use skein_model::Code;

use super::channel::Channel;
use super::event::EventQueue;
use crate::{Call, CallId, CallSignal, CallState, CallStatus, Error};

/// The server repeats a ring every two seconds. After this long without one, the call is read.
const RING_SILENCE_MS: u64 = 5000;
/// The pause after a failed request, unless the server names one.
const RETRY_AFTER_MS: u64 = 1000;
/// The shortest interval between keep-alives, whatever the server asks for.
const KEEP_ALIVE_MS_MIN: u64 = 100;

/// A request that the application has not asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Get,
    Signal(CallSignal),
    End,
}

#[derive(Debug)]
pub(super) struct KnownCall {
    pub status: CallStatus,
    pub channel: Channel,
    /// The status that the application was told last.
    reported: Option<CallStatus>,
    /// Whether the status comes from the server. Until then it is not reported.
    is_described: bool,
    /// Whether the application has hung up. The call is then never kept alive again.
    pub is_leaving: bool,
    pub heard_at_ms: u64,
    ring_ends_ms: u64,
    keep_alive_ms: u64,
    /// When to read a call whose ring has gone silent.
    read_at_ms: Option<u64>,
    /// Set until a read is sent, because the reply to an earlier request may be too old.
    needs_read: bool,
    is_in_flight: bool,
    paused_until_ms: u64,
}

impl KnownCall {
    /// Creates a call in its first state, which [`KnownCall::update`] then raises.
    pub fn new(call: &Call, user: UserId, now_ms: u64) -> KnownCall {
        let is_outgoing = call.caller == user;
        let status = CallStatus {
            id: call.id,
            caller: call.caller,
            is_outgoing,
            state: CallState::Ringing,
            video: call.video,
            length: Duration::ZERO,
            is_here: false,
            should_ring: !is_outgoing,
        };
        KnownCall {
            status,
            channel: Channel::default(),
            reported: None,
            is_described: false,
            is_leaving: false,
            heard_at_ms: now_ms,
            ring_ends_ms: now_ms.saturating_add(call.ring.as_millis() as u64),
            keep_alive_ms: KEEP_ALIVE_MS_MIN,
            read_at_ms: None,
            needs_read: false,
            is_in_flight: false,
            paused_until_ms: 0,
        }
    }

    pub fn update(&mut self, call: &Call, now_ms: u64) {
        self.status.is_here |= call.is_here;
        (self.heard_at_ms, self.is_described) = (now_ms, true);
        if call.state < self.status.state {
            return;
        }
        self.status.length = call.length;
        self.keep_alive_ms = (call.keep_alive.as_millis() as u64).max(KEEP_ALIVE_MS_MIN);
        self.ring_ends_ms = self.ring_ends_ms.min(now_ms.saturating_add(call.ring.as_millis() as u64));
        self.read_at_ms = (call.state == CallState::Ringing).then_some(now_ms + RING_SILENCE_MS);
        self.advance(call.state);
        self.expire_ring(now_ms);
    }

    /// Raises the state of an open call.
    pub fn advance(&mut self, state: CallState) {
        if self.status.state.is_open() && state > self.status.state {
            (self.status.state, self.status.should_ring) = (state, false);
        }
        if !self.status.state.is_open() {
            self.channel = Channel::default();
        }
    }

    /// Queues the status, if it has changed.
    pub fn report(&mut self, events: &mut EventQueue) {
        if self.is_described && self.reported.replace(self.status) != Some(self.status) {
            events.push_status(self.status);
        }
    }

    pub fn expire_ring(&mut self, now_ms: u64) {
        self.status.should_ring &= now_ms < self.ring_ends_ms;
    }

    pub fn ring_ends_ms(&self) -> Option<u64> {
        self.status.should_ring.then_some(self.ring_ends_ms)
    }

    /// Whether this device is one of the two of an open call.
    pub fn is_active(&self) -> bool {
        self.status.is_here && self.status.state.is_open()
    }

    pub fn read_soon(&mut self) {
        self.needs_read = true;
    }

    /// Forgets the request of the previous connection, and makes a new one due.
    pub fn reconnected(&mut self) {
        (self.is_in_flight, self.paused_until_ms) = (false, 0);
        self.channel.start_over();
        self.read_soon();
    }

    pub fn request_due_ms(&self) -> Option<u64> {
        let signal_due_ms = self.status.is_here.then(|| self.channel.due_ms(self.is_answered()));
        let due_ms = signal_due_ms.into_iter().chain(self.read_due_ms()).min()?;
        (self.status.state.is_open() && !self.is_in_flight).then_some(due_ms.max(self.paused_until_ms))
    }

    pub fn take_request(&mut self, now_ms: u64) -> Option<(CallId, Request)> {
        self.request_due_ms().filter(|&due_ms| due_ms <= now_ms)?;
        self.is_in_flight = true;
        let id = self.status.id;
        let request = if self.is_leaving && self.status.is_here {
            Request::End
        } else if self.read_due_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            // The reply can be older than what is known, and must not cause a loop of reads.
            (self.needs_read, self.read_at_ms) = (false, Some(now_ms + RETRY_AFTER_MS));
            Request::Get
        } else {
            Request::Signal(self.channel.take(id, self.is_answered(), self.keep_alive_ms, now_ms))
        };
        Some((id, request))
    }

    /// Handles the outcome of the request from [`KnownCall::take_request`].
    pub fn finish_request(&mut self, outcome: &Result<Call, Error>, now_ms: u64) {
        self.is_in_flight = false;
        match outcome {
            Ok(call) => {
                self.channel.accepted(now_ms);
                self.update(call, now_ms);
            }
            Err(error) if means_call_is_removed(error) => self.advance(CallState::Removed),
            Err(error) => {
                self.paused_until_ms = now_ms.saturating_add(retry_after_ms(error));
                self.channel.start_over();
                if error.code() == Some(Code::NotAllowed) {
                    self.read_soon();
                }
            }
        }
    }

    fn read_due_ms(&self) -> Option<u64> {
        if self.needs_read { Some(0) } else { self.read_at_ms }
    }

    fn is_answered(&self) -> bool {
        self.status.state == CallState::Answered
    }
}

pub(super) fn means_call_is_removed(error: &Error) -> bool {
    matches!(error.code(), Some(Code::BadRange | Code::NoSuchConversation))
}

fn retry_after_ms(error: &Error) -> u64 {
    match error {
        Error::Refused(refusal) if !refusal.retry_after.is_zero() => refusal.retry_after.as_millis() as u64,
        _ => RETRY_AFTER_MS,
    }
}
