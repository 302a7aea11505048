//! The replication stream, which carries the Raft appends of all shards from one node to another.
//!
//! Each append stream of openraft is a *session* on it. Whatever the sessions have ready at the same time travels as
//! one message, so a round of appends for many shards costs a peer one message, and their acknowledgements another.
//! The stream also carries a [tunnel](super::tunnel) for the follower's proposals.
//!
//! Invariants:
//!
//! - A session's requests and responses stay in order.
//! - Each session has its own window of unanswered appends, and neither end ever waits for a single session. A stalled
//!   replica therefore delays no other shard.
//! - A message waits for the tasks that can run now, but never for a timer.
//! - When the stream ends, so do all its sessions. openraft then opens new ones and resends what was not acknowledged.

mod receiver;
mod sender;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, future, stream};

use super::codec::replication::{MessageBuilder, SessionId, SessionItem, TUNNEL_SESSION};
use crate::runtime::Gatherer;

pub(super) use receiver::serve_sessions;
pub(super) use sender::ReplicationSender;

/// The size after which nothing more is added to a message.
const MESSAGE_BYTES_TARGET: usize = 256 << 10;

/// Combines the items that are ready into messages, after letting all runnable tasks run.
fn combine_into_messages<T: SessionItem + Send>(
    items: impl Stream<Item = (SessionId, T)> + Send,
) -> impl Stream<Item = Bytes> + Send {
    stream::unfold((Box::pin(items.fuse()), Gatherer::default()), async |(mut items, mut gatherer)| {
        let mut message = MessageBuilder::new();
        let (session, first) = items.next().await?;
        message.push(session, &first);
        let first_len = message.len();
        // With the task's own waker, an item that becomes ready during the yield would cut it short.
        let add_ready_items = || {
            // tokio's budget for one poll would end the message after a few dozen shards. Its size limits it instead.
            while message.len() < MESSAGE_BYTES_TARGET
                && let Some(Some((session, item))) = tokio::task::coop::unconstrained(items.next()).now_or_never()
            {
                message.push(session, &item);
            }
            message.len() > first_len
        };
        gatherer.gather(add_ready_items).await;
        Some((message.finish(), (items, gatherer)))
    })
}

/// Adds a tunnel's messages to the sessions' items, in turns. Ends with the items.
fn with_tunnel<T>(
    items: impl Stream<Item = (SessionId, T)>,
    tunnel: Option<BoxStream<'static, Bytes>>,
    to_item: fn(Bytes) -> T,
) -> impl Stream<Item = (SessionId, T)> {
    let tunnel = stream::iter(tunnel).flatten().map(move |message| Some((TUNNEL_SESSION, to_item(message))));
    stream::select(items.map(Some).chain(stream::iter([None])), tunnel).scan((), |(), item| future::ready(item))
}
