//! Waits for the cross-shard messages (effects) that a request has caused.
//!
//! The wait runs on a replica of the sending shard, which learns from its log when an effect has been applied.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use logstore::id::{ConversationId, ShardId, UserId};
use prost::Message;
use sequencer::state::StateView;
use sequencer::{Sequencer, Shard, ShardHandle};

use super::{CROSS_SHARD_EFFECTS_TIMEOUT, ServiceContext, timeout};
use crate::RequestError;
use crate::query::{self, Answer, Query, QueryKind};

/// How long a request that adds members waits for their place index (the list of shards on which a user has
/// conversations) to include the conversation. After that, their lists may briefly lack it.
const PLACE_INDEX_TIMEOUT: Duration = Duration::from_secs(1);

impl ServiceContext {
    /// Waits briefly until the place index of each new member lists the conversation's shard. The members have already
    /// been added, so an unreachable home shard does not fail the request.
    pub(super) async fn wait_until_indexed(&self, conversation: ConversationId, members: &[UserId]) {
        if members.is_empty() || !self.sequencer.uses_place_index() {
            return;
        }
        let homes: BTreeSet<ShardId> = members.iter().map(|user| self.home_shard_of(*user).id()).collect();
        let homes = Vec::from_iter(homes);
        let indexed = self.wait_for_effects(self.shard_of(conversation), &homes);
        if !matches!(tokio::time::timeout(PLACE_INDEX_TIMEOUT, indexed).await, Ok(Ok(()))) {
            tracing::debug!(%conversation, "the place index of a new member is not up to date yet");
        }
    }

    /// Waits until the shards in `to` have applied all effects that shard `from` has sent them so far.
    pub(super) async fn wait_for_effects(&self, from: &ShardHandle, to: &[ShardId]) -> Result<(), RequestError> {
        let to = to.iter().map(|shard| u32::from(shard.0)).collect();
        query::ask(&self.sequencer, from, AwaitEffects { to, to_all: false }).await
    }

    /// Waits until all effects that the shards in `from` have sent so far are applied.
    pub(super) async fn wait_for_all_effects(&self, from: Vec<ShardId>) -> Result<(), RequestError> {
        let queries = query::for_shards(from, &AwaitEffects { to: Vec::new(), to_all: true });
        query::ask_each(&self.sequencer, &self.sequencer, queries).await.into_values().collect()
    }
}

/// Waits until the effects that a shard has sent so far are applied.
#[derive(Clone, Message)]
pub(super) struct AwaitEffects {
    /// The receiving shards to wait for.
    #[prost(uint32, repeated, tag = "1")]
    to: Vec<u32>,
    /// Whether to wait for every receiving shard instead.
    #[prost(bool, tag = "2")]
    to_all: bool,
}

impl Query for AwaitEffects {
    const KIND: QueryKind = QueryKind::AwaitEffects;
    type Context = Sequencer;
    type Reply = ();

    fn answer<'a>(self, _: &'a Arc<Sequencer>, shard: &'a Shard) -> Answer<'a, ()> {
        self.wait(shard).boxed()
    }
}

impl AwaitEffects {
    async fn wait(self, from: &Shard) -> Result<(), RequestError> {
        from.read_barrier().await?;
        let last: Vec<(ShardId, u64)> = from.read(|state, _| {
            let named = || self.to.iter().map(|&shard| ShardId(shard as u16)).collect();
            let targets = if self.to_all { state.outbox_targets() } else { named() };
            targets.into_iter().map(|to| (to, state.last_effect_for(to))).collect()
        });
        let is_done = |state: &StateView<'_>| last.iter().all(|&(to, last)| state.has_carried(to, last)).then_some(());
        from.wait_for(CROSS_SHARD_EFFECTS_TIMEOUT, is_done).await.ok_or_else(|| timeout("updating the conversation"))
    }
}
