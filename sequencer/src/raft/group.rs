//! One shard's Raft group on this node: how it is configured, started, waited for and stopped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use logstore::Journal;
use logstore::id::{LogIndex, NodeId, ShardId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::metrics::RaftServerMetrics;
use openraft::raft::ReadPolicy;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{BasicNode, Config, RaftMetrics, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::raft::catch_up::{self, Behind, Receiving};
use crate::raft::checkpoint::Checkpoint;
use crate::raft::log_store::LogStore;
use crate::raft::memory::{Acknowledged, Memory};
use crate::raft::network::Peers;
use crate::raft::owed::Owed;
use crate::raft::receive;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{RaftLeader, RaftLogId, TypeConfig, index_of};
use crate::runtime::{self, Instant};
use crate::shard::core::ShardCore;
use crate::{Error, Result};

/// openraft's handle.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// How long a leader leads without hearing from a quorum, and a follower keeps from voting.
pub(crate) const LEASE_MS: u64 = 600;
/// The same.
pub(super) const LEASE: Duration = Duration::from_millis(LEASE_MS);
/// An heir has answered no longer ago: two beats and a half.
const HEIR_SILENT_MAX: Duration = Duration::from_millis(500);
/// An heir is to have what it lacks before half a second has passed: some more than are on their way under load.
const HEIR_LACKS_MAX: u64 = 16;
/// How often a group is looked at while it starts: openraft's metrics have no event for "applied in this term".
const START_POLL: Duration = Duration::from_millis(1);
/// A start that makes no progress for so long has failed.
const START_STALL_MS: u64 = 60_000;

/// A running group.
#[derive(Clone)]
pub(crate) struct Group {
    shard: ShardId,
    node: NodeId,
    raft: Raft,
    server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    /// When a leader was last heard.
    heard: Arc<Mutex<Instant>>,
    /// None: from the beginning.
    votes_from: Option<Instant>,
    /// Who of the others is behind.
    behind: Arc<Behind>,
    /// Takes segments of whoever leads.
    receiving: Receiving,
    /// What the others have acknowledged.
    memory: Arc<Memory>,
    /// What this replica lacks of what it had acknowledged itself.
    owed: Arc<Owed>,
    /// Commands that wait to be in an entry.
    queued: Arc<AtomicUsize>,
}

/// A group's figures.
pub(crate) struct GroupStatus {
    pub(crate) leading: bool,
    pub(crate) term: u64,
    pub(crate) last_index: LogIndex,
}

/// How another replica follows this one, which leads.
pub(super) struct Standing {
    /// Since it has answered.
    pub(super) silent: Duration,
    /// Entries that it has not acknowledged.
    pub(super) lacks: u64,
}

impl Standing {
    /// `None` if this node does not lead, or that one never answered.
    pub(super) fn of(metrics: &RaftMetrics<TypeConfig>, node: NodeId) -> Option<Standing> {
        let answered = (*metrics.heartbeat.as_ref()?.get(&node.0)?)?;
        let has = metrics.replication.as_ref()?.get(&node.0)?.as_ref().map_or(0, |id| id.index + 1);
        let lacks = (metrics.last_log_index? + 1).saturating_sub(has);
        Some(Standing { silent: Instant::now_here() - *answered, lacks })
    }
}

impl Group {
    /// Replays what is committed and starts Raft. The group neither leads nor follows yet: the ticker elects.
    ///
    /// The core's state is as of `checkpoint`: what is replayed is above it.
    pub(crate) async fn start(
        node: NodeId,
        journal: Journal,
        core: Arc<ShardCore>,
        checkpoint: Option<Checkpoint>,
        peers: Peers,
    ) -> Result<Group> {
        let shard = core.shard();
        let votes_from = receive::votes_from(journal.shard_log(shard).vote.is_none());
        let log = LogStore::new(journal.clone(), core.clone());
        if let Some(checkpoint) = &checkpoint {
            log.meets(checkpoint).await.map_err(|e| failed(shard, &e))?;
        }
        let (behind, memory, owed) = (peers.behind().clone(), peers.memory().clone(), log.owed().clone());
        let queued = peers.queued().clone();
        let config = Arc::new(config().validate().map_err(|e| failed(shard, &e))?);
        let raft = Raft::new(node.0, config, peers, log, StateMachine::new(core.clone(), checkpoint)).await;
        let raft = raft.map_err(|e| failed(shard, &e))?;
        let receiving = catch_up::receive(core, journal, raft.clone());
        let heard = Arc::new(Mutex::new(Instant::now_here()));
        let server = raft.server_metrics();
        Ok(Group { shard, node, server, raft, heard, votes_from, behind, receiving, memory, owed, queued })
    }

    /// Makes these nodes its voters, unless the group has members already. All of a new group may do that, with the same voters.
    pub(crate) async fn initialize(&self, voters: &[NodeId]) -> Result<()> {
        if self.raft.is_initialized().await.map_err(|e| failed(self.shard, &e))? {
            return Ok(());
        }
        let members: BTreeMap<_, _> = voters.iter().map(|node| (node.0, BasicNode::default())).collect();
        match self.raft.initialize(members).await {
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            made => made.map_err(|e| failed(self.shard, &e)),
        }
    }

    /// Waits until this replica has applied an entry of the term of who leads, hence everything committed before; a group's only voter
    /// leads it.
    pub(crate) async fn recovered(&self) -> Result<()> {
        let mut seen = (None, 0);
        loop {
            let metrics = self.metrics();
            metrics.running_state.as_ref().map_err(|e| failed(self.shard, e))?;
            if has_recovered(&metrics) && !self.owes() {
                return Ok(());
            }
            seen = progress(seen, metrics.last_applied.map(|id| id.index));
            // Alone it depends on nobody; among others it waits for them as long as it takes.
            if seen.1 > START_STALL_MS && self.is_only_voter() {
                return Err(Error::Timeout { shard: self.shard, what: "recover", ms: START_STALL_MS });
            }
            runtime::sleep(START_POLL).await;
        }
    }

    /// Whether [`Group::recovered`] would return at once.
    pub(crate) fn is_recovered(&self) -> bool {
        has_recovered(&self.metrics()) && !self.owes()
    }

    /// Up to where everything is committed that anybody was told of by now, as far as a quorum confirms that nobody else leads; `None` if
    /// this node does not lead, or has not led for long enough to know.
    pub(crate) async fn read_index(&self) -> Option<LogIndex> {
        let linearizer = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
        Some(index_of(linearizer.read_log_id().index()))
    }

    /// The term this node leads in, if it does.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        let server = self.server.borrow_watched();
        (server.state == ServerState::Leader).then_some(server.vote.leader_id.term)
    }

    /// Who leads, as far as is known here.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.server.borrow_watched().current_leader.map(NodeId)
    }

    /// This node.
    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// Whether this node is the group's only voter: then it may lead at once.
    pub(crate) fn is_only_voter(&self) -> bool {
        let server = self.server.borrow_watched();
        let mut voters = server.membership_config.membership().voter_ids();
        voters.next() == Some(self.node.0) && voters.next().is_none()
    }

    /// Whether this node votes in the group.
    pub(crate) fn is_voter(&self) -> bool {
        self.server.borrow_watched().membership_config.membership().voter_ids().any(|id| id == self.node.0)
    }

    /// Who votes in the group.
    pub(crate) fn voters(&self) -> SmallVec<[NodeId; 5]> {
        self.server.borrow_watched().membership_config.membership().voter_ids().map(NodeId).collect()
    }

    /// All nodes that hold a replica, learners included, ascending.
    pub(crate) fn members(&self) -> SmallVec<[NodeId; 5]> {
        self.server.borrow_watched().membership_config.membership().nodes().map(|(id, _)| NodeId(*id)).collect()
    }

    /// Whether any node follows this one.
    pub(crate) fn has_followers(&self) -> bool {
        self.server.borrow_watched().membership_config.membership().nodes().nth(1).is_some()
    }

    /// Above which entry some other replica lacks the log, as far as this node leads and knows.
    pub(crate) fn lacked_above(&self) -> Option<LogIndex> {
        let replication = self.metrics().replication?;
        let others = replication.into_iter().filter(|(node, _)| *node != self.node.0);
        let last = |last: Option<RaftLogId>| last.map_or(LogIndex(0), |id| index_of(id.index));
        others.map(|(node, matching)| self.behind.needs_above(NodeId(node), last(matching))).min()
    }

    /// What another replica has acknowledged to this one.
    pub(crate) fn acknowledged_by(&self, node: NodeId) -> Acknowledged {
        self.memory.of(node)
    }

    /// Where its proposer counts the commands that wait to be in an entry.
    pub(crate) fn queued(&self) -> &Arc<AtomicUsize> {
        &self.queued
    }

    /// The way of segments from whoever leads.
    pub(super) fn receiving(&self) -> &Receiving {
        &self.receiving
    }

    /// When what a majority has answered last was sent, while this node leads.
    pub(crate) fn majority_answered(&self) -> Option<Instant> {
        self.raft.metrics().borrow_watched().last_quorum_acked.map(|at| *at)
    }

    /// Who could lead instead of this node, which does: they have answered just now, and have all entries, or nearly.
    pub(crate) fn heirs(&self) -> SmallVec<[NodeId; 5]> {
        let metrics = self.metrics();
        let is_ready = |stands: Standing| stands.silent < HEIR_SILENT_MAX && stands.lacks <= HEIR_LACKS_MAX;
        let is_heir = |node: &NodeId| *node != self.node && Standing::of(&metrics, *node).is_some_and(is_ready);
        metrics.membership_config.membership().voter_ids().map(NodeId).filter(is_heir).collect()
    }

    /// Whether this replica lacks what it had acknowledged: then it follows, and does not vote.
    pub(crate) fn owes(&self) -> bool {
        self.owed.now().is_some()
    }

    /// When a leader was last heard here.
    pub(crate) fn heard(&self) -> Instant {
        *self.heard.lock()
    }

    /// When this replica was last known to be where the shard is: it heard who leads, or leads and had the answer of a majority.
    pub(crate) fn in_touch(&self) -> Instant {
        let (heard, answered) = (self.heard(), self.leading_term().and_then(|_| self.majority_answered()));
        answered.map_or(heard, |answered| answered.max(heard))
    }

    /// A leader is heard.
    pub(super) fn heard_now(&self) {
        *self.heard.lock() = Instant::now_here();
    }

    /// From when on this replica votes; `None` if it always did.
    pub(super) fn votes_from(&self) -> Option<Instant> {
        self.votes_from
    }

    /// What openraft says of it, without asking.
    pub(super) fn server(&self) -> &WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>> {
        &self.server
    }

    /// openraft's handle.
    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The shard.
    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    /// Figures for people.
    pub(crate) fn status(&self) -> GroupStatus {
        let metrics = self.metrics();
        GroupStatus {
            leading: metrics.running_state.is_ok() && metrics.state == ServerState::Leader,
            term: metrics.current_term,
            last_index: metrics.last_log_index.map_or(LogIndex(0), index_of),
        }
    }

    /// Entries up to `checkpoint` are held by published segments: those up to `upto` need not stay in the journal.
    pub(crate) async fn purge(&self, upto: LogIndex) -> Result<()> {
        self.behind.lets_go(upto);
        // Without a snapshot openraft purges nothing, and says Ok.
        self.raft.trigger().snapshot().await.map_err(|e| failed(self.shard, &e))?;
        match upto.0.checked_sub(1) {
            Some(upto) => self.raft.trigger().purge_log(upto).await.map_err(|e| failed(self.shard, &e)),
            None => Ok(()),
        }
    }

    /// Stops Raft.
    pub(crate) async fn stop(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(shard = self.shard.0, %error, "a Raft group did not stop cleanly");
        }
    }

    /// All that openraft says of it.
    pub(super) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }
}

