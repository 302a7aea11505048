//! The last resort after a cluster has lost its majority: makes one stopped survivor the only node of a new cluster.
//! Shards that it lacks, or of which it has an older replica, are copied from other survivors' data directories.
//!
//! ```text
//! recovery.toml --> logs sealed, new history --> old journal and map removed --> new journal, cluster.toml, node.toml
//!       '------------------------------- removed last ---------------------------------------------------------'
//! ```
//!
//! Invariants:
//!
//! - The new cluster has a new history id, so it refuses the old nodes and they refuse it.
//! - No node starts while `recovery.toml` exists. That file fixes the new history id, the key and the other survivors,
//!   so an interrupted recovery continues where it stopped.
//! - The old journal is removed only after all its entries are in segments.

use std::fs::File;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{HistoryId, NodeId, ShardId};
use logstore::io::{Disk, private, volume};
use sequencer::ClusterNode;
use sequencer::restore::survivor::{self, SurvivorReport};
use sequencer::restore::{bootstrap, new_history::NewHistory};
use serde::{Deserialize, Serialize};

use super::bootstrap::own_address;
use super::checks::{check, require_matching_dev_mode};
use super::cluster_file::ClusterFile;
use super::data_dir::{
    DataDir, DataDirError, HeldDataDir, Identity, io, new_history, owner_of_this_process, write_synced,
};
use super::error::{StartError, from_sequencer};
use super::membership::CachedPeers;
use crate::config::Config;

const RECOVERY_FILE: &str = "recovery.toml";
const RECOVERY_FILE_BYTES_MAX: u64 = 64 << 10;
/// Timeout for the connection that tests whether another node still runs.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A stopped node of a cluster that has lost its majority. No node can start in its directory while this value exists.
#[derive(Debug)]
pub struct Survivor {
    config: Config,
    held: HeldDataDir,
    others: Vec<OtherSurvivor>,
}

/// The data directory of another surviving node, which is only read.
#[derive(Debug)]
struct OtherSurvivor {
    /// An absolute path.
    dir: PathBuf,
    held: HeldDataDir,
}

/// The contents of `recovery.toml`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecoveryFile {
    history: String,
    key: String,
    /// The data directories of the other survivors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    with: Vec<PathBuf>,
}

impl Survivor {
    /// Opens the configured data directory for reading. Changes nothing.
    pub fn open(config: &Config) -> Result<Survivor, StartError> {
        check(config)?;
        own_address(config)?;
        let held = HeldDataDir::hold(&config.data_dir)?;
        require_matching_dev_mode(config, held.identity())?;
        if held.identity().key.is_none() {
            let what = format!("{} belongs to a standalone node, which needs no majority", config.data_dir.display());
            return Err(StartError::new(what, "start it with: skein server"));
        }
        Ok(Survivor { config: config.clone(), held, others: Vec::new() })
    }

    /// Adds the data directory of another stopped node of the cluster, or a copy of it. The recovery uses the newest
    /// replica of each shard, and does not change that directory.
    pub fn add_directory(&mut self, dir: &Path) -> Result<(), StartError> {
        let other = OtherSurvivor::open(dir, self.identity().history)?;
        let node = other.held.identity().node;
        if node == self.identity().node || self.others.iter().any(|known| known.held.identity().node == node) {
            let what = format!("{} belongs to node {node}, whose data directory was already given", dir.display());
            return Err(StartError::new(what, "name each surviving node's directory once"));
        }
        self.others.push(other);
        Ok(())
    }

    /// The node's identity in the old cluster.
    pub fn identity(&self) -> &Identity {
        self.held.identity()
    }

    /// Whether a recovery was started but not finished. If so, the only useful action is to call [`Survivor::recover`].
    pub fn is_interrupted(&self) -> bool {
        self.config.data_dir.join(RECOVERY_FILE).exists()
    }

    /// Returns the other nodes whose addresses still accept connections. They may be running.
    pub fn listening_peers(&self) -> Result<Vec<ClusterNode>, StartError> {
        let (dir, identity) = (&self.config.data_dir, self.identity());
        let nodes = match CachedPeers::read(dir, identity.history)? {
            Some(cached) => cached.list.nodes,
            None => ClusterFile::read(dir)?.map(|file| file.nodes).unwrap_or_default(),
        };
        Ok(nodes.into_iter().filter(|one| one.node != identity.node && is_listening(&one.address)).collect())
    }

    /// Simulates the recovery in memory without changing any file. Reports where the logs end and what would be
    /// repaired. Reads from disk.
    pub fn inspect(&self) -> Result<SurvivorReport, StartError> {
        let dir = &self.config.data_dir;
        survivor::inspect_with(&logstore::io::read_only(dir), &disks_of(&self.others)).map_err(|error| {
            let what = format!("cannot recover from {}: {error}", dir.display());
            StartError::new(what, "nothing was changed")
        })
    }

