//! Membership changes under load and faults. The checks are in `sim/invariants/`.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{NodeId, ReplicaId, ShardId, UserId};
use logstore::io::faulty::Operation;

use crate::cluster::plants::{InjectedBug, PLANTED};
use crate::cluster::{Change, ChangeRefused, ChangeStage, MediaDisposition, NodeState};
use crate::runtime::Simulation;
use crate::sim::changes::{Faults, Operator, RunTotals};
use crate::sim::clients::execute_with_retries;
use crate::sim::cluster::Cluster;
use crate::sim::faults::FaultTarget;
use crate::sim::members::{ALL_SHARDS, call_on};
use crate::sim::{PrintSeedOnPanic, seeds};
use crate::{Command, Outcome, Sequencer};

/// Grows a cluster of one to four nodes, and then makes every other kind of change. None of the first two nodes remains.
async fn make_every_change(faults: Faults) -> RunTotals {
    let mut operator = Operator::start(1, 2, faults).await;
    operator.add(2).await;
    assert!(!operator.cluster.newest_map().unwrap().is_voter(NodeId(2)), "one voter does not become two");
    operator.add(3).await;
    let lost = operator.cluster.newest_map().unwrap().node(NodeId(3)).unwrap().generation;
    operator.drain(1).await;
    operator.cancel(1).await;
    operator.add(4).await;
    operator.begin_removal(1).await;
    operator.see_off(1).await;

    operator.begin_replacement(3).await;
    operator.cancel(3).await;
    operator.begin_replacement(2).await;
    operator.cluster.start_empty_machine(NodeId(5));
    operator.see_off(2).await;

    operator.cluster.discard_machine(NodeId(3));
    operator.begin_replacement(3).await;
    operator.cluster.start_empty_machine(NodeId(3));
    operator.wait_for_new_generation(3, lost).await;

    let lost = operator.cluster.newest_map().unwrap().node(NodeId(4)).unwrap().generation;
    operator.cluster.wipe_journal(NodeId(4));
    operator.wait_for_new_generation(4, lost).await;
    operator.finish(&[3, 4, 5]).await
}

/// Two nodes join while one is removed and another has lost its journal.
async fn make_overlapping_changes(faults: Faults) -> RunTotals {
    let mut operator = Operator::start(5, 1, Faults::None).await;
    operator.wait_until_all_have_the_map().await;
    operator.faults = faults;
    operator.cluster.start_empty_machine(NodeId(6));
    operator.cluster.start_empty_machine(NodeId(7));
    operator.cluster.wipe_journal(NodeId(2));
    operator.begin_removal(1).await;
    operator.see_off(1).await;
    operator.wait_for_new_generation(2, 0).await;
    for node in [6, 7] {
        operator.wait_for_stage(NodeId(node), ChangeStage::Active).await;
    }
    operator.finish(&[2, 3, 4, 5, 6, 7]).await
}

/// Runs `scenario` for each seed. `test` is the name of the calling test.
pub(super) fn for_seeds<F: Future>(test: &'static str, scenario: impl Fn() -> F) -> Vec<F::Output> {
    let run = |seed| {
        let _replay = PrintSeedOnPanic(seed, test);
        Simulation::new(seed).run(scenario())
    };
    seeds().map(run).collect()
}

fn assert_was_disturbed(runs: &[RunTotals]) {
    println!("{runs:?}");
    assert!(runs.iter().all(|run| run.messages > 200 && run.faults >= 8), "too little load or too few faults");
}

#[test]
fn every_change_survives_a_kill_at_each_step() {
    assert_was_disturbed(&for_seeds("every_change_survives_a_kill", || make_every_change(Faults::KillAtEachStep)));
}

#[test]
fn every_change_survives_mixed_faults() {
    assert_was_disturbed(&for_seeds("every_change_survives_mixed", || make_every_change(Faults::Mixed)));
}

#[test]
fn overlapping_changes_survive_faults() {
    let any_faults = || if Simulation::draw().is_multiple_of(2) { Faults::KillAtEachStep } else { Faults::Mixed };
    for_seeds("overlapping_changes_survive", || async { make_overlapping_changes(any_faults()).await });
}

