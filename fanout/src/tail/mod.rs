//! Turns committed log entries into deliveries to gateways. This covers subscriptions, each shard's subscribers, and
//! the switch from catch-up to live delivery.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use logstore::id::{ConnectionId, ConversationId, LogIndex, ShardId, UserId};
use parking_lot::Mutex;
use sequencer::{Clock, CursorMoved, Record, Sequencer, Shard, TailBatch};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::read::summary::ConversationSummary;
use crate::yield_now;
use crate::{Code, Limits, RequestError};

mod attach;
mod audience;
mod blocked_mentions;
mod by_gateway;
mod calls;
mod dispatcher;
mod fast_path;
mod filter_gaps;
mod group_subscribers;
mod hub;
mod idle_subscribers;
mod large_group;
mod membership_filter;
mod pieces;
mod prefetch_map;
mod presence;
mod privacy;
mod quotes;
mod redactions;
mod remote_receipts;
mod replicas;
mod resume;
#[cfg(test)]
mod sim;
mod source;
mod source_group;
mod typing;
mod watches;
mod watching_nodes;

/// The former name of [`Subscription`].
#[doc(hidden)]
pub use self::Subscription as Announcement;
pub use audience::Listener;
#[doc(hidden)]
pub use calls::{CallSignal, CallStatus};
pub use hub::{Deliveries, Generation, Hub, ReceiptsOut};
/// The former name of [`LargeGroupSubscribers`].
#[doc(hidden)]
pub use large_group::LargeGroupSubscribers as Crowd;
pub use large_group::LargeGroupSubscribers;
#[doc(hidden)]
pub use pieces::StreamPiece;
/// The former name of [`PresenceStatus`].
#[doc(hidden)]
pub use presence::PresenceStatus as Standing;
pub use presence::{Device, DeviceClass, Presence, PresenceStatus, Presences};
pub use redactions::RedactionNotice;
pub use resume::Resume;
pub use source::{ShardSource, SourceHealth};
#[doc(hidden)]
pub use source_group::SourceOpener;
pub use watches::Watches;
pub use watching_nodes::WatchingNodes;

use attach::{SubscriptionSnapshot, prefetch_subscription_state};
use dispatcher::GatewayDeliverySinks;
use idle_subscribers::IdleSubscribers;
use membership_filter::ShardMask;
use replicas::{Dispatchers, LocalTails};
use resume::ResumingConnections;

/// Identifies a gateway process in a shard's subscriber lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GatewayId(pub u64);

/// A subscription: a connection's request to receive everything for one user on one shard from now on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The gateway that holds the connection.
    pub gateway: GatewayId,
    /// The connection.
    pub connection: ConnectionId,
    /// The connection's user.
    pub user: UserId,
    /// The log index up to which the device has received this shard's records, or 0 if it has received none.
    pub cursor: LogIndex,
    /// Whether the response includes the missed records. It always includes the summaries of the changed conversations.
    pub bodies: bool,
}

impl Subscription {
    fn listener(&self) -> Listener {
        Listener { gateway: self.gateway, connection: self.connection }
    }
}

/// The response to a subscription. It has the log index at which live delivery starts, and the changes up to that index
/// that the device missed.
#[derive(Clone, Debug)]
pub struct Attachment {
    /// The shard.
    pub shard: ShardId,
    /// The index of the log entry after which the subscription took effect. All later entries are delivered live.
    pub as_of: LogIndex,
    /// Summaries of the conversations that changed after the cursor.
    pub rows: Vec<ConversationSummary>,
    /// For each item of `rows`, the index of the last log entry that changed the conversation for the user.
    #[doc(hidden)]
    pub changed_at: Vec<LogIndex>,
    /// Missed records, in the order of `rows` and ascending within each conversation. Only the newest of each
    /// conversation are included, up to a limit.
    pub records: Vec<Record>,
    /// The shards on which the user has or had a conversation as of `as_of`, in ascending order. Only the shard that
    /// holds the user's account reports them, and only while the place index is in use.
    pub places: Option<Vec<ShardId>>,
}

