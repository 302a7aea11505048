//! `skein export`: writes a consistent snapshot of a running node, as JSON lines or as segments.
//!
//! Invariants: the node keeps serving during the export. PATH holds either the complete export or, after an
//! interruption, its previous contents: a new file gets its final name only once it is complete and synced.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::{Args as ClapArgs, ValueEnum};
use hashbrown::HashSet;
use logstore::SegmentSet;
use logstore::id::ConversationId;
use logstore::io::{Disk, private};
use logstore::segment::BlockCache;
use sequencer::causality;
use serde::Serialize;

use crate::common::admin::{AdminArgs, connect_with};
use crate::common::connect::connect_options;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::progress::Progress;
use crate::data::backup::media::{ExportFolder, MissingMedia, contents_of};
use crate::data::backup::{self, store::Store};
use crate::data::jsonl::file::FileLine;
use crate::data::jsonl::{self, ExportScope, ExportTotals};

mod remote;

pub use remote::Remote;

/// The size of the block cache. A small one suffices, because scans bypass it and there are few lookups.
const BLOCK_CACHE_BYTES: u64 = 8 << 20;

/// Maximum number of snapshots that one command takes.
const SNAPSHOT_ATTEMPTS_MAX: u32 = 5;

/// How a command takes its snapshot.
#[derive(Clone, Copy)]
pub struct SnapshotOptions {
    /// Whether even shards without any activity are written to segment files.
    pub every_shard: bool,
    /// Maximum time to wait for the snapshot's segment files.
    pub limit: Duration,
    /// Whether the command can start again after it has read part of a snapshot.
    pub can_restart: bool,
}

/// Arguments of `skein export`.
#[derive(ClapArgs)]
#[command(after_help = "\
Examples:
  skein export --format jsonl --out all.jsonl --data-dir ./skein-data
  skein export --format native --out ./exported --data-dir ./skein-data
  skein export --format jsonl --out - --conversation 80000000000000000000000000000007 --admin-key admin.pem

The node keeps serving. The export is one consistent snapshot of all shards. The same content gives the same
JSON lines on any cluster. An export contains password hashes, so protect it like the data directory.
The attachments and avatars of JSON lines go into the folder PATH.files. If any cannot be kept, the exit code
is 5. JSON lines leave out webhooks, sessions and push tokens; the command warns if there are any.")]
pub struct Args {
    /// Export format
    #[arg(long, value_enum)]
    format: Format,
    /// Output path, or `-` for standard output
    #[arg(long, value_name = "PATH")]
    out: PathBuf,
    /// Export only this conversation (32 hex digits) and its members; may be repeated
    #[arg(long = "conversation", value_name = "ID", value_parser = parse_conversation_id)]
    conversations: Vec<ConversationId>,
    /// With --format native, make hard links if PATH and --data-dir share a file system
    #[arg(long, requires = "data_dir")]
    link: bool,
    /// Leave out the bytes of attachments and avatars
    #[arg(long)]
    no_media: bool,
    #[command(flatten)]
    missing: MissingMedia,
    /// Maximum time to wait for the node to write the snapshot to segment files
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = crate::common::args::duration)]
    timeout: Duration,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Export formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// One JSON object per line
    Jsonl,
    /// Segment files, as a directory with one backup; identical files already there are reused
    Native,
}

/// Summary of an export.
#[derive(Serialize)]
struct ExportSummary {
    path: String,
    accounts: u64,
    conversations: u64,
    members: u64,
    records: u64,
    bytes: u64,
    blake3: String,
    cut: Vec<ShardSnapshotPosition>,
}

/// The position of the last log entry that the export includes from one shard.
#[derive(Serialize)]
struct ShardSnapshotPosition {
    shard: u16,
    upto_index: u64,
    log_time_ms: u64,
}

impl Row for ExportSummary {
    const COLUMNS: &'static [&'static str] =
        &["path", "accounts", "conversations", "members", "records", "bytes", "blake3", "cut"];

    fn cells(&self) -> Vec<String> {
        let numbers = [self.accounts, self.conversations, self.members, self.records, self.bytes];
        let cut = self.cut.iter().map(|at| format!("{}@{}", at.shard, at.upto_index)).collect::<Vec<_>>().join(" ");
        let cells = [self.path.clone()].into_iter().chain(numbers.map(|number| number.to_string()));
        cells.chain([self.blake3.clone(), cut]).collect()
    }
}

/// Runs `skein export`.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    match args.format {
        Format::Jsonl => export_jsonl(args, globals),
        Format::Native => export_native(args, globals),
    }
}

