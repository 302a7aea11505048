//! The background task of a session: a single event loop.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use skein_model::Code;
use skein_protocol::capability;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::DropGuard;

use super::inbox::{Fill, Inbox};
use super::outbox::{BatchLimits, Outbox};
use super::renewal::TokenRenewer;
use super::stall::StallDetector;
use super::{CurrentConnection, OutcomeSender, PushObserver, SessionOptions, TokenSource};
use crate::connection::Dialer;
use crate::{
    Backlog, Backoff, Connection, Error, Event, Greeting, HistoryPage, HistoryQuery, Outgoing, Push, Pushes, Record,
    Refusal, SendOutcome, Welcome,
};

/// Maximum number of concurrent history reads that fill gaps in received records.
const CONCURRENT_GAP_READS_MAX: usize = 4;

/// The background task's ends of the channels that connect it to the application.
pub(super) struct DriverChannels {
    pub(super) commands: mpsc::Receiver<Vec<(Outgoing, OutcomeSender)>>,
    pub(super) events: mpsc::Sender<Vec<Event>>,
    pub(super) current: watch::Sender<Option<CurrentConnection>>,
    pub(super) observer: Box<dyn PushObserver>,
}

/// The state of the session's background task.
pub(super) struct Driver {
    server: String,
    dialer: Dialer,
    options: SessionOptions,
    tokens: Arc<dyn TokenSource>,
    inbox: Inbox,
    outbox: Outbox<OutcomeSender>,
    channels: DriverChannels,
    /// Events waiting for room in the channel to the application.
    out: Vec<Event>,
    started: Instant,
    senders_gone: bool,
    stall: StallDetector,
}

/// A connection that has completed `hello`.
pub(super) struct EstablishedConnection {
    connection: Connection,
    pushes: Pushes,
    welcome: Welcome,
    /// A guard that stops the renewal of the access token when it is dropped, that is, when the session is done with
    /// this connection.
    _renewal: Option<DropGuard>,
}

type PendingReplies<T> = FuturesUnordered<Pin<Box<dyn Future<Output = T> + Send>>>;

/// The requests in flight on one connection.
#[derive(Default)]
struct InFlightRequests {
    sends: PendingReplies<(u64, Result<Vec<SendOutcome>, Error>)>,
    fills: PendingReplies<(Fill, Result<HistoryPage, Error>)>,
}

/// An input to the event loop of a connected session.
enum DriverInput {
    Acked(u64, Result<Vec<SendOutcome>, Error>),
    Read(Fill, Result<HistoryPage, Error>),
    Pushed(Push),
    Submitted(Option<Vec<(Outgoing, OutcomeSender)>>),
    Closed(Error),
    /// No input to handle: a timer fired, or events were passed to the application.
    Nothing,
}

/// The reason that the session stopped using a connection.
enum DisconnectReason {
    /// The connection was lost. Reconnecting may succeed.
    Lost(Error, Duration),
    /// The session was dropped or cannot continue.
    Fatal(Error),
}

impl Driver {
    /// Makes the session's first connection, and returns it with the driver.
    pub(super) async fn start(
        server: &str,
        options: SessionOptions,
        tokens: Arc<dyn TokenSource>,
        channels: DriverChannels,
    ) -> Result<(Driver, EstablishedConnection), Error> {
        let mut driver = Driver {
            inbox: Inbox::new(options.backlog, &options.progress, options.held_max),
            outbox: Outbox::default(),
            server: server.to_owned(),
            dialer: Dialer::default(),
            options,
            tokens,
            channels,
            out: Vec::new(),
            started: Instant::now(),
            senders_gone: false,
            stall: StallDetector::default(),
        };
        let established = driver.connect().await?;
        Ok((driver, established))
    }

    /// Runs until the session is dropped or cannot continue, and returns the reason.
    pub(super) async fn run(&mut self, first: EstablishedConnection) -> Error {
        let mut established = first;
        loop {
            let disconnect = self.run_on_connection(established).await;
            self.channels.current.send_replace(None);
            self.outbox.disconnected();
            self.stall.reset();
            let (error, wait) = match disconnect {
                DisconnectReason::Fatal(error) => return error,
                DisconnectReason::Lost(error, wait) => (error, wait),
            };
            established = match self.reconnect(error, wait).await {
                Ok(established) => established,
                Err(error) => return error,
            };
        }
    }