/// What one gateway must deliver for one applied log entry. The connection that sent a record (its `origin`) is listed
/// as a recipient, so that every connection learns of every seq_id in a conversation. However, the gateway does not
/// send the record back to that connection, which gets the response to its send request instead.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The shard.
    pub shard: ShardId,
    /// The applied log entry and its records. If it has replies, this is a copy with their quotes.
    pub batch: Arc<TailBatch>,
    /// The records to deliver. Each identifies its recipients by an index range in the `connections` field.
    pub targets: Vec<Target>,
    /// The recipient lists of all `targets` and `receipts`, one after another. Each of those refers to its list by an
    /// index range.
    pub connections: Vec<ConnectionId>,
    /// The records that go to all subscribers of a large group. Each item has two parts: the range of those records'
    /// indexes in `targets`, and the group's subscriber list. These records do not use `connections`.
    pub crowds: Vec<(Range<u32>, Arc<LargeGroupSubscribers>)>,
    /// Delivery and read receipts, each with its recipients (a range of `connections`).
    pub receipts: Vec<(CursorMoved, Range<u32>)>,
    /// The connections whose user has got a first conversation on another shard, each with that shard. The connection
    /// must subscribe to it.
    pub places: Vec<(ConnectionId, ShardId)>,
}

impl Delivery {
    /// Returns the connections that receive the record at index `target` of `targets`.
    pub fn listeners(&self, target: usize) -> &[ConnectionId] {
        let to = &self.targets[target].to;
        match self.crowds.iter().find(|(heard, _)| heard.contains(&(target as u32))) {
            Some((_, crowd)) => crowd.connections(),
            None => &self.connections[to.start as usize..to.end as usize],
        }
    }
}

/// One record of a delivery, with its recipients.
#[derive(Clone, Debug)]
pub struct Target {
    /// The record's index in the delivery's `batch.applied.records`.
    pub record: u32,
    /// The record's recipients, as a range of `Delivery::connections`.
    pub to: Range<u32>,
    /// Whether the record changes a message that these recipients cannot see. If so, they learn which message changed,
    /// but receive none of the content.
    pub is_veiled: bool,
    /// Whether these recipients have blocked the message's sender. If so, the message does not count as mentioning
    /// them.
    pub ignores_mentions: bool,
}

/// The interface through which a gateway receives live deliveries. Each shard's deliveries arrive in order. The methods
/// must not block, so a gateway that cannot keep up has to buffer deliveries or reset itself.
pub trait TailSink: Send + Sync + 'static {
    /// Receives the deliveries of the next log entry. Entries with no recipient at this gateway are skipped.
    fn deliver(&self, delivery: Delivery);

    /// Reports that the shard's log entries up to index `floor` could not be delivered. Every connection must
    /// resubscribe to this shard with the last sync cursor that it was sent. Deliveries continue with the entry after
    /// index `floor`.
    fn reset(&self, shard: ShardId, floor: LogIndex);

    /// Receives receipts apart from a log entry, each with the range of `connections` that gets it. Such receipts may
    /// be lost. One that is forwarded before it is replicated arrives again later. One that has waited for a block list
    /// from another node comes after its entry's `Delivery`.
    fn receipts(&self, shard: ShardId, receipts: Vec<(CursorMoved, Range<u32>)>, connections: Vec<ConnectionId>);

    /// Receives an ephemeral event for these connections. Slow readers may miss it.
    fn hint(&self, hint: &Hint, connections: &[ConnectionId]);
}

/// An ephemeral event for connections, which is not stored in any log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hint {
    /// A user is typing.
    Typing {
        /// The conversation.
        conversation: ConversationId,
        /// The user who is typing.
        user: UserId,
    },
    /// The presence of a user whom the connections watch.
    Presence(Presence),
    /// The connections must close, for the given reason. Unlike the other variants, this event is never dropped.
    Leave(RequestError),
    /// Text was removed without a record.
    Redacted(RedactionNotice),
    /// A piece of a streamed message.
    #[doc(hidden)]
    Piece(StreamPiece),
    /// A call has changed, or is still ringing.
    #[doc(hidden)]
    Call(CallStatus),
    /// A signal from the other device of a call.
    #[doc(hidden)]
    CallSignal(CallSignal),
}

