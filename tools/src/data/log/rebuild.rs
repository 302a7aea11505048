//! `skein log rebuild`: recreates the state stores, which are caches of the state in the segments.
//!
//! Invariants: the directory is locked as a node would lock it, and only the stores are changed. A store rebuilt from
//! the same segments has the same hash as before, unless the old one was corrupt.

use std::sync::Arc;
use std::time::SystemTime;

use clap::Args as ClapArgs;
use gateway::data_dir::{DataDir, HeldDataDir, Owner};
use logstore::SegmentSet;
use logstore::id::ShardId;
use logstore::io::{self, Disk};
use logstore::segment::{BlockCache, Level, Segment};
use sequencer::store::cache::{Mark, Opened, StateCache};
use serde::Serialize;

use super::item::hex;
use super::offline::{DataArgs, shards};
use crate::common::exit::Failure;
use crate::common::output::{Printer, Row};
use crate::common::progress::Progress;

/// Size of the redb database's cache for one state store.
const STORE_MEMORY_BYTES: usize = 64 << 20;
/// A small block cache suffices, because segments are only scanned.
const BLOCK_CACHE_BYTES: u64 = 1 << 20;

/// Arguments of `rebuild_state_store`.
#[derive(ClapArgs)]
pub struct Args {
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Serialize)]
struct RebuiltStoreRow {
    shard: u16,
    segments: u64,
    rows: u64,
    upto_index: u64,
    /// Hash of the state store before the rebuild. Empty if that store was missing or corrupt; see
    /// `inspect_previous_store`.
    hash_before: String,
    hash: String,
    /// How the previous state store compares with the rebuilt one: "equal", "differs", "other" (built from segments
    /// that no longer exist), "none" or "damaged".
    before: &'static str,
}

impl Row for RebuiltStoreRow {
    const COLUMNS: &'static [&'static str] = &["shard", "segments", "rows", "up to", "before", "hash"];

    fn cells(&self) -> Vec<String> {
        let numbers =
            [u64::from(self.shard), self.segments, self.rows, self.upto_index].map(|number| number.to_string());
        numbers.into_iter().chain([self.before.to_owned(), self.hash.clone()]).collect()
    }
}

/// Rebuilds each shard's state store (the on-disk cache of its state). Fails if a store's contents before the rebuild
/// differ from the rebuilt contents.
pub fn run(args: Args, printer: &mut Printer) -> Result<(), Failure> {
    let path = &args.data.data_dir;
    // Check first that this is a node's data directory, because taking the node lock would make any directory look like
    // one.
    drop(HeldDataDir::hold(path)?);
    let _lock = DataDir::lock(path, &lock_owner())?;
    let (disk, cache) = (io::real(path), Arc::new(BlockCache::new(BLOCK_CACHE_BYTES)));
    let mut rows = Vec::new();
    for shard in shards(&disk)? {
        let set = SegmentSet::open(&disk, shard, &cache)?;
        rows.extend(rebuild_state_store(&disk, shard, &set)?);
    }
    printer.list(&rows)?;
    match rows.iter().filter(|row| row.before == "differs").count() {
        0 => Ok(()),
        stores => Err(Failure::Mismatch(format!(
            "{stores} state stores differed from their segments; they have been rebuilt correctly"
        ))),
    }
}

fn lock_owner() -> Owner {
    let started = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    Owner { pid: std::process::id(), listen: "nothing: skein log rebuild".into(), started }
}

/// Rebuilds the state store of one shard. Returns `None` if the shard has no segments.
fn rebuild_state_store(
    disk: &Arc<dyn Disk>,
    shard: ShardId,
    set: &SegmentSet,
) -> Result<Option<RebuiltStoreRow>, Failure> {
    if set.segments().is_empty() {
        return Ok(None);
    }
    let PreviousStore { verdict, hash: hash_before, mark: mark_before, store } = inspect_previous_store(disk, shard)?;
    let known =
        mark_before.and_then(|known| set.segments().iter().position(|segment| Mark::of(segment.info()) == known));
    let segments = &set.segments()[..=known.unwrap_or_else(|| last_segment_in_store(set.segments()))];
    let store = store.discard()?;
    let rows = apply_segments_to_store(&store, segments)?;
    let hash = store.hash()?;
    let before = match hash_before {
        None => verdict,
        Some(_) if known.is_none() => "other",
        Some(before) if before == hash => "equal",
        Some(_) => "differs",
    };
    Ok(Some(RebuiltStoreRow {
        shard: shard.0,
        segments: segments.len() as u64,
        rows,
        upto_index: store.mark().index.0,
        hash_before: hash_before.map(|hash| hex(&hash)).unwrap_or_default(),
        hash: hex(&hash),
        before,
    }))
}

/// What was found in a state store before the rebuild.
struct PreviousStore {
    /// The status to report for the state store if its contents before the rebuild could not be hashed.
    verdict: &'static str,
    hash: Option<[u8; 32]>,
    mark: Option<Mark>,
    store: StateCache,
}

fn inspect_previous_store(disk: &Arc<dyn Disk>, shard: ShardId) -> Result<PreviousStore, Failure> {
    let path = StateCache::path(shard);
    let was_there = disk.list(StateCache::DIRECTORY)?.iter().any(|name| path.ends_with(name.as_str()));
    let Opened { cache: store, discarded } = StateCache::open(disk.clone(), &path, shard, STORE_MEMORY_BYTES)?;
    if discarded.is_some() || store.mark() == Mark::default() {
        let verdict = if was_there && discarded.is_some() { "damaged" } else { "none" };
        return Ok(PreviousStore { verdict, hash: None, mark: None, store });
    }
    match store.hash() {
        Ok(hash) => Ok(PreviousStore { verdict: "", hash: Some(hash), mark: Some(store.mark()), store }),
        Err(sequencer::Error::StoreDamaged { .. }) => {
            Ok(PreviousStore { verdict: "damaged", hash: None, mark: Some(store.mark()), store })
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the index of the last segment that a running node would include in its state store: the last merged segment
/// or, if no segment is merged, the newest segment.
fn last_segment_in_store(segments: &[Arc<Segment>]) -> usize {
    let merged = segments.iter().rposition(|segment| segment.span().level > Level(0));
    merged.unwrap_or(segments.len().saturating_sub(1))
}

/// Applies the changed state rows of each segment to a state store, oldest segment first. Returns the number of rows.
fn apply_segments_to_store(store: &StateCache, segments: &[Arc<Segment>]) -> Result<u64, Failure> {
    let rows = segments.iter().map(|segment| segment.info().counts.delta_rows).sum();
    let progress = Progress::begin("rows", rows);
    for segment in segments {
        let delta = segment.delta_rows().map(|row| {
            progress.add(1);
            row.map(|row| (row.key, row.value)).map_err(sequencer::Error::from)
        });
        store.absorb(delta, Mark::of(segment.info()))?;
    }
    Ok(rows)
}