    async fn connect(&mut self) -> Result<EstablishedConnection, Error> {
        let mut rejected = false;
        loop {
            let token = self.tokens.token(rejected).await?;
            match self.handshake(token).await {
                Err(Error::Refused(refusal)) if !rejected && refusal.code() == Some(Code::Unauthenticated) => {
                    rejected = true;
                }
                answer => return answer,
            }
        }
    }

    async fn handshake(&mut self, token: String) -> Result<EstablishedConnection, Error> {
        let (connection, pushes) =
            Connection::connect_with(&self.server, self.options.connection.clone(), &mut self.dialer).await?;
        let greeting = Greeting {
            token: token.clone(),
            device: self.options.device.clone(),
            cursor: self.inbox.cursor(),
            attach: self.options.attach,
            bodies: self.options.attach && self.options.backlog != Backlog::Skip,
        };
        let welcome = connection.hello_with_capabilities(greeting, &[capability::SPARSE_CURSOR]).await?;
        self.channels.observer.connected();
        self.inbox.connected(welcome.user.id, &welcome.history);
        let (user, clock) = (welcome.user.clone(), welcome.clock);
        self.out.push(Event::Online { user: user.clone(), history: welcome.history.clone() });
        self.channels.current.send_replace(Some(CurrentConnection { connection: connection.clone(), user, clock }));
        let renewal = TokenRenewer { connection: connection.clone(), tokens: self.tokens.clone(), token, clock };
        Ok(EstablishedConnection { connection, pushes, welcome, _renewal: renewal.spawn() })
    }

    /// Retries until a connection is established or `give_up_after` has elapsed.
    async fn reconnect(&mut self, lost: Error, server_delay: Duration) -> Result<EstablishedConnection, Error> {
        let mut backoff = Backoff::new(self.options.backoff_base, self.options.backoff_max);
        let give_up_at = self.options.give_up_after.map(|after| Instant::now() + after);
        let mut error = lost;
        let mut server_delay = Some(server_delay);
        loop {
            let unwanted = self.channels.commands.is_closed() && self.outbox.is_empty();
            if unwanted || give_up_at.is_some_and(|at| Instant::now() >= at) {
                return Err(error);
            }
            let retry_in = backoff.next(rand::random()).max(server_delay.take().unwrap_or_default());
            self.out.push(Event::Offline { error, retry_in });
            self.try_send_events();
            tokio::time::sleep(retry_in).await;
            error = match self.connect().await {
                Ok(established) => return Ok(established),
                Err(error) if is_retryable(&error) => error,
                Err(error) => return Err(error),
            };
        }
    }

    /// Runs the session's event loop on one connection until that connection ends.
    async fn run_on_connection(&mut self, mut established: EstablishedConnection) -> DisconnectReason {
        let mut in_flight = InFlightRequests::default();
        let mut reconnect_delay = Duration::ZERO;
        loop {
            if let Err(error) = self.start_due_requests(&established, &mut in_flight).await {
                return DisconnectReason::Lost(error, reconnect_delay);
            }
            if self.senders_gone && self.outbox.is_empty() {
                return DisconnectReason::Fatal(Error::Closed { reason: "the client ended the session".into() });
            }
            if let Some(refusal) = self.stall.cause_if_timed_out(self.options.give_up_after, Instant::now()) {
                return DisconnectReason::Fatal(Error::Refused(refusal));
            }
            let action = self.next_input(&mut established, &mut in_flight).await;
            if let Some(refusal) = device_eviction_error(&action) {
                return DisconnectReason::Fatal(Error::Refused(refusal));
            }
            if let Err(error) = self.handle_input(action, &established, &mut reconnect_delay) {
                return DisconnectReason::Lost(error, reconnect_delay);
            }
        }
    }

