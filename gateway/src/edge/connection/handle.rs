//! The shared handle of a connection. Other tasks queue responses, pushes and instructions here for the driver, the
//! task that does the connection's socket I/O.
//!
//! Invariants:
//!
//! - Adding to an empty output queue wakes the connection's I/O task, immediately or shortly afterwards, so no output
//!   goes unnoticed.
//! - Nothing more is queued once the connection is closing.
//! - The connection's lock is never held across an `await`.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use fanout::tail::Device;
use fanout::{Code, RequestError};
use futures::task::AtomicWaker;
use logstore::id::{ConnectionId, HistoryId, ShardId, TimeMs, UserId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::feed::{Feed, FollowUp, Pace};
use super::output_budget::OutputBudget;
use super::presence::PresenceState;
use crate::auth::TOKEN_PROOF_BYTES;
use crate::backend::{Caller, ConnectionHandle};
use crate::edge::abuse::Client;
use crate::wire::convert;
use crate::wire::frame::{self, FLAG_ERROR, FLAG_PUSH, FLAG_RESPONSE};
use crate::wire::operation::Operation;

/// An empty buffer larger than this is freed when its connection is idle.
pub(crate) const IDLE_BUFFER_BYTES_MAX: usize = 256;

/// The handle through which other tasks reach a connection.
pub struct Connection {
    id: ConnectionId,
    /// The history id of the gateway, which is sent with the end of a session.
    history: HistoryId,
    budget: Arc<OutputBudget>,
    shared: Mutex<SharedState>,
    driver: AtomicWaker,
    room: Notify,
    requests: AtomicUsize,
    request_bytes: AtomicUsize,
    paused: AtomicBool,
    refuses_administrators: AtomicBool,
    was_pinged: AtomicBool,
    who: OnceLock<ConnectionIdentity>,
    /// The identity in the connection's current token. Renewing a minted token changes it.
    caller: Mutex<Caller>,
    client: OnceLock<Arc<Client>>,
    /// The client's token, or the proof that it was verified, which the gateway presents to a remote core node.
    credential: Mutex<Bytes>,
    device: OnceLock<Arc<Device>>,
    rounds: tokio::sync::Mutex<()>,
}

/// A connection's identity and options, set by `hello`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionIdentity {
    /// The signed-in user.
    pub user: UserId,
    /// Whether the connection receives live deliveries.
    pub attached: bool,
    /// Whether catch-up includes the missed records, or only a summary of each conversation.
    pub bodies: bool,
}

/// The connection state protected by the lock.
#[derive(Default)]
pub struct SharedState {
    /// Output frames that the connection's I/O task has not picked up yet.
    pub out: BytesMut,
    /// The delivery state. Present once the connection has subscribed to live delivery.
    pub feed: Option<Box<Feed>>,
    /// The client's presence state. It is `None` until the client sends a presence request to a remote core node.
    pub presence: Option<Box<PresenceState>>,
    /// Whether the client has asked not to be sent delivery and read receipts.
    pub without_receipts: bool,
    /// Whether an update is scheduled that tells the client the latest seq_ids of its conversations.
    pub heads_scheduled: bool,
    /// Whether to free the output buffers once they are written, because a room's next batch is long in coming.
    pub(crate) frees_buffers: bool,
    /// The shards that the connection followed when it was closed.
    shards_to_leave: Box<[ShardId]>,
    /// Bytes that the connection's I/O task has picked up but not yet written to the socket.
    writing: usize,
    /// This connection's share of the gateway's count of queued output bytes. It is the number of bytes in the `out`
    /// and `writing` buffers that have been added to that count.
    counted: usize,
    /// Whether the connection is marked in the gateway's bitmap of lagging connections.
    is_lagging: bool,
    /// How soon the connection's I/O task will be woken to write the queued output.
    due: WakeUrgency,
    closing: bool,
    /// The error for which the server is closing the connection.
    close_reason: Option<Code>,
    pub(crate) draining: bool,
}

