//! Repairs the files of a replica that cannot be loaded, before its Raft group starts.
//!
//! A corrupt segment is replaced as in a running replica. If peers have merged it with newer data, or if the manifest is
//! lost, the replica takes over a peer's manifest as in a catch-up, and downloads the segments that it lacks.
//!
//! Invariants:
//!
//! - The manifest is stored last, so a crash leaves a replica that the next start repairs again.
//! - The journal continues the new segments without a gap, and has no entry that conflicts with their last entry.
//! - The start fails only if every other node has responded and none has an intact copy.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use logstore::id::{LogId, LogIndex, NodeId, ShardId};
use logstore::io::Disk;
use logstore::segment::{BlockCache, SegmentInfo, shard_dir};
use logstore::{Journal, Manifest, SegmentSet};

use super::count_repair;
use super::fetch::SegmentDownloader;
use super::plan::{Replacement, find_replacement};
use crate::node::maintenance::Maintenance;
use crate::node::maintenance::peers::PeerManifests;
use crate::raft::checkpoint::Checkpoint;
use crate::raft::log_store::run_until_durable;
use crate::shard::repair::{RepairError, corrupt_file};
use crate::shard::sealing::{self, RestoredShard};
use crate::{Error, Result, runtime};

/// The delay before the other nodes are asked again.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Number of unsuccessful searches of the other nodes for an intact file after which startup fails. A search also
/// counts as unsuccessful if a compaction deletes the file while it is being downloaded.
const SEARCHES_MAX: u32 = 3;

impl Maintenance {
    /// Opens a shard's segments and reads its state from them. Corrupt files are repaired first, if other nodes can
    /// supply them.
    pub(crate) async fn restore(
        &self,
        shard: ShardId,
        cache: Arc<BlockCache>,
        store_bytes: usize,
    ) -> Result<RestoredShard> {
        let has_peers = !self.peers.nodes().is_empty();
        let mut repaired = None;
        loop {
            let (journal, blocks) = (self.journal.clone(), cache.clone());
            let load = move || {
                if has_peers {
                    verify_marked_segments(journal.disk(), shard)?;
                }
                sealing::restore(&journal, shard, &blocks, store_bytes)
            };
            let error = match self.loading_threads.run_for_shard(shard, load).await {
                Err(error) if has_peers => error,
                done => return done,
            };
            // Give up if the same file fails again right after its repair, because repeating the repair would not help.
            let Some(path) = file_to_repair(&error).filter(|path| repaired.as_ref() != Some(path)) else {
                return Err(error);
            };
            self.repair_file(shard, &path, error, &cache).await?;
            repaired = Some(path);
        }
    }

    /// Repairs the shard's manifest if it is corrupt. This comes first at startup, because the node begins by reading
    /// the shard's Raft voters from the manifest.
    pub(crate) async fn repair_manifest(&self, shard: ShardId, cache: &Arc<BlockCache>) -> Result<()> {
        let disk = self.journal.disk().clone();
        match self.loading_threads.run_for_shard(shard, move || Ok(Manifest::load(&*disk, shard)?)).await {
            Err(error) if corrupt_file(&error).is_some() && !self.peers.nodes().is_empty() => {
                self.repair_file(shard, &Manifest::path(shard), error, cache).await
            }
            loaded => loaded.map(drop),
        }
    }

    /// Repairs the file `path`, which has caused `error`. Returns that error if the repair fails.
    async fn repair_file(&self, shard: ShardId, path: &str, error: Error, cache: &Arc<BlockCache>) -> Result<()> {
        tracing::warn!(shard = shard.0, %error, "cannot load a shard; repairing it from the other nodes");
        let fetcher = SegmentDownloader {
            journal: self.journal.clone(),
            peers: self.peers.clone(),
            is_stopped: Arc::new(|| false),
        };
        let repair = StartupRepair { shard, path, fetcher, cache };
        repair.run().await.map_err(|cause| {
            tracing::error!(shard = shard.0, path, %cause, "cannot repair a corrupt file");
            error
        })
    }
}

fn file_to_repair(error: &Error) -> Option<String> {
    match error {
        // The log entries in the segment files end before the journal's first entry. Such a gap means that the manifest
        // is missing or outdated.
        Error::Apart { shard, sealed, purged, .. } if sealed < purged => Some(Manifest::path(*shard)),
        error => corrupt_file(error).map(str::to_owned),
    }
}

