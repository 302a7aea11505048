//! A client that keeps a [`Store`] in sync with the server, and works while the server is unreachable.
//!
//! One task runs four loops: `receive` stores the session's events, `send` empties the send queue, `refresh` fetches
//! the data that the server does not push, and `expire` deletes expired messages.
//!
//! Invariants:
//!
//! - The application is told of a change only after the change is on disk.
//! - The client sends nothing until it has confirmed that the signed-in user owns the local store.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use skein_ids::{ConversationId, SeqId};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{QueueId, Store, StoreError};
use crate::{
    Connection, Conversation, Error, Event, HistoryQuery, Outgoing, SendOutcome, SessionControl, SessionOptions,
    SessionSender, TokenSource,
};

mod expire;
mod lifecycle;
mod receive;
mod refresh;
mod send;

/// Maximum number of updates that the application has not consumed. Beyond this, the client stops receiving.
const QUEUED_UPDATES_MAX: usize = 1024;
/// Maximum number of attempts to read a history page. The read is repeated if edits or reactions arrive while it is in
/// progress.
const HISTORY_READS_MAX: usize = 5;

/// A device with a local store. Clones share the device, which stops when the last clone is dropped.
#[derive(Clone)]
pub struct Client {
    shared: Arc<SharedClientState>,
    _stop_on_drop: Arc<DropGuard>,
}

/// A client's updates, in order.
///
/// The application must keep consuming the updates. While their queue is full, the client reads nothing from the
/// server, not even replies to requests. If the updates are not needed, drop this value.
pub struct Updates {
    receiver: mpsc::Receiver<Result<Update, StoreError>>,
}

/// Notifies the application of a change that has already been written to the local store.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[expect(clippy::large_enum_variant, reason = "nearly all updates are events, the large variant")]
pub enum Update {
    /// An event of the session. Each record is reported once, and in order within its conversation.
    /// [`Event::Offline`] is also reported for each failed attempt to make the first connection.
    Event(Event),
    /// The server has stored a queued message or has permanently refused it. If the ack was lost, this update may never
    /// be reported, but the stored message still arrives as a record.
    Settled {
        /// The message's id in the local send queue.
        id: QueueId,
        /// The server's answer.
        outcome: SendOutcome,
    },
    /// Contacts, profiles, conversations or messages were read from the server.
    Refreshed,
    /// Messages have expired.
    Expired,
}

/// The state that the client's handles and its task share.
struct SharedClientState {
    store: Store,
    control: SessionControl,
    /// The current link to the server. `None` while the client is offline.
    link: watch::Sender<Option<SessionConnection>>,
    wake_send: Notify,
    wake_refresh: Notify,
    wake_expire: Notify,
    are_contacts_stale: AtomicBool,
    stop: CancellationToken,
}

/// The session and its current connection.
#[derive(Clone)]
struct SessionConnection {
    sender: SessionSender,
    connection: Connection,
}

/// The client's background task.
struct Worker {
    shared: Arc<SharedClientState>,
    updates: mpsc::Sender<Result<Update, StoreError>>,
}

impl Client {
    /// Starts a client without waiting for a connection. Must be called within a tokio runtime.
    ///
    /// The session resumes from the position saved in the store, so `options.progress` is ignored. The session always
    /// subscribes to live delivery, paces its catch-up, and treats [`Backlog::Skip`](crate::Backlog::Skip) as
    /// [`Backlog::Newest`](crate::Backlog::Newest).
    pub fn start(
        server: &str,
        options: SessionOptions,
        tokens: Arc<dyn TokenSource>,
        store: Store,
    ) -> (Client, Updates) {
        let shared = Arc::new(SharedClientState {
            store,
            control: SessionControl::new(&options),
            link: watch::Sender::new(None),
            wake_send: Notify::new(),
            wake_refresh: Notify::new(),
            wake_expire: Notify::new(),
            are_contacts_stale: AtomicBool::new(true),
            stop: CancellationToken::new(),
        });
        let (updates, receiver) = mpsc::channel(QUEUED_UPDATES_MAX);
        tokio::spawn(Worker { shared: shared.clone(), updates }.run(server.to_owned(), options, tokens));
        (Client { _stop_on_drop: Arc::new(shared.stop.clone().drop_guard()), shared }, Updates { receiver })
    }

    /// The store, for reading.
    pub fn store(&self) -> &Store {
        &self.shared.store
    }

    /// Queues a message, and returns once the queue is on disk. The client sends the message after all earlier ones,
    /// now or after a reconnect or restart. [`Store::clock`] supplies message ids.
    pub async fn send(&self, message: Outgoing) -> Result<QueueId, StoreError> {
        let id = self.shared.with_store(move |store| store.enqueue(&message)).await?;
        self.shared.wake_send.notify_one();
        Ok(id)
    }

    /// Queues a text message, like [`Client::send`].
    pub async fn send_text(&self, conversation: ConversationId, text: &str) -> Result<QueueId, StoreError> {
        let clock = self.shared.with_store(Store::clock).await?;
        self.send(Outgoing::text(conversation, text, clock)).await
    }

