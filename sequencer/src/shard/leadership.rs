//! Queries and transfers a shard's leadership.

use std::time::Duration;

use logstore::id::NodeId;

use super::Shard;
use crate::raft::group::Group;
use crate::runtime::{self, Instant};
use crate::{Command, Error, ProposalError, Result};

/// After a leadership transfer, the delay between attempts to commit a first entry through the new leader.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// Timeout for the first commit through the new leader after a leadership transfer. A healthy leader needs far less.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// A replica that has had no contact with its leader (or, as leader, with a majority) for this long counts as
/// partitioned. Most elections finish sooner.
pub(crate) const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

impl Shard {
    /// The shard's leader, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.group.as_ref()?.leader()
    }

    /// Whether local reads are complete and recent: nothing is corrupt, the replica is in contact with the leader (or,
    /// as leader, with a majority), and it applies what is committed. Makes no network call.
    pub fn is_current(&self) -> bool {
        self.is_current_within(CONTACT_TIMEOUT)
    }

    pub(crate) fn is_current_within(&self, silence: Duration) -> bool {
        let is_in_touch = |group: &Group| {
            group.is_only_voter() || (Instant::runtime_now() - group.last_contact() < silence && !group.is_stalled())
        };
        !self.is_stopped() && !self.is_damaged() && self.group.as_ref().is_none_or(is_in_touch)
    }

    /// The replica's Raft group, if the replica is one of several voters.
    pub(crate) fn group_with_peers(&self) -> Option<&Group> {
        self.group.as_ref().filter(|group| !group.is_only_voter() && group.voters().contains(&group.node()))
    }

    /// Transfers leadership to `to`, and returns the time until the new leader committed an entry. If that node is
    /// unreachable or behind, the transfer is refused and nothing changes.
    pub async fn hand_over(&self, to: NodeId) -> Result<Duration> {
        let refused = |what| Error::NotHandedOver { shard: self.id(), to, what };
        let group = self
            .group
            .as_ref()
            .ok_or_else(|| refused("cannot transfer leadership: this node is read-only".to_string()))?;
        let began = Instant::runtime_now();
        if group.leader() != Some(to) {
            group.hand_over(to).await.map_err(refused)?;
        }
        let committed = runtime::within(COMMIT_TIMEOUT, self.commit_noop_command()).await;
        committed.ok_or_else(|| {
            refused(format!("node {to} became leader but committed nothing within {COMMIT_TIMEOUT:?}"))
        })?;
        Ok(Instant::runtime_now() - began)
    }

    /// Commits a no-op command, retrying while the new leader temporarily refuses it.
    async fn commit_noop_command(&self) {
        while let Err(ProposalError::NotLeading | ProposalError::QueueFull) = self.execute(Command::Probe).await {
            runtime::sleep(RETRY_DELAY).await;
        }
    }
}
