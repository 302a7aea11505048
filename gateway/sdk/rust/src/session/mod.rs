//! A device session: a connection that reconnects automatically. Sent messages are neither lost nor duplicated, and no
//! incoming record is missed.
//!
//! One task (`driver`) runs the session, using the logic in [`Inbox`] and [`Outbox`]. The holder of a
//! [`Session`] must keep consuming its events. Otherwise nothing more is read from the connection, including acks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::DeviceClass;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::AbortHandle;

use crate::{
    Connection, Error, Interest, MessageClock, Options, Outgoing, Push, SendOutcome, SessionOver, ThreadRoots, User,
};
use driver::{Driver, DriverChannels, EstablishedConnection};

mod control;
mod driver;
mod event;
mod inbox;
mod outbox;
mod pacer;
mod renewal;
mod sign_out;
mod stall;
mod streams;
mod subscriptions;

pub use control::SessionControl;
pub(crate) use driver::is_retryable;
pub use event::{Event, Progress};
pub use inbox::{Backlog, Fill, Inbox, StillBehind};
pub use outbox::{Batch, BatchLimits, Outbox, Settled};
pub use sign_out::end_session;
#[cfg(feature = "sqlite")]
pub(crate) use streams::FOLLOWED_STREAMS_MAX;

/// Maximum number of event batches that the application has not consumed. Beyond this, the session stops reading.
const QUEUED_EVENT_BATCHES_MAX: usize = 64;
/// Maximum number of queued [`SessionSender::send`] calls.
const QUEUED_SENDS_MAX: usize = 64;
/// How long a [`TokenSource`] may take. That is enough for a refresh on a very slow link.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(60);

/// Supplies access tokens.
pub trait TokenSource: Send + Sync + 'static {
    /// Returns a currently valid token. `rejected` means that the previous one must not be returned again, because the
    /// server rejected it or because it is about to expire. The call is cancelled if the network changes or the session
    /// is closed or suspended. After 60 s it is cancelled too, and repeated later.
    fn token(&self, rejected: bool) -> Pin<Box<dyn Future<Output = Result<String, Error>> + Send + '_>>;

    /// The details of the `session_over` with which `token` has failed, from [`Connection::session_over`]. Without
    /// them, a restore of the server and a deleted account both look like a sign-out.
    fn session_over(&self) -> Option<SessionOver> {
        None
    }
}

/// Asks `source` for a token, with a time limit.
async fn ask_for_token(source: &dyn TokenSource, rejected: bool) -> Result<String, Error> {
    let asked = tokio::time::timeout(TOKEN_TIMEOUT, source.token(rejected)).await;
    asked.unwrap_or(Err(Error::Timeout { after: TOKEN_TIMEOUT }))
}

/// A fixed token. If the server rejects it, the session tries it once more and then returns the server's error.
impl TokenSource for String {
    fn token(&self, _rejected: bool) -> Pin<Box<dyn Future<Output = Result<String, Error>> + Send + '_>> {
        Box::pin(std::future::ready(Ok(self.clone())))
    }
}

/// Observes a session's pushes as the server sent them, before records are deduplicated and ordered. For checkers and
/// diagnostics.
///
/// The observer is called on the session's task and must not block.
pub trait PushObserver: Send + Sync + 'static {
    /// Called when a new connection is made. Later pushes arrive on that connection.
    fn connected(&mut self);

    /// Called for each push (a frame that the server sends unrequested).
    fn pushed(&mut self, push: &Push);
}

/// A no-op observer.
impl PushObserver for () {
    fn connected(&mut self) {}

    fn pushed(&mut self, _: &Push) {}
}

/// Session options.
#[derive(Clone, Debug)]
pub struct SessionOptions {
    /// Options for each connection.
    pub connection: Options,
    /// Device name. Stable per installation.
    pub device: String,
    /// Whether to receive records. If `false`, the session only sends.
    pub attach: bool,
    /// Which of the records that were sent before this session started are delivered to the application.
    pub backlog: Backlog,
    /// The position to resume receiving from.
    pub progress: Progress,
    /// The session ends after this long without a connection, or without the server accepting any message. `None` means
    /// never.
    pub give_up_after: Option<Duration>,
    /// Initial reconnect delay.
    pub backoff_base: Duration,
    /// Maximum reconnect delay.
    pub backoff_max: Duration,
    /// Maximum number of messages that are not yet acknowledged or refused. Beyond this, `send` waits.
    pub unsettled_max: usize,
    /// Maximum number of records buffered while earlier records are missing. Beyond this, they are dropped and read
    /// again later.
    pub held_max: usize,
    /// Limits on the batches in which messages are sent. The server's limits also apply.
    pub batches: BatchLimits,
    /// The type of the device. The server limits the connected devices of each class.
    pub device_class: DeviceClass,
    /// The conversations whose messages are received live. In the others, the session reports [`Event::Head`], and
    /// reads the records once the conversation is included or preferred, or a record of it is pushed nevertheless. The
    /// session cursor does not advance until then. A server that finds the list too long ignores it.
    pub interest: Interest,
    /// Whether to receive the conversation list first, and then read the missed records at the pace of the link. Other
    /// requests then wait less than a second behind them, and a new connection continues after the last page. Otherwise
    /// the server pushes the records, which needs fewer round trips, unless the last catch-up was cut off.
    pub paces_catch_up: bool,
    /// How long a suspended session may stay connected for its unacknowledged messages.
    pub suspend_grace: Duration,
    /// Whether to keep trying if something other than the server answers, as the sign-in page of a public network
    /// does. Otherwise an untrusted certificate or an HTTP response ends the session. Set it on phones.
    pub expects_captive_portals: bool,
}

