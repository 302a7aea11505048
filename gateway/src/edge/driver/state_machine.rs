//! The connection state machine, without I/O: which operations are allowed in each phase, and when timeouts end the
//! connection.
//!
//! ```text
//!           hello              drain             close
//!    New ───────────▶ Ready ───────────▶ Draining ─────────▶ Closed      (drain and close also from before)
//! ```
//!
//! Invariant: callers pass in the current time. Nothing here reads, writes, waits or reads a clock. Catch-up and live
//! delivery, which involve shards and other connections, are in [`crate::edge::connection::feed`].

use crate::auth::Claims;
use crate::backend::Caller;
use crate::backend::unknown_operation;
use std::time::{Duration, Instant};

use fanout::service::{account_deleted_error, is_account_deleted};
use fanout::{Code, Limits, RequestError};
use logstore::id::{ConnectionId, TimeMs};
use sequencer::Refusal;

use crate::wire::operation::{Operation, Who};

/// How long the client of a closing connection has to read its remaining output.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum interval between timeout checks, so that an expired token or a client that has stopped reading is noticed
/// promptly. The interval is reduced if the stall timeout is shorter.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// A connection's lifecycle phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionPhase {
    New,
    Ready,
    /// The client has sent `hello` without a token, and can only watch rooms.
    Guest,
    /// The session has ended, and the connection is about to close.
    SignedOut,
    Draining,
    Closed,
}

/// How a connection ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// Send this error to the client as the reason for closing, let the client read the remaining output, then close
    /// the connection.
    Tell(RequestError),
    /// Close the connection without sending an error frame, because the client is not reading.
    Silent(&'static str),
}

/// A connection's timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    handshake: Duration,
    idle: Duration,
    stalled: Duration,
}

impl Timeouts {
    /// Reads the timeouts from the limits table.
    pub fn new(limits: &Limits) -> Timeouts {
        Timeouts {
            handshake: Duration::from_secs(limits.handshake_seconds),
            idle: Duration::from_secs(limits.idle_seconds),
            stalled: Duration::from_secs(limits.stalled_seconds),
        }
    }

    /// The interval at which a client must send something: a third of the idle timeout.
    pub fn heartbeat(&self) -> Duration {
        self.idle / 3
    }
}

/// One connection's state.
#[derive(Debug)]
pub struct StateMachine {
    timing: Timeouts,
    phase: ConnectionPhase,
    caller: Caller,
    opened: Instant,
    /// When the last complete frame arrived. Bytes that never form a complete frame do not reset the idle timeout.
    heard: Option<Instant>,
    /// The time since which the client has read none of its queued output. `None` if the client is not stalled.
    stalled: Option<Instant>,
    closing: Option<Instant>,
    expires: Option<TimeMs>,
    /// Whether the session ended because the account was deleted.
    is_account_deleted: bool,
}

impl StateMachine {
    /// Creates the state of a newly opened connection.
    pub fn new(timing: Timeouts, connection: ConnectionId, now: Instant) -> StateMachine {
        StateMachine {
            timing,
            phase: ConnectionPhase::New,
            caller: Caller { connection, ..Caller::NOBODY },
            opened: now,
            heard: None,
            stalled: None,
            closing: None,
            expires: None,
            is_account_deleted: false,
        }
    }

    /// The connection's identity.
    pub fn caller(&self) -> Caller {
        self.caller
    }

    /// When the connection's token expires, or `None` before `hello`.
    pub fn token_expiry(&self) -> Option<TimeMs> {
        self.expires
    }

    /// Notes that a complete frame has arrived.
    pub fn frame_received(&mut self, now: Instant) {
        self.heard = Some(now);
    }

