//! A simulated operator, who changes a cluster's nodes while clients write and faults strike.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use logstore::id::{NodeId, ShardId, UserId};

use super::clients::{Client, ClientStats, make_groups};
use super::cluster::Cluster;
use super::faults::{FaultTarget, inject_random_fault};
use super::members::{call_on, plan_revisions};
use crate::cluster::{Change, ChangeRefused, ChangeStage, ClusterMap, MediaDisposition};
use crate::runtime::{self, Simulation, Task};
use crate::{Level, Sequencer};

/// The time allowed for one stage of a change, under any faults.
pub(super) const STAGE_TIMEOUT: Duration = Duration::from_secs(180);
/// How often the operator looks at the cluster. A step of a change takes longer, because it needs a sync.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
/// The longest undisturbed time between two random faults.
const CALM_MS_MAX: u64 = 2_000;
/// The longest time from the beginning of a stage to its first random fault.
const FIRST_FAULT_MS_MAX: u64 = 300;

/// What happens to the cluster while the operator waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Faults {
    /// Nothing.
    None,
    /// After every write of the map and every committed membership, some node that has a part in the change loses power.
    KillAtEachStep,
    /// Partitions, power cuts, leadership transfers and clock jumps, at random times.
    Mixed,
}

/// Changes the nodes of a cluster.
pub(crate) struct Operator {
    pub(crate) cluster: Cluster,
    pub(crate) faults: Faults,
    /// The number of faults injected so far.
    injected: usize,
    /// The newest map version, the count of changes to shards' plans, and the count of committed memberships that have
    /// been seen.
    step: (u64, u64, u64),
    next_fault_at: Duration,
    is_writing: Arc<AtomicBool>,
    clients: Vec<Task<ClientStats>>,
    /// The users whose accounts must exist in the end.
    pub(crate) claimed: Vec<UserId>,
}

/// The totals of a run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RunTotals {
    pub(crate) messages: usize,
    pub(crate) faults: usize,
    pub(crate) ended: Duration,
}

impl Operator {
    /// Starts a cluster at the first format level, with `clients` clients, and upgrades it under `faults`.
    pub(crate) async fn start(nodes: u64, clients: u64, faults: Faults) -> Operator {
        let mut operator = Operator::of(Cluster::found(nodes), faults);
        operator.start_clients(clients).await;
        operator.upgrade().await;
        operator
    }

    /// The operator of a cluster that has just been powered on, and has no clients yet.
    pub(super) fn of(cluster: Cluster, faults: Faults) -> Operator {
        runtime::spawn(cluster.open.clone().check_invariants_periodically());
        let (is_writing, next_fault_at) = (Arc::new(AtomicBool::new(true)), Simulation::elapsed());
        Operator {
            cluster,
            faults,
            injected: 0,
            step: (0, 0, 0),
            next_fault_at,
            is_writing,
            clients: Vec::new(),
            claimed: Vec::new(),
        }
    }

    /// Creates the groups, and starts `count` clients that write to them.
    pub(super) async fn start_clients(&mut self, count: u64) {
        make_groups(&self.cluster.open).await;
        for number in 0..count {
            let (client, is_writing) = (Client::new(number, self.cluster.open.clone()), self.is_writing.clone());
            self.clients.push(runtime::spawn(client.write_while(move || is_writing.load(Ordering::Relaxed))));
        }
    }

