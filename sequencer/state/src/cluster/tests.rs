//! Tests of the rules of membership changes, on maps alone.

use std::collections::BTreeSet;

use logstore::id::{NodeId, ReplicaId, ShardId};

use super::{Change, ChangeRefused, ChangeStage, ClusterHealth, ClusterMap, MediaDisposition, NodeState};
use super::{admission, change, lifecycle, placement};
use crate::cluster::join::{ClusterNode, JoinCall, JoinError, JoinRequest};
use crate::state::ShardState;
use crate::{Batch, Command, Level, MapStep, Outcome, Refusal};

const NO_FILES: MediaDisposition = MediaDisposition::NoFiles;

fn cluster_of(nodes: u64) -> ClusterMap {
    let founder = |n| ClusterNode { node: NodeId(n), address: format!("n{n}:1"), key: u128::from(n) };
    reach_plan(placement::found_with(&(1..=nodes).map(founder).collect::<Vec<_>>(), 6, None))
}

fn replica(node: u64, generation: u32) -> ReplicaId {
    ReplicaId::new(NodeId(node), generation)
}

fn all_answer_but(silent: &[u64]) -> ClusterHealth {
    ClusterHealth {
        answering: (1..20).filter(|n| !silent.contains(n)).map(NodeId).collect(),
        ..ClusterHealth::default()
    }
}

fn reach_plan(mut map: ClusterMap) -> ClusterMap {
    map.plan.pending.clear();
    map
}

fn accept(map: &ClusterMap, change: Change) -> ClusterMap {
    change::decide(map, change, &all_answer_but(&[])).unwrap()
}

/// Lets every node and shard do its part, until nothing changes any more.
fn settle(mut map: ClusterMap) -> ClusterMap {
    loop {
        let mut next = lifecycle::advance(&reach_plan(map.clone()), |_| false);
        for record in map.nodes() {
            next = lifecycle::report(&next, record.replica(), record.state);
        }
        if next == map {
            return map;
        }
        map = next;
    }
}

fn join_call(key: u128, address: &str, certified: Option<u64>, former_key: Option<u128>) -> JoinCall {
    let request = JoinRequest { key, address: address.into(), common: String::new() };
    JoinCall { request, certified: certified.map(NodeId), former_key }
}

fn join(map: &ClusterMap, key: u128) -> ClusterMap {
    admission::admit(map, &join_call(key, &format!("new{key}:1"), None, None), &all_answer_but(&[])).unwrap()
}

fn voters(map: &ClusterMap) -> Vec<u64> {
    (1..20).filter(|node| map.is_voter(NodeId(*node))).collect()
}

fn drain(node: u64) -> Change {
    Change::Drain { node: NodeId(node) }
}

fn remove(node: u64, media: MediaDisposition) -> Change {
    Change::Remove { node: NodeId(node), media }
}

fn replace(node: u64, with: Option<u64>) -> Change {
    Change::Replace { node: NodeId(node), with: with.map(NodeId), media: NO_FILES }
}

fn cancel(node: u64) -> Change {
    Change::Cancel { node: NodeId(node) }
}

#[test]
fn a_node_votes_once_it_has_caught_up_but_one_voter_never_becomes_two() {
    let two = settle(join(&cluster_of(1), 100));
    assert_eq!((voters(&two), two.plan.replicas.len()), (vec![1], 2));
    let three = join(&two, 101);
    assert_eq!((voters(&three), voters(&settle(three))), (vec![1], vec![1, 2, 3]));
}

#[test]
fn removing_a_dead_learner_that_blocks_a_promotion_leaves_one_voter() {
    let planned = settle(join(&settle(join(&cluster_of(1), 100)), 101));
    let health = ClusterHealth { sole_voter: Some(replica(1, 0)), ..all_answer_but(&[2]) };
    let removed = settle(change::decide(&planned, remove(2, NO_FILES), &health).unwrap());
    assert_eq!((voters(&planned), voters(&removed), removed.nodes().len()), (vec![1, 2, 3], vec![1], 2));
}

