//! Makes one stopped survivor the only node of a new cluster. Shards that it lacks, or of which it has an older
//! replica, are copied from other survivors' data directories.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use logstore::id::{HistoryId, NodeId};
use logstore::io::Disk;
use sequencer::ClusterNode;
use sequencer::restore::access::KeptAccess;
use sequencer::restore::survivor::{self, SurvivorReport};

use super::directory::{
    RECOVERY_FILE, RecoveryFile, replace_journal, require_cluster_node, require_no_unfinished_recovery,
};
use super::peers::{is_listening, known_nodes};
use crate::config::Config;
use crate::node::bootstrap::own_address;
use crate::node::checks::check;
use crate::node::cluster_file::ClusterFile;
use crate::node::data_dir::{
    DataDir, HeldDataDir, Identity, io, is_trial, new_restored_history, owner_of_this_process,
};
use crate::node::error::{StartError, from_sequencer};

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

impl Survivor {
    /// Opens the configured data directory for reading. Changes nothing.
    pub fn open(config: &Config) -> Result<Survivor, StartError> {
        check(config)?;
        own_address(config)?;
        let held = HeldDataDir::hold(&config.data_dir)?;
        require_cluster_node(config, held.identity())?;
        if let Some(file @ RecoveryFile::InPlace { .. }) = RecoveryFile::read(&config.data_dir)? {
            return Err(file.unfinished(&config.data_dir));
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
        let nodes = known_nodes(dir, identity.history)?;
        Ok(nodes.into_iter().filter(|one| one.node != identity.node && is_listening(&one.address)).collect())
    }

    /// Simulates the recovery in memory without changing any file. Reports where the logs end and what would be
    /// repaired. Reads from disk.
    pub fn inspect(&self) -> Result<SurvivorReport, StartError> {
        let dir = &self.config.data_dir;
        survivor::inspect_node(self.identity().node, &logstore::io::read_only(dir), &disks_of(&self.others)).map_err(
            |error| {
                let what = format!("cannot recover from {}: {error}", dir.display());
                StartError::new(what, "nothing was changed")
            },
        )
    }

    /// Makes this node the only node of a new cluster, with the same node id. Any data that only the lost nodes had is
    /// lost. Call [`Survivor::inspect`] first, because a failed recovery leaves a directory in which no node can start.
    /// An interrupted recovery ignores `kept`.
    pub fn recover(self, kept: KeptAccess, now: &str) -> Result<ClusterFile, StartError> {
        let Survivor { config, held, others } = self;
        let old = held.identity().clone();
        drop(held);
        let lock = DataDir::lock(&config.data_dir, &owner_of_this_process(config.listen, now))?;
        let dir = lock.path();
        if lock.known_identity()?.as_ref() != Some(&old) {
            return Err(StartError::new(format!("another process has changed {}", dir.display()), "try again"));
        }
        let (history, key, other_dirs) = load_or_create_recovery_file(dir, &others, old.history, kept)?;
        // The identity is written last: if it is already the new one, every shard has been copied.
        let needed = other_dirs.iter().filter(|_| old.history != history);
        let others = needed.map(|dir| OtherSurvivor::open(dir, old.history)).collect::<Result<Vec<_>, _>>()?;
        let (disk, failed) = (logstore::io::real(dir), |error| from_sequencer(error, dir));
        let mut recovered = survivor::recover_with(&disk, &disks_of(&others), history, old.node).map_err(failed)?;
        survivor::reconcile_names(&disk, &mut recovered, fanout::service::name_keys).map_err(failed)?;
        replace_journal(&config, old.node, &recovered.planted)?;
        let table = sequencer::restore::sealed_table(&disk).ok_or_else(|| failed(sequencer::Error::NothingSound))?;
        let own = ClusterNode { node: old.node, address: own_address(&config)?, key };
        let file = ClusterFile { cluster: history, shards: table.founders(), nodes: vec![own] };
        file.write_table(dir, &table)?;
        file.write(dir)?;
        let restored_from = if old.history == history { old.restored_from } else { Some(old.history) };
        lock.write_identity(&Identity { history, key: Some(key), restored_from, ..old })?;
        RecoveryFile::remove(dir)?;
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

/// Returns the new cluster's history id, this node's key in it, and the directories of the other survivors. All are fixed
/// on first use.
fn load_or_create_recovery_file(
    dir: &Path,
    others: &[OtherSurvivor],
    former: HistoryId,
    kept: KeptAccess,
) -> Result<(HistoryId, u128, Vec<PathBuf>), StartError> {
    if RecoveryFile::read(dir)?.is_none() {
        let hex = |number: u128| format!("{number:032x}");
        let with = others.iter().map(|other| other.dir.clone()).collect();
        let history = hex(new_restored_history(former, kept, is_trial(former)).0);
        RecoveryFile::OneNode { history, key: hex(rand::random()), with }.write(dir)?;
    }
    let Some(RecoveryFile::OneNode { history, key, with }) = RecoveryFile::read(dir)? else {
        return Err(RecoveryFile::invalid(dir));
    };
    let number = |text: &str| u128::from_str_radix(text, 16).map_err(|_| RecoveryFile::invalid(dir));
    Ok((HistoryId(number(&history)?), number(&key)?, with))
}
