//! A connection's I/O task: reads, responds and writes as the connection's state machine decides.
//!
//! The task is a single loop that waits for the next `ConnectionEvent` and handles it.
//!
//! Invariants:
//!
//! - Queued output is written before more input is read.
//! - No frames are processed while the client has too many requests in flight or too much unread output, or while a
//!   `hello` or `token.renew` is unanswered.
//! - A request that exceeds the client's rate limit is delayed, and nothing more is read from the socket until that
//!   request has started.
//! - A user's connection without live delivery hears nothing of a sign-out, so its frames wait for a session check unless
//!   the last one was recent.
//! - An idle connection keeps no large buffer.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use fanout::{Code, RequestError};
use futures::future::BoxFuture;
use logstore::id::UserId;
use skein_protocol::limits::{ANSWER_WITHIN, UNANSWERED_BYTES_MAX};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant as TokioInstant, Sleep};

use super::before_hello::LargeFrameBuffering;
use super::pacing::{ClientStream, Pacer};
use super::read_buffers::ReadBuffers;
use super::renewal::TokenRenewalRequest;
use super::send_round::SendRound;
use super::state_machine::{End, StateMachine, Timeouts};
use super::write_coalescing::WriteCoalescer;
use super::{before_hello, freeze, hello, request};
use crate::auth::Claims;
use crate::edge::abuse::LargeFramePermit;
use crate::edge::connection::{Connection, IDLE_BUFFER_BYTES_MAX};
use crate::edge::session::{Gateway, count_admin_refusal};
use crate::wire::frame::{self, Frame, Header};
use crate::wire::operation::{Operation, Who};

/// How long the server keeps reading from a socket that it is closing. `LINGER_BYTES_MAX` limits how many bytes it
/// reads. Closing with unread data would cause a TCP reset, which could make the client lose the last frames sent to
/// it.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: usize = 1 << 20;
/// How far a connection looks for the end of its input after a [`freeze`].
const READ_AHEAD_BYTES_MAX: usize = 128 << 10;
/// How long reading pauses after a refused password guess, so that a client that ignores the retry delay costs little.
const REFUSAL_PAUSE: Duration = Duration::from_millis(20);
/// The longest that a delayed request waits before its rate limit is checked again, because the limit may be raised.
const RATE_LIMIT_RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a connection without live delivery may start requests after its session was checked.
const SESSION_TRUSTED_FOR: Duration = Duration::from_secs(1);
/// How long its requests wait for the next check. Without an answer they proceed, as a `hello` does.
const SESSION_RECHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// Serves a connection until it ends.
pub(crate) async fn run_connection_until_closed<S: ClientStream>(
    stream: S,
    gateway: Arc<Gateway>,
    connection: Arc<Connection>,
    large_frames: LargeFrameBuffering,
) {
    let machine = StateMachine::new(Timeouts::new(gateway.limits()), connection.id(), timer_now());
    let timer = Box::pin(tokio::time::sleep(Duration::ZERO));
    let mut driver = Driver {
        stream,
        sends: SendRound::new(gateway.clone(), connection.clone()),
        gateway,
        connection,
        machine,
        inbound: ReadBuffers::new(),
        more: false,
        greeting: None,
        pause: None,
        session_trusted_until: None,
        large_frame: None,
        large_frames,
        writing: BytesMut::new(),
        written: 0,
        unflushed: false,
        pacer: Pacer::Off,
        coalescer: WriteCoalescer::default(),
        timer,
    };
    driver.run().await;
    driver.connection.mark_closed();
    driver.linger_and_close().await;
}

/// Reads the clock that the connection's timer follows, which a test can pause.
fn timer_now() -> Instant {
    TokioInstant::now().into_std()
}

/// An event on a connection.
enum ConnectionEvent {
    /// Bytes were read, or buffered frames can now be processed.
    Received,
    /// A `hello` or `token.renew` was answered. Holds the claims of the connection's new token, if it has one.
    Greeted(Option<Claims>),
    /// Reading from the client was paused, and the pause has ended.
    Resumed(ResumeAction),
    /// The client has closed the connection.
    Gone,
    /// The socket failed.
    Broken(std::io::Error),
    /// The connection was asked to drain (finish its requests and close), so no new requests may start.
    Drain,
    /// Everything is written and the connection is to close.
    Finished,
    /// A lagging client has read enough of its queued output that it can be sent the records it missed.
    Drained,
    /// One of the connection's deadlines has passed.
    Deadline,
}

