//! The background task of a session: a single event loop.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use skein_model::{Code, Presence};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::DropGuard;

use super::control::{SessionControl, Settings};
use super::inbox::{Fill, Inbox};
use super::outbox::{BatchLimits, Outbox};
use super::pacer::{PacedRead, Pacer, wire_bytes};
use super::stall::StallDetector;
use super::streams::{StreamId, Streams};
use super::{CurrentConnection, EventGroup, PushObserver, SessionOptions, Submission, TokenSource, UnreadableHeads};
use crate::connection::Dialer;
use crate::{
    Connection, Error, Event, HistoryQuery, Outgoing, Push, Pushes, Record, Refusal, SendOutcome, SessionOver,
    StreamSnapshot, ThreadRoots, ThreadedPage, Welcome,
};

mod link;

use link::Failure;

/// The background task's ends of the channels that connect it to the application.
pub(super) struct DriverChannels {
    pub(super) commands: mpsc::Receiver<Vec<(Outgoing, Submission)>>,
    pub(super) events: mpsc::Sender<EventGroup>,
    pub(super) current: watch::Sender<Option<CurrentConnection>>,
    pub(super) unreadable: watch::Sender<UnreadableHeads>,
    pub(super) observer: Box<dyn PushObserver>,
}

/// The state of the session's background task.
pub(super) struct Driver {
    server: String,
    dialer: Dialer,
    options: SessionOptions,
    tokens: Arc<dyn TokenSource>,
    inbox: Inbox,
    outbox: Outbox<Submission>,
    streams: Streams,
    pacer: Pacer,
    channels: DriverChannels,
    control: SessionControl,
    /// The application's settings, as of the last time that the driver read them.
    settings: Settings,
    settings_changes: watch::Receiver<Settings>,
    /// Events waiting for room in the channel to the application.
    out: Vec<Event>,
    /// The roots of the replies that are in `out`, or that the inbox holds back.
    roots: ThreadRoots,
    started: Instant,
    senders_gone: bool,
    /// Whether the last connection ended before it had caught up.
    was_catch_up_cut_off: bool,
    stall: StallDetector,
    /// Set if the latest attempt to connect was refused with `session_over`.
    pub(super) session_over: Option<SessionOver>,
}

/// A connection that has completed `hello`.
pub(super) struct EstablishedConnection {
    connection: Connection,
    pushes: Pushes,
    /// The responses to the session's presence watches.
    presences: mpsc::Receiver<Vec<Presence>>,
    welcome: Welcome,
    /// The number of network changes before the connection was made.
    network_changes: u64,
    /// A guard that stops the renewal of the access token when it is dropped, that is, when the session is done with
    /// this connection.
    _renewal: Option<DropGuard>,
    /// The same for the task that keeps the connection's subscriptions.
    _subscriptions: Option<DropGuard>,
}

type PendingReplies<T> = FuturesUnordered<Pin<Box<dyn Future<Output = T> + Send>>>;

/// The requests in flight on one connection.
#[derive(Default)]
struct InFlightRequests {
    sends: PendingReplies<(u64, Result<Vec<SendOutcome>, Error>)>,
    fills: PendingReplies<(Fill, PacedRead, Result<ThreadedPage, Error>)>,
    stream_reads: PendingReplies<(StreamId, Result<StreamSnapshot, Error>)>,
}

/// An input to the event loop of a connected session.
enum DriverInput {
    Acked(u64, Result<Vec<SendOutcome>, Error>),
    Read(Fill, PacedRead, Result<ThreadedPage, Error>),
    StreamRead(StreamId, Result<StreamSnapshot, Error>),
    Watched(Vec<Presence>),
    SettingsChanged,
    Pushed(Push, ThreadRoots),
    Submitted(Option<Vec<(Outgoing, Submission)>>),
    Closed(Error),
    /// No input to handle: a timer fired, or events were passed to the application.
    Nothing,
}

