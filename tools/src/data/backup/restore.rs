//! `skein backup restore`: turns a backup into a new node's data directory, with a new history id.
//!
//! ```text
//! choose --> open, verified --> bodies of erased messages left out --> laid out --> new history --> journal --> identity
//!                               (to a moment: entries replayed, then bodies left out)
//! ```
//!
//! Invariants: the target directory must be empty. Every file is verified before the node identity is written to the
//! directory. If a restore is interrupted, no node can start in the directory, and the next restore clears it. A
//! message is not restored if any backup in the backup directory records it as erased. The restored node is the only
//! voter of every shard, whatever Raft membership the backup has, and holds all media that was stored on a node.

use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use clap::Args as ClapArgs;
use gateway::config::{self, Config, Sources};
use gateway::data_dir::{self, Identity, owner_of_this_process};
use gateway::new_data_dir::NewDataDir;
use logstore::id::{NodeId, ShardId, TimeMs};
use logstore::io::{Disk, private};
use logstore::segment::BlockCache;
use logstore::{Manifest, SegmentSet};
use sequencer::causality::OutboxInboxMismatch;
use sequencer::erased_again::{self, Erased};
use sequencer::restore::new_history;
use sequencer::{Level, sealed_level, sealed_level_of};
use serde::Serialize;

use super::erased::KnownErasures;
use super::media::{self, RestoredMedia};
use super::metadata::Save;
use super::restore_point::{self, RestorePoint};
use super::store::{Store, sync_dir};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{Printer, Row, warn_if_exposed};
use crate::common::progress::Progress;
use crate::data::import::create_journal;

/// Id of the restored node, which is the only Raft voter of every shard.
const RESTORED_NODE_ID: NodeId = NodeId(1);
const COPY_BUFFER_BYTES: usize = 1 << 20;

/// Arguments of `skein backup restore`.
#[derive(ClapArgs)]
pub struct Args {
    /// Backup directory, or s3://BUCKET/PREFIX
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
    /// Restore as node 1 of a new cluster, with this configuration file; the other nodes then join it
    #[arg(long, value_name = "FILE")]
    cluster_config: Option<PathBuf>,
    /// Directory for the media files [default: media.directory of --cluster-config, or media in the data directory]
    #[arg(long, value_name = "DIR")]
    media_dir: Option<PathBuf>,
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
    media_files: u64,
    /// Number of files that were uploaded to a node's directory, and are not restored.
    missing_media_files: u64,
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
        "media files",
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
            self.media_files.to_string(),
        ]
    }
}

/// The shards restored so far.
#[derive(Default)]
pub(super) struct RestoredShards {
    pub(super) shards: Vec<ShardId>,
    pub(super) log_time: TimeMs,
    pub(super) records: u64,
    pub(super) cut_lower: usize,
    media: RestoredMedia,
}

/// The data directory being created.
pub(super) struct RestoreDestination<'a> {
    /// The directory being restored into, accessed through the `Disk` file system interface.
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) path: &'a Path,
}

/// Runs `skein backup restore`.
pub fn run(args: Args, printer: &mut Printer) -> Outcome {
    let at = args.at.map(|at| at.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64));
    let store = Store::open(&args.path)?;
    let moment = at.map(|at| RestorePoint::find_verified_restore_point(&store, TimeMs(at))).transpose()?;
    let save = match &moment {
        Some(moment) => moment.base_backup().clone(),
        None => super::choose(&store, args.save)?,
    };
    let sets = store.sets(&save)?;
    let cluster =
        args.cluster_config.map(|file| load_cluster_config(file, &args.data_dir, &save, &sets)).transpose()?;
    let known = KnownErasures::of(&store)?;
    let configured = cluster.as_ref().map(|config| config.media.directory.clone()).filter(|dir| dir != Path::new(""));
    let media_dir = args.media_dir.or(configured).unwrap_or_else(|| args.data_dir.join("media"));
    let (history, laid_out) = create_data_dir(&save, &args.data_dir, |place| {
        let shards = match &moment {
            Some(moment) => restore_point::restore_shards(&store, moment, &sets, &known, place),
            None => restore_shards(&store, &save, &sets, &known, place),
        }?;
        let media = media::restore(&store, save.save, &shards.open(place)?, &known, &media_dir)?;
        Ok(RestoredShards { media, ..shards })
    })?;
    if let Some(config) = &cluster {
        convert_restored_node_to_cluster(config)?;
    }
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
        media_files: laid_out.media.files,
        missing_media_files: laid_out.media.missing,
    })?;
    report_missing_media(laid_out.media, &media_dir)
}

fn report_missing_media(RestoredMedia { missing, is_damaged, .. }: RestoredMedia, dir: &Path) -> Outcome {
    if is_damaged {
        return Err(Failure::Mismatch(format!(
            "the node is restored and can start, but lacks {missing} media files, because the backup is damaged; see \
             `skein backup status --deep`"
        )));
    }
    if missing > 0 {
        eprintln!(
            "skein: warning: {missing} media files are not in the backup; unless they were moved to S3, copy them to {}",
            dir.join("kept").display()
        );
    }
    Ok(())
}

