//! One shard's Raft group on this node: configuration, startup, status and shutdown.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use logstore::Journal;
use logstore::id::{LogIndex, NodeId, ReplicaId, ShardId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::raft::ReadPolicy;
use openraft::{BasicNode, Config, RaftMetrics, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::raft::acknowledged::{AckTracker, ReplicaAck};
use crate::raft::application::Application;
use crate::raft::catch_up::{self, CatchUpProgress, SegmentReceiverHandle};
use crate::raft::checkpoint::Checkpoint;
use crate::raft::leader_policy::LeaderPolicy;
use crate::raft::log_store::LogStore;
use crate::raft::lost_entries::LostEntries;
use crate::raft::membership::StoredVote;
use crate::raft::network::Peers;
use crate::raft::progress::ApplyProgress;
use crate::raft::restart::FirstElection;
use crate::raft::state_machine::StateMachine;
use crate::raft::transport::Transport;
use crate::raft::types::{RaftLeader, RaftLogId, ServerWatch, TypeConfig, log_index_from_raft};
use crate::raft::{receive, replica_id};
use crate::runtime::{self, Instant};
use crate::{Error, Result};

/// The openraft handle of one shard's Raft group.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The leader lease. A leader stays leader for this long without hearing from a quorum, and a follower refuses to vote
/// for this long after hearing from the leader.
pub(crate) const LEASE_MS: u64 = 600;
/// `LEASE_MS` as a duration.
pub(super) const LEASE: Duration = Duration::from_millis(LEASE_MS);
/// The first interval at which a starting replica polls until an entry of the current Raft term has been applied.
/// Polling is needed because openraft's metrics have no event for that.
const STARTUP_POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
/// The polling interval grows with the time already waited, up to this limit, because thousands of replicas may wait.
const STARTUP_POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);
/// Startup fails if it makes no progress for this long.
const STARTUP_STALL_TIMEOUT_MS: u64 = 60_000;

/// One shard's running Raft group on this node.
#[derive(Clone)]
pub(crate) struct Group {
    shard: ShardId,
    replica: ReplicaId,
    raft: Raft,
    pub(super) journal: Journal,
    /// The transport to the other nodes. `None` on a standalone node.
    transport: Option<Arc<dyn Transport>>,
    /// Which nodes should lead the shard, and which should not.
    policy: Arc<Mutex<LeaderPolicy>>,
    server: ServerWatch,
    /// When this replica last heard from a leader.
    heard: Arc<Mutex<Instant>>,
    progress: Arc<Mutex<ApplyProgress>>,
    /// When this replica may start voting. `None` means immediately.
    votes_from: Option<Instant>,
    /// Set if the replica has started together with a majority of the voters.
    first_election: Option<Arc<FirstElection>>,
    /// Tracks the progress of lagging replicas as they catch up.
    behind: Arc<CatchUpProgress>,
    /// Receives segments from the leader.
    receiving: SegmentReceiverHandle,
    /// Tracks the log entries that the other replicas have acknowledged to this one.
    memory: Arc<AckTracker>,
    /// Tracks the log entries that this replica acknowledged and has since lost.
    owed: Arc<LostEntries>,
    /// Number of commands waiting to be batched into a log entry.
    queued: Arc<AtomicUsize>,
}

/// The status of a Raft group at one moment.
pub(crate) struct GroupStatus {
    pub(crate) leading: bool,
    pub(crate) term: u64,
    pub(crate) last_index: LogIndex,
}

/// A follower's replication status, as its leader sees it.
pub(super) struct FollowerStatus {
    /// Time since the follower's last response.
    pub(super) silent: Duration,
    /// Number of entries that the follower has not acknowledged.
    pub(super) lacks: u64,
}

impl FollowerStatus {
    /// Reads a follower's status from openraft's metrics. `None` if this node is not the leader, or the follower has
    /// never responded.
    pub(super) fn from_metrics(metrics: &RaftMetrics<TypeConfig>, replica: ReplicaId) -> Option<FollowerStatus> {
        let answered = (*metrics.heartbeat.as_ref()?.get(&replica.0)?)?;
        let has = metrics.replication.as_ref()?.get(&replica.0)?.as_ref().map_or(0, |id| id.index + 1);
        let lacks = (metrics.last_log_index? + 1).saturating_sub(has);
        Some(FollowerStatus { silent: Instant::runtime_now() - *answered, lacks })
    }
}

impl Group {
    /// Replays committed entries and starts Raft. The replica is neither leader nor follower yet: the node's timer
    /// thread (the `Ticker`) starts elections.
    ///
    /// The caller must have restored the shard's state up to `checkpoint`. This function replays the entries after it.
    pub(crate) async fn start(
        replica: ReplicaId,
        journal: Journal,
        core: Arc<dyn Application>,
        checkpoint: Option<Checkpoint>,
        peers: Peers,
    ) -> Result<Group> {
        let shard = core.shard();
        replica_id::check_log_belongs_to_replica(&journal, shard, replica)?;
        let stored = StoredVote::of(&journal.shard_log(shard));
        let votes_from = receive::voting_allowed_from(stored.is_none());
        let log = LogStore::new(journal.clone(), core.clone());
        if let Some(checkpoint) = &checkpoint {
            log.align_with_checkpoint(checkpoint).await.map_err(|e| raft_error(shard, &e))?;
        }
        let (behind, memory, owed) =
            (peers.catch_up_progress().clone(), peers.ack_tracker().clone(), log.lost_entries().clone());
        let (queued, transport) = (peers.queued_command_count().clone(), peers.transport().cloned());
        let policy = peers.leader_policy().clone();
        let config = Arc::new(raft_config().validate().map_err(|e| raft_error(shard, &e))?);
        let raft = Raft::new(replica.0, config, peers.clone(), log, StateMachine::new(core.clone(), checkpoint)).await;
        let raft = raft.map_err(|e| raft_error(shard, &e))?;
        peers.attach(raft.server_metrics());
        if let Some(stored) = stored {
            receive::end_restored_lease(&raft, replica, stored.vote).await.map_err(|e| raft_error(shard, &e))?;
        }
        let receiving = catch_up::spawn_segment_receiver(core, journal.clone(), raft.clone());
        let heard = Arc::new(Mutex::new(Instant::runtime_now()));
        let server = raft.server_metrics();
        Ok(Group {
            shard,
            replica,
            transport,
            policy,
            server,
            raft,
            journal,
            heard,
            progress: Arc::default(),
            votes_from,
            first_election: None,
            behind,
            receiving,
            memory,
            owed,
            queued,
        })
    }

    /// Lets the replica vote at once, because the group has no leader whose lease it would break.
    pub(crate) fn without_voting_delay(self) -> Group {
        Group { votes_from: None, ..self }
    }

    /// Lets the replica take part in an election at once, because a majority of the voters is starting.
    pub(crate) fn with_first_election(self) -> Group {
        let stored = StoredVote::of(&self.journal.shard_log(self.shard));
        let election =
            FirstElection::new(stored.map_or(0, |stored| stored.vote.leader_id.term), self.last_leader_contact());
        Group { first_election: Some(Arc::new(election)), ..self.without_voting_delay() }
    }

    /// Initializes the Raft group with these voters, unless it already has members. Every node of a new group may call
    /// this, with the same voters. Does nothing unless this replica is one of the group's original replicas. Without
    /// that check, a founding node that has rejoined with a new replica would start a second Raft group.
    pub(crate) async fn initialize(&self, voters: &[NodeId]) -> Result<()> {
        let founders: Vec<ReplicaId> = voters.iter().copied().map(ReplicaId::from).collect();
        if !founders.contains(&self.replica) {
            return Ok(());
        }
        if self.raft.is_initialized().await.map_err(|e| raft_error(self.shard, &e))? {
            return Ok(());
        }
        let members: BTreeMap<_, _> = founders.iter().map(|id| (id.0, BasicNode::default())).collect();
        match self.raft.initialize(members).await {
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            made => made.map_err(|e| raft_error(self.shard, &e)),
        }
    }

    /// Waits until this replica has applied an entry of the current leader's term, and hence everything committed
    /// before it. If this node is the only voter, that leader is this node.
    pub(crate) async fn wait_until_recovered(&self) -> Result<()> {
        let began = Instant::runtime_now();
        let mut last_progress = (None, began);
        loop {
            let (metrics, now) = (self.metrics(), Instant::runtime_now());
            metrics.running_state.as_ref().map_err(|e| raft_error(self.shard, e))?;
            if has_recovered(&metrics) && !self.has_lost_entries() {
                return Ok(());
            }
            if last_progress.0 != metrics.last_applied {
                last_progress = (metrics.last_applied, now);
            }
            // A sole voter depends on no other node, so a stalled recovery is a failure. A replica with peers waits for
            // them indefinitely.
            if now - last_progress.1 > Duration::from_millis(STARTUP_STALL_TIMEOUT_MS) && self.is_only_voter() {
                return Err(Error::Timeout { shard: self.shard, what: "recover", ms: STARTUP_STALL_TIMEOUT_MS });
            }
            runtime::sleep(((now - began) / 8).clamp(STARTUP_POLL_INTERVAL_MIN, STARTUP_POLL_INTERVAL_MAX)).await;
        }
    }

    /// Whether this replica has recovered, meaning that it has applied everything committed before the current leader's
    /// term. If so, [`Group::wait_until_recovered`] would return at once.
    pub(crate) fn is_recovered(&self) -> bool {
        has_recovered(&self.metrics()) && !self.has_lost_entries()
    }

    /// Whether the last applied entry is of this term.
    pub(crate) fn has_applied_entry_of(&self, term: u64) -> bool {
        last_applied_term(&self.raft.metrics().borrow_watched()) == Some(term)
    }

    /// Waits until a quorum confirms this node's leadership, and returns the Raft read index. Every write acknowledged
    /// so far is at or below that log index. Returns `None` if this node is not the leader, or has not led for long
    /// enough to know the index.
    pub(crate) async fn read_index(&self) -> Option<LogIndex> {
        let linearizer = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
        Some(log_index_from_raft(linearizer.read_log_id().index()))
    }

    /// The current term if this node is the leader, otherwise `None`.
    pub(crate) fn current_term_if_leader(&self) -> Option<u64> {
        let server = self.server.borrow_watched();
        (server.state == ServerState::Leader).then_some(server.vote.leader_id.term)
    }

    /// The leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.server.borrow_watched().current_leader.map(|id| ReplicaId(id).node())
    }

    /// The id of this node.
    pub(crate) fn node(&self) -> NodeId {
        self.replica.node()
    }

    /// The id of this replica.
    pub(crate) fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// Whether this node is the group's only voter, in which case it can become leader immediately.
    pub(crate) fn is_only_voter(&self) -> bool {
        let server = self.server.borrow_watched();
        let mut voters = server.membership_config.membership().get_joint_config().iter().flatten().peekable();
        voters.peek().is_some() && voters.all(|voter| *voter == self.replica.0)
    }

    /// Whether this replica may stand for election. A voter that is being demoted may do so until the demotion is
    /// committed, because it may be the only replica that has the newest entries.
    pub(super) fn may_stand_for_election(&self) -> bool {
        let server = self.server.borrow_watched();
        let memberships = [&server.membership_config, &server.committed_membership_config];
        memberships.iter().any(|stored| stored.membership().voter_ids().any(|id| id == self.replica.0))
    }

    /// Whether this replica's log contains a Raft membership with any members yet.
    pub(super) fn has_membership(&self) -> bool {
        self.server.borrow_watched().membership_config.log_id().is_some()
    }

    /// The ids of the nodes that hold the Raft group's voters, in ascending order. During a membership change (a joint
    /// configuration), this includes both the old and the new voters.
    pub(crate) fn voters(&self) -> SmallVec<[NodeId; 5]> {
        nodes_of(self.server.borrow_watched().membership_config.membership().voter_ids())
    }

    /// All nodes that hold a replica, learners included, ascending.
    pub(crate) fn members(&self) -> SmallVec<[NodeId; 5]> {
        nodes_of(self.server.borrow_watched().membership_config.membership().nodes().map(|(id, _)| *id))
    }

    /// All nodes that may hold data of the shard, ascending. Besides the members, these are the cluster's other nodes:
    /// a node that is leaving keeps its files until it has been removed from the cluster.
    pub(crate) fn nodes_that_may_hold_data(&self) -> SmallVec<[NodeId; 5]> {
        let others = self.transport.iter().flat_map(|transport| transport.other_nodes());
        nodes_of(self.members().into_iter().chain(others).map(|node| node.0))
    }

    /// Whether the group has more than one replica, so that its leader has followers.
    pub(crate) fn has_followers(&self) -> bool {
        self.server.borrow_watched().membership_config.membership().nodes().nth(1).is_some()
    }

    /// Returns the lowest log index after which some other replica still needs entries. Returns `None` unless this node
    /// is a leader with other replicas.
    pub(crate) fn min_replica_replicated_index(&self) -> Option<LogIndex> {
        let replication = self.metrics().replication?;
        let others = replication.into_iter().filter(|(id, _)| *id != self.replica.0);
        let last = |last: Option<RaftLogId>| last.map_or(LogIndex(0), |id| log_index_from_raft(id.index));
        others
            .map(|(id, matching)| self.behind.index_before_first_needed_entry(ReplicaId(id).node(), last(matching)))
            .min()
    }

    /// The latest log position that `replica` has acknowledged to this replica.
    pub(crate) fn acknowledged_by(&self, replica: ReplicaId) -> ReplicaAck {
        self.memory.acknowledged_by(replica)
    }

    /// The shared counter of commands waiting to be batched into a log entry.
    pub(crate) fn queued_command_count(&self) -> &Arc<AtomicUsize> {
        &self.queued
    }

    /// The handle that receives segments from the leader.
    pub(crate) fn segment_receiver(&self) -> &SegmentReceiverHandle {
        &self.receiving
    }

    /// If this replica is the leader, returns when it sent the latest Raft request that a majority of replicas
    /// acknowledged.
    pub(crate) fn last_majority_ack_at(&self) -> Option<Instant> {
        self.raft.metrics().borrow_watched().last_quorum_acked.map(|at| *at)
    }

    /// Whether this replica has lost entries that it had acknowledged. If so, it accepts entries from the leader but
    /// does not vote.
    pub(crate) fn has_lost_entries(&self) -> bool {
        self.owed.recovery_target_position().is_some()
    }

    /// When this replica last heard from a leader.
    pub(crate) fn last_leader_contact(&self) -> Instant {
        *self.heard.lock()
    }

    /// The last time at which this replica was known to be up to date: when it last heard from the leader or, if it is
    /// the leader, from a majority.
    pub(crate) fn last_contact(&self) -> Instant {
        let (heard, answered) =
            (self.last_leader_contact(), self.current_term_if_leader().and_then(|_| self.last_majority_ack_at()));
        answered.map_or(heard, |answered| answered.max(heard))
    }

    /// Records the commit index that a leader has announced.
    pub(super) fn note_commit(&self, committed: Option<RaftLogId>) {
        if let Some(committed) = committed {
            self.progress.lock().record_commit(log_index_from_raft(committed.index));
        }
    }

    /// Compares what this replica has applied with what is committed. Called on every tick.
    pub(super) fn sample_progress(&self, now: Instant) {
        let (committed, applied) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.local_committed, metrics.last_applied)
        };
        self.note_commit(committed);
        self.progress.lock().sample(applied.map_or(LogIndex(0), |id| log_index_from_raft(id.index)), now);
    }

    /// Whether this replica has stopped applying committed entries, or is seconds behind them.
    pub(crate) fn is_stalled(&self) -> bool {
        self.progress.lock().is_stalled()
    }

    /// Records that this replica has just heard from a Raft leader.
    pub(super) fn note_leader_contact(&self) {
        *self.heard.lock() = Instant::runtime_now();
    }

    /// When this replica may start voting. `None` if it has been allowed to vote since startup.
    pub(super) fn voting_allowed_from(&self) -> Option<Instant> {
        self.votes_from
    }

    /// The replica's part in the election after a majority of the voters has restarted.
    pub(super) fn first_election(&self) -> Option<&FirstElection> {
        self.first_election.as_deref()
    }

    /// The watch channel of openraft's server metrics, which is read without a call into Raft.
    pub(super) fn server_metrics(&self) -> &ServerWatch {
        &self.server
    }

    /// The transport to the other nodes. `None` on a standalone node.
    pub(super) fn transport(&self) -> Option<&dyn Transport> {
        self.transport.as_deref()
    }

    /// Which nodes should lead the shard, and which should not.
    pub(super) fn leader_policy(&self) -> &Mutex<LeaderPolicy> {
        &self.policy
    }

    /// The openraft handle of this group.
    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The shard.
    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    /// The status of the Raft group, for display.
    pub(crate) fn status(&self) -> GroupStatus {
        let metrics = self.metrics();
        GroupStatus {
            leading: metrics.running_state.is_ok() && metrics.state == ServerState::Leader,
            term: metrics.current_term,
            last_index: metrics.last_log_index.map_or(LogIndex(0), log_index_from_raft),
        }
    }

    /// Lets the journal drop entries up to `upto`. Those entries must already be in segment files that the manifest
    /// lists.
    pub(crate) async fn purge(&self, upto: LogIndex) -> Result<()> {
        self.behind.record_purge(upto);
        // Take a Raft snapshot before purging the log. Without a snapshot, openraft purges nothing but still returns
        // `Ok`.
        self.raft.trigger().snapshot().await.map_err(|e| raft_error(self.shard, &e))?;
        match upto.0.checked_sub(1) {
            Some(upto) => self.raft.trigger().purge_log(upto).await.map_err(|e| raft_error(self.shard, &e)),
            None => Ok(()),
        }
    }

    /// Stops Raft.
    pub(crate) async fn stop(&self) {
        if let Err(error) = self.raft.try_shutdown().await {
            tracing::warn!(shard = self.shard.0, %error, "a Raft group did not stop cleanly");
        }
    }

    /// Waits until this replica writes no more segment files that it has received from a leader. Its state machine and
    /// Raft must have stopped.
    pub(crate) async fn wait_for_segment_receiver(&self) {
        self.receiving.until_ended().await;
    }

    /// A copy of openraft's full metrics.
    pub(super) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }
}

