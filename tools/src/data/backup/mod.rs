//! `skein backup`: backs up a running node, lists backups and restores one into a new data directory.
//!
//! Commands, files and identifiers call a backup a "save".

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow};
use clap::{Args as ClapArgs, Subcommand};
use logstore::id::TimeMs;
use serde::Serialize;

use crate::common::admin::AdminArgs;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::progress::Progress;
use crate::data::export::{self, SnapshotOptions};

pub mod bucket;
mod direct;
mod entries;
pub mod erased;
mod fetch;
pub mod founder;
pub mod media;
mod metadata;
mod points;
mod restore;
mod restore_point;
mod share;
mod source;
pub mod store;

use entries::FetchOutcome;
pub use fetch::FetchStats;
use media::MediaStats;
use metadata::{Save, SavedShard};
use store::{Reservation, Store};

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
    /// earlier backups already hold are reused.
    ///
    /// For an S3 store, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, and AWS_ENDPOINT_URL unless the
    /// store is Amazon's. The nodes send their files straight to the bucket, and need no credentials.
    #[command(after_help = "Examples:\n  skein backup save ./backups --data-dir ./skein-data\n  \
        skein backup save s3://backups/skein --admin-key admin.pem --server 10.0.0.5:7400 -o json")]
    Save(SaveArgs),
    /// Restore a backup into a new data directory
    #[command(after_help = "\
Examples:
  skein backup restore ./backups --data-dir ./restored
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
    /// With --deep, also verifies every byte.
    #[command(
        after_help = "Examples:\n  skein backup status ./backups\n  skein backup status ./backups --deep -o json"
    )]
    Status(StatusArgs),
}

/// Arguments of `save`.
#[derive(ClapArgs)]
struct SaveArgs {
    /// Backup directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Make hard links instead of copies if PATH and --data-dir share a file system
    ///
    /// This takes no extra space, but does not protect against losing the disk.
    #[arg(long, requires = "data_dir")]
    link: bool,
    /// Leave out the media files
    #[arg(long)]
    no_media: bool,
    /// Maximum time to wait for the node to write the snapshot to segment files
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = crate::common::args::duration)]
    timeout: Duration,
    /// Client address of a fallback node to use if the backup fails, for example because its node is removed; may be
    /// repeated
    #[arg(long = "fallback-server", value_name = "ADDR")]
    fallback_servers: Vec<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Arguments of the subcommand that prints the status of a backup directory.
#[derive(ClapArgs)]
struct StatusArgs {
    /// Backup directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Verify every byte
    #[arg(long)]
    deep: bool,
}

/// Whether a backup includes the log entries since the previous backup, for point-in-time restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePoints {
    /// Include the log entries since the previous backup, if the node still has them.
    Between,
    /// Point-in-time restore is not needed.
    None,
}

/// What a backup includes, and how it is taken.
pub struct SaveOptions {
    /// A data directory whose segment files are hard-linked, if possible.
    pub link: Option<PathBuf>,
    pub points: RestorePoints,
    pub has_media: bool,
    /// Maximum time to wait for the snapshot.
    pub limit: Duration,
}

/// A completed backup.
pub struct CompletedBackup {
    /// The backup's metadata.
    pub save: Save,
    /// The files that the backup added to the directory.
    pub fetched: FetchStats,
    pub media: MediaStats,
    /// The additional time range that can be restored (by point-in-time restore) because of this backup.
    points: Option<points::Range>,
    /// Why this backup does not extend the range of point-in-time restore, even though an earlier backup exists.
    no_points: Option<String>,
    /// Prevents other backups from using the directory while the caller works on it.
    _reservation: Reservation,
}

/// Output row for one backup.
#[derive(Serialize)]
pub struct BackupRow {
    save: u64,
    made: String,
    log_time_ms: u64,
    shards: usize,
    records: u64,
    files: u64,
    bytes: u64,
    /// Number of files that no older backup contains. `new_bytes` is their total size.
    new_files: u64,
    new_bytes: u64,
    #[serde(flatten)]
    media: MediaStats,
    /// Start of the time range that this backup makes available to point-in-time restore.
    points_from_ms: Option<u64>,
    /// The latest time to which this backup allows a point-in-time restore.
    points_to_ms: Option<u64>,
    state: String,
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
        Command::Save(args) => {
            let saved = take_backup_from_any_server(&args, globals)?;
            if let Some(why) = &saved.no_points {
                eprintln!("point-in-time restore is not possible between the previous backup and this one: {why}");
            }
            printer.one(&row(&saved.save, saved.fetched, saved.media, saved.points, "saved")?)
        }
        Command::Restore(args) => restore::run(args, &mut printer),
        Command::Status(args) => print_backup_status(&args, &mut printer),
    }
}

/// Takes a backup, trying the servers in turn until one completes it. Replicas have identical segment files, so each
/// attempt reuses the files that earlier attempts fetched.
fn take_backup_from_any_server(args: &SaveArgs, globals: &GlobalOptions) -> Result<CompletedBackup, Failure> {
    if args.link && bucket::as_url(&args.path).is_some() {
        return Err(Failure::Usage("--link requires a backup directory, not an S3 store".into()));
    }
    let (store, link) = (Store::open(&args.path)?, args.admin.data_dir.clone().filter(|_| args.link));
    let options = SaveOptions { link, points: RestorePoints::Between, has_media: !args.no_media, limit: args.timeout };
    let attempt = |globals: &GlobalOptions| save(&store, &args.admin, &options, globals);
    let mut saved = attempt(globals);
    for server in &args.fallback_servers {
        let Err(failure) = saved else { break };
        eprintln!("skein: {}; continuing with {server}", fanout::text::escape_output(&failure.into_message()));
        saved = attempt(&GlobalOptions { server: Some(server.clone()), ..globals.clone() });
    }
    saved
}