/// Live delivery for the replicas on this node. Follows each replica's recently applied entries (its tail) and sends
/// them to subscribers. A gateway opens a [`ShardSource`] for each shard that it wants from this node. One of an
/// earlier release [registers](Tails::register) for all shards instead.
pub struct Tails {
    tails: Arc<LocalTails>,
    idle: Arc<IdleSubscribers>,
    sinks: Arc<GatewayDeliverySinks>,
    /// The channel for receipts that must be forwarded to connections on other nodes.
    others: OnceLock<mpsc::Sender<CursorMoved>>,
    presences: Presences,
    clock: Arc<dyn Clock>,
    limits: Arc<Limits>,
    stop: watch::Sender<bool>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// One shard and its subscribers.
///
/// Lock order: a subscription locks `hub` while holding the shard's read lock. Taking the two locks in the opposite
/// order would deadlock.
struct ShardTail {
    id: ShardId,
    shard: Arc<Shard>,
    /// Gives access to all shards, because a user's block list is on the shard that holds their account.
    sequencer: Arc<Sequencer>,
    idle: Arc<IdleSubscribers>,
    hub: Mutex<Hub>,
    /// The index of the last log entry that was dispatched, whether or not it had recipients.
    dispatched: AtomicU64,
    /// Whether the dispatcher has ended.
    closed: AtomicBool,
    /// Passes connections that are moving here from another replica to the shard's dispatcher task.
    joining: mpsc::Sender<ResumingConnections>,
}

/// How long a subscription waits for this replica to catch up to the device's cursor.
const CATCH_UP_WAIT: Duration = Duration::from_millis(200);
/// The number of users to remove between two yields to the async runtime while a gateway is being unregistered.
/// Removing this many takes about 0.1 ms.
const USERS_REMOVED_PER_YIELD: usize = 128;
/// The capacity of the queue of receipts to forward to other nodes. Receipts that do not fit reach those nodes through
/// the log instead.
const FORWARDED_RECEIPTS_MAX: usize = 1 << 14;

impl Tails {
    /// Starts one dispatcher task per local replica, and the member scan that fills the membership Bloom filters.
    pub fn start(sequencer: Arc<Sequencer>, limits: Arc<Limits>) -> Arc<Tails> {
        let (stop, mut stopped) = watch::channel(false);
        let (sinks, idle) =
            (Arc::new(GatewayDeliverySinks::default()), Arc::new(IdleSubscribers::new(sequencer.shard_scale())));
        let tails = Arc::new(LocalTails::default());
        let dispatchers =
            Dispatchers::start(Arc::clone(&sequencer), Arc::clone(&tails), Arc::clone(&idle), Arc::clone(&sinks));
        let mut tasks = vec![tokio::spawn(dispatchers.follow_replicas(stopped.clone()))];
        let clock = sequencer.clock();
        let surveys = filter_gaps::run_filter_repair_loop(sequencer, Arc::clone(&idle));
        tasks.push(tokio::spawn(async move {
            tokio::select! {
                () = surveys => {}
                _ = stopped.wait_for(|stop| *stop) => {}
            }
        }));
        let (others, presences, tasks) = (OnceLock::new(), Presences::begin(clock.now()), Mutex::new(tasks));
        Arc::new(Tails { tails, idle, sinks, others, presences, clock, limits, stop, tasks })
    }

    /// Whether every shard has finished building the Bloom filter of its members. Until then, subscribing a connection
    /// is more expensive.
    pub fn is_surveyed(&self) -> bool {
        self.idle.gaps.shard_mask() == ShardMask::default()
    }

    /// Registers a gateway for all shards. Deliveries to it start with its first subscription.
    pub fn register(&self, gateway: GatewayId, sink: Arc<dyn TailSink>) {
        self.sinks.add(gateway, None, sink);
    }

    /// Stops the deliveries to a gateway, and waits for those in progress. Its subscriptions remain until
    /// [`Tails::unregister`] is called.
    pub async fn stop_delivering_to(&self, gateway: GatewayId) {
        let Some(removed) = self.sinks.remove(gateway) else { return };
        while Arc::strong_count(&removed) > 1 {
            tokio::task::yield_now().await;
        }
    }