#[test]
fn the_meta_shard_has_at_most_five_voters_and_keeps_them() {
    let map = settle(accept(&cluster_of(7), remove(2, NO_FILES)));
    assert_eq!(map.plan.meta_voters, [1, 3, 4, 5, 6].map(|node| replica(node, 0)));
}

#[test]
fn a_removal_waits_for_the_drain_and_for_every_shard_at_each_stage() {
    let state = |map: &ClusterMap| map.state_of(NodeId(3));
    let advance = |map: &ClusterMap| lifecycle::advance(map, |_| false);
    let draining = advance(&accept(&cluster_of(3), remove(3, MediaDisposition::Replicated)));
    assert_eq!((state(&draining), voters(&draining)), (Some(NodeState::Draining), vec![1, 2]));
    assert_eq!(state(&advance(&reach_plan(draining.clone()))), Some(NodeState::Draining));
    let drained = lifecycle::advance(&draining, |_| true);
    assert_eq!(state(&advance(&drained)), Some(NodeState::Drained), "a shard has not demoted the node yet");
    let retiring = advance(&reach_plan(drained.clone()));
    assert_eq!((state(&advance(&retiring)), retiring.plan.replicas.len()), (Some(NodeState::Retiring), 2));
    let refused = change::decide(&retiring, cancel(3), &all_answer_but(&[]));
    assert_eq!(refused, Err(ChangeRefused::TooLateToCancel(NodeId(3))));
    let removed = advance(&reach_plan(retiring.clone()));
    assert_eq!(removed.progress(NodeId(3)).unwrap().stage, ChangeStage::Removed);
    let awaiting = [&drained, &retiring, &removed].map(ClusterMap::node_awaiting_media);
    assert_eq!(awaiting, [Some(NodeId(3)), None, None]);
}

#[test]
fn media_follows_a_chain_of_heirs_until_it_is_given_up() {
    let map = settle(accept(&cluster_of(4), remove(4, MediaDisposition::Heir(NodeId(3)))));
    let inherited = settle(accept(&map, remove(3, MediaDisposition::Heir(NodeId(2)))));
    assert_eq!([1, 3, 4].map(|node| inherited.has_given_up_media(NodeId(node))), [false; 3]);
    let given_up = settle(accept(&map, remove(3, MediaDisposition::GivenUp)));
    assert_eq!([1, 3, 4].map(|node| given_up.has_given_up_media(NodeId(node))), [false, true, true]);
}

#[test]
fn a_replaced_node_votes_until_its_replacement_has_caught_up() {
    let awaiting = settle(accept(&cluster_of(9), replace(2, None)));
    assert_eq!(awaiting.progress(NodeId(2)).unwrap().stage, ChangeStage::AwaitingReplacement);
    let copying = lifecycle::advance(&reach_plan(join(&awaiting, 100)), |_| false);
    assert_eq!(copying.progress(NodeId(2)).unwrap().stage, ChangeStage::CatchingUp(NodeId(10)));
    assert_eq!(voters(&copying), voters(&awaiting));
    assert_eq!(voters(&settle(copying)), [1, 3, 4, 5, 6, 7, 8, 9, 10]);
}

#[test]
fn repeating_a_change_changes_nothing_and_cancelling_it_restores_the_voters() {
    for change in [drain(2), remove(2, NO_FILES), replace(2, None), replace(2, Some(3))] {
        let started = lifecycle::advance(&accept(&cluster_of(3), change), |_| false);
        assert_eq!(accept(&started, change), started);
        let cancelled = settle(accept(&started, cancel(2)));
        assert_eq!((cancelled.nodes(), voters(&cancelled)), (cluster_of(3).nodes(), vec![1, 2, 3]), "{change}");
    }
}

