//! Periodic updates that a gateway needs even when it has no deliveries: each shard's log position, for failing over to
//! another core node, each shard's leader, for routing sends, and the addresses of the core nodes.

use std::sync::Arc;
use std::time::Duration;

use logstore::id::{Bucket, LogIndex, NodeId, ShardId};
use sequencer::Shard;
use tokio::time::Instant;

use super::proto::{self, news};
use super::{convert, core_address, leaders};
use crate::backend::local::LocalCore;

/// Interval for polling shard leaders and log positions. Sends to a shard whose leader has failed wait until the
/// gateway learns of the new leader.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The shards' log positions are sent to the gateway on every tenth poll. Entries past the last position it received
/// are replayed when it fails over to another core node.
const POLLS_PER_POSITION_UPDATE: u64 = 10;

/// The shard positions and leaders last sent to a gateway, and the time of the next poll.
pub(super) struct ProgressUpdates {
    core: Arc<LocalCore>,
    ranges: Vec<(Bucket, Arc<Shard>)>,
    leads: Vec<Option<NodeId>>,
    dispatched: Vec<(ShardId, LogIndex)>,
    cores: Vec<proto::CoreAddress>,
    looks: u64,
    next: Instant,
}

impl ProgressUpdates {
    /// Creates a tracker that has sent no progress updates yet, so its first poll reports everything.
    pub(super) fn new(core: Arc<LocalCore>) -> ProgressUpdates {
        let ranges = core.sequencer.ranges();
        ProgressUpdates {
            core,
            ranges,
            leads: Vec::new(),
            dispatched: Vec::new(),
            cores: Vec::new(),
            looks: 0,
            next: Instant::now(),
        }
    }

    /// Waits until the next poll is due.
    pub(super) async fn wait(&self) {
        tokio::time::sleep_until(self.next).await;
    }

    /// Returns the shard positions and leaders that changed since the last poll, if a poll is due.
    pub(super) fn poll_changes(&mut self) -> Vec<news::What> {
        let now = Instant::now();
        if now < self.next {
            return Vec::new();
        }
        let mut changes = Vec::new();
        if self.looks.is_multiple_of(POLLS_PER_POSITION_UPDATE) {
            changes.extend(self.dispatched_position_updates());
            changes.extend(self.core_list_update_if_changed());
        }
        (self.looks, self.next) = (self.looks + 1, now + PROGRESS_POLL_INTERVAL);
        changes.extend(self.leader_update_if_changed());
        changes
    }

    fn core_list_update_if_changed(&mut self) -> Option<news::What> {
        let cores = core_address::encode_cores(self.core.sequencer());
        if cores == self.cores {
            return None;
        }
        self.cores.clone_from(&cores);
        Some(news::What::Cores(proto::Cores { cores }))
    }

    fn dispatched_position_updates(&mut self) -> Vec<news::What> {
        let dispatched = self.core.tails.dispatched();
        let before = self.dispatched.iter().map(Some).chain(std::iter::repeat(None));
        let moved = dispatched.iter().zip(before).filter(|(shard, before)| Some(*shard) != *before);
        let told =
            moved.map(|(&(shard, index), _)| news::What::Passed(convert::encode_position(shard, index))).collect();
        self.dispatched = dispatched;
        told
    }

    fn leader_update_if_changed(&mut self) -> Option<news::What> {
        let leads: Vec<_> = self.ranges.iter().map(|(_, shard)| shard.leader()).collect();
        if leads == self.leads {
            return None;
        }
        let told = leaders::encode_leaders(self.ranges.iter().map(|(begin, _)| *begin), &leads);
        self.leads = leads;
        Some(news::What::Leads(told))
    }
}
