//! The sealing task: for each `Seal` command, builds and publishes a segment from the entries since the previous
//! `Seal`, one segment at a time.
//!
//! Invariants: a segment is durable and in the manifest before any of its data is released from memory or the journal.
//! A failed build is reported and retried, with everything still in memory and in the journal. A failed sync is fatal
//! for the node, as in the journal.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use logstore::Journal;
use logstore::id::{LogId, SegmentOrdinal};
use logstore::io::Disk;
use logstore::segment::{self, BuildOptions, DeltaRow, Item, Level, NewSegment, SegmentInfo, Span};

use super::build::{GenerationEntries, segment_records};
use super::failure::{Severity, severity};
use super::permit::BuildPermits;
use super::rate_limit::RateLimiter;
use super::{PendingSeal, SealingTracker, journal_retention};
use crate::command::batch::SEND_HEADER_LEN;
use crate::raft::types::log_id_from_raft;
use crate::runtime::{self, CpuTimeCounter};
use crate::shard::Shard;
use crate::shard::core::ShardCore;
use crate::state::{SealedIds, SealedIdsBuilder};
use crate::{Error, Result};

/// Polling interval while waiting for the journal to sync the entries to be sealed. They are usually synced long
/// before.
const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The node-wide settings for writing segments.
#[derive(Clone)]
pub(crate) struct SealingOptions {
    /// The permit for building a segment. A node builds one segment at a time, however many shards it has.
    pub(crate) turns: BuildPermits,
    /// Write rate limit for builds, in bytes per second.
    pub(crate) bytes_per_second: u64,
}

/// Writes a segment for each `Seal` command that the shard applies, until the shard stops.
pub(crate) async fn run(shard: Arc<Shard>, options: SealingOptions) {
    let sealing = shard.core.sealing();
    while !shard.core.is_stopped() {
        let Some(frozen) = sealing.oldest_pending_seal() else {
            sealing.frozen.notified().await;
            continue;
        };
        if !sealing.is_synced(&frozen) {
            runtime::sleep(SYNC_POLL_INTERVAL).await;
            continue;
        }
        // Senders wait for the last segment of a retired shard, so it waits for no other shard's.
        let (turn, bytes_per_second) = match shard.is_retired() {
            true => (None, u64::MAX),
            false => (options.turns.take().await, options.bytes_per_second),
        };
        let made = seal_on_blocking_thread(&shard, &frozen, bytes_per_second).await;
        drop(turn);
        match made {
            Ok(()) => finish_seal(&shard, sealing, frozen.generation).await,
            Err(error) if shard.core.is_stopped() => {
                return tracing::debug!(%error, "the shard stopped while a segment was being written");
            }
            Err(error) => match (severity(&error), error) {
                (Severity::Final, Error::Log(error)) => {
                    tracing::error!(shard = shard.id().0, %error, "cannot sync a new segment to disk");
                    return shard.journal.fail(&error);
                }
                (_, error) => back_off(&shard, sealing, &error).await,
            },
        }
    }
}

/// Reports a failure to write a segment file. Then waits until the backoff delay has passed or a retry is requested.
async fn back_off(shard: &Shard, sealing: &SealingTracker, error: &Error) {
    let id = shard.id().0;
    let (trouble, rest) = sealing.record_failure(error);
    metrics::counter!("skein_seal_failures_total").increment(1);
    set_seal_stuck_gauge(shard, true);
    if trouble.is_lasting {
        tracing::error!(
            shard = id,
            %error,
            ?rest,
            "the shard's log cannot be sealed into a segment file; the shard keeps serving until it reaches the \
             limit on unsealed data"
        );
    } else {
        tracing::warn!(shard = id, %error, ?rest, "cannot write a segment; will retry");
    }
    let _ = runtime::within(rest, sealing.frozen.notified()).await;
}

fn set_seal_stuck_gauge(shard: &Shard, is_stuck: bool) {
    metrics::gauge!("skein_seal_stuck", "shard" => shard.id().0.to_string()).set(if is_stuck { 1.0 } else { 0.0 });
}

async fn seal_on_blocking_thread(shard: &Arc<Shard>, frozen: &PendingSeal, bytes_per_second: u64) -> Result<()> {
    let (core, journal, frozen) = (shard.core.clone(), shard.journal.clone(), frozen.clone());
    let seal = move || build_segment_for_seal(&core, &journal, &frozen, bytes_per_second);
    runtime::run_blocking(shard.id(), move || CpuTimeCounter::new("seal").measure(seal)).await
}