/// What the connection's I/O task does next when a pause in reading ends.
enum ResumeAction {
    /// Resume reading frames from the client.
    Reading,
    /// Process the frame that the rate limit delayed.
    Held(Frame),
    /// Read the remainder of a large frame, now that there is a memory permit to buffer it.
    LargeFrame(Box<LargeFramePermit>),
    /// Process the frames that waited for a session check.
    SessionChecked { ended: Option<RequestError> },
}

struct Driver<S> {
    stream: S,
    gateway: Arc<Gateway>,
    connection: Arc<Connection>,
    machine: StateMachine,
    sends: SendRound,
    inbound: ReadBuffers,
    /// Whether `inbound` may still hold a complete frame.
    more: bool,
    /// The `hello` or `token.renew` request that is being processed, if any.
    greeting: Option<BoxFuture<'static, Option<Claims>>>,
    /// Completes when the pause ends. Present only while reading is paused by a limit or a session check.
    pause: Option<BoxFuture<'static, ResumeAction>>,
    /// When frames must next wait for a session check. Present only for a user's connection without live delivery.
    session_trusted_until: Option<Instant>,
    /// The memory permit for a large frame that is arriving before the `hello` handshake, if any.
    large_frame: Option<Box<LargeFramePermit>>,
    large_frames: LargeFrameBuffering,
    writing: BytesMut,
    written: usize,
    unflushed: bool,
    pacer: Pacer,
    coalescer: WriteCoalescer,
    timer: Pin<Box<Sleep>>,
}

impl<S: ClientStream> Driver<S> {
    async fn run(&mut self) {
        self.reset_timer();
        loop {
            match std::future::poll_fn(|cx| self.poll_event(cx)).await {
                ConnectionEvent::Received if self.is_session_check_due() => self.pause_for_session_check(),
                ConnectionEvent::Received => self.process_frames(),
                ConnectionEvent::Greeted(claims) => self.handle_hello_result(claims),
                ConnectionEvent::Resumed(resume) => self.resume(resume),
                ConnectionEvent::Drain => self.machine.drain(),
                ConnectionEvent::Drained => self.start_catch_up(),
                ConnectionEvent::Deadline => {
                    if !self.handle_timeouts() {
                        return;
                    }
                }
                ConnectionEvent::Gone | ConnectionEvent::Finished => return,
                ConnectionEvent::Broken(error) => {
                    tracing::debug!(connection = %self.connection.id(), %error, "connection failed");
                    return;
                }
            }
            self.sends.submit();
        }
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<ConnectionEvent> {
        // This comes before the waker is registered, so that further output does not cut the wait short.
        ready!(self.coalescer.poll_turn(cx, || self.connection.queued_bytes()));
        self.connection.register_waker(cx.waker());
        if let Poll::Ready(event) = self.poll_write(cx) {
            return Poll::Ready(event);
        }
        // For an unauthenticated client, check the timer before reading. The timer is normally checked last, so such a
        // client could otherwise avoid its timeout by sending continuously.
        if self.machine.is_open() && !self.is_signed_in() && self.timer.is_elapsed() {
            return Poll::Ready(ConnectionEvent::Deadline);
        }
        if self.machine.is_open()
            && let Some(greeting) = &mut self.greeting
            && let Poll::Ready(claims) = greeting.as_mut().poll(cx)
        {
            return Poll::Ready(ConnectionEvent::Greeted(claims));
        }
        if self.machine.is_open()
            && let Some(pause) = &mut self.pause
            && let Poll::Ready(resume) = pause.as_mut().poll(cx)
        {
            return Poll::Ready(ConnectionEvent::Resumed(resume));
        }
        if self.machine.is_open() && self.accepts_frames() {
            if self.more {
                return Poll::Ready(ConnectionEvent::Received);
            }
            if let Poll::Ready(event) = self.poll_read(cx) {
                return Poll::Ready(event);
            }
        }
        self.timer.as_mut().poll(cx).map(|()| ConnectionEvent::Deadline)
    }

    /// Writes until nothing is left or the socket would block.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<ConnectionEvent> {
        loop {
            if self.writing.is_empty() {
                if self.pacer.is_waiting()
                    && let Err(error) = ready!(self.poll_piece_sent(cx))
                {
                    return Poll::Ready(ConnectionEvent::Broken(error));
                }
                if let Some(event) = self.collect() {
                    return Poll::Ready(event);
                }
            }
            if self.writing.is_empty() {
                return self.poll_flush(cx);
            }
            match Pin::new(&mut self.stream).poll_write(cx, &self.writing[self.written..]) {
                Poll::Ready(Ok(count)) if count > 0 => self.handle_bytes_written(count),
                Poll::Ready(Ok(_)) => return Poll::Ready(ConnectionEvent::Gone),
                Poll::Ready(Err(error)) => return Poll::Ready(ConnectionEvent::Broken(error)),
                Poll::Pending => {
                    self.machine.blocked(timer_now());
                    return Poll::Pending;
                }
            }
        }
    }