/// Writes a backup directory that contains only this export.
fn export_native(args: Args, globals: &GlobalOptions) -> Outcome {
    if !args.conversations.is_empty() {
        return Err(Failure::Usage(
            "--conversation requires --format jsonl, because a segment holds many conversations".into(),
        ));
    }
    if backup::bucket::as_url(&args.out).is_some() {
        return Err(Failure::Usage("--out must be a directory; `skein backup save` writes to an S3 store".into()));
    }
    let link = args.admin.data_dir.clone().filter(|_| args.link);
    let store = Store::at(&args.out);
    let (purpose, verify) = (backup::Purpose::Export, backup::VERIFY_BYTES);
    let options = backup::SaveOptions { link, purpose, has_media: !args.no_media, verify, limit: args.timeout };
    let saved = backup::save(&store, &args.admin, &options, globals)?;
    Printer::new(globals).one(&saved)?;
    args.missing.report(describe_missing(saved.missing_media_files()))
}

fn describe_missing(files: u64) -> Option<String> {
    (files > 0).then(|| format!("the export is written, but lacks {files} media files"))
}

fn describe_lost_evidence(files: u64) -> Option<String> {
    describe_missing(files)
        .map(|problem| format!("{problem} that only open reports keep (resolve those reports first)"))
}

fn export_jsonl(args: Args, globals: &GlobalOptions) -> Outcome {
    check_is_replaceable(&args.out)?;
    ExportFolder::check_is_not_shared(&args.out)?;
    let mut printer = Printer::new(globals);
    let selection = match args.conversations.is_empty() {
        true => ExportScope::All,
        false => ExportScope::Some(args.conversations.iter().copied().collect::<HashSet<_>>()),
    };
    let options = SnapshotOptions { every_shard: false, limit: args.timeout, can_restart: args.out != Path::new("-") };
    let (written, cut) = read_snapshot(&args.admin, globals, options, |remote, sets| {
        let written = write_jsonl_file(&args.out, sets, &selection)?;
        if matches!(selection, ExportScope::All) {
            jsonl::warn_about_left_out(sets)?;
        }
        let position = |at: &gateway::client::ExportShard| ShardSnapshotPosition {
            shard: at.shard.0,
            upto_index: at.upto.0,
            log_time_ms: at.log_time.0,
        };
        Ok((written, remote.exported().shards.iter().map(position).collect()))
    })?;
    let ExportTotals { end, bytes, files, lost_evidence } = written;
    let problem = write_files(&args, &files, globals)?;
    let problem = problem.or_else(|| describe_lost_evidence(lost_evidence).filter(|_| !args.no_media));
    let summary = ExportSummary {
        path: args.out.display().to_string(),
        accounts: end.accounts,
        conversations: end.conversations,
        members: end.members,
        records: end.records,
        bytes,
        blake3: end.blake3,
        cut,
    };
    if args.out == Path::new("-") {
        eprintln!("{} conversations, {} records, {} bytes", summary.conversations, summary.records, summary.bytes);
    } else {
        printer.one(&summary)?;
    }
    args.missing.report(problem)
}

/// The export is renamed to `out`, which would replace a link, a pipe or a device instead of writing to it.
fn check_is_replaceable(out: &Path) -> anyhow::Result<()> {
    let is_special = out != Path::new("-") && out.symlink_metadata().is_ok_and(|found| !found.is_file());
    ensure!(
        !is_special,
        "{} is not a regular file: give a file's own path, or `--out -` for standard output",
        out.display()
    );
    Ok(())
}

/// Puts the bytes of the export's files into its folder. Returns the problem if some are missing.
fn write_files(args: &Args, files: &[FileLine], globals: &GlobalOptions) -> Result<Option<String>, Failure> {
    let files = contents_of(if args.no_media { &[] } else { files });
    if args.out == Path::new("-") {
        let problem = describe_missing(files.len() as u64);
        return Ok(problem.map(|problem| format!("{problem}, because standard output cannot hold them")));
    }
    let folder = ExportFolder::beside(&args.out);
    let missing = folder.fetch(&files, &args.admin, globals)?;
    folder.keep_only(&files)?;
    Ok(describe_missing(missing))
}

/// Creates an async runtime for the tasks of the connection to the node. They run apart from the thread that reads the
/// snapshot and writes the output.
pub fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()
}