    /// Makes this node the only node of a new cluster, with the same node id. Any data that only the lost nodes had is
    /// lost. Call [`Survivor::inspect`] first, because a failed recovery leaves a directory in which no node can start.
    pub fn recover(self, now: &str) -> Result<ClusterFile, StartError> {
        let Survivor { config, held, others } = self;
        let old = held.identity().clone();
        drop(held);
        let lock = DataDir::lock(&config.data_dir, &owner_of_this_process(config.listen, now))?;
        let dir = lock.path();
        if lock.known_identity()?.as_ref() != Some(&old) {
            return Err(StartError::new(format!("another process has changed {}", dir.display()), "try again"));
        }
        let (history, key, other_dirs) = load_or_create_recovery_file(dir, &others)?;
        // The identity is written last: if it is already the new one, every shard has been copied.
        let needed = other_dirs.iter().filter(|_| old.history != history);
        let others = needed.map(|dir| OtherSurvivor::open(dir, old.history)).collect::<Result<Vec<_>, _>>()?;
        let (disk, failed) = (logstore::io::real(dir), |error| from_sequencer(error, dir));
        let mut recovered = survivor::recover_with(&disk, &disks_of(&others), history, old.node).map_err(failed)?;
        survivor::reconcile_names(&disk, &mut recovered, fanout::service::name_keys).map_err(failed)?;
        remove_old_cluster_state(dir)?;
        create_journal(&config, &old, &recovered)?;
        let own = ClusterNode { node: old.node, address: own_address(&config)?, key };
        let file = ClusterFile { cluster: history, shards: recovered.planted.len() as u16, nodes: vec![own] };
        file.write(dir)?;
        let restored_from = if old.history == history { old.restored_from } else { Some(old.history) };
        lock.write_identity(&Identity { history, key: Some(key), restored_from, ..old })?;
        let marker = dir.join(RECOVERY_FILE);
        std::fs::remove_file(&marker).map_err(io("remove", &marker))?;
        sync_dir(dir)?;
        Ok(file)
    }
}

impl OtherSurvivor {
    /// Locks the directory for reading, and checks that it belongs to the cluster with the id `history`.
    fn open(dir: &Path, history: HistoryId) -> Result<OtherSurvivor, StartError> {
        let held = HeldDataDir::hold(dir)?;
        if held.identity().history != history {
            let what = format!("{} belongs to another cluster", dir.display());
            return Err(StartError::new(what, "name only directories of the cluster that is being recovered"));
        }
        let dir = dir.canonicalize().map_err(io("open", dir))?;
        if dir.to_str().is_none() {
            return Err(StartError::new(format!("the path {} is not UTF-8", dir.display()), "rename the directory"));
        }
        require_no_unfinished_recovery(&dir)?;
        Ok(OtherSurvivor { dir, held })
    }
}

fn disks_of(others: &[OtherSurvivor]) -> Vec<(NodeId, Arc<dyn Disk>)> {
    others.iter().map(|other| (other.held.identity().node, logstore::io::read_only(&other.dir))).collect()
}

fn is_listening(address: &str) -> bool {
    let mut resolved = address.to_socket_addrs().into_iter().flatten();
    resolved.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
}

/// Fails if the data directory's recovery from a lost majority of nodes was interrupted.
pub(super) fn require_no_unfinished_recovery(dir: &Path) -> Result<(), StartError> {
    if !dir.join(RECOVERY_FILE).exists() {
        return Ok(());
    }
    let what = format!("the recovery of {} from a lost majority was interrupted", dir.display());
    Err(StartError::new(what, "run `skein cluster recover` again"))
}

/// Returns the new cluster's history id, this node's key in it, and the directories of the other survivors. All are fixed
/// on first use.
fn load_or_create_recovery_file(
    dir: &Path,
    others: &[OtherSurvivor],
) -> Result<(HistoryId, u128, Vec<PathBuf>), StartError> {
    let path = dir.join(RECOVERY_FILE);
    if !path.exists() {
        let hex = |number: u128| format!("{number:032x}");
        let with = others.iter().map(|other| other.dir.clone()).collect();
        let file = RecoveryFile { history: hex(new_history().0), key: hex(rand::random()), with };
        let body = toml::to_string(&file).expect("the contents of recovery.toml serialize to TOML");
        let text = format!("# `skein cluster recover` has not finished: run it again. Do not edit or remove.\n{body}");
        write_synced(&path, text.as_bytes()).map_err(io("write", &path))?;
    }
    let text = skein_input::read_file(&path, RECOVERY_FILE_BYTES_MAX).map_err(io("read", &path))?;
    let number = |text: &str| u128::from_str_radix(text, 16).ok();
    let file = toml::from_str::<RecoveryFile>(&text).ok();
    let parsed = file.and_then(|file| Some((HistoryId(number(&file.history)?), number(&file.key)?, file.with)));
    let remedy = "recover from a copy of the directory, or restore a backup";
    parsed.ok_or_else(|| StartError::new(format!("cannot parse {}", path.display()), remedy))
}

/// Removes the journal, the cluster map, and the state stores, which may hold erased text.
fn remove_old_cluster_state(dir: &Path) -> Result<(), DataDirError> {
    let (segments, journal) = (dir.join("segments"), dir.join("journal"));
    for path in [journal.clone(), dir.join("store"), segments.join(format!("{:05}", ShardId::META.0))] {
        volume::clear(&path).map_err(io("remove", &path))?;
    }
    private::create_dir_all(&journal).map_err(io("create", &journal))?;
    [segments.as_path(), journal.as_path(), dir].into_iter().try_for_each(sync_dir)
}

fn create_journal(config: &Config, identity: &Identity, shards: &NewHistory) -> Result<(), StartError> {
    let options = logstore::JournalOptions { salt_seed: rand::random(), ..config.journal_options() };
    let created = bootstrap::plant(&logstore::io::real(&config.data_dir), options, identity.node, &shards.planted);
    created.map_err(|error| from_sequencer(error, &config.data_dir))
}

fn sync_dir(dir: &Path) -> Result<(), DataDirError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io("sync", dir))
}
