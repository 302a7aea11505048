//! The signalling of calls. The application carries the audio and video, usually with WebRTC.
//!
//! `tracker` decides, without I/O, with one `known` call and one `channel` for each call. `task` gives it the pushes
//! and makes its requests. The methods here make the requests that the application asks for.
//!
//! Invariant: every request has the same endpoint, so each reply says whether this device takes part, even if the reply
//! to its start or answer was lost.

mod channel;
mod event;
mod known;
mod task;
#[cfg(test)]
mod tests;
mod tracker;

use std::num::NonZeroU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use skein_ids::ConversationId;
use skein_model::Code;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

pub use event::{CallEvent, CallStatus};

use self::known::means_call_is_removed;
use self::tracker::Tracker;
use crate::session::{Connect, is_retryable};
use crate::{Backoff, Call, CallAccess, CallId, CallSignal, CallState, Connection, Error, MessageClock, SessionSender};

/// How long a request is repeated. It covers a failover, and is half of the default time for which a call rings.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A device's calls. It rings, keeps its calls alive through reconnects, and delivers their signals once and in order.
///
/// Requests wait for a connection and are repeated, for up to 30 s. They fail with `not_allowed` on a server without
/// calls. A start or an answer that is cancelled or times out may still take effect, which an event then reports.
///
/// Clones share the calls. Dropping the last one does not hang up, but the server ends a call whose device is silent.
#[derive(Clone)]
pub struct Calls {
    shared: Arc<Shared>,
    _stop_on_drop: Arc<DropGuard>,
}

/// The state that the handles and the task share.
struct Shared {
    connect: Box<Connect>,
    cipher: Option<Box<dyn SignalCipher>>,
    endpoint: u64,
    tracker: Mutex<Tracker>,
    /// Wakes the task and the readers of events.
    changed: Notify,
    /// The reason for which the session has ended.
    ended: OnceLock<Error>,
    started: Instant,
}

/// Encrypts and decrypts the data of signals. Each method returns `None` if the conversation is not encrypted.
pub(crate) trait SignalCipher: Send + Sync {
    fn seal<'a>(&'a self, signal: &'a CallSignal) -> BoxFuture<'a, Result<Option<String>, Error>>;
    fn open<'a>(&'a self, signal: &'a CallSignal) -> BoxFuture<'a, Result<Option<String>, Error>>;
}

impl SessionSender {
    /// Begins to follow the user's calls. Open one for the device, and keep it. The session must have `attach`, and
    /// another task must consume its events. Must be called within a tokio runtime.
    pub fn open_calls(&self) -> Calls {
        Calls::spawn(self.connector(), None)
    }
}

impl Calls {
    pub(crate) fn spawn(connect: Box<Connect>, cipher: Option<Box<dyn SignalCipher>>) -> Calls {
        let shared = Arc::new(Shared {
            connect,
            cipher,
            endpoint: rand::random::<NonZeroU64>().get(),
            tracker: Mutex::default(),
            changed: Notify::new(),
            ended: OnceLock::new(),
            started: Instant::now(),
        });
        let stop = CancellationToken::new();
        tokio::spawn(stop.clone().run_until_cancelled_owned(Box::pin(task::run(shared.clone()))));
        Calls { shared, _stop_on_drop: Arc::new(stop.drop_guard()) }
    }

    /// Returns the next event, which waits until it is read and goes to one reader. This can be cancelled without
    /// losing an event. An error means that the session has ended, and with it this device's part in every call.
    pub async fn next(&self) -> Result<CallEvent, Error> {
        loop {
            let changed = self.shared.changed.notified();
            if let Some(error) = self.shared.ended.get() {
                return Err(error.clone());
            }
            if let Some(event) = self.shared.tracker.lock().take_event() {
                return Ok(event);
            }
            changed.await;
        }
    }

    /// Rings the other user of a 1:1 conversation. If that user is calling at the same time, this answers their call
    /// instead, and the result is not [outgoing](CallStatus::is_outgoing).
    pub async fn start(&self, conversation: ConversationId, video: bool) -> Result<CallStatus, Error> {
        let (id, endpoint) = (&OnceLock::new(), self.shared.endpoint);
        let start = |connection: Connection, clock: MessageClock| async move {
            connection.start_call(conversation, *id.get_or_init(|| clock.id()), endpoint, video).await
        };
        let start_or_answer = async {
            let call = self.request(start).await?;
            if call.state == CallState::Ringing && !call.is_here {
                self.request_answer(call.id).await
            } else {
                Ok(call)
            }
        };
        self.join(conversation, start_or_answer).await
    }

