//! A client connection over one socket. Requests are pipelined and matched to responses by id, and pushes arrive as a
//! bounded stream.
//!
//! Invariants:
//!
//! - Requests are sent in the order in which [`Connection::begin`] returned.
//! - Every request completes, with a response or a typed error.
//! - When the connection closes, every caller that is waiting on it is told why it closed.

use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::{self, Either};
use hashbrown::HashMap;
use parking_lot::Mutex;
use prost::Message;
use skein_protocol::frame::{self, Frame, HEADER_BYTES};
use skein_protocol::json::{Body, Written};
use skein_protocol::operation::Operation;
use skein_protocol::{capability, proto};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, broadcast, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::{CallPush, Error, Refusal, SessionOver, ThreadRoots, Tls};

mod call_pushes;
mod dial;
mod encrypted;
mod hello;
pub mod ipconf;
mod liveness;
mod push;
mod watches;
mod websocket;

pub use call_pushes::CallPushes;
pub(crate) use dial::Dialer;
pub use hello::{Greeting, WebPush, Welcome};
pub(crate) use push::decode_body;
pub use push::{Push, Pushes};
use watches::Watches;
pub(crate) use watches::{WatchFrame, WatchReader};

/// Size of each socket read.
const SOCKET_READ_BYTES: usize = 64 << 10;
/// A write buffer larger than this is freed after use.
const RETAINED_BUFFER_BYTES_MAX: usize = 256 << 10;

/// Connection options.
#[derive(Clone, Debug)]
pub struct Options {
    /// The TLS settings, or `None` to connect over plain TCP.
    pub tls: Option<Tls>,
    /// Timeout for establishing a connection.
    pub connect_timeout: Duration,
    /// Timeout for a response. On a slow link, a request waits for as long as the bytes ahead of its response keep
    /// arriving. A request that is large, or behind a large one, also gets the time to upload it at 32 kbit/s.
    pub request_timeout: Duration,
    /// Maximum number of requests awaiting a response. Further requests wait.
    pub requests_in_flight_max: usize,
    /// Maximum number of server pushes that the application has not consumed yet. Beyond this, the connection stops
    /// reading from its socket.
    pub pushes_max: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            tls: None,
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(10),
            requests_in_flight_max: 256,
            pushes_max: 256,
        }
    }
}

/// A connection to a server. Clones share the socket, which closes when the last clone is dropped.
#[derive(Clone)]
pub struct Connection {
    handle: Arc<CloseOnDrop>,
}

/// Closes the connection when the last `Connection` clone is dropped. The I/O tasks hold only `ConnectionState`.
struct CloseOnDrop {
    shared: Arc<ConnectionState>,
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.shared.close(closed_with_reason("the client closed the connection"));
    }
}

struct ConnectionState {
    calls: Mutex<PendingRequests>,
    /// Encoded frames that wait for the writer.
    outbound: Mutex<BytesMut>,
    wake_writer: Notify,
    stop: CancellationToken,
    in_flight: Arc<Semaphore>,
    frame_bytes_max: AtomicUsize,
    text_bytes_max: AtomicUsize,
    /// Idle time after which the writer task sends a ping. Until the `hello` handshake completes it is 0, which
    /// disables pings.
    heartbeat_ms: AtomicU64,
    request_timeout: Duration,
    /// When bytes last arrived from the server.
    last_arrival: Mutex<Instant>,
    web_push: Mutex<Option<WebPush>>,
    session_over: Mutex<Option<SessionOver>>,
    /// Each is set if the reply to `hello` has not listed the capability.
    lacks_threads: AtomicBool,
    lacks_rooms: AtomicBool,
    lacks_calls: AtomicBool,
    history_id: Mutex<Bytes>,
    encrypted: Mutex<encrypted::EncryptedConversations>,
    /// Locked before `outbound`, so that a watch's requests leave in the order of its changes.
    watches: Mutex<Watches>,
    /// Set by the first reader, because most connections have none.
    call_pushes: OnceLock<broadcast::Sender<CallPush>>,
}

