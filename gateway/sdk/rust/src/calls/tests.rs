use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::Code;

use super::channel::QUEUED_SIGNALS_MAX;
use super::known::Request;
use super::tracker::Tracker;
use crate::{Call, CallEvent, CallId, CallPush, CallSignal, CallState, Error, Refusal};

const CALLER: UserId = UserId(1);
const CALLEE: UserId = UserId(2);

fn id() -> CallId {
    (ConversationId::group(1), SeqId(7))
}

fn call(state: CallState, is_here: bool) -> Call {
    let (ring, keep_alive) = (Duration::from_secs(60), Duration::from_secs(20));
    Call { id: id(), caller: CALLER, state, video: false, length: Duration::ZERO, ring, keep_alive, is_here }
}

fn push(state: CallState) -> CallPush {
    CallPush::Call(call(state, false))
}

fn device(user: UserId) -> Tracker {
    let mut tracker = Tracker::default();
    tracker.user = user;
    tracker.connected(Bytes::from_static(b"history"));
    tracker
}

/// Takes the events, as the state, `is_here` and `should_ring` of each.
fn statuses(tracker: &mut Tracker) -> Vec<(CallState, bool, bool)> {
    let describe = |event| match event {
        CallEvent::Changed(status) => (status.state, status.is_here, status.should_ring),
        other => panic!("{other:?}"),
    };
    std::iter::from_fn(|| tracker.take_event()).map(describe).collect()
}

fn request(tracker: &mut Tracker, now_ms: u64) -> Option<Request> {
    tracker.take_request(now_ms).map(|(_, request)| request)
}

fn keep_alive() -> Option<Request> {
    Some(Request::Signal(CallSignal::new(id(), 0, 0, String::new())))
}

#[test]
fn a_call_rings_once_and_a_late_push_rings_only_after_a_restore() {
    let mut bob = device(CALLEE);
    for expected in [vec![(CallState::Ringing, false, true)], vec![]] {
        bob.pushed(push(CallState::Ringing), 0);
        assert_eq!(statuses(&mut bob), expected);
    }
    for state in [CallState::Answered, CallState::Ended, CallState::Ringing, CallState::Answered] {
        bob.pushed(push(state), 1);
    }
    assert_eq!(statuses(&mut bob), [(CallState::Ended, false, false)]);
    assert_eq!(bob.next_request_ms(), None);

    bob.connected(Bytes::from_static(b"restored"));
    bob.pushed(push(CallState::Ringing), 2);
    assert_eq!(statuses(&mut bob), [(CallState::Ringing, false, true)]);
}

#[test]
fn a_silent_ring_is_read_and_stops_on_time_without_a_reply() {
    let mut bob = device(CALLEE);
    bob.pushed(push(CallState::Ringing), 0);
    bob.pushed(push(CallState::Ringing), 2000);
    assert_eq!([6999, 7000, 9000].map(|now_ms| request(&mut bob, now_ms)), [None, Some(Request::Get), None]);
    assert_eq!(bob.next_ring_end_ms(), Some(60_000));
    bob.expire_rings(60_000);
    assert_eq!(statuses(&mut bob), [(CallState::Ringing, false, false)]);
    bob.finish_request(id(), &Err(Refusal::local(Code::BadRange, String::new()).into()), 61_000);
    assert_eq!(statuses(&mut bob), [(CallState::Removed, false, false)]);
}

#[test]
fn a_push_that_overtakes_the_reply_does_not_give_the_call_to_another_device() {
    let mut bob = device(CALLEE);
    bob.begin_join(id().0);
    bob.pushed(push(CallState::Answered), 0);
    assert_eq!((statuses(&mut bob), request(&mut bob, 0)), (vec![], Some(Request::Get)));
    bob.finish_request(id(), &Ok(call(CallState::Answered, true)), 1);
    assert_eq!(statuses(&mut bob), [(CallState::Answered, true, false)]);
}

#[test]
fn a_call_is_kept_alive_until_the_application_hangs_up() {
    let (mut alice, answered) = (device(CALLER), Ok(call(CallState::Answered, true)));
    alice.update(answered.as_ref().unwrap(), 0);
    assert_eq!(request(&mut alice, 0), keep_alive());
    alice.finish_request(id(), &answered, 10);
    assert_eq!([19_999, 20_000].map(|now_ms| request(&mut alice, now_ms)), [None, keep_alive()]);

    alice.connected(Bytes::from_static(b"history"));
    for expected in [Some(Request::Get), keep_alive()] {
        assert_eq!(request(&mut alice, 21_000), expected);
        alice.finish_request(id(), &answered, 21_000);
    }
    alice.leave(id());
    assert_eq!(request(&mut alice, 41_000), Some(Request::End));
}

