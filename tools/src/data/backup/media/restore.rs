//! Restores the media files that the restored shards refer to.
//!
//! Invariant: a damaged media file is left out and reported, but does not prevent the restore of everything else.

use std::path::Path;
use std::sync::Arc;

use hashbrown::HashSet;
use logstore::SegmentSet;
use logstore::id::MediaId;
use sequencer::state::Key;
use sequencer::store::Row;

use super::list;
use super::rows::visit_files;
use crate::data::backup::source::Source;
use crate::data::jsonl::find_row;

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

/// A point-in-time restore also has the files that were uploaded after its base backup.
fn is_uploaded_in(sets: &[Arc<SegmentSet>], media: MediaId) -> anyhow::Result<bool> {
    Ok(matches!(find_row(sets, &Key::Media(media))?, Some(Row::Media(row)) if row.is_uploaded))
}
