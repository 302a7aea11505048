//! `skein backup restore`: turns a backup into the data directory of a single node, with a new history id.
//!
//! Invariants: the target directory must be empty. Every file is verified before the node identity is written to the
//! directory. If a restore is interrupted, no node can start in the directory, and the next restore clears it. The
//! restored node is the only voter of every shard, whatever Raft membership the backup has, and holds all media that was
//! stored on a node.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, bail};
use clap::Args as ClapArgs;
use gateway::config::{self, Config, Sources};
use gateway::data_dir::{self, Identity, owner_of_this_process};
use gateway::new_data_dir::NewDataDir;
use gateway::node::restore::Share;
use logstore::id::{HistoryId, NodeId, TimeMs};
use sequencer::{Level, sealed_level};
use serde::Serialize;

use super::media::{MissingMedia, RestoredMedia};
use super::share::{self, Restored};
use super::source::{Selection, Source};
use crate::common::exit::Outcome;
use crate::common::output::{Printer, Row, warn_if_exposed};
use crate::data::kept_access;

/// Id of the restored node, which is the only Raft voter of every shard.
const RESTORED_NODE_ID: NodeId = NodeId(1);

/// Arguments of `skein backup restore`.
#[derive(ClapArgs)]
pub struct Args {
    /// Backup directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Data directory to create
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    selection: Selection,
    /// Restore as node 1 of a new cluster, with this configuration file; the other nodes then join it
    #[arg(long, value_name = "FILE")]
    cluster_config: Option<PathBuf>,
    /// Directory for the media files [default: media.directory of --cluster-config, or media in the data directory]
    #[arg(long, value_name = "DIR")]
    media_dir: Option<PathBuf>,
    #[command(flatten)]
    missing: MissingMedia,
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

/// Runs `skein backup restore`.
pub fn run(args: Args, printer: &mut Printer) -> Outcome {
    let source = Source::open(&args.path, &args.selection)?;
    let cluster = args.cluster_config.map(|file| load_cluster_config(file, &args.data_dir, &source)).transpose()?;
    let media_dir =
        args.media_dir.or(cluster.as_ref().map(media_dir_of)).unwrap_or_else(|| args.data_dir.join("media"));
    let (history, laid_out) = create_data_dir(&source, &args.data_dir, &media_dir)?;
    kept_access::report(source.kept);
    if let Some(config) = &cluster {
        convert_restored_node_to_cluster(config)?;
    }
    printer.one(&RestoreSummary {
        data_dir: args.data_dir.display().to_string(),
        save: source.save.save,
        log_time_ms: laid_out.log_time.0,
        history: format!("{:032x}", history.0),
        restored_from: source.save.history.clone(),
        shards: laid_out.digests.len(),
        records: laid_out.records,
        users_erased: source.known.by_user().len(),
        shards_cut_lower: laid_out.cut_lower,
        media_files: laid_out.media.files,
        missing_media_files: laid_out.media.missing,
    })?;
    let lacks = describe_missing_media(laid_out.media, &media_dir);
    args.missing.report(lacks.map(|lacks| format!("the node is restored and can start, but {lacks}")))
}

pub(super) fn media_dir_of(config: &Config) -> PathBuf {
    let configured = &config.media.directory;
    if configured.as_os_str().is_empty() { config.data_dir.join("media") } else { configured.clone() }
}

/// Completes the sentence "the node ..." if the restore has lost files. Warns about those that no backup could have held.
pub(super) fn describe_missing_media(media: RestoredMedia, dir: &Path) -> Option<String> {
    let RestoredMedia { missing, elsewhere, is_damaged, .. } = media;
    let lacks = format!("lacks {missing} media files");
    if is_damaged {
        return Some(format!("{lacks}, because the backup is damaged (see `skein backup status --deep`)"));
    }
    if missing > elsewhere {
        let remedy = format!("unless they are in S3, copy them to {}", dir.join("kept").display());
        return Some(format!("{lacks} that are not in the backup ({remedy})"));
    }
    if elsewhere > 0 {
        eprintln!("skein: warning: {elsewhere} media files are not in the backup: they were in S3, or already gone");
    }
    None
}

/// Loads the configuration of the new cluster's first node, and checks that the backup can be restored as a cluster.
fn load_cluster_config(file: PathBuf, data_dir: &Path, source: &Source) -> anyhow::Result<Config> {
    let level = source.level;
    if level < Level::FIFTH {
        bail!(
            "the backup has format level {level}, at which no node can join a cluster: restore it without \
             --cluster-config, start the node and run `skein cluster upgrade`, then stop it and run `skein cluster \
             init --keep-data`"
        );
    }
    let flags = vec![("data_dir".into(), data_dir.to_str().context("--data-dir is not UTF-8")?.into())];
    let (environment, _) = crate::common::variables::environment();
    Ok(config::load(&Sources { dev: source.save.dev, file: Some(file), environment, flags })?)
}

fn convert_restored_node_to_cluster(config: &Config) -> anyhow::Result<()> {
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    gateway::node::convert_to_cluster(config, &now).context(
        "the backup is restored as a single node; correct the following and run `skein cluster init --keep-data`",
    )?;
    eprintln!("skein: next, start this node, and each other node with --join {}", config.cluster_address());
    Ok(())
}

/// Creates the data directory of a single node. Returns its history id and what was restored.
fn create_data_dir(source: &Source, data_dir: &Path, media_dir: &Path) -> anyhow::Result<(HistoryId, Restored)> {
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let dir = NewDataDir::begin(data_dir, &owner_of_this_process(([127, 0, 0, 1], 0).into(), &now))?;
    warn_if_exposed(data_dir);
    let node = RESTORED_NODE_ID;
    let history = data_dir::new_restored_history(source.save.history_id()?, source.kept, source.is_trial);
    let restored = share::write(source, &Share::whole(history, node, &source.table), data_dir, media_dir)?;
    let (restored_from, level) = (Some(source.save.history_id()?), sealed_level(&logstore::io::read_only(data_dir)));
    dir.finish_as(Identity { node, history, dev: source.save.dev, created: now, restored_from, key: None, level })?;
    Ok((history, restored))
}
