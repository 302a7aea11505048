//! `skein backup status`: lists the backups, and checks that each can be restored.

use std::path::PathBuf;

use clap::Args as ClapArgs;
use hashbrown::HashSet;

use super::catalog::Catalog;
use super::media::{MediaStats, MissingMedia};
use super::metadata::{Save, SavedShard};
use super::store::{DAMAGE_REMEDY, Store, is_damage};
use super::{BackupRow, FetchStats, entries, media, points, row};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::Printer;
use crate::common::progress::Progress;

/// Arguments of `skein backup status`.
#[derive(ClapArgs)]
pub(super) struct Args {
    /// Backup directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Verify every byte
    #[arg(long)]
    deep: bool,
    #[command(flatten)]
    missing: MissingMedia,
}

/// Checks a series of backups. A file that several share is read once.
struct Checker<'a> {
    store: &'a Store,
    is_deep: bool,
    listed: HashSet<String>,
    verified: HashSet<String>,
    media: media::Checker,
}

pub(super) fn run(args: &Args, printer: &mut Printer) -> Outcome {
    let store = Store::open(&args.path)?;
    let Catalog { saves, unreadable } =
        Catalog::load(&store).map_err(|error| Failure::Mismatch(format!("{error:#}")))?;
    let (listed, verified, media) = Default::default();
    let mut checker = Checker { store: &store, is_deep: args.deep, listed, verified, media };
    let (rows, intact): (Vec<_>, Vec<_>) =
        (1..=saves.len()).map(|count| checker.describe_newest(&saves[..count])).collect::<Result<_, _>>()?;
    printer.list(&rows)?;
    match intact.iter().filter(|is_intact| !**is_intact).count() + unreadable.len() {
        0 => {
            let lacking = rows.iter().filter(|row| args.deep && row.missing_media_files() > 0).count();
            args.missing.report((lacking > 0).then(|| format!("{lacking} backups lack media files")))
        }
        bad => {
            let files: String = unreadable.iter().map(|one| format!("; {}", one.why)).collect();
            Err(Failure::Mismatch(format!("{bad} backups cannot be restored in full{files}; {DAMAGE_REMEDY}")))
        }
    }
}

/// Returns the first of `saves` whose files are all intact. Reads every byte, except of the files in `trusted`.
pub(super) fn first_intact<'a>(
    store: &Store,
    saves: impl IntoIterator<Item = &'a Save>,
    trusted: HashSet<String>,
) -> anyhow::Result<Option<&'a Save>> {
    let media = media::Checker::trusting(trusted.clone());
    let mut checker = Checker { store, is_deep: true, listed: HashSet::new(), verified: trusted, media };
    for save in saves {
        match checker.check_log(&[], save).and_then(|()| checker.media.check(store, save.save, true)) {
            Ok(_) => return Ok(Some(save)),
            Err(error) if is_damage(&error) => eprintln!("skein: warning: backup {} is damaged: {error:#}", save.save),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

impl Checker<'_> {
    /// Returns the row of the last of `saves`, and whether that backup is intact.
    fn describe_newest(&mut self, saves: &[Save]) -> Result<(BackupRow, bool), Failure> {
        let (save, earlier) = saves.split_last().expect("the caller passes at least one backup");
        let mut new = FetchStats::default();
        for manifest in save.shards.iter().map(SavedShard::manifest) {
            for info in manifest?.segments().iter().filter(|info| self.listed.insert(info.path())) {
                (new.files, new.bytes) = (new.files + 1, new.bytes + info.file_bytes);
            }
        }
        let media = self.check_media(save);
        let stats = media.as_ref().copied().unwrap_or_default();
        let (state, is_intact) = match self.check_log(earlier, save).and(media.map(drop)) {
            Ok(()) if self.is_deep && stats.missing_media_files > 0 => ("lacks media files".to_owned(), true),
            Ok(()) if self.is_deep => ("verified".to_owned(), true),
            Ok(()) => ("complete".to_owned(), true),
            // A prune removes a backup's metadata first.
            Err(error) if is_damage(&error) && !self.store.numbers()?.contains(&save.save) => {
                ("pruned".to_owned(), true)
            }
            Err(error) => (format!("{error:#}"), false),
        };
        Ok((row(save, new, stats, points::range_added_by_newest(saves), &state)?, is_intact))
    }

    /// A deep check counts the files that are missing now, instead of those that the backup could not fetch.
    fn check_media(&mut self, save: &Save) -> anyhow::Result<MediaStats> {
        let mut stats = self.media.check(self.store, save.save, self.is_deep)?;
        if self.is_deep {
            stats.missing_media_files = media::count_missing(self.store, save)?;
        }
        Ok(stats)
    }

    /// Checks a backup's segments, and its log entries unless a prune has removed them with their predecessor.
    fn check_log(&mut self, earlier: &[Save], save: &Save) -> anyhow::Result<()> {
        let sets = self.store.sets(save)?;
        if let Some(before) = earlier.iter().find(|before| save.since == Some(before.save)) {
            entries::verify(self.store, Some(before), save, self.is_deep)?;
        }
        if !self.is_deep {
            return Ok(());
        }
        let progress = Progress::begin("verified", sets.len() as u64);
        for set in &sets {
            for (info, segment) in set.manifest().segments().iter().zip(set.segments()) {
                if !self.verified.contains(&info.path()) {
                    segment.verify()?;
                    set.verify_links(segment)?;
                    self.verified.insert(info.path());
                }
            }
            progress.add(1);
        }
        Ok(())
    }
}