#[derive(Default)]
struct PendingRequests {
    /// The waiter and the size of each request.
    waiting: HashMap<u32, (AnswerSender, usize)>,
    /// The total size of the requests in `waiting`.
    waiting_bytes: usize,
    last_id: u32,
    closed: Option<Error>,
    /// The reason the server gave before closing.
    closing: Option<Refusal>,
}

type AnswerSender = oneshot::Sender<Result<Bytes, Error>>;

/// A request that has been queued for the writer.
struct QueuedRequest {
    id: u32,
    answer: oneshot::Receiver<Result<Bytes, Error>>,
    /// The size of this request and of the unanswered ones before it.
    unanswered_bytes: usize,
}

impl Connection {
    /// Connects to `server`: the `host:port` of a client port, or the URL of an HTTP port to [ask for a
    /// gateway](ipconf).
    pub async fn connect(server: &str, options: Options) -> Result<(Connection, Pushes), Error> {
        Connection::connect_with(server, options, &mut Dialer::default()).await
    }

    /// Like [`Connection::connect`], but avoids the addresses that `dialer` has used last.
    pub(crate) async fn connect_with(
        server: &str,
        options: Options,
        dialer: &mut Dialer,
    ) -> Result<(Connection, Pushes), Error> {
        if ipconf::is_url(server) {
            return ipconf::connect(server, options).await;
        }
        Connection::connect_to_address(server, options, dialer).await
    }

    async fn connect_to_address(
        server: &str,
        options: Options,
        dialer: &mut Dialer,
    ) -> Result<(Connection, Pushes), Error> {
        let unreachable = |reason: String| Error::Unreachable { server: server.to_owned(), reason };
        let connecting = async {
            let stream = dialer.dial(server).await?;
            stream.set_nodelay(true).map_err(|error| unreachable(error.to_string()))?;
            match &options.tls {
                None => Ok(Connection::over(stream, &options)),
                Some(tls) => Ok(Connection::over(tls.handshake(stream, server).await?, &options)),
            }
        };
        match timeout(options.connect_timeout, connecting).await {
            Ok(connected) => connected,
            Err(_) => Err(unreachable(format!("no answer within {} s", options.connect_timeout.as_secs_f64()))),
        }
    }

    /// Returns a function that gives this connection for as long as it has a clone, without keeping it open.
    #[doc(hidden)]
    pub fn downgrade(&self) -> impl Fn() -> Option<Connection> + Send + use<> {
        let handle = Arc::downgrade(&self.handle);
        move || Some(Connection { handle: handle.upgrade()? })
    }

