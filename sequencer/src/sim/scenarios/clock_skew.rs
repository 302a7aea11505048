//! Simulates a three-node cluster whose leader's clock is repeatedly set an hour ahead or behind. Clients must not be
//! affected, even if another node has been down for a long time. A node that restarts with a wrong clock must not lead
//! if both of its peers return with it.

use std::time::Duration;

use logstore::id::{NodeId, ShardId};

use crate::Clock;
use crate::runtime::{self, Simulation};
use crate::sim::clients::{make_groups, start_clients};
use crate::sim::cluster::Cluster;
use crate::sim::faults::FaultTarget;
use crate::sim::{PrintSeedOnPanic, SimulatedClock, seeds};

const HOUR_MS: i64 = 3_600_000;
/// How long the leader's clock stays wrong. This is long enough for leadership to move to another node. It is also
/// short enough that, if leadership did not move, the timestamps in the log would show it.
const SKEW_DURATION: Duration = Duration::from_secs(2);
/// Time within which all nodes have polled each other's clocks.
const ALL_CLOCKS_POLLED_WITHIN: Duration = Duration::from_secs(2);
/// How long one node stays down. It is long enough for that node's clock samples to expire, provided that enough other
/// nodes respond.
const DOWNTIME: Duration = Duration::from_secs(11 * 60);

async fn start_cluster() -> Cluster {
    let cluster = Cluster::start(3);
    // A real node has the founders in its configuration, so its first poll of the clocks includes them all.
    cluster.net.known.lock().extend(cluster.nodes());
    runtime::spawn(cluster.open.clone().check_invariants_periodically());
    make_groups(&cluster.open).await;
    cluster
}

/// Applies each offset in turn to the current leader's clock, while clients write.
async fn skew_leader_clocks(cluster: &Cluster, all_ahead_ms: &[i64]) {
    let until = Simulation::elapsed() + (SKEW_DURATION + ALL_CLOCKS_POLLED_WITHIN) * all_ahead_ms.len() as u32;
    let clients = start_clients(&cluster.open, until);
    for ahead_ms in all_ahead_ms {
        let leader = cluster.leaders()[0];
        cluster.set_clock(leader, *ahead_ms);
        Simulation::sleep(SKEW_DURATION).await;
        assert!(
            !cluster.leaders().contains(&leader),
            "node {leader} is still a leader despite its wrong clock; {}",
            cluster.open.describe_nodes()
        );
        assert_log_time_is_right(cluster);
        cluster.set_clock(leader, 0);
        Simulation::sleep(ALL_CLOCKS_POLLED_WITHIN).await;
    }
    for client in clients {
        let written = client.done().await.expect("the client task finishes");
        assert!(written.stored > 50 && written.skewed == 0, "{written:?}");
    }
}

/// Asserts that each shard's log time is within the allowed clock tolerance of the true time. This must hold because
/// messages arrive constantly.
fn assert_log_time_is_right(cluster: &Cluster) {
    let now = SimulatedClock.now().0;
    for shard in cluster.open.all().iter().flat_map(|node| node.shards()) {
        let time = shard.read(|state, _| state.time()).0;
        assert!(time.abs_diff(now) <= 1_000, "shard {} has log time {time}, but the true time is {now}", shard.id());
    }
}

#[test]
fn an_hour_of_skew_on_the_leaders_clock_affects_no_client() {
    for seed in seeds() {
        let _replay = PrintSeedOnPanic(seed, "sim::scenarios::clock_skew");
        Simulation::new(seed).run(async {
            let mut cluster = start_cluster().await;
            skew_leader_clocks(&cluster, &[HOUR_MS, -HOUR_MS, 600, -HOUR_MS]).await;
            cluster.heal();
            cluster.check_final_state(&[]).await;
        });
    }
}

/// Retention is measured in log time. If that ran an hour ahead, messages would be removed an hour early.
#[test]
fn an_hour_of_skew_affects_no_client_when_only_two_nodes_are_up() {
    for seed in seeds() {
        let _replay = PrintSeedOnPanic(seed, "sim::scenarios::clock_skew");
        Simulation::new(seed).run(async {
            let mut cluster = start_cluster().await;
            Simulation::sleep(ALL_CLOCKS_POLLED_WITHIN).await;
            cluster.power_off(NodeId(3));
            Simulation::sleep(DOWNTIME).await;
            skew_leader_clocks(&cluster, &[HOUR_MS, -HOUR_MS]).await;
            cluster.power_on(NodeId(3));
            cluster.heal();
            cluster.check_final_state(&[]).await;
        });
    }
}

/// Cuts the power of all nodes. `wrong` returns an hour ahead with one peer, and the other peer a little later.
async fn restart_with_a_wrong_clock(wrong: NodeId) {
    let mut cluster = start_cluster().await;
    // The logs become equal, so that every node can win an election.
    Simulation::sleep(ALL_CLOCKS_POLLED_WITHIN).await;
    let until = Simulation::elapsed() + SKEW_DURATION;
    let nodes = cluster.nodes().to_vec();
    nodes.iter().for_each(|node| cluster.power_off(*node));
    cluster.set_clock(wrong, HOUR_MS);
    cluster.power_on(wrong);
    for (node, delay_ms) in nodes.into_iter().filter(|node| *node != wrong).zip([0, 150]) {
        Simulation::sleep(Duration::from_millis(delay_ms)).await;
        cluster.power_on(node);
    }
    while Simulation::elapsed() < until {
        for group in [ShardId(0), ShardId(1)].into_iter().flat_map(|shard| cluster.net.groups(shard)) {
            let leads = group.node() == wrong && group.current_term_if_leader().is_some();
            assert!(!leads, "the node with the wrong clock leads {:?}", group.shard());
        }
        Simulation::sleep(Duration::from_millis(10)).await;
    }
    // Until a node knows three clocks, it gives its clients its own time.
    for client in start_clients(&cluster.open, until + SKEW_DURATION) {
        let written = client.done().await.expect("the client task finishes");
        assert!(written.stored > 0 && written.skewed == 0, "{written:?}");
    }
    assert_log_time_is_right(&cluster);
    cluster.heal();
    cluster.check_final_state(&[]).await;
}

#[test]
fn a_node_whose_clock_is_wrong_after_a_power_loss_does_not_lead() {
    for seed in seeds() {
        let _replay = PrintSeedOnPanic(seed, "sim::scenarios::clock_skew");
        // These are the preferred leaders of the two shards.
        for wrong in [NodeId(1), NodeId(2)] {
            Simulation::new(seed).run(restart_with_a_wrong_clock(wrong));
        }
    }
}
