//! The nodes that should have each file.
//!
//! Invariant: a file belongs on the nodes of the shard that has its row, which is the shard of its uploader's account.
//! So files follow moves, splits and replacements without a log entry of their own.

use std::collections::{BTreeMap, BTreeSet};

use logstore::id::{MediaId, NodeId, ReplicaId, ShardId};
use sequencer::ShardTable;
use sequencer::cluster::{Change, ClusterMap, NodeState};

/// The places of all files, according to one cluster map.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Layout {
    table: ShardTable,
    shards: BTreeMap<ShardId, Holders>,
    /// The node that is being removed, or replaced by another.
    pub(super) leaving: Option<NodeId>,
    /// A node without whose answer the removal or replacement in progress could lose files.
    pub(super) needed: Option<NodeId>,
    /// The nodes that have no files yet, and may not answer.
    pub(super) joining: BTreeSet<NodeId>,
    /// Whether a removal or replacement waits for the files' copies.
    pub(super) is_awaited: bool,
}

/// The nodes of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Holders {
    /// A file is durable once a majority of these has it.
    pub(super) voters: BTreeSet<NodeId>,
    /// The nodes that get a copy: the voters, and the nodes that may become voters.
    pub(super) all: BTreeSet<NodeId>,
}

impl Layout {
    pub(super) fn of(map: &ClusterMap) -> Layout {
        let (leaving, needed) = match map.change_in_progress() {
            Some(Change::Replace { node, with, .. }) if with == Some(node) => (None, with),
            // With one replica, a file that has not followed its shard yet is on the leaving node alone.
            Some(Change::Replace { node, .. } | Change::Remove { node, .. }) if map.replica_count() == Some(1) => {
                (Some(node), Some(node))
            }
            Some(Change::Replace { node, with, .. }) => (Some(node), with),
            Some(Change::Remove { node, .. }) => (Some(node), None),
            _ => (None, None),
        };
        let holders = |shard| {
            let nodes = |replicas: Vec<ReplicaId>| replicas.into_iter().map(ReplicaId::node);
            let voters: BTreeSet<NodeId> = nodes(map.voters_of(shard)).collect();
            let staying = nodes(map.replicas_of(shard)).filter(|node| Some(*node) != leaving);
            (shard, Holders { all: staying.chain(voters.iter().copied()).collect(), voters })
        };
        let table = map.shard_table();
        let joining = map.nodes().iter().filter(|one| one.state == NodeState::Joining).map(|one| one.node).collect();
        let (shards, is_awaited) = (table.live().map(holders).collect(), map.node_awaiting_media().is_some());
        Layout { table, shards, leaving, needed, joining, is_awaited }
    }

    /// The layout without a cluster map, in which every node has every shard.
    pub(super) fn everywhere(nodes: BTreeSet<NodeId>) -> Layout {
        let shards = [(ShardId(0), Holders { voters: nodes.clone(), all: nodes })].into();
        let (table, joining) = (ShardTable::even(1), BTreeSet::new());
        Layout { table, shards, leaving: None, needed: None, joining, is_awaited: false }
    }

    pub(super) fn holders(&self, media: MediaId) -> &Holders {
        &self.shards[&self.table.owner(media.home())]
    }
}
