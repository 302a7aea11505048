//! Waits for the cross-shard messages (effects) that a request has caused.
//!
//! The wait runs on a replica of the sending shard, which learns from its log when an effect has been applied.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use logstore::id::{Bucket, ConversationId, ShardId, UserId};
use prost::Message;
use sequencer::state::EffectWait;
use sequencer::{Sequencer, Shard};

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
        let homes: Vec<_> = members.iter().map(|user| ConversationId::system(*user)).collect();
        let indexed = self.wait_for_effects(conversation, &homes);
        if !matches!(tokio::time::timeout(PLACE_INDEX_TIMEOUT, indexed).await, Ok(Ok(()))) {
            tracing::debug!(%conversation, "the place index of a new member is not up to date yet");
        }
    }

    /// Waits until the effects that the shard of `from` has so far sent to the conversations `to` are applied.
    pub(super) async fn wait_for_effects(
        &self,
        from: ConversationId,
        to: &[ConversationId],
    ) -> Result<(), RequestError> {
        let buckets = to.iter().map(|to| u32::from(to.bucket().0)).collect();
        let shards = self.group_by_shard(to, |to| **to).iter().map(|(shard, _)| u32::from(shard.id().0)).collect();
        query::ask_owner(&self.sequencer, from, AwaitEffects { shards, to_all: false, buckets }).await
    }

    /// Waits until all effects that the shard of `from` has sent so far are applied.
    pub(super) async fn wait_for_all_effects_of(&self, from: ConversationId) -> Result<(), RequestError> {
        query::ask_owner(&self.sequencer, from, AwaitEffects::ALL).await
    }

    /// Waits until all effects that any shard has sent so far are applied.
    pub(super) async fn wait_for_all_effects(&self) -> Result<(), RequestError> {
        query::ask_all(&self.sequencer, AwaitEffects::ALL).await.map(drop)
    }
}

/// Waits until the effects that a shard has sent so far are applied.
#[derive(Clone, Message)]
pub(super) struct AwaitEffects {
    /// The owners of `buckets`. Releases that cannot split shards send and read only these.
    #[prost(uint32, repeated, tag = "1")]
    shards: Vec<u32>,
    /// Whether to wait for every receiving shard instead.
    #[prost(bool, tag = "2")]
    to_all: bool,
    /// The receiving buckets to wait for.
    #[prost(uint32, repeated, tag = "3")]
    buckets: Vec<u32>,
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
    const ALL: AwaitEffects = AwaitEffects { shards: Vec::new(), to_all: true, buckets: Vec::new() };

    async fn wait(self, from: &Shard) -> Result<(), RequestError> {
        from.read_barrier().await?;
        let buckets = (!self.to_all).then(|| self.buckets_for(from));
        let mut wait = from.read(|state, _| EffectWait::begin(state, buckets));
        let over = from.wait_for(CROSS_SHARD_EFFECTS_TIMEOUT, |state| wait.is_over(state).then_some(())).await;
        if over.is_some() || from.is_retired() { Ok(()) } else { Err(timeout("updating the conversation")) }
    }

    fn buckets_for(&self, from: &Shard) -> Vec<Bucket> {
        if !self.buckets.is_empty() {
            return self.buckets.iter().map(|&bucket| Bucket(bucket as u16)).collect();
        }
        let table = from.read(|state, _| state.shard_table());
        self.shards.iter().filter_map(|&shard| Some(*table.range(ShardId(shard as u16))?.start())).collect()
    }
}
