//! `skein import`: turns an export into a new node's data directory. It preserves every id, seq_id, time and ordinal (a
//! record's number among the messages that count as unread). The history of another system goes through [`plain`]
//! instead.
//!
//! ```text
//! input --> verified whole --> segments, journal --> identity        a node starts on it only after the last step
//! ```
//!
//! Invariants:
//!
//! - Nothing is created until the whole input is verified.
//! - After an interrupted import, no node starts on the directory, and the next import clears it.
//! - Memory use depends on the number of accounts, conversations, attachments and replies in threads, not of other records.

use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Context, anyhow};
use clap::{Args as ClapArgs, ValueEnum};
use gateway::config::{self, Config, Sources};
use gateway::data_dir::owner_of_this_process;
use gateway::new_data_dir::{NewDataDir, new_history};
use logstore::JournalOptions;
use logstore::id::{HistoryId, NodeId, TimeMs};
use logstore::io::Disk;
use sequencer::founding::{self, NewShards};
use sequencer::restore::access::{self, KeptAccess};
use serde::Serialize;

use crate::common::admin::AdminArgs;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::progress::Progress;
use crate::data::backup::catalog::Catalog;
use crate::data::backup::erased::KnownErasures;
use crate::data::backup::media::{ExportFolder, MissingMedia};
use crate::data::backup::store::Store;
use crate::data::jsonl::verify::VerifiedExportSummary;
use crate::data::kept_access::{self, KeptAccessArgs};

mod files;
mod fill;
mod left_out;
mod live;
mod merge;
mod plain;
mod server_limits;
mod source;
mod threads;

/// Size of the initial journal files. A node creates larger ones when it needs them.
const JOURNAL_FILE_BYTES: u64 = 4 << 20;
/// Size of the read buffer.
const BUFFER_BYTES: usize = 1 << 20;

/// Arguments of `skein import`.
#[derive(ClapArgs)]
#[command(after_help = "\
Examples:
  skein import all.jsonl --data-dir ./new-data && skein server --data-dir ./new-data --config skein.toml
  skein import some.jsonl --live --data-dir ./skein-data --dry-run
  skein import some.jsonl --live --admin-key admin.pem --server 10.0.0.5:7400
  skein import some.jsonl --live --admin-key admin.pem --server 10.0.0.5:7400 --abort
  skein import --from plain users.csv messages.csv --dry-run
  skein import --from plain chat.jsonl.gz --live --data-dir ./skein-data
  skein import --from slack export.zip --live --data-dir ./skein-data

The whole input is verified first. If a line is invalid, it is reported and nothing is imported.

With --from plain, the input is JSON Lines or CSV with at least the fields conversation, sender and text; see
docs/format/plain.md. The data directory may be new or a stopped node's. Run the import again to resume it, or
to apply what is new or has changed.

For an export, the data directory must be empty or absent; one left by an interrupted import is started over.
Sessions and keys are not exported, so users must sign in again. With --live, attachments and avatars cannot be
kept, and a conversation stays invisible until it is complete. Run an interrupted import again to resume it.")]
pub struct Args {
    /// Output of `skein export`: JSON lines, plain or gzip (`-` for standard input), or a backup directory
    ///
    /// If PATH is a backup directory, its newest backup is imported. With --from plain, it is a file of JSON Lines or
    /// CSV.
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Format of the input
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "skein")]
    from: InputFormat,
    /// Data directory to create; with --live, the running node's data directory, to read its admin key
    #[arg(long, value_name = "DIR", required_unless_present_any = ["admin_key", "dry_run"])]
    data_dir: Option<PathBuf>,
    /// Import into a running cluster, where the conversations of an export must be empty or absent
    #[arg(long, conflicts_with_all = ["shards", "dev"])]
    live: bool,
    /// Abort an interrupted live import and remove its incomplete conversations
    #[arg(long, requires = "live")]
    abort: bool,
    /// Admin key file of the running cluster
    #[arg(long, value_name = "FILE", requires = "live", conflicts_with = "data_dir")]
    admin_key: Option<PathBuf>,
    /// Number of shards [default: one for every two CPU cores, at least 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=4096))]
    shards: Option<u16>,
    /// Create a directory for `skein server --dev`
    #[arg(long)]
    dev: bool,
    /// A backup directory; messages that any of its backups records as erased are not imported
    ///
    /// If the input itself is a backup directory, its erasures apply even without this option.
    #[arg(long, value_name = "PATH")]
    erasures: Option<PathBuf>,
    /// Only verify the input; with --live, also report what would be done
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    missing: MissingMedia,
    #[command(flatten)]
    access: KeptAccessArgs,
    #[command(flatten)]
    plain: plain::PlainArgs,
}

impl Args {
    /// Whether the import is a restore, which can bring back access that was ended since.
    fn restores_backup(&self) -> bool {
        matches!(self.from, InputFormat::Skein) && self.path.is_dir() && !self.live
    }