/// When to wake a connection's I/O task to write queued output. Greater values are more urgent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum WakeUrgency {
    /// The connection's task need not be woken: either nothing was queued, or the new output will be written together
    /// with output that is already waiting.
    #[default]
    Never,
    /// Wake the connection's I/O task after a short delay, because none of the output queued so far is urgent.
    Later,
    /// Wake the I/O task through the shared wakeup queue, because the connection is one of many recipients of a log
    /// entry.
    InTurn,
    /// Wake the I/O task immediately.
    Now,
}

/// Pending instructions from other tasks for the connection's I/O task.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DriverInstructions {
    /// Close the connection once all queued output is written.
    pub(crate) close: bool,
    /// Whether the connection is draining before it closes, and so must not start any new requests.
    pub(crate) drain: bool,
    /// Start a catch-up: the client had fallen behind, and has now read enough of its queued output.
    pub(crate) catch_up: bool,
    /// Whether to wait for the socket after writing this output.
    pub(crate) pace: Pace,
}

impl Connection {
    /// Creates a connection with an empty output queue.
    pub fn new(id: ConnectionId, history: HistoryId, budget: Arc<OutputBudget>) -> Connection {
        Connection {
            id,
            history,
            budget,
            shared: Mutex::default(),
            driver: AtomicWaker::new(),
            room: Notify::new(),
            requests: AtomicUsize::new(0),
            request_bytes: AtomicUsize::new(0),
            paused: AtomicBool::new(false),
            refuses_administrators: AtomicBool::new(false),
            was_pinged: AtomicBool::new(false),
            who: OnceLock::new(),
            caller: Mutex::new(Caller::NOBODY),
            client: OnceLock::new(),
            credential: Mutex::default(),
            device: OnceLock::new(),
            rounds: tokio::sync::Mutex::default(),
        }
    }

    /// The connection's id.
    pub fn id(&self) -> ConnectionId {
        self.id
    }

    /// Sets the connection's identity. Only the first call has an effect.
    pub fn sign_in(&self, who: ConnectionIdentity) {
        let _ = self.who.set(who);
    }

    /// The connection's identity, after `hello`.
    pub fn identity(&self) -> Option<ConnectionIdentity> {
        self.who.get().copied()
    }

    /// Sets the caller whose session the connection depends on.
    pub(crate) fn set_caller(&self, caller: Caller) {
        *self.caller.lock() = caller;
    }

    /// The caller whose session the connection depends on.
    pub(crate) fn caller(&self) -> Caller {
        *self.caller.lock()
    }

    /// Sets the connection's rate limiter state. Only the first call has an effect.
    pub(crate) fn set_client(&self, client: Arc<Client>) {
        let _ = self.client.set(client);
    }

    /// The connection's rate limiter state. It is set before the first request is read.
    pub(crate) fn client(&self) -> Option<&Arc<Client>> {
        self.client.get()
    }

    /// Makes the connection refuse administrators' tokens, because it arrived on a listener that is not for them.
    pub(crate) fn refuse_administrators(&self) {
        self.refuses_administrators.store(true, Ordering::Relaxed);
    }

    /// Whether the connection refuses administrators' tokens.
    pub(crate) fn refuses_administrators(&self) -> bool {
        self.refuses_administrators.load(Ordering::Relaxed)
    }

    /// Whether this connection's stored credential is a proof instead of the token itself. A core node issues such a
    /// proof after it has verified the token.
    pub fn has_token_proof(&self) -> bool {
        self.credential.lock().len() == TOKEN_PROOF_BYTES
    }

    /// Sets the connected device. Only the first call has an effect.
    pub fn set_device(&self, device: Arc<Device>) {
        let _ = self.device.set(device);
    }

    /// The connected device, once the connection has subscribed to live delivery.
    pub fn device(&self) -> Option<&Device> {
        self.device.get().map(|device| &**device)
    }

    /// The lock that allows only one catch-up task at a time.
    pub async fn rounds(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.rounds.lock().await
    }

    /// Modifies the shared state. Returns `None` if the connection is closing. Keep `act` short, because deliveries
    /// wait for it.
    pub fn update<R>(&self, act: impl FnOnce(&mut SharedState) -> R) -> Option<R> {
        let (result, due) = self.queue(WakeUrgency::Now, act)?;
        if due == WakeUrgency::Now {
            self.wake();
        }
        Some(result)
    }

