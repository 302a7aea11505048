//! Simulates a three-node cluster whose leader's clock is repeatedly set an hour ahead or behind. Clients must not be
//! affected, even if another node has been down for a long time.

use std::time::Duration;

use logstore::id::NodeId;

use crate::Clock;
use crate::runtime::{self, Simulation};
use crate::sim::clients::{CLIENT_COUNT, Client, make_groups};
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
    runtime::spawn(cluster.open.clone().check_invariants_periodically());
    make_groups(&cluster.open).await;
    cluster
}

/// Applies each offset in turn to the current leader's clock, while clients write.
async fn skew_leader_clocks(cluster: &Cluster, all_ahead_ms: &[i64]) {
    let until = Simulation::elapsed() + (SKEW_DURATION + ALL_CLOCKS_POLLED_WITHIN) * all_ahead_ms.len() as u32;
    let clients =
        (0..CLIENT_COUNT).map(|number| runtime::spawn(Client::new(number, cluster.open.clone()).write(until)));
    let clients: Vec<_> = clients.collect();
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
