//! The scrubber: verifies every manifest, segment, state store and media file of the node, at a limited rate.
//!
//! Invariants:
//!
//! - Files are opened anew by name, so a deleted or replaced file is noticed although the replica still has it open.
//! - A scrub keeps no segment from being deleted. It skips a segment that a merge has replaced.
//! - A corrupt segment is only quarantined here, and the shard's repair task replaces it. A manifest is rewritten from
//!   memory, and a state store is rebuilt from the segments.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use logstore::segment::{Segment, SegmentInfo};
use logstore::{Journal, SegmentSet};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Maintenance;
use super::repair::count_repair;
use crate::runtime::{self, CpuTimeCounter, Instant};
use crate::shard::core::ShardCore;
use crate::shard::sealing::{RateLimiter, rewrite_manifest_if_corrupt};

/// The delay from startup to the first automatic scrub, unless the interval between scrubs is shorter. The scrub does
/// not start at once, because a node is busy catching up at first. It does not wait a whole interval, because a node
/// that restarts often would then never be scrubbed.
const FIRST_SCRUB_DELAY: Duration = Duration::from_secs(600);
/// The scrub's read rate limit, in bytes per second, until another limit is configured.
const BYTES_PER_SECOND_DEFAULT: u64 = 16 << 20;
/// The longest time that an idle scrubber (the task that verifies stored files) sleeps before it checks whether the
/// node still exists.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);
/// The number of bytes read from a state store in one transaction.
const STORE_SCAN_BYTES: usize = 256 << 10;

/// The schedule and progress of a node's scrubs (checks of all stored files for corruption).
pub(super) struct Scrubber {
    schedule: Mutex<ScrubSchedule>,
    progress: Mutex<ScrubProgress>,
    signal: Arc<Notify>,
}

#[derive(Clone, Copy)]
struct ScrubSchedule {
    interval: Option<Duration>,
    /// When the next automatic scrub starts.
    next: Option<Instant>,
    bytes_per_second: u64,
}

/// The progress of the current or last scrub.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ScrubProgress {
    pub(super) is_requested: bool,
    pub(super) is_running: bool,
    pub(super) files: u32,
    pub(super) findings: u32,
}

impl Default for Scrubber {
    fn default() -> Scrubber {
        let schedule = ScrubSchedule { interval: None, next: None, bytes_per_second: BYTES_PER_SECOND_DEFAULT };
        Scrubber { schedule: Mutex::new(schedule), progress: Mutex::default(), signal: Arc::default() }
    }
}

impl Scrubber {
    pub(super) fn schedule(&self, interval: Option<Duration>, bytes_per_second: u64) {
        let next = interval.map(|interval| Instant::runtime_now() + interval.min(FIRST_SCRUB_DELAY));
        *self.schedule.lock() = ScrubSchedule { interval, next, bytes_per_second };
        self.wake();
    }

    /// Starts a scrub now, or after the one that is running.
    pub(super) fn request(&self) {
        self.progress.lock().is_requested = true;
        self.wake();
    }

    pub(super) fn progress(&self) -> ScrubProgress {
        *self.progress.lock()
    }

    pub(super) fn wake(&self) {
        self.signal.notify_one();
    }

    /// Marks a scrub (a background check of stored files for corruption) as running if one is requested or due.
    /// Otherwise returns how long to wait before calling this again.
    fn try_begin(&self, now: Instant) -> Result<(), Duration> {
        let (mut schedule, mut progress) = (self.schedule.lock(), self.progress.lock());
        if !progress.is_requested && schedule.next.is_none_or(|next| next > now) {
            return Err(schedule.next.map_or(IDLE_TIME_MAX, |next| (next - now).min(IDLE_TIME_MAX)));
        }
        schedule.next = schedule.interval.map(|interval| now + interval);
        *progress = ScrubProgress { is_running: true, ..ScrubProgress::default() };
        Ok(())
    }

    fn record_scrubbed_file(&self, is_corrupt: bool) {
        let mut progress = self.progress.lock();
        progress.files += 1;
        progress.findings += u32::from(is_corrupt);
    }
}

/// Runs the scrubs that are requested or due, until the node stops.
pub(super) async fn run(maintenance: Weak<Maintenance>) {
    while let Some(node) = maintenance.upgrade().filter(|node| !node.is_stopping()) {
        match node.scrubber.try_begin(Instant::runtime_now()) {
            Ok(()) => scrub_node(node).await,
            Err(wait) => {
                let signal = node.scrubber.signal.clone();
                drop(node);
                runtime::within(wait, signal.notified()).await;
            }
        }
    }
}