    /// Checks that the client may request this operation in the connection's current state.
    pub fn admit(&self, operation: Operation) -> Result<(), RequestError> {
        use Operation::{Hello, Ping, UnwatchGroup, WatchGroup};
        let who = operation.about().who;
        match self.phase {
            ConnectionPhase::Closed => Err(RequestError::new(Code::BadState, "the connection is closing")),
            ConnectionPhase::Draining if operation != Ping => Err(draining_error()),
            ConnectionPhase::Ready | ConnectionPhase::Guest | ConnectionPhase::SignedOut if operation == Hello => {
                Err(RequestError::new(Code::BadState, "hello was already sent on this connection"))
            }
            ConnectionPhase::New if who != Who::Anybody => Err(RequestError::new(
                Code::Unauthenticated,
                format!("{} requires authentication: send hello first", operation.name()),
            )),
            ConnectionPhase::Guest if who != Who::Anybody && !matches!(operation, WatchGroup | UnwatchGroup) => {
                let why = format!("{} requires an account: a guest can only watch", operation.name());
                Err(RequestError::new(Code::Unauthenticated, why))
            }
            _ if who == Who::Server => Err(RequestError::new(
                Code::UnknownOperation,
                "this operation is a push, which only the server can send",
            )),
            ConnectionPhase::SignedOut if who != Who::Anybody => {
                self.caller.role.check(operation)?;
                Err(self.session_ended_error())
            }
            _ => self.caller.role.check(operation),
        }
    }

    /// Like [`StateMachine::admit`], for an operation that only the core node may know. It needs a signed-in caller.
    pub fn admit_unknown(&self, number: u16) -> Result<(), RequestError> {
        match self.phase {
            ConnectionPhase::Ready => Ok(()),
            ConnectionPhase::Draining => Err(draining_error()),
            ConnectionPhase::SignedOut => Err(self.session_ended_error()),
            ConnectionPhase::New | ConnectionPhase::Guest | ConnectionPhase::Closed => Err(unknown_operation(number)),
        }
    }

    /// Handles an accepted `hello` or `token.renew`. If graceful shutdown began in the meantime, the connection keeps
    /// draining.
    pub fn greet(&mut self, claims: &Claims) {
        if self.phase == ConnectionPhase::New {
            self.phase = ConnectionPhase::Ready;
        }
        self.caller = Caller { connection: self.caller.connection, ..Caller::of(claims) };
        self.expires = Some(claims.expires);
    }

    /// Handles an accepted `hello` without a token.
    pub fn greet_guest(&mut self) {
        self.phase = ConnectionPhase::Guest;
    }

    /// Notes that the session has ended, so that no more requests start for the user.
    pub fn sign_out(&mut self, why: &RequestError) {
        if self.phase == ConnectionPhase::Ready {
            self.phase = ConnectionPhase::SignedOut;
            self.is_account_deleted = is_account_deleted(why);
        }
    }

    fn session_ended_error(&self) -> RequestError {
        if self.is_account_deleted { account_deleted_error() } else { Refusal::SessionOver.into() }
    }

    /// Starts draining: the client must reconnect, so no new requests start.
    pub fn drain(&mut self) {
        if self.phase != ConnectionPhase::Closed {
            self.phase = ConnectionPhase::Draining;
        }
    }

    /// Whether calling `drain` would start draining, that is, the connection is not already draining or closing.
    pub fn can_start_draining(&self) -> bool {
        matches!(self.phase, ConnectionPhase::New | ConnectionPhase::Ready | ConnectionPhase::Guest)
    }

    /// Starts closing. The connection ends as soon as the client has read the remaining output.
    pub fn close(&mut self, now: Instant) {
        self.phase = ConnectionPhase::Closed;
        self.closing.get_or_insert(now);
    }

    /// Whether the connection still accepts frames from the client.
    pub fn is_open(&self) -> bool {
        self.phase != ConnectionPhase::Closed
    }

    /// Records that the client has read some of its queued output. `left` is true if more output remains queued.
    pub fn progressed(&mut self, left: bool, now: Instant) {
        self.stalled = left.then_some(now);
    }

    /// Whether there is queued output that the client did not read immediately.
    pub fn is_stalled(&self) -> bool {
        self.stalled.is_some()
    }

    /// Notes that the client is not reading its queued output.
    pub fn blocked(&mut self, now: Instant) {
        self.stalled.get_or_insert(now);
    }

    /// When to call [`StateMachine::elapsed`] next.
    pub fn deadline(&self, now: Instant, time: TimeMs) -> Instant {
        let expiry = self.expires.map(|at| now + Duration::from_millis(at.0.saturating_sub(time.0)));
        let silence = self.idle_deadline();
        let stall = self.stalled.map(|since| since + self.timing.stalled);
        let farewell = self.closing.map(|since| since + CLOSE_TIMEOUT);
        let soonest = [expiry, Some(silence), stall, farewell].into_iter().flatten().min();
        let latest = now + CHECK_INTERVAL_MAX.min(self.timing.stalled);
        soonest.map_or(latest, |at| at.clamp(now, latest))
    }

