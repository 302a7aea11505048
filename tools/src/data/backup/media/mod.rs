//! The media files in a backup: those that the nodes keep in their directories.
//!
//! ```text
//! PATH/media/3f/3f2a…e587          a file's content, named by its SHA-256 and shared between backups
//! PATH/saves/0000000002.media      the contents that backup 2 holds
//! ```
//!
//! Invariants:
//!
//! - A content gets its name only once it matches the size and hash in the file's row, and is synced.
//! - The rows decide what is restored, so a restore also finds files that only another backup has fetched. A backup's
//!   list only says what must be present. A backup without a list holds no media.

mod content;
mod fetch;
mod folder;
mod list;
mod restore;
mod rows;

use hashbrown::HashSet;
use logstore::id::MediaId;

use super::erased::KnownErasures;
use super::metadata::Save;
use super::store::{Store, is_damage};
use crate::common::exit::{Failure, Outcome};
use crate::data::jsonl::file::FileLine;

pub(super) use content::CONTENT_DIR;
pub use content::Content;
pub(super) use fetch::fetch;
pub use folder::ExportFolder;
pub(super) use list::remove as remove_list;
pub(super) use restore::{RestoredMedia, check_has_no_orphans, restore};

/// Returns the id and the content of each file of an export, whose lines are valid.
pub fn contents_of(files: &[FileLine]) -> Vec<(MediaId, Content)> {
    files.iter().filter_map(|file| Some((MediaId(file.media.0), Content::of(&file.about()?)))).collect()
}

/// The media files of one backup.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct MediaStats {
    pub media_files: u64,
    pub media_bytes: u64,
    /// Number of files that no older backup contains.
    pub new_media_files: u64,
    /// Number of files that could not be fetched.
    pub missing_media_files: u64,
}

/// The option of every command that fails if it leaves media files behind.
#[derive(clap::Args, Clone, Copy)]
pub struct MissingMedia {
    /// Succeed even if media files are missing, instead of exiting with code 5
    #[arg(long)]
    allow_missing_media: bool,
}

impl MissingMedia {
    /// Fails with `problem`, if there is one, or only warns if that is allowed.
    pub fn report(self, problem: Option<String>) -> Outcome {
        let Some(problem) = problem else { return Ok(()) };
        if !self.allow_missing_media {
            return Err(Failure::Mismatch(format!("{problem}; --allow-missing-media accepts that")));
        }
        eprintln!("skein: warning: {problem}");
        Ok(())
    }
}

impl MediaStats {
    fn add(&mut self, content: &Content, is_new: bool) {
        self.media_files += 1;
        self.media_bytes += content.size;
        self.new_media_files += u64::from(is_new);
    }

    pub(super) fn describe(&self) -> String {
        let missing = Some(self.missing_media_files).filter(|count| *count > 0);
        let missing = missing.map(|count| format!(", {count} MISSING")).unwrap_or_default();
        format!("{} ({} new){missing}", self.media_files, self.new_media_files)
    }
}

/// Checks the media files of a series of backups, each file once.
#[derive(Default)]
pub(super) struct Checker {
    intact: HashSet<Content>,
    /// The paths of files that are not checked.
    trusted: HashSet<String>,
}

impl Checker {
    pub(super) fn trusting(trusted: HashSet<String>) -> Checker {
        Checker { trusted, ..Checker::default() }
    }

    /// Checks that a backup has every file that it lists. With `deep`, verifies every byte.
    pub(super) fn check(&mut self, store: &Store, save: u64, deep: bool) -> anyhow::Result<MediaStats> {
        let mut stats = MediaStats::default();
        let missing_media_files = list::read(store, save, |content| {
            if !self.intact.contains(&content) && !self.trusted.contains(&content.path()) {
                content.check(store, deep)?;
            }
            stats.add(&content, self.intact.insert(content.clone()));
            Ok(())
        })?;
        Ok(MediaStats { missing_media_files: missing_media_files.unwrap_or(0), ..stats })
    }
}

/// Counts the files that a backup has left out or could not fetch, and that no other backup in the store has.
pub(super) fn count_missing(store: &Store, save: &Save) -> anyhow::Result<u64> {
    if list::read(store, save.save, |_| Ok(()))? == Some(0) {
        return Ok(0);
    }
    let mut missing = 0;
    rows::visit_files(&store.sets(save)?, &KnownErasures::of_backup(store, save)?.by_user(), |_, content| {
        missing += u64::from(content.is_intact(store, false)? != Some(true));
        anyhow::Ok(())
    })?;
    Ok(missing)
}

/// Adds the paths of the media files that a backup may need to `needed`. Besides those in its list, these are the files
/// that it lacked and a later backup has fetched. Damage to the list or to the rows leaves the other.
pub(super) fn add_needed_files(store: &Store, save: &Save, needed: &mut HashSet<String>) -> anyhow::Result<()> {
    let mut add = |content: Content| {
        needed.insert(content.path());
        anyhow::Ok(())
    };
    let listed = list::read(store, save.save, &mut add).map(drop);
    let in_rows = store.sets(save).and_then(|sets| {
        rows::visit_files(&sets, &KnownErasures::of_backup(store, save)?.by_user(), |_, content| add(content))
    });
    [listed, in_rows].into_iter().filter_map(Result::err).find(|error| !is_damage(error)).map_or(Ok(()), Err)
}
