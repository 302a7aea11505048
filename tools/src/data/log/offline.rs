//! Read-only access to the data directory of a stopped node.
//!
//! Invariants: a directory that a running node has locked is refused, with an error that names the lock's owner. No
//! node can start in a directory while it is being inspected. Files are opened read-only.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow};
use clap::Args;
use fanout::service::{NameMatch, name_keys};
use gateway::data_dir::{HeldDataDir, Identity};
use logstore::id::{SegmentOrdinal, ShardId, UserId};
use logstore::io::{self, Disk};
use logstore::segment::BlockCache;
use logstore::{Journal, JournalInspection, JournalOptions, SegmentSet};
use sequencer::Level;
use sequencer::restore::{sealed_metadata_of, stored_cluster_map};
use sequencer::state::Key;
use sequencer::store::Row;
use sequencer::store::staging::Staging;

use crate::common::exit::Failure;

/// Block cache size. Lookups use the cache and scans bypass it.
const BLOCK_CACHE_BYTES: u64 = 8 << 20;
/// Subdirectory for segments.
const SEGMENTS_DIR: &str = "segments";

/// Selects the data directory.
#[derive(Args, Clone, Debug)]
pub struct DataArgs {
    /// Data directory of a stopped node
    #[arg(long, value_name = "DIR", env = "SKEIN_DATA_DIR")]
    pub data_dir: PathBuf,
}

/// A data directory that is locked for inspection.
pub struct OfflineDataDir {
    pub disk: Arc<dyn Disk>,
    pub cache: Arc<BlockCache>,
    path: PathBuf,
    _held: HeldDataDir,
}

impl OfflineDataDir {
    /// Locks and opens the directory. Prints a note if it has only some of its cluster's shards.
    pub fn open(args: &DataArgs) -> Result<OfflineDataDir, Failure> {
        let held = HeldDataDir::hold(&args.data_dir)?;
        let (disk, cache) = (io::read_only(&args.data_dir), Arc::new(BlockCache::new(BLOCK_CACHE_BYTES)));
        if let Some((stored, all)) = count_shards_if_placed(&disk, held.identity()).filter(|(stored, all)| stored < all)
        {
            eprintln!("skein: this node has {stored} of the cluster's {all} shards; the others are not covered");
        }
        Ok(OfflineDataDir { disk, cache, path: args.data_dir.clone(), _held: held })
    }

    /// Like `open`, but maps the segments into memory. Commands that look for damage use `open`, which reports a read
    /// error instead of crashing on it.
    pub fn open_for_scan(args: &DataArgs) -> Result<OfflineDataDir, Failure> {
        Ok(OfflineDataDir { disk: io::read_only_mapped(&args.data_dir), ..OfflineDataDir::open(args)? })
    }

    /// Returns the directory's path.
    pub fn data_dir(&self) -> &Path {
        &self.path
    }

    /// Lists the shards that have segment files.
    pub fn shards(&self) -> Result<Vec<ShardId>, Failure> {
        shards(&self.disk)
    }

    /// Opens a shard's segments, and verifies that they match the shard's manifest.
    pub fn sealed(&self, shard: ShardId) -> Result<SegmentSet, Failure> {
        Ok(SegmentSet::open(&self.disk, shard, &self.cache)?)
    }

    /// Opens the segments of all shards, except those of a split shard whose two children are here.
    pub fn open_all_segment_sets(&self) -> Result<Vec<SegmentSet>, Failure> {
        let mut sets = self.shards()?.into_iter().map(|shard| self.sealed(shard)).collect::<Result<Vec<_>, _>>()?;
        let parents: Vec<ShardId> = sets.iter().filter_map(|set| ancestors(set).first().copied()).collect();
        sets.retain(|set| parents.iter().filter(|parent| **parent == set.manifest().shard()).count() < 2);
        Ok(sets)
    }

    /// Opens the journal for inspection.
    pub fn journal(&self) -> Result<JournalInspection, Failure> {
        Ok(JournalInspection::open(&*self.disk)?)
    }

    /// Converts a user-supplied path, relative to the working directory or to the data directory, into one relative to
    /// the data directory. Returns `None` if there is no such file.
    pub fn file(&self, typed: &str) -> Option<String> {
        let typed = Path::new(typed);
        let inside = typed.strip_prefix(&self.path).unwrap_or(typed);
        let is_inside = inside.components().all(|part| matches!(part, std::path::Component::Normal(_)));
        (is_inside && self.path.join(inside).is_file()).then(|| inside.to_str().map(str::to_owned)).flatten()
    }
}

/// Counts the shards of a node, and those of its cluster. `None` unless the node is known to be in a cluster with a replica
/// count.
fn count_shards_if_placed(disk: &Arc<dyn Disk>, identity: &Identity) -> Option<(usize, usize)> {
    if identity.key.is_none() || identity.level < Level::SIXTH {
        return None;
    }
    let (journal, _) = Journal::open_around_damage(disk.clone(), JournalOptions::default()).ok()?;
    let map = stored_cluster_map(&journal).filter(|map| map.replica_count().is_some())?;
    let table = map.shard_table();
    let stored = journal.shards().into_iter().filter(|shard| table.is_live(*shard)).count();
    Some((stored, table.live_count().into()))
}

/// Lists the shards that have a segment directory, except the children that a split is still copying.
pub fn shards(disk: &Arc<dyn Disk>) -> Result<Vec<ShardId>, Failure> {
    let (names, staged) = (disk.list_dirs(SEGMENTS_DIR).context("cannot list segments/")?, Staging::all_on(disk)?);
    Ok(names.iter().filter_map(|name| name.parse().ok()).map(ShardId).filter(|shard| !staged.contains(shard)).collect())
}

/// The shards from which this one was split, its parent first.
pub fn ancestors(set: &SegmentSet) -> Vec<ShardId> {
    sealed_metadata_of(set).map_or_else(Vec::new, |own| own.shard_table().ancestors(own.shard).collect())
}

/// Looks up a user by name among the accounts stored in segment files.
pub fn find_user_by_name(sealed: &[SegmentSet], name: &str) -> Result<UserId, Failure> {
    let mut found = Vec::new();
    for claim in name_keys(name) {
        let Some(Row::Name(claimed)) = find_row_in_segments(sealed, &Key::Name(claim.clone()))? else { continue };
        let how = match find_row_in_segments(sealed, &Key::User(claimed.user))? {
            Some(Row::User(account)) => NameMatch::of(&account.name, name),
            _ => (claim == name).then_some(NameMatch::Folded),
        };
        found.extend(how.map(|how| (how, claimed.user)));
    }
    let missing = || Failure::Failed(anyhow!("no account named {name:?} was found in the segments; give its user id"));
    found.into_iter().min().map(|(_, user)| user).ok_or_else(missing)
}

/// Looks up a state row in the segments of all shards.
fn find_row_in_segments(sealed: &[SegmentSet], key: &Key) -> Result<Option<Row>, Failure> {
    for set in sealed {
        if let Some(Some(value)) = set.delta_get(&key.encode(), SegmentOrdinal(0))? {
            let row = Row::decode(key, &value)
                .map_err(|bad| anyhow!("cannot decode the state row with key {key:?}: {bad:?}"))?;
            return Ok(Some(row));
        }
    }
    Ok(None)
}
