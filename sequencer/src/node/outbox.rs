//! Delivers the effects (messages to other shards) in a shard's outbox to their target shards.
//!
//! Invariants:
//!
//! - Effects are delivered in order. Each pair of shards has at most one delivery command in flight.
//! - An effect (a message to another shard) leaves the outbox only through a replicated acknowledgement that the target
//!   shard has *applied* it.
//! - After a crash at any point, a delivery or an acknowledgement may be repeated. That is harmless, because each
//!   message between shards has a sequence number and is applied only once.
//! - Only the sending shard's Raft leader delivers the messages in its outbox.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hashbrown::HashSet;
use logstore::id::ShardId;

use crate::effect_gate::CrossShardDeliveryGate;
use crate::node::route::ShardRouter;
use crate::runtime::{self, DoublingDelay};
use crate::shard::Shard;
use crate::{Command, Outcome, ProposalError};

/// Maximum effects (messages to another shard) delivered in one command.
const EFFECTS_PER_COMMAND_MAX: usize = 256;
/// How often a shard checks whether it has become the leader. All shards of a node check at the same moment.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Initial backoff after a refusal. It doubles up to `BACKOFF_MAX`.
const BACKOFF_INITIAL: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The reason why effects (messages between shards) were not delivered. Delivery is retried after each of these errors.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeliveryError {
    #[error("the proposal was refused: {0:?}")]
    Refused(ProposalError),
    #[error("the cluster has no shard {0}")]
    Unknown(ShardId),
    #[error("the target shard returned an unexpected outcome: {0:?}")]
    Outcome(Outcome),
}

/// Delivers the contents of one shard's outbox to other shards until the shard stops. Every replica also passes a new
/// shard table on to the router, which needs the handles of the new targets.
pub(crate) async fn run_delivery(shard: Arc<Shard>, router: Arc<ShardRouter>, gate: Arc<CrossShardDeliveryGate>) {
    let mut under_way = HashSet::new();
    let mut pairs = FuturesUnordered::new();
    while !shard.core.is_stopped() {
        router.adopt_table_of(&shard);
        if shard.leads() {
            let targets = shard.read(|state, _| state.outbox_targets());
            for to in targets.into_iter().filter(|to| under_way.insert(*to)) {
                pairs.push(deliver_all_to_shard(shard.clone(), router.clone(), gate.clone(), to));
            }
        }
        // Polling the branches in a fixed order keeps simulations deterministic. Deliveries in flight come first,
        // because they progress only when polled here, and constant notifications could otherwise starve them.
        tokio::select! {
            biased;
            Some(done) = pairs.next(), if !pairs.is_empty() => {
                under_way.remove(&done);
            }
            () = shard.core.outbox_signal().notified() => {}
            () = runtime::sleep(runtime::time_until_next_tick(LEADER_CHECK_INTERVAL)) => {}
        }
    }
}

/// Delivers all effects (messages between shards) in this shard's outbox that are addressed to the shard `to`.
async fn deliver_all_to_shard(
    shard: Arc<Shard>,
    router: Arc<ShardRouter>,
    gate: Arc<CrossShardDeliveryGate>,
    to: ShardId,
) -> ShardId {
    let mut delay = DoublingDelay::new(BACKOFF_INITIAL, BACKOFF_MAX);
    while !shard.core.is_stopped() && shard.leads() {
        match deliver_batch(&shard, &router, &gate, to).await {
            Ok(true) => delay.reset(),
            Ok(false) => break,
            Err(stuck) => {
                tracing::debug!(
                    from = shard.id().0,
                    to = to.0,
                    %stuck,
                    "cannot deliver cross-shard effects (state updates) to their target shard; will retry"
                );
                runtime::sleep(delay.advance()).await;
            }
        }
    }
    to
}

/// Delivers one batch of cross-shard messages (effects) to shard `to`, and then commits that shard's acknowledgement to
/// the sending shard's log. Returns whether there was anything to deliver.
async fn deliver_batch(
    shard: &Shard,
    router: &ShardRouter,
    gate: &CrossShardDeliveryGate,
    to: ShardId,
) -> Result<bool, DeliveryError> {
    let Some((incarnation, first, effects)) = shard.read(|state, _| state.outbox(to, EFFECTS_PER_COMMAND_MAX)) else {
        return Ok(false);
    };
    if effects.is_empty() {
        return Ok(false);
    }
    let from = shard.id();
    let _in_flight = gate.begin_delivery().await;
    let upto = propose_effects(router, to, Command::Effects { from, incarnation, first, effects }).await?;
    if upto < first {
        // The target shard applied none of the batch. Return an error, so that the retry is delayed. If this were
        // treated as an acknowledgement, the same batch would be retried at once.
        return Err(DeliveryError::Outcome(Outcome::Effects { last: upto }));
    }
    match shard.execute(Command::AckEffects { to, incarnation, upto }).await {
        Ok(Outcome::Refused(why)) => Err(DeliveryError::Outcome(Outcome::Refused(why))),
        Ok(_) => Ok(true),
        Err(why) => Err(DeliveryError::Refused(why)),
    }
}

/// Proposes `effects` to the shard `to`, on whichever node leads it, and waits until they are applied. Returns the number
/// of the last effect that the target has applied. Proposing the same effects twice is harmless.
async fn propose_effects(router: &ShardRouter, to: ShardId, effects: Command) -> Result<u64, DeliveryError> {
    match router.handle(to).ok_or(DeliveryError::Unknown(to))?.execute(effects).await {
        Ok(Outcome::Effects { last }) => Ok(last),
        Ok(other) => Err(DeliveryError::Outcome(other)),
        Err(why) => Err(DeliveryError::Refused(why)),
    }
}
