//! A cluster without logs, disks or a network, which runs the real placement rules against a model of each shard's Raft
//! membership. It is cheap enough for a hundred nodes and a thousand shards.
//!
//! In one *round*, the controller acts once, and each node and each shard's leader takes one step. Every round checks:
//!
//! - No replica id is issued twice.
//! - A replica that serves is a member of its Raft group, and a retired one is not.
//! - No node takes part in more than two moves that copy data, of those that began while it was up.
//!
//! When the cluster has come to rest, every change must have ended or name its obstacle.

use std::collections::{BTreeMap, BTreeSet};

use logstore::id::{NodeId, ReplicaId, ShardId};

use crate::cluster::targets::{self, PlacementChange};
use crate::cluster::{Change, ChangeRefused, ClusterHealth, ClusterLoad, ClusterMap, FoundingPlacement};
use crate::cluster::{NodeState, ReplicaRole, admission, change, lifecycle, obstacle, placement, schedule};
use crate::raft::change::MembershipView;
use crate::raft::moves::{MembershipStep, next_move_of_shard};
use crate::rpc::JoinCall;
use crate::{ClusterNode, JoinError, JoinRequest};

/// A cluster that needs more rounds than this to come to rest never does.
const ROUNDS_MAX: usize = 2_000;

pub(crate) struct ModelCluster {
    pub(crate) map: ClusterMap,
    pub(crate) load: ClusterLoad,
    /// The nodes that do not answer.
    pub(crate) down: BTreeSet<NodeId>,
    /// The nodes that have been down for long enough to become silent.
    pub(crate) overdue: BTreeSet<NodeId>,
    /// Every replica that has been created since the founding, in order.
    pub(crate) copies: Vec<(ShardId, ReplicaId)>,
    /// The nodes that were down when each shard's latest move began. Their replicas are rebuilt without a limit.
    down_at_start: BTreeMap<ShardId, BTreeSet<NodeId>>,
    groups: Vec<MembershipView>,
}

