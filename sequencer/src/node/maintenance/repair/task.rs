//! The repair task of a running replica. It replaces quarantined segments one at a time. Meanwhile it fetches the blocks
//! that readers need from peers, because downloading a large segment takes longer than a reader can wait.
//!
//! Invariants: the file is verified before anything is downloaded. So a transient read error, or a file that an operator
//! has restored from a backup, only causes the file to be reopened. The replacement is chosen again under the shard's
//! locks before it is listed, because a merge may have finished during the download.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{join_all, select};
use logstore::id::NodeId;
use logstore::segment::{Segment, SegmentInfo};
use logstore::{Arriving, Journal, Manifest, SegmentSet};

use super::fetch::SegmentDownloader;
use super::plan::{Replacement, find_replacement};
use super::{count_repair, start};
use crate::node::maintenance::peers::MaintenancePeers;
use crate::runtime::{self, DoublingDelay, Instant, Task};
use crate::shard::core::ShardCore;
use crate::shard::repair::{FailedRepair, RepairError, ReplicaRepairState, quarantined_segments};
use crate::shard::sealing::{CompactionPause, publish_repaired_segment};

/// How often the task looks for work, if nothing wakes it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the task checks whether a failed repair is due again.
const RETRY_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The delay after a failed repair. It doubles up to `RETRY_DELAY_MAX`.
const RETRY_DELAY_INITIAL: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// Maximum retry delay while peers are expected to provide an intact copy of the segment soon.
const WAITING_DELAY_MAX: Duration = Duration::from_secs(5);
/// Timeout for fetching a copy of one segment block from a peer.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Spawns a replica's repair task, which runs until the replica stops or is dropped.
pub(in crate::node::maintenance) fn spawn_task(
    core: &Arc<ShardCore>,
    journal: Journal,
    peers: MaintenancePeers,
) -> Task<()> {
    let repairs = core.repairs().clone();
    if let Some(transport) = peers.transport() {
        repairs.peers.get_or_init(|| transport.clone());
    }
    let stop_flag = repairs.clone();
    let fetcher = SegmentDownloader { journal, peers, is_stopped: Arc::new(move || stop_flag.is_stopped()) };
    runtime::spawn(run(Arc::downgrade(core), repairs, fetcher))
}

async fn run(core: Weak<ShardCore>, repairs: Arc<ReplicaRepairState>, fetcher: SegmentDownloader) {
    while !repairs.is_stopped() {
        wait_for_repair_request_or_tick(&repairs).await;
        let Some(core) = core.upgrade() else { return };
        if !quarantined_segments(&core).is_empty() {
            let task = RepairTask { core, fetcher: fetcher.clone() };
            select(pin!(task.repair_all()), pin!(task.run_unreadable_block_fetch_loop())).await;
        }
    }
}

async fn wait_for_repair_request_or_tick(repairs: &ReplicaRepairState) {
    runtime::within(runtime::time_until_next_tick(POLL_INTERVAL), repairs.signal.notified()).await;
}

struct RepairTask {
    core: Arc<ShardCore>,
    fetcher: SegmentDownloader,
}

/// The schedule for retrying a failed repair.
#[derive(Clone)]
struct Backoff {
    delay: DoublingDelay,
    until: Instant,
}

impl Backoff {
    fn after(before: Option<Backoff>, cause: &RepairError) -> Backoff {
        let is_lasting = matches!(cause, RepairError::NoIntactCopy | RepairError::Local(_));
        let mut delay = before.map_or(DoublingDelay::new(RETRY_DELAY_INITIAL, RETRY_DELAY_MAX), |before| before.delay);
        let wait = if is_lasting { delay.advance() } else { delay.advance_at_most(WAITING_DELAY_MAX) };
        Backoff { delay, until: Instant::runtime_now() + wait }
    }
}

