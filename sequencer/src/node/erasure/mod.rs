//! Drives erasures to completion, until the erased data cannot be decoded from any file of any replica.
//!
//! ```text
//!   the leader (`copies`)      from level 2: finds copies of the user's words and logs their redaction
//!   every replica (`clean`)    sealed --> copies found --> segments rewritten --> store removed --> journal zeroed
//!   the leader (`media`)       has the user's media files deleted, and those that only their messages kept
//!   the leader (`confirm`)     asks all members until each is clean --> Erased: no longer listed
//! ```
//!
//! `periodic` takes the last two steps of `clean` for text that was removed in other ways.
//!
//! Invariants: an erasure stays listed in the shard's state until every replica has reported that its files no longer
//! hold the erased data. A replica keeps its progress in memory only, and repeats the cleanup after a restart. Every
//! step is safe to repeat.

mod clean;
mod confirm;
mod copies;
mod journal;
mod media;
pub(crate) mod periodic;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join, select};
use logstore::id::LogIndex;
use tokio::sync::Notify;

use crate::node::host::replicas::HostedReplicas;
use crate::node::maintenance::Maintenance;
use crate::raft::transport::Transport;
use crate::shard::Shard;
use crate::shard::sealing::erasures_pending_locally;
use crate::{Command, Error, Outcome, Result, runtime};

pub(crate) use journal::wipe_deleted_entries;

/// How often an unfinished stage of a user erasure is checked for completion.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A replica whose files may still hold erased data. `upto` is the log index up to which erasures must be cleaned from
/// its files.
struct ReplicaWithErasedData {
    shard: Arc<Shard>,
    upto: LogIndex,
}

/// The signals that start the leader's steps.
struct LeaderSteps {
    search: Notify,
    /// `None` if the node keeps no media files.
    media: Option<Notify>,
}

/// Drives the erasures of a node's replicas until the node stops. `transport` is `None` on a standalone node, and
/// `media` if the node keeps no media files.
pub(crate) async fn run(
    replicas: Arc<HostedReplicas>,
    transport: Option<Arc<dyn Transport>>,
    media: Option<Arc<Maintenance>>,
) {
    // Search for copies of erased text concurrently with the cleanup. Running them in sequence could deadlock: this
    // node's cleanup may wait for another leader's search, while that leader's cleanup waits for this node's search.
    let steps = LeaderSteps { search: Notify::new(), media: media.is_some().then(Notify::new) };
    let cleaning = pin!(run_erasure_cleanup_loop(&replicas, transport.as_deref(), &steps));
    let searching = copies::run_erased_copy_search_loop(&replicas, &steps.search);
    let deleting = media.as_deref().zip(steps.media.as_ref()).map(|(node, asked)| media::run(&replicas, node, asked));
    select(cleaning, pin!(join(searching, OptionFuture::from(deleting)))).await;
}

async fn run_erasure_cleanup_loop(replicas: &HostedReplicas, transport: Option<&dyn Transport>, steps: &LeaderSteps) {
    while !replicas.is_stopping() {
        // Read on a blocking thread, because the read waits for the state lock and would otherwise stall an async
        // worker.
        let all = replicas.running();
        let Ok(erasing) = runtime::blocking(move || shards_with_pending_erasures(all)).await else { return };
        let unclean: Vec<ReplicaWithErasedData> = erasing.iter().filter_map(replica_needing_cleanup).collect();
        if !unclean.is_empty() {
            // Keep polling the other replicas during the local cleanup, so that earlier erasures complete and the
            // status stays current.
            let rounds = async {
                loop {
                    run_erasure_search_and_confirm_once(replicas, &erasing, transport, steps).await;
                }
            };
            select(pin!(clean::clean(replicas, &unclean)), pin!(rounds)).await;
        }
        run_erasure_search_and_confirm_once(replicas, &erasing, transport, steps).await;
    }
}

async fn run_erasure_search_and_confirm_once(
    replicas: &HostedReplicas,
    erasing: &[Arc<Shard>],
    transport: Option<&dyn Transport>,
    steps: &LeaderSteps,
) {
    if !erasing.is_empty() {
        steps.search.notify_one();
        confirm::confirm_erasures_once(erasing, replicas.meta(), transport, steps.media.is_some()).await;
        steps.media.iter().for_each(Notify::notify_one);
    }
    runtime::sleep(POLL_INTERVAL).await;
}

fn shards_with_pending_erasures(mut shards: Vec<Arc<Shard>>) -> Vec<Arc<Shard>> {
    // The children of a retired shard carry on its erasures.
    shards.retain(|shard| !shard.is_retired());
    shards.retain(|shard| !shard.is_stopped() && shard.read(|state, _| !state.erasures().list().is_empty()));
    shards
}

fn replica_needing_cleanup(shard: &Arc<Shard>) -> Option<ReplicaWithErasedData> {
    let upto = erasures_pending_locally(&shard.core).iter().map(|erasure| erasure.upto).max()?;
    Some(ReplicaWithErasedData { shard: shard.clone(), upto })
}

/// Flushes the shard's journal to segments until its published segments include log entry `upto`.
async fn seal_upto(shard: &Shard, upto: LogIndex) -> Result<()> {
    while shard.core.sealing().checkpoint().is_none_or(|checkpoint| checkpoint.index() < upto) {
        shard.seal().await?;
    }
    Ok(())
}

async fn execute_on_shard(shard: &Shard, command: Command) -> Result<Outcome> {
    shard.execute(command).await.map_err(|why| Error::Refused { shard: shard.id(), why })
}

/// Sleeps for one polling interval. Fails if the shard has stopped or retired.
async fn sleep_poll_interval(shard: &Shard) -> Result<()> {
    shard.check_not_retired()?;
    if shard.core.is_stopped() {
        return Err(runtime::node_stopping_error(shard.id()));
    }
    runtime::sleep(POLL_INTERVAL).await;
    Ok(())
}