impl Default for SessionOptions {
    fn default() -> SessionOptions {
        SessionOptions {
            connection: Options::default(),
            device: String::new(),
            attach: true,
            backlog: Backlog::Newest,
            progress: Progress::default(),
            give_up_after: None,
            backoff_base: Duration::from_millis(100),
            backoff_max: Duration::from_secs(5),
            unsettled_max: 4096,
            held_max: 10_000,
            batches: BatchLimits::default(),
            device_class: DeviceClass::Other,
            interest: Interest::All,
            paces_catch_up: false,
            suspend_grace: Duration::from_secs(5),
            expects_captive_portals: false,
        }
    }
}

/// A device that is signed in.
pub struct Session {
    sender: SessionSender,
    control: SessionControl,
    events: mpsc::Receiver<EventGroup>,
    buffered: VecDeque<Event>,
    /// The roots of the replies in the latest group of events.
    roots: ThreadRoots,
    task: AbortHandle,
}

/// A handle for sending over a session. Clones share the session.
#[derive(Clone)]
pub struct SessionSender {
    commands: mpsc::Sender<Vec<(Outgoing, Submission)>>,
    current: watch::Receiver<Option<CurrentConnection>>,
    unreadable: watch::Receiver<UnreadableHeads>,
    end: watch::Receiver<Option<SessionEnd>>,
}

/// Waits for an open connection, and returns it with its session. An error is final.
pub(crate) type Connect = dyn Fn() -> BoxFuture<'static, Result<(SessionSender, Connection), Error>> + Send + Sync;

/// The reason for which a session has ended.
type SessionEnd = (Error, Option<SessionOver>);

/// The conversations whose missed records the server fails to return, each with its newest seq_id.
type UnreadableHeads = BTreeMap<ConversationId, SeqId>;

/// The parts of a submitted message that [`Outgoing`] lacks.
struct Submission {
    /// The root of the message's thread, or 0.
    root: SeqId,
    /// Whether the message is posted to a room, of which the user need not be a member.
    is_for_room: bool,
    outcome: oneshot::Sender<SendOutcome>,
}

/// Events that reach the application together, with the roots of their replies.
type EventGroup = (Vec<Event>, ThreadRoots);

/// The current connection.
#[derive(Clone)]
struct CurrentConnection {
    connection: Connection,
    user: User,
    clock: MessageClock,
}

/// The pending outcome of a sent message.
pub struct Ticket(oneshot::Receiver<SendOutcome>);

impl Ticket {
    /// Waits for the outcome of the send. An error means that the session ended first, so it is unknown whether the
    /// message was stored.
    pub async fn settled(mut self) -> Result<SendOutcome, Error> {
        self.settle().await
    }

    /// Waits for the message's outcome. Unlike `settled`, it only borrows the ticket, so it can be awaited alongside
    /// other futures. Do not call it again after it has returned.
    pub async fn settle(&mut self) -> Result<SendOutcome, Error> {
        (&mut self.0).await.map_err(|_| Error::Closed { reason: "the session ended".into() })
    }
}

impl Session {
    /// Starts a session. Fails if the first connection fails. Afterwards the session reconnects automatically.
    pub async fn start(server: &str, options: SessionOptions, tokens: Arc<dyn TokenSource>) -> Result<Session, Error> {
        Session::start_observed(server, options, tokens, Box::new(())).await
    }

    /// Like `start`, but also passes every server push to an observer.
    pub async fn start_observed(
        server: &str,
        options: SessionOptions,
        tokens: Arc<dyn TokenSource>,
        observer: Box<dyn PushObserver>,
    ) -> Result<Session, Error> {
        let control = SessionControl::new(&options);
        let mut session = PreparedSession::new(server, options, tokens, observer, control);
        let first = session.driver.connect().await?;
        Ok(session.spawn(Some(first)))
    }