    async fn next_input(
        &mut self,
        established: &mut EstablishedConnection,
        in_flight: &mut InFlightRequests,
    ) -> DriverInput {
        let has_room = self.outbox.len() < self.options.unsettled_max;
        let deadline = self.next_timer_deadline();
        tokio::select! {
            room = self.channels.events.reserve(), if !self.out.is_empty() => {
                let events = std::mem::take(&mut self.out);
                // Ignore the error: the session keeps sending messages even if the application dropped the event
                // receiver.
                let _ = room.map(|room| room.send(events));
                DriverInput::Nothing
            }
            Some((batch, answer)) = in_flight.sends.next(), if !in_flight.sends.is_empty() => DriverInput::Acked(batch, answer),
            Some((fill, answer)) = in_flight.fills.next(), if !in_flight.fills.is_empty() => DriverInput::Read(fill, answer),
            push = established.pushes.next(), if self.out.is_empty() => match push {
                Some(push) => DriverInput::Pushed(push),
                None => DriverInput::Closed(established.connection.closed().await),
            },
            messages = self.channels.commands.recv(), if has_room && !self.senders_gone => DriverInput::Submitted(messages),
            () = sleep_until(deadline.unwrap_or(self.started)), if deadline.is_some() => DriverInput::Nothing,
        }
    }

    fn handle_input(
        &mut self,
        action: DriverInput,
        established: &EstablishedConnection,
        reconnect_delay: &mut Duration,
    ) -> Result<(), Error> {
        match action {
            DriverInput::Acked(batch, answer) => return self.handle_ack(batch, answer, &established.welcome),
            DriverInput::Read(fill, answer) => return self.handle_history_page(fill, answer),
            DriverInput::Pushed(push) => self.handle_push(push, reconnect_delay),
            DriverInput::Submitted(Some(messages)) => {
                messages.into_iter().for_each(|(message, owner)| self.outbox.push(message, owner));
            }
            DriverInput::Submitted(None) => self.senders_gone = true,
            DriverInput::Closed(error) => return Err(error),
            DriverInput::Nothing => {}
        }
        Ok(())
    }

    async fn start_due_requests(
        &mut self,
        established: &EstablishedConnection,
        in_flight: &mut InFlightRequests,
    ) -> Result<(), Error> {
        let limits = self.batch_limits(&established.welcome);
        let now_ms = self.now_ms();
        while let Some(batch) = self.outbox.take_batch(limits, now_ms) {
            let id = batch.id;
            match established.connection.begin_send(batch.epoch, &batch.messages, false).await {
                Ok(reply) => in_flight.sends.push(Box::pin(async move { (id, reply.wait().await) })),
                Err(error @ Error::TooLarge { .. }) => {
                    in_flight.sends.push(Box::pin(std::future::ready((id, Err(error)))));
                }
                Err(error) => return Err(error),
            }
        }
        while in_flight.fills.len() < CONCURRENT_GAP_READS_MAX
            && let Some(fill) = self.inbox.take_fill(now_ms)
        {
            let connection = established.connection.clone();
            in_flight.fills.push(Box::pin(async move { (fill, connection.history(history_query(fill)).await) }));
        }
        Ok(())
    }

    fn handle_ack(
        &mut self,
        batch: u64,
        answer: Result<Vec<SendOutcome>, Error>,
        welcome: &Welcome,
    ) -> Result<(), Error> {
        let now_ms = self.now_ms();
        let outcomes = match answer {
            Ok(outcomes) => outcomes,
            Err(Error::Refused(refusal)) if refusal.is_of_the_moment() => {
                self.outbox.postponed(batch, refusal.retry_after, now_ms);
                self.stall.record_batch_refusal(&refusal, Instant::now());
                self.report_stall();
                return Ok(());
            }
            // The whole request is invalid, so each of its messages is refused.
            Err(Error::Refused(refusal)) => vec![Err(refusal); self.options.batches.messages_max],
            Err(Error::TooLarge { bytes, limit }) => vec![Err(frame_too_large_refusal(bytes, limit)); 1],
            Err(error) => return Err(error),
        };
        self.stall.record_outcomes(&outcomes, Instant::now());
        self.report_stall();
        for settled in self.outbox.answered(batch, outcomes, now_ms) {
            if let (true, Ok(stored)) = (self.options.attach, &settled.outcome) {
                let record = Record::of_own(&settled.message, *stored, welcome.user.id);
                self.inbox.sent(record, now_ms, &mut self.out);
            }
            // Ignore the error: the caller may have dropped the `Ticket` that awaits this outcome.
            let _ = settled.owner.send(settled.outcome);
        }
        Ok(())
    }

    fn report_stall(&mut self) {
        self.out.extend(self.stall.take_report(Instant::now()).map(Event::Stalled));
    }