/// The repair of one file, which is a segment or the manifest.
struct StartupRepair<'a> {
    shard: ShardId,
    path: &'a str,
    fetcher: SegmentDownloader,
    cache: &'a Arc<BlockCache>,
}

impl StartupRepair<'_> {
    /// Repairs the damaged file. If other nodes may be able to supply a copy of it later, waits for them.
    async fn run(&self) -> std::result::Result<(), RepairError> {
        let (mut reported, mut searches) = (None, 1);
        loop {
            match self.attempt().await {
                Err(cause @ (RepairError::Unreachable(_) | RepairError::PeerBehind(_))) => {
                    if reported.as_ref() != Some(&cause) {
                        tracing::warn!(shard = self.shard.0, path = self.path, %cause, "waiting to repair a corrupt file");
                    }
                    reported = Some(cause);
                }
                Err(RepairError::NoIntactCopy) if searches < SEARCHES_MAX => searches += 1,
                done => return done,
            }
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    async fn attempt(&self) -> std::result::Result<(), RepairError> {
        let (disk, shard) = (self.fetcher.journal.disk().clone(), self.shard);
        let ours = self.fetcher.write(move || Ok(Manifest::load(&*disk, shard).ok().flatten())).await?;
        let ours = ours.filter(|_| self.path != Manifest::path(shard));
        let manifests = self.fetcher.peers.manifests(shard).await;
        let mut error =
            manifests.unreachable.first().copied().map_or(RepairError::NoIntactCopy, RepairError::Unreachable);
        for (node, theirs) in &manifests.found {
            let installed = match self.repaired_manifest(ours.as_ref(), *node, theirs) {
                Ok(manifest) => self.install(manifest, ours.as_ref(), &manifests).await,
                Err(failed) => Err(failed),
            };
            let Err(failed) = installed else {
                tracing::info!(shard = shard.0, path = self.path, "repaired a corrupt file with another node's copy");
                count_repair(if ours.is_some() { "segment" } else { "manifest" });
                return Ok(());
            };
            error = error.max(failed);
        }
        Err(error)
    }

    /// Returns the manifest that this replica will have after it is repaired from `node`. `theirs` is that node's
    /// manifest. `ours` is the local manifest, or `None` if it is lost.
    fn repaired_manifest(
        &self,
        ours: Option<&Manifest>,
        node: NodeId,
        theirs: &Manifest,
    ) -> std::result::Result<Manifest, RepairError> {
        let corrupt = ours.and_then(|ours| ours.segments().iter().find(|info| info.path() == self.path));
        let manifest = match ours.zip(corrupt) {
            Some((ours, corrupt)) => match find_replacement(ours, corrupt, theirs) {
                Replacement::Segment(info) => ours.merged(info.clone()).ok(),
                Replacement::Ahead => ours.brought_to(theirs).ok().and_then(flag_as_installed_from_peer),
                Replacement::Behind => return Err(RepairError::PeerBehind(node)),
            },
            None if last_sealed_log_id(theirs).index < self.purged().map_or(LogIndex(0), |id| id.index) => {
                return Err(RepairError::PeerBehind(node));
            }
            None => flag_as_installed_from_peer(theirs.clone()),
        };
        manifest.ok_or(RepairError::NoIntactCopy)
    }

    /// Downloads the segments of `manifest` that are missing or corrupt on this node, and stores the manifest.
    async fn install(
        &self,
        manifest: Manifest,
        ours: Option<&Manifest>,
        peers: &PeerManifests,
    ) -> std::result::Result<(), RepairError> {
        for info in manifest.segments() {
            let is_listed = ours.is_some_and(|ours| ours.segments().contains(info));
            if info.path() == self.path || !(is_listed || self.can_open(info).await?) {
                self.download(info, peers).await?;
            }
        }
        self.truncate_conflicting_entries(last_sealed_log_id(&manifest)).await?;
        let disk = self.fetcher.journal.disk().clone();
        self.fetcher.write(move || manifest.store(&*disk)).await
    }

    async fn can_open(&self, info: &SegmentInfo) -> std::result::Result<bool, RepairError> {
        let (disk, info, cache) = (self.fetcher.journal.disk().clone(), info.clone(), self.cache.clone());
        self.fetcher.write(move || Ok(SegmentSet::open_listed(&disk, &info, &cache).is_ok())).await
    }

    /// Downloads a segment from the first node that has an intact copy.
    async fn download(&self, info: &SegmentInfo, peers: &PeerManifests) -> std::result::Result<(), RepairError> {
        let mut error = RepairError::NoIntactCopy;
        for (node, _) in peers.found.iter().filter(|(_, theirs)| theirs.segments().contains(info)) {
            match self.fetcher.fetch(*node, info).await {
                Ok(file) => return self.fetcher.write(move || file.replace_listed_file()).await,
                Err(failed) => error = error.max(failed),
            }
        }
        Err(error)
    }

    /// If the journal holds a different entry at the index of the committed entry `sealed`, removes that entry and all
    /// later ones. They came from a former leader.
    async fn truncate_conflicting_entries(&self, sealed: LogId) -> std::result::Result<(), RepairError> {
        let (journal, shard) = (self.fetcher.journal.clone(), self.shard);
        let Some(found) = self.fetcher.write(move || entry_id(&journal, shard, sealed.index)).await? else {
            return Ok(());
        };
        if found.term == sealed.term {
            return Ok(());
        }
        let (journal, before) = (self.fetcher.journal.clone(), LogIndex(sealed.index.0 - 1));
        let last_kept = self.fetcher.write(move || entry_id(&journal, shard, before)).await?.or(self.purged());
        let truncated = run_until_durable(|done| self.fetcher.journal.truncate_after(shard, last_kept, done)).await;
        truncated.map_err(|error| RepairError::Local(error.to_string()))
    }

    fn purged(&self) -> Option<LogId> {
        self.fetcher.journal.shard_log(self.shard).purged
    }
}

/// Returns the Raft log id of the shard's entry at `index`, if the journal holds such an entry.
fn entry_id(journal: &Journal, shard: ShardId, index: LogIndex) -> logstore::Result<Option<LogId>> {
    let log = journal.shard_log(shard);
    if !log.first.zip(log.last).is_some_and(|(first, last)| (first..=last.index).contains(&index)) {
        return Ok(None);
    }
    Ok(journal.read(shard, index..index.next(), usize::MAX)?.first().map(|entry| entry.id))
}

fn last_sealed_log_id(manifest: &Manifest) -> LogId {
    manifest.checkpoint().map(|checkpoint| checkpoint.seal).unwrap_or_default()
}

/// Marks the manifest as copied from another replica, which means that the local journal may end before the manifest's
/// segments do.
fn flag_as_installed_from_peer(manifest: Manifest) -> Option<Manifest> {
    let Some(checkpoint) = manifest.checkpoint() else { return Some(manifest) };
    let state = Checkpoint::decode(&checkpoint.state)?.encode_as_installed_from_peer();
    manifest.with_checkpoint_state(Bytes::from(state)).ok()
}

/// The path of the empty file that marks a segment for verification at the next startup. It is named as a temporary
/// file, so that startup deletes it after verifying the segment.
fn marker_path(info: &SegmentInfo) -> String {
    format!("{}.verify.tmp", info.path())
}

/// Makes the node verify the whole segment at its next startup. Otherwise startup does not read most of a segment's
/// blocks.
pub(super) fn mark_for_verification(disk: &dyn Disk, info: &SegmentInfo) -> logstore::Result<()> {
    let path = marker_path(info);
    match disk.create(&path) {
        Err(source) if source.kind() != ErrorKind::AlreadyExists => {
            Err(logstore::Error::Io { operation: "create", path, source })
        }
        _ => Ok(()),
    }
}

/// Undoes [`mark_for_verification`].
pub(super) fn remove_verification_marker(disk: &dyn Disk, info: &SegmentInfo) -> logstore::Result<()> {
    let path = marker_path(info);
    match disk.remove(&path) {
        Err(source) if source.kind() != ErrorKind::NotFound => {
            Err(logstore::Error::Io { operation: "remove", path, source })
        }
        _ => Ok(()),
    }
}

fn verify_marked_segments(disk: &Arc<dyn Disk>, shard: ShardId) -> logstore::Result<()> {
    let Some(manifest) = Manifest::load(&**disk, shard)? else { return Ok(()) };
    let dir = shard_dir(shard);
    let names =
        disk.list(&dir).map_err(|source| logstore::Error::Io { operation: "list", path: dir.clone(), source })?;
    let paths: std::collections::BTreeSet<String> = names.iter().map(|name| format!("{dir}/{name}")).collect();
    let mut marked = manifest.segments().iter().filter(|info| paths.contains(&marker_path(info)));
    marked.try_for_each(|info| SegmentSet::verify_file(disk, info, &mut |_| Ok(())))
}