    /// Starts a session that makes its first connection like any later one, and reports each failed attempt.
    #[cfg(feature = "sqlite")]
    pub(crate) fn start_offline(
        server: &str,
        options: SessionOptions,
        tokens: Arc<dyn TokenSource>,
        control: SessionControl,
    ) -> Session {
        PreparedSession::new(server, options, tokens, Box::new(()), control).spawn(None)
    }

    /// Returns the next event. An error means that the session has ended.
    pub async fn next(&mut self) -> Result<Event, Error> {
        loop {
            if let Some(event) = self.buffered.pop_front() {
                return Ok(event);
            }
            let group = self.next_group().await?;
            self.buffered.extend(group);
        }
    }

    /// Returns the buffered events, or waits for the next batch of events. An error means that the session has ended.
    pub async fn next_group(&mut self) -> Result<Vec<Event>, Error> {
        if !self.buffered.is_empty() {
            return Ok(self.buffered.drain(..).collect());
        }
        match self.events.recv().await {
            Some((group, roots)) => {
                self.roots = roots;
                Ok(group)
            }
            None => Err(self.sender.end_reason().await),
        }
    }

    /// The roots of the replies, and the calls, among the events that were returned last.
    pub fn thread_roots(&self) -> &ThreadRoots {
        &self.roots
    }

    /// Returns a handle for sending, usable while events are awaited elsewhere.
    pub fn sender(&self) -> SessionSender {
        self.sender.clone()
    }

    /// Returns a handle for suspending and resuming the session, and for its subscriptions.
    pub fn control(&self) -> SessionControl {
        self.control.clone()
    }

    /// Ends the session at once, leaving the outcome of unacknowledged messages unknown. A session that is merely
    /// dropped finishes sending its messages first.
    pub fn close(&self) {
        self.task.abort();
        if let Some((connection, _)) = self.sender.current_connection() {
            connection.close();
        }
    }

    /// The details of the `session_over` with which the session has ended, if it has.
    pub fn session_over(&self) -> Option<SessionOver> {
        self.sender.end.borrow().as_ref().and_then(|(_, details)| details.clone())
    }
}

/// A session whose task has not been started.
struct PreparedSession {
    driver: Driver,
    sender: SessionSender,
    control: SessionControl,
    events: mpsc::Receiver<EventGroup>,
    end: watch::Sender<Option<SessionEnd>>,
}

impl PreparedSession {
    fn new(
        server: &str,
        options: SessionOptions,
        tokens: Arc<dyn TokenSource>,
        observer: Box<dyn PushObserver>,
        control: SessionControl,
    ) -> PreparedSession {
        let (commands, command_queue) = mpsc::channel(QUEUED_SENDS_MAX);
        let (event_queue, events) = mpsc::channel(QUEUED_EVENT_BATCHES_MAX);
        let (current, current_receiver) = watch::channel(None);
        let (unreadable, unreadable_receiver) = watch::channel(UnreadableHeads::new());
        let channels = DriverChannels { commands: command_queue, events: event_queue, current, unreadable, observer };
        let driver = Driver::new(server, options, tokens, channels, control.clone());
        let end = watch::Sender::new(None);
        let sender = SessionSender {
            commands,
            current: current_receiver,
            unreadable: unreadable_receiver,
            end: end.subscribe(),
        };
        PreparedSession { driver, sender, control, events, end }
    }

    /// Starts the task, which makes the first connection unless that is given.
    fn spawn(self, first: Option<EstablishedConnection>) -> Session {
        let PreparedSession { mut driver, sender, control, events, end } = self;
        let task = tokio::spawn(async move {
            let error = driver.run(first).await;
            // Publish the error before the driver is dropped, so that the reason is available when pending `Ticket`s
            // fail.
            let _ = end.send(Some((error, driver.session_over.take())));
        });
        Session {
            sender,
            control,
            events,
            buffered: VecDeque::new(),
            roots: ThreadRoots::default(),
            task: task.abort_handle(),
        }
    }
}

impl SessionSender {
    /// Queues a message to be sent after all earlier messages. Waits while too many messages await their outcome.
    pub async fn send(&self, message: Outgoing) -> Result<Ticket, Error> {
        self.send_in_thread(message, SeqId(0)).await
    }

    /// Like [`SessionSender::send`], for a reply to the message `root`. 0 names no thread.
    pub async fn send_in_thread(&self, message: Outgoing, root: SeqId) -> Result<Ticket, Error> {
        let mut tickets = self.send_all_in_threads(vec![(message, root)]).await?;
        tickets.pop().ok_or_else(|| Error::Closed { reason: "the session ended".into() })
    }

