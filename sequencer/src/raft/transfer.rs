//! Leadership transfer to a chosen node.
//!
//! Invariant: no transfer is started to a node that could not take over, because a failed transfer leaves the shard
//! without a leader for a second.

use std::time::Duration;

use logstore::id::{NodeId, ReplicaId, Term};
use openraft::async_runtime::watch::WatchReceiver;
use smallvec::SmallVec;

use crate::raft::group::{FollowerStatus, Group, LEASE};
use crate::raft::transport::TransferCause;
use crate::runtime;

/// A candidate for leadership transfer must have responded within this time, which is two and a half heartbeat
/// intervals.
const SUCCESSOR_SILENCE_MAX: Duration = Duration::from_millis(500);
/// Maximum number of log entries by which a node may lag and still be a candidate for leadership transfer. Such a node
/// catches up within half a second. The limit is slightly above the number of entries in flight under load.
const SUCCESSOR_LAG_MAX: u64 = 16;
/// The maximum number of log entries by which the target node of a leadership transfer may lag behind the leader. The
/// target waits for the missing entries before it takes over.
const TARGET_LAG_ENTRIES_MAX: u64 = 64;
/// Timeout of a leadership transfer. An election takes a few milliseconds, and even a failed election ends within this
/// time.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node that is shutting down tries to transfer leadership to one candidate node. It is short because
/// shutdown time is limited and another candidate may remain to be tried.
const SHUTDOWN_TRANSFER_TIMEOUT: Duration = Duration::from_millis(250);

impl Group {
    /// Transfers leadership at an operator's request, and waits until `to` leads. On failure, returns the reason.
    pub(crate) async fn hand_over(&self, to: NodeId) -> Result<(), String> {
        if self.should_not_lead(to) {
            return Err(format!("node {to} cannot become leader, because it is draining or unhealthy"));
        }
        self.transfer_leadership(to, TransferCause::Requested).await
    }

    /// The followers that could take over from this leader: they responded recently and have all or nearly all entries.
    /// Followers that should not lead are left out.
    pub(crate) fn leadership_transfer_candidates(&self) -> SmallVec<[NodeId; 5]> {
        self.ready_followers().into_iter().filter(|node| !self.should_not_lead(*node)).collect()
    }

    /// The nodes to which leadership can be transferred when this leader has to step down. Followers that should not
    /// lead are included only if there is no other candidate.
    pub(super) fn last_resort_candidates(&self) -> SmallVec<[NodeId; 5]> {
        let willing = self.leadership_transfer_candidates();
        if willing.is_empty() { self.ready_followers() } else { willing }
    }

    /// The other voters that responded recently and have all or nearly all entries. Voters that an ongoing membership
    /// change (a Raft joint configuration) is about to demote are left out.
    fn ready_followers(&self) -> SmallVec<[NodeId; 5]> {
        let metrics = self.metrics();
        let is_ready =
            |stands: FollowerStatus| stands.silent < SUCCESSOR_SILENCE_MAX && stands.lacks <= SUCCESSOR_LAG_MAX;
        let is_heir =
            |id: &ReplicaId| *id != self.replica() && FollowerStatus::from_metrics(&metrics, *id).is_some_and(is_ready);
        let voters = metrics.membership_config.membership().get_joint_config().last().into_iter().flatten();
        voters.map(|id| ReplicaId(*id)).filter(is_heir).map(ReplicaId::node).collect()
    }

    /// Returns the id of the voting replica on `node`, if there is one.
    pub(super) fn voter_on(&self, node: NodeId) -> Option<ReplicaId> {
        let membership = self.membership();
        membership.replica_on(node).filter(|id| membership.is_voter(*id))
    }

    async fn transfer_leadership(&self, to: NodeId, cause: TransferCause) -> Result<(), String> {
        let successor = self.check_successor(to)?;
        if let Some(term) = self.current_term_if_leader() {
            self.leader_policy().lock().record_transfer(Term(term), cause);
        }
        self.raft().trigger().transfer_leader(successor.0).await.map_err(|fatal| fatal.to_string())?;
        let led = runtime::within(TRANSFER_TIMEOUT, self.wait_until_leader_is(to)).await;
        led.ok_or_else(|| format!("node {to} did not become leader within {TRANSFER_TIMEOUT:?}"))
    }

    /// Transfers leadership to any suitable node before shutdown, so that peers need not detect the leader's absence.
    /// Returns at once if no node is suitable.
    pub(crate) async fn transfer_before_shutdown(&self) {
        let heirs = self.last_resort_candidates();
        // The list of candidates for the next leader starts at a different position for each shard, so that this node's
        // shards do not all move to one peer.
        let first = usize::from(self.shard().0) % heirs.len().max(1);
        for heir in heirs.iter().cycle().skip(first).take(heirs.len()) {
            if self.current_term_if_leader().is_none() {
                return;
            }
            // The leadership transfer can fail, for example if the node chosen as the next leader has also just shut
            // down.
            let transfer = self.transfer_leadership(*heir, TransferCause::Automatic);
            if let Some(Err(why)) = runtime::within(SHUTDOWN_TRANSFER_TIMEOUT, transfer).await {
                tracing::info!(shard = self.shard().0, %why, "leadership transfer failed");
            }
        }
    }

    /// Returns the id of the voting replica on node `to`, or the reason why it cannot take over as leader, as far as
    /// the current leader knows.
    fn check_successor(&self, to: NodeId) -> Result<ReplicaId, String> {
        let metrics = self.metrics();
        if metrics.replication.is_none() {
            return Err("this node is not the shard's leader".to_string());
        }
        let successor = self.voter_on(to).ok_or_else(|| match self.members().contains(&to) {
            true => format!("the replica on node {to} is a learner, which cannot lead"),
            false => format!("node {to} has no replica of the shard"),
        })?;
        match FollowerStatus::from_metrics(&metrics, successor).filter(|status| status.silent < LEASE) {
            Some(FollowerStatus { lacks, .. }) if lacks > TARGET_LAG_ENTRIES_MAX => {
                Err(format!("node {to} is {lacks} entries behind"))
            }
            Some(_) => Ok(successor),
            None => Err(format!("node {to} cannot be reached")),
        }
    }

    async fn wait_until_leader_is(&self, node: NodeId) {
        let mut server = self.server_metrics().clone();
        while self.leader() != Some(node) {
            if server.changed().await.is_err() {
                // Raft has stopped, so no leader will be reported any more.
                std::future::pending::<()>().await;
            }
        }
    }
}
