//! The core's queue of live updates for one gateway. It never blocks a shard.
//!
//! Invariants:
//!
//! - A shard's entries are sent in order.
//! - The queue is bounded in bytes. When it overflows, its deliveries are dropped and the gateway is sent a reset for
//!   each affected shard, so that its connections read the missed records from the log.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fanout::tail::{Delivery, GatewayId, Hint, LargeGroupSubscribers, TailSink};
use futures::{Stream, stream};
use hashbrown::HashSet;
use logstore::id::{ConnectionId, LogIndex, ShardId};
use parking_lot::Mutex;
use prost::Message;
use sequencer::{CursorMoved, Level};
use tokio::sync::Notify;

use super::progress::ProgressUpdates;
use super::proto::{self, news};
use super::source_gate::SourceId;
use super::subscribers::SubscriberEncoder;
use super::{BATCH_BYTES, convert, entry};
use crate::backend::{EntryEncoder, PerShard};
use crate::wire::convert as wire;

/// Maximum backlog per gateway: about a second of a busy node's output.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// The queue of live updates for one gateway that is connected to this core.
pub(super) struct LiveQueue {
    id: GatewayId,
    /// One encoder per shard, since a shard's deliveries arrive one at a time.
    scratch: PerShard<Mutex<EntryEncoder>>,
    queue: Mutex<LiveQueueState>,
    fresh: Notify,
    is_over: AtomicBool,
    /// Whether the gateway has sent a status report. A gateway that uses this core node only for sending messages never
    /// does.
    speaks: AtomicBool,
    /// Whether the gateway stores the subscriber lists of large groups, so that only changes to the lists need to be
    /// sent.
    knows_crowds: AtomicBool,
    /// Whether the gateway has reported that its deliveries come from sources, on other links.
    uses_sources: AtomicBool,
    predates_splits: AtomicBool,
    /// Connections that have sent messages. The send-ordering state that shards keep for a connection is released when
    /// it closes.
    pub(super) senders: Mutex<HashSet<ConnectionId>>,
}

#[derive(Default)]
struct LiveQueueState {
    news: VecDeque<proto::News>,
    bytes: usize,
    crowds: SubscriberEncoder,
    /// For each shard and source, the index of the last log entry whose delivery or read receipts may be in the queue.
    /// It is tracked here because the queued receipts do not carry their log index.
    receipts_upto: BTreeMap<(u32, u64), u64>,
}

impl LiveQueue {
    /// `knows_crowds` says whether the gateway is known to support delta-encoded subscriber lists before it has
    /// reported its status.
    pub(super) fn new(knows_crowds: bool) -> LiveQueue {
        LiveQueue {
            id: GatewayId(rand::random()),
            scratch: PerShard::default(),
            queue: Mutex::default(),
            fresh: Notify::new(),
            is_over: AtomicBool::new(false),
            speaks: AtomicBool::new(false),
            knows_crowds: AtomicBool::new(knows_crowds),
            uses_sources: AtomicBool::new(false),
            predates_splits: AtomicBool::new(false),
            senders: Mutex::default(),
        }
    }

    /// The id under which the gateway is registered for live delivery.
    pub(super) fn id(&self) -> GatewayId {
        self.id
    }

