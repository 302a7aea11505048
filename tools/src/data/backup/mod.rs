//! `skein backup`: backs up a running node, lists and prunes backups, and restores one into a new data directory.
//!
//! Commands, files and identifiers call a backup a "save".

use anyhow::anyhow;
use clap::{Args as ClapArgs, Subcommand};
use logstore::id::TimeMs;
use serde::Serialize;

use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, Row};

pub mod bucket;
pub mod catalog;
mod direct;
mod entries;
pub mod erased;
mod fetch;
pub mod founder;
mod lock;
pub mod media;
mod metadata;
mod points;
mod prune;
mod restore;
mod restore_point;
mod sample;
mod save;
mod share;
mod source;
mod status;
pub mod store;

pub use fetch::FetchStats;
use media::MediaStats;
use metadata::{Save, SavedShard};
pub use save::{Purpose, SaveOptions, VERIFY_BYTES, save};

/// Arguments of `skein backup`.
#[derive(ClapArgs)]
#[command(after_help = "Examples:\n  skein backup save ./backups --data-dir ./skein-data\n  \
    skein backup status ./backups --deep\n  skein backup restore ./backups --data-dir ./restored")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Back up a running node
    ///
    /// Takes a consistent snapshot of all shards, and copies the media files in all nodes' directories. Files that
    /// earlier backups already hold are checked and reused, or fetched again if they are damaged. If a media file cannot
    /// be fetched, the backup is kept, and the exit code is 5.
    ///
    /// For an S3 store, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, and AWS_ENDPOINT_URL unless the
    /// store is Amazon's. The nodes send their files straight to the bucket, and need no credentials.
    #[command(after_help = "Examples:\n  skein backup save ./backups --data-dir ./skein-data\n  \
        skein backup save s3://backups/skein --admin-key admin.pem --server 10.0.0.5:7400 -o json")]
    Save(save::Args),
    /// Restore a backup into a new data directory
    #[command(after_help = "\
Examples:
  skein backup restore ./backups --data-dir ./restored
  skein backup restore ./backups --data-dir ./trial --trial
  skein backup restore ./backups --data-dir ./restored --at 2026-11-23T12:00:00Z
  skein backup restore s3://backups/skein --data-dir data-1 --cluster-config node-1.toml

With --at, each shard is restored up to its last entry at or before that time; `skein backup status` shows the
available range. The data directory must be empty or absent. The result is a single node or, with
--cluster-config, the first node of a new cluster. It has a new history id, so clients discard what they
received after the backup. Backups contain no keys: copy the old ones, or create new ones with
`skein config init-keys`. To restore straight onto several nodes, use `skein server --restore`.")]
    Restore(restore::Args),
    /// List backups and the points in time they can restore
    ///
    /// With --deep, also verifies every byte, and that no backup lacks a media file.
    #[command(
        after_help = "Examples:\n  skein backup status ./backups\n  skein backup status ./backups --deep -o json"
    )]
    Status(status::Args),
    /// Remove old backups, and free the space that only they use
    ///
    /// A backup stays if --keep or --older-than keeps it. The newest complete backup always stays.
    #[command(after_help = "Examples:\n  skein backup prune ./backups --keep 7\n  \
        skein backup prune s3://backups/skein --older-than 30d --keep 3 --dry-run")]
    Prune(prune::Args),
}

/// Output row for one backup.
#[derive(Serialize)]
pub struct BackupRow {
    save: u64,
    made: String,
    /// The history id of the cluster that was saved.
    history: String,
    log_time_ms: u64,
    shards: usize,
    records: u64,
    files: u64,
    bytes: u64,
    /// Number of files that no older backup contains. `new_bytes` is their total size.
    new_files: u64,
    new_bytes: u64,
    /// The size of the reused files that a save has read in full, and the number that it has found damaged.
    verified_bytes: u64,
    damaged_files: u64,
    #[serde(flatten)]
    media: MediaStats,
    /// Start of the time range that this backup makes available to point-in-time restore.
    points_from_ms: Option<u64>,
    /// The latest time to which this backup allows a point-in-time restore.
    points_to_ms: Option<u64>,
    state: String,
}