    /// Waits until the kernel has sent a piece of a catch-up. A closing connection does not wait.
    #[cold]
    fn poll_piece_sent(&mut self, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        if !self.machine.is_open() {
            return Poll::Ready(Ok(()));
        }
        let sent = self.pacer.poll_sent(&mut self.stream, cx);
        match sent {
            Poll::Ready(_) => self.machine.progressed(false, timer_now()),
            Poll::Pending => self.machine.blocked(timer_now()),
        }
        sent
    }

    /// Takes the connection's queued output, and handles the instructions that other tasks have left for the
    /// connection.
    fn collect(&mut self) -> Option<ConnectionEvent> {
        let orders = self.connection.collect(&mut self.writing);
        self.pacer.follow(orders.pace, &self.stream);
        if orders.drain && self.machine.can_start_draining() {
            return Some(ConnectionEvent::Drain);
        }
        if orders.close && self.machine.is_open() {
            self.machine.close(timer_now());
            self.reset_timer();
        }
        if orders.close && self.writing.is_empty() && !self.unflushed {
            return Some(ConnectionEvent::Finished);
        }
        orders.catch_up.then_some(ConnectionEvent::Drained)
    }

    fn handle_bytes_written(&mut self, count: usize) {
        self.written += count;
        self.unflushed = true;
        let left = self.written < self.writing.len();
        if left || self.machine.is_stalled() {
            self.machine.progressed(left, timer_now());
        }
        if !left {
            self.writing.clear();
            self.written = 0;
        }
    }

