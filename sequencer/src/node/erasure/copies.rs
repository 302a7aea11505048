//! The leader's search for copies of erased users' text, from format level 2 on. See [`crate::redaction`].
//!
//! Invariant: the `Searched` step, which marks the search as complete, is logged after all other redaction steps of an
//! erasure. A replica whose segments record `Searched` therefore also has all the other steps. A new leader that does
//! not find `Searched` searches again.

use logstore::id::{LogIndex, SegmentOrdinal};
use tokio::sync::Notify;

use super::{execute_on_shard, seal_upto, sleep_poll_interval};
use crate::node::host::replicas::HostedReplicas;
use crate::redaction::{Erased, search};
use crate::runtime::run_blocking;
use crate::shard::Shard;
use crate::shard::sealing::compaction::propose::propose_redactions;
use crate::state::{ErasedRow, Erasure, Key, RedactionTarget};
use crate::{Command, Level, Redaction, Result};

/// Searches the shards that this node leads for copies of erased text, one shard at a time. A new search starts each
/// time the `Notify` named `asked` is signalled.
pub(super) async fn run_erased_copy_search_loop(replicas: &HostedReplicas, asked: &Notify) {
    loop {
        asked.notified().await;
        for shard in replicas.running() {
            let done_upto = if shard.leads() { search_for_new_erasures(&shard).await } else { LogIndex(u64::MAX) };
            shard.core.sealing().erasure().release_segments(done_upto);
        }
    }
}

/// Returns the log index of the newest erasure for which a search has ended, even if it has failed.
async fn search_for_new_erasures(shard: &Shard) -> LogIndex {
    let progress = shard.core.sealing().erasure();
    let (upto, mut new) = (progress.searched_upto(), erasures_needing_copied_text_removal(shard));
    new.retain(|erasure| erasure.upto > upto);
    let Some(newest) = new.iter().map(|erasure| erasure.upto).max() else { return upto };
    match search_and_propose_redactions(shard, new, newest).await {
        Ok(()) => progress.record_searched_upto(newest),
        Err(error) => {
            tracing::warn!(shard = shard.id().0, %error, "cannot search for copies of erased text; will retry")
        }
    }
    newest
}

/// Waits until the search for copies of erased users' text is complete and its results are in published segments. Only
/// erasures up to log index `upto` are considered.
pub(super) async fn wait_until_redactions_sealed(shard: &Shard, upto: LogIndex) -> Result<()> {
    loop {
        // Reread the pending erasures on every iteration. An erasure that was extended meanwhile has a new log index,
        // and the search for copies of the user's text must be repeated for it.
        let mut erasures = erasures_needing_copied_text_removal(shard);
        erasures.retain(|erasure| erasure.upto <= upto);
        if erasures_awaiting_copy_search(shard, erasures).await?.is_empty() {
            return Ok(());
        }
        sleep_poll_interval(shard).await?;
    }
}

/// The unfinished erasures for which copies of the erased users' text must be found and removed. Empty while the shard
/// uses data format level 1, which does not support removing copies.
fn erasures_needing_copied_text_removal(shard: &Shard) -> Vec<Erasure> {
    shard.read(|state, _| if state.level() >= Level::SECOND { state.erasures().list().to_vec() } else { Vec::new() })
}

async fn erasures_awaiting_copy_search(shard: &Shard, erasures: Vec<Erasure>) -> Result<Erased> {
    let set = shard.read(|_, records| records.sealed().clone());
    run_blocking(shard.id(), move || {
        let mut left = Erased::new();
        for Erasure { user, upto, asked } in erasures {
            let note = Key::Redacted(Box::new(RedactionTarget::Searched(user, upto)));
            if set.delta_get(&note.encode(), SegmentOrdinal(0))?.is_none() {
                left.insert(user, ErasedRow { upto, asked });
            }
        }
        Ok(left)
    })
    .await
}

async fn search_and_propose_redactions(shard: &Shard, erasures: Vec<Erasure>, newest: LogIndex) -> Result<()> {
    seal_upto(shard, newest).await?;
    let erased = erasures_awaiting_copy_search(shard, erasures).await?;
    if erased.is_empty() {
        return Ok(());
    }
    let ends: Vec<_> = erased.iter().map(|(&user, erased)| Redaction::Searched { user, upto: erased.upto }).collect();
    let mut steps = search_segments(shard, erased).await?;
    // Uploads to key logs cannot be removed below format level 12. They expire after the upgrade.
    let level = shard.level();
    steps.retain(|step| level >= Level::TWELFTH || !matches!(step, Redaction::Row { key: Key::KeyLog(..), .. }));
    propose_redactions(shard, &steps).await?;
    propose_redactions(shard, &ends).await?;
    execute_on_shard(shard, Command::Seal).await.map(drop)
}

/// Returns the redactions, and records the media files of the erased messages for the step `media`.
async fn search_segments(shard: &Shard, erased: Erased) -> Result<Vec<Redaction>> {
    let (core, set) = (shard.core.clone(), shard.read(|_, records| records.sealed().clone()));
    let progress = shard.core.sealing().erasure();
    let replaced = progress.replaced_segments(set.segments());
    let searching = run_blocking(shard.id(), move || {
        let mut found = search(&set, &erased, &|| !core.is_stopped())?;
        replaced.iter().try_for_each(|segment| found.attachments.add_segment(segment, &erased))?;
        Ok((found.steps, found.attachments.0))
    });
    let (steps, attachments) = searching.await?;
    progress.add_attachments(attachments, &erasures_needing_copied_text_removal(shard));
    Ok(steps)
}
