//! Verifies segment files, and replaces a corrupt one with another replica's copy.
//!
//! ```text
//!   copy received and verified ──▶ corrupt file renamed ──▶ copy renamed, directory synced ──▶ manifest synced
//! ```
//!
//! Invariants:
//!
//! - A corrupt file loses its name only after the copy is synced and verified.
//! - A crash at any step leaves the listed file intact, corrupt or missing, but never with wrong content that verifies.
//! - The renamed corrupt file is a temporary file. It is deleted when its last reader is gone, or at the next start.

use std::io::ErrorKind;
use std::sync::Arc;

use super::incoming::VERIFY_CACHE_BYTES;
use super::{Arriving, SegmentSet, open_listed};
use crate::Result;
use crate::io::{Context, Disk, read_full};
use crate::segment::format::TEMP_FILE_SUFFIX;
use crate::segment::{BlockCache, Segment, SegmentInfo, shard_dir};

impl SegmentSet {
    /// Opens the file that is currently at the segment's path, and verifies all of it. `pace` is called as in
    /// [`Segment::verify_paced`].
    pub fn verify_file(
        disk: &Arc<dyn Disk>,
        info: &SegmentInfo,
        pace: &mut dyn FnMut(u64) -> Result<()>,
    ) -> Result<()> {
        let cache = Arc::new(BlockCache::new(VERIFY_CACHE_BYTES));
        Arc::new(open_listed(disk, info, &cache)?).verify_paced(pace)
    }

    /// Reads at most `len` unverified bytes at `offset` of the file `path`, for another replica. Returns no bytes if the
    /// file is not `file_bytes` long, because its layout then differs from the one that the replica expects.
    pub fn read_for_repair(disk: &dyn Disk, path: &str, file_bytes: u64, offset: u64, len: usize) -> Result<Vec<u8>> {
        let file = disk.open(path).context("open", path)?;
        if file.len().context("measure", path)? != file_bytes || offset >= file_bytes {
            return Ok(Vec::new());
        }
        let mut bytes = vec![0; len];
        let read = read_full(&*file, &mut bytes, offset).context("read", path)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// Reopens the repaired file of the segment `info`, and durably records it in the manifest, replacing the segments
    /// that cover the same part of the log.
    pub fn publish_repaired(&self, info: &SegmentInfo) -> Result<SegmentSet> {
        let has_same_name = |segment: &Arc<Segment>| segment.info().id() == info.id();
        let (replaced, segments): (Vec<_>, Vec<_>) = self.segments.iter().cloned().partition(has_same_name);
        let (disk, cache, manifest) = (self.disk.clone(), self.cache.clone(), self.manifest.clone());
        let others = SegmentSet { disk, cache, manifest, segments, left_out: Vec::new() };
        let next = others.publish(self.manifest.merged(info.clone())?)?;
        replaced.iter().for_each(|segment| segment.remove_renamed_when_unused(quarantine_path(info)));
        Ok(next)
    }
}

impl Arriving {
    /// Like [`Arriving::begin`], but for a copy that is downloaded to repair a segment. It uses a different temporary
    /// name, so that the replica can receive the same segment for a catch-up at the same time.
    pub fn begin_repair(disk: &Arc<dyn Disk>, info: &SegmentInfo) -> Result<Arriving> {
        Arriving::create_incoming_segment_at_path(disk, info, format!("{}.repair{TEMP_FILE_SUFFIX}", info.path()))
    }

    /// Durably gives the received segment file its final name. An existing file with that name is first renamed to a
    /// temporary name. Call this only after [`Arriving::finish`] has succeeded.
    pub fn replace_listed_file(&self) -> Result<()> {
        let (path, dir) = (self.info().path(), shard_dir(self.info().span.shard));
        match self.disk.rename(&path, &quarantine_path(self.info())) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            renamed => renamed.context("rename", &path)?,
        }
        self.disk.rename(&self.path, &path).context("rename", &self.path)?;
        self.disk.sync_dir(&dir).context("sync", &dir)
    }
}

fn quarantine_path(info: &SegmentInfo) -> String {
    format!("{}.quarantine{TEMP_FILE_SUFFIX}", info.path())
}