    /// Answers a call, even one that no event has reported. Fails with `not_allowed` if another device was first, or
    /// the call is over.
    pub async fn answer(&self, call: CallId) -> Result<CallStatus, Error> {
        self.join(call.0, self.request_answer(call)).await
    }

    /// Queues a signal for the other device, and returns at once. The caller can do so before the answer.
    ///
    /// Fails with `too_long` above 32 KiB, with `limit_reached` while 256 signals are unconfirmed, and with
    /// `not_allowed` unless the call is open and [here](CallStatus::is_here).
    pub fn signal(&self, call: CallId, data: impl Into<String>) -> Result<(), Error> {
        let data = data.into();
        Ok(self.shared.change(|tracker, _| tracker.queue_signal(call, data))?)
    }

    /// Cancels, declines or hangs up a call. It does not end one that another device has answered. Even if this fails,
    /// the device stops ringing, and no longer keeps the call alive.
    pub async fn end(&self, call: CallId) -> Result<CallStatus, Error> {
        self.request_end(call, false).await
    }

    /// Like [`Calls::end`], but also ends a call on another of the user's devices.
    pub async fn force_end(&self, call: CallId) -> Result<CallStatus, Error> {
        self.request_end(call, true).await
    }

    /// Reads a call from the server, as after a push notification, and reports its changes from now on. The seq_id 0
    /// names the conversation's open call. Returns `None` if there is no such call, or it was removed.
    pub async fn get(&self, call: CallId) -> Result<Option<CallStatus>, Error> {
        let endpoint = self.shared.endpoint;
        match self.request(|connection, _| async move { connection.get_call(call, endpoint).await }).await {
            Ok(call) => Ok(Some(self.update(&call))),
            Err(error) if means_call_is_removed(&error) => {
                self.shared.change(|tracker, _| tracker.removed(call));
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns short-lived credentials: for TURN in a 1:1 conversation, and for LiveKit in a group.
    pub async fn access(&self, conversation: ConversationId) -> Result<CallAccess, Error> {
        self.request(|connection, _| async move { connection.call_access(conversation).await }).await
    }

    async fn join(
        &self,
        conversation: ConversationId,
        request: impl Future<Output = Result<Call, Error>>,
    ) -> Result<CallStatus, Error> {
        self.shared.change(|tracker, _| tracker.begin_join(conversation));
        let outcome = request.await.map(|call| self.update(&call));
        if matches!(outcome, Ok(_) | Err(Error::Refused(_))) {
            self.shared.change(|tracker, _| tracker.finish_join(conversation));
        }
        outcome
    }

    async fn request_answer(&self, call: CallId) -> Result<Call, Error> {
        let endpoint = self.shared.endpoint;
        self.request(|connection, _| async move { connection.answer_call(call, endpoint).await }).await
    }

    async fn request_end(&self, call: CallId, force: bool) -> Result<CallStatus, Error> {
        let endpoint = self.shared.endpoint;
        self.shared.change(|tracker, _| tracker.leave(call));
        let ended = self.request(|connection, _| async move { connection.end_call(call, endpoint, force).await });
        Ok(self.update(&ended.await?))
    }

    /// Makes a request until it has an outcome. A rate limit is one, because the user should not wait for it to pass.
    async fn request<T, F>(&self, request: impl Fn(Connection, MessageClock) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let attempts = async {
            loop {
                let (connection, clock) = self.shared.wait_for_connection().await?;
                match request(connection, clock).await {
                    Err(error) if is_retryable(&error) && error.code() != Some(Code::RateLimited) => {}
                    outcome => return outcome,
                }
                sleep(backoff.next(rand::random())).await;
            }
        };
        timeout(REQUEST_TIMEOUT, Box::pin(attempts)).await.unwrap_or(Err(Error::Timeout { after: REQUEST_TIMEOUT }))
    }

    fn update(&self, call: &Call) -> CallStatus {
        self.shared.change(|tracker, now_ms| tracker.update(call, now_ms))
    }
}

impl Shared {
    /// Changes the tracker, and wakes the task and the readers.
    fn change<T>(&self, change: impl FnOnce(&mut Tracker, u64) -> T) -> T {
        let result = change(&mut self.tracker.lock(), self.now_ms());
        self.changed.notify_waiters();
        result
    }

    async fn wait_for_connection(&self) -> Result<(Connection, MessageClock), Error> {
        let (sender, connection) = (self.connect)().await?;
        if let Some(user) = sender.current_user() {
            self.tracker.lock().user = user;
        }
        Ok((connection, sender.clock()))
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}
