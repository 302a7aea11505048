//! `skein backup restore`: turns a backup into a new node's data directory, with a new history id.
//!
//! ```text
//! choose --> open, verified --> bodies of erased messages left out --> laid out --> journal --> identity
//!                               (to a moment: entries replayed, then bodies left out)
//! ```
//!
//! Invariants: the target directory must be empty. Every file is verified before the node identity is written to the
//! directory. If a restore is interrupted, no node can start in the directory, and the next restore clears it. A
//! message is not restored if any backup in the backup directory records it as erased. At first start, every shard
//! switches to the new history id, and every outbox of cross-shard messages gets a new incarnation number. The result
//! is a single node, however many voting replicas the backed-up shards had.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;
use clap::Args as ClapArgs;
use gateway::data_dir::owner_of_this_process;
use gateway::new_data_dir::NewDataDir;
use logstore::id::{NodeId, TimeMs};
use logstore::io::{Disk, private};
use logstore::segment::BlockCache;
use logstore::{Manifest, SegmentSet};
use sequencer::causality;
use sequencer::erased_again::{self, Erased};
use sequencer::founding::{self, Planted};
use serde::Serialize;

use super::erased::KnownErasures;
use super::restore_point::{self, RestorePoint};
use super::store::{Save, Store, sync_dir};
use crate::common::exit::Outcome;
use crate::common::output::{Printer, Row, warn_if_exposed};
use crate::common::progress::Progress;
use crate::data::import::create_journal;

/// Id of the restored node, which is the only Raft voter of every shard.
const RESTORED_NODE_ID: NodeId = NodeId(1);

/// Arguments of `skein backup restore`.
#[derive(ClapArgs)]
pub struct Args {
    /// Backup directory
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Data directory to create
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Number of the backup to restore [default: the newest]
    #[arg(long, value_name = "N", conflicts_with = "at")]
    save: Option<u64>,
    /// Restore everything up to this log time, and nothing later; UTC unless it has an offset
    #[arg(long, value_name = "TIME", value_parser = crate::common::args::time)]
    at: Option<SystemTime>,
}

/// Summary of a restore.
#[derive(Serialize)]
struct RestoreSummary {
    data_dir: String,
    /// Number of the restored backup or, for a point-in-time restore, of the base backup.
    save: u64,
    /// Timestamp of the last restored log entry.
    log_time_ms: u64,
    history: String,
    restored_from: String,
    shards: usize,
    records: u64,
    /// Number of users whose messages were erased, according to any of the backups. The erased messages are not
    /// restored.
    users_erased: usize,
    /// Number of shards that were restored to a point before the requested time. This happens if clocks were set back,
    /// so that no later restore point is causally consistent across the shards.
    shards_cut_lower: usize,
}

impl Row for RestoreSummary {
    const COLUMNS: &'static [&'static str] = &[
        "data dir",
        "save",
        "restored to",
        "history",
        "restored from",
        "shards",
        "records",
        "users erased",
        "shards stopped early",
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.data_dir.clone(),
            self.save.to_string(),
            crate::common::time::log_time(TimeMs(self.log_time_ms)),
            self.history.clone(),
            self.restored_from.clone(),
            self.shards.to_string(),
            self.records.to_string(),
            self.users_erased.to_string(),
            self.shards_cut_lower.to_string(),
        ]
    }
}

/// The shards restored so far.
#[derive(Default)]
pub(super) struct RestoredShards {
    pub(super) planted: Vec<Planted>,
    pub(super) log_time: TimeMs,
    pub(super) records: u64,
    pub(super) cut_lower: usize,
}

/// The data directory being created.
pub(super) struct Destination<'a> {
    /// The directory as a `Disk`.
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) path: &'a Path,
}

/// Runs `skein backup restore`.
pub fn run(args: Args, printer: &mut Printer) -> Outcome {
    let at = args.at.map(|at| at.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64));
    let store = Store::at(&args.path);
    let moment = at.map(|at| RestorePoint::find_verified_restore_point(&store, TimeMs(at))).transpose()?;
    let save = match &moment {
        Some(moment) => moment.base_backup().clone(),
        None => super::choose(&store, args.save)?,
    };
    let sets = store.sets(&save)?;
    let known = KnownErasures::of(&store)?;
    let (history, laid_out) = create_data_dir(&save, &args.data_dir, |place| match &moment {
        Some(moment) => restore_point::restore_shards(&store, moment, &sets, &known, place),
        None => restore_shards(&store, &save, &sets, &known, place),
    })?;
    printer.one(&RestoreSummary {
        data_dir: args.data_dir.display().to_string(),
        save: save.save,
        log_time_ms: laid_out.log_time.0,
        history,
        restored_from: save.history.clone(),
        shards: sets.len(),
        records: laid_out.records,
        users_erased: known.by_user().len(),
        shards_cut_lower: laid_out.cut_lower,
    })
}

