//! Decides whether a learner has caught up and can be promoted.
//!
//! Invariant: a learner has caught up only if it has *applied* everything that the leader had applied at most a second
//! earlier. openraft's own criterion looks at stored entries, but a replica that is still applying them can neither
//! serve reads nor lead.

use std::time::Duration;

use logstore::id::{LogIndex, ReplicaId};

use crate::raft::group::Group;
use crate::raft::transport::Replica;
use crate::raft::types::log_index_from_raft;
use crate::runtime;

/// The length of one round of checking whether a learner has caught up. Within this time, the learner must apply
/// everything that the leader had applied when the round began.
const ROUND: Duration = Duration::from_secs(1);
/// Interval between queries of a learner (a non-voting Raft replica) during one round of catching up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Group {
    /// Checks whether the replica `id` catches up within a second. It must apply every entry that this replica had
    /// applied when the check began.
    pub(crate) async fn has_caught_up(&self, id: ReplicaId) -> bool {
        let Some(target) = self.applied_index() else { return false };
        let reached = async {
            while self.query_applied_index(id).await.is_none_or(|applied| applied < target) {
                runtime::sleep(POLL_INTERVAL).await;
            }
        };
        runtime::within(ROUND, reached).await.is_some()
    }

    /// Asks the replica `id` for the last entry that it has applied. `None` if its node does not answer within a second,
    /// or does not run that replica.
    pub(crate) async fn query_applied_index(&self, id: ReplicaId) -> Option<LogIndex> {
        if id == self.replica() {
            return self.applied_index();
        }
        let asked = self.transport()?.query_replica(Replica::new(id, self.shard()), self.replica());
        let report = runtime::within(ROUND, asked).await?.ok()?;
        report.applied.filter(|_| report.generation == Some(id.generation()))
    }

    /// The last entry that this replica has applied. `None` if it has stopped, or is still recovering lost entries.
    pub(super) fn applied_index(&self) -> Option<LogIndex> {
        let metrics = self.metrics();
        let applied = metrics.last_applied.map_or(LogIndex(0), |id| log_index_from_raft(id.index));
        (metrics.running_state.is_ok() && !self.has_lost_entries()).then_some(applied)
    }
}
