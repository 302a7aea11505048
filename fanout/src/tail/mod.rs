//! From committed entries to deliveries: announcements, audiences, and the fence between catching up and live.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use logstore::id::{ConnectionId, ConversationId, LogIndex, ShardId, UserId};
use parking_lot::Mutex;
use sequencer::{Clock, CursorMoved, Record, Sequencer, Shard, TailBatch};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::service::ConversationSummary;
use crate::{Code, Fault, Limits, give_way};

mod attach;
mod audience;
mod crowd;
mod dispatcher;
mod gaps;
mod hub;
mod map;
mod marks;
#[cfg(test)]
mod model;
mod presence;
mod resume;
mod seats;
mod unchanged;
mod watches;
mod whereabouts;

pub use audience::Listener;
pub use crowd::Crowd;
pub use hub::{Deliveries, Generation, Hub, ReceiptsOut};
pub use presence::{Device, DeviceClass, Presence, Presences, Standing};
pub use resume::Resume;
pub use watches::Watches;

use attach::{Fence, warm_up};
use dispatcher::Sinks;
use marks::Lanes;
use resume::Joining;
use whereabouts::Whereabouts;

/// A gateway process, as a shard's hub knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GatewayId(pub u64);

/// A connection wants everything of one user on one shard from now on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// The gateway that holds it.
    pub gateway: GatewayId,
    /// The connection.
    pub connection: ConnectionId,
    /// Its user.
    pub user: UserId,
    /// What the device has been told of this shard; 0: nothing.
    pub cursor: LogIndex,
    /// Whether missed records are wanted too, or only rows.
    pub bodies: bool,
}

impl Announcement {
    fn listener(&self) -> Listener {
        Listener { gateway: self.gateway, connection: self.connection }
    }
}

/// The answer to an announcement: the fence, and what changed below it.
#[derive(Clone, Debug)]
pub struct Attachment {
    /// The shard.
    pub shard: ShardId,
    /// The announcement took effect after this entry: live deliveries above it are complete.
    pub as_of: LogIndex,
    /// Rows that changed after the cursor.
    pub rows: Vec<ConversationSummary>,
    /// Missed records, ascending within each conversation, in the order of `rows`; the newest of each up to a bound.
    pub records: Vec<Record>,
}

/// Deliveries of one applied entry to one gateway. The connection a record came over (its `origin`) is among its targets,
/// so that each connection is shown every seq_id of a conversation; the gateway sends it no copy, it has its answer.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The shard.
    pub shard: ShardId,
    /// The entry and its records.
    pub batch: Arc<TailBatch>,
    /// Which record goes to which connections (a range of `connections`).
    pub targets: Vec<Target>,
    /// Connections, flat.
    pub connections: Vec<ConnectionId>,
    /// Which targets (a range of `targets`) are for all of a large group instead.
    pub crowds: Vec<(Range<u32>, Arc<Crowd>)>,
    /// Cursors to tell, and to whom (a range of `connections`).
    pub receipts: Vec<(CursorMoved, Range<u32>)>,
}

impl Delivery {
    /// Whom a target is for.
    pub fn listeners(&self, target: usize) -> &[ConnectionId] {
        let to = &self.targets[target].to;
        match self.crowds.iter().find(|(heard, _)| heard.contains(&(target as u32))) {
            Some((_, crowd)) => crowd.connections(),
            None => &self.connections[to.start as usize..to.end as usize],
        }
    }
}

/// One record of a delivery.
#[derive(Clone, Debug)]
pub struct Target {
    /// Position in `batch.applied.records`.
    pub record: u32,
    /// Range of `Delivery::connections`.
    pub to: Range<u32>,
    /// It changes a message that they do not see: they are told which one, and nothing of what it says.
    pub is_veiled: bool,
}

/// Where a gateway takes deliveries, in order per shard. Calls must not block: a slow gateway buffers or resets itself.
pub trait TailSink: Send + Sync + 'static {
    /// The next entry's deliveries. Entries in which the gateway has no one are skipped.
    fn deliver(&self, delivery: Delivery);

    /// Everything up to `floor` was missed: every connection on this shard is pending again and must announce anew with the
    /// cursor told on it; deliveries go on above `floor`.
    fn reset(&self, shard: ShardId, floor: LogIndex);

    /// Receipts passed on before they are replicated: each cursor with its range of `connections`. Lossy by nature; the
    /// replicated cursor follows in a delivery.
    fn receipts(&self, shard: ShardId, receipts: Vec<(CursorMoved, Range<u32>)>, connections: Vec<ConnectionId>);

    /// Something of the moment for these connections. Lossy: who reads slowly does without.
    fn hint(&self, hint: &Hint, connections: &[ConnectionId]);
}

/// What connections are told that is in no log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hint {
    /// Somebody is writing.
    Typing {
        /// Where.
        conversation: ConversationId,
        /// Who.
        user: UserId,
    },
    /// How present somebody is whom they watch.
    Presence(Presence),
    /// They are to close, and why. This one is not lost.
    Leave(Fault),
}

