//! At startup, reconciles the data format version ("level") recorded in `node.toml` with that of the shards.
//!
//! Invariant: startup never raises the format level in `node.toml` above the level already in the shards' logs. It may
//! raise the shards to the level in `node.toml`. That is how a new data directory gets its level, and how an
//! interrupted upgrade is finished.

use std::path::Path;

use sequencer::{Level, NodeLevel, Sequencer};

use super::data_dir::{Identity, write_identity};
use super::error::StartError;

/// Returns a handle that reads and raises the format level in `node.toml`. The directory must stay locked while the
/// handle is in use.
pub(super) fn directory_level_handle(dir: &Path, identity: &Identity) -> NodeLevel {
    let (dir, identity) = (dir.to_owned(), identity.clone());
    NodeLevel::new(identity.level, move |level| {
        write_identity(&dir, &Identity { level, ..identity.clone() }).map_err(std::io::Error::other)
    })
}

/// Brings `node.toml` and the shards to the same format level, and logs the features that still need a cluster upgrade.
pub(super) async fn reconcile_format_levels(node: &NodeLevel, sequencer: &Sequencer) -> Result<(), StartError> {
    // A node that was down during a cluster upgrade learns the new format level from the shard leader. If the leader
    // does not respond, the node continues with the level it already has.
    if let Some(shard) = sequencer.local_replicas().into_iter().next().filter(|_| node.get() < Level::NEWEST) {
        let _ = shard.read_barrier().await;
    }
    // The log has a higher format level than `node.toml` if the operator restored an older copy of that file.
    let logged = sequencer.local_replicas().iter().map(|shard| shard.level()).max().unwrap_or_default();
    let raised = node.raise(logged).await;
    raised.map_err(|error| StartError::new(error.to_string(), "make the data directory writable"))?;
    if let Err(error) = sequencer.upgrade_shard_formats(node.get()).await {
        tracing::warn!(%error, "some shards are below format level {}: run `skein cluster upgrade`", node.get());
    }
    let level = sequencer.level();
    for step in level.steps_to(Level::NEWEST) {
        let adds = step.adds().join("; ");
        tracing::warn!(
            "the data is at format level {level}; run `skein cluster upgrade` to enable level {step}: {adds}"
        );
    }
    Ok(())
}