/// Takes a consistent snapshot of a running node, and calls `read` with its segments. If a shard's files become
/// unavailable meanwhile, starts again with a new snapshot.
///
/// This function checks the snapshot's consistency itself, because nodes that run the first release do not.
pub fn read_snapshot<T>(
    admin: &AdminArgs,
    globals: &GlobalOptions,
    options: SnapshotOptions,
    mut read: impl FnMut(&Remote, &[Arc<SegmentSet>]) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let (runtime, mut why) = (runtime()?, String::new());
    let (mut attempt, mut shards) = (0, 0);
    while attempt < SNAPSHOT_ATTEMPTS_MAX {
        let remote = open_remote_snapshot(admin, globals, runtime.handle(), options.every_shard, options.limit)?;
        // A split ends the snapshot of its parent. A series of splits must not use up the attempts.
        attempt = if remote.exported().shards.len() > shards { 1 } else { attempt + 1 };
        shards = shards.max(remote.exported().shards.len());
        let outcome = open_segment_sets(&remote, &remote.disk()).and_then(|sets| {
            match causality::check(&sets).context("cannot check the snapshot's consistency")?.first() {
                Some(mismatch) => Ok(Err(mismatch.to_string())),
                None => read(&remote, &sets).map(Ok),
            }
        });
        match outcome {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(mismatch)) => why = mismatch,
            Err(failure) if remote.has_lost_shard() && options.can_restart && attempt < SNAPSHOT_ATTEMPTS_MAX => {
                eprintln!("skein: {}; taking a new snapshot", fanout::text::escape_output(&failure.into_message()));
            }
            Err(failure) => return Err(failure),
        }
    }
    Err(anyhow!(
        "the node produced no consistent snapshot in {SNAPSHOT_ATTEMPTS_MAX} attempts ({why}); upgrade it, or try again under \
         less load"
    )
    .into())
}

fn open_remote_snapshot(
    admin: &AdminArgs,
    globals: &GlobalOptions,
    runtime: &tokio::runtime::Handle,
    every_shard: bool,
    limit: Duration,
) -> Result<Arc<Remote>, Failure> {
    // Taking a snapshot waits until each shard has written a segment file (with a `Seal` command). The timeout must
    // allow for a busy disk. It need not allow for transfer time, because the responses are small.
    let options =
        gateway::client::Options { request_timeout: Duration::from_secs(60), ..connect_options(globals, None)? };
    let (connection, _) = runtime.block_on(connect_with(admin, globals, options))?;
    Ok(Remote::open(connection, runtime, every_shard, limit)?)
}

/// Opens the segments of every shard in the snapshot.
fn open_segment_sets(remote: &Remote, disk: &Arc<dyn Disk>) -> Result<Vec<Arc<SegmentSet>>, Failure> {
    let cache = Arc::new(BlockCache::new(BLOCK_CACHE_BYTES));
    let open = |at: &gateway::client::ExportShard| Ok(Arc::new(SegmentSet::open(disk, at.shard, &cache)?));
    remote.exported().shards.iter().map(open).collect()
}

fn write_jsonl_file(path: &Path, sets: &[Arc<SegmentSet>], selection: &ExportScope) -> Result<ExportTotals, Failure> {
    let records: u64 = sets.iter().flat_map(|set| set.manifest().segments()).map(|info| info.counts.records).sum();
    let progress = Progress::begin("exported", records);
    let mut step = || progress.add(1);
    if path == Path::new("-") {
        return Ok(jsonl::write(sets, selection, &mut BufWriter::new(io::stdout().lock()), &mut step)?);
    }
    let draft = temporary_path(path)?;
    let file = private::create(&draft).with_context(|| format!("cannot write {}", draft.display()))?;
    let mut out = BufWriter::with_capacity(1 << 20, file);
    let written = jsonl::write(sets, selection, &mut out, &mut step).and_then(|written| {
        out.flush()?;
        out.get_ref().sync_all()?;
        std::fs::rename(&draft, path)?;
        sync_parent_dir(path)?;
        Ok(written)
    });
    if written.is_err() {
        // Remove the partial file, which is useless. Ignore a failure, because the file's name marks it as temporary.
        let _ = std::fs::remove_file(&draft);
    }
    Ok(written.with_context(|| format!("cannot write {}", path.display()))?)
}

/// Returns the temporary path under which `path` is written.
fn temporary_path(path: &Path) -> anyhow::Result<PathBuf> {
    let mut name = path.file_name().ok_or_else(|| anyhow!("{} is not a file name", path.display()))?.to_owned();
    name.push(".tmp");
    Ok(path.with_file_name(name))
}

fn sync_parent_dir(path: &Path) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(dir)?.sync_all()
}

/// Parses a conversation id of 32 hex digits.
fn parse_conversation_id(text: &str) -> Result<ConversationId, String> {
    let id = Some(text).filter(|text| text.len() == 32).and_then(|text| u128::from_str_radix(text, 16).ok());
    let id = id.map(ConversationId).filter(|id| id.name().is_some());
    id.ok_or_else(|| "a conversation id is 32 hex digits, as shown by `skein conversations -o json`".into())
}
