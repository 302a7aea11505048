//! Describes what a node's shards are waiting for during startup, for the node's log and its readiness page.
//!
//! This module only observes startup and never influences it. A description names the cause, and stays short however
//! many shards there are.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{NodeId, ShardId};
use parking_lot::Mutex;

use crate::node::Sequencer;
use crate::raft::clock::ClusterClock;
use crate::raft::group::Group;
use crate::rpc::ClusterNode;
use crate::runtime::Instant;
use crate::shard::leadership::CONTACT_TIMEOUT;

/// Maximum number of shards that are listed individually in a human-readable description.
const SHARDS_LISTED_MAX: usize = 8;

/// The progress of a [`Sequencer`] that is being opened. Clones share it.
#[derive(Clone, Default)]
pub struct Startup(Arc<Mutex<StartupProgress>>);

#[derive(Default)]
struct StartupProgress {
    /// The startup stage of each shard that is not ready yet.
    stages: BTreeMap<ShardId, StartupStage>,
    /// The cluster's other nodes.
    peers: Vec<ClusterNode>,
    /// The cluster clock. It polls the peers' clocks, which also shows which peers respond.
    clock: Option<Arc<ClusterClock>>,
    on_first_election: Option<Box<dyn FnOnce() + Send>>,
}

/// A shard's startup stage.
pub(in crate::node) enum StartupStage {
    /// This replica is asking the other replicas which log entries it had acknowledged to them before it restarted.
    AskingPeers,
    /// The shard is reading its segments and its part of the journal.
    Loading,
    /// The shard's Raft group is running, but still has to find a leader and catch up with it.
    Recovering(Group),
    /// The node waits for the meta shard to supply a cluster map, which says what the node holds.
    AwaitingMap,
    /// The replica could not be opened, for this reason.
    Failed(String),
}

/// Why a shard is not ready, most fundamental cause first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ShardNotReadyCause {
    Failed(String),
    UnknownVoters(Vec<NodeId>),
    NoMajority,
    Loading,
    NoMap,
    NoLeader,
    Behind,
}

impl Startup {
    /// Describes what startup is waiting for, as text that completes "waiting for ...". Returns `None` if no shard is
    /// waiting.
    pub fn waiting_for(&self) -> Option<String> {
        let progress = self.0.lock();
        let causes =
            progress.stages.iter().filter_map(|(shard, stage)| Some((*shard, stage.not_ready_cause(&progress.peers)?)));
        describe_wait(causes, &progress.peers, progress.clock.as_deref()?)
    }

    /// Has `notify` called once if this node restarts together with a majority, when it has loaded a shard and begins to
    /// elect its leader.
    #[doc(hidden)]
    pub fn on_first_election(&self, notify: Box<dyn FnOnce() + Send>) {
        self.0.lock().on_first_election = Some(notify);
    }

    pub(in crate::node) fn report_first_election(&self) {
        let notify = self.0.lock().on_first_election.take();
        notify.into_iter().for_each(|notify| notify());
    }

    pub(in crate::node) fn set_peers(&self, nodes: &[ClusterNode], this: NodeId) {
        self.0.lock().peers = nodes.iter().filter(|peer| peer.node != this).cloned().collect();
    }

    pub(crate) fn set_clock(&self, clock: Arc<ClusterClock>) {
        self.0.lock().clock = Some(clock);
    }

    pub(in crate::node) fn set_stage(&self, shard: ShardId, stage: StartupStage) {
        self.0.lock().stages.insert(shard, stage);
    }

    pub(in crate::node) fn mark_recovered(&self, shard: ShardId) {
        self.0.lock().stages.remove(&shard);
    }
}

impl Sequencer {
    /// Completes the sentence "waiting for ..." if some replica that serves on this node has lost contact with its
    /// leader or with a majority of replicas. Makes no network call.
    pub fn waiting_for(&self) -> Option<String> {
        let opener = self.running.lock().opener.clone()?;
        let (this, shards) = (opener.options.node, self.local_replicas());
        let out_of_touch = shards.iter().filter(|shard| !shard.is_damaged() && !shard.is_current());
        let peers: Vec<_> = self.nodes().into_iter().filter(|peer| peer.node != this).collect();
        let cause = |group: &Group| {
            let is_in_touch = Instant::runtime_now() - group.last_contact() < CONTACT_TIMEOUT;
            let cause = if is_in_touch { ShardNotReadyCause::Behind } else { ShardNotReadyCause::NoMajority };
            not_ready_cause_if_voters_unknown(group, &peers).unwrap_or(cause)
        };
        let causes = out_of_touch.filter_map(|shard| Some((shard.id(), cause(shard.group.as_ref()?))));
        describe_wait(causes, &peers, &self.clock)
    }