    /// Creates a client connection on a byte stream that is already established.
    pub fn over<S>(stream: S, options: &Options) -> (Connection, Pushes)
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let shared = Arc::new(ConnectionState {
            calls: Mutex::default(),
            outbound: Mutex::default(),
            wake_writer: Notify::new(),
            stop: CancellationToken::new(),
            in_flight: Arc::new(Semaphore::new(options.requests_in_flight_max.max(1))),
            frame_bytes_max: AtomicUsize::new(frame::CLIENT_FRAME_BYTES_MAX),
            text_bytes_max: AtomicUsize::new(frame::CLIENT_FRAME_BYTES_MAX),
            heartbeat_ms: AtomicU64::new(0),
            request_timeout: options.request_timeout,
            last_arrival: Mutex::new(Instant::now()),
            web_push: Mutex::default(),
            session_over: Mutex::default(),
            lacks_threads: AtomicBool::new(false),
            lacks_rooms: AtomicBool::new(false),
            lacks_calls: AtomicBool::new(false),
            history_id: Mutex::default(),
            encrypted: Mutex::default(),
            watches: Mutex::default(),
            call_pushes: OnceLock::new(),
        });
        let (sender, receiver) = mpsc::channel(options.pushes_max.max(1));
        let (read_half, write_half) = tokio::io::split(stream);
        tokio::spawn(run_until_closed(shared.clone(), read_frames(shared.clone(), read_half, sender)));
        tokio::spawn(run_until_closed(shared.clone(), write_frames(shared.clone(), write_half)));
        (Connection { handle: Arc::new(CloseOnDrop { shared }) }, Pushes { receiver })
    }

    /// Queues a request, which fixes its position in the send order. Await the response separately.
    pub async fn begin<T: Message + Default>(
        &self,
        operation: Operation,
        body: &impl Message,
    ) -> Result<Reply<T>, Error> {
        let shared = &self.handle.shared;
        let bytes = HEADER_BYTES + body.encoded_len();
        let limit = shared.frame_bytes_max.load(Ordering::Relaxed);
        if bytes > limit {
            return Err(Error::TooLarge { bytes, limit });
        }
        let permit = shared.in_flight.clone().acquire_owned().await.map_err(|_| shared.closed_error())?;
        let QueuedRequest { id, answer, unanswered_bytes } = shared.enqueue_request(operation, body, bytes)?;
        // The server answers each frame as it arrives, so at most one frame is uploaded between two responses.
        let upload_bytes = unanswered_bytes.min(limit);
        Ok(Reply { answer, id, upload_bytes, shared: shared.clone(), _permit: permit, body: PhantomData })
    }

    /// Sends a request and awaits its response.
    pub async fn call<T: Message + Default>(&self, operation: Operation, body: &impl Message) -> Result<T, Error> {
        self.begin(operation, body).await?.wait().await
    }

    /// Like `call`, but for an operation chosen at run time. The request and response bodies can be converted from and
    /// to JSON.
    pub async fn call_any(&self, operation: Operation, request: &Body) -> Result<Written, Error> {
        let answer = self.begin::<()>(operation, request.as_message()).await?.wait_for_raw_body().await?;
        Ok(Written::answer(operation, answer))
    }

    /// Like `call`, with both bodies encoded.
    #[cfg(feature = "encryption")]
    pub(crate) async fn call_encoded(&self, operation: Operation, body: Vec<u8>) -> Result<Bytes, Error> {
        self.begin::<()>(operation, &encrypted::Encoded(body)).await?.wait_for_raw_body().await
    }

    /// Closes the connection. Pending requests fail.
    pub fn close(&self) {
        self.handle.shared.close(closed_with_reason("the client closed the connection"));
    }

    /// Closes the connection. Pending requests fail with `reason`.
    pub(crate) fn close_with(&self, reason: Error) {
        self.handle.shared.close(reason);
    }

    /// Whether the connection has closed.
    pub fn is_closed(&self) -> bool {
        self.handle.shared.stop.is_cancelled()
    }

    /// Waits until the connection closes, and returns the reason.
    pub async fn closed(&self) -> Error {
        self.handle.shared.stop.cancelled().await;
        self.handle.shared.closed_error()
    }

    /// The details of the latest request on this connection that was refused with `session_over`.
    pub fn session_over(&self) -> Option<SessionOver> {
        self.handle.shared.session_over.lock().clone()
    }

    /// The server's limit on the size of a message's text.
    pub(crate) fn text_bytes_max(&self) -> usize {
        self.handle.shared.text_bytes_max.load(Ordering::Relaxed)
    }

    /// Whether the server is too old for threads, and so would store a reply as a plain message.
    pub(crate) fn lacks_threads(&self) -> bool {
        self.handle.shared.lacks_threads.load(Ordering::Relaxed)
    }

    pub(crate) fn lacks_rooms(&self) -> bool {
        self.handle.shared.lacks_rooms.load(Ordering::Relaxed)
    }

    pub(crate) fn lacks_calls(&self) -> bool {
        self.handle.shared.lacks_calls.load(Ordering::Relaxed)
    }

    /// The history id from the server's `hello` reply.
    pub(crate) fn history_id(&self) -> Bytes {
        self.handle.shared.history_id.lock().clone()
    }

    /// Applies the size limits, capabilities and heartbeat interval from the server's `hello` reply.
    fn apply_limits(&self, hello: &proto::HelloReply) {
        let shared = &self.handle.shared;
        if hello.frame_bytes_max as usize > HEADER_BYTES {
            shared.frame_bytes_max.store(hello.frame_bytes_max as usize, Ordering::Relaxed);
        }
        shared.text_bytes_max.store(hello.text_bytes_max as usize, Ordering::Relaxed);
        let lacks = |wanted: &str| !hello.capabilities.iter().any(|name| name == wanted);
        shared.lacks_threads.store(lacks(capability::THREADS), Ordering::Relaxed);
        shared.lacks_rooms.store(lacks(capability::ROOMS), Ordering::Relaxed);
        shared.lacks_calls.store(lacks(capability::CALLS), Ordering::Relaxed);
        // A copy does not hold on to the socket's read buffer.
        *shared.history_id.lock() = Bytes::copy_from_slice(&hello.history);
        shared.heartbeat_ms.store(hello.heartbeat_ms, Ordering::Relaxed);
        shared.wake_writer.notify_one();
    }
}

