//! The plan of a recovery: the nodes of the new cluster, and the source and the voters of each shard.
//!
//! Invariants: a shard's source is one of its voters. Its surviving voters stay, as far as the replica count and the
//! zones allow it.

use std::collections::BTreeMap;

use logstore::id::{HistoryId, NodeId, ShardId, TimeMs};

use crate::cluster::FoundingPlacement;
use crate::codec::layout;
use crate::restore::survivor::step::{failure, list_items};
use crate::restore::survivor::survey::{Remains, Source};
use crate::{Result, ShardTable};

/// Everything that a recovery decides before it changes anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The history id of the cluster that has lost its majority.
    pub former_history: HistoryId,
    /// The history id of the new cluster.
    pub history: HistoryId,
    /// The format level, which stays the same.
    pub level: u16,
    /// The shards.
    pub table: ShardTable,
    /// The replica count. `None` if every node holds every shard.
    pub replicas: Option<u8>,
    /// The nodes, in order of id.
    pub members: Vec<Member>,
    /// The voters of each live shard, with the preferred leader first.
    pub voters: Vec<(ShardId, Vec<NodeId>)>,
    /// The number of plans that were begun and abandoned before this one.
    pub(super) attempt: u32,
    pub(super) incarnation: u64,
    /// The latest log time of any shard.
    pub(super) time: TimeMs,
    pub(super) sources: Vec<Source>,
}

/// A node of the new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id. A survivor keeps its own.
    pub node: NodeId,
    /// The address at which other nodes reach it.
    pub address: String,
    /// Its zone, or an empty string.
    pub zone: String,
    /// The new key of its data directory.
    pub key: u128,
    /// Whether it has data of the former cluster.
    pub is_survivor: bool,
}

layout!(Plan { former_history, history, level, table, replicas, members, voters, attempt, incarnation, time, sources });
layout!(Member { node, address, zone, key, is_survivor });
list_items!(Member);

impl Plan {
    /// The placement with which the new cluster is founded, if it has a replica count.
    pub fn placement(&self) -> Option<FoundingPlacement> {
        let mut placement = FoundingPlacement::unchecked(self.replicas?, zones_of(&self.members));
        placement.chosen = self.voters.iter().cloned().collect();
        Some(placement)
    }

    /// The surviving nodes. The first becomes responsible for the media files of the lost ones.
    pub fn survivors(&self) -> Vec<NodeId> {
        self.members.iter().filter(|member| member.is_survivor).map(|member| member.node).collect()
    }

    /// The nodes that will hold a shard.
    pub fn voters_of(&self, shard: ShardId) -> &[NodeId] {
        self.voters.iter().find(|(id, _)| *id == shard).map_or(&[], |(_, voters)| voters)
    }

    /// Looks up a node.
    pub fn member(&self, node: NodeId) -> Result<&Member> {
        let member = self.members.iter().find(|member| member.node == node);
        member.ok_or_else(|| failure(format!("node {node} is not part of the recovery")))
    }

    /// The sources of the shards that `node` will hold.
    pub(super) fn share_of(&self, node: NodeId) -> impl Iterator<Item = &Source> {
        let shards = self.sources.iter().zip(&self.voters);
        shards.filter(move |(_, (_, voters))| voters.contains(&node)).map(|(source, _)| source)
    }

    /// Estimates by how much the segments of `node` will grow.
    pub(super) fn growth_bytes(&self, node: NodeId, remains: &Remains<'_>) -> u64 {
        let growth = |source: &Source| {
            let held = remains.replicas_of(source.shard).iter().find(|(holder, _)| *holder == node);
            estimated_bytes(source, remains).saturating_sub(held.map_or(0, |(_, replica)| replica.bytes))
        };
        self.share_of(node).map(growth).sum()
    }
}

/// Chooses the voters of every shard.
pub(super) fn place(
    members: &[Member],
    replicas: Option<u8>,
    sources: &[Source],
    remains: &Remains<'_>,
) -> Result<Vec<(ShardId, Vec<NodeId>)>> {
    let shards = sources.iter().map(|source| source.shard);
    let Some(replicas) = replicas else {
        return Ok(shards.map(|shard| (shard, members.iter().map(|member| member.node).collect())).collect());
    };
    let placement = FoundingPlacement::new(replicas, zones_of(members))
        .map_err(|why| failure(format!("{why}; name empty nodes in place of the lost ones")))?;
    let holders = |source: &Source| {
        let voters = remains.replica(source).voting_nodes();
        let others = voters.into_iter().filter(|node| remains.surveys.contains_key(node));
        [source.node].into_iter().chain(others).collect()
    };
    let kept = sources.iter().map(|source| (estimated_bytes(source, remains), holders(source)));
    Ok(shards.zip(placement.voters_keeping(kept.collect())).collect())
}

/// Gives each node without an id one that no node of the former cluster is known to have had.
pub(super) fn assign_ids(wanted: &[(Option<NodeId>, &str)], highest_known: NodeId) -> Result<Vec<NodeId>> {
    let mut next = wanted.iter().filter_map(|(node, _)| *node).fold(highest_known, NodeId::max).0;
    let (mut ids, mut addresses) = (Vec::new(), BTreeMap::new());
    for (node, address) in wanted {
        next += u64::from(node.is_none());
        let node = node.unwrap_or(NodeId(next));
        if let Some(other) = addresses.insert(node, address) {
            return Err(failure(format!("{other} and {address} are both node {node}")));
        }
        ids.push(node);
    }
    Ok(ids)
}

fn estimated_bytes(source: &Source, remains: &Remains<'_>) -> u64 {
    remains.replica(source).bytes / remains.table.live_descendants(source.stored_as).len().max(1) as u64
}

fn zones_of(members: &[Member]) -> Vec<(NodeId, String)> {
    members.iter().map(|member| (member.node, member.zone.clone())).collect()
}
