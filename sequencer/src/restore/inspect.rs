//! Reads the history id and format level of a data directory from its newest segments, before anything is opened for
//! writing.
//!
//! Invariant: nothing is changed. Damaged files are ignored here, and reported when the shard is opened.

use std::sync::Arc;

use logstore::id::{HistoryId, ShardId};
use logstore::io::Disk;
use logstore::segment::{BlockCache, Segment};
use logstore::{Manifest, SegmentSet};

use crate::state::{Key, OwnRow};
use crate::store::Row;
use crate::{Level, ShardTable};

/// The directory that holds one subdirectory per shard.
pub(super) const SEGMENTS_DIR: &str = "segments";

/// Returns the history id (which identifies one timeline of the cluster's data) from the newest segment of the first
/// shard that has a segment. `None` if no shard has written one. Usually reads only one segment.
pub fn sealed_history(disk: &Arc<dyn Disk>) -> Option<HistoryId> {
    read_all_shard_metadata(disk).find_map(|own| own.history)
}

/// Reads the format level from each shard's newest segment, and returns the highest.
pub fn sealed_level(disk: &Arc<dyn Disk>) -> Level {
    read_all_shard_metadata(disk).map(|own| own.level).max().unwrap_or_default()
}

/// The format level recorded in the newest of these segments. `None` if there is no segment, or it cannot be read.
pub fn sealed_level_of(set: &SegmentSet) -> Option<Level> {
    sealed_metadata_of(set).map(|own| own.level)
}

/// The shard's own row in the newest of these segments.
pub fn sealed_metadata_of(set: &SegmentSet) -> Option<OwnRow> {
    read_shard_metadata(set.segments().last()?)
}

/// The newest shard table that any data shard's segments record.
pub fn sealed_table(disk: &Arc<dyn Disk>) -> Option<ShardTable> {
    let data_shards = read_all_shard_metadata(disk).filter(|own| own.shard != ShardId::META);
    data_shards.map(|own| own.shard_table()).max_by_key(ShardTable::epoch)
}

fn read_all_shard_metadata(disk: &Arc<dyn Disk>) -> impl Iterator<Item = OwnRow> {
    let shards = disk.list_dirs(SEGMENTS_DIR).unwrap_or_default();
    shards.into_iter().filter_map(|name| read_newest_shard_metadata(disk, ShardId(name.parse().ok()?)))
}

pub(super) fn read_newest_shard_metadata(disk: &Arc<dyn Disk>, shard: ShardId) -> Option<OwnRow> {
    let manifest = Manifest::load(&**disk, shard).ok()??;
    let newest = SegmentSet::open_listed(disk, manifest.segments().last()?, &Arc::new(BlockCache::new(0))).ok()?;
    read_shard_metadata(&newest)
}

fn read_shard_metadata(segment: &Segment) -> Option<OwnRow> {
    let value = segment.delta_get(&Key::Shard.encode()).ok()???;
    match Row::decode(&Key::Shard, &value).ok()? {
        Row::Shard(row) => Some(row.own),
        _ => None,
    }
}