    /// Returns the history id of the new data directory, and the access that it keeps.
    fn new_history(&self) -> anyhow::Result<(HistoryId, KeptAccess)> {
        if !self.restores_backup() {
            return Ok((new_history(), KeptAccess::Everything));
        }
        let (former, kept) = (Catalog::load(&Store::at(&self.path))?.choose(None)?.history_id()?, self.access.kept());
        Ok((kept.mark(new_history(), former), kept))
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum InputFormat {
    /// An export or a backup of Skein
    Skein,
    /// Another system's history, as JSON Lines or CSV
    Plain,
    /// The zip file of a Slack export
    Slack,
}

/// Summary of an import.
#[derive(Serialize)]
struct ImportSummary {
    data_dir: String,
    history: String,
    shards: u16,
    accounts: u64,
    conversations: u64,
    members: u64,
    records: u64,
}

impl Row for ImportSummary {
    const COLUMNS: &'static [&'static str] =
        &["data dir", "history", "shards", "accounts", "conversations", "members", "records"];

    fn cells(&self) -> Vec<String> {
        let counts = [self.accounts, self.conversations, self.members, self.records];
        let words = [self.data_dir.clone(), self.history.clone(), self.shards.to_string()];
        words.into_iter().chain(counts.map(|count| count.to_string())).collect()
    }
}

/// Runs `skein import`.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    if args.access != KeptAccessArgs::default() && !args.restores_backup() {
        return Err(Failure::Usage("--keep-sessions and --keep-keys need a backup directory, and no --live".into()));
    }
    match args.from {
        InputFormat::Skein => import_export(args, globals),
        InputFormat::Plain | InputFormat::Slack => import_plain(args, globals),
    }
}

fn import_plain(args: Args, globals: &GlobalOptions) -> Outcome {
    let Args { path, from, data_dir, live, abort, admin_key, shards, dev, erasures, dry_run, plain, .. } = args;
    if abort || erasures.is_some() {
        return Err(Failure::Usage("--abort and --erasures cannot be used with --from plain or slack".into()));
    }
    let (environment, _) = crate::common::variables::environment();
    let mut config = config::load(&Sources { dev, file: plain.config.clone(), environment, flags: Vec::new() })?;
    let destination = match data_dir {
        _ if dry_run && !live => None,
        Some(path) if !live => Some(merge::Destination::Directory { path, dev, shards, config: plain.config.clone() }),
        data_dir => Some(merge::Destination::Live { admin: AdminArgs { data_dir, admin_key }, is_dry_run: dry_run }),
    };
    if let Some(merge::Destination::Live { admin, .. }) = &destination {
        crate::common::runtime::block_on(server_limits::adopt(&mut config.limits, admin, globals))?;
    }
    let source =
        if matches!(from, InputFormat::Slack) { plain::Source::Slack(path) } else { plain::Source::Plain(path) };
    plain::run(source, plain, &config, destination, globals)
}

fn import_export(mut args: Args, globals: &GlobalOptions) -> Outcome {
    let bytes = store_of_files(&args.path, args.plain.files.take());
    if args.plain != plain::PlainArgs::default() {
        let options =
            "several files, --dialect, --numeric-times, --skip-invalid, --match-existing, --source and --config";
        return Err(Failure::Usage(format!("{options} need --from plain")));
    }
    if args.data_dir.is_none() && args.admin_key.is_none() {
        return Err(Failure::Usage("--data-dir is required, except for a dry run with --from plain".into()));
    }
    let mut printer = Printer::new(globals);
    let name = args.path.display().to_string();
    let (mut input, verified) = source::verify_and_open_jsonl_input(&args.path)?;
    let erased = collect_erasures(&args)?;
    if !args.abort {
        left_out::warn_about_missing_parts(&verified);
        args.missing.report(describe_missing_files(&verified, bytes.as_ref(), args.live)?)?;
    }
    if args.live {
        let admin = AdminArgs { data_dir: args.data_dir, admin_key: args.admin_key };
        let target = live::Target { admin, globals, dry_run: args.dry_run };
        return match args.abort {
            true => live::abort::run(&mut input, &verified, &target, &mut printer),
            false => live::run(&mut input, &verified, &erased, &target, &mut printer),
        };
    }
    let data_dir = args.data_dir.clone().context("--data-dir is missing")?;
    let shards = args.shards.unwrap_or_else(|| Config::default().shards_for_new_cluster(1));
    let history = match args.dry_run {
        true => String::new(),
        false => {
            let export = Export { input: &mut input, verified: &verified, erased: &erased, bytes: bytes.as_ref() };
            create_data_dir(&data_dir, &args, shards, export).with_context(|| name)?
        }
    };
    let VerifiedExportSummary { end, .. } = verified;
    printer.one(&ImportSummary {
        data_dir: if args.dry_run { String::new() } else { data_dir.display().to_string() },
        history,
        shards,
        accounts: end.accounts,
        conversations: end.conversations,
        members: end.members,
        records: end.records,
    })
}

/// Returns where the bytes of an export's files are. Standard input has no folder beside it.
fn store_of_files(export: &Path, given: Option<PathBuf>) -> Option<Store> {
    match given {
        Some(dir) => Some(Store::at(&dir)),
        None if export.is_dir() => Some(Store::at(export)),
        None => (export != Path::new("-")).then(|| ExportFolder::beside(export).0),
    }
}

