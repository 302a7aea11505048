//! Simulates how soon a follower takes over from a leader that is cut off, or whose request to take over is lost.

use std::time::Duration;

use logstore::id::ShardId;

use crate::raft::group::{Group, LEASE_MS};
use crate::runtime::Simulation;
use crate::sim::clients::make_groups;
use crate::sim::cluster::Cluster;
use crate::sim::{PrintSeedOnPanic, seeds};

/// Long enough for the leaders of a new cluster to settle.
pub(super) const SETTLING_TIME: Duration = Duration::from_secs(20);
/// Counted from a heartbeat, the partition covers the leader's next tick but not the one after it.
const PARTITION_TIME: Duration = Duration::from_millis(300);
/// Ends before the lease of that heartbeat does.
const TAKEOVER_TIME: Duration = Duration::from_millis(250);
/// Long enough for a heartbeat to reach the other follower too.
const DELIVERY_TIME: Duration = Duration::from_millis(50);
/// The first follower's timeout, which begins when the heartbeat reaches it.
const FAILOVER_TIME: Duration = Duration::from_millis(LEASE_MS + 200);
/// The longest that the simulated network takes for a pre-vote and its answer.
const ROUND_TRIP_TIME_MAX: Duration = Duration::from_millis(160);

/// Returns a cluster just after a heartbeat, with the leader and the followers of a shard.
async fn after_a_heartbeat() -> (Cluster, Group, Vec<Group>) {
    let cluster = Cluster::start(3);
    make_groups(&cluster.open).await;
    Simulation::sleep(SETTLING_TIME).await;
    let mut followers = cluster.net.groups(ShardId(0));
    let leader = followers.remove(followers.iter().position(|group| group.current_term_if_leader().is_some()).unwrap());
    let heard = followers[0].last_leader_contact();
    while followers[0].last_leader_contact() == heard {
        Simulation::sleep(Duration::from_millis(1)).await;
    }
    (cluster, leader, followers)
}

async fn silence_the_leader() {
    let (mut cluster, leader, followers) = after_a_heartbeat().await;
    let has_election_begun = || cluster.net.pre_votes.lock().contains(&leader.shard());
    cluster.net.pre_votes.lock().clear();
    Simulation::sleep(DELIVERY_TIME).await;
    cluster.net.cut.lock().extend(followers.iter().map(|follower| (leader.node(), follower.node())));
    Simulation::sleep(PARTITION_TIME).await;
    assert!(!has_election_begun(), "a follower did not wait for the lease");
    Simulation::sleep(FAILOVER_TIME - PARTITION_TIME - DELIVERY_TIME).await;
    assert!(has_election_begun(), "the followers wait for the silent leader's turn, or for their next tick");
    Simulation::sleep(ROUND_TRIP_TIME_MAX).await;
    assert!(followers.iter().any(|group| group.leader() != Some(leader.node())), "the pre-vote was refused");
    cluster.heal();
    cluster.check_final_state(&[]).await;
}

async fn lose_a_transfer_request() {
    let (mut cluster, leader, followers) = after_a_heartbeat().await;
    let has_election_begun = || followers.iter().any(|group| group.leader() != Some(leader.node()));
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
        let _replay = PrintSeedOnPanic(seed, "sim::scenarios::takeover");
        Simulation::new(seed).run(lose_a_transfer_request());
    }
}

#[test]
fn an_election_begins_soon_after_the_lease_ends() {
    for seed in seeds() {
        let _replay = PrintSeedOnPanic(seed, "sim::scenarios::takeover");
        Simulation::new(seed).run(silence_the_leader());
    }
}
