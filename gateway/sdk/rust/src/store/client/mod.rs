//! A client that keeps a [`Store`] in sync with the server, and works while the server is unreachable.
//!
//! One task runs eight loops: `receive` stores the session's events, `send` empties the send queue, `upload` uploads the
//! queue's files, `refresh` fetches the data that the server does not push, `audit` looks for text that it has removed
//! unannounced, `gaps` reads the messages that follow damaged history, `expire` deletes expired messages, and
//! `keys` keeps the keys of encrypted conversations up to date. They all start over when damage has emptied the store,
//! and after a `reset` of the cursor.
//!
//! Invariants:
//!
//! - The application is told of a change only after the change is on disk.
//! - The client sends nothing until it has confirmed that the signed-in user owns the local store.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::{Code, Extras};
use tokio::sync::{Mutex, Notify, mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::tables::repeat_after_repair;
use super::{QueueChange, QueueId, QueuedMessage, Store, StoreError};
use crate::session::{Connect, is_retryable};
use crate::{
    Calls, Connection, Conversation, Error, Event, HistoryQuery, Outgoing, SessionControl, SessionOptions, SessionOver,
    SessionSender, StreamWriter, Tls, TokenSource, Transfers,
};

mod audit;
mod contacts;
mod encrypted;
mod expire;
mod files;
mod gaps;
mod history;
#[cfg_attr(not(feature = "encryption"), path = "without_keys.rs")]
mod keys;
mod lanes;
mod lifecycle;
mod members;
mod names;
mod receive;
mod refresh;
mod remote;
mod reset;
mod rooms;
mod send;
mod sign_out;
mod updates;
mod upload;

#[cfg(feature = "encryption")]
pub use keys::Keys;
pub use updates::{Update, Updates};

/// Maximum number of updates that the application has not consumed. Beyond this, the client stops receiving.
const QUEUED_UPDATES_MAX: usize = 1024;
/// Maximum number of attempts to read a history page. The read is repeated if edits or reactions arrive while it is in
/// progress.
const HISTORY_READS_MAX: usize = 5;
/// Maximum number of times that a client fills a damaged store again. After that, the disk must be failing.
const REFILLS_MAX: usize = 3;

/// A device with a local store. Clones share the device, which stops when the last clone is dropped.
#[derive(Clone)]
pub struct Client {
    shared: Arc<SharedClientState>,
    _stop_on_drop: Arc<DropGuard>,
}

/// The state that the client's handles and its task share.
struct SharedClientState {
    #[cfg(feature = "encryption")]
    this: std::sync::Weak<SharedClientState>,
    store: Store,
    /// The handle for the client's own calls, which cannot write once the store has been emptied.
    fenced_store: Store,
    control: SessionControl,
    /// The current link to the server. `None` while the client is offline.
    link: watch::Sender<Option<SessionConnection>>,
    tls: Option<Tls>,
    transfers: OnceLock<Result<Transfers, String>>,
    /// Keeps messages in the order of the application's calls while a file is being copied.
    enqueue_turn: Mutex<()>,
    wake_send: Notify,
    wake_edits: Notify,
    wake_upload: Notify,
    wake_refresh: Notify,
    wake_expire: Notify,
    are_contacts_stale: AtomicBool,
    /// The store's encrypted conversations, each with the record from which it is.
    encrypted: parking_lot::Mutex<BTreeMap<ConversationId, SeqId>>,
    keys: keys::KeysState,
    /// Whether the current connection has caught up. Until then, the link is left to the list and its names.
    is_caught_up: watch::Sender<bool>,
    sign_in: sign_out::SignIn,
    has_signed_out: AtomicBool,
    /// Set when the server has ended the session.
    session_over: OnceLock<SessionOver>,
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
        let changes = store.watch();
        let shared = Arc::new_cyclic(|_this| SharedClientState {
            #[cfg(feature = "encryption")]
            this: _this.clone(),
            fenced_store: store.fenced(),
            store,
            control: SessionControl::new(&options),
            link: watch::Sender::new(None),
            tls: options.connection.tls.clone(),
            transfers: OnceLock::new(),
            enqueue_turn: Mutex::new(()),
            wake_send: Notify::new(),
            wake_edits: Notify::new(),
            wake_upload: Notify::new(),
            wake_refresh: Notify::new(),
            wake_expire: Notify::new(),
            are_contacts_stale: AtomicBool::new(true),
            encrypted: Default::default(),
            keys: Default::default(),
            is_caught_up: watch::Sender::new(false),
            sign_in: sign_out::SignIn { server: server.to_owned(), options: options.clone(), tokens: tokens.clone() },
            has_signed_out: AtomicBool::new(false),
            session_over: OnceLock::new(),
            stop: CancellationToken::new(),
        });
        let (updates, receiver) = mpsc::channel(QUEUED_UPDATES_MAX);
        tokio::spawn(Worker { shared: shared.clone(), updates }.run(server.to_owned(), options, tokens));
        (Client { _stop_on_drop: Arc::new(shared.stop.clone().drop_guard()), shared }, Updates { receiver, changes })
    }

    /// The store, for reading.
    pub fn store(&self) -> &Store {
        &self.shared.store
    }

    /// Queues a message, and returns once the queue is on disk. The client sends the message after all earlier ones
    /// of its conversation, now or after a reconnect or restart. [`Store::clock`] supplies message ids.
    pub async fn send(&self, message: Outgoing) -> Result<QueueId, StoreError> {
        self.send_with_files(message, Vec::new()).await
    }

    /// Queues a text message, like [`Client::send`].
    pub async fn send_text(&self, conversation: ConversationId, text: &str) -> Result<QueueId, StoreError> {
        let clock = self.shared.with_store(Store::clock).await?;
        self.send(Outgoing::text(conversation, text, clock)).await
    }

    /// Starts a streamed message, like [`SessionSender::open_stream`]. It is not queued, so it needs a connection.
    pub async fn open_stream(&self, conversation: ConversationId, extras: Extras) -> Result<StreamWriter, StoreError> {
        self.open_stream_in_thread(conversation, SeqId(0), extras).await
    }

    /// Like [`Client::open_stream`], for a reply to the message `root`. 0 names no thread.
    pub async fn open_stream_in_thread(
        &self,
        conversation: ConversationId,
        root: SeqId,
        extras: Extras,
    ) -> Result<StreamWriter, StoreError> {
        let link = self.shared.link.borrow().clone().ok_or(StoreError::Offline)?;
        Ok(link.sender.open_stream_in_thread(conversation, root, extras).await?)
    }

    /// Begins to follow the user's calls, until the result is dropped or the client stops. Open one for the device, and
    /// keep it. This works while offline too, and must be called within a tokio runtime.
    pub fn open_calls(&self) -> Calls {
        Calls::spawn(self.connector(), self.signal_cipher())
    }

    /// Queues a message that the server refused for sending again, as a new message. A lost edit is made again
    /// instead. Returns `None` if `id` does not identify a refused message.
    pub async fn retry(&self, id: QueueId) -> Result<Option<QueueId>, StoreError> {
        self.change_queue(move |store| store.requeue_refused(id)).await
    }

    /// Replaces the text or caption of a queued message, unless it may have reached the server. A waiting message keeps
    /// its place. A refused one is sent again, as by [`Client::retry`].
    pub async fn edit_queued(&self, id: QueueId, text: &str) -> Result<QueueChange, StoreError> {
        let text = text.to_owned();
        self.change_queue(move |store| store.edit_unsent(id, &text)).await
    }

    /// Removes a message and its files from the queue, unless it may have reached the server.
    pub async fn cancel(&self, id: QueueId) -> Result<QueueChange, StoreError> {
        self.change_queue(move |store| store.delete_unsent(id, |_| true)).await
    }

    /// Like [`Client::cancel`], but only if the message was refused, or one of its files is not uploaded yet. Returns
    /// whether it was removed.
    pub async fn discard(&self, id: QueueId) -> Result<bool, StoreError> {
        let is_stuck =
            |queued: &QueuedMessage| queued.refusal.is_some() || queued.files.iter().any(|file| file.media.is_none());
        Ok(self.change_queue(move |store| store.delete_unsent(id, is_stuck)).await? == QueueChange::Done)
    }

    /// Marks a conversation as read up to the record `upto`. The server is told when the client is online.
    pub async fn mark_read(&self, conversation: ConversationId, upto: SeqId) -> Result<(), StoreError> {
        self.shared.with_store(move |store| repeat_after_repair(|| store.mark_read(conversation, upto))).await?;
        self.shared.wake_refresh.notify_one();
        Ok(())
    }

    /// Opens the 1:1 conversation with the named user, and adds it to the store. Needs a connection.
    pub async fn open_direct(&self, name: &str) -> Result<Conversation, StoreError> {
        let conversation = self.connection()?.open_direct_named(name).await?;
        self.add_conversation(conversation).await
    }

    /// Like [`Client::open_direct`], for a user's id.
    pub async fn open_direct_with(&self, user: UserId) -> Result<Conversation, StoreError> {
        let conversation = self.connection()?.open_direct(user).await?;
        self.add_conversation(conversation).await
    }

    async fn add_conversation(&self, conversation: Conversation) -> Result<Conversation, StoreError> {
        if let Ok(connection) = self.connection() {
            self.shared.take_encrypted_rows(&connection).await?;
        }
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
            let page = self.shared.read_history(&self.connection()?, query).await?;
            let added = self.shared.with_store(move |store| store.prepend_history(conversation, from, page)).await?;
            if let Some(added) = added {
                self.shared.wake_refresh.notify_one();
                self.shared.wake_expire.notify_one();
                return Ok(added);
            }
        }
        Ok(0)
    }

    /// Returns the current connection, for requests such as reactions and recalls, whose results reach the store as
    /// events. Fails with [`StoreError::Offline`] while there is none.
    pub fn connection(&self) -> Result<Connection, StoreError> {
        self.shared.link.borrow().as_ref().map(|link| link.connection.clone()).ok_or(StoreError::Offline)
    }

    /// Like [`SessionSender::unreadable_conversations`]. Empty while the client is offline. The store shows their later
    /// messages nevertheless, from [`Store::first_after_gap`].
    pub fn unreadable_conversations(&self) -> BTreeSet<ConversationId> {
        self.shared.link.borrow().as_ref().map(|link| link.sender.unreadable_conversations()).unwrap_or_default()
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

    fn connector(&self) -> Box<Connect> {
        let (link, stop) = (self.shared.link.subscribe(), self.shared.stop.clone());
        let connect = move || {
            let (mut link, stop) = (link.clone(), stop.clone());
            let is_open = |link: &Option<SessionConnection>| link.as_ref().is_some_and(|it| !it.connection.is_closed());
            async move {
                let open = stop.run_until_cancelled(link.wait_for(is_open)).await.and_then(|link| link.ok()?.clone());
                let stopped = || Error::Closed { reason: "the client has stopped".into() };
                open.map(|link| (link.sender, link.connection)).ok_or_else(stopped)
            }
            .boxed()
        };
        Box::new(connect)
    }

    /// Changes the send queue, and wakes the loops that work on it even if the caller has stopped waiting.
    async fn change_queue<T: Send + 'static>(
        &self,
        change: impl Fn(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let shared = self.shared.clone();
        let change_and_wake = move |store: &Store| {
            let result = repeat_after_repair(|| change(store));
            shared.wake_send.notify_one();
            shared.wake_upload.notify_one();
            shared.wake_edits.notify_one();
            shared.wake_expire.notify_one();
            result
        };
        self.shared.with_store(change_and_wake).await
    }
}

