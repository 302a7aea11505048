//! The last step of an erasure on the shard of the user's account: their media files leave every node.
//!
//! Invariant: the step begins once every replica is clean, so the user's profile no longer refers to an avatar. Only the
//! leader knows that it is done, and a new leader repeats it.

use std::time::Duration;

use logstore::id::ConversationId;
use tokio::sync::Notify;

use crate::node::host::replicas::HostedReplicas;
use crate::node::maintenance::Maintenance;
use crate::runtime;
use crate::shard::Shard;
use crate::state::Erasure;

/// The pause after an attempt that has left files behind, usually because a node is down.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Deletes the files that the erasures of the shards which this node leads wait for, each time `asked` is signalled.
pub(super) async fn run(replicas: &HostedReplicas, maintenance: &Maintenance, asked: &Notify) {
    loop {
        asked.notified().await;
        let Some(files) = maintenance.media.get() else { continue };
        let mut is_done = true;
        for shard in replicas.running().iter().filter(|shard| shard.leads()) {
            let listed = shard.read(|state, _| state.erasures().list().to_vec());
            let is_due = |erasure: &&Erasure| is_pending(shard, erasure) && shard.replicas_pending(erasure).is_empty();
            for erasure in listed.iter().filter(is_due) {
                let progress = shard.core.sealing().erasure();
                progress.set_stage("media");
                if files.erase(*erasure).await {
                    progress.record_media_erased(*erasure, &listed);
                } else {
                    is_done = false;
                }
            }
        }
        if !is_done {
            runtime::sleep(RETRY_DELAY).await;
        }
    }
}

/// Whether the shard has the rows of the erased user's files, and the files may still exist.
pub(super) fn is_pending(shard: &Shard, erasure: &Erasure) -> bool {
    shard.read(|state, _| state.owns(ConversationId::system(erasure.user)))
        && !shard.core.sealing().erasure().has_erased_media(erasure)
}