    /// Like `update`, but leaves it to the caller to wake the connection's I/O task. The returned urgency says how soon
    /// the caller must do so. `due` is the urgency of the output that this call queues.
    pub fn queue<R>(&self, due: WakeUrgency, act: impl FnOnce(&mut SharedState) -> R) -> Option<(R, WakeUrgency)> {
        let mut shared = self.shared.lock();
        if shared.closing {
            return None;
        }
        if let Some(feed) = &mut shared.feed {
            feed.allow(self.budget.queue_limit_bytes());
        }
        let before = shared.out.len();
        let result = act(&mut shared);
        shared.count(&self.budget);
        self.update_lagging_bitmap(&mut shared);
        let known = if before == 0 { WakeUrgency::Never } else { shared.due };
        if shared.out.len() == before || due <= known {
            return Some((result, WakeUrgency::Never));
        }
        shared.due = due;
        Some((result, due))
    }

    fn update_lagging_bitmap(&self, shared: &mut SharedState) {
        let lags = shared.feed.as_ref().is_some_and(|feed| feed.lags());
        match (std::mem::replace(&mut shared.is_lagging, lags), lags) {
            (false, true) => self.budget.lagging.add(self.id),
            (true, false) => self.budget.lagging.remove(self.id),
            _ => {}
        }
    }

    /// Wakes the connection's I/O task.
    pub fn wake(&self) {
        self.driver.wake();
    }

    /// Answers a request.
    pub fn reply(&self, operation: u16, request_id: u32, write: impl FnOnce(&mut BytesMut)) {
        self.update(|shared| frame::encode_with(&mut shared.out, FLAG_RESPONSE, operation, request_id, write));
    }

    /// Refuses a request.
    pub fn refuse(&self, operation: u16, request_id: u32, fault: &RequestError) {
        let flags = FLAG_RESPONSE | FLAG_ERROR;
        let error = convert::client_error(fault, self.history);
        self.update(|shared| frame::encode(&mut shared.out, flags, operation, request_id, &error));
    }

    /// Queues a push.
    pub fn push(&self, operation: Operation, body: &impl prost::Message) {
        self.update(|shared| frame::encode(&mut shared.out, FLAG_PUSH, operation.number(), 0, body));
    }

    /// Closes the connection once the client has read the queued output. The last frame gives the reason for closing.
    pub fn close(&self, why: Option<&RequestError>) {
        if let Some(fault) = why {
            self.push(Operation::Closing, &convert::client_error(fault, self.history));
        }
        self.update(|shared| {
            shared.closing = true;
            shared.close_reason = why.map(|error| error.code).or(shared.draining.then_some(Code::Draining));
            shared.shards_to_leave = shared.feed.take().map(|feed| feed.followed_shards()).unwrap_or_default();
        });
        self.room.notify_waiters();
        self.driver.wake();
    }

    /// Why the server has closed the connection, if it has.
    pub(crate) fn close_reason(&self) -> Option<Code> {
        self.shared.lock().close_reason
    }

    /// Notes a sign of life that is not a frame: a WebSocket ping.
    pub(crate) fn note_ping(&self) {
        self.was_pinged.store(true, Ordering::Relaxed);
    }

    /// Whether there was a ping since the last call.
    pub(crate) fn take_ping(&self) -> bool {
        self.was_pinged.load(Ordering::Relaxed) && self.was_pinged.swap(false, Ordering::Relaxed)
    }

    /// Takes the shards to which a closed connection may still be subscribed.
    pub fn take_shards_to_leave(&self) -> Box<[ShardId]> {
        std::mem::take(&mut self.shared.lock().shards_to_leave)
    }

    /// Tells the client to reconnect elsewhere, and stops starting new requests.
    pub fn drain(&self, farewell: &crate::wire::proto::Drain) {
        self.push(Operation::Drain, farewell);
        self.refuse_new_requests();
    }

    /// Stops starting new requests. Those in flight are still answered.
    pub fn refuse_new_requests(&self) {
        self.update(|shared| shared.draining = true);
        self.driver.wake();
    }