    /// Checks the timeouts, and returns how the connection must end if one has expired.
    pub fn elapsed(&self, now: Instant, time: TimeMs) -> Option<End> {
        if let Some(since) = self.closing {
            return (now >= since + CLOSE_TIMEOUT).then_some(End::Silent("the client did not read the closing frame"));
        }
        if self.stalled.is_some_and(|since| now >= since + self.timing.stalled) {
            return Some(End::Silent("the client stopped reading"));
        }
        if self.expires.is_some_and(|at| time >= at) {
            return Some(End::Tell(RequestError::new(Code::Unauthenticated, "the token has expired")));
        }
        if now >= self.idle_deadline() {
            return Some(End::Tell(RequestError::new(Code::Timeout, "the connection was idle for too long")));
        }
        None
    }

    fn idle_deadline(&self) -> Instant {
        match self.heard {
            Some(at) => at + self.timing.idle,
            None => self.opened + self.timing.handshake,
        }
    }
}

pub(crate) fn draining_error() -> RequestError {
    RequestError::later(Code::Draining, "the server is closing this connection: reconnect", Duration::from_millis(500))
}

#[cfg(test)]
mod tests {
    use logstore::id::UserId;

    use super::*;
    use crate::auth::Role;

    const WALL_CLOCK_NOW: TimeMs = TimeMs(1_800_000_000_000);

    fn new_state_machine(now: Instant) -> StateMachine {
        StateMachine::new(Timeouts::new(&Limits::default()), ConnectionId(1), now)
    }

    fn claims(role: Role) -> Claims {
        let expires = TimeMs(WALL_CLOCK_NOW.0 + 3_600_000);
        Claims {
            user: UserId(7),
            name: "ada".into(),
            role,
            session: 0,
            sign_outs: 0,
            minted: 0,
            minter: 0,
            signed_in: TimeMs(0),
            expires,
        }
    }

    fn error_code(result: Result<(), RequestError>) -> Option<Code> {
        result.err().map(|fault| fault.code)
    }

    #[test]
    fn before_hello_only_sign_in_and_ping_are_admitted() {
        let machine = new_state_machine(Instant::now());
        use Operation::{BotLogin, ExternalLogin, Hello, Login, Ping, Refresh, Register};
        // The handlers of these two refuse every client; only gateways may call them.
        use Operation::{ExchangeServiceKey, WatchAsGuest};
        let open = [Hello, Ping, Register, Login, ExternalLogin, Refresh, BotLogin, ExchangeServiceKey, WatchAsGuest];
        for &operation in Operation::ALL {
            let expected = (!open.contains(&operation)).then_some(Code::Unauthenticated);
            assert_eq!(error_code(machine.admit(operation)), expected, "{}", operation.name());
        }
    }

    #[test]
    fn after_hello_a_user_may_call_any_operation_except_hello_server_pushes_and_admin_ones() {
        let mut machine = new_state_machine(Instant::now());
        machine.greet(&claims(Role::User));
        for &operation in Operation::ALL {
            let expected = match operation.about().who {
                _ if operation == Operation::Hello => Some(Code::BadState),
                Who::Server => Some(Code::UnknownOperation),
                Who::Admin => Some(Code::Forbidden),
                Who::Anybody | Who::User => None,
            };
            assert_eq!(error_code(machine.admit(operation)), expected, "{}", operation.name());
        }
    }

    #[test]
    fn a_guest_gains_only_watching() {
        let (stranger, mut guest) = (new_state_machine(Instant::now()), new_state_machine(Instant::now()));
        guest.greet_guest();
        let is_gained =
            |operation: &&Operation| guest.admit(**operation).is_ok() && stranger.admit(**operation).is_err();
        let gained: Vec<_> = Operation::ALL.iter().filter(is_gained).collect();
        assert_eq!(gained, [&Operation::WatchGroup, &Operation::UnwatchGroup]);
        assert!(guest.admit_unknown(60_000).is_err() && guest.admit(Operation::Hello).is_err());
    }

    #[test]
    fn an_administrator_may_do_everything_a_client_can_ask_for() {
        let mut machine = new_state_machine(Instant::now());
        machine.greet(&claims(Role::Admin));
        let refused = Operation::ALL.iter().filter(|o| machine.admit(**o).is_err());
        assert!(refused.into_iter().all(|o| *o == Operation::Hello || o.about().who == Who::Server));
    }

