//! Who leads a shard, and moving that.

use std::time::Duration;

use logstore::id::NodeId;

use super::{Capacity, Shard};
use crate::raft::group::Group;
use crate::runtime::{self, Instant};
use crate::{Command, Error, Result};

/// Between tries to commit with a leader that has just begun.
const PAUSE: Duration = Duration::from_millis(5);
/// Whoever leads commits in far less.
const LIMIT: Duration = Duration::from_secs(2);
/// A replica that has been out of touch for so long is cut off; most elections are over by then.
pub(super) const OUT_OF_TOUCH: Duration = Duration::from_secs(2);

impl Shard {
    /// Who leads it, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.group.as_ref()?.leader()
    }

    /// Whether what is read here is all there is, and no older than a moment: none of it is damaged, and the replica is in touch with who
    /// leads, or leads and is followed. Asks nobody.
    pub fn is_current(&self) -> bool {
        let is_in_touch =
            |group: &Group| group.is_only_voter() || Instant::now_here() - group.in_touch() < OUT_OF_TOUCH;
        !self.is_stopped() && !self.is_damaged() && self.group.as_ref().is_none_or(is_in_touch)
    }

    /// Has another node lead it instead of this one, and says how long it took until something was committed there. A node that
    /// cannot be reached or is behind is refused, and nothing changes.
    pub async fn hand_over(&self, to: NodeId) -> Result<Duration> {
        let refused = |what| Error::NotHandedOver { shard: self.id(), to, what };
        let group = self.group.as_ref().ok_or_else(|| refused("this node only reads".to_string()))?;
        let began = Instant::now_here();
        if group.leader() != Some(to) {
            group.hand_over(to).await.map_err(refused)?;
        }
        let committed = runtime::within(LIMIT, self.commits()).await;
        committed.ok_or_else(|| refused(format!("node {to} leads, and has committed nothing within {LIMIT:?}")))?;
        Ok(Instant::now_here() - began)
    }

    /// Refusals of one that has just begun to lead pass.
    async fn commits(&self) {
        while let Err(Capacity::NotLeading | Capacity::QueueFull) = self.execute(Command::Probe).await {
            runtime::sleep(PAUSE).await;
        }
    }
}
