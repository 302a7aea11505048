//! `cluster.toml` lists the cluster's nodes at the time when this node joined. Later changes are stored in
//! `peers.toml`.
//!
//! Invariant: this file is written before the node's identity file, so a crash can never cause a cluster member to
//! start as a standalone node.

use super::data_dir::{DataDir, DataDirError, Identity, io, new_history, owner_of_this_process, write_synced};
use super::placement_file::{self, PLACEMENT_FILE};
use super::splits_file;
use crate::config::Config;
use std::path::Path;

use logstore::id::{HistoryId, NodeId};
use sequencer::cluster::{FoundingPlacement, PLACED_NODES_MAX};
use sequencer::{ClusterNode, Level, Peering, ShardTable};
use serde::{Deserialize, Serialize};

/// Maximum size of `cluster.toml`, far above what the largest cluster needs.
const FILE_BYTES_MAX: u64 = 16 << 20;

const CLUSTER_FILE: &str = "cluster.toml";
const FORMAT: u32 = 1;
/// Maximum number of nodes in a cluster in which every node holds every shard.
pub const NODES_MAX: usize = 9;

/// A cluster's nodes and bootstrap parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterFile {
    /// The cluster's unique id, called its history id because a restore changes it. Nodes compare this id to check that
    /// they belong to the same cluster.
    pub cluster: HistoryId,
    /// Number of shards before any split.
    pub shards: u16,
    /// The cluster's nodes.
    pub nodes: Vec<ClusterNode>,
}

/// The cluster parameters that exist only during bootstrap.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bootstrap {
    /// The initial number of nodes.
    pub(crate) wanted: u16,
    /// The highest data format version ("level") that all nodes admitted so far support.
    pub(crate) level: Level,
}

/// The on-disk form of `cluster.toml`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredCluster {
    format: u32,
    cluster: String,
    shards: u16,
    /// The number of nodes that the new cluster is to start with. Set only while the cluster is being bootstrapped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wanted: Option<u16>,
    /// The storage format level that the new cluster starts at. Present only during bootstrap, and only if it is above
    /// 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    level: Option<u16>,
    nodes: Vec<StoredNode>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredNode {
    node: u64,
    address: String,
    key: String,
}

impl ClusterFile {
    /// Describes a new cluster with nodes at these addresses, numbered from 1. As in the configuration, 0 `shards`
    /// stands for the default.
    pub fn plan(shards: u16, addresses: &[String]) -> ClusterFile {
        let shards = Config { shards, ..Config::default() }.shards_for_new_cluster(addresses.len() as u16);
        let node = |(number, address): (u64, &String)| ClusterNode {
            node: NodeId(number),
            address: address.clone(),
            key: rand::random(),
        };
        let nodes = (1..).zip(addresses).map(node).collect();
        ClusterFile { cluster: new_history(), shards, nodes }
    }

    /// Initializes a data directory for one of this cluster's nodes, at the newest format level. A directory that
    /// already belongs to that node is left unchanged.
    pub fn found(&self, dir: &Path, node: NodeId, dev: bool, now: &str) -> Result<(), DataDirError> {
        self.init_node_at_level(dir, node, Level::NEWEST, dev, now)
    }

    /// Like [`ClusterFile::found`], but with the given data format version (`level`), so that an older release can also
    /// run the node.
    pub fn init_node_at_level(
        &self,
        dir: &Path,
        node: NodeId,
        level: Level,
        dev: bool,
        now: &str,
    ) -> Result<(), DataDirError> {
        let held = DataDir::lock(dir, &owner_of_this_process(([127, 0, 0, 1], 0).into(), now))?;
        self.init_locked_directory(&held, node, level, dev, now)
    }

    /// Like [`ClusterFile::found`], for a cluster in which each shard lives on only some of the nodes. The node must be
    /// started with the zone that `placement` gives it.
    pub fn found_placed(
        &self,
        dir: &Path,
        node: NodeId,
        placement: &FoundingPlacement,
        dev: bool,
        now: &str,
    ) -> Result<(), DataDirError> {
        let held = DataDir::lock(dir, &owner_of_this_process(([127, 0, 0, 1], 0).into(), now))?;
        if held.known_identity()?.is_none() {
            self.write_placement(dir, placement)?;
        }
        self.init_locked_directory(&held, node, Level::NEWEST, dev, now)
    }

    /// The placement with which this cluster was founded. `None` if it had no replica count, or if `dir` does not belong
    /// to one of its founders.
    pub fn founding_placement(&self, dir: &Path) -> Result<Option<FoundingPlacement>, DataDirError> {
        placement_file::read(dir, self.cluster, 0)
    }

