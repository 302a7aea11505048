//! What the surviving nodes have stored, and the choice of the replica from which each shard is recovered.
//!
//! Invariants:
//!
//! - Of two logs, the one whose last entry has the higher term, or else the higher index, is newer. As in a Raft
//!   election, it has every committed entry that the other has.
//! - A replica with a corrupt block is used only if no intact one is left, because it replaces the others.
//! - A split counts if the newest log of any shard knows of it. A shard without a replica is then made from its nearest
//!   ancestor that has one.

use std::collections::{BTreeMap, BTreeSet};

use logstore::id::{LogId, LogIndex, NodeId, ReplicaId, ShardId, Term, TimeMs};

use super::step::{failure, list_items};
use crate::codec::layout;
use crate::sort::cold_sort_by_key;
use crate::{Error, Result, ShardTable};

/// The contents of one data directory.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) replicas: Vec<Replica>,
    /// The corrupt replicas, each with a description.
    pub(super) unreadable: Vec<(ShardId, String)>,
    /// Descriptions of the corruption found in the journal.
    pub(super) damage: Vec<String>,
    pub(super) map: Option<MapSummary>,
}

/// The parts of a stored cluster map that a recovery uses.
pub(super) struct MapSummary {
    pub(super) version: u64,
    pub(super) replica_count: Option<u8>,
    pub(super) meta_voters: Vec<NodeId>,
}

/// One replica, as of the end of its log.
pub(super) struct Replica {
    pub(super) shard: ShardId,
    /// The term, the leader and the index of the last entry.
    pub(super) last: (u64, NodeId, LogIndex),
    pub(super) time: TimeMs,
    /// The voters before and after a membership change. They are equal unless one is under way.
    pub(super) voters: (Vec<ReplicaId>, Vec<ReplicaId>),
    /// The replica's generation. `None` if it may have lost entries that it had acknowledged.
    pub(super) generation: Option<u32>,
    pub(super) table: ShardTable,
    pub(super) incarnation: u64,
    /// The size of its segments.
    pub(super) bytes: u64,
    /// Describes a corrupt block in its segments that did not keep the log from being applied.
    pub(super) corruption: Option<String>,
    /// If the shard is retired, the last effect that it applied from each sender.
    pub(super) final_inboxes: Option<Vec<(ShardId, u64)>>,
}

/// Where a live shard's data comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) shard: ShardId,
    pub(super) node: NodeId,
    /// The shard whose replica is used: `shard` itself, or an ancestor.
    pub(super) stored_as: ShardId,
    /// For each split that the shard has yet to learn of, the last of its effects that the parent applied. A parent
    /// whose final state is lost is left out.
    pub(super) delivered: Vec<(ShardId, u64)>,
}

layout!(Survey { replicas, unreadable, damage, map });
layout!(MapSummary { version, replica_count, meta_voters });
layout!(Replica { shard, last, time, voters, generation, table, incarnation, bytes, corruption, final_inboxes });
layout!(Source { shard, node, stored_as, delivered });
list_items!(Replica, Source);

/// The replicas of all surviving nodes.
pub(super) struct Remains<'a> {
    pub(super) surveys: &'a BTreeMap<NodeId, Survey>,
    /// Each shard's replicas, best first.
    replicas: BTreeMap<ShardId, Vec<(NodeId, &'a Replica)>>,
    pub(super) table: ShardTable,
}

