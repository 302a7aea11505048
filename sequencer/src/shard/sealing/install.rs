//! Replaces a shard's segments with those of another replica. This is needed when this replica has lagged so far that
//! the log entries it lacks have been purged.
//!
//! ```text
//!   arrived, synced, verified --> named, directory synced --> state read from them --> manifest synced --> the shard is what they hold
//!                                                                                                          the journal lets go (Raft)
//! ```
//!
//! Invariants:
//!
//! - A crash at any step leaves either the old state or all of the new. Leftovers are removed at the next start.
//! - While the segments are being installed, the shard builds and merges no segments of its own. Any segment that it
//!   had prepared for the old state is not added to the new state.
//! - Readers see either the old state or the new, never a mixture.

use std::sync::Arc;

use bytes::Bytes;
use logstore::{Journal, Manifest};

use super::failure::{FailureStreak, Severity, severity};
use super::restore;
use crate::raft::checkpoint::Checkpoint;
use crate::shard::core::ShardCore;
use crate::store::SealedRows;
use crate::{Error, Result, runtime};

/// Guard that pauses a shard's compaction. While it is held, no merge can complete, and a merge in progress is
/// cancelled.
pub(crate) struct CompactionPause(Arc<ShardCore>);

impl CompactionPause {
    /// Waits until no segment is being written or merged, and returns a guard that keeps compaction paused.
    pub(crate) async fn begin(core: &Arc<ShardCore>) -> CompactionPause {
        core.sealing().adjust_pause_request_count(true);
        let begun = CompactionPause(core.clone());
        let core = core.clone();
        // Ignore the error, which occurs only if the runtime is stopping.
        let _ = runtime::blocking(move || drop(core.sealing().building.write())).await;
        begun
    }
}

impl Drop for CompactionPause {
    fn drop(&mut self) {
        self.0.sealing().adjust_pause_request_count(false);
    }
}

/// Replaces the shard's state with the state in the segments of another replica's manifest. The segments must be
/// present locally, and must end after the last applied entry. Transient errors are retried, because Raft would
/// otherwise stop the shard. A failed fsync stops the node, as it does in the journal.
pub(crate) async fn install_segments(core: &Arc<ShardCore>, journal: &Journal, theirs: &Arc<Manifest>) -> Result<()> {
    let mut trouble = None;
    loop {
        let work = (core.clone(), theirs.clone());
        let done = runtime::run_blocking(core.shard(), move || install_segments_blocking(&work.0, &work.1)).await;
        let Err(error) = done else { return Ok(()) };
        if let (Severity::Final, Error::Log(error)) = (severity(&error), &error) {
            journal.fail(error);
        }
        let met = FailureStreak::after(trouble.take(), &error);
        if severity(&error) != Severity::Passing || met.is_lasting || core.is_stopped() {
            return Err(error);
        }
        tracing::warn!(shard = core.shard().0, %error, "cannot install another replica's segments; will retry");
        runtime::sleep(met.retry_delay()).await;
        trouble = Some(met);
    }
}

/// Makes one attempt to install another replica's segment files, which the manifest `theirs` lists. Does blocking I/O
/// on the calling thread.
pub(super) fn install_segments_blocking(core: &ShardCore, theirs: &Manifest) -> Result<()> {
    let _alone = core.sealing().building.write();
    if core.is_stopped() {
        return Err(logstore::Error::Cancelled.into());
    }
    let shard = core.shard();
    let before = core.read().1.sealed().clone();
    let manifest = before.manifest().brought_to(theirs)?;
    let undecodable = || Error::Raft { shard, what: "cannot decode another replica's checkpoint".to_string() };
    let checkpoint = manifest.checkpoint().and_then(|sealed| Checkpoint::decode(&sealed.state));
    let checkpoint = checkpoint.ok_or_else(undecodable)?;
    let manifest = manifest.with_checkpoint_state(Bytes::from(checkpoint.encode_as_installed_from_peer()))?;
    before.name_arrived(&manifest)?;
    let sealed = Arc::new(before.with(manifest)?);
    // Read the state before changing anything, so that a failure leaves the shard as it is.
    let state = restore::load_sealed_state(shard, &sealed, &Arc::new(SealedRows::new(sealed.clone(), 0)))?;
    sealed.store_after(&before)?;
    core.replace_state(state, sealed, checkpoint);
    Ok(())
}
