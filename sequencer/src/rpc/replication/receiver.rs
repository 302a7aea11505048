//! The follower's end of a replication stream: passes each session's appends to its replica, and returns the results.

use std::collections::HashMap;
use std::fmt::Display;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::stream::{BoxStream, SelectAll};
use futures::{Stream, StreamExt, stream};
use logstore::id::ShardId;
use tokio::sync::mpsc;

use super::{combine_into_messages, with_tunnel};
use crate::raft::commit_notices::{NoticeDetector, skip_repeated_acks};
use crate::raft::transport::AppendRequestStream;
use crate::rpc::appends::APPENDS_IN_FLIGHT_MAX;
use crate::rpc::client::receiver_stream;
use crate::rpc::codec::raft::{Append, AppendResult};
use crate::rpc::codec::replication::{SessionId, SessionRequest, SessionResponse, decode_message};
use crate::rpc::tunnel::TunnelEnd;

/// Maximum sessions on one stream. Each shard needs one, and briefly a second while its leader starts a new session.
const SESSIONS_MAX: usize = 8192;
/// Maximum requests that wait for one replica: a window of appends, and the commit notices between them.
pub(super) const QUEUED_REQUESTS_MAX: usize = 32;

/// Serves a replication stream until the leader ends it, and every session has ended.
///
/// `open` starts a session: it passes the requests to the local replica with the given shard and generation, and
/// returns the results, or the reason why there is no such replica.
pub(in crate::rpc) fn serve_sessions<E, F>(
    messages: impl Stream<Item = Bytes> + Send + 'static,
    tunnel: Option<TunnelEnd>,
    open: F,
) -> impl Stream<Item = Bytes> + Send
where
    E: Display + Send + 'static,
    F: FnMut(ShardId, u32, AppendRequestStream) -> Result<BoxStream<'static, Result<AppendResult, E>>, String> + Send,
{
    let (tunnel, proposals) = tunnel.map(|end| (end.incoming, end.outgoing)).unzip();
    let mut receiver = Receiver {
        messages: Some(messages.boxed()),
        tunnel,
        open,
        sessions: HashMap::new(),
        responses: SelectAll::new(),
    };
    let responses = stream::poll_fn(move |context| receiver.poll_response(context));
    combine_into_messages(with_tunnel(responses, proposals, SessionResponse::Tunnel))
}

struct Receiver<F> {
    /// The leader's messages. `None` once they have ended.
    messages: Option<BoxStream<'static, Bytes>>,
    /// Takes the responses to this node's proposals.
    tunnel: Option<mpsc::Sender<Bytes>>,
    open: F,
    /// The sessions that take requests.
    sessions: HashMap<SessionId, Session>,
    responses: SelectAll<BoxStream<'static, (SessionId, SessionResponse)>>,
}

struct Session {
    shard: ShardId,
    queue: mpsc::Sender<Append>,
    notices: NoticeDetector,
}

impl<E, F> Receiver<F>
where
    E: Display + Send + 'static,
    F: FnMut(ShardId, u32, AppendRequestStream) -> Result<BoxStream<'static, Result<AppendResult, E>>, String>,
{
    /// Returns the next response. While none is ready, handles the leader's messages.
    fn poll_response(&mut self, context: &mut Context<'_>) -> Poll<Option<(SessionId, SessionResponse)>> {
        loop {
            let polled = self.responses.poll_next_unpin(context);
            if let Poll::Ready(Some((id, response))) = &polled {
                if !matches!(response, SessionResponse::Appended(_)) {
                    self.sessions.remove(id);
                }
                return polled;
            }
            let Some(messages) = &mut self.messages else { return polled };
            let message = std::task::ready!(messages.poll_next_unpin(context));
            if !message.is_some_and(|message| self.handle_message(&message)) {
                (self.messages, self.tunnel) = (None, None);
                self.sessions.clear();
            }
        }
    }

    /// Handles a message. Returns false if the stream must end.
    fn handle_message(&mut self, message: &Bytes) -> bool {
        let requests = decode_message(message)
            .inspect_err(|wrong| tracing::warn!(?wrong, "rejected invalid Raft append requests from another node"));
        requests.is_ok_and(|requests| requests.into_iter().all(|(id, request)| self.handle_request(id, request)))
    }

    /// Handles a request. Returns false if the stream must end.
    fn handle_request(&mut self, id: SessionId, request: SessionRequest) -> bool {
        match request {
            SessionRequest::Open { .. } if self.responses.len() >= SESSIONS_MAX => return false,
            SessionRequest::Open { shard, generation } => self.open_session(id, shard, generation),
            SessionRequest::Append(shard, append) => {
                // The session is unknown if this node has ended it, and the leader does not know yet.
                if self.sessions.get_mut(&id).is_some_and(|session| !session.accept(shard, append)) {
                    self.sessions.remove(&id);
                }
            }
            SessionRequest::Close => drop(self.sessions.remove(&id)),
            SessionRequest::Tunnel(responses) => {
                drop(self.tunnel.take_if(|tunnel| tunnel.try_send(responses).is_err()))
            }
        }
        true
    }

    fn open_session(&mut self, id: SessionId, shard: ShardId, generation: u32) {
        let (queue, queued) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let responses = match (self.open)(shard, generation, receiver_stream(queued).boxed()) {
            Ok(results) => {
                self.sessions.insert(id, Session { shard, queue, notices: NoticeDetector::default() });
                let responses = skip_repeated_acks(results).map(|result| {
                    result.map_or_else(|fatal| SessionResponse::Failed(fatal.to_string()), SessionResponse::Appended)
                });
                responses.chain(stream::iter([SessionResponse::Closed])).left_stream()
            }
            Err(reason) => stream::iter([SessionResponse::Failed(reason)]).right_stream(),
        };
        self.responses.push(responses.map(move |response| (id, response)).boxed());
    }
}

impl Session {
    /// Queues an append for the replica. Returns false if the session must end.
    ///
    /// Commit notices are outside the leader's window, so they are dropped if they would take the room of an append.
    /// The next append or heartbeat repeats the commit index.
    fn accept(&mut self, shard: ShardId, append: Append) -> bool {
        let is_dropped = self.notices.is_notice(&append) && self.queue.capacity() <= APPENDS_IN_FLIGHT_MAX;
        shard == self.shard && (is_dropped || self.queue.try_send(append).is_ok())
    }
}
