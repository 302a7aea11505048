//! Batching of reaction updates in large groups. The first reaction is published immediately, and later ones are
//! combined into one update per second.
//!
//! ```text
//!   reactions   x       x x  x xx x        x
//!   published   x                 x        x        at most one record per second, message and node
//! ```
//!
//! Invariant: a reaction is acknowledged only after it has been published, that is, included in an update record in the
//! conversation. So no failure can leave an acknowledged reaction unpublished. A retry after a failure publishes the
//! reaction.

use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use logstore::id::{ConversationId, SeqId, UserId};
use parking_lot::Mutex;
use sequencer::{Command, CountReactions};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::RequestError;
use crate::service::{ServiceContext, timeout};

/// The minimum interval between two published reaction updates for the same message.
const UPDATE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Identifies a message by its conversation and seq_id.
type MessageKey = (ConversationId, SeqId);
/// Receives the result of publishing a reaction update. Holds `None` until the update has been published.
type UpdateResult = watch::Receiver<Option<Result<(), RequestError>>>;

/// Batches reaction updates. Tracks each message that has a recent or pending update.
pub(in crate::service) struct ReactionBatcher {
    core: Arc<ServiceContext>,
    rounds: Mutex<HashMap<MessageKey, MessageBatchState>>,
}

/// The batching state of one message. There is one for each message that got a reaction within the last second.
struct MessageBatchState {
    /// The earliest time at which the next batch of this message's reactions may be published.
    next_at: Instant,
    /// A reaction update that is scheduled but has not started. It will include every reaction that is in the log when
    /// it starts.
    waiting: Option<UpdateResult>,
}

impl ReactionBatcher {
    pub(in crate::service) fn new(core: Arc<ServiceContext>) -> ReactionBatcher {
        ReactionBatcher { core, rounds: Mutex::default() }
    }

    /// Waits until a reaction update for the message is published, and schedules one if necessary. The update includes
    /// the reactions of `actor` and of all other users so far.
    pub(in crate::service) async fn publish(
        self: &Arc<Self>,
        message: MessageKey,
        actor: UserId,
    ) -> Result<(), RequestError> {
        let mut told = self.ensure_reaction_update_scheduled(message, actor);
        let done = told.wait_for(Option::is_some).await;
        done.map_or_else(|_| Err(timeout("publishing the reaction")), |done| done.clone().unwrap_or(Ok(())))
    }

    /// Returns a channel that reports when the next reaction update for `message` has been published. That update will
    /// include all reactions now in the log. Schedules the update if none is scheduled yet.
    fn ensure_reaction_update_scheduled(self: &Arc<Self>, message: MessageKey, actor: UserId) -> UpdateResult {
        let mut rounds = self.rounds.lock();
        let round =
            rounds.entry(message).or_insert_with(|| MessageBatchState { next_at: Instant::now(), waiting: None });
        if let Some(waiting) = &round.waiting {
            return waiting.clone();
        }
        let (tell, told) = watch::channel(None);
        round.waiting = Some(told.clone());
        tokio::spawn(Arc::clone(self).publish_update_at(message, actor, round.next_at, tell));
        told
    }

    async fn publish_update_at(
        self: Arc<Self>,
        message: MessageKey,
        actor: UserId,
        at: Instant,
        tell: watch::Sender<Option<Result<(), RequestError>>>,
    ) {
        sleep_until(at).await;
        let next_at = Instant::now() + UPDATE_INTERVAL_MIN;
        self.rounds.lock().insert(message, MessageBatchState { next_at, waiting: None });
        let (conversation, seq) = message;
        let count = CountReactions { conversation, actor, request: self.core.new_request_id(), checked_upto: 0, seq };
        let done = self.core.execute(self.core.shard_of(conversation), Command::CountReactions(count)).await;
        tell.send_replace(Some(done.map(drop)));
        sleep_until(next_at).await;
        let mut rounds = self.rounds.lock();
        if rounds.get(&message).is_some_and(|round| round.waiting.is_none() && round.next_at == next_at) {
            rounds.remove(&message);
        }
    }
}