    /// Removes a gateway and all of its subscribed connections. They are removed a few at a time, because message
    /// delivery needs the same locks. The id must not be registered again.
    pub async fn unregister(&self, gateway: GatewayId) {
        let gone = self.clock.now();
        drop(self.sinks.remove(gateway));
        remove_users_in_batches(self.presences.users_at(gateway), |some| self.presences.forget(gateway, some, gone))
            .await;
        // Remove the gateway's idle connections first. As long as they are listed as idle, they can still be added to a
        // shard's subscribers.
        self.idle.forget(gateway).await;
        let tails = self.tails.all();
        for tail in tails.iter() {
            tail.forget(gateway).await;
        }
    }

    /// Returns the presence table.
    pub fn presences(&self) -> &Presences {
        &self.presences
    }

    /// Sends an ephemeral event (a hint) to all of a user's devices that are connected through this node.
    pub fn tell(&self, user: UserId, hint: &Hint) {
        self.presences.devices_of(user).iter().for_each(|device| self.tell_device(device, hint));
    }

    /// Sends an ephemeral event (a hint) to one device.
    pub fn tell_device(&self, device: &Device, hint: &Hint) {
        self.sinks.with(device.gateway, |sink| sink.hint(hint, &[device.connection]));
    }

    /// Returns, for each local replica, the index of the last log entry that was dispatched for live delivery. Every
    /// subscriber already has its records up to that index, or will get them in the response to its subscription.
    pub fn dispatched(&self) -> Vec<(ShardId, LogIndex)> {
        self.tails.all().iter().map(|tail| (tail.id, tail.last_dispatched())).collect()
    }

    /// Subscribes a connection to one shard and reads what it missed. The gateway may get deliveries for the connection
    /// even before this call returns. It must buffer them until the call returns, and then drop those at or below the
    /// response's `as_of`.
    pub async fn announce(&self, shard: ShardId, announcement: Subscription) -> Result<Attachment, RequestError> {
        let tail = self
            .shard_tail(shard)
            .ok_or_else(|| RequestError::new(Code::BadField, format!("this node has no shard {shard}")))?;
        self.announce_at(&tail, announcement).await
    }

    async fn announce_at(&self, tail: &ShardTail, announcement: Subscription) -> Result<Attachment, RequestError> {
        let shard = tail.id;
        tail.wait_for_replica(announcement.cursor, CATCH_UP_WAIT).await?;
        prefetch_subscription_state(&tail.shard, announcement).await;
        let fence = tail.shard.look(|state, unsealed| {
            let table = tail.sequencer.shard_table();
            SubscriptionSnapshot::set(
                shard,
                table,
                state,
                unsealed,
                &tail.hub,
                announcement,
                self.limits.attach_records,
            )
        });
        let gone = || {
            RequestError::later(
                Code::Timeout,
                "the shard's state changed during the subscription: subscribe again",
                Duration::from_millis(1),
            )
        };
        let mut fence = fence.await?.ok_or_else(gone)?;
        fence.exclude_blocked_mentions(&tail.sequencer).await;
        let generation = fence.generation;
        let attachment = fence.read(&*tail.shard).await?;
        // Some of those reads hide their errors, and a retired shard refuses them.
        tail.shard.check_not_retired()?;
        if tail.hub.lock().is_current(generation) {
            return Ok(attachment);
        }
        Err(RequestError::later(
            Code::Timeout,
            "the shard's tail (its buffer of recent log entries) was reset during the subscription: \
                 subscribe again",
            Duration::from_millis(1),
        ))
    }

    /// Removes a connection from all shards. Call this only when the connection has no subscription in flight, because
    /// a subscription that takes effect later would never be removed.
    pub fn detach(&self, gateway: GatewayId, connection: ConnectionId, user: UserId) {
        // Match on the gateway id too. A gateway that lost its link to this node may have reconnected and subscribed
        // the same connection again, and that subscription must stay.
        let listener = Listener { gateway, connection };
        self.idle.detach(listener, user);
        self.tails.all().iter().for_each(|tail| tail.hub.lock().detach(listener, user));
        self.presences.go(user, gateway, connection, self.clock.now());
    }

