//! Takes the single steps of membership changes on a bare Raft group, and stages the races in which a replica that was
//! away, wiped or created again could form a second majority.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{NodeId, ReplicaId, ShardId};
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::{Journal, JournalOptions};
use parking_lot::Mutex;

use crate::raft::change::MembershipChangeError;
use crate::raft::clock::ClusterClock;
use crate::raft::group::Group;
use crate::raft::lost_entries::detect_lost_entries;
use crate::raft::network::Peers;
use crate::raft::replica_id::{create_replica, stored_replica_id};
use crate::raft::ticker::Ticker;
use crate::raft::transport::Replica;
use crate::rpc::Replicas;
use crate::runtime::{self, Machine, Simulation};
use crate::shard::core::ShardCore;
use crate::sim::network::{Net, SimulatedTransport};
use crate::sim::{SimulatedClock, open_journal};
use crate::store::NothingSealed;
use crate::{Error, Result};

const SHARD: ShardId = ShardId(0);
const FOUNDERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Simulated time that is enough for several elections and leadership transfers.
const PATIENCE: Duration = Duration::from_secs(20);

fn founder(node: u64) -> ReplicaId {
    NodeId(node).into()
}

fn joined(node: u64) -> ReplicaId {
    ReplicaId::new(NodeId(node), 1)
}

/// A powered-on node.
struct RunningNode {
    journal: Journal,
    replicas: Replicas,
    /// Why the node's replica did not start.
    error: Option<Error>,
}

#[derive(Clone, Default)]
struct Scenario {
    net: Arc<Net>,
    disks: Arc<Mutex<BTreeMap<NodeId, FaultyDisk>>>,
    running: Arc<Mutex<BTreeMap<NodeId, RunningNode>>>,
}

impl Scenario {
    /// Runs `story` on a group of three founders that has elected a leader.
    fn run<F: Future<Output = ()> + Send + 'static>(story: impl FnOnce(Scenario) -> F + Send + 'static) {
        Simulation::new(1).run(async {
            let scenario = Scenario::default();
            FOUNDERS.into_iter().for_each(|node| scenario.start(node.into()));
            for node in 1..=3 {
                scenario.until_recovered(node).await;
            }
            story(scenario).await;
        });
    }

    /// Powers a node on, and runs the replica `id` there.
    fn start(&self, id: ReplicaId) {
        self.power_on(id.node(), Some(id));
    }

    fn power_on(&self, node: NodeId, replica: Option<ReplicaId>) {
        let (disk, scenario) = (self.disks.lock().entry(node).or_default().clone(), self.clone());
        Simulation::spawn_on(Machine(node.0), async move {
            let options = JournalOptions { file_bytes: 256 << 10, reserve_files: 1, ..JournalOptions::default() };
            let journal = open_journal(&disk, options);
            let replicas = Replicas::with_journal(journal.clone());
            scenario.net.connect_node(node, replicas.clone(), Arc::new(SimulatedClock));
            let running = RunningNode { journal: journal.clone(), replicas: replicas.clone(), error: None };
            scenario.running.lock().insert(node, running);
            let Some(id) = replica else { return };
            let error = run_replica(id, journal, replicas, scenario.net.clone()).await.err();
            scenario.running.lock().get_mut(&node).unwrap().error = error;
        });
    }

    fn power_off(&self, node: u64) {
        self.net.disconnect_node(NodeId(node));
        let gone = self.running.lock().remove(&NodeId(node));
        Simulation::cut_power(Machine(node));
        drop(gone);
        let mut disks = self.disks.lock();
        let disk = disks.get_mut(&NodeId(node)).unwrap();
        *disk = disk.crash(Survives::Sectors(Simulation::draw()));
    }

    fn wipe(&self, node: u64) {
        self.power_off(node);
        self.disks.lock().remove(&NodeId(node));
    }

    fn isolate(&self, node: u64) {
        let links = (1..=5).flat_map(|other| [(NodeId(node), NodeId(other)), (NodeId(other), NodeId(node))]);
        self.net.cut.lock().extend(links);
    }

    fn group(&self, node: u64) -> Option<Group> {
        self.running.lock().get(&NodeId(node))?.replicas.group(SHARD)
    }

    fn journal(&self, node: u64) -> Journal {
        self.running.lock()[&NodeId(node)].journal.clone()
    }

    fn groups(&self) -> Vec<Group> {
        (1..=5).filter_map(|node| self.group(node)).collect()
    }

    /// Waits for a leader that a majority confirms.
    async fn leader(&self) -> Group {
        let confirmed = async {
            loop {
                let newest = self.groups().into_iter().max_by_key(Group::current_term_if_leader);
                if let Some(group) =
                    newest.filter(|group| group.current_term_if_leader().is_some() && group.is_recovered())
                    && runtime::within(Duration::from_secs(1), group.read_index()).await.flatten().is_some()
                {
                    return group;
                }
                Simulation::sleep(Duration::from_millis(20)).await;
            }
        };
        runtime::within(PATIENCE, confirmed).await.expect("the group has a leader")
    }

    async fn until_recovered(&self, node: u64) {
        until("the replica has caught up", || self.group(node).is_some_and(|group| group.is_recovered())).await;
    }

    /// Starts new replicas, adds them as learners and waits until they have caught up.
    async fn add_learners(&self, ids: &[ReplicaId]) {
        for id in ids {
            self.start(*id);
            let leader = self.leader().await;
            leader.add_learner(&leader.membership(), *id).await.unwrap();
            self.until_recovered(id.node().0).await;
            assert!(leader.has_caught_up(*id).await);
        }
    }

    /// Makes these replicas the only members.
    async fn keep_only(&self, ids: &[ReplicaId]) {
        let leader = self.leader().await;
        leader.set_voters(&leader.membership(), ids.iter().copied().collect()).await.unwrap();
        let is_new_leader = |group: &Group| group.current_term_if_leader().is_some() && ids.contains(&group.replica());
        until("a demoted leader has handed over", || self.groups().iter().any(is_new_leader)).await;
        let leader = self.leader().await;
        let view = leader.membership();
        leader.remove_learners(&view, view.learners.clone()).await.unwrap();
    }
}