    /// The cluster's shards at the time when the node in `dir` founded or joined it.
    #[doc(hidden)]
    pub fn table(&self, dir: &Path) -> Result<ShardTable, DataDirError> {
        splits_file::read(dir, self.cluster, self.shards)
    }

    pub(super) fn write_table(&self, dir: &Path, table: &ShardTable) -> Result<(), DataDirError> {
        splits_file::write(dir, self.cluster, table.splits())
    }

    pub(super) fn write_placement(&self, dir: &Path, placement: &FoundingPlacement) -> Result<(), DataDirError> {
        placement_file::write(dir, self.cluster, placement).map_err(io("write", &dir.join(PLACEMENT_FILE)))
    }

    /// Initializes a node's data directory like [`ClusterFile::init_node_at_level`], except that the caller has already locked
    /// the directory.
    pub(crate) fn init_locked_directory(
        &self,
        held: &DataDir,
        node: NodeId,
        level: Level,
        dev: bool,
        now: &str,
    ) -> Result<(), DataDirError> {
        let dir = held.path();
        let key = self.nodes.iter().find(|one| one.node == node).map(|one| one.key);
        let identity =
            Identity { node, history: self.cluster, dev, created: now.into(), restored_from: None, key, level };
        match held.known_identity()? {
            Some(known) if (known.node, known.history, known.key) == (node, self.cluster, key) => Ok(()),
            Some(_) => Err(invalid_file_error(&dir.join(CLUSTER_FILE), "the directory belongs to another node")),
            None => {
                if self.nodes.len() == 1 {
                    // A cluster's only initial node needs this file in order to start with an empty journal.
                    let path = dir.join(super::bootstrap::FOUNDING_FILE);
                    let text = self.to_toml(Some(Bootstrap { wanted: 1, level }));
                    write_synced(&path, text.as_bytes()).map_err(io("write", &path))?;
                }
                self.write(dir)?;
                held.write_identity(&identity)
            }
        }
    }

    /// Reads `cluster.toml` in a data directory. Returns `None` if the directory does not belong to a cluster node.
    pub fn read(dir: &Path) -> Result<Option<ClusterFile>, DataDirError> {
        Ok(read(&dir.join(CLUSTER_FILE))?.map(|(file, _)| file))
    }

    /// Reads `founding.toml`, which describes a cluster that is being bootstrapped. Also returns the initial number of
    /// nodes.
    pub(crate) fn read_bootstrap_file(path: &Path) -> Result<Option<(ClusterFile, Bootstrap)>, DataDirError> {
        let wanted = |(file, wanted): (ClusterFile, Option<Bootstrap>)| {
            Ok((
                file,
                wanted
                    .ok_or_else(|| invalid_file_error(path, "the initial number of nodes (key `wanted`) is missing"))?,
            ))
        };
        read(path)?.map(wanted).transpose()
    }

    /// Returns the peer configuration for the node with this identity.
    pub fn peering(&self, identity: &Identity) -> Result<Peering, String> {
        let ours = self.nodes.iter().find(|one| one.node == identity.node);
        match ours {
            Some(ours) if Some(ours.key) == identity.key && self.cluster == identity.history => {
                Ok(Peering { cluster: self.cluster, node: identity.node, nodes: self.nodes.clone(), tls: None })
            }
            Some(_) if identity.key.is_none() => {
                Err("`skein cluster init --keep-data` was interrupted and must be run again".into())
            }
            _ => Err(format!("node.toml has node id {}, which is not listed in {CLUSTER_FILE}", identity.node)),
        }
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), DataDirError> {
        let path = dir.join(CLUSTER_FILE);
        write_synced(&path, self.to_toml(None).as_bytes()).map_err(io("write", &path))
    }

    /// Serializes the cluster as `cluster.toml`, or as `founding.toml` if `founding` is given.
    pub(crate) fn to_toml(&self, founding: Option<Bootstrap>) -> String {
        let node = |one: &ClusterNode| StoredNode {
            node: one.node.0,
            address: one.address.clone(),
            key: format!("{:032x}", one.key),
        };
        let written = StoredCluster {
            format: FORMAT,
            cluster: format!("{:032x}", self.cluster.0),
            shards: self.shards,
            wanted: founding.map(|founding| founding.wanted),
            level: founding.filter(|founding| founding.level > Level::FIRST).map(|founding| founding.level.0),
            nodes: self.nodes.iter().map(node).collect(),
        };
        let body = toml::to_string(&written).expect("the cluster file serializes to TOML");
        format!("# The members of the cluster. Every node has the same list. Do not edit.\n{body}")
    }
}

