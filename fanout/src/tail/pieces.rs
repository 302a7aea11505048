//! Pushes the pieces of streamed messages to this node's subscribers.
//!
//! Invariant: a piece goes to the connections that would get the content of an edit of its message. It is dropped unless
//! every entry that was applied before it has been dispatched, so a member who was removed earlier never gets it.

use std::sync::Arc;
use std::time::Duration;

use logstore::id::{ConversationId, SeqId, ShardId};

use super::{CATCH_UP_WAIT, Hint, ShardTail, Tails};
use crate::yield_now;

/// The number of connections that get a piece between two yields to the async runtime.
const CONNECTIONS_PER_YIELD: usize = 512;
/// How often a piece checks on a dispatcher that is behind. A notification would cost every entry a wakeup.
const DISPATCH_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A part of a streamed message's text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamPiece {
    /// The message's conversation.
    pub conversation: ConversationId,
    /// The message's seq_id.
    pub seq: SeqId,
    /// The number of bytes that precede `text` in the message.
    pub offset: usize,
    /// The text.
    pub text: String,
}

impl StreamPiece {
    /// The offset at which the next piece begins.
    pub(crate) fn end(&self) -> usize {
        self.offset.saturating_add(self.text.len())
    }
}

impl Tails {
    /// Pushes a piece to the members who can see its message.
    pub(crate) async fn push_piece(&self, shard: ShardId, piece: StreamPiece) {
        let Some(tail) = self.dispatched_tail(shard).await else { return };
        let readers = tail.hub.lock().readers_of(piece.conversation, piece.seq);
        let hint = Hint::Piece(piece);
        for (gateway, connections) in readers {
            for some in connections.chunks(CONNECTIONS_PER_YIELD) {
                self.sinks.with(gateway, |sink| sink.hint(&hint, some));
                yield_now().await;
            }
        }
    }

    /// Gives the dispatcher a moment to catch up, so that a conversation that has just been opened has its subscribers.
    pub(crate) async fn wait_for_dispatch(&self, shard: ShardId) {
        self.dispatched_tail(shard).await;
    }

    /// Returns a shard's tail once the entries applied so far are dispatched, unless that takes too long.
    async fn dispatched_tail(&self, shard: ShardId) -> Option<Arc<ShardTail>> {
        let tail = self.shard_tail(shard)?;
        tokio::time::timeout(CATCH_UP_WAIT, until_dispatched(&tail)).await.ok()?;
        Some(tail)
    }
}

/// Waits until the entries that the replica has applied so far are dispatched.
async fn until_dispatched(tail: &ShardTail) {
    let applied = tail.shard.applied();
    while tail.last_dispatched() < applied {
        tokio::time::sleep(DISPATCH_POLL_INTERVAL).await;
    }
}