#[test]
fn a_joining_node_writes_the_segments_of_one_shard_while_it_waits_for_another() {
    for_seeds("a_joining_node_writes_the_segments", || async {
        let mut operator = Operator::start(3, 0, Faults::None).await;
        // The node needs the cluster map before it opens any data shard.
        let meta_leader = operator.leader_of(ShardId::META);
        let [awaited, reached] = if operator.leader_of(ShardId(0)) == meta_leader {
            [ShardId(1), ShardId(0)]
        } else {
            [ShardId(0), ShardId(1)]
        };
        let (joiner, cut_off) = (NodeId(4), operator.leader_of(awaited).unwrap());
        assert!(![meta_leader, operator.leader_of(reached)].contains(&Some(cut_off)));
        operator.cluster.net.cut.lock().extend([(cut_off, joiner), (joiner, cut_off)]);
        operator.cluster.start_empty_machine(joiner);
        let has_caught_up = |cluster: &Cluster| {
            cluster.net.groups(reached).iter().any(|group| group.node() == joiner && group.is_recovered())
        };
        operator.wait_until(joiner, "one shard has caught up", has_caught_up).await;
        execute_with_retries(&operator.cluster.open, |node| node.handle(reached).unwrap().clone(), Command::Seal).await;
        operator.wait_until(joiner, "a segment is written", |cluster| cluster.has_segments(joiner, reached)).await;
        assert!(operator.cluster.open.get(joiner).is_none(), "the node still waits for the other shard");
        operator.cluster.heal();
        operator.wait_for_stage(joiner, ChangeStage::Active).await;
        operator.finish(&[1, 2, 3, 4]).await
    });
}

#[test]
fn a_cancelled_removal_is_rolled_back_despite_a_kill_at_each_step() {
    for_seeds("a_cancelled_removal_is_rolled_back", || async {
        let mut operator = Operator::start(3, 1, Faults::None).await;
        keep_clients_on(&mut operator, 3).await;
        operator.begin_removal(3).await;
        Simulation::sleep(Duration::from_millis(Simulation::draw() % 300)).await;
        operator.faults = Faults::KillAtEachStep;
        operator.cancel(3).await;
        operator.finish(&[1, 2, 3]).await
    });
}

#[test]
fn the_sole_founder_of_a_grown_cluster_founds_nothing_after_losing_its_journal() {
    for_seeds("the_sole_founder_of_a_grown_cluster", || async {
        let (mut operator, founder) = (Operator::start(1, 1, Faults::None).await, NodeId(1));
        operator.add(2).await;
        operator.add(3).await;
        operator.cluster.wipe_journal(founder);
        let own_groups = |cluster: &Cluster| {
            let groups = ALL_SHARDS.into_iter().flat_map(|shard| cluster.net.groups(shard));
            groups.filter(|group| group.node() == founder).collect::<Vec<_>>()
        };
        // The node is admitted again, and is cut off before any leader reaches its new replicas.
        operator.wait_until(founder, "its replicas run", |cluster| !own_groups(cluster).is_empty()).await;
        isolate(&operator.cluster, founder);
        for _ in 0..30 {
            assert!(own_groups(&operator.cluster).iter().all(|group| !group.is_only_voter()), "a second majority");
            Simulation::sleep(Duration::from_millis(100)).await;
        }
        operator.cluster.heal();
        operator.wait_for_new_generation(1, 0).await;
        operator.finish(&[1, 2, 3]).await
    });
}

#[test]
fn the_only_node_can_be_replaced() {
    for_seeds("the_only_node_can_be_replaced", || async {
        let mut operator = Operator::start(1, 1, Faults::KillAtEachStep).await;
        operator.begin_replacement(1).await;
        operator.cluster.start_empty_machine(NodeId(2));
        operator.see_off(1).await;
        operator.finish(&[2]).await
    });
}