/// The reason that the session stopped using a connection.
enum DisconnectReason {
    /// The connection was lost. Reconnecting may succeed.
    Lost(Error, Duration),
    /// The session closed the connection, because it is suspended or the network has changed.
    Left(Error),
    /// The session was dropped or cannot continue.
    Fatal(Error),
}

impl Driver {
    pub(super) fn new(
        server: &str,
        options: SessionOptions,
        tokens: Arc<dyn TokenSource>,
        channels: DriverChannels,
        control: SessionControl,
    ) -> Driver {
        let mut driver = Driver {
            inbox: Inbox::new(options.backlog, &options.progress, options.held_max),
            outbox: Outbox::default(),
            streams: Streams::default(),
            pacer: Pacer::default(),
            server: server.to_owned(),
            dialer: Dialer::default(),
            options,
            tokens,
            channels,
            settings: Settings::default(),
            settings_changes: control.subscribe(),
            control,
            out: Vec::new(),
            roots: ThreadRoots::default(),
            started: Instant::now(),
            senders_gone: false,
            was_catch_up_cut_off: false,
            stall: StallDetector::default(),
            session_over: None,
        };
        driver.read_settings();
        driver
    }

    /// Runs until the session is dropped or cannot continue, and returns the reason.
    pub(super) async fn run(&mut self, mut first: Option<EstablishedConnection>) -> Error {
        let mut failure = None;
        loop {
            let connected = match first.take() {
                Some(established) => Ok(established),
                None => self.reconnect(failure.take()).await,
            };
            let mut in_flight = InFlightRequests::default();
            let disconnect = match connected {
                Ok(established) => self.run_on_connection(established, &mut in_flight).await,
                Err(error) => return error,
            };
            self.handle_disconnect(in_flight);
            failure = Some(match disconnect {
                DisconnectReason::Lost(error, delay) => Failure { error, delay_min: Some(delay) },
                DisconnectReason::Left(error) => Failure { error, delay_min: None },
                DisconnectReason::Fatal(error) => return error,
            });
        }
    }

    fn handle_disconnect(&mut self, mut in_flight: InFlightRequests) {
        let observed = self.out.len();
        // Keep the pages that arrived just before the end. An error would only end the connection again.
        while let Some(Some((fill, read, answer))) = in_flight.fills.next().now_or_never() {
            let _ = self.handle_history_page(fill, read, answer);
        }
        self.track_streams(observed, false);
        self.streams.disconnected();
        let now_ms = self.now_ms();
        self.channels.current.send_replace(None);
        self.outbox.disconnected();
        self.pacer.disconnected(now_ms);
        self.stall.reset();
        self.was_catch_up_cut_off = !self.inbox.is_caught_up();
    }

    /// Runs the session's event loop on one connection until that connection ends.
    async fn run_on_connection(
        &mut self,
        mut established: EstablishedConnection,
        in_flight: &mut InFlightRequests,
    ) -> DisconnectReason {
        let mut reconnect_delay = Duration::ZERO;
        loop {
            if let Some(reason) = self.reason_to_leave(&established) {
                established.connection.close_with(reason.clone());
                return DisconnectReason::Left(reason);
            }
            if let Err(error) = self.start_due_requests(&established, in_flight).await {
                return DisconnectReason::Lost(error, reconnect_delay);
            }
            if self.senders_gone && self.outbox.is_empty() {
                return DisconnectReason::Fatal(Error::Closed { reason: "the client ended the session".into() });
            }
            if let Some(refusal) = self.stall.cause_if_timed_out(self.options.give_up_after, Instant::now()) {
                return DisconnectReason::Fatal(Error::Refused(refusal));
            }
            let action = self.next_input(&mut established, in_flight).await;
            if let Some(refusal) = device_eviction_error(&action) {
                return DisconnectReason::Fatal(Error::Refused(refusal));
            }
            let (observed, is_live) =
                (self.out.len(), self.inbox.is_caught_up() && matches!(action, DriverInput::Pushed(..)));
            let handled = self.handle_input(action, &mut established, &mut reconnect_delay);
            self.track_streams(observed, is_live);
            self.publish_unreadable();
            if self.out.is_empty() {
                self.roots.retain(|conversation, seq| self.inbox.holds(conversation, seq));
            }
            if let Err(error) = handled {
                return DisconnectReason::Lost(error, reconnect_delay);
            }
        }
    }

