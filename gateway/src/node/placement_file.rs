//! `placement.toml`: the replica count and the zones with which a cluster was founded. Only the founders of a cluster
//! with a replica count have it. They compute from it which shards each of them creates. After a recovery from a
//! lost majority, `voters.toml` says that instead. It is a separate file because older releases refuse unknown keys.
//!
//! Invariants: the files are written before the node's identity file. A file that belongs to another cluster is ignored.

use std::path::Path;

use logstore::id::{HistoryId, NodeId, ShardId};
use sequencer::cluster::FoundingPlacement;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::data_dir::{DataDirError, write_synced};

pub(super) const PLACEMENT_FILE: &str = "placement.toml";
const VOTERS_FILE: &str = "voters.toml";
/// Maximum size of either file, far above what the largest cluster needs.
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredPlacement {
    cluster: String,
    replicas: u8,
    nodes: Vec<StoredZone>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct VotersFile {
    cluster: String,
    shards: Vec<StoredVoters>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredVoters {
    shard: u16,
    voters: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredZone {
    node: u64,
    zone: String,
}

/// Reads the placement with which `cluster` was founded, if the directory has it. `missing` is the number of founders
/// that have yet to join.
pub(super) fn read(dir: &Path, cluster: HistoryId, missing: usize) -> Result<Option<FoundingPlacement>, DataDirError> {
    let path = dir.join(PLACEMENT_FILE);
    let Some(stored) = parse::<StoredPlacement>(&path)? else { return Ok(None) };
    let invalid = |why: String| DataDirError::BadIdentity { path: path.clone(), why };
    if stored.cluster != format!("{:032x}", cluster.0) {
        return Ok(None);
    }
    let zones = stored.nodes.into_iter().map(|one| (NodeId(one.node), one.zone)).collect();
    let mut placement =
        FoundingPlacement::awaiting(stored.replicas, zones, missing).map_err(|why| invalid(why.to_string()))?;
    let chosen = |one: StoredVoters| (ShardId(one.shard), one.voters.into_iter().map(NodeId).collect());
    let voters = parse::<VotersFile>(&dir.join(VOTERS_FILE))?.filter(|file| file.cluster == stored.cluster);
    placement.chosen = voters.into_iter().flat_map(|file| file.shards).map(chosen).collect();
    Ok(Some(placement))
}

/// Durably writes the placement with which `cluster` is founded.
pub(super) fn write(dir: &Path, cluster: HistoryId, placement: &FoundingPlacement) -> std::io::Result<()> {
    let nodes = placement.zones.iter().map(|(node, zone)| StoredZone { node: node.0, zone: zone.clone() }).collect();
    let stored = StoredPlacement { cluster: format!("{:032x}", cluster.0), replicas: placement.replicas, nodes };
    if !placement.chosen.is_empty() {
        write_voters(dir, stored.cluster.clone(), placement)?;
    }
    let body = toml::to_string(&stored).map_err(std::io::Error::other)?;
    let text = format!("# How the cluster was founded. `skein cluster placement` shows it today. Do not edit.\n{body}");
    write_synced(&dir.join(PLACEMENT_FILE), text.as_bytes())
}

fn write_voters(dir: &Path, cluster: String, placement: &FoundingPlacement) -> std::io::Result<()> {
    let numbers = |voters: &[NodeId]| voters.iter().map(|node| node.0).collect();
    let shards =
        placement.chosen.iter().map(|(shard, voters)| StoredVoters { shard: shard.0, voters: numbers(voters) });
    let body = toml::to_string(&VotersFile { cluster, shards: shards.collect() }).map_err(std::io::Error::other)?;
    write_synced(&dir.join(VOTERS_FILE), format!("# The first voters of each shard. Do not edit.\n{body}").as_bytes())
}

fn parse<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DataDirError> {
    let text = match skein_input::read_file(path, FILE_BYTES_MAX) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        text => text.map_err(super::data_dir::io("read", path))?,
    };
    toml::from_str(&text)
        .map(Some)
        .map_err(|error| DataDirError::BadIdentity { path: path.into(), why: error.message().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placement_is_read_back_only_for_its_own_cluster_and_only_if_it_is_possible() {
        let (dir, cluster) = (tempfile::tempdir().unwrap(), HistoryId(u128::MAX));
        assert_eq!(read(dir.path(), cluster, 0).unwrap(), None);
        let zones = vec![(NodeId(1), "a \"quoted\" zone".to_owned()), (NodeId(2), String::new())];
        let placement = FoundingPlacement::awaiting(3, zones, 1).unwrap();
        write(dir.path(), cluster, &placement).unwrap();
        assert_eq!(read(dir.path(), cluster, 1).unwrap(), Some(placement));
        assert_eq!(read(dir.path(), HistoryId(7), 1).unwrap(), None);
        let refused = read(dir.path(), cluster, 0).unwrap_err().to_string();
        assert!(refused.contains(PLACEMENT_FILE) && refused.contains("at least 3 nodes"), "{refused}");
    }
}
