//! Simulates a brief partition that loses a leader's request to take over from it.

use std::time::Duration;

use logstore::id::ShardId;

use crate::runtime::Simulation;
use crate::sim::clients::make_groups;
use crate::sim::cluster::Cluster;
use crate::sim::{PrintSeedOnPanic, seeds};

/// Long enough for the leaders of a new cluster to settle.
const SETTLING_TIME: Duration = Duration::from_secs(20);
/// Counted from a heartbeat, the partition covers the leader's next tick but not the one after it.
const PARTITION_TIME: Duration = Duration::from_millis(300);
/// Ends before the lease of that heartbeat does.
const TAKEOVER_TIME: Duration = Duration::from_millis(250);

async fn lose_a_transfer_request() {
    let mut cluster = Cluster::start(3);
    make_groups(&cluster.open).await;
    Simulation::sleep(SETTLING_TIME).await;
    let mut followers = cluster.net.groups(ShardId(0));
    let leader = followers.remove(followers.iter().position(|group| group.current_term_if_leader().is_some()).unwrap());
    let heard = followers[0].last_leader_contact();
    let has_election_begun = || followers.iter().any(|group| group.leader() != Some(leader.node()));
    while followers[0].last_leader_contact() == heard {
        Simulation::sleep(Duration::from_millis(1)).await;
    }

    cluster.net.cut.lock().extend(followers.iter().map(|follower| (leader.node(), follower.node())));
    leader.set_excluded_leaders([leader.node()]);
    Simulation::sleep(PARTITION_TIME).await;
    assert!(!has_election_begun(), "the request was not lost");
    cluster.heal();
    Simulation::sleep(TAKEOVER_TIME).await;
    assert!(has_election_begun(), "the followers wait for an election timeout");
    leader.set_excluded_leaders([]);
    cluster.check_final_state(&[]).await;
}

#[test]
fn a_lost_transfer_request_is_repeated() {
    for seed in seeds() {
        let _replay = PrintSeedOnPanic(seed, "sim::scenarios::lost_transfer");
        Simulation::new(seed).run(lose_a_transfer_request());
    }
}