/// Builds openraft's configuration. Each setting that differs from the default has a comment with the reason.
fn raft_config() -> Config {
    Config {
        cluster_name: "skein".to_string(),
        // One timer per node drives heartbeats and elections for all groups. Separate timers for 64 groups cost 11-16 %
        // of a CPU core.
        enable_tick: false,
        enable_elect: false,
        election_timeout_min: 500,
        election_timeout_max: LEASE_MS,
        // Allow a follower's log to shrink. A replica that comes back with a shorter log is sent the missing entries
        // again, and does not vote until it has them (see the `lost_entries` module).
        allow_log_reversion: Some(true),
        // With openraft's own timer disabled, this is only the timeout of one heartbeat call.
        heartbeat_interval: 400,
        enable_pre_vote: Some(true),
        // A restarted leader would stand for election without a pre-vote, even if it has lost entries.
        enable_leader_restore: Some(false),
        // A snapshot here is just the list of segment files, and each `Seal` command produces a new list without
        // involving openraft. openraft sends a snapshot exactly when the follower's next entry has been purged or is
        // about to be. Only `Group::purge` decides what is purged.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX / 2,
        // openraft treats a learner as caught up if it lags by at most this many entries. The setting has no other
        // effect in this version of openraft.
        replication_lag_threshold: u64::MAX / 2,
        // Each entry is a batch of commands of up to 64 KiB. The log reader also limits the size of an append request
        // in bytes.
        max_payload_entries: 64,
        // A shard's proposer has at most two entries in flight. The remaining channel capacity is for votes and
        // openraft triggers.
        api_channel_size: Some(1024),
        ..Config::default()
    }
}

/// The nodes of the replicas with these Raft ids, ascending and without repeats.
fn nodes_of(ids: impl Iterator<Item = u64>) -> SmallVec<[NodeId; 5]> {
    let mut nodes: SmallVec<[NodeId; 5]> = ids.map(|id| ReplicaId(id).node()).collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

fn has_recovered(metrics: &RaftMetrics<TypeConfig>) -> bool {
    metrics.current_leader.is_some() && last_applied_term(metrics) == Some(metrics.current_term)
}

fn last_applied_term(metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
    metrics.last_applied.as_ref().map(|id| *id.leader_id)
}

/// The openraft leader id for a term. A write that carries it is rejected if the term has changed.
pub(crate) fn leader_id_for_term(term: u64) -> RaftLeader {
    RaftLeader::from(term)
}

fn raft_error(shard: ShardId, error: &dyn std::fmt::Display) -> Error {
    Error::Raft { shard, what: error.to_string() }
}