impl SharedClientState {
    /// Runs a function that uses the local store, on a thread that may block.
    async fn with_store<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = self.fenced_store.clone();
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
        let mut refills = 0;
        let error = loop {
            let Err(error) = self.run_loops(&server, options.clone(), tokens.clone()).await;
            self.shared.link.send_replace(None);
            if !matches!(error, StoreError::Damaged(_)) || refills == REFILLS_MAX {
                break error;
            }
            refills += 1;
            self.begin_refill(&error).await;
        };
        self.shared.stop.cancel();
        let error = self.clear_store_if_signed_out(error).await;
        // Ignore a send error: it only means that the application has dropped `Updates`.
        let _ = self.updates.send(Err(error)).await;
    }

    async fn run_loops(
        &self,
        server: &str,
        options: SessionOptions,
        tokens: Arc<dyn TokenSource>,
    ) -> Result<Infallible, StoreError> {
        let mut repairs = self.shared.store.watch_repairs();
        let encrypted = self.shared.with_store(Store::encrypted_conversations).await?;
        self.shared.encrypted.lock().extend(encrypted);
        loop {
            let reset = tokio::select! {
                reset = self.receive_events(server, options.clone(), tokens.clone()) => reset?,
                ended = self.send_queued_messages() => return ended,
                ended = self.upload_queued_files() => return ended,
                ended = self.refresh_when_woken() => return ended,
                ended = self.audit_periodically() => return ended,
                ended = self.read_past_gaps() => return ended,
                ended = self.expire_messages() => return ended,
                ended = self.maintain_keys() => return ended,
                _ = repairs.changed() => return Err(repaired_error()),
                () = self.shared.stop.cancelled() => return Err(stopped_error()),
            };
            tokio::select! {
                followed = self.follow_reset(reset, server, options.clone(), tokens.clone()) => followed?,
                () = self.shared.stop.cancelled() => return Err(stopped_error()),
            }
        }
    }

    async fn begin_refill(&self, damage: &StoreError) {
        self.shared.is_caught_up.send_replace(false);
        self.shared.are_contacts_stale.store(true, Ordering::Relaxed);
        let error = Error::Closed { reason: damage.to_string() };
        self.report(Update::Event(Event::Offline { error, retry_in: Duration::ZERO })).await;
        self.report(Update::Repaired).await;
    }

    async fn report(&self, update: Update) {
        // A send error only means that the application dropped `Updates`.
        let _ = self.updates.send(Ok(update)).await;
    }
}

/// Whether a request may succeed later, if only on a connection with a new token.
fn is_temporary(error: &Error) -> bool {
    is_retryable(error) || matches!(error.code(), Some(Code::Unauthenticated | Code::SessionOver))
}

/// The error of a loop that finds that somebody else has repaired the store.
fn repaired_error() -> StoreError {
    StoreError::Damaged("another call has found the damage".into())
}

fn stopped_error() -> StoreError {
    Error::Closed { reason: "the client has stopped".into() }.into()
}
