//! The leader's end of the replication stream to one peer.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use futures::stream::{BoxStream, SelectAll};
use futures::{FutureExt, Stream, StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::{combine_into_messages, with_tunnel};
use crate::raft::transport::{AppendRequestStream, AppendResponseStream, Replica};
use crate::rpc::REPLICATION_PATH;
use crate::rpc::appends::{APPENDS_IN_FLIGHT_MAX, InFlightWindow};
use crate::rpc::client::LazyChannel;
use crate::rpc::codec::raft::AppendResult;
use crate::rpc::codec::replication::{SessionId, SessionRequest, SessionResponse, decode_message};
use crate::rpc::tunnel::{TUNNEL_HEADER, TunnelEnd};
use crate::runtime;

/// Maximum sessions that wait for the stream to start reading their requests. A node has fewer shards.
const NEW_SESSIONS_MAX: usize = 8192;
/// Maximum responses that a session has not read yet: those to its window of appends, a rejected commit notice, and the
/// reason why the session failed.
const UNREAD_RESPONSES_MAX: usize = APPENDS_IN_FLIGHT_MAX + 2;

type SessionRequests = BoxStream<'static, (SessionId, SessionRequest)>;
type Responder = mpsc::Sender<Result<AppendResult, Status>>;

/// Keeps a replication stream to one peer. Opens it on first use, and again after it has ended.
pub(in crate::rpc) struct ReplicationSender {
    line: LazyChannel,
    current: Mutex<Option<OpeningStream>>,
}

#[derive(Clone)]
struct OpeningStream {
    stream: ReplicationStream,
    opened: Shared<BoxFuture<'static, Result<(), Status>>>,
}

/// A handle to one replication stream.
#[derive(Clone)]
pub(in crate::rpc) struct ReplicationStream {
    new_sessions: mpsc::Sender<SessionRequests>,
    sessions: Arc<Mutex<Sessions>>,
}

/// The sessions that wait for responses.
#[derive(Default)]
struct Sessions {
    last_id: SessionId,
    responders: HashMap<SessionId, Responder>,
    /// Takes the peer's proposals.
    tunnel: Option<mpsc::Sender<Bytes>>,
    has_ended: bool,
}

impl ReplicationSender {
    pub(in crate::rpc) fn new(line: LazyChannel) -> ReplicationSender {
        ReplicationSender { line, current: Mutex::default() }
    }

    /// Returns the stream once it is open. Fails with `Unimplemented` if the peer runs a release without this stream.
    pub(in crate::rpc) async fn stream(&self) -> Result<ReplicationStream, Status> {
        let OpeningStream { stream, opened } = {
            let mut current = self.current.lock();
            current.take_if(|current| current.stream.has_ended());
            current.get_or_insert_with(|| open_stream(self.line.clone())).clone()
        };
        opened.await.map(|()| stream)
    }
}

/// Opens a stream in a task of its own, so that it does not depend on the session that happened to ask first.
fn open_stream(line: LazyChannel) -> OpeningStream {
    let (tunnel, mut headers) = (line.offer_tunnel(), MetadataMap::new());
    if tunnel.is_some() {
        headers.insert(TUNNEL_HEADER, 1.into());
    }
    let (stream, requests, reader) = ReplicationStream::new(tunnel);
    let (report, opened) = oneshot::channel();
    runtime::spawn(async move {
        match line.stream_with_headers(REPLICATION_PATH, headers, requests.boxed()).await {
            Ok(responses) => {
                let _ = report.send(Ok(()));
                reader.run(responses).await;
            }
            Err(status) => {
                drop(reader);
                let _ = report.send(Err(status));
            }
        }
    });
    let opened = opened.map(|opened| opened.unwrap_or_else(|_| Err(Status::unavailable("the node is stopping"))));
    OpeningStream { stream, opened: opened.boxed().shared() }
}

impl ReplicationStream {
    /// Returns a handle, the messages to send to the peer, and the reader for the messages that the peer returns.
    pub(super) fn new(
        tunnel: Option<TunnelEnd>,
    ) -> (ReplicationStream, impl Stream<Item = Bytes> + Send + 'static, ResponseReader) {
        let (new_sessions, arriving) = mpsc::channel(NEW_SESSIONS_MAX);
        let (is_reading, reader_ended) = oneshot::channel();
        let (tunnel, responses) = tunnel.map(|end| (end.incoming, end.outgoing)).unzip();
        let sessions = Arc::new(Mutex::new(Sessions { tunnel, ..Sessions::default() }));
        let requests = with_tunnel(merge_sessions(arriving), responses, SessionRequest::Tunnel);
        let messages = combine_into_messages(requests).take_until(reader_ended);
        let reader = ResponseReader { sessions: sessions.clone(), _is_reading: is_reading };
        (ReplicationStream { new_sessions, sessions }, messages, reader)
    }

    fn has_ended(&self) -> bool {
        self.new_sessions.is_closed() || self.sessions.lock().has_ended
    }

    /// Starts a session that sends `requests` to the replica `to`, and returns the responses.
    pub(in crate::rpc) fn open_session(
        &self,
        to: Replica,
        requests: AppendRequestStream,
    ) -> Result<AppendResponseStream, Status> {
        let mut responses = SessionResponses::register(&self.sessions)?;
        let (id, window) = (responses.id, InFlightWindow::new());
        let open = stream::iter([SessionRequest::Open { shard: to.shard, generation: to.generation }]);
        let appends = window.admit_except_notices(requests).map(move |append| SessionRequest::Append(to.shard, append));
        let session = open.chain(appends).chain(stream::iter([SessionRequest::Close])).map(move |item| (id, item));
        let queued = self.new_sessions.try_send(session.boxed());
        queued.map_err(|_| Status::unavailable("the replication stream takes no more sessions"))?;
        Ok(window.track_responses(to, stream::poll_fn(move |context| responses.poll(context))))
    }
}

/// Yields the requests of all sessions, which take turns. Ends once all sessions have, and no new one can arrive.
fn merge_sessions(mut arriving: mpsc::Receiver<SessionRequests>) -> impl Stream<Item = (SessionId, SessionRequest)> {
    let mut sessions = SelectAll::new();
    stream::poll_fn(move |context| {
        let may_get_more = loop {
            match arriving.poll_recv(context) {
                Poll::Ready(Some(session)) => sessions.push(session),
                Poll::Ready(None) => break false,
                Poll::Pending => break true,
            }
        };
        match sessions.poll_next_unpin(context) {
            Poll::Ready(None) if may_get_more => Poll::Pending,
            polled => polled,
        }
    })
}

/// The responses of one session. Dropping it unregisters the session.
struct SessionResponses {
    id: SessionId,
    received: mpsc::Receiver<Result<AppendResult, Status>>,
    sessions: Arc<Mutex<Sessions>>,
}

impl SessionResponses {
    fn register(sessions: &Arc<Mutex<Sessions>>) -> Result<SessionResponses, Status> {
        let mut locked = sessions.lock();
        if locked.has_ended {
            return Err(Status::unavailable("the replication stream has ended"));
        }
        locked.last_id += 1;
        let (id, (responder, received)) = (locked.last_id, mpsc::channel(UNREAD_RESPONSES_MAX));
        locked.responders.insert(id, responder);
        Ok(SessionResponses { id, received, sessions: sessions.clone() })
    }

    fn poll(&mut self, context: &mut std::task::Context<'_>) -> Poll<Option<Result<AppendResult, Status>>> {
        self.received.poll_recv(context)
    }
}

impl Drop for SessionResponses {
    fn drop(&mut self) {
        self.sessions.lock().responders.remove(&self.id);
    }
}

/// Passes the peer's responses to their sessions. Dropping it ends the stream and all sessions.
pub(super) struct ResponseReader {
    sessions: Arc<Mutex<Sessions>>,
    _is_reading: oneshot::Sender<()>,
}

impl ResponseReader {
    /// Reads until the stream ends. If it breaks, every session fails with the reason.
    pub(super) async fn run(self, mut messages: impl Stream<Item = Result<Bytes, Status>> + Unpin) {
        while let Some(message) = messages.next().await {
            let undecodable = |wrong| Status::internal(format!("cannot decode the peer's response: {wrong:?}"));
            let responses = message.and_then(|message| decode_message(&message).map_err(undecodable));
            let mut sessions = self.sessions.lock();
            let deliver = |(id, response)| sessions.deliver(id, response);
            if let Err(status) = responses.and_then(|responses| responses.into_iter().try_for_each(deliver)) {
                return sessions.fail_all(&status);
            }
        }
    }
}

impl Drop for ResponseReader {
    fn drop(&mut self) {
        let mut sessions = self.sessions.lock();
        sessions.has_ended = true;
        sessions.responders.clear();
    }
}

impl Sessions {
    fn deliver(&mut self, id: SessionId, response: SessionResponse) -> Result<(), Status> {
        let respond = |result| self.responders.get(&id).is_some_and(|responder| responder.try_send(result).is_ok());
        let continues = match response {
            // The queue is full only if the peer answers requests that were never sent.
            SessionResponse::Appended(result) => respond(Ok(result)),
            SessionResponse::Failed(reason) => {
                respond(Err(Status::unavailable(reason)));
                false
            }
            SessionResponse::Closed => false,
            SessionResponse::Tunnel(proposals) => {
                let taken = self.tunnel.as_ref().and_then(|tunnel| tunnel.try_send(proposals).ok());
                return taken.ok_or_else(|| Status::unavailable("the tunnel takes no more proposals"));
            }
        };
        if !continues {
            self.responders.remove(&id);
        }
        Ok(())
    }

    fn fail_all(&mut self, status: &Status) {
        self.has_ended = true;
        self.responders.drain().for_each(|(_, responder)| drop(responder.try_send(Err(status.clone()))));
    }
}