#[test]
fn a_drained_node_leads_nothing_and_keeps_its_vote_across_a_restart() {
    for_seeds("a_drained_node_leads_nothing", || async {
        let mut operator = Operator::start(3, 1, Faults::None).await;
        operator.drain(1).await;
        operator.cluster.power_off(NodeId(1));
        operator.cluster.power_on(NodeId(1));
        // This is longer than leaderships take to return to a preferred leader.
        for _ in 0..100 {
            assert!(ALL_SHARDS.iter().all(|shard| operator.leader_of(*shard) != Some(NodeId(1))));
            Simulation::sleep(Duration::from_millis(100)).await;
        }
        operator.cancel(1).await;
        let leads = |cluster: &Cluster| cluster.leaders().contains(&NodeId(1));
        operator.wait_until(NodeId(1), "the node leads its share again", leads).await;
        operator.finish(&[1, 2, 3]).await
    });
}

#[test]
fn sends_elections_and_restarts_need_no_quorum_of_the_meta_shard() {
    for_seeds("need_no_quorum_of_the_meta_shard", || async {
        let mut operator = Operator::start(7, 1, Faults::None).await;
        // Nodes 1 to 5 are the voters of the meta shard. The data shards keep four of their seven voters.
        (1..=7).for_each(|node| operator.cluster.power_off(NodeId(node)));
        (4..=7).for_each(|node| operator.cluster.power_on(NodeId(node)));
        operator.wait_until(NodeId(4), "four nodes are up", |cluster| cluster.open.all().len() == 4).await;
        let stored = |cluster: &Cluster| -> u64 {
            let node = cluster.open.get(NodeId(7)).unwrap();
            node.shards().iter().map(|shard| shard.read(|state, _| state.stored())).sum()
        };
        let before = stored(&operator.cluster);
        operator.wait_until(NodeId(4), "messages are stored", |cluster| stored(cluster) > before + 20).await;
        assert_eq!(operator.leader_of(ShardId::META), None);
        assert_eq!(operator.request_once(Change::Drain { node: NodeId(7) }).await, Err(ChangeRefused::Unavailable));
        (1..=3).for_each(|node| operator.cluster.power_on(NodeId(node)));
        operator.finish(&[1, 2, 3, 4, 5, 6, 7]).await
    });
}

#[test]
fn a_leader_that_was_paused_cannot_carry_out_a_cancelled_plan() {
    for_seeds("a_leader_that_was_paused", || async {
        let mut operator = Operator::start(5, 1, Faults::None).await;
        keep_clients_on(&mut operator, 5).await;
        let leader = operator.leader_of(ShardId(0)).unwrap();
        let group = operator.cluster.net.groups(ShardId(0)).into_iter().find(|group| group.node() == leader).unwrap();
        let stale = group.membership();
        operator.begin_removal(5).await;
        isolate(&operator.cluster, leader);
        operator.cancel(5).await;
        operator.cluster.heal();

        // The old leader leads again, and only then makes the step that it had decided on.
        operator.wait_until(leader, "the old leader follows", |_| group.membership().term > stale.term).await;
        while group.current_term_if_leader().is_none() {
            operator.cluster.transfer_leadership_to(leader).await;
            Simulation::sleep(Duration::from_secs(2)).await;
        }
        let voters: BTreeSet<ReplicaId> = (1..=4).map(|node| ReplicaId::new(NodeId(node), 0)).collect();
        let is_done = call_on(leader, async move { group.set_voters(&stale, voters).await.is_ok() }).await;
        assert_eq!(is_done, Some(false));
        operator.finish(&[1, 2, 3, 4, 5]).await
    });
}

#[test]
fn a_node_that_is_removed_while_it_is_away_serves_no_fresh_read_and_leaves_when_it_returns() {
    for_seeds("removed_while_it_is_away", || async {
        let mut operator = Operator::start(5, 0, Faults::None).await;
        let partitioned = operator.cluster.open.get(NodeId(4)).unwrap();
        isolate(&operator.cluster, NodeId(4));
        operator.cluster.power_off(NodeId(5));
        for node in [4, 5] {
            operator.begin_removal(node).await;
            operator.wait_for_stage(NodeId(node), ChangeStage::Removed).await;
        }
        let read = call_on(NodeId(4), async move { partitioned.shards()[0].read_barrier().await.is_ok() }).await;
        assert_eq!((read, operator.cluster.has_left(NodeId(4))), (Some(false), false));
        operator.cluster.heal();
        operator.cluster.power_on(NodeId(5));
        operator.see_off(4).await;
        operator.see_off(5).await;
        operator.finish(&[1, 2, 3]).await
    });
}