    /// Counts a request of size `bytes` as in flight on this connection, until the returned guard is dropped.
    pub fn begin(self: &Arc<Self>, bytes: usize) -> InFlightRequest {
        let mut in_flight = InFlightRequest { connection: Arc::clone(self), requests: 0, bytes: 0 };
        in_flight.add(bytes);
        in_flight
    }

    /// Requests in flight.
    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::Acquire)
    }

    /// Whether the requests in flight number fewer than `requests_max` and total fewer than `bytes_max` bytes. If not,
    /// the connection's I/O task is woken when a request finishes.
    pub(crate) fn accepts_requests(&self, requests_max: usize, bytes_max: usize) -> bool {
        let takes = || {
            self.requests.load(Ordering::SeqCst) < requests_max && self.request_bytes.load(Ordering::SeqCst) < bytes_max
        };
        if takes() {
            return true;
        }
        self.paused.store(true, Ordering::SeqCst);
        // Check again: a request may have finished after the first check but before `paused` was set, and then it did
        // not wake the task.
        takes()
    }

    /// Waits until `has_room` accepts the number of queued bytes. Returns `false` if the connection is closing.
    pub async fn room(&self, has_room: fn(&Feed, usize) -> bool) -> bool {
        loop {
            let mut drained = std::pin::pin!(self.room.notified());
            drained.as_mut().enable();
            match self.update(|shared| shared.feed.as_ref().is_none_or(|feed| has_room(feed, shared.out.len()))) {
                None => return false,
                Some(true) => return true,
                Some(false) => drained.await,
            }
        }
    }

    /// Registers the waker of the connection's I/O task. Must be called before that task checks the output queue.
    pub(crate) fn register_waker(&self, driver: &std::task::Waker) {
        self.driver.register(driver);
    }

    /// Swaps the queued output into the I/O task's empty buffer, and returns the pending instructions for that task.
    pub(crate) fn collect(&self, empty: &mut BytesMut) -> DriverInstructions {
        debug_assert!(empty.is_empty());
        let mut shared = self.shared.lock();
        std::mem::swap(&mut shared.out, empty);
        if shared.frees_buffers && empty.is_empty() {
            (shared.frees_buffers, shared.out, *empty) = (false, BytesMut::new(), BytesMut::new());
        }
        shared.writing = empty.len();
        shared.count(&self.budget);
        let mut orders =
            DriverInstructions { close: shared.closing, drain: shared.draining, catch_up: false, pace: Pace::Free };
        if let Some(feed) = &mut shared.feed {
            orders.pace = feed.take_pace();
            orders.catch_up = feed.drained(empty.len()) == FollowUp::CatchUp;
            self.update_lagging_bitmap(&mut shared);
            let waited_for = !empty.is_empty();
            drop(shared);
            if waited_for {
                self.room.notify_waiters();
            }
        }
        orders
    }

    /// Bytes of output that the connection's I/O task has not picked up yet.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.shared.lock().out.len()
    }

    /// The number of bytes that may currently be queued for this connection.
    pub(crate) fn queue_limit_bytes(&self) -> usize {
        self.budget.queue_limit_bytes()
    }

    /// The memory budget for the output of all connections.
    pub(crate) fn budget(&self) -> &OutputBudget {
        &self.budget
    }

    /// Frees the buffer of the connection's output queue if the queue is empty and the buffer is larger than an idle
    /// connection may keep.
    pub(crate) fn shrink(&self) {
        let mut shared = self.shared.lock();
        if shared.out.is_empty() && shared.out.capacity() > IDLE_BUFFER_BYTES_MAX {
            shared.out = BytesMut::new();
        }
    }

    /// Called when the connection's I/O task exits. Drops the queued output and accepts no more.
    pub(crate) fn mark_closed(&self) {
        self.close(None);
        let mut shared = self.shared.lock();
        (shared.out, shared.writing) = (BytesMut::new(), 0);
        shared.count(&self.budget);
    }
}

impl ConnectionHandle for Connection {
    fn id(&self) -> ConnectionId {
        self.id
    }