/// Describes the files that the import would lose, if there are any.
fn describe_missing_files(
    verified: &VerifiedExportSummary,
    bytes: Option<&Store>,
    is_live: bool,
) -> anyhow::Result<Option<String>> {
    let missing = files::count_missing(&verified.files, bytes.filter(|_| !is_live))?;
    let why = match bytes {
        _ if is_live => "only an import into a new data directory keeps them".to_owned(),
        Some(store) => format!("they are missing or damaged in {store}"),
        None => "--files does not name their folder".to_owned(),
    };
    Ok((missing > 0).then(|| format!("{missing} media files cannot be imported, because {why}")))
}

/// Collects the erasures recorded in backups.
fn collect_erasures(args: &Args) -> anyhow::Result<fill::Erased> {
    let mut erased = fill::Erased::new();
    for path in args.erasures.iter().chain(Some(&args.path).filter(|path| path.is_dir())) {
        let store = Store::at(path);
        add_erasures(&mut erased, &KnownErasures::of(&store, &Catalog::load(&store)?)?.by_user());
    }
    Ok(erased)
}

/// Keeps each user's latest erasure.
fn add_erasures(erased: &mut fill::Erased, more: &fill::Erased) {
    for (&user, &asked) in more {
        let last = erased.entry(user).or_default();
        *last = asked.max(*last);
    }
}

/// A verified export.
struct Export<'a> {
    input: &'a mut File,
    verified: &'a VerifiedExportSummary,
    erased: &'a fill::Erased,
    /// The bytes of its files.
    bytes: Option<&'a Store>,
}

/// Creates the data directory and returns its history id.
fn create_data_dir(
    data_dir: &Path,
    args: &Args,
    shards: u16,
    Export { input, verified, erased, bytes }: Export<'_>,
) -> Result<String, anyhow::Error> {
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let owner = owner_of_this_process(([127, 0, 0, 1], 0).into(), &now);
    let dir = NewDataDir::begin(data_dir, &owner)?;
    crate::common::output::warn_if_exposed(data_dir);
    let (disk, node, (history, kept)) = (logstore::io::real(dir.path()), NodeId(1), args.new_history()?);
    let clock = TimeMs(crate::common::time::now_ms());
    let new = NewShards {
        node,
        history,
        shards,
        // Records that a wrong clock dated in the future must not move log time there.
        time: verified.time.min(clock),
        window_from: verified.time.min(dedup_window_start(clock)),
        last_record: verified.last_record,
        last_user: verified.last_user,
    };
    let progress = Progress::begin("imported", input.metadata()?.len());
    let mut files = files::FileRows::new(&verified.files, erased, node)?;
    let planted = founding::found(&disk, &new, |content| -> anyhow::Result<()> {
        input.rewind()?;
        let threads = fill::records(progress_reader(input, &progress), verified, erased, &mut files, content)?;
        // The export already lacks what its own erasures cover, so they only need to be remembered.
        let mut remembered = verified.erased.clone();
        add_erasures(&mut remembered, erased);
        remembered.into_iter().for_each(|(user, asked)| content.note_erased(user, asked));
        fill::rows(input, verified, erased, threads, &files, content)
    })?;
    if let Some(bytes) = bytes {
        files.copy_bytes(bytes, &dir.path().join("media"))?;
    }
    let planted = access::end_on_new_shards(&disk, planted, kept)?;
    kept_access::report(kept);
    create_journal(&disk, node, &planted)?;
    let identity = gateway::data_dir::Identity {
        node,
        history,
        dev: args.dev,
        created: now,
        restored_from: None,
        key: None,
        level: sequencer::Level::NEWEST,
    };
    Ok(format!("{:032x}", dir.finish_as(identity)?.history.0))
}

/// Returns the start of the deduplication window (the period in which retried messages are recognized), which is three
/// minutes ago. That way the window has its guaranteed length, two minutes plus clock skew, as soon as the node starts.
fn dedup_window_start(now: TimeMs) -> TimeMs {
    TimeMs(now.0.saturating_sub(180_000))
}

/// Creates the journal (the write-ahead log), positioned so that each shard's log continues after its new segments.
pub fn create_journal(disk: &Arc<dyn Disk>, node: NodeId, planted: &[founding::Planted]) -> anyhow::Result<()> {
    let salt_seed = rand::random();
    let options = JournalOptions { file_bytes: JOURNAL_FILE_BYTES, salt_seed, ..JournalOptions::default() };
    founding::plant(disk, options, node, planted).map_err(|error| anyhow!(error))
}

/// Reads a file from its current position and reports the bytes to `progress`.
fn progress_reader<'a>(input: &'a File, progress: &'a Progress) -> BufReader<ProgressReader<'a>> {
    BufReader::with_capacity(BUFFER_BYTES, ProgressReader { input, progress })
}

struct ProgressReader<'a> {
    input: &'a File,
    progress: &'a Progress,
}

impl io::Read for ProgressReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.progress.add(read as u64);
        Ok(read)
    }
}