    #[test]
    fn a_silent_connection_ends_after_the_handshake_timeout() {
        let start = Instant::now();
        let machine = new_state_machine(start);
        let due = machine.deadline(start, WALL_CLOCK_NOW);
        assert_eq!(due, start + Duration::from_secs(10));
        assert_eq!(machine.elapsed(due - Duration::from_millis(1), WALL_CLOCK_NOW), None);
        assert!(matches!(machine.elapsed(due, WALL_CLOCK_NOW), Some(End::Tell(fault)) if fault.code == Code::Timeout));
    }

    #[test]
    fn every_frame_restarts_the_idle_timeout() {
        let start = Instant::now();
        let mut machine = new_state_machine(start);
        let heard = start + Duration::from_secs(9);
        machine.frame_received(heard);
        assert_eq!(machine.elapsed(heard + Duration::from_secs(89), WALL_CLOCK_NOW), None);
        assert!(machine.elapsed(heard + Duration::from_secs(90), WALL_CLOCK_NOW).is_some());
    }

    #[test]
    fn a_connection_closes_when_its_token_expires() {
        let start = Instant::now();
        let mut machine = new_state_machine(start);
        machine.frame_received(start);
        machine.greet(&claims(Role::User));
        assert_eq!(machine.elapsed(start, TimeMs(WALL_CLOCK_NOW.0 + 3_599_999)), None);
        let end = machine.elapsed(start, TimeMs(WALL_CLOCK_NOW.0 + 3_600_000));
        assert!(matches!(end, Some(End::Tell(fault)) if fault.code == Code::Unauthenticated));
        assert_eq!(machine.deadline(start, TimeMs(WALL_CLOCK_NOW.0 + 3_599_000)), start + Duration::from_secs(1));
    }

    #[test]
    fn a_client_that_reads_nothing_for_a_minute_is_disconnected() {
        let start = Instant::now();
        let mut machine = new_state_machine(start);
        machine.frame_received(start);
        machine.blocked(start);
        machine.blocked(start + Duration::from_secs(30));
        machine.frame_received(start + Duration::from_secs(55));
        assert_eq!(machine.elapsed(start + Duration::from_secs(59), WALL_CLOCK_NOW), None);
        assert!(matches!(machine.elapsed(start + Duration::from_secs(60), WALL_CLOCK_NOW), Some(End::Silent(_))));
        machine.progressed(true, start + Duration::from_secs(59));
        assert_eq!(machine.elapsed(start + Duration::from_secs(60), WALL_CLOCK_NOW), None);
        machine.progressed(false, start + Duration::from_secs(60));
        assert_eq!(machine.elapsed(start + Duration::from_secs(125), WALL_CLOCK_NOW), None);
    }

    #[test]
    fn a_short_stall_timeout_shortens_the_check_interval() {
        let start = Instant::now();
        let looks = |stalled_seconds| {
            let limits = Limits { stalled_seconds, ..Limits::default() };
            let mut machine = StateMachine::new(Timeouts::new(&limits), ConnectionId(1), start);
            machine.frame_received(start);
            machine.deadline(start, WALL_CLOCK_NOW) - start
        };
        assert_eq!([2, 600].map(looks), [Duration::from_secs(2), CHECK_INTERVAL_MAX]);
    }

    #[test]
    fn a_draining_connection_starts_no_new_requests() {
        let mut machine = new_state_machine(Instant::now());
        machine.greet(&claims(Role::User));
        machine.drain();
        assert_eq!(error_code(machine.admit(Operation::Send)), Some(Code::Draining));
        assert_eq!(error_code(machine.admit(Operation::Ping)), None);
    }

    #[test]
    fn a_connection_that_completes_hello_during_a_drain_starts_no_requests() {
        let mut machine = new_state_machine(Instant::now());
        machine.drain();
        machine.greet(&claims(Role::User));
        assert_eq!(error_code(machine.admit(Operation::Send)), Some(Code::Draining));
    }

    #[test]
    fn a_closing_connection_gets_time_to_read_the_close_reason() {
        let start = Instant::now();
        let mut machine = new_state_machine(start);
        machine.close(start);
        assert!(!machine.is_open());
        assert_eq!(machine.elapsed(start + Duration::from_secs(4), WALL_CLOCK_NOW), None);
        assert!(matches!(machine.elapsed(start + CLOSE_TIMEOUT, WALL_CLOCK_NOW), Some(End::Silent(_))));
    }
}
