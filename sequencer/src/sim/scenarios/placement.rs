//! Clusters with a replica count: moves, rebuilds and the loss of a zone, under load and faults. Unless a test says
//! otherwise, the cluster has six nodes in three zones, and three replicas of each of its four shards.

use std::time::Duration;

use logstore::id::{NodeId, ShardId, UserId};

use super::membership::{for_seeds, isolate};
use crate::cluster::ClusterMap;
use crate::runtime::Simulation;
use crate::sim::changes::{Faults, Operator, RunTotals};
use crate::sim::clients::execute_with_retries;
use crate::sim::cluster::Cluster;
use crate::sim::faults::FaultTarget;
use crate::sim::members::call_on;
use crate::sim::placement::{FOUNDERS, Layout, zone_mate};
use crate::{Command, Outcome};

const FIRST: ShardId = ShardId(0);
/// How long a node may be down in the tests in which its replicas are rebuilt.
const SHORT_REBUILD_DELAY: Duration = Duration::from_secs(3);

/// Founds a cluster, moves all replicas of one shard so that it keeps none of its founders, and moves one of them back.
async fn move_a_shard_away_and_back(faults: Faults) -> RunTotals {
    let mut operator = Operator::start_placed(Layout::placed(), 3, faults).await;
    let shard = ShardId((Simulation::draw() % 4) as u16);
    let founders = operator.nodes_of(shard).await;
    for (done, from) in founders.iter().enumerate() {
        operator.move_replica(shard, *from, zone_mate(*from)).await;
        if done == 0 {
            // The later replicas must then be copied as segments.
            execute(&operator, shard, Command::Seal).await;
        }
    }
    operator.move_replica(shard, zone_mate(founders[2]), founders[2]).await;
    operator.finish_placed().await
}

#[test]
fn moves_survive_a_kill_at_each_step() {
    let runs = for_seeds("moves_survive_a_kill", || move_a_shard_away_and_back(Faults::KillAtEachStep));
    assert!(
        runs.iter().all(|run| run.messages > 200 && run.faults >= 8),
        "too little load or too few faults: {runs:?}"
    );
}

#[test]
fn moves_survive_mixed_faults() {
    let runs = for_seeds("moves_survive_mixed_faults", || move_a_shard_away_and_back(Faults::Mixed));
    assert!(
        runs.iter().all(|run| run.messages > 200 && run.faults >= 4),
        "too little load or too few faults: {runs:?}"
    );
}

#[test]
fn every_shard_serves_while_a_zone_is_lost_in_the_middle_of_a_move() {
    for_seeds("every_shard_serves_while_a_zone_is_lost", || async {
        let layout = Layout::placed().rebuilding_after(SHORT_REBUILD_DELAY);
        let mut operator = Operator::start_placed(layout, 3, Faults::None).await;
        let from = operator.nodes_of(FIRST).await[0];
        let to = zone_mate(from);
        operator.change_placement(|node| async move { node.move_replica(FIRST, from, to, false).await }).await.unwrap();
        Simulation::sleep(Duration::from_millis(Simulation::draw() % 1_000)).await;
        let lost = NodeId(1 + Simulation::draw() % FOUNDERS);
        let zone = [lost, zone_mate(lost)];
        zone.iter().for_each(|node| operator.cluster.power_off(*node));
        Simulation::sleep(3 * SHORT_REBUILD_DELAY).await;
        let map = operator.cluster.newest_map().unwrap();
        assert!(!zone.iter().any(|node| map.is_silent(*node)), "the replicas of a whole zone must not be rebuilt");
        for node in (1..=FOUNDERS).map(NodeId).filter(|node| !zone.contains(node)) {
            assert!(can_write_to_every_shard(&operator.cluster, node).await, "node {node} cannot reach every shard");
        }
        zone.iter().for_each(|node| operator.cluster.power_on(*node));
        operator.finish_placed().await
    });
}