#[test]
fn a_removal_that_would_lose_the_quorum_is_refused_and_changes_nothing() {
    for_seeds("a_removal_that_would_lose_the_quorum", || async {
        let mut operator = Operator::start(3, 0, Faults::None).await;
        let before = operator.cluster.newest_map();
        operator.cluster.power_off(NodeId(3));
        let refused = operator.request_once(Change::Remove { node: NodeId(2), media: MediaDisposition::NoFiles }).await;
        let (voters, silent) = (vec![NodeId(1), NodeId(3)], vec![NodeId(3)]);
        assert_eq!(refused, Err(ChangeRefused::WouldLoseQuorum { voters, silent }));
        assert_eq!(operator.cluster.newest_map(), before);
        operator.cluster.power_on(NodeId(3));
        operator.finish(&[1, 2, 3]).await
    });
}

#[test]
fn a_node_with_a_full_disk_is_refused_as_a_replacement() {
    for_seeds("a_node_with_a_full_disk", || async {
        let (mut operator, full) = (Operator::start(3, 0, Faults::None).await, NodeId(3));
        operator.wait_until_all_have_the_map().await;
        operator.cluster.disk(full).fail_under("segments/", Operation::Create, ErrorKind::StorageFull);
        execute_with_retries(&operator.cluster.open, |node| node.handles()[0].clone(), Command::Seal).await;
        let is_full = |cluster: &Cluster| cluster.open.get(full).unwrap().health().is_disk_full;
        operator.wait_until(full, "the disk is full", is_full).await;
        let change = Change::Replace { node: NodeId(2), with: Some(full), media: MediaDisposition::NoFiles };
        assert_eq!(operator.request_once(change).await, Err(ChangeRefused::TargetFull(full)));
        operator.cluster.disk(full).heal();
        operator.wait_until(full, "the disk has space", |cluster| !is_full(cluster)).await;
        operator.finish(&[1, 2, 3]).await
    });
}

#[test]
fn an_erasure_seals_the_meta_shard_and_its_map_is_then_read_from_segments() {
    for_seeds("an_erasure_seals_the_meta_shard", || async {
        let mut operator = Operator::start(3, 1, Faults::None).await;
        let erase = Command::Erase { user: UserId(99) };
        let erased = execute_with_retries(&operator.cluster.open, |node| node.handles()[0].clone(), erase).await;
        assert!(!matches!(erased, Outcome::Refused(_)), "{erased:?}");
        let is_complete = |node: &Arc<Sequencer>| {
            let is_sealed = node.membership.as_ref().unwrap().meta_shard().unwrap().core.sealing().published() >= 2;
            is_sealed && node.shards()[0].read(|state, _| state.erasures().list().is_empty())
        };
        Simulation::sleep(Duration::from_secs(1)).await;
        operator
            .wait_until(NodeId(1), "the erasure is complete", |cluster| cluster.open.all().iter().all(is_complete))
            .await;

        let before = operator.cluster.newest_map();
        (1..=3).for_each(|node| operator.cluster.power_off(NodeId(node)));
        (1..=3).for_each(|node| operator.cluster.power_on(NodeId(node)));
        operator.wait_until(NodeId(1), "the map is loaded", |cluster| cluster.newest_map().is_some()).await;
        assert_eq!(operator.cluster.newest_map(), before);
        // The entries that wrote the map are purged, so this node gets the meta shard as segments.
        operator.add(4).await;
        operator.finish(&[1, 2, 3, 4]).await
    });
}

#[test]
fn the_same_seed_gives_membership_changes_the_same_history() {
    let run = |seed| {
        Simulation::new(seed).run(async {
            let mut operator = Operator::start(3, 1, Faults::KillAtEachStep).await;
            operator.add(4).await;
            operator.finish(&[1, 2, 3, 4]).await
        })
    };
    assert_eq!(run(7), run(7));
}

