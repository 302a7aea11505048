//! Copies and deletes the segment files of whole shards.
//!
//! Invariants: a copied replica takes the place of the node's own when its manifest is stored, which is after its
//! segments. A file that the node has already is not copied, so a repeated copy continues with the next file.

use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{SegmentOrdinal, ShardId};
use logstore::io::Disk;
use logstore::segment::{BlockCache, SegmentInfo, shard_dir};
use logstore::{Manifest, SegmentSet};

use super::step::{Site, Step, failure};
use crate::restore::bootstrap::Planted;
use crate::restore::inspect::SEGMENTS_DIR;
use crate::restore::new_history::open_segments;
use crate::store::staging::Staging;
use crate::{Error, Result};

const CHUNK_BYTES: u64 = 4 << 20;
/// Verification reads each block once.
const VERIFY_CACHE_BYTES: u64 = 1 << 20;

/// Replaces a shard's segments on `disk` with those at `source`.
pub(super) fn copy_shard(source: &dyn Site, disk: &Arc<dyn Disk>, shard: ShardId) -> Result<()> {
    let manifest = Manifest::from_bytes("the copied manifest", shard, &source.run(Step::Manifest(shard))?)?;
    let dir = shard_dir(shard);
    disk.create_dir(&dir).map_err(io_error("create", &dir))?;
    for (position, info) in (0..).zip(manifest.segments()).filter(|(_, info)| !has_intact_copy(disk, info)) {
        write_segment(&**disk, info, |offset| source.run(Step::Read { shard, position, offset }))?;
    }
    disk.sync_dir(&dir).map_err(io_error("sync", &dir))?;
    // The state store is not copied, so the manifest must not refer to one.
    replace_manifest(disk, &manifest.absorbed(SegmentOrdinal(0))?)
}

/// Stores a manifest, and deletes the segments that it does not list, and the markers of a split's copies.
pub(super) fn replace_manifest(disk: &Arc<dyn Disk>, manifest: &Manifest) -> Result<()> {
    manifest.store(&**disk)?;
    open_segments(disk, manifest.shard())?.remove_leftovers()?;
    Ok(Staging::of(disk, manifest.shard()).hand_over()?)
}

pub(super) fn read_chunk(set: &SegmentSet, position: u32, offset: u64) -> Result<Bytes> {
    let segment = set.segments().get(position as usize).ok_or_else(|| failure("the shard has no such segment"))?;
    let mut chunk = vec![0; segment.info().file_bytes.saturating_sub(offset).min(CHUNK_BYTES) as usize];
    let read = segment.read_file(offset, &mut chunk)?;
    chunk.truncate(read);
    Ok(chunk.into())
}

pub(super) fn keep_only(disk: &Arc<dyn Disk>, shards: &[ShardId]) -> Result<()> {
    let mut others = shards_with_segments(disk)?.into_iter().filter(|shard| !shards.contains(shard));
    Ok(others.try_for_each(|shard| Staging::of(disk, shard).discard())?)
}

pub(super) fn shards_with_segments(disk: &Arc<dyn Disk>) -> Result<Vec<ShardId>> {
    let dirs = disk.list_dirs(SEGMENTS_DIR).map_err(io_error("list", SEGMENTS_DIR))?;
    Ok(dirs.iter().filter_map(|name| name.parse().ok()).map(ShardId).filter(|id| *id != ShardId::META).collect())
}

pub(super) fn stored_manifest(disk: &Arc<dyn Disk>, shard: ShardId) -> Result<Manifest> {
    Ok(Manifest::load(&**disk, shard)?.unwrap_or_else(|| Manifest::empty(shard)))
}

/// The entry after which a shard's new log starts.
pub(super) fn end_of_segments(disk: &Arc<dyn Disk>, shard: ShardId) -> Result<Planted> {
    Ok(Planted { shard, sealed: stored_manifest(disk, shard)?.checkpoint().ok_or(Error::NoSuchShard(shard))?.seal })
}

fn has_intact_copy(disk: &Arc<dyn Disk>, info: &SegmentInfo) -> bool {
    let opened = SegmentSet::open_listed(disk, info, &Arc::new(BlockCache::new(VERIFY_CACHE_BYTES)));
    opened.is_ok_and(|segment| segment.info() == info && Arc::new(segment).verify().is_ok())
}

fn write_segment(disk: &dyn Disk, info: &SegmentInfo, read: impl Fn(u64) -> Result<Bytes>) -> Result<()> {
    let draft = format!("{}.tmp", info.path());
    match disk.remove(&draft) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(io_error("remove", &draft)(error)),
        _ => {}
    }
    let (file, mut offset) = (disk.create(&draft).map_err(io_error("create", &draft))?, 0);
    while offset < info.file_bytes {
        let chunk = read(offset)?;
        if chunk.is_empty() {
            return Err(io_error("copy", &info.path())(ErrorKind::UnexpectedEof.into()));
        }
        file.write_at(&chunk, offset).map_err(io_error("write", &draft))?;
        offset += chunk.len() as u64;
    }
    file.sync_data().map_err(io_error("sync", &draft))?;
    disk.rename(&draft, &info.path()).map_err(io_error("rename", &draft))
}

fn io_error(operation: &'static str, path: &str) -> impl FnOnce(std::io::Error) -> Error {
    move |source| logstore::Error::Io { operation, path: path.to_owned(), source }.into()
}