    pub(crate) async fn upgrade(&mut self) {
        loop {
            if let Some(node) = self.cluster.open.any()
                && let Some(id) = node.membership.as_ref().map(|membership| membership.replica().node())
                && let Some(Ok(())) = call_on(id, async move { node.upgrade_shard_formats(Level::NEWEST).await }).await
            {
                return self.wait_for_stage(NodeId(1), ChangeStage::Active).await;
            }
            Simulation::sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Waits until every node is open and has the map.
    pub(crate) async fn wait_until_all_have_the_map(&mut self) {
        let has_map =
            |cluster: &Cluster, node: NodeId| cluster.open.get(node).is_some_and(|node| node.cluster_map().is_some());
        let all_have = |cluster: &Cluster| cluster.nodes().iter().all(|node| has_map(cluster, *node));
        self.wait_until(NodeId(1), "all nodes have the map", all_have).await;
    }

    /// Adds a node, and waits until it is in service.
    pub(crate) async fn add(&mut self, node: u64) {
        self.cluster.start_empty_machine(NodeId(node));
        self.wait_for_stage(NodeId(node), ChangeStage::Active).await;
    }

    /// Drains a node, and waits until it is drained.
    pub(crate) async fn drain(&mut self, node: u64) {
        self.request(Change::Drain { node: NodeId(node) }).await.unwrap();
        self.wait_for_stage(NodeId(node), ChangeStage::Drained).await;
    }

    /// Cancels the change of a node, and waits until it is in service.
    pub(crate) async fn cancel(&mut self, node: u64) {
        match self.request(Change::Cancel { node: NodeId(node) }).await {
            // An earlier attempt, whose answer was lost, has cancelled the change.
            Ok(()) | Err(ChangeRefused::NothingToCancel(_)) => {}
            Err(why) => panic!("{why}"),
        }
        self.wait_for_stage(NodeId(node), ChangeStage::Active).await;
    }

    /// Starts the removal of a node.
    pub(crate) async fn begin_removal(&mut self, node: u64) {
        self.request(Change::Remove { node: NodeId(node), media: MediaDisposition::NoFiles }).await.unwrap();
    }

    /// Starts the replacement of a node by the next one that joins.
    pub(crate) async fn begin_replacement(&mut self, node: u64) {
        let change = Change::Replace { node: NodeId(node), with: None, media: MediaDisposition::GivenUp };
        self.request(change).await.unwrap();
    }

    /// Waits until a node has been removed and has left, and takes its machine away.
    pub(crate) async fn see_off(&mut self, node: u64) {
        self.wait_until(NodeId(node), "the node has left", |cluster| cluster.has_left(NodeId(node))).await;
        self.cluster.discard_machine(NodeId(node));
    }

    /// Waits until a node that has lost its replicas is in service with a higher generation than `lost`.
    pub(crate) async fn wait_for_new_generation(&mut self, node: u64, lost: u32) {
        let is_back = |map: &ClusterMap| map.node(NodeId(node)).is_some_and(|record| record.generation > lost);
        self.wait_for_map(NodeId(node), "the node has joined again", is_back).await;
        self.wait_for_stage(NodeId(node), ChangeStage::Active).await;
    }

    /// Requests a change at any node, and repeats the request while it fails because nodes are down.
    pub(crate) async fn request(&mut self, change: Change) -> Result<(), ChangeRefused> {
        let deadline = Simulation::elapsed() + STAGE_TIMEOUT;
        loop {
            let why = match self.request_once(change).await {
                Ok(version) => {
                    self.wait_for_map(change.node(), "the change is applied", |map| map.version() >= version).await;
                    return Ok(());
                }
                Err(why) => why,
            };
            use ChangeRefused::{NoOtherLeader, TargetSilent, Unavailable, WouldLoseQuorum};
            let may_pass = matches!(why, Unavailable | WouldLoseQuorum { .. } | NoOtherLeader(_) | TargetSilent(_));
            if !may_pass || Simulation::elapsed() > deadline {
                return Err(why);
            }
            Simulation::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Requests a change at any node. Returns the version of the map that has it.
    pub(crate) async fn request_once(&self, change: Change) -> Result<u64, ChangeRefused> {
        let node = self.cluster.open.any().ok_or(ChangeRefused::Unavailable)?;
        let id = node.membership.as_ref().unwrap().replica().node();
        let answer = call_on(id, async move { node.change_cluster(change, false).await }).await;
        answer.unwrap_or(Err(ChangeRefused::Unavailable)).map(|progress| progress.map_version)
    }

    /// Waits until the change of `node` is in `stage`.
    pub(crate) async fn wait_for_stage(&mut self, node: NodeId, stage: ChangeStage) {
        let is_in_stage = |map: &ClusterMap| map.progress(node).is_some_and(|progress| progress.stage == stage);
        self.wait_for_map(node, &format!("the stage is: {stage}"), is_in_stage).await;
    }

    /// Like [`Operator::wait_until`], for a condition on the map. A restarted node's older map does not count.
    pub(crate) async fn wait_for_map(&mut self, subject: NodeId, what: &str, holds: impl Fn(&ClusterMap) -> bool) {
        let seen = (self.step.0, self.step.1);
        let is_new = |map: &ClusterMap| (map.version(), plan_revisions(map)) >= seen;
        let holds = |cluster: &Cluster| cluster.newest_map().is_some_and(|map| is_new(&map) && holds(&map));
        self.wait_until(subject, what, holds).await;
    }

    /// Injects faults until `holds` is true. `subject` is the node that is being changed.
    pub(crate) async fn wait_until(&mut self, subject: NodeId, what: &str, holds: impl Fn(&Cluster) -> bool) {
        let deadline = Simulation::elapsed() + STAGE_TIMEOUT;
        // An undisturbed stage takes less than a second, so the first fault must come early.
        self.next_fault_at = Simulation::elapsed() + Duration::from_millis(Simulation::draw() % FIRST_FAULT_MS_MAX);
        loop {
            let version = self.cluster.newest_map().map_or(0, |map| map.version()).max(self.step.0);
            let revisions = self.cluster.newest_map().map_or(0, |map| plan_revisions(&map)).max(self.step.1);
            let step = (version, revisions, self.cluster.observe_memberships());
            let is_new_step = std::mem::replace(&mut self.step, step) != step;
            if holds(&self.cluster) {
                return;
            }
            assert!(Simulation::elapsed() < deadline, "node {subject}: timed out until {what}; {}", self.describe());
            match self.faults {
                Faults::KillAtEachStep if is_new_step => self.kill_a_participant(subject).await,
                Faults::Mixed if Simulation::elapsed() >= self.next_fault_at => self.inject_any_fault().await,
                _ => Simulation::sleep(SAMPLE_INTERVAL).await,
            }
        }
    }

    /// Cuts the power of the node that is being changed, of a shard's leader, or of all nodes.
    async fn kill_a_participant(&mut self, subject: NodeId) {
        let splitting = self.cluster.newest_map().and_then(|map| Some(map.splits().waiting.first()?.parent));
        let shards = splitting.map_or_else(|| self.cluster.all_shards(), |parent| vec![parent, ShardId::META]);
        let mut victims = match Simulation::draw() as usize % (shards.len() + 2) {
            0 => self.cluster.nodes().to_vec(),
            1 => vec![subject],
            shard => self.leader_of(shards[shard - 2]).into_iter().collect(),
        };
        victims.retain(|node| self.cluster.nodes().contains(node));
        victims.iter().for_each(|node| self.cluster.power_off(*node));
        Simulation::sleep(Duration::from_millis(Simulation::draw() % 1_000)).await;
        victims.iter().for_each(|node| self.cluster.power_on(*node));
        self.injected += 1;
    }

    async fn inject_any_fault(&mut self) {
        let nodes = self.cluster.nodes();
        // With fewer than three clocks, a wrong one cannot be told from the others.
        if Simulation::draw().is_multiple_of(8) && self.cluster.open.all().len() > 3 {
            self.cluster.skew_one_clock(nodes[Simulation::draw() as usize % nodes.len()]).await;
            Simulation::sleep(Duration::from_secs(2)).await;
            self.cluster.heal();
        } else {
            inject_random_fault(&mut self.cluster).await;
        }
        self.injected += 1;
        self.next_fault_at = Simulation::elapsed() + Duration::from_millis(Simulation::draw() % CALM_MS_MAX);
    }

    /// The running node that leads `shard` in the highest term.
    pub(crate) fn leader_of(&self, shard: ShardId) -> Option<NodeId> {
        let groups = self.cluster.net.groups(shard);
        groups
            .iter()
            .filter_map(|group| Some((group.current_term_if_leader()?, group.node())))
            .max()
            .map(|(_, node)| node)
    }

    /// Stops the faults and the clients. Checks that every shard has exactly these voters, and all other invariants.
    pub(crate) async fn finish(mut self, voters: &[u64]) -> RunTotals {
        self.faults = Faults::None;
        self.cluster.heal();
        self.wait_for_map(NodeId(0), "no change is in progress", |map| map.moves_in_progress() == 0).await;
        let (totals, nodes) = self.stop_clients_and_check().await;
        for group in nodes.iter().flat_map(|node| node.shards()).filter_map(|shard| shard.group.as_ref()) {
            let mut found: Vec<u64> = group.voters().iter().map(|voter| voter.0).collect();
            found.sort_unstable();
            assert_eq!((&found[..], group.members().len()), (voters, nodes.len()), "{}", self.describe());
        }
        totals
    }

    /// Waits until the clients' last messages are stored, and checks the invariants. Also returns the nodes.
    pub(super) async fn stop_clients_and_check(&mut self) -> (RunTotals, Vec<Arc<Sequencer>>) {
        self.is_writing.store(false, Ordering::Relaxed);
        let mut messages = 0;
        for client in std::mem::take(&mut self.clients) {
            let written = runtime::within(STAGE_TIMEOUT, client.done()).await.flatten();
            messages += written.unwrap_or_else(|| panic!("a client is stuck; {}", self.describe())).stored;
        }
        let nodes = self.cluster.check_final_state(&self.claimed).await;
        (RunTotals { messages, faults: self.injected, ended: Simulation::elapsed() }, nodes)
    }

    pub(super) fn describe(&self) -> String {
        let groups = self.cluster.all_shards().into_iter().flat_map(|shard| self.cluster.net.groups(shard));
        let groups: Vec<String> = groups
            .map(|group| {
                let (shard, replica, last) = (group.shard(), group.replica(), group.status().last_index);
                format!(
                    "shard {shard}, {replica:?}: {last} entries, led by {:?}, {:?}",
                    group.leader(),
                    group.membership()
                )
            })
            .collect();
        format!("{:?}\n{}\n{}", self.cluster.newest_map(), groups.join("\n"), self.cluster.open.describe_nodes())
    }
}