async fn scrub_node(node: Arc<Maintenance>) {
    let (bytes_per_second, blocking) = (node.scrubber.schedule.lock().bytes_per_second, node.clone());
    let scrub_replicas = move || {
        let mut scrub = Scrub { node: &blocking, limiter: RateLimiter::new(bytes_per_second) };
        CpuTimeCounter::new("scrub").measure(|| blocking.running_replicas().iter().for_each(|core| scrub.shard(core)));
    };
    let _ = runtime::blocking(scrub_replicas).await;
    scrub_media(&node, bytes_per_second).await;
    node.scrubber.progress.lock().is_running = false;
    if !node.is_stopping() {
        let ScrubProgress { files, findings, .. } = node.scrubber.progress();
        tracing::info!(files, corrupt = findings, "the scrub has checked all stored files");
        metrics::counter!("skein_scrubs_total").increment(1);
    }
}

async fn scrub_media(node: &Maintenance, bytes_per_second: u64) {
    let Some(mut files) = node.media.get().map(|media| media.scrub()) else { return };
    while !node.is_stopping()
        && let Some(file) = files.next().await
    {
        node.scrubber.record_scrubbed_file(file.was_corrupt);
        let pause = Duration::from_secs_f64(file.bytes as f64 / bytes_per_second.max(1) as f64);
        runtime::within(pause, node.scrubber.signal.notified()).await;
    }
}

/// One scrub (a check of all stored files) in progress. All its methods block.
struct Scrub<'a> {
    node: &'a Maintenance,
    limiter: RateLimiter,
}

impl Scrub<'_> {
    fn shard(&mut self, core: &ShardCore) {
        if self.should_stop(core) {
            return;
        }
        self.node.scrubber.record_scrubbed_file(is_manifest_corrupt(core, &self.node.journal));
        let set = core.read().1.sealed().clone();
        let segments: Vec<_> = set.segments().iter().map(|one| (one.info().clone(), Arc::downgrade(one))).collect();
        drop(set);
        for (info, segment) in segments {
            self.segment(core, &info, &segment);
        }
        self.state_store(core);
    }

    fn segment(&mut self, core: &ShardCore, info: &SegmentInfo, segment: &Weak<Segment>) {
        if self.should_stop(core) {
            return;
        }
        let disk = self.node.journal.disk().clone();
        let verified = SegmentSet::verify_file(&disk, info, &mut |bytes| {
            self.limiter.spend(bytes);
            if self.should_stop(core) || segment.strong_count() == 0 { Err(logstore::Error::Cancelled) } else { Ok(()) }
        });
        match (verified, segment.upgrade()) {
            (Err(logstore::Error::Cancelled), _) | (_, None) => {}
            (Ok(()), Some(_)) => self.node.scrubber.record_scrubbed_file(false),
            (Err(error), Some(segment)) => {
                segment.quarantine().begin(&error.to_string());
                core.repairs().wake();
                self.node.scrubber.record_scrubbed_file(true);
            }
        }
    }

    /// Reads every row of the state store, which verifies the row's checksum.
    fn state_store(&mut self, core: &ShardCore) {
        let mut after = None;
        // Get a new reference to the state store for each scan instead of holding one, because an erasure must be able
        // to delete the store.
        while let Some(store) = core.rows().store().filter(|_| !self.should_stop(core)) {
            let mut rows = match store.scan(&[], after.as_deref(), STORE_SCAN_BYTES) {
                Ok(rows) => rows,
                Err(error) => {
                    core.rows().discard_unreadable_store(&store, &error);
                    core.sealing().segments_published_notifier().notify_waiters();
                    return self.node.scrubber.record_scrubbed_file(true);
                }
            };
            drop(store);
            self.limiter.spend(rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum());
            let Some((last, _)) = rows.pop() else { return self.node.scrubber.record_scrubbed_file(false) };
            after = Some(last);
        }
    }

    fn should_stop(&self, core: &ShardCore) -> bool {
        self.node.is_stopping() || core.is_stopped()
    }
}

/// Checks the shard's manifest file, and rewrites it if it is corrupt.
fn is_manifest_corrupt(core: &ShardCore, journal: &Journal) -> bool {
    let shard = core.shard().0;
    match rewrite_manifest_if_corrupt(core, journal) {
        Ok(None) => return false,
        Ok(Some(reason)) => {
            tracing::warn!(shard, reason, "rewrote a corrupt manifest from memory");
            count_repair("manifest");
        }
        Err(error) => tracing::error!(shard, %error, "cannot rewrite a corrupt manifest"),
    }
    true
}