#[test]
fn the_replicas_of_a_silent_node_are_rebuilt_and_it_deletes_them_when_it_returns() {
    for_seeds("the_replicas_of_a_silent_node", || async {
        let layout = Layout::placed().rebuilding_after(SHORT_REBUILD_DELAY);
        let mut operator = Operator::start_placed(layout, 1, Faults::None).await;
        let silent = operator.nodes_of(FIRST).await[0];
        operator.cluster.power_off(silent);
        let is_rebuilt = |map: &ClusterMap| map.shards_on(silent).is_empty() && map.moves_in_progress() == 0;
        operator.wait_for_map(silent, "the replicas are rebuilt", is_rebuilt).await;

        // The silent node's files still hold the user's data, so the erasure must wait for it.
        execute(&operator, FIRST, Command::Erase { user: UserId(99) }).await;
        let is_erasing = |cluster: &Cluster| {
            let mut replicas = cluster.open.all().into_iter().filter_map(|node| node.handles()[0].local());
            replicas.any(|shard| shard.read(|state, _| !state.erasures().list().is_empty()))
        };
        Simulation::sleep(Duration::from_secs(10)).await;
        assert!(is_erasing(&operator.cluster), "the erasure did not wait for a retired replica");
        operator.cluster.power_on(silent);
        operator.wait_until(silent, "the erasure is complete", |cluster| !is_erasing(cluster)).await;
        operator.finish_placed().await
    });
}

#[test]
fn a_zone_whose_disks_are_all_lost_is_replaced_in_either_order() {
    for order in [[3, 6], [6, 3]] {
        for_seeds("a_zone_whose_disks_are_all_lost", move || async move {
            let mut operator = Operator::start_placed(Layout::placed(), 1, Faults::None).await;
            operator.wait_until_settled().await;
            order.iter().for_each(|node| operator.cluster.discard_machine(NodeId(*node)));
            for node in order {
                operator.begin_replacement(node).await;
                operator.cluster.start_empty_machine(NodeId(node));
                operator.wait_for_new_generation(node, 0).await;
            }
            operator.finish_placed().await
        });
    }
}

#[test]
fn a_node_that_loses_its_journal_gets_new_replicas() {
    for_seeds("a_node_that_loses_its_journal_gets", || async {
        let mut operator = Operator::start_placed(Layout::placed(), 1, Faults::None).await;
        let from = operator.nodes_of(FIRST).await[0];
        let wiped = zone_mate(from);
        operator.move_replica(FIRST, from, wiped).await;
        operator.cluster.wipe_journal(wiped);
        operator.faults = Faults::Mixed;
        operator.wait_for_new_generation(wiped.0, 0).await;
        operator.finish_placed().await
    });
}

#[test]
fn two_founders_that_forget_the_moves_of_a_shard_do_not_found_it_again() {
    for_seeds("two_founders_that_forget", || async {
        let mut operator = Operator::start_placed(Layout::placed(), 1, Faults::None).await;
        let founders = operator.nodes_of(FIRST).await;
        for from in &founders {
            operator.move_replica(FIRST, *from, zone_mate(*from)).await;
        }
        operator.wait_until_settled().await;
        // A majority of the shard's founders starts as if for the first time. The checker fails if either runs its old
        // replica. They are reset one after the other, so that no other shard loses two replicas at once.
        for founder in &founders[..2] {
            operator.cluster.reset_founder(*founder, FOUNDERS);
            operator.wait_until_settled().await;
        }
        operator.finish_placed().await
    });
}