async fn run_replica(id: ReplicaId, journal: Journal, replicas: Replicas, net: Arc<Net>) -> Result<()> {
    let transport = Arc::new(SimulatedTransport::new(id.node(), net));
    if !create_replica(&journal, SHARD, id).await? {
        detect_lost_entries(&*transport, Replica::new(id, SHARD), &FOUNDERS, &journal, replicas.report_threads())
            .await?;
    }
    let core = Arc::new(ShardCore::new(SHARD, Arc::new(NothingSealed), 1 << 20, 1 << 20));
    let clock = ClusterClock::new(Arc::new(SimulatedClock));
    let (ticker, _polling) = (Ticker::start(clock.clone()).unwrap(), clock.start_polling(transport.clone()));
    let group = Group::start(id, journal, core, None, Peers::with_transport(SHARD, transport)).await?;
    replicas.register_group(group.clone());
    ticker.watch(id.node(), group.clone());
    group.initialize(&FOUNDERS).await?;
    std::future::pending().await
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Simulation::elapsed() + PATIENCE;
    while !holds() {
        assert!(Simulation::elapsed() < deadline, "timed out waiting until {what}");
        Simulation::sleep(Duration::from_millis(1)).await;
    }
}

#[test]
fn a_replica_id_is_created_once_and_never_by_raft_traffic() {
    Scenario::run(|scenario| async move {
        scenario.power_on(NodeId(4), None);
        let leader = scenario.leader().await;
        leader.add_learner(&leader.membership(), joined(4)).await.unwrap();
        assert!(!leader.has_caught_up(joined(4)).await);
        assert_eq!(scenario.journal(4).shards(), []);

        scenario.power_off(4);
        scenario.start(joined(4));
        scenario.until_recovered(4).await;
        scenario.power_off(4);
        scenario.start(joined(4));
        scenario.until_recovered(4).await;
        let journal = scenario.journal(4);
        assert_eq!(stored_replica_id(&journal, SHARD, NodeId(4)), Some(joined(4)));
        assert!(!create_replica(&journal, SHARD, joined(4)).await.unwrap());

        let successor = ReplicaId::new(NodeId(4), 2);
        let refused = create_replica(&journal, SHARD, successor).await.unwrap_err().to_string();
        assert!(refused.contains("holds replica 4.1, not replica 4.2"), "{refused}");
        let second_on_node = leader.add_learner(&leader.membership(), successor).await;
        assert!(matches!(second_on_node, Err(MembershipChangeError::Invalid(_))), "{second_on_node:?}");
    });
}