/// The tails of all shards of this node.
pub struct Tails {
    /// Ascending.
    tails: Vec<Arc<ShardTail>>,
    whereabouts: Arc<Whereabouts>,
    sinks: Arc<Sinks>,
    /// Where cursors go that connections at other nodes are to hear of.
    others: OnceLock<mpsc::Sender<CursorMoved>>,
    presences: Presences,
    clock: Arc<dyn Clock>,
    limits: Arc<Limits>,
    stop: watch::Sender<bool>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// One shard, and who follows it.
///
/// The hub is locked inside the shard's read lock (an announcement), never the other way round: the two would wait for
/// each other.
struct ShardTail {
    id: ShardId,
    shard: Arc<Shard>,
    whereabouts: Arc<Whereabouts>,
    hub: Mutex<Hub>,
    /// The last entry that was handed out, whoever heard of it.
    dispatched: AtomicU64,
    /// To the dispatcher.
    joining: mpsc::Sender<Joining>,
}

/// How long an announcement waits for a replica that is behind its cursor.
const CATCH_UP_WAIT: Duration = Duration::from_millis(200);
/// Gateways that come from other replicas at once: the others wait for their turn.
const JOINING_MAX: usize = 4;
/// Users of a gateway that is gone: a tenth of a millisecond.
const FORGOTTEN_IN_A_TURN: usize = 128;
/// Cursors on their way to other nodes. What finds no room comes with the log.
const PASSED_MAX: usize = 1 << 14;

impl Tails {
    /// Starts one dispatcher per shard, and the survey of who has conversations where.
    pub fn start(sequencer: Arc<Sequencer>, limits: Arc<Limits>) -> Arc<Tails> {
        let (stop, mut stopped) = watch::channel(false);
        let (sinks, whereabouts) = (Arc::new(Sinks::default()), Arc::new(Whereabouts::new()));
        let (mut tails, mut tasks) = (Vec::new(), Vec::new());
        for shard in sequencer.shards() {
            let ((joining, joins), id, from) = (mpsc::channel(JOINING_MAX), shard.id(), shard.applied());
            whereabouts.gaps.open(id);
            let (hub, dispatched, whereabouts) = (Mutex::new(Hub::new(id)), from.0.into(), Arc::clone(&whereabouts));
            let tail = Arc::new(ShardTail { id, shard: Arc::clone(shard), whereabouts, hub, dispatched, joining });
            let dispatcher = dispatcher::run(
                Arc::clone(&tail),
                shard.tail(from).with_priority(),
                joins,
                Arc::clone(&sinks),
                stopped.clone(),
            );
            tasks.push(tokio::spawn(dispatcher));
            tails.push(tail);
        }
        let clock = sequencer.clock();
        let surveys = gaps::survey_all(sequencer, Arc::clone(&whereabouts));
        tasks.push(tokio::spawn(async move {
            tokio::select! {
                () = surveys => {}
                _ = stopped.wait_for(|stop| *stop) => {}
            }
        }));
        let (others, presences, tasks) = (OnceLock::new(), Presences::begin(clock.now()), Mutex::new(tasks));
        Arc::new(Tails { tails, whereabouts, sinks, others, presences, clock, limits, stop, tasks })
    }

    /// Whether it is known of every shard who has no conversation there. Until then announcements cost more.
    pub fn is_surveyed(&self) -> bool {
        self.whereabouts.gaps.lanes() == Lanes::default()
    }

    /// Registers a gateway; deliveries to it begin with its first announcement.
    pub fn register(&self, gateway: GatewayId, sink: Arc<dyn TailSink>) {
        self.sinks.add(gateway, sink);
    }

    /// Forgets a gateway, and every connection that it has announced: a few at a time, for everybody else's messages need the same locks.
    /// Its id is not to be registered again.
    pub async fn unregister(&self, gateway: GatewayId) {
        let gone = self.clock.now();
        self.sinks.remove(gateway);
        in_turns(self.presences.users_at(gateway), |some| self.presences.forget(gateway, some, gone)).await;
        // Before the hubs: until then they may be put into one.
        self.whereabouts.forget(gateway).await;
        for tail in &self.tails {
            let users = tail.hub.lock().users_at(gateway);
            in_turns(users, |some| tail.hub.lock().forget(gateway, some)).await;
        }
    }

    /// Who is there.
    pub fn presences(&self) -> &Presences {
        &self.presences
    }

    /// Tells all devices of somebody that are connected through this node.
    pub fn tell(&self, user: UserId, hint: &Hint) {
        self.presences.devices_of(user).iter().for_each(|device| self.tell_device(device, hint));
    }

    /// Tells one device.
    pub fn tell_device(&self, device: &Device, hint: &Hint) {
        self.sinks.with(device.gateway, |sink| sink.hint(hint, &[device.connection]));
    }