/// A pending response. Dropping it abandons the request, which the server may still execute.
pub struct Reply<T> {
    answer: oneshot::Receiver<Result<Bytes, Error>>,
    id: u32,
    /// How many bytes the server may have to receive before it has anything to answer.
    upload_bytes: usize,
    shared: Arc<ConnectionState>,
    _permit: OwnedSemaphorePermit,
    body: PhantomData<fn() -> T>,
}

impl<T: Message + Default> Reply<T> {
    /// Awaits the response.
    pub async fn wait(self) -> Result<T, Error> {
        decode_body(self.wait_for_raw_body().await?)
    }
}

impl<T> Reply<T> {
    /// Awaits the response without decoding it.
    async fn wait_for_raw_body(mut self) -> Result<Bytes, Error> {
        let (began, after) = (Instant::now(), self.shared.request_timeout);
        let answer = match timeout(after / 2, &mut self.answer).await {
            Ok(answer) => answer,
            Err(_) => {
                // Few responses are late, so the box keeps every other request's future small.
                let lost = Box::pin(self.shared.wait_until_request_is_lost(began, self.upload_bytes));
                match future::select(&mut self.answer, lost).await {
                    Either::Left((answer, _)) => answer,
                    Either::Right(_) => return Err(Error::Timeout { after }),
                }
            }
        };
        answer.unwrap_or_else(|_| Err(self.shared.closed_error()))
    }

    /// The request's id. The server's `accepted` push frames use it to identify this request.
    pub fn request_id(&self) -> u32 {
        self.id
    }
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        self.shared.calls.lock().take_waiter(self.id);
    }
}

impl ConnectionState {
    /// Passes a request, whose frame has `bytes` bytes, to the writer, and registers a waiter for its response.
    fn enqueue_request(&self, operation: Operation, body: &impl Message, bytes: usize) -> Result<QueuedRequest, Error> {
        let mut outbound = self.outbound.lock();
        let request = self.calls.lock().register_waiter(bytes)?;
        frame::encode(&mut outbound, 0, operation.number(), request.id, body);
        drop(outbound);
        self.wake_writer.notify_one();
        Ok(request)
    }

    /// Queues a keepalive request whose response is ignored.
    fn enqueue_ping(&self) {
        self.enqueue_without_waiter(Operation::Ping, &proto::Ping { echo: 0 });
    }

    /// Queues a request for which no caller waits, and returns its id. It does not wake the writer.
    fn enqueue_without_waiter(&self, operation: Operation, body: &impl Message) -> u32 {
        let mut outbound = self.outbound.lock();
        let id = self.calls.lock().next_request_id();
        frame::encode(&mut outbound, 0, operation.number(), id, body);
        id
    }

