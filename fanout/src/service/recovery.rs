//! A background job that resumes unfinished operations. It removes the remaining members of dissolved groups, finishes
//! the deletion of accounts, and applies pending changes to who may send in 1:1 conversations.
//!
//! Invariants:
//!
//! - Each shard is handled by its leader.
//! - An operation that has only just started is left to the task running it. If two tasks do work on the same
//!   operation, the second task finds nothing left to change.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hashbrown::HashSet;
use logstore::id::{ConversationId, ConversationName};
use sequencer::state::Begun;

use super::account::deletion::finish_account_change;
use super::{ServiceContext, group};
use crate::scheduling::concurrent::run_concurrently;

/// The interval between scans for unfinished operations. If two consecutive scans find the same operation, it has
/// either been abandoned or is running slowly.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

/// Periodically finds and resumes unfinished operations, until the services are dropped.
pub(super) async fn resume_unfinished_operations_loop(core: Weak<ServiceContext>) {
    let mut tick = tokio::time::interval(SCAN_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut known = HashSet::<Begun>::new();
    loop {
        tick.tick().await;
        let Some(core) = core.upgrade() else { return };
        let found = unfinished_operations(&core);
        let stuck: Vec<_> = found.intersection(&known).map(|begun| finish_operation(&core, begun.of)).collect();
        run_concurrently(stuck).await;
        known = found;
    }
}

/// Returns the unfinished operations of all shards this node leads.
fn unfinished_operations(core: &ServiceContext) -> HashSet<Begun> {
    let led = core.sequencer.local_replicas().into_iter().filter(|shard| shard.leads());
    led.flat_map(|shard| shard.read(|state, _| state.unfinished().list().to_vec())).collect()
}

async fn finish_operation(core: &Arc<ServiceContext>, of: ConversationId) {
    let finished = match of.name() {
        Some(ConversationName::Group(_)) => group::finish_dissolution(core.shard_of(of), of).await,
        Some(ConversationName::System(user)) => finish_account_change(core, user).await,
        _ => Ok(()),
    };
    match finished {
        Ok(()) => tracing::info!(%of, "finished an interrupted operation"),
        Err(fault) => tracing::warn!(%of, %fault, "cannot finish an interrupted operation; will retry"),
    }
}