    /// Tells the members of a conversation that are connected through this node that somebody writes there.
    pub fn typing(&self, shard: ShardId, conversation: ConversationId, user: UserId) {
        let Some(tail) = self.tail(shard) else { return };
        let listeners = tail.hub.lock().listeners(conversation);
        for (gateway, connections) in listeners {
            self.sinks.with(gateway, |sink| sink.hint(&Hint::Typing { conversation, user }, &connections));
        }
    }

    /// Of each shard the last entry that was handed out: whoever is announced has everything up to there, or will have it with his answer.
    pub fn dispatched(&self) -> Vec<(ShardId, LogIndex)> {
        self.tails.iter().map(|tail| (tail.id, tail.dispatched())).collect()
    }

    /// Announces a connection on one shard and reads what it missed. From here on the gateway may get deliveries for
    /// this connection, also before this returns, and must hold them until it does, then drop those at or below `as_of`.
    pub async fn announce(&self, shard: ShardId, announcement: Announcement) -> Result<Attachment, Fault> {
        let tail = self.tail(shard).ok_or_else(|| Fault::new(Code::BadField, format!("no shard {shard} here")))?;
        tail.catch_up(announcement.cursor, CATCH_UP_WAIT).await?;
        warm_up(&tail.shard, announcement).await;
        let fence = tail.shard.look(|state, unsealed| {
            Fence::set(shard, state, unsealed, &tail.hub, announcement, self.limits.attach_records)
        });
        let gone = || Fault::later(Code::Timeout, "rows changed meanwhile: announce again", Duration::from_millis(1));
        let fence = fence.await?.ok_or_else(gone)?;
        let generation = fence.generation;
        let attachment = fence.read(&*tail.shard).await?;
        if tail.hub.lock().is_current(generation) {
            return Ok(attachment);
        }
        Err(Fault::later(Code::Timeout, "the tail was cut meanwhile: announce again", Duration::from_millis(1)))
    }

    /// Forgets a connection on all shards. Called when none of its announcements is under way any more: one that takes
    /// effect later would stay.
    pub fn detach(&self, gateway: GatewayId, connection: ConnectionId, user: UserId) {
        // A gateway that has lost its link may have announced the same connection over the next one.
        let listener = Listener { gateway, connection };
        self.whereabouts.detach(listener, user);
        self.tails.iter().for_each(|tail| tail.hub.lock().detach(listener, user));
        self.presences.go(user, gateway, connection, self.clock.now());
    }

    /// Tells the other members' connections of cursors that are not in the log yet, at whatever node they are.
    pub(crate) fn pass_on(&self, shard: ShardId, cursors: &[CursorMoved]) {
        self.pass_on_here(shard, cursors);
        let Some(others) = self.others.get() else { return };
        for cursor in cursors {
            let _ = others.try_send(cursor.clone());
        }
    }

    /// Cursors that are passed on here from now on, for whoever tells other nodes of them; only the first who asks is given any.
    pub fn passed_on(&self) -> mpsc::Receiver<CursorMoved> {
        let (others, passed) = mpsc::channel(PASSED_MAX);
        let _ = self.others.set(others);
        passed
    }

    /// Tells the members' connections at this node.
    pub fn pass_on_here(&self, shard: ShardId, cursors: &[CursorMoved]) {
        let Some(tail) = self.tail(shard) else { return };
        let receipts = tail.hub.lock().receipts(cursors);
        for (gateway, out) in receipts {
            self.sinks.with(gateway, |sink| sink.receipts(shard, out.receipts, out.connections));
        }
    }

    /// Stops what runs.
    pub async fn shutdown(&self) {
        self.stop.send_replace(true);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "a task of the tails ended badly");
            }
        }
    }

    fn tail(&self, shard: ShardId) -> Option<&Arc<ShardTail>> {
        self.tails.binary_search_by_key(&shard, |tail| tail.id).ok().map(|slot| &self.tails[slot])
    }
}

async fn in_turns(users: Vec<UserId>, forget: impl Fn(&[UserId])) {
    for some in users.chunks(FORGOTTEN_IN_A_TURN) {
        forget(some);
        give_way().await;
    }
}

impl ShardTail {
    fn dispatched(&self) -> LogIndex {
        LogIndex(self.dispatched.load(Ordering::Acquire))
    }

    fn note_dispatched(&self, index: LogIndex) {
        self.dispatched.store(index.0, Ordering::Release);
    }

    async fn catch_up(&self, cursor: LogIndex, limit: Duration) -> Result<(), Fault> {
        if self.shard.applied() >= cursor {
            return Ok(());
        }
        let reached = self.shard.wait_for(limit, |state| (state.applied() >= cursor).then_some(())).await;
        reached.ok_or_else(|| {
            let what = format!("shard {} is behind the cursor {cursor}", self.id);
            Fault::later(Code::Timeout, what, CATCH_UP_WAIT)
        })
    }
}
