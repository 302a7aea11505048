//! The outbound hot path, from a shard's deliveries to the connections' queues.
//!
//! Each record is encoded once per log entry, however many recipients it has. Each connection is locked once per log
//! entry, however many records it receives.
//!
//! Invariants: nothing here waits. A connection receives a shard's entries in order.

use std::ops::Range;

use fanout::give_way;
use logstore::id::{ConnectionId, ConversationId, ConversationName, LogIndex, ShardId};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use sequencer::CursorMoved;
use sequencer::state::LogPosition;

use super::gateway::Gateway;
use super::registry::ConnectionSlab;
use super::scheduler::{DeliveryScheduler, EntryRecords};
use super::wake::Wakeups;
use crate::backend::{EncodedEntry, PerShard, RecordSpan};
use crate::edge::connection::feed::FollowUp;
use crate::edge::connection::{Connection, LaggingSet, WakeUrgency};
use crate::wire::frame::{self, FLAG_PUSH};
use crate::wire::operation::Operation;
use crate::wire::{receipt, record};

/// A group with more connected recipients than this counts as large: its membership changes are batched instead of
/// being delivered immediately.
const LARGE_GROUP_CONNECTIONS: usize = 128;

/// The delivery schedulers of all shards.
#[derive(Default)]
pub(super) struct ShardSchedulers {
    by_shard: PerShard<Mutex<DeliveryScheduler>>,
    /// The shards that may have pending deliveries, each of which a task is working through. A shard is added
    /// or removed only under its scheduler's lock. With this list, a receipt need not look at every shard.
    served: RwLock<Vec<ShardId>>,
}

impl ShardSchedulers {
    /// Records that a task will work through a shard's pending deliveries. Returns `false` if one is doing so already.
    fn start_serving(&self, shard: ShardId) -> bool {
        let mut served = self.served.write();
        let is_new = !served.contains(&shard);
        served.extend(is_new.then_some(shard));
        is_new
    }

    fn stop_serving(&self, shard: ShardId) {
        self.served.write().retain(|other| *other != shard);
    }
}

impl Gateway {
    /// Delivers a shard's next log entry: to a few connections immediately, and to the remaining connections shortly
    /// afterwards.
    pub(super) fn deliver_entry(&self, shard: ShardId, index: LogIndex, records: EncodedEntry<'_>) {
        let (deferrable, reading) =
            (&records.deferrable_record_flags(), records.deliveries_excluding_lagging(self.registry.lagging()));
        let pairs = reading.as_deref().unwrap_or(records.pairs);
        let entry = EntryRecords { index, records: EncodedEntry { pairs, ..records }, deferrable };
        let is_to_serve = self.with_scheduler(shard, Wakeups::default(), |scheduler, context| {
            scheduler.submit_entry(entry, &mut |part| context.enqueue(part));
            !scheduler.is_idle() && self.schedulers.start_serving(shard)
        });
        if is_to_serve && let Some(gateway) = self.me.upgrade() {
            self.spawn(async move {
                while gateway.deliver_next_batch(shard) {
                    give_way().await;
                }
            });
        }
    }

    /// Delivers a shard's oldest pending log entry to the next batch of connections. Returns whether more deliveries
    /// are pending.
    fn deliver_next_batch(&self, shard: ShardId) -> bool {
        self.with_scheduler(shard, Wakeups::without_immediate_wakeups(), |scheduler, context| {
            scheduler.deliver_batch(&mut |part| context.enqueue(part));
            if scheduler.is_idle() {
                self.schedulers.stop_serving(shard);
            }
            !scheduler.is_idle()
        })
    }

    /// Flushes the pending deliveries of all shards.
    pub(crate) fn flush_pending(&self) {
        for shard in self.shards_with_pending_deliveries() {
            self.with_scheduler(shard, Wakeups::without_immediate_wakeups(), |scheduler, context| {
                scheduler.flush_pending(&mut |part| context.enqueue(part))
            });
        }
    }

    /// Flushes the pending deliveries to the given connections.
    fn flush_to(&self, connections: impl Iterator<Item = ConnectionId> + Clone) {
        for shard in self.shards_with_pending_deliveries() {
            self.with_scheduler(shard, Wakeups::default(), |scheduler, context| {
                connections.clone().for_each(|to| scheduler.flush_to(to, &mut |part| context.enqueue(part)));
            });
        }
    }

    fn shards_with_pending_deliveries(&self) -> Vec<ShardId> {
        self.schedulers.served.read().clone()
    }

    /// Runs `act` on a shard's delivery scheduler. Lock order: the scheduler first, then the connection registry.
    fn with_scheduler<T>(
        &self,
        shard: ShardId,
        wakes: Wakeups,
        act: impl FnOnce(&mut DeliveryScheduler, &mut DeliveryContext<'_>) -> T,
    ) -> T {
        let mut scheduler = self.schedulers.by_shard[shard].lock();
        let mut context = DeliveryContext { gateway: self, slab: self.registry.read(), shard, wakes, given: 0 };
        let done = act(&mut scheduler, &mut context);
        self.metrics.count_delivered(context.given);
        context.wakes.finish(self);
        done
    }
}

/// The state needed while delivering a shard's log entries to the output queues of client connections.
struct DeliveryContext<'a> {
    gateway: &'a Gateway,
    slab: RwLockReadGuard<'a, ConnectionSlab>,
    shard: ShardId,
    wakes: Wakeups,
    given: u64,
}