    /// Closes the connection. If it is closed more than once, the first reason is kept.
    fn close(&self, reason: Error) {
        {
            let mut calls = self.calls.lock();
            if calls.closed.is_none() {
                let announced = calls
                    .closing
                    .as_ref()
                    .map(|refusal| closed_with_reason(format!("the server closed the connection: {refusal}")));
                calls.closed = Some(announced.unwrap_or(reason));
            }
            // Dropping the response channels wakes the pending requests, which then read the reason for the close.
            calls.waiting.clear();
            calls.waiting_bytes = 0;
        }
        self.in_flight.close();
        self.stop.cancel();
    }

    fn closed_error(&self) -> Error {
        self.calls.lock().closed.clone().unwrap_or_else(|| closed_with_reason("the client closed the connection"))
    }

    fn heartbeat_interval(&self) -> Option<Duration> {
        match self.heartbeat_ms.load(Ordering::Relaxed) {
            0 => None,
            ms => Some(Duration::from_millis(ms)),
        }
    }
}

impl PendingRequests {
    fn register_waiter(&mut self, bytes: usize) -> Result<QueuedRequest, Error> {
        if let Some(reason) = &self.closed {
            return Err(reason.clone());
        }
        let id = self.next_request_id();
        let (sender, answer) = oneshot::channel();
        self.waiting.insert(id, (sender, bytes));
        self.waiting_bytes += bytes;
        Ok(QueuedRequest { id, answer, unanswered_bytes: self.waiting_bytes })
    }

    fn take_waiter(&mut self, id: u32) -> Option<AnswerSender> {
        let (sender, bytes) = self.waiting.remove(&id)?;
        self.waiting_bytes -= bytes;
        Some(sender)
    }

    /// Returns the next unused request id. Never 0, which marks a push.
    fn next_request_id(&mut self) -> u32 {
        loop {
            self.last_id = self.last_id.wrapping_add(1);
            if self.last_id != 0 && !self.waiting.contains_key(&self.last_id) {
                return self.last_id;
            }
        }
    }
}

/// Runs the read or write half of the connection. Whichever half ends first closes the connection.
async fn run_until_closed(shared: Arc<ConnectionState>, direction: impl Future<Output = Error>) {
    tokio::select! {
        reason = direction => shared.close(reason),
        () = shared.stop.cancelled() => {}
    }
}

/// Reads frames until the connection ends, and returns the reason.
async fn read_frames(
    shared: Arc<ConnectionState>,
    mut stream: impl AsyncRead + Unpin,
    pushes: mpsc::Sender<(Push, ThreadRoots)>,
) -> Error {
    let mut buffer = BytesMut::with_capacity(SOCKET_READ_BYTES);
    loop {
        loop {
            match frame::decode(&mut buffer, frame::SERVER_FRAME_BYTES_MAX) {
                Ok(Some(frame)) => {
                    if let Err(error) = handle_frame(&shared, frame, &pushes).await {
                        return closed_with_reason(error.to_string());
                    }
                }
                Ok(None) => break,
                Err(_) if is_tls_alert(&buffer) => return Error::SpeaksTls,
                Err(_) if buffer.starts_with(b"HTTP/") => return Error::SpeaksHttp,
                Err(error) => return closed_with_reason(error.to_string()),
            }
        }
        buffer.reserve(SOCKET_READ_BYTES);
        let reading = stream.read_buf(&mut buffer);
        let read = match shared.heartbeat_interval() {
            None => reading.await,
            // The server answers pings, so silence for two heartbeats plus the request timeout means it is dead.
            Some(heartbeat) => match timeout(heartbeat * 2 + shared.request_timeout, reading).await {
                Ok(read) => read,
                Err(_) => return closed_with_reason("the server stopped responding"),
            },
        };
        match read {
            Ok(0) => return closed_with_reason("the server closed the connection"),
            Ok(_) => *shared.last_arrival.lock() = Instant::now(),
            Err(error) => return closed_with_reason(error.to_string()),
        }
    }
}