#[test]
fn a_repeated_removal_can_give_up_the_media_files_until_the_node_is_removed() {
    let (replicate, give_up) = (remove(3, MediaDisposition::Replicated), remove(3, MediaDisposition::GivenUp));
    let waiting = accept(&cluster_of(3), replicate);
    assert_eq!(accept(&waiting, remove(3, NO_FILES)), waiting);
    let given_up = accept(&waiting, give_up);
    assert_eq!((waiting.node_awaiting_media(), given_up.node_awaiting_media()), (Some(NodeId(3)), None));
    assert_eq!(accept(&given_up, replicate), given_up);
    let removed = settle(waiting);
    assert_eq!(accept(&removed, give_up), removed);
}

#[test]
fn a_bad_change_is_refused_with_its_reason() {
    let (one, three) = (cluster_of(1), cluster_of(3));
    let (draining, removing) = (accept(&three, drain(3)), accept(&three, remove(3, NO_FILES)));
    let (drained, removed, joining) = (settle(draining.clone()), settle(removing.clone()), join(&one, 100));
    let (well, without_3) = (all_answer_but(&[]), all_answer_but(&[3]));
    let full = ClusterHealth { full: BTreeSet::from([NodeId(3)]), ..well.clone() };
    let cases = [
        (&three, drain(7), &well, "has no node 7"),
        (&removed, drain(3), &well, "node 3 has been removed"),
        (&draining, drain(2), &well, "the drain of node 3 is in progress"),
        (&removing, remove(2, NO_FILES), &well, "the removal of node 3 is in progress"),
        (&removing, replace(3, None), &well, "the removal of node 3 is in progress"),
        (&three, remove(2, NO_FILES), &without_3, "majority of nodes 1, 3, but there is no answer from 3"),
        (&joining, remove(1, NO_FILES), &well, "the last node"),
        (&joining, drain(2), &well, "still joining"),
        (&one, drain(1), &well, "no other voter can take over"),
        (&drained, replace(2, Some(3)), &well, "because it is drained"),
        (&three, replace(2, Some(3)), &full, "its disk is full"),
        (&three, replace(2, Some(3)), &without_3, "it does not answer"),
        (&three, cancel(2), &well, "nothing to cancel"),
    ];
    for (map, change, health, expected) in cases {
        let refused = change::decide(map, change, health).unwrap_err().to_string();
        assert!(refused.contains(expected), "{change}: {refused}");
    }
    assert!(change::decide(&three, remove(3, NO_FILES), &without_3).is_ok(), "a dead node can be removed");
}

#[test]
fn a_node_without_its_replicas_keeps_its_number_and_gets_the_next_generation() {
    let replacing = accept(&cluster_of(3), replace(2, None));
    let calls = [
        (cluster_of(3), join_call(100, "n2:1", None, Some(2))),
        (replacing.clone(), join_call(100, "n2:1", None, None)),
        (replacing, join_call(100, "elsewhere:1", Some(2), None)),
    ];
    for (map, call) in calls {
        let admitted = admission::admit(&map, &call, &all_answer_but(&[2])).unwrap();
        assert_eq!((voters(&admitted), admitted.plan.replicas[2]), (vec![1, 3], replica(2, 1)));
        assert_eq!(admission::admit(&admitted, &call, &all_answer_but(&[2])), Ok(admitted.clone()), "a retry");
        let settled = settle(admitted);
        assert_eq!((voters(&settled), settled.change_in_progress()), (vec![1, 2, 3], None));
    }
}

