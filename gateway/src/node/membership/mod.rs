//! This node's side of membership changes in a running cluster. The rules that decide those changes are in
//! [`sequencer::cluster`].
//!
//! | File | Contents |
//! |---|---|
//! | `convert` | turns a standalone node into a cluster of one |
//! | `opening` | opens a cluster node's shards |
//! | `peers_file` | the cached list of peers |
//! | `rejoin` | gets new replicas for a node that has lost its journal |
//! | `service` | moves clients off a drained node; updates the cluster metadata when the members change |
//! | `removal` | deletes a removed node's replicas |

mod convert;
mod opening;
mod peers_file;
mod rejoin;
mod removal;
mod service;

use std::io::ErrorKind;
use std::path::Path;

use logstore::id::NodeId;
use sequencer::cluster::PLACED_NODES_MAX;
use sequencer::{Admission, ClusterNode, Level};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use convert::convert_to_cluster;
pub(super) use peers_file::CachedPeers;
pub use removal::is_removed_directory;
pub(super) use removal::refuse_removed_directory;
pub(super) use service::{announce_to_gateways, follow_cluster_map};

use super::cluster_file::{ClusterFile, NODES_MAX};
use super::data_dir::{io, write_synced};
use super::error::StartError;

/// The directories that hold a node's replicas.
const REPLICA_DIRS: [&str; 4] = ["journal", "segments", "store", "search"];
/// Maximum size of the files that this module stores. The largest of them lists a few thousand node ids.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// What a cluster node needs in order to open its shards.
pub(super) struct ClusterMemberSetup {
    pub(super) file: ClusterFile,
    /// The generation (part of the replica id) of the replicas to create, if this process has just been admitted to the
    /// cluster. It is never read from a file, because a replica id must never be reused for a second log.
    pub(super) joined: Option<u32>,
}

impl ClusterMemberSetup {
    /// Creates the `ClusterMemberSetup` for a node that already has its replicas, or that is one of its cluster's initial nodes.
    pub(super) fn of(file: ClusterFile) -> ClusterMemberSetup {
        ClusterMemberSetup { file, joined: None }
    }

    /// Caches the peers listed in the cluster's response to this node's join request. The caller then writes
    /// `cluster.toml` and `node.toml`.
    pub(super) fn admitted(dir: &Path, admission: &Admission) -> Result<ClusterMemberSetup, StartError> {
        let cached = CachedPeers { list: admission.peers.clone(), has_joined: true };
        cached.write(dir, admission.cluster).map_err(io("write", &dir.join(peers_file::PEERS_FILE)))?;
        super::splits_file::write(dir, admission.cluster, &admission.splits)?;
        let nodes = nodes_for_cluster_file(cached.list.nodes, admission.node, admission.level);
        let file = ClusterFile { cluster: admission.cluster, shards: admission.shards, nodes };
        Ok(ClusterMemberSetup { file, joined: Some(admission.generation) })
    }
}

/// Truncates `nodes` to as many as `cluster.toml` can list at format `level`, but keeps the node `own`. While a node is
/// being replaced, the cluster may have one more.
fn nodes_for_cluster_file(mut nodes: Vec<ClusterNode>, own: NodeId, level: Level) -> Vec<ClusterNode> {
    nodes.sort_by_key(|one| one.node != own);
    nodes.truncate(if level < Level::SIXTH { NODES_MAX } else { PLACED_NODES_MAX });
    nodes.sort_by_key(|one| one.node);
    nodes
}

/// Reads a TOML file. Returns `None` if it does not exist.
fn read_toml<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, StartError> {
    let text = match skein_input::read_file(path, FILE_BYTES_MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(io("read", path))?,
    };
    let invalid = |error: toml::de::Error| {
        StartError::new(format!("cannot parse {}: {}", path.display(), error.message()), "remove that file")
    };
    toml::from_str(&text).map(Some).map_err(invalid)
}

/// Writes a TOML file durably, with `comment` as its first line.
fn write_toml(path: &Path, comment: &str, contents: &impl Serialize) -> std::io::Result<()> {
    let body = toml::to_string(contents).map_err(std::io::Error::other)?;
    write_synced(path, format!("# {comment}\n{body}").as_bytes())
}

/// A 128-bit number that is stored as 32 hexadecimal digits, because TOML integers have 64 bits.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, serde::Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Hex(u128);

impl TryFrom<String> for Hex {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Hex, Self::Error> {
        u128::from_str_radix(&text, 16).map(Hex)
    }
}

impl From<Hex> for String {
    fn from(number: Hex) -> String {
        format!("{:032x}", number.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn below_level_6_the_cluster_file_lists_no_more_nodes_than_older_builds_accept() {
        let listed = |level| {
            let nodes = (1..=10).map(|id| ClusterNode { node: NodeId(id), address: String::new(), key: 0 }).collect();
            nodes_for_cluster_file(nodes, NodeId(10), level).iter().map(|one| one.node.0).collect::<Vec<_>>()
        };
        assert_eq!(listed(Level::FIFTH), [1, 2, 3, 4, 5, 6, 7, 8, 10]);
        assert_eq!(listed(Level::SIXTH).len(), 10);
    }
}