    /// The reason for which the application's settings end this connection now, if they do.
    fn reason_to_leave(&self, established: &EstablishedConnection) -> Option<Error> {
        let reason = if self.closing_time().is_some_and(|closing| Instant::now() >= closing) {
            "the session is suspended"
        } else if self.settings.network_changes != established.network_changes {
            "the network has changed"
        } else {
            return None;
        };
        Some(Error::Closed { reason: reason.into() })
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
                let events = take_group(&mut self.out, &self.roots);
                // Ignore the error: the session keeps sending messages even if the application dropped the event
                // receiver.
                let _ = room.map(|room| room.send(events));
                DriverInput::Nothing
            }
            Some((batch, answer)) = in_flight.sends.next(), if !in_flight.sends.is_empty() => DriverInput::Acked(batch, answer),
            Some((fill, read, answer)) = in_flight.fills.next(), if !in_flight.fills.is_empty() => {
                DriverInput::Read(fill, read, answer)
            }
            Some((id, answer)) = in_flight.stream_reads.next(), if !in_flight.stream_reads.is_empty() => {
                DriverInput::StreamRead(id, answer)
            }
            Some(presences) = established.presences.recv(), if self.out.is_empty() => DriverInput::Watched(presences),
            _ = self.settings_changes.changed() => DriverInput::SettingsChanged,
            push = established.pushes.next_with_threads(), if self.out.is_empty() => match push {
                Some((push, roots)) => DriverInput::Pushed(push, roots),
                None => DriverInput::Closed(established.connection.closed().await),
            },
            messages = self.channels.commands.recv(), if has_room && !self.senders_gone => DriverInput::Submitted(messages),
            () = sleep_until(deadline.unwrap_or(self.started)), if deadline.is_some() => DriverInput::Nothing,
        }
    }

    fn handle_input(
        &mut self,
        action: DriverInput,
        established: &mut EstablishedConnection,
        reconnect_delay: &mut Duration,
    ) -> Result<(), Error> {
        match action {
            DriverInput::Acked(batch, answer) => return self.handle_ack(batch, answer, &established.welcome),
            DriverInput::Read(fill, read, answer) => return self.handle_history_page(fill, read, answer),
            DriverInput::StreamRead(id, answer) => self.handle_stream_read(id, answer),
            DriverInput::Watched(presences) => self.out.extend(presences.into_iter().map(Event::Presence)),
            DriverInput::SettingsChanged => self.read_settings(),
            DriverInput::Pushed(push, roots) => {
                self.roots.merge(&roots);
                self.handle_push(push, established, reconnect_delay);
            }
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
            let roots = Vec::from_iter(self.outbox.owners(id).map(|submission| submission.root));
            match established.connection.begin_send_in_threads(batch.epoch, &batch.messages, &roots, false).await {
                Ok(reply) => in_flight.sends.push(Box::pin(async move { (id, reply.wait().await) })),
                Err(error @ Error::TooLarge { .. }) => {
                    in_flight.sends.push(Box::pin(std::future::ready((id, Err(error)))));
                }
                Err(error) => return Err(error),
            }
        }
        while self.may_read_history()
            && let Some(fill) = self.inbox.take_fill(now_ms)
        {
            let connection = established.connection.clone();
            let read = self.pacer.begin(fill.to.0.saturating_sub(fill.from.0) as usize + 1, now_ms);
            let query = history_query(fill, read.limit);
            in_flight.fills.push(Box::pin(async move { (fill, read, connection.history_with_threads(query).await) }));
        }
        while self.out.is_empty()
            && let Some(id) = self.streams.take_read(now_ms)
        {
            let connection = established.connection.clone();
            in_flight.stream_reads.push(Box::pin(async move { (id, connection.read_stream(id).await) }));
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
            // The server does not push a member's own message, so the inbox needs it even if a room has posted it.
            if let (true, Ok(stored)) = (self.options.attach, &settled.outcome)
                && (!settled.owner.is_for_room || self.inbox.follows(settled.message.conversation, stored.seq_id))
            {
                let record = Record::of_own(&settled.message, *stored, welcome.user.id);
                self.roots.insert(&record, settled.owner.root);
                self.inbox.sent(record, now_ms, &mut self.out);
            }
            // Ignore the error: the caller may have dropped the `Ticket` that awaits this outcome.
            let _ = settled.owner.outcome.send(settled.outcome);
        }
        Ok(())
    }

    fn report_stall(&mut self) {
        self.out.extend(self.stall.take_report(Instant::now()).map(Event::Stalled));
    }

    fn handle_history_page(
        &mut self,
        fill: Fill,
        read: PacedRead,
        answer: Result<ThreadedPage, Error>,
    ) -> Result<(), Error> {
        let now_ms = self.now_ms();
        if !answer.as_ref().is_err_and(Error::is_connection_lost) {
            let records = answer.as_ref().map(|page| page.records.as_slice()).unwrap_or_default();
            self.pacer.end(read, records.len(), records.iter().map(wire_bytes).sum(), now_ms);
        }
        match answer {
            Ok(page) => {
                self.roots.merge(&page.roots);
                let filled = self.inbox.filled(fill, page.into(), now_ms, &mut self.out);
                filled.map_err(|behind| Error::Protocol(behind.to_string()))?;
            }
            Err(Error::Refused(refusal)) if means_history_is_inaccessible(&refusal) => {
                self.inbox.invisible(fill, now_ms, &mut self.out)
            }
            Err(Error::Refused(refusal)) if refusal.is_of_the_moment() => {
                self.inbox.unanswered(fill, now_ms, &mut self.out);
            }
            Err(Error::Refused(refusal))
                if matches!(refusal.code(), Some(Code::Unauthenticated | Code::SessionOver)) =>
            {
                return Err(refusal.into());
            }
            Err(Error::Refused(_) | Error::Protocol(_)) => self.inbox.failed(fill, now_ms, &mut self.out),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn publish_unreadable(&self) {
        let heads = self.inbox.unreadable_heads();
        if *self.channels.unreadable.borrow() != heads {
            self.channels.unreadable.send_replace(heads);
        }
    }

    fn handle_stream_read(&mut self, id: StreamId, answer: Result<StreamSnapshot, Error>) {
        let now_ms = self.now_ms();
        match answer {
            Ok(snapshot) => self.streams.answered(&snapshot, now_ms, &mut self.out),
            Err(Error::Refused(refusal)) if means_message_is_inaccessible(&refusal) => {
                self.streams.removed(id, &mut self.out)
            }
            Err(_) => self.streams.unanswered(id, now_ms),
        }
    }

    /// Starts and ends streams according to the waiting events after the first `observed`.
    fn track_streams(&mut self, observed: usize, is_live: bool) {
        let (now_ms, mut snapshots) = (self.now_ms(), Vec::new());
        self.out[observed..].iter().for_each(|event| self.streams.observe(event, is_live, now_ms, &mut snapshots));
        self.out.append(&mut snapshots);
    }

    fn handle_push(&mut self, push: Push, established: &mut EstablishedConnection, reconnect_delay: &mut Duration) {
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
            Push::Typing { conversation, user } => out.push(Event::Typing { conversation, user }),
            Push::Redacted(notice) => out.push(Event::Redacted(notice)),
            Push::Presences(changed) => {
                // A watch's response that is still waiting must not overwrite the change.
                let watched = established.presences.try_recv().unwrap_or_default();
                out.extend(watched.into_iter().chain(changed).map(Event::Presence));
            }
            Push::Heads(heads) => self.inbox.heads(heads, now_ms, out),
            Push::Stream(piece) => self.streams.pushed(piece, now_ms, out),
            // `Closing` is reported when the connection ends. A session never requests `Accepted` pushes.
            Push::Closing(_) | Push::Accepted { .. } => {}
        }
    }

    fn read_settings(&mut self) {
        let now_ms = self.now_ms();
        self.settings = self.settings_changes.borrow_and_update().clone();
        self.inbox.select(self.settings.interest.clone(), self.settings.preferred, now_ms);
        self.control.take_streams_to_follow().into_iter().for_each(|id| self.streams.follow(id, now_ms));
    }

    /// The next timer deadline of the inbox, the outbox, a stream or a suspension.
    fn next_timer_deadline(&self) -> Option<Instant> {
        let read_due_ms = self.inbox.next_due_ms().filter(|_| self.may_read_history());
        let stream_due_ms = self.streams.next_due_ms().filter(|_| self.out.is_empty());
        let due_ms = read_due_ms.into_iter().chain(stream_due_ms).chain(self.outbox.next_due_ms()).min();
        let due = due_ms.map(|due_ms| self.started + Duration::from_millis(due_ms));
        due.into_iter().chain(self.closing_time()).min()
    }

    /// Like pushes, history is read only as fast as the application consumes events.
    fn may_read_history(&self) -> bool {
        self.out.is_empty() && self.pacer.has_room()
    }

    fn closing_time(&self) -> Option<Instant> {
        self.settings.closing_time(self.has_unsent())
    }

    fn has_unsent(&self) -> bool {
        !(self.outbox.is_empty() && self.channels.commands.is_empty())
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

/// Takes the waiting events, with the roots of their replies.
fn take_group(out: &mut Vec<Event>, known: &ThreadRoots) -> EventGroup {
    let mut roots = ThreadRoots::default();
    for event in out.iter() {
        if let Event::Record(record) = event {
            roots.copy_from(known, record);
        }
    }
    (std::mem::take(out), roots)
}

/// Returns the server's error if it disconnected this device to make room for another device. Reconnecting would
/// disconnect the other device in turn.
fn device_eviction_error(action: &DriverInput) -> Option<Refusal> {
    let DriverInput::Pushed(Push::Closing(refusal), _) = action else { return None };
    (refusal.code() == Some(Code::LimitReached)).then(|| refusal.clone())
}

/// Whether another attempt, on this or a new connection, might succeed.
pub(crate) fn is_retryable(error: &Error) -> bool {
    match error {
        Error::Refused(refusal) => may_succeed_later(refusal),
        Error::Unreachable { .. } | Error::Closed { .. } | Error::Timeout { .. } | Error::TokensNotSaved { .. } => true,
        Error::Protocol(_) | Error::TooLarge { .. } | Error::Tls { .. } | Error::SpeaksTls | Error::SpeaksHttp => false,
    }
}

fn history_query(fill: Fill, limit: u32) -> HistoryQuery {
    HistoryQuery { conversation: fill.conversation, from: fill.from, to: fill.to, limit, newest_first: false }
}

fn frame_too_large_refusal(bytes: usize, limit: usize) -> Refusal {
    Refusal::local(Code::TooLong, format!("a frame of {bytes} bytes exceeds the server's limit of {limit}"))
}

/// Whether the server's refusal of a history read means that this user may see none of the conversation.
fn means_history_is_inaccessible(refusal: &Refusal) -> bool {
    matches!(refusal.code(), Some(Code::NoSuchConversation | Code::NotMember))
}

/// Whether the server's refusal of a stream read means that the message is gone, at least for this user.
fn means_message_is_inaccessible(refusal: &Refusal) -> bool {
    means_history_is_inaccessible(refusal) || matches!(refusal.code(), Some(Code::BadRange | Code::NotAllowed))
}

/// Whether the same request may succeed later. An internal server error says nothing about whether the data exists.
fn may_succeed_later(refusal: &Refusal) -> bool {
    refusal.is_of_the_moment() || refusal.code() == Some(Code::Internal)
}