impl BackupRow {
    /// The number of media files that the backup could not fetch.
    pub fn missing_media_files(&self) -> u64 {
        self.media.missing_media_files
    }
}

impl Row for BackupRow {
    const COLUMNS: &'static [&'static str] = &[
        "save",
        "made",
        "log time",
        "shards",
        "records",
        "files",
        "bytes",
        "new files",
        "new bytes",
        "media files",
        "restorable from",
        "to",
        "state",
    ];

    fn cells(&self) -> Vec<String> {
        let time = crate::common::time::log_time(TimeMs(self.log_time_ms));
        let numbers = [self.records, self.files, self.bytes, self.new_files, self.new_bytes];
        let begin = [self.save.to_string(), self.made.clone(), time, self.shards.to_string()];
        let cells = begin.into_iter().chain(numbers.map(|number| number.to_string())).chain([self.media.describe()]);
        let point = |ms: Option<u64>| ms.map(|ms| crate::common::time::log_time(TimeMs(ms))).unwrap_or_default();
        cells.chain([point(self.points_from_ms), point(self.points_to_ms), self.state.clone()]).collect()
    }
}

/// Runs `skein backup`.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    let mut printer = Printer::new(globals);
    match args.command {
        Command::Save(args) => save::run(&args, globals, &mut printer),
        Command::Restore(args) => restore::run(args, &mut printer),
        Command::Status(args) => status::run(&args, &mut printer),
        Command::Prune(args) => prune::run(&args, &mut printer),
    }
}

/// Builds the output row for a backup.
pub fn row(
    save: &Save,
    new: FetchStats,
    media: MediaStats,
    points: Option<points::Range>,
    state: &str,
) -> Result<BackupRow, Failure> {
    let manifests = save.shards.iter().map(SavedShard::manifest).collect::<anyhow::Result<Vec<_>>>()?;
    let infos = || manifests.iter().flat_map(|manifest| manifest.segments());
    Ok(BackupRow {
        save: save.save,
        made: save.made.clone(),
        history: save.history.clone(),
        log_time_ms: save.log_time_ms(),
        shards: save.shards.len(),
        records: infos().map(|info| info.counts.records).sum(),
        files: infos().count() as u64,
        bytes: infos().map(|info| info.file_bytes).sum(),
        new_files: new.files,
        new_bytes: new.bytes,
        verified_bytes: new.verified_bytes,
        damaged_files: new.damaged,
        media,
        points_from_ms: points.map(|points| points.from.0),
        points_to_ms: points.map(|points| points.to.0),
        state: state.to_owned(),
    })
}

/// Returns the backups needed to restore the time `at`: the base backup, followed by the backups whose log entries must
/// be replayed.
fn chain_to(saves: &[Save], at: TimeMs) -> anyhow::Result<Vec<Save>> {
    points::chain_to(saves, at).map(<[Save]>::to_vec).ok_or_else(|| unrestorable_time_error(saves, at))
}

/// Builds the error for a time `at` that cannot be restored. The error names the nearest times that can.
fn unrestorable_time_error(saves: &[Save], at: TimeMs) -> anyhow::Error {
    let said = crate::common::time::log_time;
    let why = points::around_split(saves, at).map_or(String::new(), |(before, after)| {
        format!(", because a shard was split between backups {} and {}", before.save, after.save)
    });
    let points = points::restorable_ranges(saves).into_iter().flat_map(|range| [range.from, range.to]);
    let points = points.map(|point| (point, format!("--at {}", said(point))));
    let saves = saves.iter().map(|save| {
        let time = TimeMs(save.log_time_ms());
        (time, format!("--save {} (of {})", save.save, said(time)))
    });
    let (before, after): (Vec<_>, Vec<_>) = points.chain(saves).partition(|(point, _)| *point <= at);
    let nearest =
        [before.into_iter().max_by_key(|(point, _)| *point), after.into_iter().min_by_key(|(point, _)| *point)];
    let nearest: Vec<_> = nearest.into_iter().flatten().map(|(_, words)| words).collect();
    match nearest[..] {
        [] => anyhow!("no backup has been made yet"),
        _ => anyhow!("{} cannot be restored exactly{why}; nearest restore points: {}", said(at), nearest.join(", ")),
    }
}
