//! Calls in the state machine.

use logstore::id::{ConnectionId, ConversationId, SeqId, TimeMs, UserId};
use skein_model::CallInfo;
use skein_state::state::{EditBody, OpenCall, OpenCalls};
use skein_state::{CallChange, ChangeCall, Command, Effect, Level, Outcome, Refusal, StartCall};

use super::log::{Log, START_MS, id_at, refused};

const ANN: UserId = UserId(1);
const BEN: UserId = UserId(2);
const RING_MS: u64 = 60_000;
const SILENCE_MS: u64 = 90_000;

/// A log in which Ann can write to each of `peers`.
fn log_with(level: Level, peers: impl Iterator<Item = UserId>) -> Log {
    let mut log = Log::new();
    log.upgrade(level);
    let grant = |peer, home_of| {
        let conversation = ConversationId::direct(ANN, peer);
        Effect::GrantDirect { conversation, home_of, low_may_send: true, high_may_send: true, exists: true }
    };
    let effects = peers.flat_map(|peer| [grant(peer, ANN), grant(peer, peer)]).collect();
    log.one(Command::Effects { from: logstore::id::ShardId(9), incarnation: 1, first: 1, effects });
    log
}

fn start(caller: UserId, callee: UserId, id: u64) -> Command {
    Command::StartCall(Box::new(StartCall {
        conversation: ConversationId::direct(caller, callee),
        caller,
        request: id_at(START_MS, id),
        checked_upto: 0,
        endpoint: 1,
        connection: ConnectionId(1),
        is_video: false,
        ring_ms: RING_MS,
    }))
}

fn answer(endpoint: u64) -> CallChange {
    CallChange::Answer { user: BEN, endpoint, connection: ConnectionId(endpoint) }
}

fn end(user: UserId, endpoint: Option<u64>) -> CallChange {
    CallChange::End { user, endpoint, silence_ms: SILENCE_MS }
}

/// Ann's call to Ben.
struct Call(Log);

impl Call {
    fn ringing() -> Call {
        let mut log = log_with(Level::ELEVENTH, [BEN].into_iter());
        assert_eq!(log.stored(start(ANN, BEN, 1)).seq, SeqId(1));
        Call(log)
    }

    fn answered() -> Call {
        let mut call = Call::ringing();
        assert_eq!(call.after(0, answer(7)), Ok(Some((CallInfo::ANSWERED, 0))));
        call
    }

    /// Applies a change `ms` later. Returns the state and length in the edit that it appends.
    fn after(&mut self, ms: u64, change: CallChange) -> Result<Option<(u32, u64)>, Refusal> {
        let (log, conversation) = (&mut self.0, ConversationId::direct(ANN, BEN));
        log.now += ms;
        let request = id_at(log.now, 100 + log.entries.len() as u64);
        let command = ChangeCall { conversation, seq: SeqId(1), caller: ANN, request, change };
        let applied = log.apply(&[Command::ChangeCall(Box::new(command))]);
        assert_eq!(log.replayed().digest(), log.state.digest());
        assert_eq!(self.0.state.open_calls().count(), usize::from(self.open().is_some()));
        if let Outcome::Refused(refusal) = applied.outcomes[0] {
            return Err(refusal);
        }
        Ok(applied.records.first().map(|record| {
            let edit = EditBody::decode(record.made_body.as_ref().unwrap()).unwrap();
            let info = CallInfo::of(edit.kind, edit.content).unwrap();
            (info.state, info.length_ms)
        }))
    }

    fn open(&self) -> Option<OpenCall> {
        self.0.state.conversation(ConversationId::direct(ANN, BEN))?.call().copied()
    }
}

#[test]
fn the_first_answer_wins_and_only_the_calls_devices_hang_up() {
    let mut call = Call::answered();
    assert_eq!(call.after(1, answer(8)), Ok(None));
    assert_eq!(call.open().unwrap().device_of(BEN).unwrap().endpoint, 7);
    assert_eq!(call.after(1, end(BEN, Some(8))), Err(Refusal::NotAllowed));
    assert_eq!(call.after(1, CallChange::TimeOut { heard_at: None }), Ok(None), "the ring's timeout lost the race");
    assert_eq!(call.after(4997, end(BEN, Some(7))), Ok(Some((CallInfo::ENDED, 5000))));
    assert_eq!([call.after(1, end(ANN, None)), call.after(1, answer(8))], [Ok(None); 2]);
}

#[test]
fn a_ring_ends_as_missed_or_declined() {
    for (ms, change, state) in [
        (0, end(ANN, Some(9)), CallInfo::MISSED),
        (0, end(BEN, Some(0)), CallInfo::DECLINED),
        (0, CallChange::TimeOut { heard_at: None }, CallInfo::MISSED),
        (RING_MS, answer(7), CallInfo::MISSED),
    ] {
        assert_eq!(Call::ringing().after(ms, change), Ok(Some((state, 0))), "{change:?}");
    }
}

#[test]
fn a_silence_does_not_count_towards_the_length() {
    let keep_alive = |user, endpoint| CallChange::KeepAlive { user, endpoint, connection: ConnectionId(0) };
    let heard_at = |ms| CallChange::TimeOut { heard_at: Some(TimeMs(START_MS + ms)) };
    for ending in [heard_at(10_000), end(ANN, None)] {
        let mut call = Call::answered();
        for (ms, change) in [(10_000, keep_alive(BEN, 7)), (5000, keep_alive(ANN, 1)), (5000, keep_alive(BEN, 8))] {
            assert_eq!(call.after(ms, change), Ok(None));
        }
        assert_eq!(call.open().unwrap().device_of(BEN).unwrap().connection, ConnectionId(7));
        assert_eq!(call.after(0, heard_at(0)), Ok(None), "a keep-alive has overtaken this timeout");
        assert_eq!(call.after(3_600_000, ending), Ok(Some((CallInfo::ENDED, 10_000))));
    }
}

#[test]
fn a_conversation_has_one_call_and_a_retry_finds_it() {
    let Call(mut log) = Call::ringing();
    assert!(log.stored(start(ANN, BEN, 1)).duplicate);
    assert_eq!([log.one(start(BEN, ANN, 2)), log.one(start(ANN, BEN, 3))], [Outcome::Done, Outcome::Done]);
}

#[test]
fn calls_need_level_11_and_are_limited_per_shard() {
    let peers = || (2..).map(UserId).take(OpenCalls::MAX + 1);
    assert_eq!(log_with(Level::TENTH, peers().take(1)).one(start(ANN, BEN, 1)), refused(Refusal::NeedsUpgrade));
    let mut log = log_with(Level::ELEVENTH, peers());
    let mut outcomes = log.apply(&Vec::from_iter(peers().map(|peer| start(ANN, peer, peer.0)))).outcomes;
    assert_eq!(
        (outcomes.pop(), log.state.open_calls().count()),
        (Some(refused(Refusal::LimitReached)), OpenCalls::MAX)
    );
}