#[test]
fn a_shard_restarts_without_a_quorum_of_the_meta_shard() {
    for_seeds("a_shard_restarts_without_a_quorum", || async {
        let mut operator = Operator::start_placed(Layout::placed(), 0, Faults::None).await;
        let before = operator.nodes_of(FIRST).await;
        operator.move_replica(FIRST, before[0], zone_mate(before[0])).await;
        operator.wait_until_settled().await;
        let (moved, other, remote) = (zone_mate(before[0]), before[1], before[0]);
        (1..=FOUNDERS).for_each(|node| operator.cluster.power_off(NodeId(node)));
        [moved, other].iter().for_each(|node| operator.cluster.power_on(*node));
        operator.wait_until(moved, "two nodes are up", |cluster| cluster.open.all().len() == 2).await;
        tell(&operator, "test/name", "value").await;
        assert_eq!(operator.leader_of(ShardId::META), None);

        (1..=FOUNDERS)
            .map(NodeId)
            .filter(|node| ![moved, other].contains(node))
            .for_each(|node| operator.cluster.power_on(node));
        let has_copy = |cluster: &Cluster| {
            cluster.open.get(remote).is_some_and(|node| node.facts().get("test/name") == Some("value"))
        };
        operator.wait_until(remote, "a node without the first shard has the metadata", has_copy).await;
        operator.finish_placed().await
    });
}

#[test]
fn a_replica_that_is_cut_off_while_it_is_replaced_serves_no_fresh_read() {
    for_seeds("a_replica_that_is_cut_off", || async {
        let layout = Layout::placed().rebuilding_after(SHORT_REBUILD_DELAY);
        let mut operator = Operator::start_placed(layout, 0, Faults::None).await;
        operator.wait_until_settled().await;
        let cut_off = operator.leader_of(FIRST).unwrap();
        let replica = operator.cluster.open.get(cut_off).unwrap().handles()[0].local().unwrap();
        isolate(&operator.cluster, cut_off);
        operator.wait_for_map(cut_off, "the replica is retired", |map| map.replica_on(FIRST, cut_off).is_none()).await;
        assert_eq!(call_on(cut_off, async move { replica.read_barrier().await.is_ok() }).await, Some(false));
        operator.finish_placed().await
    });
}

#[test]
fn a_node_joins_takes_over_replicas_and_another_leaves() {
    for_seeds("a_node_joins_takes_over_replicas", || async {
        let mut operator = Operator::start_placed(Layout::placed(), 1, Faults::None).await;
        operator.faults = Faults::Mixed;
        operator.add(7).await;
        operator.begin_removal(1).await;
        operator.see_off(1).await;
        operator.change_placement(|node| async move { node.rebalance(false).await }).await.unwrap();
        operator
            .wait_for_map(NodeId(7), "the new node has a replica", |map| !map.shards_on(NodeId(7)).is_empty())
            .await;
        operator.finish_placed().await
    });
}

#[test]
fn a_cluster_with_every_shard_on_five_nodes_drops_to_three_replicas() {
    for_seeds("drops_to_three_replicas", || async {
        let mut operator = Operator::start(4, 2, Faults::None).await;
        operator.add(5).await;
        operator.change_placement(|node| async move { node.set_replica_count(3, false).await }).await.unwrap();
        operator.faults = Faults::KillAtEachStep;
        operator.wait_until_settled().await;
        operator.finish_placed().await
    });
}

#[test]
fn the_same_seed_gives_a_move_the_same_history() {
    let run = |seed| {
        Simulation::new(seed).run(async {
            let mut operator = Operator::start_placed(Layout::placed(), 1, Faults::None).await;
            let from = operator.nodes_of(FIRST).await[0];
            operator.move_replica(FIRST, from, zone_mate(from)).await;
            operator.finish_placed().await
        })
    };
    assert_eq!(run(7), run(7));
}

pub(super) async fn execute(operator: &Operator, shard: ShardId, command: Command) {
    let outcome =
        execute_with_retries(&operator.cluster.open, |node| node.handle(shard).unwrap().clone(), command).await;
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
}

async fn tell(operator: &Operator, name: &str, value: &str) {
    execute(operator, FIRST, Command::Tell { name: name.to_owned(), value: Some(value.to_owned()) }).await;
}

async fn can_write_to_every_shard(cluster: &Cluster, id: NodeId) -> bool {
    let node = cluster.open.get(id).unwrap();
    let writes = async move {
        let probes = futures::future::join_all(node.handles().iter().map(|handle| handle.probe())).await;
        probes.iter().all(Result::is_ok)
    };
    call_on(id, writes).await == Some(true)
}