    /// Queues messages to be sent after all earlier messages. Returns one ticket per message, in order, for awaiting
    /// its outcome.
    pub async fn send_all(&self, messages: Vec<Outgoing>) -> Result<Vec<Ticket>, Error> {
        self.send_all_in_threads(messages.into_iter().map(|message| (message, SeqId(0))).collect()).await
    }

    /// Like [`SessionSender::send_all`], with the root of each message's thread, or 0.
    pub async fn send_all_in_threads(&self, messages: Vec<(Outgoing, SeqId)>) -> Result<Vec<Ticket>, Error> {
        self.submit(messages, false).await
    }

    /// Like [`SessionSender::send_in_thread`], but the message gives the inbox no conversation.
    pub(crate) async fn post_to_room(&self, message: Outgoing, root: SeqId) -> Result<Ticket, Error> {
        let mut tickets = self.submit(vec![(message, root)], true).await?;
        tickets.pop().ok_or_else(|| Error::Closed { reason: "the session ended".into() })
    }

    async fn submit(&self, messages: Vec<(Outgoing, SeqId)>, is_for_room: bool) -> Result<Vec<Ticket>, Error> {
        let mut tickets = Vec::with_capacity(messages.len());
        let mut owned = Vec::with_capacity(messages.len());
        for (message, root) in messages {
            let (outcome, ticket) = oneshot::channel();
            owned.push((message, Submission { root, is_for_room, outcome }));
            tickets.push(Ticket(ticket));
        }
        let gone = |_| Error::Closed { reason: "the session ended".into() };
        self.commands.send(owned).await.map_err(gone)?;
        Ok(tickets)
    }

    /// Returns the current connection, for making requests. Waits while disconnected.
    pub async fn connection(&self) -> Result<Connection, Error> {
        Ok(self.wait_until_connected().await?.connection)
    }

    /// Returns the current connection and its clock, or `None` while disconnected.
    pub(crate) fn current_connection(&self) -> Option<(Connection, MessageClock)> {
        self.current.borrow().as_ref().map(|current| (current.connection.clone(), current.clock))
    }

    /// Returns the signed-in user's id, or `None` while disconnected.
    pub(crate) fn current_user(&self) -> Option<UserId> {
        self.current.borrow().as_ref().map(|current| current.user.id)
    }

    /// The conversations whose missed records the server fails to return, as when its copy is damaged. Their later
    /// records wait, while the session keeps trying. Other conversations are not affected.
    pub fn unreadable_conversations(&self) -> BTreeSet<ConversationId> {
        self.unreadable.borrow().keys().copied().collect()
    }

    /// Follows the unreadable conversations and their newest seq_ids.
    #[cfg(feature = "sqlite")]
    pub(crate) fn watch_unreadable(&self) -> watch::Receiver<UnreadableHeads> {
        self.unreadable.clone()
    }

    /// Whether the session has ended for good.
    pub(crate) fn has_ended(&self) -> bool {
        self.commands.is_closed()
    }

    /// The signed-in user.
    pub async fn user(&self) -> Result<User, Error> {
        Ok(self.wait_until_connected().await?.user)
    }

    /// The clock for generating message ids.
    pub fn clock(&self) -> MessageClock {
        self.current.borrow().as_ref().map_or_else(MessageClock::default, |current| current.clock)
    }

    /// Waits for a connection that has not closed. An error is the reason for which the session has ended.
    pub(crate) async fn wait_for_open_connection(&self) -> Result<Connection, Error> {
        let is_open =
            |current: &Option<CurrentConnection>| current.as_ref().is_some_and(|it| !it.connection.is_closed());
        let open = self.current.clone().wait_for(is_open).await.ok().and_then(|current| current.clone());
        match open {
            Some(current) => Ok(current.connection),
            None => Err(self.end_reason().await),
        }
    }

    pub(crate) fn connector(&self) -> Box<Connect> {
        let sender = self.clone();
        let connect = move || {
            let sender = sender.clone();
            async move { sender.wait_for_open_connection().await.map(|connection| (sender, connection)) }.boxed()
        };
        Box::new(connect)
    }

    async fn end_reason(&self) -> Error {
        let ended = self.end.clone().wait_for(Option::is_some).await.ok().and_then(|end| end.clone());
        ended.map_or_else(|| Error::Closed { reason: "the session ended".into() }, |(reason, _)| reason)
    }

    async fn wait_until_connected(&self) -> Result<CurrentConnection, Error> {
        let mut watch = self.current.clone();
        let current =
            watch.wait_for(Option::is_some).await.map_err(|_| Error::Closed { reason: "the session ended".into() })?;
        current.clone().ok_or_else(|| Error::Closed { reason: "the session ended".into() })
    }
}