    fn user(&self) -> Option<UserId> {
        self.identity().map(|who| who.user)
    }

    fn credential(&self) -> Bytes {
        self.credential.lock().clone()
    }

    fn set_credential(&self, credential: &[u8]) {
        // Copy the credential, because a slice could keep a large read buffer alive.
        *self.credential.lock() = Bytes::copy_from_slice(credential);
    }

    fn record_presence_request(&self, operation: Operation, body: &[u8], now: TimeMs) {
        self.update(|shared| shared.presence.get_or_insert_default().note(operation, body, now));
    }

    fn watched(&self, now: TimeMs) -> Option<Vec<UserId>> {
        self.update(|shared| Some(shared.presence.as_ref()?.watched(now)))?
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.budget.count(&mut self.shared.get_mut().counted, 0);
    }
}

impl SharedState {
    /// Updates the gateway's total of queued output bytes after this connection's queue has changed.
    fn count(&mut self, budget: &OutputBudget) {
        budget.count(&mut self.counted, self.out.len() + self.writing);
    }
}

/// A guard that represents a client's request while it is in flight, that is, not yet answered.
pub struct InFlightRequest {
    connection: Arc<Connection>,
    requests: usize,
    bytes: usize,
}

impl InFlightRequest {
    /// Counts another request of size `bytes`, which will be answered together with this one.
    pub(crate) fn add(&mut self, bytes: usize) {
        self.connection.requests.fetch_add(1, Ordering::Relaxed);
        self.connection.request_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.requests += 1;
        self.bytes += bytes;
    }

    /// The total size of the requests.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Answers and completes the request. The response is queued before the request stops counting as in flight, so a
    /// drain, which waits for requests in flight, cannot close the connection in between.
    pub fn reply(self, operation: u16, request_id: u32, write: impl FnOnce(&mut BytesMut)) {
        self.connection.reply(operation, request_id, write);
    }

    /// Sends an error response and completes the request. As in `reply`, the error is queued before the request stops
    /// counting as in flight.
    pub fn refuse(self, operation: u16, request_id: u32, fault: &RequestError) {
        self.connection.refuse(operation, request_id, fault);
    }