impl RepairTask {
    /// Repairs the segments that are quarantined as corrupt, until none is left or the replica stops.
    async fn repair_all(&self) {
        let repairs = self.core.repairs();
        let mut backoffs = BTreeMap::<String, Backoff>::new();
        while !repairs.is_stopped() {
            let segments = quarantined_segments(&self.core);
            let is_quarantined = |path: &String| segments.iter().any(|segment| segment.path() == path);
            repairs.failed.lock().retain(|path, _| is_quarantined(path));
            backoffs.retain(|path, _| is_quarantined(path));
            if segments.is_empty() {
                return;
            }
            let now = Instant::runtime_now();
            let is_due = |segment: &Arc<Segment>| backoffs.get(segment.path()).is_none_or(|wait| wait.until <= now);
            let Some(segment) = segments.into_iter().find(is_due) else {
                runtime::sleep(RETRY_POLL_INTERVAL).await;
                continue;
            };
            if let Err(failed) = self.repair(&segment).await {
                let path = segment.path().to_owned();
                backoffs.insert(path.clone(), Backoff::after(backoffs.get(&path).cloned(), &failed.cause));
                self.report_failure(path, failed);
            }
        }
    }

    async fn repair(&self, segment: &Arc<Segment>) -> Result<(), FailedRepair> {
        let (shard, path) = (self.core.shard().0, segment.path());
        let reason = segment.quarantine().reason().unwrap_or_default();
        let failed = |cause| FailedRepair { corruption: reason.clone(), cause };
        let Some(corruption) = self.find_corruption(segment.info()).await.map_err(failed)? else {
            self.publish(segment, None).await.map_err(failed)?;
            tracing::warn!(shard, path, reason, "reopened a quarantined segment, because its file is intact now");
            return Ok(());
        };
        if !self.core.repairs().has_failed(path) {
            tracing::warn!(shard, path, corruption, "quarantined a corrupt segment");
        }
        let node = self.replace(segment).await.map_err(|cause| FailedRepair { corruption, cause })?;
        tracing::info!(shard, path, from = node.0, "repaired a corrupt segment with another node's copy");
        count_repair("segment");
        Ok(())
    }

    /// Verifies the file, and returns what is wrong with it.
    async fn find_corruption(&self, info: &SegmentInfo) -> Result<Option<String>, RepairError> {
        let (disk, info, is_stopped) =
            (self.fetcher.journal.disk().clone(), info.clone(), self.fetcher.is_stopped.clone());
        let verify = move || {
            let mut stop_early = |_: u64| if is_stopped() { Err(logstore::Error::Cancelled) } else { Ok(()) };
            match SegmentSet::verify_file(&disk, &info, &mut stop_early) {
                Err(error) if error.is_damage() => Ok(Some(error.to_string())),
                verified => verified.map(|()| None),
            }
        };
        self.fetcher.write(verify).await
    }

    /// Asks the other nodes in turn for a replacement of a corrupt segment, and returns the node that supplied it. If
    /// all of them fail, returns the error that leaves the best chance of a later repair (the greatest `RepairError`).
    async fn replace(&self, segment: &Arc<Segment>) -> Result<NodeId, RepairError> {
        let manifests = self.fetcher.peers.manifests(self.core.shard()).await;
        let mut error =
            manifests.unreachable.first().copied().map_or(RepairError::NoIntactCopy, RepairError::Unreachable);
        for (node, theirs) in manifests.found {
            match self.replace_segment_from_peer(segment, node, theirs).await {
                Ok(()) => return Ok(node),
                Err(failed) => error = error.max(failed),
            }
        }
        if let RepairError::PeerAhead(_) = error {
            let (disk, info) = (self.fetcher.journal.disk().clone(), segment.info().clone());
            self.fetcher.write(move || start::mark_for_verification(&*disk, &info)).await?;
        }
        Err(error)
    }