/// Takes a consistent snapshot of a running node and adds it to the store.
pub fn save(
    store: &Store,
    admin: &AdminArgs,
    options: &SaveOptions,
    globals: &GlobalOptions,
) -> Result<CompletedBackup, Failure> {
    let &SaveOptions { ref link, points, has_media, limit } = options;
    let reservation = store.reserve()?;
    let (mut saves, number) = (store.saves()?, reservation.number);
    // In an S3 bucket, a concurrent backup with a higher number may have finished already. Consider only the earlier
    // backups.
    saves.retain(|save| save.save < number);
    let options = SnapshotOptions { every_shard: points == RestorePoints::Between, limit, can_restart: true };
    let (save, between, fetched) = export::read_snapshot(admin, globals, options, |remote, sets| {
        let made = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let mut save = Save::new(number, made, remote.exported().history, remote.exported().dev, sets);
        let before = saves.last().filter(|before| points == RestorePoints::Between && before.history == save.history);
        // Fetch the log entries before the segments: the open export keeps the segments from being deleted, but the
        // journal continues to discard old entries.
        let between = before.map(|before| entries::fetch(remote, store, before, &mut save)).transpose()?;
        Ok((save, between, fetch::fetch(remote, sets, store, link.as_deref())?))
    })?;
    media::remove_list(store, number)?;
    let media = if has_media { media::fetch(store, &save, admin, globals)? } else { MediaStats::default() };
    store.put(&save)?;
    saves.push(save.clone());
    let no_points = match between {
        Some(FetchOutcome::Missing(why)) => Some(why),
        Some(FetchOutcome::Kept) | None => None,
    };
    Ok(CompletedBackup {
        save,
        fetched,
        media,
        points: points::range_added_by_newest(&saves),
        no_points,
        _reservation: reservation,
    })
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
        log_time_ms: save.log_time_ms(),
        shards: save.shards.len(),
        records: infos().map(|info| info.counts.records).sum(),
        files: infos().count() as u64,
        bytes: infos().map(|info| info.file_bytes).sum(),
        new_files: new.files,
        new_bytes: new.bytes,
        media,
        points_from_ms: points.map(|points| points.from.0),
        points_to_ms: points.map(|points| points.to.0),
        state: state.to_owned(),
    })
}

fn print_backup_status(args: &StatusArgs, printer: &mut Printer) -> Outcome {
    let store = Store::open(&args.path)?;
    let (mut seen, mut checker) = (hashbrown::HashSet::new(), media::Checker::default());
    let (mut rows, mut bad) = (Vec::new(), 0);
    let saves = store.saves().map_err(|error| Failure::Mismatch(format!("{error:#}")))?;
    for (place, save) in saves.iter().enumerate() {
        let mut new = FetchStats::default();
        for info in save.shards.iter().map(SavedShard::manifest).collect::<anyhow::Result<Vec<_>>>()? {
            for info in info.segments().iter().filter(|info| seen.insert(info.path())) {
                (new.files, new.bytes) = (new.files + 1, new.bytes + info.file_bytes);
            }
        }
        let before = place.checked_sub(1).map(|before| &saves[before]);
        let checked = checker.check(&store, save.save, args.deep);
        let media = checked.as_ref().copied().unwrap_or_default();
        let state = match check_restorable(&store, before, save, args.deep).and(checked.map(drop)) {
            Ok(()) if args.deep => "verified".to_owned(),
            Ok(()) => "complete".to_owned(),
            Err(error) => {
                bad += 1;
                format!("{error:#}")
            }
        };
        rows.push(row(save, new, media, points::range_added_by_newest(&saves[..=place]), &state)?);
    }
    printer.list(&rows)?;
    match bad {
        0 => Ok(()),
        bad => Err(Failure::Mismatch(format!("{bad} backups cannot be restored in full"))),
    }
}

/// Checks that a backup can be restored: every file exists and matches the backup's metadata. With `deep`, verifies
/// every byte.
fn check_restorable(store: &Store, before: Option<&Save>, save: &Save, deep: bool) -> anyhow::Result<()> {
    let sets = store.sets(save)?;
    entries::verify(store, before, save, deep)?;
    if deep {
        let progress = Progress::begin("verified", sets.len() as u64);
        for set in &sets {
            set.verify()?;
            progress.add(1);
        }
    }
    Ok(())
}

/// Selects the backup with the given number, or else the newest.
pub fn choose(store: &Store, number: Option<u64>) -> anyhow::Result<Save> {
    let saves = store.saves()?;
    let is_wanted = |save: &&Save| match number {
        Some(number) => save.save == number,
        None => !saves.iter().any(|later| later.supersedes(save)),
    };
    let found = saves.iter().filter(is_wanted).max_by_key(|save| (save.log_time_ms(), save.save)).cloned();
    found
        .ok_or_else(|| match number {
            Some(number) if !saves.is_empty() => {
                anyhow!("there is no backup {number}; `skein backup status` lists them")
            }
            _ => anyhow!("no backup has been made yet"),
        })
        .with_context(|| store.to_string())
}

/// Returns the backups needed to restore the time `at`: the base backup, followed by the backups whose log entries must
/// be replayed.
fn chain_to(store: &Store, at: TimeMs) -> anyhow::Result<Vec<Save>> {
    let saves = store.saves()?;
    let found = points::chain_to(&saves, at).map(<[Save]>::to_vec);
    found.ok_or_else(|| unrestorable_time_error(&saves, at)).with_context(|| store.to_string())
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