    /// Completes the request by running `act`, which queues the response and makes any related changes under the same
    /// lock. As in `reply`, the request counts as in flight until the response is queued.
    pub fn finish(self, act: impl FnOnce(&mut SharedState)) {
        self.connection.update(act);
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.connection.requests.fetch_sub(self.requests, Ordering::SeqCst);
        self.connection.request_bytes.fetch_sub(self.bytes, Ordering::SeqCst);
        if self.connection.paused.load(Ordering::SeqCst) && self.connection.paused.swap(false, Ordering::SeqCst) {
            self.connection.driver.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Wake, Waker};

    use super::*;

    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn connection() -> Connection {
        Connection::new(ConnectionId(1), HistoryId(1), Arc::new(OutputBudget::new(&fanout::Limits::default())))
    }

    fn count_wakeups(connection: &Connection) -> Arc<WakeCounter> {
        let woken = Arc::new(WakeCounter::default());
        connection.register_waker(&Waker::from(Arc::clone(&woken)));
        woken
    }

    #[test]
    fn buffers_are_freed_on_request_once_their_output_is_written() {
        for frees_buffers in [false, true] {
            let (connection, mut writing) = (connection(), BytesMut::new());
            connection.update(|shared| (shared.out, shared.frees_buffers) = (BytesMut::zeroed(4096), frees_buffers));
            connection.collect(&mut writing);
            assert_eq!(writing.len(), 4096);
            writing.clear();
            connection.collect(&mut writing);
            assert_eq!(writing.capacity() + connection.shared.lock().out.capacity() == 0, frees_buffers);
        }
    }

    #[test]
    fn urgent_output_flushes_output_that_can_wait() {
        let connection = connection();
        let woken = count_wakeups(&connection);
        let queue = |due| connection.queue(due, |shared| shared.out.extend_from_slice(b"x")).unwrap().1;
        assert_eq!([WakeUrgency::Later, WakeUrgency::Later].map(queue), [WakeUrgency::Later, WakeUrgency::Never]);
        connection.update(|shared| shared.out.extend_from_slice(b"y"));
        assert_eq!(woken.0.load(Ordering::SeqCst), 1);
        assert_eq!([WakeUrgency::Later, WakeUrgency::Now].map(queue), [WakeUrgency::Never, WakeUrgency::Never]);
        connection.collect(&mut BytesMut::new());
        assert_eq!(
            [WakeUrgency::Now, WakeUrgency::Later, WakeUrgency::Now].map(queue),
            [WakeUrgency::Now, WakeUrgency::Never, WakeUrgency::Never]
        );
        assert_eq!(connection.queue(WakeUrgency::Now, |_| ()).unwrap().1, WakeUrgency::Never);
    }

    #[test]
    fn a_response_does_not_wait_for_a_large_groups_wakeup() {
        let connection = connection();
        let woken = count_wakeups(&connection);
        let queue = |due| connection.queue(due, |shared| shared.out.extend_from_slice(b"x")).unwrap().1;
        // Only the first delivery from a large group queues a wakeup. Further deliveries before that wakeup need none.
        assert_eq!(
            [WakeUrgency::Later, WakeUrgency::InTurn, WakeUrgency::InTurn].map(queue),
            [WakeUrgency::Later, WakeUrgency::InTurn, WakeUrgency::Never]
        );
        connection.reply(2, 1, |_| {});
        assert_eq!(woken.0.load(Ordering::SeqCst), 1);
        assert_eq!(queue(WakeUrgency::InTurn), WakeUrgency::Never);
    }

    #[test]
    fn only_the_first_queued_output_wakes_the_driver() {
        let connection = connection();
        let woken = count_wakeups(&connection);
        connection.reply(2, 1, |_| {});
        connection.reply(2, 2, |_| {});
        assert_eq!(woken.0.load(Ordering::SeqCst), 1);
        let mut taken = BytesMut::new();
        connection.collect(&mut taken);
        assert_eq!(taken.len(), 2 * frame::HEADER_BYTES);
    }

    #[test]
    fn a_closing_connection_accepts_no_more_output_but_flushes_what_it_has() {
        let connection = connection();
        let woken = count_wakeups(&connection);
        connection.close(Some(&RequestError::new(fanout::Code::Draining, "bye")));
        assert!(woken.0.load(Ordering::SeqCst) > 0);
        connection.reply(2, 1, |_| {});
        let mut taken = BytesMut::new();
        assert!(connection.collect(&mut taken).close);
        let frame = frame::decode(&mut taken, frame::SERVER_FRAME_BYTES_MAX).unwrap().unwrap();
        assert_eq!(frame.header.operation, Operation::Closing.number());
        assert!(taken.is_empty());
    }

    #[test]
    fn a_request_is_in_flight_until_its_answer_is_queued() {
        // Graceful shutdown closes a connection once it has no request in flight, so a response queued after that would
        // be lost.
        let connection = Arc::new(connection());
        let in_flight = || connection.requests();
        connection.begin(10).reply(2, 1, |_| assert_eq!(in_flight(), 1));
        connection.begin(10).finish(|_| assert_eq!(in_flight(), 1));
        assert_eq!(in_flight(), 0);
        let queued = |connection: &Connection| connection.queued_bytes();
        let before = queued(&connection);
        connection.begin(10).refuse(2, 1, &RequestError::new(fanout::Code::Draining, "bye"));
        assert!(queued(&connection) > before && in_flight() == 0);
    }

    #[test]
    fn finishing_a_request_wakes_an_io_task_that_paused_at_the_in_flight_limit() {
        let connection = Arc::new(connection());
        let woken = count_wakeups(&connection);
        let (first, second) = (connection.begin(10), connection.begin(10));
        assert!(connection.accepts_requests(3, 100));
        drop(first);
        assert_eq!(woken.0.load(Ordering::SeqCst), 0);
        assert!(!connection.accepts_requests(1, 100) && !connection.accepts_requests(9, 10));
        drop(second);
        assert_eq!(woken.0.load(Ordering::SeqCst), 1);
        assert_eq!(connection.requests(), 0);
    }
}
