//! The replication stream, which carries the Raft appends of all shards from one node to another.
//!
//! Each append stream of openraft is a *session* on it. Whatever the sessions have ready at the same time travels as
//! one message, so a round of appends for many shards costs a peer one message, and their acknowledgements another.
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

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};

use super::codec::replication::{MessageBuilder, SessionId, SessionItem};
use crate::runtime;

pub(super) use receiver::serve_sessions;
pub(super) use sender::ReplicationSender;

/// The size after which nothing more is added to a message.
const MESSAGE_BYTES_TARGET: usize = 256 << 10;

/// Combines the items that are ready into messages, after letting all runnable tasks run.
fn combine_into_messages<T: SessionItem + Send>(
    items: impl Stream<Item = (SessionId, T)> + Send,
) -> impl Stream<Item = Bytes> + Send {
    stream::unfold(Box::pin(items.fuse()), async |mut items| {
        let mut message = MessageBuilder::new();
        let (session, first) = items.next().await?;
        message.push(session, &first);
        runtime::yield_now().await;
        let add_ready_items = poll_fn(|context| {
            while message.len() < MESSAGE_BYTES_TARGET
                && let Poll::Ready(Some((session, item))) = Pin::new(&mut items).poll_next(context)
            {
                message.push(session, &item);
            }
            Poll::Ready(())
        });
        // tokio's budget for one poll would end the message after a few dozen shards. Its size limits it instead.
        tokio::task::coop::unconstrained(add_ready_items).await;
        Some((message.finish(), items))
    })
}
