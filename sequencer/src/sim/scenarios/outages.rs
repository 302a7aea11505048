//! Every accepted change ends or names its obstacle while nodes stay down, and ends once they are back. Unlike
//! `obstacles`, these clusters run Raft, and the obstacle is the one that a node reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{NodeId, ShardId};

use super::membership::for_seeds;
use crate::Sequencer;
use crate::cluster::{Change, obstacle};
use crate::runtime::Simulation;
use crate::sim::changes::{Faults, Operator, STAGE_TIMEOUT};
use crate::sim::faults::FaultTarget;
use crate::sim::members::call_on;
use crate::sim::placement::{Layout, zone_mate};

/// The time that a change gets between two looks at it. An undisturbed one ends sooner.
const LOOK_INTERVAL: Duration = Duration::from_secs(4);
/// A node that stays in the cluster and stays up, so that it can be asked.
const ASKED: NodeId = NodeId(3);

#[test]
fn changes_of_members_end_or_name_their_obstacle() {
    let waits = for_seeds("changes_of_members_end_or_name", || async {
        let mut operator = Operator::start(3, 0, Faults::None).await;
        let mut waits = change_members_during_outages(&mut operator, [4, 5]).await;
        // Random outages can miss every change, but this one hits a node that has just been admitted.
        admit(&mut operator, 6).await;
        waits += suffer_outage_of(&mut operator, &[NodeId(6)]).await;
        wait_until_done(&mut operator, 6).await;
        operator.finish(&[3, 4, 5, 6]).await;
        waits
    });
    assert!(waits.iter().sum::<usize>() > 0, "no change had to wait");
}

#[test]
fn changes_of_a_placed_cluster_end_or_name_their_obstacle() {
    let waits = for_seeds("changes_of_a_placed_cluster_end_or_name", || async {
        let mut operator = Operator::start_placed(Layout::placed(), 0, Faults::None).await;
        let from = operator.nodes_of(ShardId(0)).await[0];
        let to = zone_mate(from);
        begin_move(&mut operator, from, to).await;
        let mut waits = suffer_outage(&mut operator).await;
        operator.wait_until_settled().await;
        // Random outages can miss every change, but this one hits the target of a move that has just begun.
        begin_move(&mut operator, to, from).await;
        waits += suffer_outage_of(&mut operator, &[from]).await;
        operator.wait_until_settled().await;
        waits += change_members_during_outages(&mut operator, [7, 8]).await;
        operator.change_placement(|node| async move { node.rebalance(false).await }).await.unwrap();
        waits += suffer_outage(&mut operator).await;
        operator.finish_placed().await;
        waits
    });
    assert!(waits.iter().sum::<usize>() > 0, "no change had to wait");
}

async fn begin_move(operator: &mut Operator, from: NodeId, to: NodeId) {
    let request = move |node: Arc<Sequencer>| async move { node.move_replica(ShardId(0), from, to, false).await };
    operator.change_placement(request).await.unwrap();
}

/// Drains node 3, adds a node, removes node 1 and replaces node 2. Returns the number of obstacles that were named.
async fn change_members_during_outages(operator: &mut Operator, [added, successor]: [u64; 2]) -> usize {
    operator.wait_until_all_have_the_map().await;
    operator.request(Change::Drain { node: NodeId(3) }).await.unwrap();
    let mut waits = suffer_outage(operator).await;
    wait_until_done(operator, 3).await;
    operator.cancel(3).await;
    waits += join_during_outage(operator, added).await;
    operator.begin_removal(1).await;
    waits += suffer_outage(operator).await;
    operator.see_off(1).await;
    operator.begin_replacement(2).await;
    waits += join_during_outage(operator, successor).await;
    operator.see_off(2).await;
    waits
}

async fn admit(operator: &mut Operator, node: u64) {
    operator.cluster.start_empty_machine(NodeId(node));
    operator.wait_for_map(NodeId(node), "the node is admitted", |map| map.node(NodeId(node)).is_some()).await;
}

async fn join_during_outage(operator: &mut Operator, node: u64) -> usize {
    admit(operator, node).await;
    let waits = suffer_outage(operator).await;
    wait_until_done(operator, node).await;
    waits
}

async fn wait_until_done(operator: &mut Operator, node: u64) {
    let node = NodeId(node);
    operator
        .wait_for_map(node, "the change ends", |map| map.progress(node).is_some_and(|change| change.is_done()))
        .await;
}

/// Powers off one or two nodes at a random step. Returns the number of obstacles.
async fn suffer_outage(operator: &mut Operator) -> usize {
    Simulation::sleep(Duration::from_millis(Simulation::draw() % 600)).await;
    let mut others = operator.cluster.nodes().to_vec();
    others.retain(|node| *node != ASKED);
    let mut down = Vec::from([(); 2].map(|()| others[Simulation::draw() as usize % others.len()]));
    down.dedup();
    suffer_outage_of(operator, &down).await
}

/// Powers off nodes until every change has ended or names an obstacle. Returns the number of obstacles.
async fn suffer_outage_of(operator: &mut Operator, down: &[NodeId]) -> usize {
    down.iter().for_each(|node| operator.cluster.power_off(*node));
    let deadline = Simulation::elapsed() + STAGE_TIMEOUT;
    let obstacles = loop {
        Simulation::sleep(LOOK_INTERVAL).await;
        let node = operator.cluster.open.get(ASKED).unwrap();
        if let Some(obstacles) = call_on(ASKED, obstacles_at(node)).await.unwrap() {
            break obstacles;
        }
        assert!(
            Simulation::elapsed() < deadline,
            "a change hangs without a reason while {down:?} are down: {}",
            operator.describe()
        );
    };
    down.iter().for_each(|node| operator.cluster.power_on(*node));
    operator
        .wait_until(ASKED, "the nodes are back", |cluster| {
            down.iter().all(|node| cluster.open.get(*node).is_some() || cluster.has_left(*node))
        })
        .await;
    obstacles.len()
}

/// The obstacles of all unfinished changes and moves. `None` if one of them has none.
async fn obstacles_at(node: Arc<Sequencer>) -> Option<Vec<String>> {
    let (map, health) = node.cluster_health(&BTreeMap::new()).await?;
    let mut obstacles = Vec::new();
    for record in map.nodes() {
        let progress = Sequencer::progress_with_obstacle(&map, record.node, &health).await?;
        if !progress.is_done() {
            obstacles.push(progress.obstacle?);
        }
    }
    if map.moving_shards().next().is_some() {
        obstacles.push(obstacle::of_moves(&map, &health)?);
    }
    Some(obstacles)
}
