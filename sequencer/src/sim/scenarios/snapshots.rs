//! Tests consistent snapshots of a simulated cluster. Its two shards have different leaders and constantly send each
//! other messages (effects).

use std::sync::Arc;
use std::time::Duration;

use logstore::SegmentSet;
use logstore::id::{ClientMsgId, LogIndex, NodeId};

use crate::node::Sequencer;
use crate::runtime::{self, Simulation};
use crate::sim::clients::execute_with_retries;
use crate::sim::cluster::{Cluster, RunningNodes};
use crate::sim::faults::FaultTarget;
use crate::sim::{PrintSeedOnPanic, seeds};
use crate::state::name_home;
use crate::store::causality;
use crate::{AccountSeed, Command, Error};

const CLIENT_COUNT: u128 = 4;
const SNAPSHOT_COUNT: usize = 12;
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Registers user names continuously. Each registration sends a cross-shard message from the name's shard to the
/// account's shard, which sends one back.
async fn register_names_forever(open: Arc<RunningNodes>, client: u128) {
    for number in 1..u128::MAX {
        let (name, request) = (format!("user {client} {number}"), ClientMsgId(client << 32 | number));
        let home = name_home(&name);
        let command = Command::ClaimName { name, looks: Vec::new(), seed: AccountSeed::default(), request };
        execute_with_retries(&open, |sequencer: &Sequencer| sequencer.handle_of(home).clone(), command).await;
    }
}

/// Starts a cluster in which nodes 1 and 2 lead a shard each, and its clients.
async fn busy_cluster() -> Cluster {
    let cluster = Cluster::start(3);
    while cluster.open.all().len() < 3 {
        Simulation::sleep(Duration::from_millis(50)).await;
    }
    for (place, to) in NODES.into_iter().take(2).enumerate() {
        while !cluster.open.get(to).unwrap().shards()[place].leads() {
            for node in cluster.open.all().iter().filter(|node| node.shards()[place].leads()) {
                let _ = node.shards()[place].hand_over(to).await;
            }
            Simulation::sleep(Duration::from_millis(50)).await;
        }
    }
    (0..CLIENT_COUNT).for_each(|client| drop(runtime::spawn(register_names_forever(cluster.open.clone(), client))));
    cluster
}

async fn sleep_briefly() {
    Simulation::sleep(Duration::from_millis(20 + Simulation::draw() % 50)).await;
}

/// Makes snapshot attempts at node 3 without retrying, and returns how many fail the causal consistency check.
async fn count_failed_snapshot_attempts(cluster: &Cluster) -> usize {
    let (node, mut failed) = (cluster.open.get(NodeId(3)).unwrap(), 0);
    for _ in 0..SNAPSHOT_COUNT {
        sleep_briefly().await;
        failed += usize::from(!node.cut(true).await.unwrap().check_causal_consistency().await.unwrap());
    }
    failed
}

/// Takes snapshots at node 3. Each must be causally consistent, and must include everything that any node had applied
/// before the snapshot began. A snapshot may fail only by running out of attempts.
async fn assert_snapshots_are_causal(cluster: &Cluster) -> usize {
    let (node, mut made) = (cluster.open.get(NodeId(3)).unwrap(), 0);
    for _ in 0..SNAPSHOT_COUNT {
        sleep_briefly().await;
        let applied = |place: usize| cluster.open.all().iter().map(|node| node.shards()[place].applied()).max();
        let before = [applied(0), applied(1)];
        match node.cut(false).await.unwrap().sealed().await {
            Ok(sets) => {
                assert_eq!(causality::check(&sets).unwrap(), []);
                assert!(sets.iter().zip(before).all(|(set, before)| last_sealed_index(set) >= before));
                made += 1;
            }
            Err(error) => assert!(matches!(error, Error::NoCausalCut { attempts: 5, .. }), "{error}"),
        }
    }
    made
}

fn last_sealed_index(set: &SegmentSet) -> Option<LogIndex> {
    set.manifest().checkpoint().map(|checkpoint| checkpoint.seal.index)
}

fn sum_over_seeds<F: Future<Output = usize>>(story: impl Fn() -> F) -> usize {
    let run = |seed| {
        let _replay = PrintSeedOnPanic(seed, "sim::scenarios::snapshots");
        Simulation::new(seed).run(story())
    };
    seeds().map(run).sum()
}

#[test]
fn the_first_snapshot_attempt_is_consistent_across_shards_when_all_nodes_pause_effects() {
    assert_eq!(sum_over_seeds(|| async { count_failed_snapshot_attempts(&busy_cluster().await).await }), 0);
}

#[test]
fn snapshots_stay_causally_consistent_when_older_nodes_cannot_pause_cross_shard_effects() {
    let failed = sum_over_seeds(|| async {
        let cluster = busy_cluster().await;
        cluster.net.without_holds.lock().extend(NODES);
        assert!(assert_snapshots_are_causal(&cluster).await > 0);
        // This delay makes one shard take its snapshot well after the other. That leaves time for the first shard to
        // send a cross-shard message (an effect) after its own snapshot, and for the second shard to apply it before
        // taking its snapshot.
        cluster.net.slow_proposals.lock().insert((NodeId(3), NodeId(2)), Duration::from_millis(60));
        count_failed_snapshot_attempts(&cluster).await
    });
    assert!(failed > 0, "no attempt failed the causality check, so the check was not exercised");
}

#[test]
fn an_unresponsive_node_does_not_block_a_snapshot() {
    sum_over_seeds(|| async {
        let mut cluster = busy_cluster().await;
        let cut_off = [NodeId(2), NodeId(3)].into_iter().flat_map(|node| [(NodeId(1), node), (node, NodeId(1))]);
        cluster.net.cut.lock().extend(cut_off);
        cluster.power_off(NodeId(1));
        while cluster.open.all().iter().all(|node| !node.shards()[0].leads()) {
            sleep_briefly().await;
        }
        assert_eq!(assert_snapshots_are_causal(&cluster).await, SNAPSHOT_COUNT);
        0
    });
}