/// Creates a data directory, which `restore_shards` fills. Returns its history id and what was restored.
fn create_data_dir(
    save: &Save,
    data_dir: &Path,
    restore_shards: impl FnOnce(&Destination<'_>) -> anyhow::Result<RestoredShards>,
) -> anyhow::Result<(String, RestoredShards)> {
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let owner = owner_of_this_process(([127, 0, 0, 1], 0).into(), &now);
    let dir = NewDataDir::begin(data_dir, &owner)?;
    warn_if_exposed(data_dir);
    let disk = logstore::io::real(dir.path());
    let mut laid_out = restore_shards(&Destination { disk: &disk, path: dir.path() })?;
    repair_inconsistent_snapshot(&disk, &mut laid_out.planted)?;
    sync_dir(&dir.path().join("segments"))?;
    create_journal(&disk, RESTORED_NODE_ID, &laid_out.planted)?;
    let identity = dir.finish(save.dev, &now, Some(save.history_id()?))?;
    Ok((format!("{:032x}", identity.history.0), laid_out))
}

/// Repairs shards that do not form a causally consistent snapshot, and prints a warning. Cluster backups made by the
/// first release may have this problem. Without the repair, the shards would refuse or drop each other's cross-shard
/// messages from now on.
fn repair_inconsistent_snapshot(disk: &Arc<dyn Disk>, planted: &mut [Planted]) -> anyhow::Result<()> {
    let cache = Arc::new(BlockCache::new(1 << 20));
    let open = |one: &Planted| SegmentSet::open(disk, one.shard, &cache).map(Arc::new);
    let mismatches = causality::check(&planted.iter().map(open).collect::<Result<Vec<_>, _>>()?)?;
    let Some(first) = mismatches.first() else { return Ok(()) };
    for repaired in causality::repair(disk, &mismatches)? {
        planted.iter_mut().filter(|one| one.shard == repaired.shard).for_each(|one| *one = repaired);
    }
    let updates: u64 = mismatches.iter().map(|one| one.applied.abs_diff(one.expected.last)).sum();
    eprintln!(
        "skein: warning: this backup is not a consistent snapshot (for example, {first}). The node will serve, but up \
         to {updates} registrations, friend requests, blocks or invitations of that moment may be half done; another \
         backup may not have this problem"
    );
    Ok(())
}

/// Restores the shards of a backup, leaving out erased messages.
fn restore_shards(
    store: &Store,
    save: &Save,
    sets: &[Arc<SegmentSet>],
    known: &KnownErasures,
    place: &Destination<'_>,
) -> anyhow::Result<RestoredShards> {
    let of = save.history_id()?;
    let progress = start_segment_progress(sets);
    let mut laid_out = RestoredShards { log_time: TimeMs(save.log_time_ms()), ..RestoredShards::default() };
    for set in sets {
        let manifest = copy_segments(set, &known.of_shard(of, set)?, store.root(), place, &progress)?;
        laid_out.add_shard(&manifest, place)?;
    }
    Ok(laid_out)
}

/// Starts a progress bar whose total is the size of all segments in `sets`.
pub(super) fn start_segment_progress(sets: &[Arc<SegmentSet>]) -> Progress {
    let bytes = sets.iter().flat_map(|set| set.manifest().segments()).map(|info| info.file_bytes).sum();
    Progress::begin("restored", bytes)
}

impl RestoredShards {
    /// Adds a shard to the list of restored shards, stores its manifest, and verifies every segment that the manifest
    /// lists.
    pub(super) fn add_shard(&mut self, manifest: &Manifest, place: &Destination<'_>) -> anyhow::Result<()> {
        let shard = manifest.shard();
        let checkpoint = manifest.checkpoint().with_context(|| format!("the backup has no data for shard {shard}"))?;
        self.planted.push(Planted { shard, sealed: checkpoint.seal });
        self.records += manifest.segments().iter().map(|info| info.counts.records).sum::<u64>();
        founding::with_only_voter(manifest, RESTORED_NODE_ID)?.store(&**place.disk)?;
        Ok(SegmentSet::open(place.disk, shard, &Arc::new(BlockCache::new(1 << 20)))?.verify()?)
    }
}

/// Copies a shard's segments, rewriting those with erased messages. Returns the resulting manifest.
pub(super) fn copy_segments(
    set: &SegmentSet,
    erased: &Erased,
    from: &Path,
    place: &Destination<'_>,
    progress: &Progress,
) -> anyhow::Result<Manifest> {
    let rewritten = if erased.is_empty() { Vec::new() } else { erased_again::rewrite(place.disk, set, erased)? };
    for info in set.manifest().segments() {
        if !rewritten.iter().any(|new| new.span.first == info.span.first) {
            copy_file(&from.join(info.path()), &place.path.join(info.path()))?;
        }
        progress.add(info.file_bytes);
    }
    // The manifest records which segments the state store (a B-tree cache of their state) already includes. The
    // restored directory has no state store yet, so reset that to none.
    let mut manifest = set.manifest().absorbed(logstore::id::SegmentOrdinal(0))?;
    for info in rewritten {
        manifest = manifest.merged(info)?;
    }
    Ok(manifest)
}

fn copy_file(from: &Path, to: &Path) -> anyhow::Result<()> {
    let dir = to.parent().context("the segment's path has no parent directory")?;
    private::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    // Avoid `fs::copy`, which would also copy the permissions of the backup's file.
    let mut source = File::open(from).with_context(|| format!("cannot read {}", from.display()))?;
    let copied = private::create(to).and_then(|mut copy| {
        std::io::copy(&mut source, &mut copy)?;
        copy.sync_all()
    });
    copied.with_context(|| format!("cannot write {}", to.display()))
}
