//! Restores the media files that the restored shards refer to.
//!
//! Invariant: a damaged media file is left out and reported, but does not prevent the restore of everything else.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use hashbrown::HashSet;
use logstore::SegmentSet;
use logstore::id::MediaId;

use super::content::{BUFFER_BYTES, Content, Draft};
use super::list;
use super::rows::visit_files;
use crate::data::backup::erased::KnownErasures;
use crate::data::backup::store::{Store, StoredFile};

#[derive(Clone, Copy, Default)]
pub(in crate::data::backup) struct RestoredMedia {
    pub(in crate::data::backup) files: u64,
    /// Number of files that were not restored.
    pub(in crate::data::backup) missing: u64,
    /// Whether the backup should have had some of those.
    pub(in crate::data::backup) is_damaged: bool,
}

/// Copies this node's files of `sets`, which come from backup `save`, into the media directory `to`.
pub(in crate::data::backup) fn restore(
    store: &Store,
    save: u64,
    sets: &[Arc<SegmentSet>],
    known: &KnownErasures,
    is_ours: impl Fn(MediaId) -> bool,
    to: &Path,
) -> anyhow::Result<RestoredMedia> {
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
        let cannot_copy = || format!("cannot copy {store}/{}", content.path());
        let is_intact = match store.read(&content.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            opened => {
                let draft = copy_to_draft(opened.with_context(cannot_copy)?, to).with_context(cannot_copy)?;
                Some(draft.finish(&content, &path)?)
            }
        };
        restored.is_damaged |= is_intact == Some(false);
        if is_intact == Some(true) {
            restored.files += 1;
        } else {
            restored.missing += 1;
            lacking.insert(content);
        }
        anyhow::Ok(())
    })?;
    restored.is_damaged |= !lacking.is_empty() && may_list_any(store, save, &lacking);
    Ok(restored)
}

fn may_list_any(store: &Store, save: u64, contents: &HashSet<Content>) -> bool {
    let mut is_listed = false;
    let read = list::read(store, save, |content| {
        is_listed |= contents.contains(&content);
        Ok(())
    });
    is_listed || read.is_err()
}

fn copy_to_draft(mut file: StoredFile, dir: &Path) -> anyhow::Result<Draft> {
    let (mut draft, mut buffer) = (Draft::create(dir)?, vec![0; BUFFER_BYTES]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(draft),
            read => draft.append(&buffer[..read])?,
        }
    }
}