#[test]
fn a_bad_join_is_refused_or_postponed_with_its_reason() {
    let (two, three, nine) = (cluster_of(2), cluster_of(3), cluster_of(9));
    let removed = settle(accept(&three, remove(3, NO_FILES)));
    assert!(join(&removed, 100).node(NodeId(4)).is_some(), "number 3 is not used again");
    let cases = [
        (&removed, join_call(100, "x:1", Some(3), None), "refused: node 3 has been removed"),
        (&removed, join_call(100, "x:1", None, Some(3)), "refused: this data directory belongs to a removed"),
        (&three, join_call(2, "n2:1", None, None), "refused: this data directory has already joined"),
        (&three, join_call(100, "n1:1", Some(4), None), "refused: node 1 is already registered at n1:1"),
        (&three, join_call(100, "x:1", Some(1), Some(2)), "refused: the data directory belongs to node 2"),
        (&three, join_call(100, "x:1", Some(1 << 32), None), "refused: node number 4294967296"),
        (&three, join_call(100, &"x".repeat(300), None, None), "refused: the joining node's address is longer"),
        (&nine, join_call(100, "x:1", None, None), "refused: a cluster has at most 9 nodes"),
        (&three, join_call(100, "x:1", Some(2), None), "later: node 2 is registered with a different data directory"),
        (&three, join_call(100, "x:1", None, Some(1)), "later: node 1 is still running"),
        (&two, join_call(100, "n2:1", None, Some(2)), "later: the lost replicas of node 2 cannot be replaced"),
    ];
    for (map, call, expected) in cases {
        let answer = match admission::admit(map, &call, &all_answer_but(&[2])).unwrap_err() {
            JoinError::Refused(why) => format!("refused: {why}"),
            JoinError::Unreachable(why) => format!("later: {why}"),
        };
        assert!(answer.starts_with(expected), "{answer}");
    }
}

#[test]
fn a_drain_moves_only_the_drained_nodes_leaderships_and_spreads_them() {
    let leaders =
        |map: &ClusterMap| [0, 1, 2, 3, 4, 5].map(|n| placement::preferred_leader(map, ShardId(n)).unwrap().0);
    assert_eq!(leaders(&cluster_of(3)), [1, 2, 3, 1, 2, 3]);
    assert_eq!(leaders(&accept(&cluster_of(3), drain(1))), [2, 2, 3, 3, 2, 3]);
}

#[test]
fn the_successor_of_a_lost_replica_takes_its_place_in_the_plan() {
    let admitted = admission::admit(&cluster_of(3), &join_call(100, "n2:1", None, Some(2)), &all_answer_but(&[2]));
    let plan = settle(admitted.unwrap()).plan;
    assert_eq!(plan.voters, [replica(1, 0), replica(3, 0), replica(2, 1)]);
    assert_eq!(plan.replicas, plan.voters);
}

#[test]
fn the_meta_shard_stores_only_the_next_version_and_keeps_the_reports_of_the_current_plan() {
    let mut state = ShardState::new(ShardId::META);
    let mut apply = |command| {
        let entry = Batch { time: logstore::id::TimeMs(1), commands: vec![command] }.encode();
        let outcome = state.apply(state.applied().next(), &entry).outcomes.remove(0);
        (outcome, state.cluster_map().map(|map| (map.version(), map.moves_in_progress())))
    };
    apply(Command::Init { history: logstore::id::HistoryId(1), incarnation: 1, table_epoch: 1, table: Vec::new() });
    let map = ClusterMap { version: 1, ..join(&cluster_of(1), 100) };
    let write = |version| Command::Map(Box::new(MapStep::Write(ClusterMap { version, ..map.clone() })));
    let reached = |plan| Command::Map(Box::new(MapStep::Reached { shard: ShardId(0), plan }));
    assert_eq!(apply(write(1)), (Outcome::Refused(Refusal::NeedsUpgrade), None));
    Level::FIRST.steps_to(Level::FIFTH).for_each(|level| drop(apply(Command::Level(level))));
    assert_eq!(apply(write(1)), (Outcome::Done, Some((1, 7))));
    assert_eq!(apply(reached(map.plan.number - 1)), (Outcome::Done, Some((1, 7))));
    assert_eq!(apply(reached(map.plan.number)), (Outcome::Done, Some((1, 6))));
    assert_eq!(apply(write(1)), (Outcome::Done, Some((1, 6))), "a retry");
    assert_eq!(apply(write(3)), (Outcome::Refused(Refusal::NotAllowed), Some((1, 6))));
    assert_eq!(apply(write(2)), (Outcome::Done, Some((2, 6))));
}
