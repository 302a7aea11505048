//! Copies the segment files of a snapshot to a store, skipping files that the store already contains.
//!
//! A file gets its final name once all its bytes are synced. It is then fully verified, and removed if that fails. Only
//! then is it uploaded, if the store is a bucket. An existing file is checked against the segment identity in its name,
//! and fetched again if it does not match.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use logstore::SegmentSet;
use logstore::io::{Disk, private};
use logstore::segment::{BlockCache, SegmentInfo};

use super::store::{Store, sync_dir};
use crate::common::progress::Progress;
use crate::data::export::Remote;

/// Bytes per download request.
const CHUNK_BYTES: usize = 512 << 10;

/// Statistics of a fetch.
#[derive(Clone, Copy, Debug, Default)]
pub struct FetchStats {
    /// The number of files that were fetched because the backup store did not have them yet.
    pub files: u64,
    /// The total size in bytes of the files that were fetched.
    pub bytes: u64,
    /// Number of files that were already present.
    pub kept: u64,
}

/// Fetches all segment files of `sets` into `store`. If `link` names a data directory on the same file system, makes
/// hard links instead of copies.
pub fn fetch(
    remote: &Remote,
    sets: &[Arc<SegmentSet>],
    store: &Store,
    link: Option<&Path>,
) -> anyhow::Result<FetchStats> {
    let infos: Vec<&SegmentInfo> = sets.iter().flat_map(|set| set.manifest().segments()).collect();
    let progress = Progress::begin("saved", infos.iter().map(|info| info.file_bytes).sum());
    let (root, stored) = (store.staging_dir(), store.disk());
    let (staged, cache) = (logstore::io::read_only(root), Arc::new(BlockCache::new(1 << 20)));
    let mut fetched = FetchStats::default();
    for info in infos {
        if SegmentSet::open_listed(&stored, info, &cache).is_ok() {
            fetched.kept += 1;
            progress.add(info.file_bytes);
            continue;
        }
        fetch_segment(remote, info, root, link, &progress)?;
        if let Err(error) = verify_segment(&staged, info, &cache) {
            // Remove the file. If it stayed, the next backup would wrongly assume that it had been verified.
            remove_if_exists(&root.join(info.path()))?;
            return Err(error);
        }
        store.publish(&info.path())?;
        fetched.files += 1;
        fetched.bytes += info.file_bytes;
    }
    Ok(fetched)
}

fn verify_segment(disk: &Arc<dyn Disk>, info: &SegmentInfo, cache: &Arc<BlockCache>) -> anyhow::Result<()> {
    let segment = Arc::new(SegmentSet::open_listed(disk, info, cache)?);
    Ok(segment.verify()?)
}

fn fetch_segment(
    remote: &Remote,
    info: &SegmentInfo,
    root: &Path,
    link: Option<&Path>,
    progress: &Progress,
) -> anyhow::Result<()> {
    let path = root.join(info.path());
    let dir = path.parent().context("the segment's path has no parent directory")?;
    private::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let draft = path.with_extension("tmp");
    remove_if_exists(&draft)?;
    let is_linked = link.is_some_and(|data| fs::hard_link(data.join(info.path()), &draft).is_ok());
    if is_linked {
        // Restrict the permissions. A hard link has the same permissions as the node's file, and an earlier Skein
        // version may have created that file with looser ones.
        private::make_file_private(&File::open(&draft)?)?;
        progress.add(info.file_bytes);
    } else {
        let written = download_segment(remote, info, &draft, progress);
        written.with_context(|| format!("cannot write {}", draft.display()))?;
    }
    fs::rename(&draft, &path)?;
    sync_dir(dir)?;
    sync_dir(&root.join("segments"))
}

fn download_segment(remote: &Remote, info: &SegmentInfo, draft: &Path, progress: &Progress) -> anyhow::Result<()> {
    let mut file = private::create(draft)?;
    let mut offset = 0;
    while offset < info.file_bytes {
        let piece = remote.read(&info.path(), offset, CHUNK_BYTES)?;
        if piece.is_empty() {
            bail!("the segment download ended after {offset} of {} bytes", info.file_bytes);
        }
        file.write_all(&piece)?;
        offset += piece.len() as u64;
        progress.add(piece.len() as u64);
    }
    Ok(file.sync_all()?)
}

pub(super) fn remove_if_exists(path: &Path) -> anyhow::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", path.display()))
        }
        _ => Ok(()),
    }
}