impl DeliveryContext<'_> {
    fn enqueue(
        &mut self,
        EntryRecords { index, records: EncodedEntry { term, bytes, spans, pairs }, deferrable }: EntryRecords<'_>,
    ) {
        let Some(connection) = self.slab.get(pairs[0].0) else { return };
        let spans = pairs.iter().map(|&(_, number)| &spans[number as usize]);
        let can_wait = !deferrable.is_empty() && pairs.iter().all(|&(_, number)| deferrable[number as usize]);
        let (slot, position) = (self.shard.0.into(), LogPosition { index, term });
        let queued = connection.queue(self.wakes.next_wakeup_urgency(can_wait), |shared| match &mut shared.feed {
            Some(feed) => (feed.entry(slot, position, spans.clone(), bytes, &mut shared.out), !feed.lags()),
            None => (FollowUp::Nothing, false),
        });
        let ((then, is_taken), due) = queued.unwrap_or(((FollowUp::Nothing, false), WakeUrgency::Never));
        self.wakes.wake_or_defer(connection, due);
        self.gateway.run_follow_up(connection, then);
        let system_log = connection.identity().map(|who| ConversationId::system(who.user));
        let (mut from_others, mut has_account_news) = (0, false);
        for span in spans {
            from_others += u64::from(span.origin != connection.id());
            has_account_news |= Some(span.conversation) == system_log;
        }
        if has_account_news {
            self.gateway.close_if_session_ended(connection);
        }
        if is_taken {
            self.given += from_others;
        }
    }
}

/// Whether a record may mean that sessions have ended: true for records in a user's system log, where account changes
/// are reported.
fn may_end_sessions(span: &RecordSpan) -> bool {
    matches!(span.conversation.name(), Some(ConversationName::System(_)))
}

impl EncodedEntry<'_> {
    /// Returns the (connection, record) pairs to deliver, leaving out lagging connections, which would drop the records
    /// anyway. Returns `None` if filtering would not save enough to justify copying the list.
    fn deliveries_excluding_lagging(&self, lagging: &LaggingSet) -> Option<Vec<(ConnectionId, u32)>> {
        let matters = |of_one: &&[(ConnectionId, u32)]| {
            !lagging.has(of_one[0].0) || of_one.iter().any(|pair| may_end_sessions(&self.spans[pair.1 as usize]))
        };
        let kept = || self.pairs.chunk_by(|a, b| a.0 == b.0).filter(matters).flatten().copied().collect();
        (self.pairs.len() > LARGE_GROUP_CONNECTIONS && !lagging.is_empty()).then(kept)
    }

    /// Returns, for each record, whether waking its recipients may be delayed so that writes are batched. Membership
    /// and nickname changes are not urgent in a group of thousands. An empty result means that every record is urgent.
    fn deferrable_record_flags(&self) -> Vec<bool> {
        let can_wait = |span: &RecordSpan| record::is_of_members(&self.bytes[span.start as usize..span.end as usize]);
        if self.pairs.len() <= LARGE_GROUP_CONNECTIONS {
            return Vec::new();
        }
        let mut heard = vec![0; self.spans.len()];
        self.pairs.iter().for_each(|&(_, number)| heard[number as usize] += 1);
        self.spans.iter().zip(heard).map(|(span, heard)| heard > LARGE_GROUP_CONNECTIONS && can_wait(span)).collect()
    }
}

/// Delivers receipts to their recipients.
pub(super) fn deliver_receipts(gateway: &Gateway, moved: &[(CursorMoved, Range<u32>)], connections: &[ConnectionId]) {
    let mut pairs = Vec::with_capacity(connections.len());
    for ((_, to), number) in moved.iter().zip(0u32..) {
        pairs.extend(connections[to.start as usize..to.end as usize].iter().map(|&connection| (connection, number)));
    }
    pairs.sort_by_key(|(connection, _)| connection.0);
    // Deliver pending records before the receipts. The order matters because a device clears its draft when it receives
    // a message that its own user sent.
    gateway.flush_to(pairs.iter().map(|pair| pair.0));
    let slab = gateway.registry.read();
    for group in pairs.chunk_by(|a: &(ConnectionId, u32), b| a.0 == b.0) {
        let Some(connection) = slab.get(group[0].0) else { continue };
        queue_receipts(connection, group.iter().map(|&(_, number)| &moved[number as usize].0));
    }
}

/// Queues delivery and read receipts on a connection. Receipts from other users are best-effort and may be dropped.
/// Receipts from the connection's own user must reach the device.
fn queue_receipts<'a>(connection: &Connection, cursors: impl Iterator<Item = &'a CursorMoved> + Clone) {
    let user = connection.identity().map(|who| who.user);
    let has_own = cursors.clone().any(|moved| Some(moved.user) == user);
    connection.update(|shared| {
        let Some(feed) = shared.feed.as_mut().filter(|_| !shared.without_receipts) else { return };
        if cursors.clone().any(|moved| moved.kept.is_some()) {
            feed.settings_changed();
        }
        let is_taken = if has_own { feed.accepts_own_receipts(&shared.out) } else { feed.accepts_hints(&shared.out) };
        if is_taken {
            frame::encode_with(&mut shared.out, FLAG_PUSH, Operation::Receipts.number(), 0, |out| {
                cursors.for_each(|moved| receipt::put_element(out, moved));
            });
        }
    });
}