#[test]
fn signals_are_bounded_and_wait_for_the_answer() {
    let mut alice = device(CALLER);
    let refusal = |alice: &mut Tracker, bytes| alice.queue_signal(id(), "x".repeat(bytes)).err()?.code();
    assert_eq!(refusal(&mut alice, 1), Some(Code::NotAllowed));
    alice.update(&call(CallState::Ringing, true), 0);
    let refusals = [0, 32_769, 32_768].map(|bytes| refusal(&mut alice, bytes));
    assert_eq!(refusals, [Some(Code::BadField), Some(Code::TooLong), None]);
    (1..QUEUED_SIGNALS_MAX).for_each(|_| assert_eq!(refusal(&mut alice, 1), None));
    assert_eq!(refusal(&mut alice, 1), Some(Code::LimitReached));
    assert_eq!(request(&mut alice, 0), keep_alive());
}

#[test]
fn unread_signals_are_bounded_and_the_rest_is_taken_when_it_is_repeated() {
    let mut bob = device(CALLEE);
    bob.update(&call(CallState::Answered, true), 0);
    let mut counts = Vec::new();
    for _ in 0..2 {
        (1..=300).for_each(|number| bob.pushed(CallPush::Signal(CallSignal::new(id(), number, 0, "x".into())), 0));
        counts.push(std::iter::from_fn(|| bob.take_event()).count());
    }
    assert_eq!(counts, [256, 45], "the first event is the status");
}

/// The frames that a link has yet to deliver to a device.
enum Arrival {
    Push(CallPush),
    Outcome(Result<Call, Error>),
}

/// Two devices of an answered call, and a link that loses, repeats and reorders pushes, fails requests and reconnects.
struct Simulation {
    devices: [Tracker; 2],
    arrivals: [Vec<(u64, Arrival)>; 2],
    chance: StdRng,
}

impl Simulation {
    fn step(&mut self, side: usize, now_ms: u64) {
        if self.chance.random_bool(0.002) {
            self.arrivals[side].clear();
            self.devices[side].connected(Bytes::from_static(b"history"));
        }
        for (_, arrival) in self.arrivals[side].extract_if(.., |(at_ms, _)| *at_ms <= now_ms) {
            match arrival {
                Arrival::Push(push) => self.devices[side].pushed(push, now_ms),
                Arrival::Outcome(outcome) => self.devices[side].finish_request(id(), &outcome, now_ms),
            }
        }
        if let Some(request) = request(&mut self.devices[side], now_ms) {
            self.serve(side, request, now_ms);
        }
    }

    fn serve(&mut self, side: usize, request: Request, now_ms: u64) {
        if let Request::Signal(signal) = request {
            for _ in 0..[0, 1, 1, 1, 2][self.chance.random_range(0..5)] {
                self.send(1 - side, Arrival::Push(CallPush::Signal(signal.clone())), now_ms);
            }
        }
        if self.chance.random_bool(0.05) {
            self.send(side, Arrival::Push(push(CallState::Ringing)), now_ms);
        }
        let timeout = Error::Timeout { after: Duration::ZERO };
        let outcome = if self.chance.random_bool(0.1) { Err(timeout) } else { Ok(call(CallState::Answered, true)) };
        self.send(side, Arrival::Outcome(outcome), now_ms);
    }

    fn send(&mut self, side: usize, arrival: Arrival, now_ms: u64) {
        self.arrivals[side].push((now_ms + self.chance.random_range(0..200), arrival));
    }
}

#[test]
fn signals_arrive_once_and_in_order_over_a_link_that_loses_repeats_and_reorders() {
    let sent = [0, 1].map(|side| Vec::from_iter((0..30).map(|number| format!("{side}:{number}"))));
    for seed in 0..20 {
        let (devices, chance) = ([CALLER, CALLEE].map(device), StdRng::seed_from_u64(seed));
        let mut simulation = Simulation { devices, arrivals: Default::default(), chance };
        // The caller misses the push of the answer.
        for (side, state) in [CallState::Ringing, CallState::Answered].into_iter().enumerate() {
            simulation.devices[side].update(&call(state, true), 0);
            sent[side].iter().for_each(|data| simulation.devices[side].queue_signal(id(), data.clone()).unwrap());
        }
        let (mut taken, mut states) = ([Vec::new(), Vec::new()], [CallState::Ringing; 2]);
        for (now_ms, side) in (0..120_000).step_by(25).zip([0, 1].into_iter().cycle()) {
            simulation.step(side, now_ms);
            while let Some(event) = simulation.devices[side].take_event() {
                match event {
                    CallEvent::Changed(status) => states[side] = status.state,
                    CallEvent::Signal { data, .. } => taken[1 - side].push(data),
                }
                assert!(taken[1 - side].is_empty() || states[side] == CallState::Answered, "seed {seed}");
            }
        }
        assert_eq!(taken, sent, "seed {seed}");
    }
}