/// Loads the configuration of the new cluster's first node, and checks that the backup can be restored as a cluster.
fn load_cluster_config(
    file: PathBuf,
    data_dir: &Path,
    save: &Save,
    sets: &[Arc<SegmentSet>],
) -> anyhow::Result<Config> {
    let level = sets.iter().filter_map(|set| sealed_level_of(set)).max().unwrap_or_default();
    if level < Level::FIFTH {
        bail!(
            "the backup has format level {level}, at which no node can join a cluster: restore it without \
             --cluster-config, start the node and run `skein cluster upgrade`, then stop it and run `skein cluster \
             init --keep-data`"
        );
    }
    let flags = vec![("data_dir".into(), data_dir.to_str().context("--data-dir is not UTF-8")?.into())];
    let (environment, _) = crate::common::variables::environment();
    Ok(config::load(&Sources { dev: save.dev, file: Some(file), environment, flags })?)
}

fn convert_restored_node_to_cluster(config: &Config) -> anyhow::Result<()> {
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    gateway::node::convert_to_cluster(config, &now).context(
        "the backup is restored as a single node; correct the following and run `skein cluster init --keep-data`",
    )?;
    eprintln!("skein: next, start this node, and each other node with --join {}", config.cluster_address());
    Ok(())
}

/// Creates a data directory, which `restore_shards` fills. Returns its history id and what was restored.
fn create_data_dir(
    save: &Save,
    data_dir: &Path,
    restore_shards: impl FnOnce(&RestoreDestination<'_>) -> anyhow::Result<RestoredShards>,
) -> anyhow::Result<(String, RestoredShards)> {
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let owner = owner_of_this_process(([127, 0, 0, 1], 0).into(), &now);
    let dir = NewDataDir::begin(data_dir, &owner)?;
    warn_if_exposed(data_dir);
    let disk = logstore::io::real(dir.path());
    let laid_out = restore_shards(&RestoreDestination { disk: &disk, path: dir.path() })?;
    let (node, history) = (RESTORED_NODE_ID, data_dir::new_history());
    let begun = new_history::begin(&disk, &laid_out.shards, history, node)?;
    warn_about_inconsistent_snapshot(&begun.mismatches);
    sync_dir(&dir.path().join("segments"))?;
    create_journal(&disk, node, &begun.planted)?;
    let (restored_from, level) = (Some(save.history_id()?), sealed_level(&disk));
    dir.finish_as(Identity { node, history, dev: save.dev, created: now, restored_from, key: None, level })?;
    Ok((format!("{:032x}", history.0), laid_out))
}

/// Prints a warning if the shards did not form a causally consistent snapshot, and were repaired. Cluster backups made
/// by the first release may have this problem.
fn warn_about_inconsistent_snapshot(mismatches: &[OutboxInboxMismatch]) {
    let Some(first) = mismatches.first() else { return };
    let updates: u64 = mismatches.iter().map(|one| one.applied.abs_diff(one.expected.last)).sum();
    eprintln!(
        "skein: warning: this backup is not a consistent snapshot (for example, {first}). The node will serve, but up \
         to {updates} registrations, friend requests, blocks or invitations of that moment may be half done; another \
         backup may not have this problem"
    );
}

/// Restores the shards of a backup, leaving out erased messages.
fn restore_shards(
    store: &Store,
    save: &Save,
    sets: &[Arc<SegmentSet>],
    known: &KnownErasures,
    place: &RestoreDestination<'_>,
) -> anyhow::Result<RestoredShards> {
    let of = save.history_id()?;
    let progress = start_segment_progress(sets);
    let mut laid_out = RestoredShards { log_time: TimeMs(save.log_time_ms()), ..RestoredShards::default() };
    for set in sets {
        let manifest = copy_segments(set, &known.erasures_for_shard(of, set)?, store, place, &progress)?;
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
    fn open(&self, place: &RestoreDestination<'_>) -> anyhow::Result<Vec<Arc<SegmentSet>>> {
        let cache = Arc::new(BlockCache::new(1 << 20));
        self.shards.iter().map(|shard| Ok(Arc::new(SegmentSet::open(place.disk, *shard, &cache)?))).collect()
    }

    /// Adds a shard to the list of restored shards, stores its manifest, and verifies every segment that the manifest
    /// lists.
    pub(super) fn add_shard(&mut self, manifest: &Manifest, place: &RestoreDestination<'_>) -> anyhow::Result<()> {
        let shard = manifest.shard();
        if manifest.checkpoint().is_none() {
            bail!("the backup has no data for shard {shard}");
        }
        self.shards.push(shard);
        self.records += manifest.segments().iter().map(|info| info.counts.records).sum::<u64>();
        manifest.store(&**place.disk)?;
        Ok(SegmentSet::open(place.disk, shard, &Arc::new(BlockCache::new(1 << 20)))?.verify()?)
    }
}

/// Copies a shard's segments, rewriting those with erased messages. Returns the resulting manifest.
pub(super) fn copy_segments(
    set: &SegmentSet,
    erased: &Erased,
    store: &Store,
    place: &RestoreDestination<'_>,
    progress: &Progress,
) -> anyhow::Result<Manifest> {
    let rewritten = if erased.is_empty() { Vec::new() } else { erased_again::rewrite(place.disk, set, erased)? };
    for info in set.manifest().segments() {
        if !rewritten.iter().any(|new| new.span.first == info.span.first) {
            copy_file(store, &info.path(), &place.path.join(info.path()))?;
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

fn copy_file(store: &Store, from: &str, to: &Path) -> anyhow::Result<()> {
    let dir = to.parent().context("the segment's path has no parent directory")?;
    private::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let source = store.read(from).with_context(|| format!("cannot read {store}/{from}"))?;
    let copied = private::create(to).and_then(|mut copy| {
        std::io::copy(&mut BufReader::with_capacity(COPY_BUFFER_BYTES, source), &mut copy)?;
        copy.sync_all()
    });
    copied.with_context(|| format!("cannot copy {store}/{from} to {}", to.display()))
}