    /// Forwards receipts that are not in the log yet to the other members' connections, and to [`Tails::passed_on`].
    pub(crate) fn forward_receipts(&self, shard: ShardId, cursors: &[CursorMoved]) {
        self.pass_on_here(shard, cursors);
        let Some(others) = self.others.get() else { return };
        for cursor in cursors {
            let _ = others.try_send(cursor.clone());
        }
    }

    /// Returns a channel with a copy of each receipt that `Services::pass_receipts_to` forwards from now on, so that
    /// the caller can relay them to other nodes. If this is called again, the later channels receive nothing.
    pub fn passed_on(&self) -> mpsc::Receiver<CursorMoved> {
        let (others, passed) = mpsc::channel(FORWARDED_RECEIPTS_MAX);
        let _ = self.others.set(others);
        passed
    }

    /// Forwards receipts to the members' connections on this node, except those that need
    /// [`Tails::pass_on_with_remote_blocks`].
    pub fn pass_on_here(&self, shard: ShardId, cursors: &[CursorMoved]) {
        let Some(tail) = self.shard_tail(shard) else { return };
        let is_remote = |moved: &CursorMoved| privacy::needs_remote_blocks(&tail.sequencer, moved);
        let mut cursors = Cow::Borrowed(cursors);
        if cursors.iter().any(is_remote) {
            cursors.to_mut().retain(|moved| !is_remote(moved));
        }
        let others = privacy::forwarded_receipt_restrictions(&tail.sequencer, &cursors);
        dispatcher::send_receipts(&tail, &cursors, &others, None, &self.sinks);
    }

    /// Like [`Tails::pass_on_here`], for the receipts in groups whose sender's block list is on another node.
    pub async fn pass_on_with_remote_blocks(&self, shard: ShardId, cursors: &[CursorMoved]) {
        let Some(tail) = self.shard_tail(shard) else { return };
        let cursors: Vec<CursorMoved> =
            cursors.iter().filter(|moved| privacy::needs_remote_blocks(&tail.sequencer, moved)).cloned().collect();
        if !cursors.is_empty() {
            let others = privacy::load_receipt_restrictions(&tail.sequencer, &cursors).await;
            dispatcher::send_receipts(&tail, &cursors, &others, None, &self.sinks);
        }
    }

    /// Stops the background tasks, and releases the gateways.
    pub async fn shutdown(&self) {
        self.stop.send_replace(true);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "a delivery task failed");
            }
        }
        // A local gateway refers back to this value. That cycle would keep the whole stopped node in memory.
        self.sinks.clear();
    }

    fn shard_tail(&self, shard: ShardId) -> Option<Arc<ShardTail>> {
        self.tails.get(shard)
    }
}

async fn remove_users_in_batches(users: Vec<UserId>, forget: impl Fn(&[UserId])) {
    for some in users.chunks(USERS_REMOVED_PER_YIELD) {
        forget(some);
        yield_now().await;
    }
}

impl ShardTail {
    /// Unsubscribes all connections of a gateway, a few at a time.
    async fn forget(&self, gateway: GatewayId) {
        let users = self.hub.lock().users_at(gateway);
        remove_users_in_batches(users, |some| self.hub.lock().forget(gateway, some)).await;
    }

    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    fn last_dispatched(&self) -> LogIndex {
        LogIndex(self.dispatched.load(Ordering::Acquire))
    }

    fn set_last_dispatched(&self, index: LogIndex) {
        self.dispatched.store(index.0, Ordering::Release);
    }

    async fn wait_for_replica(&self, cursor: LogIndex, limit: Duration) -> Result<(), RequestError> {
        if self.shard.applied() >= cursor {
            return Ok(());
        }
        let reached = self.shard.wait_for(limit, |state| (state.applied() >= cursor).then_some(())).await;
        reached.ok_or_else(|| {
            let what = format!("this replica of shard {} is behind the cursor {cursor}", self.id);
            RequestError::later(Code::Timeout, what, CATCH_UP_WAIT)
        })
    }
}