fn read(path: &Path) -> Result<Option<(ClusterFile, Option<Bootstrap>)>, DataDirError> {
    let text = match skein_input::read_file(path, FILE_BYTES_MAX) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        text => text.map_err(io("read", path))?,
    };
    let written: StoredCluster = toml::from_str(&text).map_err(|error| invalid_file_error(path, error.message()))?;
    // A new cluster's format level must be supported by all its initial members, including this node. So cap the level
    // at what this build supports.
    let level = written.level.map_or(Level::FIRST, Level).clamp(Level::FIRST, Level::NEWEST);
    let founding = written.wanted.map(|wanted| Bootstrap { wanted, level });
    written.validate().map(|file| Some((file, founding))).map_err(|why| invalid_file_error(path, &why))
}

impl StoredCluster {
    fn validate(self) -> Result<ClusterFile, String> {
        if self.format != FORMAT {
            return Err(format!("the file has format {}, but this version supports format {FORMAT}", self.format));
        }
        let number =
            |text: &str| u128::from_str_radix(text, 16).map_err(|_| format!("{text:?} is not a hexadecimal number"));
        let node =
            |one: StoredNode| Ok(ClusterNode { node: NodeId(one.node), address: one.address, key: number(&one.key)? });
        let nodes = self.nodes.into_iter().map(node).collect::<Result<Vec<_>, String>>()?;
        let mut numbers: Vec<_> = nodes.iter().map(|one| one.node).collect();
        numbers.sort_unstable();
        numbers.dedup();
        if numbers.len() != nodes.len()
            || !(1..=PLACED_NODES_MAX).contains(&nodes.len())
            || numbers.first() == Some(&NodeId(0))
        {
            return Err(format!("a cluster must have 1 to {PLACED_NODES_MAX} nodes with distinct ids above 0"));
        }
        Ok(ClusterFile { cluster: HistoryId(number(&self.cluster)?), shards: self.shards, nodes })
    }
}

fn invalid_file_error(path: &Path, why: &str) -> DataDirError {
    DataDirError::BadIdentity { path: path.into(), why: why.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str = "2026-11-24T12:00:00Z";

    fn plan() -> ClusterFile {
        ClusterFile::plan(4, &["a:1".to_string(), "b:1".to_string(), "c:1".to_string()])
    }

    #[test]
    fn every_node_of_a_cluster_knows_the_others_and_which_one_it_is() {
        let (plan, dir) = (plan(), tempfile::tempdir().unwrap());
        for node in 1..=3 {
            let dir = dir.path().join(node.to_string());
            for _ in 0..2 {
                plan.found(&dir, NodeId(node), true, NOW).unwrap();
            }
            assert_eq!(ClusterFile::read(&dir).unwrap(), Some(plan.clone()));
            let held = crate::node::data_dir::HeldDataDir::hold(&dir).unwrap();
            let peering = plan.peering(held.identity()).unwrap();
            assert_eq!((peering.node, peering.cluster, peering.nodes.len()), (NodeId(node), plan.cluster, 3));
        }
    }

    #[test]
    fn a_directory_belongs_to_only_one_node() {
        let (plan, dir) = (plan(), tempfile::tempdir().unwrap());
        plan.found(dir.path(), NodeId(1), true, NOW).unwrap();
        assert!(plan.found(dir.path(), NodeId(2), true, NOW).unwrap_err().to_string().contains("another node"));
        let other = self::plan();
        assert!(other.found(dir.path(), NodeId(1), true, NOW).is_err());
        let held = crate::node::data_dir::HeldDataDir::hold(dir.path()).unwrap();
        assert!(other.peering(held.identity()).is_err());
    }

    #[test]
    fn an_invalid_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ClusterFile::read(dir.path()).unwrap(), None);
        plan().found(dir.path(), NodeId(1), true, NOW).unwrap();
        let path = dir.path().join(CLUSTER_FILE);
        let good = std::fs::read_to_string(&path).unwrap();
        for (from, to) in
            [("format = 1", "format = 2"), ("node = 2", "node = 1"), ("node = 2", "node = 0"), ("key", "kay")]
        {
            std::fs::write(&path, good.replacen(from, to, 1)).unwrap();
            assert!(ClusterFile::read(dir.path()).is_err(), "{from} -> {to}");
        }
    }
}