    /// Flushes the stream, because TLS buffers encrypted data until then.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<ConnectionEvent> {
        if !self.unflushed {
            return Poll::Pending;
        }
        match Pin::new(&mut self.stream).poll_flush(cx) {
            Poll::Ready(Ok(())) => {
                self.unflushed = false;
                let now = timer_now();
                self.machine.progressed(false, now);
                self.coalescer.record_write(now);
                // Check whether the connection was told to close while this flush was still pending.
                if self.machine.is_open() { Poll::Pending } else { Poll::Ready(ConnectionEvent::Finished) }
            }
            Poll::Ready(Err(error)) => Poll::Ready(ConnectionEvent::Broken(error)),
            Poll::Pending => {
                self.machine.blocked(timer_now());
                Poll::Pending
            }
        }
    }

    fn accepts_frames(&self) -> bool {
        let limits = self.gateway.limits();
        self.greeting.is_none()
            && self.pause.is_none()
            && self.output_queue_can_fit_response()
            && self.connection.accepts_requests(limits.requests_in_flight as usize, UNANSWERED_BYTES_MAX)
    }

    /// Whether the output queue has room for another response. Responses may fill it to twice the limit that applies to
    /// pushes, so a client that stops reading eventually gets no more responses.
    fn output_queue_can_fit_response(&self) -> bool {
        (self.writing.is_empty() && !self.pacer.is_waiting())
            || self.writing.len() - self.written + self.connection.queued_bytes()
                <= 2 * self.connection.queue_limit_bytes()
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<ConnectionEvent> {
        let read = if self.is_signed_in() {
            self.inbound.poll_read(&mut self.stream, cx)
        } else {
            let frame_bytes = before_hello::declared_frame_bytes(self.inbound.bytes());
            self.inbound.poll_read_frame(&mut self.stream, frame_bytes, cx)
        };
        if self.connection.take_ping() && self.is_signed_in() {
            self.machine.frame_received(timer_now());
        }
        match read {
            Poll::Ready(Ok(0)) => Poll::Ready(ConnectionEvent::Gone),
            Poll::Ready(Ok(_)) if freeze::is_recent() && self.has_client_left(cx) => Poll::Ready(ConnectionEvent::Gone),
            Poll::Ready(Ok(_)) => {
                self.more = true;
                Poll::Ready(ConnectionEvent::Received)
            }
            Poll::Ready(Err(error)) => Poll::Ready(ConnectionEvent::Broken(error)),
            Poll::Pending => Poll::Pending,
        }
    }

    /// Reads ahead, and returns whether the client has closed the connection behind its waiting requests.
    #[cold]
    fn has_client_left(&mut self, cx: &mut Context<'_>) -> bool {
        while self.is_signed_in() && self.inbound.bytes().len() < READ_AHEAD_BYTES_MAX {
            match self.inbound.poll_read(&mut self.stream, cx) {
                Poll::Ready(Ok(0) | Err(_)) => return true,
                Poll::Ready(Ok(_)) => {}
                Poll::Pending => break,
            }
        }
        false
    }

    /// Decodes the client's buffered frames and starts their requests, for as long as the connection's limits allow.
    fn process_frames(&mut self) {
        self.more = false;
        let now = timer_now();
        while self.machine.is_open() {
            let frame_bytes_max = self.frame_bytes_max();
            match frame::decode(self.inbound.bytes(), frame_bytes_max) {
                Ok(Some(frame)) => {
                    self.large_frame = None;
                    self.start_or_delay_request(frame, now);
                }
                Ok(None) => return self.reserve_memory_for_large_frame(),
                Err(error) => {
                    self.gateway.metrics().frames_rejected.increment(1);
                    return self.close(&RequestError::new(Code::BadFrame, error.to_string()));
                }
            }
            if !self.accepts_frames() {
                self.more = true;
                return;
            }
        }
    }

    fn is_signed_in(&self) -> bool {
        self.connection.identity().is_some()
    }

    fn frame_bytes_max(&mut self) -> usize {
        if self.is_signed_in() {
            return self.gateway.limits().frame_bytes as usize;
        }
        before_hello::frame_bytes_max(self.inbound.bytes(), self.gateway.limits())
    }

    /// If a large frame starts to arrive before the `hello` handshake, pauses reading until memory has been reserved
    /// for that frame.
    fn reserve_memory_for_large_frame(&mut self) {
        if self.is_signed_in()
            || self.large_frame.is_some()
            || self.large_frames == LargeFrameBuffering::AlreadyBuffered
        {
            return;
        }
        let bytes = before_hello::declared_frame_bytes(self.inbound.bytes());
        if bytes > before_hello::SMALL_FRAME_BYTES
            && let Some(client) = self.connection.client().cloned()
        {
            let permit =
                async move { ResumeAction::LargeFrame(Box::new(client.large_frame_permit(bytes as u32).await)) };
            self.pause = Some(Box::pin(permit));
        }
    }

    /// Starts a request, or delays it while the client exceeds its rate limit.
    fn start_or_delay_request(&mut self, frame: Frame, now: Instant) {
        self.machine.frame_received(now);
        match self.rate_limit_delay(&frame, now) {
            Some(wait) => self.pause_for(wait, ResumeAction::Held(frame)),
            None => self.process_frame(frame),
        }
    }

    /// Like [`Self::start_or_delay_request`] for a request that was delayed. Waiting on is no sign of life from the client.
    fn retry_delayed_request(&mut self, frame: Frame, now: Instant) {
        match self.rate_limit_delay(&frame, now) {
            Some(wait) => self.pause_for(wait, ResumeAction::Held(frame)),
            None => {
                self.machine.frame_received(now);
                self.process_frame(frame);
            }
        }
    }

    #[inline]
    fn rate_limit_delay(&self, frame: &Frame, now: Instant) -> Option<Duration> {
        let operation = known_operation(frame.header.operation);
        Some(self.connection.client()?.charge_or_delay(operation, &frame.body, now)?.min(RATE_LIMIT_RECHECK_INTERVAL))
    }

    fn pause_for(&mut self, wait: Duration, then: ResumeAction) {
        self.pause = Some(Box::pin(async move {
            tokio::time::sleep(wait).await;
            then
        }));
    }

    fn is_session_check_due(&self) -> bool {
        self.session_trusted_until.is_some_and(|until| timer_now() >= until)
    }

    #[cold]
    fn pause_for_session_check(&mut self) {
        let (gateway, caller) = (self.gateway.clone(), self.machine.caller());
        self.pause = Some(Box::pin(async move {
            ResumeAction::SessionChecked { ended: gateway.session_end(caller, SESSION_RECHECK_TIMEOUT).await }
        }));
    }

    #[cold]
    fn handle_session_check(&mut self, ended: Option<RequestError>) {
        self.session_trusted_until = Some(timer_now() + SESSION_TRUSTED_FOR);
        if let Some(why) = ended {
            self.machine.sign_out(&why);
            // Refuse the waiting requests before closing, so that the client knows that they had no effect.
            if self.accepts_frames() {
                self.process_frames();
            }
            self.gateway.close_if_session_ended(&self.connection);
        }
    }

    fn resume(&mut self, resume: ResumeAction) {
        self.pause = None;
        match resume {
            ResumeAction::Reading => {}
            ResumeAction::Held(frame) => self.retry_delayed_request(frame, timer_now()),
            ResumeAction::LargeFrame(permit) => self.large_frame = Some(permit),
            ResumeAction::SessionChecked { ended } => self.handle_session_check(ended),
        }
    }

    #[inline]
    fn admit_and_begin(&mut self, operation: Operation, header: Header, body: Bytes) -> Result<(), RequestError> {
        let admitted = self.machine.admit(operation).inspect_err(|fault| {
            if operation.about().who == Who::Admin {
                count_admin_refusal(fault);
            }
        });
        admitted.and_then(|()| self.begin(operation, header, body)).map_err(|fault| operation.told(fault))
    }

    #[cold]
    fn forward_unknown(&mut self, header: Header, body: Bytes) -> Result<(), RequestError> {
        self.machine.admit_unknown(header.operation)?;
        // The request may depend on the sends before it.
        self.sends.submit();
        request::forward_unknown(&self.gateway, &self.connection, self.machine.caller(), header, body);
        Ok(())
    }

    fn process_frame(&mut self, Frame { header, body }: Frame) {
        let done = match known_operation(header.operation) {
            Some(operation) => self.admit_and_begin(operation, header, body),
            None => self.forward_unknown(header, body),
        };
        if let Err(fault) = done {
            self.gateway.metrics().count_refusal(fault.code);
            self.connection.refuse(header.operation, header.request_id, &fault);
            if fault.code == Code::RateLimited && !self.is_signed_in() {
                self.pause_for(REFUSAL_PAUSE, ResumeAction::Reading);
            }
        }
    }

    /// Starts an admitted request. Quick work is done inline, and anything that waits gets its own task.
    fn begin(&mut self, operation: Operation, header: Header, body: Bytes) -> Result<(), RequestError> {
        match operation {
            Operation::Hello => {
                if let Some(greeted) = hello::greet_guest(&self.gateway, &self.connection, header, &body) {
                    return greeted.map(|()| self.machine.greet_guest());
                }
                let (gateway, connection) = (self.gateway.clone(), self.connection.clone());
                self.greeting = Some(Box::pin(hello::answer(gateway, connection, header, body)));
                Ok(())
            }
            Operation::RenewToken => {
                let (gateway, connection) = (self.gateway.clone(), self.connection.clone());
                let expires = self
                    .machine
                    .token_expiry()
                    .expect("the connection has a token, because token.renew is accepted only after hello");
                let renewal = TokenRenewalRequest { gateway, connection, caller: self.machine.caller(), expires };
                self.greeting = Some(Box::pin(renewal.answer(header, body)));
                Ok(())
            }
            Operation::WatchGroup => request::watch(&self.gateway, &self.connection, header, body),
            Operation::UnwatchGroup => request::unwatch(&self.gateway, &self.connection, header, body),
            _ => {
                let (gateway, connection, caller) = (&self.gateway, &self.connection, self.machine.caller());
                request::begin(gateway, connection, &mut self.sends, caller, operation, header, body)
            }
        }
    }

    fn handle_hello_result(&mut self, claims: Option<Claims>) {
        self.greeting = None;
        if let Some(claims) = claims {
            self.machine.greet(&claims);
            self.sends.set_role(claims.role);
            let needs_checks = self.connection.identity().is_some_and(|who| !who.attached && who.user != UserId(0));
            self.session_trusted_until = needs_checks.then(|| timer_now() + SESSION_TRUSTED_FOR);
            self.reset_timer();
        }
    }

    fn start_catch_up(&self) {
        self.gateway.catch_up(&self.connection);
    }

    fn close(&mut self, fault: &RequestError) {
        self.sends.submit();
        self.connection.close(Some(fault));
        self.machine.close(timer_now());
        self.reset_timer();
    }

    /// Handles timeouts. Returns `false` if the connection must end.
    fn handle_timeouts(&mut self) -> bool {
        let now = timer_now();
        let late = || End::Tell(RequestError::new(Code::Timeout, "hello was not sent in time"));
        let without_hello = self.hello_deadline().filter(|deadline| now >= *deadline).map(|_| late());
        match self.machine.elapsed(now, self.gateway.now()).or(without_hello) {
            Some(End::Silent(why)) => {
                tracing::debug!(connection = %self.connection.id(), why, "dropping the connection");
                return false;
            }
            Some(End::Tell(fault)) => self.close(&fault),
            None => {
                self.shrink();
                self.reset_timer();
                // Check whether the sign-in session has ended, even if the connection receives the user's account
                // notifications. The notifications alone are not enough: some sign-outs cause none.
                self.gateway.close_if_session_ended(&self.connection);
            }
        }
        true
    }

    /// When the connection will be closed unless it has completed `hello`. The deadline is extended while a request
    /// awaits its response.
    fn hello_deadline(&self) -> Option<Instant> {
        let deadline = self.connection.client()?.hello_deadline().filter(|_| self.machine.is_open())?;
        Some(if self.connection.requests() > 0 { deadline + ANSWER_WITHIN } else { deadline })
    }

    fn reset_timer(&mut self) {
        let deadline = self.machine.deadline(timer_now(), self.gateway.now());
        let deadline = self.hello_deadline().map_or(deadline, |hello| hello.min(deadline));
        self.timer.as_mut().reset(TokioInstant::from_std(deadline));
    }

    /// Frees empty buffers.
    fn shrink(&mut self) {
        self.inbound.shrink();
        self.sends.shrink();
        if self.writing.is_empty() && self.writing.capacity() > IDLE_BUFFER_BYTES_MAX {
            self.writing = BytesMut::new();
        }
        self.connection.shrink();
    }

    /// Closes the socket so that the peer can read everything written, even if it is still sending.
    async fn linger_and_close(&mut self) {
        let linger = async {
            if self.stream.shutdown().await.is_err() {
                return;
            }
            let mut left = LINGER_BYTES_MAX;
            while left > 0 {
                self.inbound.bytes().clear();
                match self.stream.read_buf(self.inbound.buffer_with_room()).await {
                    Ok(count) if count > 0 => left = left.saturating_sub(count),
                    _ => return,
                }
            }
        };
        let _ = tokio::time::timeout(LINGER_TIMEOUT, linger).await;
    }
}

/// In unit tests, a gateway plays an older release that lacks one operation.
fn known_operation(number: u16) -> Option<Operation> {
    Operation::from_number(number).filter(|operation| !cfg!(test) || *operation != Operation::GetSettings)
}