fn closed_with_reason(reason: impl Into<String>) -> Error {
    Error::Closed { reason: reason.into() }
}

/// Whether `bytes`, which failed to parse as a frame, are the alert that a TLS server sends to a plaintext client.
fn is_tls_alert(bytes: &[u8]) -> bool {
    const TLS_ALERT_RECORD_TYPE: u8 = 21;
    const TLS_MAJOR_VERSION: u8 = 3;
    bytes.starts_with(&[TLS_ALERT_RECORD_TYPE, TLS_MAJOR_VERSION])
}

async fn handle_frame(
    shared: &ConnectionState,
    frame: Frame,
    pushes: &mpsc::Sender<(Push, ThreadRoots)>,
) -> Result<(), Error> {
    if frame.header.flags & frame::FLAG_PUSH != 0 {
        return handle_push(shared, frame, pushes).await;
    }
    if frame.header.flags & frame::FLAG_RESPONSE == 0 {
        return Err(Error::Protocol("the server sent a request frame".into()));
    }
    let waiting = shared.calls.lock().take_waiter(frame.header.request_id);
    let (id, answer) = (frame.header.request_id, response_body_or_error(shared, frame));
    // No caller is waiting for the response to a ping, a watch or an abandoned request.
    match waiting {
        Some(waiting) => drop(waiting.send(answer)),
        None => shared.watches.lock().answered(id, answer),
    }
    Ok(())
}

fn response_body_or_error(shared: &ConnectionState, frame: Frame) -> Result<Bytes, Error> {
    if frame.header.flags & frame::FLAG_ERROR == 0 {
        return Ok(frame.body);
    }
    let error: proto::Error = decode_body(frame.body)?;
    if let Some(details) = SessionOver::of(&error) {
        *shared.session_over.lock() = Some(details);
    }
    Err(Error::Refused(error.into()))
}

async fn handle_push(
    shared: &ConnectionState,
    frame: Frame,
    pushes: &mpsc::Sender<(Push, ThreadRoots)>,
) -> Result<(), Error> {
    if frame.header.operation == Operation::Watched.number() {
        return shared.watches.lock().pushed(frame.body);
    }
    if call_pushes::is_about_call(&frame) {
        return call_pushes::forward(shared, frame);
    }
    let mut roots = ThreadRoots::default();
    let Some(push) = push::decode_push(frame, &mut roots, |rows| shared.note_rows(rows))? else { return Ok(()) };
    if let Push::Closing(refusal) = &push {
        shared.calls.lock().closing = Some(refusal.clone());
    }
    // A send error only means that the application dropped the push receiver.
    let _ = pushes.send((push, roots)).await;
    Ok(())
}

/// Writes queued frames, batching all available ones into each write. Returns the reason it stopped.
async fn write_frames(shared: Arc<ConnectionState>, mut stream: impl AsyncWrite + Unpin) -> Error {
    let mut writing = BytesMut::new();
    loop {
        std::mem::swap(&mut *shared.outbound.lock(), &mut writing);
        if writing.is_empty() {
            wait_for_frames_or_ping(&shared).await;
            continue;
        }
        let written = async {
            stream.write_all(&writing).await?;
            stream.flush().await
        };
        if let Err(error) = written.await {
            return closed_with_reason(error.to_string());
        }
        if writing.capacity() > RETAINED_BUFFER_BYTES_MAX { writing = BytesMut::new() } else { writing.clear() }
    }
}

async fn wait_for_frames_or_ping(shared: &ConnectionState) {
    match shared.heartbeat_interval() {
        None => shared.wake_writer.notified().await,
        Some(heartbeat) => {
            if timeout(heartbeat, shared.wake_writer.notified()).await.is_err() {
                shared.enqueue_ping();
            }
        }
    }
}
