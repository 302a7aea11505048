//! The core node's end of a link that carries the sources of single shards.
//!
//! Invariants:
//!
//! - A link has at most one source for each shard. Opening another replaces it.
//! - Every delivery names its source, so that the gateway can drop those of a source that it has left.
//! - A source whose replica has closed is released, and is reported as closed until the gateway closes it too.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use fanout::tail::{Delivery, Hint, ShardSource, SourceHealth, SourceOpener, TailSink, Tails};
use logstore::id::{ConnectionId, LogIndex, ShardId};
use parking_lot::Mutex;
use sequencer::CursorMoved;

use super::convert;
use super::live_queue::LiveQueue;
use super::proto::{self, news};
use super::source_gate::SourceId;

/// The sources that one gateway has opened on this node.
pub(super) struct ServedSources {
    tails: Arc<Tails>,
    opener: SourceOpener,
    pub(super) queue: Arc<LiveQueue>,
    state: Mutex<ServedState>,
}

#[derive(Default)]
struct ServedState {
    sources: BTreeMap<ShardId, ServedSource>,
    /// The unhealthy sources that the gateway was last told of.
    reported: proto::UnhealthySources,
}

struct ServedSource {
    id: SourceId,
    /// `None` once the replica has closed.
    replica: Option<Arc<ShardSource>>,
    /// The watermark that the gateway was last sent.
    passed: Option<LogIndex>,
}

/// Queues one source's deliveries for the gateway.
struct SourceSink {
    id: SourceId,
    queue: Arc<LiveQueue>,
}

impl ServedSources {
    pub(super) fn new(tails: Arc<Tails>, queue: Arc<LiveQueue>) -> ServedSources {
        ServedSources { tails, opener: SourceOpener::default(), queue, state: Mutex::default() }
    }

    /// Opens a source. Returns `None` if this node has no replica of the shard, or the gateway has disconnected.
    pub(super) fn open(&self, id: SourceId) -> Option<Arc<ShardSource>> {
        let sink = Arc::new(SourceSink { id, queue: self.queue.clone() });
        let replica = Arc::new(self.opener.open(&self.tails, id.shard(), sink)?);
        let mut state = self.state.lock();
        // Checking under the lock ensures that `close_all`, which follows the disconnect, misses no source.
        if self.queue.is_disconnected() {
            return None;
        }
        state.sources.insert(id.shard(), ServedSource { id, replica: Some(replica.clone()), passed: None });
        Some(replica)
    }

    /// Closes a source, unless it has been replaced.
    pub(super) fn close(&self, id: SourceId) {
        let mut state = self.state.lock();
        if state.sources.get(&id.shard()).is_some_and(|source| source.id == id) {
            state.sources.remove(&id.shard());
        }
    }

    /// Closes every source. The gateway must have been marked as disconnected.
    pub(super) fn close_all(&self) {
        self.state.lock().sources.clear();
    }

    /// The open source of a shard.
    pub(super) fn get(&self, shard: ShardId) -> Option<(SourceId, Arc<ShardSource>)> {
        let state = self.state.lock();
        let source = state.sources.get(&shard)?;
        Some((source.id, source.replica.clone()?))
    }

    /// Queues the watermarks that have advanced. The entries that they cover are already in the queue.
    pub(super) fn report_watermarks(&self) {
        for source in self.state.lock().sources.values_mut() {
            let Some(replica) = &source.replica else { continue };
            let dispatched = replica.dispatched();
            if source.passed.replace(dispatched) != Some(dispatched) {
                let position = convert::encode_cursor(source.id.shard(), replica.position_of(dispatched));
                self.queue.push_from(source.id, news::What::Passed(position));
            }
        }
    }

    /// Releases the sources whose replicas have closed, and queues the list of unhealthy sources if it has changed.
    pub(super) fn report_health(&self) {
        let (mut state, mut unhealthy) = (self.state.lock(), proto::UnhealthySources::default());
        for source in state.sources.values_mut() {
            match source.replica.as_ref().map(|replica| replica.health()) {
                Some(SourceHealth::Current) => {}
                Some(SourceHealth::Stalled) => unhealthy.stalled.push(source.id.0),
                _ => {
                    source.replica = None;
                    unhealthy.closed.push(source.id.0);
                }
            }
        }
        if state.reported != unhealthy {
            state.reported.clone_from(&unhealthy);
            self.queue.push(news::What::Unhealthy(unhealthy));
        }
    }
}

impl TailSink for SourceSink {
    fn deliver(&self, delivery: Delivery) {
        self.queue.deliver_from(self.id, delivery);
    }

    fn reset(&self, shard: ShardId, floor: LogIndex) {
        self.queue.push_from(self.id, news::What::Reset(proto::Reset { shard: u32::from(shard.0), floor: floor.0 }));
    }

    fn receipts(&self, shard: ShardId, receipts: Vec<(CursorMoved, Range<u32>)>, connections: Vec<ConnectionId>) {
        self.queue.receipts(shard, receipts, connections);
    }

    fn hint(&self, hint: &Hint, connections: &[ConnectionId]) {
        self.queue.hint(hint, connections);
    }
}