/// Builds a segment file from the log entries covered by `frozen`, a `Seal` command whose segment is still to be
/// written, and adds the segment to the manifest. Readers use the segment from then on. Does nothing if segments
/// installed from another replica already hold those entries.
pub(super) fn build_segment_for_seal(
    core: &ShardCore,
    journal: &Journal,
    frozen: &PendingSeal,
    bytes_per_second: u64,
) -> Result<()> {
    let _nobody_installs = core.sealing().building.read();
    let (sealed, is_held) = {
        let records = &core.read().1;
        (records.sealed().clone(), records.frozen(frozen.generation).is_some())
    };
    if !is_held {
        return Ok(());
    }
    let after = sealed.manifest().checkpoint().map_or(LogId::default().index, |checkpoint| checkpoint.seal.index);
    let entries = GenerationEntries::read(journal, core.shard(), after, frozen.checkpoint.index())?;
    seal_entries(core, journal.disk(), &entries, frozen, bytes_per_second)
}

/// Builds a segment and adds it to the manifest like `build_segment_for_seal`, from log entries that are already loaded.
pub(super) fn seal_entries(
    core: &ShardCore,
    disk: &Arc<dyn Disk>,
    entries: &GenerationEntries,
    frozen: &PendingSeal,
    bytes_per_second: u64,
) -> Result<()> {
    let (info, ids) = write_segment(core, disk, entries, frozen, bytes_per_second)?;
    let raw_bytes = info.counts.records * SEND_HEADER_LEN as u64 + info.counts.body_bytes;
    let (seal, state) = (log_id_from_raft(&frozen.checkpoint.sealed), Bytes::from(frozen.checkpoint.encode()));
    let _one_at_a_time = core.sealing().publishing.lock();
    // Reread the segment set, because a merge may have replaced some segments during the build.
    let before = core.read().1.sealed().clone();
    let manifest = before.manifest().sealed(info, logstore::Checkpoint { seal, state })?;
    core.switch_to_sealed_segments(Arc::new(before.publish(manifest)?), frozen.generation, ids);
    // This counter measures the records by the size of the send commands that carried them. Write amplification is
    // calculated relative to it.
    metrics::counter!("skein_sealed_raw_bytes_total").increment(raw_bytes);
    Ok(())
}

fn write_segment(
    core: &ShardCore,
    disk: &Arc<dyn Disk>,
    entries: &GenerationEntries,
    frozen: &PendingSeal,
    bytes_per_second: u64,
) -> Result<(SegmentInfo, SealedIds)> {
    let (slots, rows, sealed) = {
        let (state, records) = &*core.read();
        let slots = records
            .frozen(frozen.generation)
            .expect("the records to be sealed stay in memory until their segment is published");
        let rows = state
            .frozen(frozen.generation)
            .expect("state rows being written to a segment stay in memory until that segment is published");
        (slots, rows, records.sealed().clone())
    };
    let ordinal = SegmentOrdinal(frozen.generation);
    let seal = log_id_from_raft(&frozen.checkpoint.sealed);
    let after = entries.after();
    let mut pacer = RateLimiter::new(bytes_per_second);
    let new = NewSegment {
        disk,
        span: Span { shard: core.shard(), first: ordinal, last: ordinal, level: Level(0), after, upto: seal.index },
        log_time: rows.time(),
        options: &BuildOptions::default(),
        previous: &|conversation| sealed.previous(conversation, ordinal),
        heads: None,
        pace: &mut |bytes| pacer.spend(bytes),
    };
    let mut builder = segment::SegmentBuilder::create(new)?.allowing_time_to_fall();
    let mut ids = SealedIdsBuilder::default();
    for record in segment_records(&slots, entries) {
        let record = record?;
        ids.add(&record);
        builder.push(Item::Record(record))?;
    }
    for (key, value) in rows.delta() {
        builder.push_delta(&DeltaRow { key, value })?;
    }
    Ok((builder.finish()?, ids.finish()))
}

async fn finish_seal(shard: &Shard, sealing: &SealingTracker, generation: u64) {
    if sealing.is_stuck() {
        set_seal_stuck_gauge(shard, false);
    }
    sealing.publish(generation);
    tracing::debug!(shard = shard.id().0, generation, "published a segment");
    journal_retention::purge(shard).await;
}
