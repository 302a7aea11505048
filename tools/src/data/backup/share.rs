//! Writes one node's share of a backup into its data directory. The share of a single node is the whole.
//!
//! ```text
//! (entries replayed) --> per shard: copied without erased messages, verified, new history --> media --> journal
//! ```
//!
//! Invariants:
//!
//! - A message is not restored if any backup in the backup directory records it as erased.
//! - Every node that restores a shard gets the same segments. Other nodes' shards are read in place.
//! - An interrupted call can be repeated. It keeps the shards that have the new history id, and every copied file.

use std::fs;
use std::io::{self, BufReader};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use gateway::node::restore::{ShardDigests, Share};
use logstore::id::{SegmentOrdinal, ShardId, TimeMs};
use logstore::io::{Disk, private, volume};
use logstore::segment::{BlockCache, SegmentInfo};
use logstore::{Manifest, SegmentSet};
use sequencer::causality::{self, OutboxInboxMismatch};
use sequencer::erased_again;
use sequencer::restore::bootstrap::Planted;
use sequencer::restore::new_history::{self, Switch};

use super::media::{self, RestoredMedia};
use super::restore_point::Snapshot;
use super::source::{Source, own_rows};
use super::store::{StoredFile, sync_dir};
use crate::common::progress::Progress;
use crate::data::import::create_journal;

const COPY_BUFFER_BYTES: usize = 1 << 20;
const BLOCK_CACHE_BYTES: u64 = 1 << 20;
/// Where a point-in-time restore replays entries, within the data directory.
const REPLAY_DIR: &str = "store/replay";

/// What a node has restored.
#[derive(Default)]
pub(super) struct Restored {
    pub(super) digests: ShardDigests,
    pub(super) log_time: TimeMs,
    pub(super) records: u64,
    pub(super) cut_lower: usize,
    pub(super) media: RestoredMedia,
}

struct ShareWriter<'a> {
    source: &'a Source,
    share: &'a Share,
    dir: &'a Path,
    disk: Arc<dyn Disk>,
    cache: Arc<BlockCache>,
}

/// Writes the segments, media files and journal of `share`. The caller has locked `dir`, and marked it as unfinished.
pub(super) fn write(source: &Source, share: &Share, dir: &Path, media_dir: &Path) -> anyhow::Result<Restored> {
    let (disk, cache) = (logstore::io::real(dir), Arc::new(BlockCache::new(BLOCK_CACHE_BYTES)));
    let writer = ShareWriter { source, share, dir, disk, cache };
    writer.remove_leftovers()?;
    let snapshot = writer.snapshot()?;
    media::check_has_no_orphans(&snapshot.sets, media_dir)?;
    let planted = writer.write_shards(&snapshot)?;
    let is_ours = |media| share.media_holder(media) == share.node;
    let media = media::restore(source, &snapshot.sets, is_ours, media_dir)?;
    writer.clear(REPLAY_DIR)?;
    create_journal(&writer.disk, share.node, &planted)?;
    let mut restored =
        Restored { log_time: snapshot.log_time, cut_lower: snapshot.cut_lower, media, ..Restored::default() };
    for shard in share.shards.keys() {
        restored.add(SegmentSet::open(&writer.disk, *shard, &writer.cache)?.manifest());
    }
    Ok(restored)
}

