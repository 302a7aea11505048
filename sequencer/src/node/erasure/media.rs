//! The last step of an erasure: media files leave every node. The shard of the user's account deletes their uploads, and
//! the shard of each erased message deletes the files of other users that the message was the last to refer to.
//!
//! Invariant: the deletion of uploads begins once every replica is clean, so the user's profile no longer refers to an
//! avatar. Only the leader knows that it is done, and a new leader repeats it. The files of the erased messages are known
//! only to the replica that has searched for them. If it stops first, the media sweep deletes them.

use std::time::Duration;

use logstore::id::ConversationId;
use tokio::sync::Notify;

use crate::node::host::replicas::HostedReplicas;
use crate::node::maintenance::Maintenance;
use crate::shard::Shard;
use crate::state::Erasure;
use crate::{MediaFiles, runtime};

/// The pause after an attempt that has left files behind, usually because a node is down.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Deletes the files that the erasures of this node's shards wait for, each time `asked` is signalled.
pub(super) async fn run(replicas: &HostedReplicas, maintenance: &Maintenance, asked: &Notify) {
    loop {
        asked.notified().await;
        let Some(files) = maintenance.media.get() else { continue };
        let mut is_done = true;
        for shard in replicas.running() {
            let listed = shard.read(|state, _| state.erasures().list().to_vec());
            for erasure in &listed {
                is_done &= release_attachments(&**files, &shard, erasure).await;
                is_done &= erase_uploads(&**files, &shard, erasure, &listed).await;
            }
        }
        if !is_done {
            runtime::sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns false if the attempt has failed.
async fn release_attachments(files: &dyn MediaFiles, shard: &Shard, erasure: &Erasure) -> bool {
    let progress = shard.core.sealing().erasure();
    let attached = progress.attachments_of(erasure.user);
    if !attached.is_empty() && !files.release(*erasure, attached.clone()).await {
        return false;
    }
    progress.forget_attachments(erasure.user, &attached);
    true
}

/// Returns false if the attempt has failed.
async fn erase_uploads(files: &dyn MediaFiles, shard: &Shard, erasure: &Erasure, listed: &[Erasure]) -> bool {
    if !shard.leads() || !is_pending(shard, erasure) || !shard.replicas_pending(erasure).is_empty() {
        return true;
    }
    let progress = shard.core.sealing().erasure();
    progress.set_stage(if files.has_store() { "media" } else { "media_store_off" });
    if may_have_uploads(shard, erasure) {
        if !files.erase(*erasure).await {
            return false;
        }
        progress.record_media_erased(*erasure, listed);
    }
    true
}

/// Whether files that this shard must delete for the erasure may still exist.
pub(super) fn is_pending(shard: &Shard, erasure: &Erasure) -> bool {
    may_have_uploads(shard, erasure) || !shard.core.sealing().erasure().attachments_of(erasure.user).is_empty()
}

/// Whether the shard has the rows of the erased user's files, and the files may still exist.
fn may_have_uploads(shard: &Shard, erasure: &Erasure) -> bool {
    shard.read(|state, _| state.owns(ConversationId::system(erasure.user)))
        && !shard.core.sealing().erasure().has_erased_media(erasure)
}
