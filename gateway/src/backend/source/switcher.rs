//! The task that gives every shard a source, and moves the gateway's connections when a source changes.
//!
//! Invariants:
//!
//! - A source that still delivers is left only after its successor has been opened.
//! - Everything that the old source delivered reaches the connections before anything from the new source, which may
//!   be behind it.
//! - The new source is in place before connections are told to subscribe again, so none subscribes at the old one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fanout::tail::SourceHealth;
use futures::future::join_all;
use logstore::id::{LogIndex, NodeId, ShardId};
use tokio::time::{Instant, timeout};

use super::Sources;
use super::choice::{Change, choose};
use super::links::{Dial, LinkState, Links};
use super::replica::{LocalSink, OpenedSource, Source};
use crate::backend::GatewayHandle;
use crate::backend::link::SourceId;

/// Interval between attempts to find a source for a shard that has none.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between attempts to replace sources that still deliver.
const IMPROVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node may take to answer the request to open a source.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

struct Switcher<G> {
    sources: Arc<Sources<G>>,
    links: Links<G>,
    last_epoch: AtomicU64,
}

impl<G: GatewayHandle> Sources<G> {
    /// Opens and changes sources, for as long as the gateway exists. Dropping the future closes the links and sources.
    pub(crate) async fn maintain(self: Arc<Self>, dial: Dial) {
        let switcher = Switcher { links: Links::new(self.clone(), dial), sources: self, last_epoch: AtomicU64::new(0) };
        let mut next_improvement = Instant::now();
        while switcher.sources.gateway.strong_count() > 0 {
            let improves = Instant::now() >= next_improvement;
            if improves {
                next_improvement = Instant::now() + IMPROVE_INTERVAL;
                switcher.links.retain(&switcher.sources.placement.load().all_nodes());
                switcher.advance_local_watermarks();
            }
            let attempts: Vec<_> =
                switcher.plan(improves).into_iter().map(|(shard, change)| switcher.open_first(shard, change)).collect();
            switcher.switch_to(join_all(attempts).await.into_iter().flatten().collect());
            let _ = timeout(CHECK_INTERVAL, switcher.sources.links_changed.notified()).await;
        }
    }
}

impl<G: GatewayHandle> Switcher<G> {
    /// Drops the sources that have closed, and returns the changes to attempt. Sources that still deliver are
    /// considered only if `improves` is set.
    fn plan(&self, improves: bool) -> Vec<(ShardId, Change)> {
        let (placement, mut changes) = (self.sources.placement.load(), Vec::new());
        for (slot, shard) in self.sources.current.iter().zip((0..).map(ShardId)) {
            let current = slot.load_full().map(|source| (source.node, source.health()));
            if matches!(current, Some((_, SourceHealth::Closed))) {
                slot.store(None);
            }
            let change = choose(current, placement.nodes_of(shard));
            changes.extend(change.filter(|change| improves || change.is_required).map(|change| (shard, change)));
        }
        changes
    }

    /// Advances the watermarks of local sources past the entries that had no recipient here, so that a later change of
    /// source replays little. Remote sources report theirs over the link.
    fn advance_local_watermarks(&self) {
        for source in self.sources.current.iter().filter_map(|slot| slot.load_full()) {
            if let Some(dispatched) = source.local().map(|replica| replica.dispatched()) {
                self.sources.gate.pass(source.id, |watermark| watermark.advance(source.shard(), dispatched));
            }
        }
    }

    /// Opens a source at the first of the change's nodes that accepts.
    async fn open_first(&self, shard: ShardId, Change { nodes, is_required }: Change) -> Option<OpenedSource> {
        let up_to = (!is_required).then(|| self.sources.gate.delivered(shard).unwrap_or(LogIndex(0)));
        for node in nodes {
            let id = SourceId::new(self.last_epoch.fetch_add(1, Ordering::Relaxed) + 1, shard);
            let opened = match self.sources.local.as_ref().filter(|core| core.about().node() == node) {
                Some(core) => {
                    let sink = LocalSink { id, gate: self.sources.gate.clone(), gateway: self.sources.gateway.clone() };
                    Source::open_local(core, sink, up_to).await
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

    /// Moves the connections and devices of several shards to new sources, in one pass over the connections.
    fn switch_to(&self, opened: Vec<OpenedSource>) {
        let Some(gateway) = self.sources.gateway.upgrade().filter(|_| !opened.is_empty()) else { return };
        let gate = &self.sources.gate;
        let stopped_at: Vec<_> = opened.iter().map(|new| (new.source.shard(), gate.switch(new.source.id))).collect();
        gateway.flush_deliveries();
        self.sources.is_switching.store(true, Ordering::SeqCst);
        for OpenedSource { source, .. } in &opened {
            log_source_change(source.shard(), source.node);
            self.sources.current[usize::from(source.shard().0)].store(Some(source.clone()));
        }
        let resuming = gateway.change_sources(&stopped_at, self.sources.local.is_none());
        for ((new, connections), (_, after)) in opened.iter().zip(resuming).zip(&stopped_at) {
            new.resume(&gateway, gate, connections, *after);
        }
        self.sources.move_devices(&gateway, stopped_at.into_iter().map(|(shard, _)| shard).collect());
        self.sources.is_switching.store(false, Ordering::SeqCst);
    }
}

fn log_source_change(shard: ShardId, node: NodeId) {
    tracing::debug!(%shard, node = node.0, "receiving a shard's deliveries from another replica");
    metrics::counter!("skein_source_changes_total").increment(1);
}

/// Releases the sources, which would otherwise keep their replicas in memory for as long as the gateway exists.
impl<G> Drop for Switcher<G> {
    fn drop(&mut self) {
        self.sources.current.iter().for_each(|slot| slot.store(None));
    }
}
