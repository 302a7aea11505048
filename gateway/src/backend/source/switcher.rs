//! The task that gives every shard a source, and moves the gateway's connections when a source changes.
//!
//! Invariants:
//!
//! - A source that still delivers is left only after its successor has been opened.
//! - Everything that the old source delivered reaches the connections before anything from the new source, which may
//!   be behind it.
//! - The new source is in place before connections are told to subscribe again, so none subscribes at the old one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fanout::tail::{SourceHealth, SourceOpener};
use futures::future::join_all;
use logstore::id::{LogIndex, NodeId, ShardId};
use sequencer::state::LogPosition;
use tokio::time::{Instant, timeout};

use super::Sources;
use super::choice::{Change, choose};
use super::links::{Dial, LinkState, Links};
use super::replica::{LocalSink, OpenedSource, Source};
use crate::backend::GatewayHandle;
use crate::backend::link::Watermark;

/// Interval between attempts to find a source for a shard that has none.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between attempts to replace sources that still deliver.
const IMPROVE_INTERVAL: Duration = Duration::from_millis(500);
/// The links to one node end at nearly the same time. Waiting for all of them keeps a shard from moving twice.
const SETTLE_TIME: Duration = Duration::from_millis(10);
/// How long a node may take to answer the request to open a source.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

struct Switcher<G> {
    sources: Arc<Sources<G>>,
    links: Links<G>,
    opener: SourceOpener,
}

impl<G: GatewayHandle> Sources<G> {
    /// Opens and changes sources, for as long as the gateway exists. Dropping the future closes the links and sources.
    pub(crate) async fn maintain(self: Arc<Self>, dial: Dial) {
        self.release();
        let switcher =
            Switcher { links: Links::new(self.clone(), dial), sources: self, opener: SourceOpener::default() };
        let mut next_improvement = Instant::now();
        while switcher.sources.gateway().is_some() {
            let improves = Instant::now() >= next_improvement;
            if improves {
                next_improvement = Instant::now() + IMPROVE_INTERVAL;
                switcher.links.retain(&switcher.sources.placement.load().all_nodes());
                switcher.advance_local_watermarks();
            }
            let attempts: Vec<_> =
                switcher.plan(improves).into_iter().map(|(shard, change)| switcher.open_first(shard, change)).collect();
            switcher.sources.switch_to(join_all(attempts).await.into_iter().flatten().collect());
            let _ = timeout(CHECK_INTERVAL, switcher.sources.changed.notified()).await;
            tokio::time::sleep(SETTLE_TIME).await;
        }
    }
}

impl<G: GatewayHandle> Switcher<G> {
    /// Drops the sources that have closed or whose shard is retired, and returns the changes to attempt. Sources that
    /// still deliver are considered only if `improves` is set.
    fn plan(&self, improves: bool) -> Vec<(ShardId, Change)> {
        let is_paused = self.sources.is_paused.load(Ordering::SeqCst);
        let (placement, mut changes) = (self.sources.placement.load(), Vec::new());
        let retired = placement.table().splits().iter().filter(|parent| self.sources.has_source(**parent));
        retired.for_each(|parent| self.sources.current[*parent].store(None));
        for shard in placement.table().live() {
            let slot = &self.sources.current[shard];
            let current = slot.load_full().map(|source| (source.node, source.health()));
            if matches!(current, Some((_, SourceHealth::Closed))) {
                slot.store(None);
            }
            // Without a watermark, because connections are still resuming, they would all have to subscribe again.
            if matches!(current, Some((_, SourceHealth::Current))) && self.sources.gate.delivered(shard).is_none() {
                continue;
            }
            let change = choose(current, placement.nodes_of(shard)).filter(|_| !is_paused);
            changes.extend(change.filter(|change| improves || change.is_required).map(|change| (shard, change)));
        }
        changes
    }

