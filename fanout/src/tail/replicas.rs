//! The delivery state of the replicas that this node stores now. It is created when a replica begins to serve, and
//! dropped when the replica closes.
//!
//! Invariants:
//!
//! - A shard has at most one dispatcher. That of a closed replica ends before that of its successor starts.
//! - A new replica knows none of its predecessor's subscribers, so gateways are told to subscribe again.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use logstore::id::ShardId;
use parking_lot::{Mutex, RwLock};
use sequencer::{Sequencer, Shard};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::dispatcher::{self, GatewayDeliverySinks};
use super::idle_subscribers::IdleSubscribers;
use super::{Hub, ShardTail};

/// The maximum number of gateways waiting in the queue to move their subscriptions here from another replica. Further
/// gateways wait until the queue has room.
const RESUMING_GATEWAYS_MAX: usize = 4;

/// The delivery state of each local replica, in ascending order of shard id.
#[derive(Default)]
pub(super) struct LocalTails(RwLock<Arc<[Arc<ShardTail>]>>);

impl LocalTails {
    pub fn all(&self) -> Arc<[Arc<ShardTail>]> {
        Arc::clone(&self.0.read())
    }

    pub fn get(&self, shard: ShardId) -> Option<Arc<ShardTail>> {
        find_tail(&self.0.read(), shard).cloned()
    }
}

/// Looks up a shard in a list that is in ascending order of shard id.
pub(super) fn find_tail(tails: &[Arc<ShardTail>], shard: ShardId) -> Option<&Arc<ShardTail>> {
    // On a node that stores every shard, a shard's id is its position.
    if let Some(tail) = tails.get(usize::from(shard.0)).filter(|tail| tail.id == shard) {
        return Some(tail);
    }
    tails.binary_search_by_key(&shard, |tail| tail.id).ok().map(|at| &tails[at])
}

/// Runs one dispatcher for each local replica.
pub(super) struct Dispatchers {
    sequencer: Arc<Sequencer>,
    tails: Arc<LocalTails>,
    idle: Arc<IdleSubscribers>,
    sinks: Arc<GatewayDeliverySinks>,
    replicas: watch::Receiver<Arc<[Arc<Shard>]>>,
    /// In ascending order of shard id.
    running: Vec<RunningDispatcher>,
}

struct RunningDispatcher {
    tail: Arc<ShardTail>,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Dispatchers {
    /// Starts the dispatchers of the replicas that serve now.
    pub fn start(
        sequencer: Arc<Sequencer>,
        tails: Arc<LocalTails>,
        idle: Arc<IdleSubscribers>,
        sinks: Arc<GatewayDeliverySinks>,
    ) -> Dispatchers {
        let mut replicas = sequencer.watch_local_replicas();
        let serving = replicas.borrow_and_update().clone();
        let mut dispatchers = Dispatchers { sequencer, tails, idle, sinks, replicas, running: Vec::new() };
        dispatchers.start_missing(&serving);
        dispatchers
    }

    /// Starts and stops dispatchers as replicas open and close. Stops them all once `stop` is set.
    pub async fn follow_replicas(mut self, mut stop: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                Ok(()) = self.replicas.changed() => {}
                _ = stop.changed() => break,
            }
            let serving = self.replicas.borrow_and_update().clone();
            self.stop_all_except(&serving).await;
            self.start_missing(&serving);
        }
        for dispatcher in std::mem::take(&mut self.running) {
            dispatcher.stop().await;
        }
    }

    async fn stop_all_except(&mut self, serving: &[Arc<Shard>]) {
        let serves = |running: &RunningDispatcher| serving.iter().any(|shard| Arc::ptr_eq(shard, &running.tail.shard));
        let (kept, closed): (Vec<_>, Vec<_>) = std::mem::take(&mut self.running).into_iter().partition(serves);
        self.running = kept;
        self.publish();
        for dispatcher in closed {
            let shard = dispatcher.tail.id;
            dispatcher.stop().await;
            self.idle.gaps.forget(shard);
        }
    }

    fn start_missing(&mut self, serving: &[Arc<Shard>]) {
        let mut started = Vec::new();
        for shard in serving {
            if let Err(at) = self.running.binary_search_by_key(&shard.id(), |running| running.tail.id) {
                let dispatcher = self.start_dispatcher(shard);
                started.push((shard.id(), dispatcher.tail.last_dispatched()));
                self.running.insert(at, dispatcher);
            }
        }
        self.publish();
        started.into_iter().for_each(|(shard, floor)| self.sinks.reset_whole_node_gateways(shard, floor));
    }

    fn start_dispatcher(&self, shard: &Arc<Shard>) -> RunningDispatcher {
        let ((joining, joins), id, from) = (mpsc::channel(RESUMING_GATEWAYS_MAX), shard.id(), shard.applied());
        self.idle.gaps.open(id);
        let tail = Arc::new(ShardTail {
            id,
            shard: Arc::clone(shard),
            sequencer: Arc::clone(&self.sequencer),
            idle: Arc::clone(&self.idle),
            hub: Mutex::new(Hub::new(id)),
            dispatched: from.0.into(),
            closed: AtomicBool::new(false),
            joining,
        });
        let ((stop, stopped), reader) = (watch::channel(false), shard.tail(from).with_priority());
        let dispatcher = dispatcher::run_dispatcher(Arc::clone(&tail), reader, joins, Arc::clone(&self.sinks), stopped);
        RunningDispatcher { tail, stop, task: tokio::spawn(dispatcher) }
    }

    fn publish(&self) {
        *self.tails.0.write() = self.running.iter().map(|running| Arc::clone(&running.tail)).collect();
    }
}

impl RunningDispatcher {
    async fn stop(self) {
        self.stop.send_replace(true);
        if let Err(error) = self.task.await {
            tracing::error!(shard = %self.tail.id, %error, "a shard's delivery task failed");
        }
    }
}