    /// Queues a message that the server refused for sending again, as a new message. Returns `None` if `id` does not
    /// identify a refused message.
    pub async fn retry(&self, id: QueueId) -> Result<Option<QueueId>, StoreError> {
        let id = self.shared.with_store(move |store| store.requeue_refused(id)).await?;
        self.shared.wake_send.notify_one();
        Ok(id)
    }

    /// Removes a refused message from the queue. Returns false if `id` is not a refused message. Other messages cannot
    /// be removed, because the server may already have them.
    pub async fn discard(&self, id: QueueId) -> Result<bool, StoreError> {
        self.shared.with_store(move |store| store.discard_refused_message(id)).await
    }

    /// Marks a conversation as read up to the record `upto`. The server is told when the client is online.
    pub async fn mark_read(&self, conversation: ConversationId, upto: SeqId) -> Result<(), StoreError> {
        self.shared.with_store(move |store| store.mark_read(conversation, upto)).await?;
        self.shared.wake_refresh.notify_one();
        Ok(())
    }

    /// Opens the 1:1 conversation with the named user, and adds it to the store. Needs a connection.
    pub async fn open_direct(&self, name: &str) -> Result<Conversation, StoreError> {
        let conversation = self.connection()?.open_direct_named(name).await?;
        let event = Event::Row(Box::new(conversation.clone()));
        self.shared.with_store(move |store| store.apply(&[event])).await?;
        self.shared.wake_refresh.notify_one();
        Ok(conversation)
    }

    /// Fetches up to `limit` records that are older than the locally stored history, and stores them. Returns the
    /// number of messages added, which can be 0 even if [`Store::has_older`] is still true. Needs a connection to the
    /// server.
    pub async fn load_older(&self, conversation: ConversationId, limit: u32) -> Result<usize, StoreError> {
        for _ in 0..HISTORY_READS_MAX {
            let Some(from) = self.shared.with_store(move |store| store.newest_missing(conversation)).await? else {
                break;
            };
            let query = HistoryQuery { conversation, from, to: SeqId(0), limit, newest_first: true };
            let page = self.connection()?.history(query).await?;
            let added = self.shared.with_store(move |store| store.prepend_history(conversation, from, page)).await?;
            if let Some(added) = added {
                self.shared.wake_refresh.notify_one();
                self.shared.wake_expire.notify_one();
                return Ok(added);
            }
        }
        Ok(0)
    }

    /// Returns the current connection, for requests such as edits and recalls, whose results reach the store as
    /// events. Fails with [`StoreError::Offline`] while there is none.
    pub fn connection(&self) -> Result<Connection, StoreError> {
        self.shared.link.borrow().as_ref().map(|link| link.connection.clone()).ok_or(StoreError::Offline)
    }

    /// Waits until the client is connected. If it stops first, this fails and [`Updates::next`] returns the reason.
    pub async fn wait_until_online(&self) -> Result<Connection, StoreError> {
        let link = self.shared.stop.run_until_cancelled(self.shared.wait_for_link()).await;
        Ok(link.ok_or_else(stopped_error)?.connection)
    }

    /// Stops the client. Queued messages stay in the store, for the next client to send.
    pub fn close(&self) {
        self.shared.stop.cancel();
    }
}

impl Updates {
    /// Returns the next update. An error means that the client has stopped; the store can still be read. Cancelling
    /// this call loses no update.
    pub async fn next(&mut self) -> Result<Update, StoreError> {
        self.receiver.recv().await.unwrap_or_else(|| Err(stopped_error()))
    }
}

impl SharedClientState {
    /// Runs a function that uses the local store, on a thread that may block.
    async fn with_store<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = self.store.clone();
        let joined = tokio::task::spawn_blocking(move || call(&store)).await;
        joined.map_err(|error| StoreError::Database(error.to_string()))?
    }

    async fn wait_for_link(&self) -> SessionConnection {
        let mut changes = self.link.subscribe();
        loop {
            let current = changes.borrow_and_update().clone();
            if let Some(link) = current {
                return link;
            }
            // Waiting for a change cannot fail, because `self` keeps the channel's sender alive.
            let _ = changes.changed().await;
        }
    }
}

impl Worker {
    async fn run(self, server: String, options: SessionOptions, tokens: Arc<dyn TokenSource>) {
        let ended: Result<Infallible, StoreError> = tokio::select! {
            ended = self.receive_events(&server, options, tokens) => ended,
            ended = self.send_queued_messages() => ended,
            ended = self.refresh_when_woken() => ended,
            ended = self.expire_messages() => ended,
            () = self.shared.stop.cancelled() => Err(stopped_error()),
        };
        self.shared.link.send_replace(None);
        self.shared.stop.cancel();
        let Err(error) = ended;
        // Ignore a send error: it only means that the application has dropped `Updates`.
        let _ = self.updates.send(Err(error)).await;
    }

    async fn report(&self, update: Update) {
        // A send error only means that the application dropped `Updates`.
        let _ = self.updates.send(Ok(update)).await;
    }
}

fn stopped_error() -> StoreError {
    Error::Closed { reason: "the client has stopped".into() }.into()
}