    /// Advances the watermarks of local sources past the entries that had no recipient here, so that a later change of
    /// source replays little. Remote sources report theirs over the link.
    fn advance_local_watermarks(&self) {
        for source in self.sources.shard_table().live().filter_map(|shard| self.sources.source(shard)) {
            if let Some(dispatched) = source.local().map(|replica| replica.dispatched()) {
                self.sources.gate.pass(source.id, |watermark| watermark.advance(dispatched));
            }
        }
    }

    /// Opens a source at the first of the change's nodes that accepts.
    async fn open_first(&self, shard: ShardId, Change { nodes, is_required }: Change) -> Option<OpenedSource> {
        let up_to = (!is_required).then(|| self.sources.gate.delivered(shard).unwrap_or(LogIndex(0)));
        for node in nodes {
            let id = self.sources.next_id(shard);
            let opened = match self.sources.local.as_ref().filter(|core| core.about().node() == node) {
                Some(core) => {
                    let sink = LocalSink { id, gate: self.sources.gate.clone(), gateway: self.sources.weak_gateway() };
                    Source::open_local(core, &self.opener, sink, up_to).await
                }
                None => match self.links.to(node) {
                    // Wait for the better node, so that the shard does not move twice.
                    LinkState::Connecting => return None,
                    LinkState::Unreachable => None,
                    LinkState::Open(link) => {
                        timeout(OPEN_TIMEOUT, Source::open_remote(link, id, up_to)).await.ok().flatten()
                    }
                },
            };
            if opened.is_some() {
                return opened;
            }
        }
        None
    }
}

impl<G: GatewayHandle> Sources<G> {
    /// Moves the connections and devices of several shards to new sources, in one pass over the connections.
    pub(super) fn switch_to(self: &Arc<Self>, opened: Vec<OpenedSource>) {
        let Some(gateway) = self.gateway().filter(|_| !opened.is_empty()) else { return };
        let stopped_at: Vec<_> = opened.iter().map(|new| (new.source.shard(), self.open_gate(new))).collect();
        gateway.flush_deliveries();
        self.is_switching.store(true, Ordering::SeqCst);
        for OpenedSource { source, .. } in &opened {
            log_source_change(source.shard(), source.node);
            self.current[source.shard()].store(Some(source.clone()));
        }
        let indexes = Vec::from_iter(stopped_at.iter().map(|(shard, after)| (*shard, after.map(|after| after.index))));
        let resuming = gateway.change_sources(&indexes, self.local.is_none());
        let resumable = opened.iter().zip(&stopped_at).map(|(new, (_, after))| Some((&*new.source, (*after)?)));
        self.resume(&gateway, &resumable.clone().flatten().collect::<Vec<_>>(), &resuming.on_all);
        resumable
            .zip(&resuming.by_shard)
            .for_each(|(at, connections)| self.resume(&gateway, at.as_slice(), connections));
        self.move_devices(&gateway, stopped_at.into_iter().map(|(shard, _)| shard).collect());
        self.is_switching.store(false, Ordering::SeqCst);
    }

    /// Lets a new source's deliveries pass. Returns the position from which it can resume those of the old one.
    fn open_gate(&self, new: &OpenedSource) -> Option<LogPosition> {
        let stopped_at = self.gate.switch(new.source.id);
        self.gate.pass(new.source.id, |watermark| *watermark = Watermark::at(new.dispatched));
        new.dispatched.and(stopped_at)
    }
}

impl<G> Sources<G> {
    fn release(&self) {
        (0..self.placement.load().table().issued()).for_each(|id| self.current[ShardId(id)].store(None));
    }
}

fn log_source_change(shard: ShardId, node: NodeId) {
    tracing::debug!(%shard, node = node.0, "receiving a shard's deliveries from another replica");
    metrics::counter!("skein_source_changes_total").increment(1);
}

/// Releases the sources, which would otherwise keep their replicas in memory for as long as the gateway exists.
impl<G> Drop for Switcher<G> {
    fn drop(&mut self) {
        self.sources.release();
    }
}