/// Every value that differs from openraft's default, and why.
fn config() -> Config {
    Config {
        cluster_name: "skein".to_string(),
        // The node's ticker beats and elects for all groups: ticks of 64 groups cost 11-16 % of a core.
        enable_tick: false,
        election_timeout_min: 500,
        election_timeout_max: LEASE_MS,
        // Who comes back with less is sent it again, and does not vote before it has it (`owed`).
        allow_log_reversion: Some(true),
        // With ticks off, only the time limit of one heartbeat call.
        heartbeat_interval: 400,
        enable_pre_vote: Some(true),
        // A leader that lost its unsynced tail must not go on in the same term: it would reuse log ids.
        enable_leader_restore: Some(false),
        // Snapshots are manifests, and there is a newer one after each Seal without openraft's doing. It sends one exactly when the journal
        // has let go of the follower's next entry, or is about to; what the journal lets go of is said by `Group::purge` alone.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX / 2,
        // A learner counts as caught up within so many entries; nothing else comes of it in this version.
        replication_lag_threshold: u64::MAX / 2,
        // Entries are batches of up to 64 KiB; the reader bounds a request in bytes as well.
        max_payload_entries: 64,
        // A proposer has two entries in flight: the rest is room for votes and triggers.
        api_channel_size: Some(1024),
        ..Config::default()
    }
}

fn has_recovered(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let applied_in = metrics.last_applied.as_ref().map(|id| *id.leader_id);
    metrics.current_leader.is_some() && applied_in == Some(metrics.current_term)
}

/// Counts polls since the applied index last moved.
fn progress(seen: (Option<u64>, u64), applied: Option<u64>) -> (Option<u64>, u64) {
    if seen.0 == applied { (applied, seen.1 + START_POLL.as_millis() as u64) } else { (applied, 0) }
}

/// The leader of a term, as writes are fenced by it.
pub(crate) fn leader_of(term: u64) -> RaftLeader {
    RaftLeader::from(term)
}

fn failed(shard: ShardId, error: &dyn std::fmt::Display) -> Error {
    Error::Raft { shard, what: error.to_string() }
}