impl<'a> Remains<'a> {
    /// Of equal logs, prefers that of `favourite`, and then a voter's.
    pub(super) fn new(surveys: &'a BTreeMap<NodeId, Survey>, favourite: Option<NodeId>) -> Result<Remains<'a>> {
        let mut replicas = BTreeMap::<_, Vec<_>>::new();
        for (node, survey) in surveys {
            survey.replicas.iter().for_each(|one| replicas.entry(one.shard).or_default().push((*node, one)));
        }
        let rank = |(node, one): &(NodeId, &Replica)| {
            let preference = (Some(*node) == favourite, one.voting_nodes().contains(node));
            std::cmp::Reverse((one.corruption.is_none(), one.log_order(), preference))
        };
        replicas.values_mut().for_each(|of_shard| cold_sort_by_key(of_shard, rank));
        let newest = || replicas.values().map(|of_shard| of_shard[0]);
        let Some((node, longest)) = newest().max_by_key(|(_, one)| one.table.epoch()) else {
            return Err(corruption(surveys, |_| true).unwrap_or(Error::NothingSound));
        };
        if let Some((other, one)) = newest().find(|(_, one)| !longest.table.splits().starts_with(one.table.splits())) {
            return Err(failure(format!(
                "shard {} on node {node} and shard {} on node {other} disagree on which shards were split: add other \
                 surviving nodes, or restore a backup",
                longest.shard, one.shard
            )));
        }
        Ok(Remains { surveys, table: longest.table.clone(), replicas })
    }

    /// The source of every live shard, in order of shard id. Fails if any shard has none.
    pub(super) fn sources(&self) -> Result<Vec<Source>> {
        let missing: Vec<ShardId> = self.table.live().filter(|shard| self.source_of(*shard).is_none()).collect();
        match missing.first() {
            None => Ok(self.table.live().filter_map(|shard| self.source_of(shard)).collect()),
            Some(&first) => Err(corruption(self.surveys, |shard| missing.contains(shard))
                .unwrap_or(Error::NoSurvivingReplica { first, count: missing.len() })),
        }
    }

    /// A shard's readable replicas, best first.
    pub(super) fn replicas_of(&self, shard: ShardId) -> &[(NodeId, &'a Replica)] {
        self.replicas.get(&shard).map_or(&[], Vec::as_slice)
    }

    /// The replica that `source` names.
    pub(super) fn replica(&self, source: &Source) -> &'a Replica {
        self.replicas[&source.stored_as][0].1
    }

    /// Whether a majority of the shard's voters has survived. Its newest log then has everything acknowledged.
    pub(super) fn has_majority(&self, shard: ShardId) -> bool {
        let replicas = self.replicas_of(shard);
        let Some((_, best)) = replicas.first() else { return false };
        let has_survived = |voter: &&ReplicaId| {
            let mut covered = replicas.iter().filter(|(_, one)| one.log_order() <= best.log_order());
            covered.any(|(node, one)| (*node, one.generation) == (voter.node(), Some(voter.generation())))
        };
        let is_majority = |voters: &[ReplicaId]| voters.iter().filter(has_survived).count() * 2 > voters.len();
        is_majority(&best.voters.0) && is_majority(&best.voters.1)
    }

    /// The newest cluster map that any node has.
    pub(super) fn map(&self) -> Option<&'a MapSummary> {
        self.surveys.values().filter_map(|survey| survey.map.as_ref()).max_by_key(|map| map.version)
    }

    fn source_of(&self, shard: ShardId) -> Option<Source> {
        let mut lineage = std::iter::successors(Some(shard), |id| self.table.parent(*id));
        let (node, replica) = *lineage.find_map(|id| self.replicas_of(id).first())?;
        let position = |parent: &ShardId| {
            let inboxes = self.replicas_of(*parent).first()?.1.final_inboxes.as_ref()?;
            Some((*parent, inboxes.iter().find(|(from, _)| *from == shard).map_or(0, |(_, last)| *last)))
        };
        let delivered = self.table.splits()[replica.table.splits().len()..].iter().filter_map(position).collect();
        Some(Source { shard, node, stored_as: replica.shard, delivered })
    }
}

impl Replica {
    pub(super) fn last_entry(&self) -> LogId {
        LogId { term: Term(self.last.0), leader: self.last.1, index: self.last.2 }
    }

    fn log_order(&self) -> (u64, LogIndex) {
        (self.last.0, self.last.2)
    }

    pub(super) fn voting_nodes(&self) -> BTreeSet<NodeId> {
        self.voters.0.iter().chain(&self.voters.1).map(|voter| voter.node()).collect()
    }
}

/// The error for the first corrupt replica of a shard that `is_needed`.
fn corruption(surveys: &BTreeMap<NodeId, Survey>, is_needed: impl Fn(&ShardId) -> bool) -> Option<Error> {
    let (shard, what) = surveys.values().flat_map(|survey| &survey.unreadable).find(|(shard, _)| is_needed(shard))?;
    Some(failure(format!("no surviving replica of shard {shard} can be read: {what}")))
}