#[test]
fn a_replica_that_has_joined_never_founds_a_group() {
    Scenario::run(|scenario| async move {
        scenario.start(joined(4));
        until("node 4 runs", || scenario.group(4).is_some()).await;
        let group = scenario.group(4).unwrap();
        group.initialize(&[NodeId(4)]).await.unwrap();
        Simulation::sleep(PATIENCE).await;
        assert_eq!((group.current_term_if_leader(), group.membership().members()), (None, BTreeSet::new()));
    });
}

#[test]
fn a_stale_candidate_gets_no_votes_from_recreated_replicas() {
    Scenario::run(|scenario| async move {
        scenario.add_learners(&[joined(4), joined(5)]).await;
        scenario.power_off(1);
        scenario.keep_only(&[joined(4), joined(5)]).await;
        // Nodes 2 and 3 answer node 1's startup query, and only then lose their replicas.
        scenario.start(founder(1));
        until("node 1 runs", || scenario.group(1).is_some()).await;
        for node in [2, 3] {
            scenario.wipe(node);
            scenario.start(joined(node));
        }
        Simulation::sleep(PATIENCE).await;

        let stale = scenario.group(1).unwrap();
        assert_eq!(stale.voters()[..], FOUNDERS, "node 1 still asks nodes 2 and 3 for their votes");
        assert_eq!(stale.current_term_if_leader(), None);
        assert_eq!([2, 3].map(|node| scenario.group(node).unwrap().status().term), [0, 0]);
    });
}

#[test]
fn a_wiped_founder_keeps_its_replica_id_only_while_the_voters_are_unchanged() {
    Scenario::run(|scenario| async move {
        scenario.wipe(3);
        scenario.start(founder(3));
        scenario.until_recovered(3).await;

        scenario.add_learners(&[joined(4)]).await;
        scenario.keep_only(&[founder(2), founder(3), joined(4)]).await;
        scenario.wipe(3);
        scenario.start(founder(3));
        let is_refused = |node: &RunningNode| matches!(node.error, Some(Error::ReplicaLost { .. }));
        until("node 3 gives up", || scenario.running.lock().get(&NodeId(3)).is_some_and(is_refused)).await;
        assert_eq!(scenario.journal(3).shards(), []);
    });
}

#[test]
fn a_restarting_replica_asks_the_newest_voters_and_not_those_that_left() {
    Scenario::run(|scenario| async move {
        scenario.add_learners(&[joined(4), joined(5)]).await;
        scenario.power_off(1);
        scenario.keep_only(&[founder(1), joined(4), joined(5)]).await;
        [2, 3].into_iter().for_each(|node| scenario.wipe(node));
        scenario.start(founder(1));
        scenario.until_recovered(1).await;

        // A node without the replica cannot say what node 1 has acknowledged.
        [1, 5].into_iter().for_each(|node| scenario.power_off(node));
        scenario.wipe(4);
        scenario.power_on(NodeId(4), None);
        scenario.start(founder(1));
        Simulation::sleep(PATIENCE).await;
        assert!(scenario.group(1).is_none());
        scenario.start(joined(5));
        scenario.until_recovered(1).await;
    });
}

#[test]
fn a_step_that_is_based_on_an_outdated_view_changes_nothing() {
    Scenario::run(|scenario| async move {
        let leader = scenario.leader().await;
        let outdated = leader.membership();
        leader.recommit_current_membership(&outdated).await.unwrap();
        assert_eq!(leader.add_learner(&outdated, joined(4)).await, Err(MembershipChangeError::Outdated));

        let of_earlier_term = leader.membership();
        let other = FOUNDERS.into_iter().find(|node| *node != leader.node()).unwrap();
        Simulation::sleep(Duration::from_secs(1)).await;
        leader.hand_over(other).await.unwrap();
        let successor = scenario.leader().await;
        assert_eq!(successor.add_learner(&of_earlier_term, joined(4)).await, Err(MembershipChangeError::Outdated));
        assert_eq!(successor.membership().learners, BTreeSet::new());
    });
}

#[test]
fn even_one_more_voter_goes_through_a_joint_configuration() {
    Scenario::run(|scenario| async move {
        scenario.add_learners(&[joined(4)]).await;
        let leader = scenario.leader().await;
        let before = leader.membership();
        leader.set_voters(&before, before.members()).await.unwrap();
        let after = leader.membership();
        assert_eq!((after.index.0, after.voter_sets), (before.index.0 + 2, vec![before.members()]));
    });
}