    /// Completes the sentence "waiting for ..." if some replica on this node is still opening, or cannot be opened. That
    /// happens only in a cluster with a replica count, where the node serves without that replica meanwhile.
    pub fn replicas_waiting_for(&self) -> Option<String> {
        let opener = self.running.lock().opener.clone()?;
        opener.startup.waiting_for()
    }
}

impl StartupStage {
    fn not_ready_cause(&self, peers: &[ClusterNode]) -> Option<ShardNotReadyCause> {
        let group = match self {
            StartupStage::AskingPeers => return Some(ShardNotReadyCause::NoMajority),
            StartupStage::Failed(why) => return Some(ShardNotReadyCause::Failed(why.clone())),
            StartupStage::AwaitingMap => return Some(ShardNotReadyCause::NoMap),
            StartupStage::Loading => return Some(ShardNotReadyCause::Loading),
            StartupStage::Recovering(group) if group.is_recovered() => return None,
            StartupStage::Recovering(group) => group,
        };
        not_ready_cause_if_voters_unknown(group, peers).or(Some(if group.leader().is_none() {
            ShardNotReadyCause::NoLeader
        } else {
            ShardNotReadyCause::Behind
        }))
    }
}

/// Returns a reason why the shard is not ready if this node is standalone but the Raft group has other voters. The node
/// cannot reach those voters, because it has no addresses for them.
fn not_ready_cause_if_voters_unknown(group: &Group, peers: &[ClusterNode]) -> Option<ShardNotReadyCause> {
    let others: Vec<_> = group.voters().into_iter().filter(|voter| *voter != group.node()).collect();
    (peers.is_empty() && !others.is_empty()).then_some(ShardNotReadyCause::UnknownVoters(others))
}

/// Describes why startup is still waiting: the most fundamental cause, the shards that it affects, and the peers that
/// do not answer.
fn describe_wait(
    causes: impl Iterator<Item = (ShardId, ShardNotReadyCause)>,
    peers: &[ClusterNode],
    clock: &ClusterClock,
) -> Option<String> {
    let mut by_cause = BTreeMap::<ShardNotReadyCause, Vec<ShardId>>::new();
    causes.for_each(|(shard, cause)| by_cause.entry(cause).or_default().push(shard));
    let (cause, shards) = by_cause.pop_first()?;
    let shards = format_shard_list(&shards);
    let what = match cause {
        ShardNotReadyCause::Failed(why) => format!("another attempt to open {shards}, which failed: {why}"),
        ShardNotReadyCause::UnknownVoters(voters) => format!(
            "the votes of nodes {} for {shards}, but this node has no cluster.toml that says where they are; put that file back, \
             or, if an earlier version restored this directory from a cluster's backup, restore it again with this version",
            format_list(&voters)
        ),
        ShardNotReadyCause::NoMajority => format!("a majority of the cluster's nodes for {shards}"),
        ShardNotReadyCause::Loading => format!("{shards} to load from disk"),
        ShardNotReadyCause::NoMap => "the cluster map, which needs a majority of the meta shard's voters".to_owned(),
        ShardNotReadyCause::NoLeader => format!("the election of a leader for {shards}"),
        ShardNotReadyCause::Behind => format!("{shards} to catch up with the log"),
    };
    let silent = peers.iter().filter(|peer| !clock.has_responded_recently(peer.node));
    let silent: Vec<_> = silent.map(|peer| format!("node {} at {}", peer.node, peer.address)).collect();
    Some(if silent.is_empty() { what } else { format!("{what}; no answer from {}", format_list(&silent)) })
}

fn format_shard_list(shards: &[ShardId]) -> String {
    match shards.len() {
        1 => format!("shard {}", shards[0]),
        count if count <= SHARDS_LISTED_MAX => format!("shards {}", format_list(shards)),
        count => format!("shards {} and {} more", format_list(&shards[..SHARDS_LISTED_MAX]), count - SHARDS_LISTED_MAX),
    }
}

fn format_list(items: &[impl ToString]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
