//! Turns the pushes and replies about a device's calls into events and requests. No I/O.
//!
//! Invariants:
//!
//! - Each change of a call's status is reported once.
//! - A push does not say which devices take part. While this device's own start or answer has no outcome, a push about
//!   an open call therefore only causes a read, and the call is never reported as another device's by mistake.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skein_ids::{ConversationId, UserId};
use skein_model::Code;

use super::event::EventQueue;
use super::known::{KnownCall, Request};
use crate::{Call, CallEvent, CallId, CallPush, CallSignal, CallState, CallStatus, Error, Refusal};

/// Maximum number of known calls. Those that are over are kept, so that a late push does not ring.
const KNOWN_CALLS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Tracker {
    pub user: UserId,
    calls: BTreeMap<CallId, KnownCall>,
    /// The conversations in which a start or an answer of this device may yet take effect.
    joining: BTreeSet<ConversationId>,
    events: EventQueue,
    history: Bytes,
}

impl Tracker {
    /// Notes a new connection, on which the server has the history id `history`.
    pub fn connected(&mut self, history: Bytes) {
        // After a restore, a new call can have the position of a known one.
        if !self.history.is_empty() && self.history != history {
            let ended = Vec::from_iter(self.calls.extract_if(.., |_, known| !known.status.state.is_open()));
            ended.into_iter().for_each(|(id, _)| self.events.forget(id));
        }
        self.history = history;
        self.calls.values_mut().for_each(KnownCall::reconnected);
    }

    pub fn pushed(&mut self, push: CallPush, now_ms: u64) {
        match push {
            CallPush::Signal(signal) => self.receive(signal, now_ms),
            CallPush::Call(call) if self.may_have_joined(&call) => self.find_or_add(&call, now_ms).read_soon(),
            CallPush::Call(call) => _ = self.update(&call, now_ms),
        }
    }

    /// Applies a call from the server, and returns the resulting status.
    pub fn update(&mut self, call: &Call, now_ms: u64) -> CallStatus {
        let known = self.find_or_add(call, now_ms);
        known.update(call, now_ms);
        let status = known.status;
        self.change(call.id, |_| {});
        status
    }

    /// Notes that the device is about to start or answer a call.
    pub fn begin_join(&mut self, conversation: ConversationId) {
        self.joining.insert(conversation);
    }

    /// Notes that the server has accepted or refused the start or the answer.
    pub fn finish_join(&mut self, conversation: ConversationId) {
        self.joining.remove(&conversation);
    }

    /// Notes that the application has ended a call. If its own request fails, one replaces the next keep-alive.
    pub fn leave(&mut self, id: CallId) {
        let is_joining = self.joining.contains(&id.0);
        self.change(id, |known| {
            known.is_leaving = known.status.is_here || is_joining;
            known.status.should_ring = false;
        });
    }

    pub fn removed(&mut self, id: CallId) {
        self.change(id, |known| known.advance(CallState::Removed));
    }

    pub fn queue_signal(&mut self, id: CallId, data: String) -> Result<(), Refusal> {
        let not_in_call = || Refusal::local(Code::NotAllowed, "the call is over, or is not on this device".into());
        self.calls.get_mut(&id).filter(|known| known.is_active()).ok_or_else(not_in_call)?.channel.queue(data)
    }

    /// Returns a request that is due. Its outcome goes to [`Tracker::finish_request`], unless the connection ends.
    pub fn take_request(&mut self, now_ms: u64) -> Option<(CallId, Request)> {
        self.calls.values_mut().find_map(|known| known.take_request(now_ms))
    }

    pub fn finish_request(&mut self, id: CallId, outcome: &Result<Call, Error>, now_ms: u64) {
        self.change(id, |known| known.finish_request(outcome, now_ms));
    }

    pub fn next_request_ms(&self) -> Option<u64> {
        self.calls.values().filter_map(KnownCall::request_due_ms).min()
    }

    /// Stops the rings whose time has passed.
    pub fn expire_rings(&mut self, now_ms: u64) {
        for known in self.calls.values_mut() {
            known.expire_ring(now_ms);
            known.report(&mut self.events);
        }
    }

    pub fn next_ring_end_ms(&self) -> Option<u64> {
        self.calls.values().filter_map(KnownCall::ring_ends_ms).min()
    }

    pub fn take_event(&mut self) -> Option<CallEvent> {
        self.events.pop()
    }

    fn receive(&mut self, signal: CallSignal, now_ms: u64) {
        let id = signal.id;
        let Some(known) = self.calls.get_mut(&id).filter(|known| known.is_active()) else { return };
        // The server relays data only after the answer, whose push may be lost.
        if signal.number != 0 {
            known.advance(CallState::Answered);
            known.report(&mut self.events);
        }
        if let Some(data) = known.channel.receive(signal, self.events.has_room(id), now_ms) {
            self.events.push_signal(id, data);
        }
    }

    fn may_have_joined(&self, call: &Call) -> bool {
        let is_known_here = self.calls.get(&call.id).is_some_and(|known| known.status.is_here);
        call.state.is_open() && self.joining.contains(&call.id.0) && !is_known_here
    }

    fn change(&mut self, id: CallId, change: impl FnOnce(&mut KnownCall)) {
        if let Some(known) = self.calls.get_mut(&id) {
            change(known);
            known.report(&mut self.events);
        }
    }

    fn find_or_add(&mut self, call: &Call, now_ms: u64) -> &mut KnownCall {
        if self.calls.len() >= KNOWN_CALLS_MAX && !self.calls.contains_key(&call.id) {
            self.forget_oldest();
        }
        self.calls.entry(call.id).or_insert_with(|| KnownCall::new(call, self.user, now_ms))
    }

    /// Prefers a call that is over, and never forgets one that this device is in.
    fn forget_oldest(&mut self) {
        let others = self.calls.values().filter(|known| !known.is_active());
        let oldest = others.min_by_key(|known| (known.status.state.is_open(), known.heard_at_ms));
        if let Some(id) = oldest.map(|known| known.status.id) {
            self.calls.remove(&id);
            self.events.forget(id);
        }
    }
}