impl ShareWriter<'_> {
    /// Removes what an earlier attempt has written and this one cannot use.
    fn remove_leftovers(&self) -> anyhow::Result<()> {
        self.clear("journal")?;
        self.clear(REPLAY_DIR)?;
        ["journal", "segments"].into_iter().try_for_each(|dir| self.disk.create_dir(dir))?;
        let stored = self.disk.list_dirs("segments")?;
        let stored = stored.iter().filter_map(|name| name.parse().ok().map(ShardId));
        stored
            .filter(|shard| !self.share.shards.contains_key(shard))
            .try_for_each(|shard| self.clear(&shard_dir(shard)))
    }

    fn snapshot(&self) -> anyhow::Result<Snapshot> {
        let Source { store, save, sets, moment, .. } = self.source;
        let Some(moment) = moment else {
            let log_time = TimeMs(save.log_time_ms());
            return Ok(Snapshot { disk: store.disk(), sets: sets.clone(), log_time, cut_lower: 0 });
        };
        // A replay reads rows at random, which is slow in a bucket. So first copy the files that this node needs anyway.
        for set in sets.iter().filter(|set| !self.source.changes_shards && self.lacks(set.manifest().shard())) {
            set.manifest().segments().iter().try_for_each(|info| self.copy_segment(&*store.disk(), info))?;
            self.verify(set.manifest())?;
        }
        moment.replay(store, sets, self.dir, &self.dir.join(REPLAY_DIR))
    }

    /// Whether this node has yet to restore `shard`.
    fn lacks(&self, shard: ShardId) -> bool {
        self.share.shards.contains_key(&shard) && !new_history::has_begun(&self.disk, &[shard], self.share.history)
    }

    fn write_shards(&self, snapshot: &Snapshot) -> anyhow::Result<Vec<Planted>> {
        let resharding = self.source.plan_resharding(&snapshot.sets)?;
        let mismatches = causality::check(&snapshot.sets)?;
        warn_about_inconsistent_snapshot(&mismatches);
        let incarnation = own_rows(&snapshot.sets)?.iter().map(|own| own.incarnation).max().unwrap_or(0) + 1;
        let media_holder = &|media, _| self.share.media_holder(media);
        let switch = Switch { history: self.share.history, incarnation, media_holder };
        let (progress, mut planted) = (Progress::begin("restored", self.share.shards.len() as u64), Vec::new());
        for (&shard, voters) in &self.share.shards {
            match &resharding {
                _ if !self.lacks(shard) => {}
                Some(plan) => self.install(&plan.write(&self.disk, shard, |set| self.source.erasures(set))?)?,
                None => {
                    self.install(&self.copy_shard(snapshot, shard)?)?;
                    let own: Vec<_> = mismatches.iter().copied().filter(|mismatch| mismatch.target == shard).collect();
                    causality::repair(&self.disk, &own)?;
                }
            }
            planted.push(switch.apply(&self.disk, shard, voters)?);
            tracing::info!(shard = shard.0, "restored {} of {} shards", planted.len(), self.share.shards.len());
            progress.add(1);
        }
        sync_dir(&self.dir.join("segments"))?;
        Ok(planted)
    }

    /// Copies a shard's segments, rewriting those with erased messages. Returns the resulting manifest.
    fn copy_shard(&self, snapshot: &Snapshot, shard: ShardId) -> anyhow::Result<Manifest> {
        let set = snapshot.sets.iter().find(|set| set.manifest().shard() == shard);
        let set = set.with_context(|| format!("the backup has no data for shard {shard}"))?;
        self.keep_only(shard, set.manifest().segments())?;
        let erased = self.source.erasures(set)?;
        let rewritten = if erased.is_empty() { Vec::new() } else { erased_again::rewrite(&self.disk, set, &erased)? };
        // The manifest records which segments the state store includes. The restored directory has no state store yet.
        let manifest = set.manifest().absorbed(SegmentOrdinal(0))?;
        let manifest = rewritten.into_iter().try_fold(manifest, |manifest, info| manifest.merged(info))?;
        manifest.segments().iter().try_for_each(|info| self.copy_segment(&*snapshot.disk, info))?;
        Ok(manifest)
    }

    /// Copies a segment unless it is there. A file gets its name only when it is complete.
    fn copy_segment(&self, from: &dyn Disk, info: &SegmentInfo) -> anyhow::Result<()> {
        if SegmentSet::open_listed(&self.disk, info, &self.cache).is_ok() {
            return Ok(());
        }
        let (store, path) = (&self.source.store, info.path());
        let (to, draft) = (self.dir.join(&path), self.dir.join(&path).with_extension("tmp"));
        let file = StoredFile::open(from, &path).with_context(|| format!("cannot read {store}/{path}"));
        let file = file.map_err(|error| self.with_remedy(error))?;
        let copied = self.disk.create_dir(&shard_dir(info.span.shard)).and_then(|()| {
            let mut copy = private::create(&draft)?;
            io::copy(&mut BufReader::with_capacity(COPY_BUFFER_BYTES, file), &mut copy)?;
            copy.sync_all()?;
            fs::rename(&draft, &to)
        });
        copied.with_context(|| format!("cannot copy {store}/{path} to {}", to.display()))
    }

    fn install(&self, manifest: &Manifest) -> anyhow::Result<()> {
        self.verify(manifest)?;
        Ok(manifest.store(&*self.disk)?)
    }

    /// Verifies a shard's segments. If they are damaged, removes them, so that the next attempt copies them again.
    fn verify(&self, manifest: &Manifest) -> anyhow::Result<()> {
        let verified = SegmentSet::of(&self.disk, manifest.clone(), &self.cache).and_then(|set| set.verify());
        if verified.is_err() {
            self.keep_only(manifest.shard(), &[])?;
        }
        verified.map_err(|error| self.with_remedy(error.into()))
    }

    fn with_remedy(&self, error: anyhow::Error) -> anyhow::Error {
        super::store::with_remedy(error, self.source.save.save)
    }

    /// Removes a shard's files, except for the segments `kept`.
    fn keep_only(&self, shard: ShardId, kept: &[SegmentInfo]) -> anyhow::Result<()> {
        let (dir, kept) = (shard_dir(shard), kept.iter().map(SegmentInfo::path).collect::<Vec<_>>());
        for path in self.disk.list(&dir)?.iter().map(|name| format!("{dir}/{name}")).filter(|path| !kept.contains(path))
        {
            self.disk.remove(&path).with_context(|| format!("cannot remove {path}"))?;
        }
        Ok(())
    }

    /// Durably removes a subdirectory, if it exists.
    fn clear(&self, name: &str) -> anyhow::Result<()> {
        let path = self.dir.join(name);
        volume::clear(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        path.parent().filter(|parent| parent.exists()).map_or(Ok(()), sync_dir)
    }
}

impl Restored {
    fn add(&mut self, manifest: &Manifest) {
        let mut hasher = blake3::Hasher::new();
        for info in manifest.segments() {
            self.records += info.counts.records;
            // A segment's name includes the hash of its content.
            hasher.update(info.path().as_bytes());
        }
        self.digests.insert(manifest.shard(), hasher.finalize().to_string());
    }
}

fn shard_dir(shard: ShardId) -> String {
    format!("segments/{:05}", shard.0)
}

/// Prints a warning if the shards did not form a causally consistent snapshot, and were repaired. Cluster backups made
/// by the first release may have this problem.
fn warn_about_inconsistent_snapshot(mismatches: &[OutboxInboxMismatch]) {
    let Some(first) = mismatches.first() else { return };
    let updates: u64 = mismatches.iter().map(|one| one.applied.abs_diff(one.expected.last)).sum();
    eprintln!(
        "skein: warning: this backup is not a consistent snapshot (for example, {first}). The node will serve, but up \
         to {updates} registrations, friend requests, blocks or invitations of that moment may be half done; another \
         backup may not have this problem"
    );
}