impl ModelCluster {
    /// Founds a cluster with one node for each of `zones`. Without `replicas`, every node holds every shard.
    pub(crate) fn found(zones: &[impl AsRef<str>], shards: u16, replicas: Option<u8>) -> ModelCluster {
        let zones: Vec<(NodeId, String)> =
            (1..).map(NodeId).zip(zones.iter().map(|zone| zone.as_ref().to_owned())).collect();
        let founder = |node: NodeId| ClusterNode { node, address: format!("n{node}:1"), key: node.0.into() };
        let founders: Vec<ClusterNode> = zones.iter().map(|(node, _)| founder(*node)).collect();
        let founding = replicas.map(|replicas| FoundingPlacement::new(replicas, zones.clone()).unwrap());
        let mut map = placement::found_with(&founders, shards, founding.as_ref());
        for (node, zone) in zones.iter().filter(|_| founding.is_none()) {
            map = lifecycle::change_zone(&map, ReplicaId::from(*node), zone);
        }
        map.plan.pending.clear();
        let group = |shard| MembershipView {
            voter_sets: vec![map.voters_of(ShardId(shard)).into_iter().collect()],
            is_committed: true,
            ..MembershipView::default()
        };
        let groups = (0..shards).map(group).collect();
        let (down, overdue) = (BTreeSet::new(), BTreeSet::new());
        ModelCluster {
            map,
            load: ClusterLoad::default(),
            down,
            overdue,
            copies: Vec::new(),
            down_at_start: BTreeMap::new(),
            groups,
        }
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.map.shard_count()).map(ShardId)
    }

    /// Admits a new node in `zone`. It becomes active in the next round.
    pub(crate) fn join(&mut self, zone: &str) -> NodeId {
        let key = 1_000 + (self.map.nodes().len() + self.map.removed().len()) as u128;
        let replica = self.admit(key, format!("new{key}:1"), None).unwrap();
        self.map = lifecycle::change_zone(&self.map, replica, zone);
        replica.node()
    }

    /// Admits `node` again, after it has lost its journal.
    pub(crate) fn rejoin(&mut self, node: NodeId) -> Result<(), JoinError> {
        let record = self.map.node(node).unwrap().clone();
        self.down.insert(node);
        let admitted = self.admit(record.key + 1_000_000, record.address, Some(record.key));
        self.down.remove(&node);
        admitted.map(drop)
    }

    pub(crate) fn change(&mut self, change: Change) -> Result<(), ChangeRefused> {
        change::decide(&self.map, change, &self.health()).map(|map| self.map = map)
    }

    pub(crate) fn place(&mut self, change: PlacementChange) -> Result<(), ChangeRefused> {
        let decided = targets::decide(&self.map, change, &self.health(), &self.load)?;
        self.map = targets::carry_over(&self.map, &decided, &self.map).unwrap();
        Ok(())
    }

    /// Runs rounds until nothing changes any more. Returns the replicas that were created meanwhile.
    pub(crate) fn settle(&mut self) -> Vec<(ShardId, ReplicaId)> {
        let copied_before = self.copies.len();
        assert!((0..ROUNDS_MAX).any(|_| !self.round()), "the cluster does not come to rest");
        self.check_obstacles();
        self.copies[copied_before..].to_vec()
    }

    /// Runs one round, and returns whether it changed anything.
    pub(crate) fn round(&mut self) -> bool {
        let (before, health) = ((self.map.clone(), self.groups.clone()), self.health());
        self.map.plan.pending.clear();
        self.map = lifecycle::advance(&self.map, |node| self.down.contains(&node));
        for record in before.0.nodes().iter().filter(|record| health.answering.contains(&record.node)) {
            if matches!(record.state, NodeState::Joining | NodeState::Draining) {
                self.map = lifecycle::report(&self.map, record.replica(), record.state);
            }
        }
        self.map = schedule::mark_silent_nodes(&self.map, &self.overdue, &health);
        self.place(PlacementChange::Repair).unwrap();
        self.start_moves(&health);
        for shard in self.shards().take(self.map.placement.plans.len()) {
            self.step_leader(shard);
            self.step_nodes(shard);
            self.check_members(shard);
        }
        (&before.0, &before.1) != (&self.map, &self.groups)
    }

    /// Checks that no shard is moving, and that each has its replica count of Raft voters, all in distinct zones.
    pub(crate) fn assert_placed(&self) {
        assert_eq!(self.map.moves_in_progress(), 0);
        for (shard, group) in self.shards().zip(&self.groups) {
            let voters = self.map.voters_of(shard);
            assert_eq!(group.members(), voters.iter().copied().collect(), "shard {shard}");
            assert_eq!(group.voters(), group.members(), "shard {shard}");
            let zone =
                |id: &ReplicaId| (self.map.zone_of(id.node()), self.map.zone_of(id.node()).is_empty().then_some(*id));
            let zones: BTreeSet<_> = voters.iter().map(zone).collect();
            let count = usize::from(self.map.replica_count().unwrap());
            assert_eq!((voters.len(), zones.len()), (count, count), "shard {shard}: {voters:?}");
        }
    }

    pub(crate) fn health(&self) -> ClusterHealth {
        let nodes = self.map.nodes().iter().map(|record| record.node);
        ClusterHealth {
            answering: nodes.filter(|node| !self.down.contains(node)).collect(),
            ..ClusterHealth::default()
        }
    }

    fn admit(&mut self, key: u128, address: String, former_key: Option<u128>) -> Result<ReplicaId, JoinError> {
        let call =
            JoinCall { request: JoinRequest { key, address, common: String::new() }, certified: None, former_key };
        self.map = admission::admit(&self.map, &call, &self.health())?;
        Ok(self.map.nodes().iter().find(|record| record.key == key).unwrap().replica())
    }

    /// Lets the shard's nodes claim new replicas and confirm deletions.
    fn step_nodes(&mut self, shard: ShardId) {
        let plan = &mut self.map.placement.plans[usize::from(shard.0)];
        plan.forget_retired(|id| !self.down.contains(&id.node()));
        for node in plan.assigned.clone().into_iter().filter(|node| !self.down.contains(node)) {
            let copy = (shard, plan.claim(node).unwrap());
            assert!(copy.1.generation() > 0 && !self.copies.contains(&copy), "{copy:?} was issued twice");
            self.copies.push(copy);
        }
    }

    /// Lets the shard's leader, if it can have one, take the next step of its plan.
    fn step_leader(&mut self, shard: ShardId) {
        let plan = &mut self.map.placement.plans[usize::from(shard.0)];
        if !plan.is_pending {
            return;
        }
        let group = &mut self.groups[usize::from(shard.0)];
        let is_up = |id: &ReplicaId| !self.down.contains(&id.node());
        let has_quorum = |voters: &BTreeSet<ReplicaId>| voters.iter().copied().filter(is_up).count() * 2 > voters.len();
        let Some(leader) = group.voters().into_iter().find(is_up).filter(|_| has_quorum(&group.voters())) else {
            return;
        };
        let leaving: BTreeSet<ReplicaId> = plan.replicas_where(|role| role == ReplicaRole::Leaving).collect();
        match next_move_of_shard(plan, group, leader, &leaving) {
            MembershipStep::AddLearner(learner) => group.learners.extend([learner]),
            MembershipStep::RemoveLearners(learners) => group.learners.retain(|id| !learners.contains(id)),
            MembershipStep::SetVoters(voters) => {
                if has_quorum(&voters) && voters.difference(&group.voters()).all(is_up) {
                    group.learners = group.members().difference(&voters).copied().collect();
                    group.voter_sets = vec![voters];
                }
            }
            MembershipStep::Report => plan.mark_reached(&group.members()),
            MembershipStep::Wait | MembershipStep::FinishJointChange => {}
        }
    }

    fn check_obstacles(&self) {
        let (map, health) = (&self.map, &self.health());
        for progress in map.nodes().iter().filter_map(|record| map.progress(record.node)) {
            let is_explained = obstacle::of_node(map, progress.node, health).is_some();
            assert!(progress.is_done() || is_explained, "{progress:?} hangs without a reason: {health:?} {map:?}");
        }
        let is_explained = obstacle::of_moves(map, health).is_some();
        assert!(
            map.moving_shards().next().is_none() || is_explained,
            "a move hangs without a reason: {health:?} {map:?}"
        );
    }

    fn check_members(&self, shard: ShardId) {
        let group = &self.groups[usize::from(shard.0)];
        for &(id, role) in &self.map.placement.plans[usize::from(shard.0)].replicas {
            assert!(!role.is_serving() || group.contains(id), "shard {shard}: {id} serves, but is no member");
            assert!(role != ReplicaRole::Leaving || !group.is_voter(id), "shard {shard}: {id} leaves, but votes");
            assert!(
                role != ReplicaRole::Retired || !group.contains(id),
                "shard {shard}: {id} is retired, but a member"
            );
        }
    }

    /// Starts moves, and checks their limit.
    fn start_moves(&mut self, health: &ClusterHealth) {
        let (before, mut moves) = (self.map.clone(), BTreeMap::<NodeId, usize>::new());
        self.map = schedule::start_moves(&before, health);
        for (shard, plan) in
            self.shards().zip(&self.map.placement.plans).filter(|(_, plan)| plan.copying_nodes().next().is_some())
        {
            if plan
                .copying_nodes()
                .any(|node| before.placement.plan(shard).unwrap().copying_nodes().all(|known| known != node))
            {
                self.down_at_start.insert(shard, self.down.clone());
            }
            let senders =
                plan.nodes_with(ReplicaRole::Outgoing).filter(|node| !self.down_at_start[&shard].contains(node));
            plan.copying_nodes().chain(senders).for_each(|node| *moves.entry(node).or_default() += 1);
        }
        assert!(moves.values().all(|moves| *moves <= 2), "{moves:?}");
    }
}