    /// Marks the gateway as disconnected.
    pub(super) fn mark_disconnected(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    /// Whether the gateway has disconnected. Any subscription that was made for it after the disconnect must be removed
    /// again.
    pub(super) fn is_disconnected(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    /// Records that the gateway has reported its status, and what the report says about its deliveries.
    pub(super) fn record_status_report(&self, report: &proto::Follow) {
        self.knows_crowds.store(report.knows_crowds, Ordering::SeqCst);
        self.uses_sources.store(report.uses_sources, Ordering::SeqCst);
        self.predates_splits.store(wire::level(report.known_level) < Level::NINTH, Ordering::SeqCst);
        self.speaks.store(true, Ordering::SeqCst);
    }

    /// Whether the gateway has reported its status.
    pub(super) fn has_reported_status(&self) -> bool {
        self.speaks.load(Ordering::SeqCst)
    }

    /// Whether the gateway has reported that its deliveries come from sources.
    pub(super) fn uses_sources(&self) -> bool {
        self.uses_sources.load(Ordering::SeqCst)
    }

    /// Whether the gateway has reported a release that cannot replace its shard table.
    pub(super) fn predates_splits(&self) -> bool {
        self.predates_splits.load(Ordering::SeqCst)
    }

    /// Tells the gateway to switch to another core node, and sends it the current list of core nodes.
    pub(super) fn ask_to_switch_core(&self, cores: Vec<proto::CoreAddress>) {
        if !cores.is_empty() {
            self.push(news::What::Cores(proto::Cores { cores }));
        }
        self.push(news::What::Leaving(true));
    }

    /// Confirms that the connections which the gateway asked to resume are up to date on one shard. Each has been sent
    /// either the entries up to `index` or a notice that it missed entries.
    pub(super) fn confirm_resume(&self, shard: ShardId, index: LogIndex) {
        self.push(news::What::Resumed(convert::encode_position(shard, index)));
    }

    /// The stream of live updates that this core node sends to the gateway.
    pub(super) fn updates(
        self: Arc<LiveQueue>,
        progress: ProgressUpdates,
    ) -> impl Stream<Item = proto::Told> + Send + 'static {
        stream::unfold((self, progress), async |(followed, mut progress)| {
            Some((followed.next(&mut progress).await, (followed, progress)))
        })
    }

    async fn next(&self, progress: &mut ProgressUpdates) -> proto::Told {
        loop {
            // It is safe to queue an update of the shards' delivery progress now. The log entries that the update
            // covers were dispatched earlier, so they are already ahead of it in the queue.
            progress.queue_changes(self);
            let news = self.queue.lock().next_batch();
            if !news.is_empty() {
                return proto::Told { news };
            }
            tokio::select! {
                () = self.fresh.notified() => {}
                () = progress.wait() => {}
            }
        }
    }

    /// Queues an update that belongs to no source.
    pub(super) fn push(&self, what: news::What) {
        self.push_from(SourceId::NONE, what);
    }

    /// Queues an update of one source.
    pub(super) fn push_from(&self, source: SourceId, what: news::What) {
        self.queue.lock().push(proto::News { what: Some(what), source: source.0 });
        self.fresh.notify_one();
    }

    /// Queues the records and receipts of one source's next log entry.
    pub(super) fn deliver_from(&self, source: SourceId, delivery: Delivery) {
        let mut scratch = self.scratch[delivery.shard].lock();
        if !delivery.targets.is_empty() || !delivery.places.is_empty() {
            let knows_crowds = self.knows_crowds.load(Ordering::SeqCst);
            let (told, named) = delivery.crowds.split_at(if knows_crowds { delivery.crowds.len() } else { 0 });
            scratch.load(&delivery, named);
            let mut entry = entry::encode_entry(delivery.shard, delivery.batch.applied.index, scratch.encoded());
            entry.places = entry::encode_places(&delivery.places);
            scratch.shrink();
            self.queue.lock().push_entry(source, entry, told);
            self.fresh.notify_one();
        }
        drop(scratch);
        if !delivery.receipts.is_empty() {
            let receipts = convert::encode_receipts(&delivery.receipts, &delivery.connections);
            self.queue.lock().push_receipts(source, delivery.shard, delivery.batch.applied.index, receipts);
            self.fresh.notify_one();
        }
    }
}

impl TailSink for LiveQueue {
    fn deliver(&self, delivery: Delivery) {
        self.deliver_from(SourceId::NONE, delivery);
    }

    fn reset(&self, shard: ShardId, floor: LogIndex) {
        // A gateway that uses sources has no subscription on this link, and so has missed nothing.
        if !self.uses_sources() {
            self.push(news::What::Reset(proto::Reset { shard: u32::from(shard.0), floor: floor.0 }));
        }
    }

    fn receipts(&self, _shard: ShardId, receipts: Vec<(CursorMoved, Range<u32>)>, connections: Vec<ConnectionId>) {
        self.push(news::What::Receipts(convert::encode_receipts(&receipts, &connections)));
    }

    fn hint(&self, hint: &Hint, connections: &[ConnectionId]) {
        let connections = connections.iter().map(|connection| connection.0).collect();
        self.push(match wire::hint(hint) {
            Ok((operation, body)) => {
                let operation = u32::from(operation.number());
                news::What::Hint(proto::Hint { operation, body: body.freeze(), connections })
            }
            Err(why) => news::What::Close(proto::Close { why: Some(wire::error(why)), connections }),
        });
    }
}

impl LiveQueueState {
    /// Queues a log entry for the gateway. Changes to large groups' subscriber lists are encoded as deltas here, so
    /// that the deltas are computed in the order in which they are queued.
    fn push_entry(
        &mut self,
        source: SourceId,
        mut entry: proto::Entry,
        crowds: &[(Range<u32>, Arc<LargeGroupSubscribers>)],
    ) {
        self.crowds.encode(&mut entry, crowds);
        self.push(proto::News { what: Some(news::What::Entry(entry)), source: source.0 });
    }

    fn push_receipts(&mut self, source: SourceId, shard: ShardId, index: LogIndex, receipts: proto::Receipts) {
        self.receipts_upto.insert((u32::from(shard.0), source.0), index.0);
        self.push(proto::News { what: Some(news::What::Receipts(receipts)), source: source.0 });
    }

    fn push(&mut self, news: proto::News) {
        self.bytes += news.encoded_len();
        self.news.push_back(news);
        if self.bytes > QUEUE_BYTES_MAX {
            self.drop_deliveries();
        }
    }