#[test]
fn promoting_a_learner_before_it_has_caught_up_is_detected() {
    assert_detected(InjectedBug::PromoteBeforeCatchUp, "before it has caught up", || async {
        let mut operator = Operator::start(3, 1, Faults::None).await;
        operator.cluster.start_empty_machine(NodeId(4));
        operator.wait_for_map(NodeId(4), "the node is admitted", |map| map.node(NodeId(4)).is_some()).await;
        isolate(&operator.cluster, NodeId(4));
        operator.wait_for_map(NodeId(4), "the node is a member", |map| map.moves_in_progress() == 0).await;
        operator.cluster.heal();
        operator.wait_for_stage(NodeId(4), ChangeStage::Active).await;
        operator.finish(&[1, 2, 3, 4]).await;
    });
}

#[test]
fn reusing_a_replica_id_is_detected() {
    assert_detected(InjectedBug::ReuseReplicaId, "is used for a second log", || async {
        let mut operator = Operator::start(3, 1, Faults::None).await;
        operator.wait_until_all_have_the_map().await;
        operator.cluster.wipe_journal(NodeId(2));
        operator.wait_for_new_generation(2, 0).await;
        operator.finish(&[1, 2, 3]).await;
    });
}

#[test]
fn deleting_a_replica_before_its_removal_is_committed_is_detected() {
    assert_detected(InjectedBug::DeleteBeforeRemovalCommits, "before its removal is committed", || async {
        let mut operator = Operator::start(5, 1, Faults::None).await;
        // The mover of one shard is slow, because its reads of the plan take seconds.
        let meta_leader = operator.leader_of(ShardId::META).unwrap();
        let data_leaders = [0, 1].map(|shard| operator.leader_of(ShardId(shard)).unwrap());
        let slow = data_leaders.into_iter().find(|leader| *leader != meta_leader).unwrap();
        let leaver =
            (1..=5).rev().find(|node| *node != meta_leader.0 && !data_leaders.contains(&NodeId(*node))).unwrap();
        operator.cluster.net.slow_proposals.lock().insert((slow, meta_leader), Duration::from_secs(2));
        operator.begin_removal(leaver).await;
        operator
            .wait_for_map(NodeId(leaver), "the node is drained", |map| {
                map.state_of(NodeId(leaver)).is_none_or(|state| state != NodeState::Draining)
            })
            .await;
        Simulation::sleep(Duration::from_secs(2)).await;
        operator.cluster.net.slow_proposals.lock().clear();
        operator.see_off(leaver).await;
        operator.finish(&(1..=5).filter(|node| *node != leaver).collect::<Vec<_>>()).await;
    });
}

/// Checks that `scenario` passes, and that with the injected bug it fails with a message that contains `expected`.
pub(super) fn assert_detected<F: Future<Output = ()> + 'static>(
    plant: InjectedBug,
    expected: &str,
    scenario: fn() -> F,
) {
    let run = |plant: Option<InjectedBug>| {
        let simulation = std::thread::spawn(move || {
            PLANTED.set(plant);
            Simulation::new(1).run(scenario());
        });
        simulation.join().map_err(|panic| panic.downcast_ref::<String>().cloned().unwrap_or_default())
    };
    assert_eq!(run(None), Ok(()));
    let failure = run(Some(plant)).expect_err("the injected bug was not detected");
    assert!(failure.contains(expected), "{failure}");
}

/// Gives a node a client that never moves. Its drain then takes so long that its removal can be cancelled.
async fn keep_clients_on(operator: &mut Operator, node: u64) {
    operator.wait_until(NodeId(node), "the node is up", |cluster| cluster.open.get(NodeId(node)).is_some()).await;
    operator.cluster.open.get(NodeId(node)).unwrap().count_clients_with(|| 1);
}

pub(super) fn isolate(cluster: &Cluster, node: NodeId) {
    cluster.net.cut.lock().extend(cluster.nodes().iter().flat_map(|other| [(node, *other), (*other, node)]));
}
