//! Restores the media files that the restored shards refer to.
//!
//! Invariants:
//!
//! - A damaged media file is left out and reported, but does not prevent the restore of everything else.
//! - Every file in the media directory has a row, because sweeps and erasures find files only through their rows.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use hashbrown::HashSet;
use logstore::SegmentSet;
use logstore::id::MediaId;
use sequencer::state::Key;
use sequencer::store::Row;

use super::list;
use super::rows::visit_files;
use crate::data::backup::source::Source;
use crate::data::jsonl::{find_row, scan_state_table};

/// The subdirectory of a media directory that holds the complete files.
const KEPT_DIR: &str = "kept";

#[derive(Clone, Copy, Default)]
pub(in crate::data::backup) struct RestoredMedia {
    pub(in crate::data::backup) files: u64,
    /// Number of files that were not restored.
    pub(in crate::data::backup) missing: u64,
    /// How many of those no backup could have fetched: they had moved to S3, or the server no longer had them.
    pub(in crate::data::backup) elsewhere: u64,
    /// Whether the backup should have had some of those.
    pub(in crate::data::backup) is_damaged: bool,
}

/// Copies this node's files of `sets`, which come from `source`, into the media directory `to`.
pub(in crate::data::backup) fn restore(
    source: &Source,
    sets: &[Arc<SegmentSet>],
    is_ours: impl Fn(MediaId) -> bool,
    to: &Path,
) -> anyhow::Result<RestoredMedia> {
    let Source { store, save, known, .. } = source;
    let (mut restored, mut lacking) = (RestoredMedia::default(), HashSet::new());
    visit_files(sets, &known.by_user(), |media, content| {
        if !is_ours(media) {
            return Ok(());
        }
        let path = to.join(gateway::media_file_path(media));
        if std::fs::File::open(&path).and_then(|file| content.matches(file)).unwrap_or(false) {
            restored.files += 1;
            return Ok(());
        }
        let is_intact = content.install(store, media, to)?;
        restored.is_damaged |= is_intact == Some(false);
        if is_intact == Some(true) {
            restored.files += 1;
        } else {
            restored.missing += 1;
            restored.elsewhere += u64::from(is_uploaded_in(&source.sets, media)?);
            lacking.insert(content);
        }
        anyhow::Ok(())
    })?;
    let mut is_listed = false;
    let unfetched = list::read(store, save.save, |content| {
        is_listed |= lacking.contains(&content);
        Ok(())
    });
    restored.is_damaged |= is_listed || (!lacking.is_empty() && unfetched.is_err());
    if !matches!(unfetched, Ok(Some(0))) {
        restored.elsewhere = 0;
    }
    Ok(restored)
}

/// Fails if the media directory has files of which `sets` know nothing, and lists them.
pub(in crate::data::backup) fn check_has_no_orphans(sets: &[Arc<SegmentSet>], dir: &Path) -> anyhow::Result<()> {
    let kept = dir.join(KEPT_DIR);
    let mut orphans = stored_files(dir).with_context(|| format!("cannot list {}", kept.display()))?;
    if orphans.is_empty() {
        return Ok(());
    }
    for set in sets {
        for found in scan_state_table(std::slice::from_ref(set), &Key::Media(MediaId(0)))? {
            if let (Key::Media(media), Row::Media(row)) = found?
                && (row.is_there() || row.is_leaving)
            {
                orphans.remove(&media);
            }
        }
    }
    orphans.values().for_each(|path| eprintln!("skein: unknown to the backup: {}", dir.join(path).display()));
    ensure!(
        orphans.is_empty(),
        "{} has {} files that the backup does not know, and that no erasure would remove: move the files listed above \
         out of it, or restore into an empty media directory",
        kept.display(),
        orphans.len()
    );
    Ok(())
}

/// Returns the path of each media file within a media directory, which need not exist.
fn stored_files(dir: &Path) -> std::io::Result<BTreeMap<MediaId, String>> {
    let (disk, mut files) = (logstore::io::read_only(dir), BTreeMap::new());
    for subdir in disk.list_dirs(KEPT_DIR)?.iter().map(|name| format!("{KEPT_DIR}/{name}")) {
        for name in disk.list(&subdir)? {
            if let Ok(media) = u64::from_str_radix(&name, 16) {
                files.insert(MediaId(media), format!("{subdir}/{name}"));
            }
        }
    }
    Ok(files)
}

/// A point-in-time restore also has the files that were uploaded after its base backup.
fn is_uploaded_in(sets: &[Arc<SegmentSet>], media: MediaId) -> anyhow::Result<bool> {
    Ok(matches!(find_row(sets, &Key::Media(media))?, Some(Row::Media(row)) if row.is_uploaded))
}