    async fn replace_segment_from_peer(
        &self,
        segment: &Arc<Segment>,
        node: NodeId,
        theirs: Manifest,
    ) -> Result<(), RepairError> {
        let ours = self.core.rows().segments().manifest().clone();
        let copy = match find_replacement(&ours, segment.info(), &theirs) {
            Replacement::Segment(info) => self.fetcher.fetch(node, info).await?,
            Replacement::Behind => return Err(RepairError::PeerBehind(node)),
            Replacement::Ahead => return Err(RepairError::PeerAhead(node)),
        };
        self.publish(segment, Some((copy, theirs))).await
    }

    /// Replaces the segment `corrupt` in the manifest with a downloaded copy. `copy` holds that file and the manifest
    /// of the node that supplied it. If `copy` is `None`, reopens the existing file instead.
    async fn publish(&self, corrupt: &Arc<Segment>, copy: Option<(Arriving, Manifest)>) -> Result<(), RepairError> {
        let pause = CompactionPause::begin(&self.core).await;
        let (core, corrupt, disk) = (self.core.clone(), corrupt.clone(), self.fetcher.journal.disk().clone());
        let published = self.fetcher.write(move || {
            let published =
                publish_repaired_segment(&core, |set| finalize_replacement_segment(set, &corrupt, copy.as_ref()));
            let discarded = copy.map_or(Ok(()), |(file, _)| file.discard());
            published.and(discarded).and_then(|()| start::remove_verification_marker(&*disk, corrupt.info()))
        });
        let published = published.await;
        drop(pause);
        self.core.sealing().retry_failed_work();
        published
    }

    fn report_failure(&self, path: String, failed: FailedRepair) {
        let repairs = self.core.repairs();
        let is_new = repairs.failed.lock().get(&path).is_none_or(|before| before.cause != failed.cause);
        if is_new && !repairs.is_stopped() {
            let (shard, FailedRepair { corruption, cause }) = (self.core.shard().0, &failed);
            tracing::error!(shard, path, %corruption, %cause, "cannot repair a corrupt segment; will retry");
        }
        repairs.failed.lock().insert(path, failed);
    }

    /// Runs forever. When readers cannot read a block of a local segment file, fetches a copy of that block from every
    /// peer. The readers verify the copies.
    async fn run_unreadable_block_fetch_loop(&self) {
        loop {
            let mut requests = Vec::new();
            for segment in quarantined_segments(&self.core) {
                for range in segment.quarantine().take_wanted_ranges() {
                    let request = |node| self.fetch_block_from_peer(segment.clone(), node, range.clone());
                    requests.extend(self.fetcher.peers.nodes().into_iter().map(request));
                }
            }
            join_all(requests).await;
            wait_for_repair_request_or_tick(self.core.repairs()).await;
        }
    }

    async fn fetch_block_from_peer(&self, segment: Arc<Segment>, node: NodeId, range: std::ops::Range<u64>) {
        let len = (range.end - range.start) as u32;
        let chunk = runtime::within(BLOCK_TIMEOUT, self.fetcher.peers.chunk(node, segment.info(), range.start, len));
        if let Some(Ok(bytes)) = chunk.await
            && bytes.len() == len as usize
        {
            segment.quarantine().supply_copy(range.start, bytes);
        }
    }
}

/// Renames the downloaded copy of a corrupt segment to its final name, and returns the segment to list in `set`.
/// Returns `None` if the segment set has changed so that the repair no longer applies.
fn finalize_replacement_segment(
    set: &SegmentSet,
    corrupt: &Arc<Segment>,
    copy: Option<&(Arriving, Manifest)>,
) -> logstore::Result<Option<SegmentInfo>> {
    if !set.segments().iter().any(|listed| Arc::ptr_eq(listed, corrupt)) {
        return Ok(None);
    }
    let Some((file, theirs)) = copy else { return Ok(Some(corrupt.info().clone())) };
    if find_replacement(set.manifest(), corrupt.info(), theirs) != Replacement::Segment(file.info()) {
        return Ok(None);
    }
    file.replace_listed_file()?;
    Ok(Some(file.info().clone()))
}
