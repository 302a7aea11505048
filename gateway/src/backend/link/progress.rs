//! Periodic updates that a gateway needs even when it has no deliveries. From the node that it follows, these are each
//! shard's nodes and leader, the addresses of the core nodes, and the node's health. From a source, they are its log
//! position and health.

use std::sync::Arc;
use std::time::Duration;

use logstore::id::{Bucket, NodeId};
use sequencer::ShardHandle;
use tokio::time::Instant;

use super::live_queue::LiveQueue;
use super::placement::Placement;
use super::proto::{self, news};
use super::served_sources::ServedSources;
use super::whole_node::WholeNodeProgress;
use super::{core_address, leaders};
use crate::backend::local::LocalCore;

/// Interval for polling shard leaders. Sends to a shard whose leader has failed wait until the gateway learns of the
/// new leader.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval for polling the health of sources. A link with sources reports no leaders.
const SOURCE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which the shards' log positions are sent to the gateway. Entries past the last position it received are
/// replayed when it fails over to another core node.
const POSITION_UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// The updates last sent to a gateway, and the time of the next poll.
pub(super) struct ProgressUpdates {
    core: Arc<LocalCore>,
    /// The link's sources, if it is a link with sources.
    sources: Option<Arc<ServedSources>>,
    /// The epoch of the shard table as of which `ranges` was read.
    epoch: u64,
    ranges: Vec<(Bucket, Arc<ShardHandle>)>,
    leads: Vec<Option<NodeId>>,
    whole_node: WholeNodeProgress,
    ailment: String,
    cores: Vec<proto::CoreAddress>,
    placement: Option<Placement>,
    next: Instant,
    next_positions: Instant,
}

impl ProgressUpdates {
    /// Creates a tracker that has sent no progress updates yet, so its first poll reports everything.
    pub(super) fn new(core: Arc<LocalCore>, sources: Option<Arc<ServedSources>>) -> ProgressUpdates {
        let now = Instant::now();
        ProgressUpdates {
            core,
            sources,
            epoch: 0,
            ranges: Vec::new(),
            leads: Vec::new(),
            whole_node: WholeNodeProgress::default(),
            ailment: String::new(),
            cores: Vec::new(),
            placement: None,
            next: now,
            next_positions: now,
        }
    }

    /// Waits until the next poll is due.
    pub(super) async fn wait(&self) {
        tokio::time::sleep_until(self.next).await;
    }

    /// Queues what has changed since the last poll, if a poll is due.
    pub(super) fn queue_changes(&mut self, queue: &LiveQueue) {
        let now = Instant::now();
        if now < self.next {
            return;
        }
        let are_positions_due = now >= self.next_positions;
        if are_positions_due {
            self.next_positions = now + POSITION_UPDATE_INTERVAL;
        }
        if let Some(sources) = &self.sources {
            self.next = now + SOURCE_POLL_INTERVAL;
            if are_positions_due {
                sources.report_watermarks();
            }
            return sources.report_health();
        }
        self.next = now + PROGRESS_POLL_INTERVAL;
        self.follow_splits();
        if are_positions_due {
            // The gateway's next handshake is refused, with the reason.
            if queue.predates_splits() && !self.core.sequencer().shard_table().splits().is_empty() {
                queue.push(news::What::Leaving(true));
            }
            self.core_list_update_if_changed().into_iter().for_each(|what| queue.push(what));
            if !queue.uses_sources() {
                self.whole_node.queue_changes(&self.core, queue);
            }
        }
        if queue.uses_sources() && (are_positions_due || self.placement.is_none()) {
            self.placement_update_if_changed().into_iter().for_each(|what| queue.push(what));
        }
        self.health_update_if_changed().into_iter().for_each(|what| queue.push(what));
        self.leader_update_if_changed().into_iter().for_each(|what| queue.push(what));
    }

    /// Makes this poll report the placement and the leaders if the shard table has changed.
    fn follow_splits(&mut self) {
        let epoch = self.core.sequencer().shard_table().epoch();
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            (self.ranges, self.leads, self.placement) = (self.core.sequencer().handle_ranges(), Vec::new(), None);
        }
    }

    fn health_update_if_changed(&mut self) -> Option<news::What> {
        let before = std::mem::replace(&mut self.ailment, self.core.ailment().unwrap_or_default());
        (before != self.ailment).then(|| news::What::Ailment(self.ailment.clone()))
    }

    fn placement_update_if_changed(&mut self) -> Option<news::What> {
        let placement = Placement::of(self.core.sequencer(), None);
        if self.placement.as_ref() == Some(&placement) {
            return None;
        }
        Some(news::What::Placement(self.placement.insert(placement).encode()))
    }

    fn core_list_update_if_changed(&mut self) -> Option<news::What> {
        let cores = core_address::encode_cores(self.core.sequencer());
        if cores == self.cores {
            return None;
        }
        self.cores.clone_from(&cores);
        Some(news::What::Cores(proto::Cores { cores }))
    }

    fn leader_update_if_changed(&mut self) -> Option<news::What> {
        let leads: Vec<_> = self.ranges.iter().map(|(_, shard)| likely_leader(shard)).collect();
        if leads == self.leads {
            return None;
        }
        let told = leaders::encode_leaders(self.ranges.iter().map(|(begin, _)| *begin), &leads);
        self.leads = leads;
        Some(news::What::Leads(told))
    }
}

/// A shard's leader. If this node neither stores the shard nor has heard of its leader, that is the preferred leader.
fn likely_leader(shard: &ShardHandle) -> Option<NodeId> {
    shard.leader().or_else(|| shard.nodes().first().copied().filter(|_| shard.local().is_none()))
}