    /// Drops the queued log entries and receipts, which leaves the queue nearly empty. In their place it queues a
    /// `Reset` message for each affected shard, which makes the gateway's connections resubscribe to that shard.
    fn drop_deliveries(&mut self) {
        tracing::warn!(bytes = self.bytes, "a gateway is reading too slowly; its connections will resubscribe");
        let mut floors = std::mem::take(&mut self.receipts_upto);
        let mut kept = Vec::new();
        for news in std::mem::take(&mut self.news) {
            let (shard, floor) = match news.what {
                Some(news::What::Entry(entry)) => (entry.shard, entry.index),
                Some(news::What::Reset(reset)) => (reset.shard, reset.floor),
                Some(
                    news::What::Leaving(_)
                    | news::What::Resumed(_)
                    | news::What::Leads(_)
                    | news::What::Close(_)
                    | news::What::Cores(_)
                    | news::What::Ailment(_)
                    | news::What::Placement(_)
                    | news::What::Unhealthy(_),
                ) => {
                    kept.push(news);
                    continue;
                }
                _ => continue,
            };
            floors.entry((shard, news.source)).and_modify(|known| *known = floor.max(*known)).or_insert(floor);
        }
        self.crowds.restart();
        self.bytes = 0;
        let resets = floors.into_iter().map(|((shard, source), floor)| proto::News {
            what: Some(news::What::Reset(proto::Reset { shard, floor })),
            source,
        });
        for news in resets.chain(kept) {
            self.bytes += news.encoded_len();
            self.news.push_back(news);
        }
    }

    fn next_batch(&mut self) -> Vec<proto::News> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(news) = self.news.pop_front()
        {
            bytes += news.encoded_len();
            taken.push(news);
        }
        self.bytes -= bytes;
        if self.news.is_empty() {
            self.receipts_upto.clear();
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(shard: u32, index: u64, bytes: usize) -> proto::News {
        let entry = proto::Entry { shard, index, records: vec![0; bytes].into(), ..proto::Entry::default() };
        proto::News { what: Some(news::What::Entry(entry)), source: 0 }
    }

    #[test]
    fn an_overflowing_queue_drops_its_deliveries_and_resets_the_affected_shards() {
        let mut queue = LiveQueueState::default();
        queue.push(entry(1, 5, 10));
        queue.push(entry(2, 8, 10));
        queue.push(entry(1, 6, QUEUE_BYTES_MAX));
        queue.push(entry(1, 7, 10));
        let told: Vec<_> = queue.next_batch().into_iter().filter_map(|news| news.what).collect();
        let reset = |shard, floor| news::What::Reset(proto::Reset { shard, floor });
        assert_eq!(told[..2], [reset(1, 6), reset(2, 8)]);
        assert!(matches!(&told[2..], [news::What::Entry(entry)] if entry.index == 7), "what comes later follows");
        assert_eq!(queue.bytes, 0);
    }

    #[test]
    fn a_shard_is_reset_even_if_only_its_receipts_were_dropped_from_the_queue() {
        let mut queue = LiveQueueState::default();
        queue.push_receipts(SourceId::NONE, ShardId(3), LogIndex(4), proto::Receipts::default());
        assert_eq!(queue.next_batch().len(), 1);
        queue.push_receipts(SourceId::NONE, ShardId(2), LogIndex(8), proto::Receipts::default());
        queue.push(entry(1, 6, QUEUE_BYTES_MAX));
        let told: Vec<_> = queue.next_batch().into_iter().filter_map(|news| news.what).collect();
        assert_eq!(told, [(1, 6), (2, 8)].map(|(shard, floor)| news::What::Reset(proto::Reset { shard, floor })));
    }

    #[test]
    fn the_reset_for_a_dropped_entry_names_the_source_of_that_entry() {
        let (mut queue, [old, new]) =
            (LiveQueueState::default(), [1, 2].map(|epoch| SourceId::new(epoch, ShardId(1)).0));
        queue.push(proto::News { source: old, ..entry(1, 9, 10) });
        queue.push(proto::News { source: new, ..entry(1, 6, QUEUE_BYTES_MAX) });
        let reset =
            |source, floor| proto::News { what: Some(news::What::Reset(proto::Reset { shard: 1, floor })), source };
        assert_eq!(queue.next_batch(), [reset(old, 9), reset(new, 6)]);
    }

    #[test]
    fn updates_that_a_gateway_awaits_are_never_dropped_and_follow_the_resets() {
        let mut queue = LiveQueueState::default();
        let resumed = news::What::Resumed(proto::Position { shard: 1, index: 5, term: 0 });
        for what in [resumed.clone(), news::What::Leaving(true)] {
            queue.push(proto::News { what: Some(what), source: 0 });
        }
        queue.push(entry(1, 6, QUEUE_BYTES_MAX));
        let told: Vec<_> = queue.next_batch().into_iter().filter_map(|news| news.what).collect();
        let reset = news::What::Reset(proto::Reset { shard: 1, floor: 6 });
        assert_eq!(told, [reset, resumed, news::What::Leaving(true)]);
    }
}