#[test]
fn a_stopped_leader_keeps_no_task_that_waits_for_a_silent_follower() {
    Scenario::run(|scenario| async move {
        let leader = scenario.leader().await;
        let silent = FOUNDERS.into_iter().find(|node| *node != leader.node()).unwrap();
        scenario.net.cut.lock().extend([(silent, leader.node())]);
        leader.recommit_current_membership(&leader.membership()).await.unwrap();
        leader.stop().await;
        // Each task that calls a peer holds this counter. A heartbeat times out after 400 ms, and a cut link after 1 s.
        let holders = || Arc::strong_count(leader.queued_command_count());
        Simulation::sleep(Duration::from_millis(500)).await;
        let soon = holders();
        Simulation::sleep(PATIENCE).await;
        assert_eq!(soon, holders());
    });
}

#[test]
fn the_next_leader_finishes_an_interrupted_change_of_voters() {
    Scenario::run(|scenario| async move {
        scenario.add_learners(&[joined(4), joined(5)]).await;
        let (leader, voters) = (scenario.leader().await, BTreeSet::from([joined(4), joined(5)]));
        // Without node 5 the new voters have no majority, so the joint configuration cannot be committed.
        scenario.isolate(5);
        assert!(leader.set_voters(&leader.membership(), voters.clone()).await.is_err());
        scenario.power_off(leader.node().0);
        scenario.net.cut.lock().clear();

        let successor = scenario.leader().await;
        let view = successor.membership();
        assert!(view.is_joint() && view.is_committed, "{view:?}");
        assert_eq!(successor.recommit_current_membership(&view).await, Err(MembershipChangeError::InProgress));
        successor.finish_joint_change(&view).await.unwrap();
        assert_eq!(successor.membership().voter_sets, [voters]);
    });
}

#[test]
fn leadership_follows_the_preferred_leader_and_avoids_excluded_and_unhealthy_nodes() {
    Scenario::run(|scenario| async move {
        let leads = |node: u64| scenario.group(node).is_some_and(|group| group.current_term_if_leader().is_some());
        Simulation::sleep(Duration::from_secs(1)).await;
        scenario.groups().iter().for_each(|group| group.set_preferred_leader(Some(NodeId(3))));
        until("the preferred node leads", || leads(3)).await;

        scenario.running.lock()[&NodeId(1)].replicas.avoid_leadership("slow disk", true);
        scenario.groups().iter().for_each(|group| group.set_excluded_leaders([NodeId(3)]));
        until("the only willing node leads", || leads(2)).await;
        let term = scenario.group(2).unwrap().current_term_if_leader();
        Simulation::sleep(PATIENCE).await;
        assert_eq!(scenario.group(2).unwrap().current_term_if_leader(), term);

        scenario.power_off(2);
        until("an unwilling node leads, since no other can", || leads(1) || leads(3)).await;
    });
}

#[test]
fn leadership_returns_to_the_preferred_leader_unless_an_operator_moved_it() {
    Scenario::run(|scenario| async move {
        let leads = |node: u64| scenario.group(node).is_some_and(|group| group.current_term_if_leader().is_some());
        until("the preferred leader leads", || leads(1)).await;
        Simulation::sleep(Duration::from_secs(1)).await;
        scenario.group(1).unwrap().transfer_before_shutdown().await;
        assert!(!leads(1));
        until("leadership returns, although the preferred leader was never away", || leads(1)).await;

        Simulation::sleep(Duration::from_secs(1)).await;
        scenario.group(1).unwrap().hand_over(NodeId(2)).await.unwrap();
        Simulation::sleep(PATIENCE).await;
        assert!(leads(2));
    });
}

#[test]
fn a_removed_replica_may_hold_erased_data_until_its_node_is_removed() {
    Scenario::run(|scenario| async move {
        scenario.add_learners(&[joined(4)]).await;
        scenario.keep_only(&FOUNDERS.map(ReplicaId::from)).await;
        let leader = scenario.leader().await;
        assert_eq!(leader.members()[..], FOUNDERS);
        assert!(leader.nodes_that_may_hold_data().contains(&NodeId(4)));
        scenario.net.removed.lock().insert(NodeId(4));
        assert_eq!(leader.nodes_that_may_hold_data()[..], FOUNDERS);
    });
}