    fn handle_history_page(&mut self, fill: Fill, answer: Result<HistoryPage, Error>) -> Result<(), Error> {
        let now_ms = self.now_ms();
        match answer {
            Ok(page) => {
                let filled = self.inbox.filled(fill, page, now_ms, &mut self.out);
                filled.map_err(|behind| Error::Protocol(behind.to_string()))?;
            }
            Err(Error::Refused(refusal)) if means_history_is_inaccessible(&refusal) => {
                self.inbox.invisible(fill, now_ms, &mut self.out)
            }
            Err(Error::Refused(refusal)) if may_succeed_later(&refusal) => {
                self.inbox.unanswered(fill, now_ms, &mut self.out);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn handle_push(&mut self, push: Push, reconnect_delay: &mut Duration) {
        let now_ms = self.now_ms();
        self.channels.observer.pushed(&push);
        let out = &mut self.out;
        match push {
            Push::Deliver { records, step } => self.inbox.deliver(records, step, now_ms, out),
            Push::Attached { rows, slot } => self.inbox.attached(rows, slot, out),
            Push::CaughtUp { step, all } => self.inbox.caught_up(step, all, now_ms, out),
            Push::CursorReset { history, forks } => self.inbox.reset(history, forks, out),
            Push::Receipts(receipts) => out.extend(receipts.into_iter().map(Event::Receipt)),
            Push::Drain { reconnect_after, reason, .. } => {
                *reconnect_delay = reconnect_after;
                out.push(Event::Draining { reason });
            }
            // `Closing` is reported when the connection ends. A session never requests `Accepted` or `Presences`
            // pushes.
            Push::Closing(_) | Push::Accepted { .. } | Push::Presences(_) => {}
        }
    }

    /// Passes the queued events to the application if the channel has room, without waiting.
    fn try_send_events(&mut self) {
        if let Ok(room) = self.channels.events.try_reserve() {
            room.send(std::mem::take(&mut self.out));
        }
    }

    /// The next timer deadline of the inbox or outbox.
    fn next_timer_deadline(&self) -> Option<Instant> {
        let due_ms = [self.inbox.next_due_ms(), self.outbox.next_due_ms()].into_iter().flatten().min()?;
        Some(self.started + Duration::from_millis(due_ms))
    }

    fn batch_limits(&self, welcome: &Welcome) -> BatchLimits {
        let ours = self.options.batches;
        BatchLimits {
            messages_max: ours.messages_max.min(welcome.batch_messages_max),
            frame_bytes_max: match welcome.frame_bytes_max {
                0 => ours.frame_bytes_max,
                theirs => ours.frame_bytes_max.min(theirs),
            },
            in_flight_max: ours.in_flight_max,
        }
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}

/// Returns the server's error if it disconnected this device to make room for another device. Reconnecting would
/// disconnect the other device in turn.
fn device_eviction_error(action: &DriverInput) -> Option<Refusal> {
    let DriverInput::Pushed(Push::Closing(refusal)) = action else { return None };
    (refusal.code() == Some(Code::LimitReached)).then(|| refusal.clone())
}

/// Whether another attempt, on this or a new connection, might succeed.
pub(crate) fn is_retryable(error: &Error) -> bool {
    match error {
        Error::Refused(refusal) => may_succeed_later(refusal),
        Error::Unreachable { .. } | Error::Closed { .. } | Error::Timeout { .. } => true,
        Error::Protocol(_) | Error::TooLarge { .. } | Error::Tls { .. } | Error::SpeaksTls | Error::SpeaksHttp => false,
    }
}

fn history_query(fill: Fill) -> HistoryQuery {
    HistoryQuery { conversation: fill.conversation, from: fill.from, to: fill.to, limit: 0, newest_first: false }
}

fn frame_too_large_refusal(bytes: usize, limit: usize) -> Refusal {
    Refusal {
        number: Code::TooLong.number(),
        message: format!("a frame of {bytes} bytes exceeds the server's limit of {limit}"),
        retry_after: Duration::ZERO,
    }
}

/// Whether the server's refusal of a history read means that this user may see none of the conversation.
fn means_history_is_inaccessible(refusal: &Refusal) -> bool {
    matches!(refusal.code(), Some(Code::NoSuchConversation | Code::NotMember))
}

/// Whether the same request may succeed later. An internal server error says nothing about whether the data exists.
fn may_succeed_later(refusal: &Refusal) -> bool {
    refusal.is_of_the_moment() || refusal.code() == Some(Code::Internal)
}
