//! The replicas that serve on this node, and the tasks that run once for each of them.
//!
//! Invariant: a replica's task is dropped when that replica stops serving. A later replica of the same shard gets a new
//! task.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use futures::future::{AbortHandle, BoxFuture, abortable};
use logstore::id::ShardId;
use tokio::sync::{Notify, watch};

use super::ShardRouter;
use crate::node::Sequencer;
use crate::runtime::{self, Task};
use crate::shard::Shard;
use crate::sort::cold_sort_by_key;

type StartTask = dyn Fn(Arc<Shard>) -> BoxFuture<'static, ()> + Send + Sync;

/// The replicas of data shards that serve on this node.
pub(super) struct LocalReplicas {
    /// Ascending by shard id.
    list: watch::Sender<Arc<[Arc<Shard>]>>,
    /// Notified when `list` changes or a supervisor must stop. Supervisors do not subscribe to `list`, because its
    /// receivers wake in an order that a simulation cannot reproduce.
    changed: Notify,
    is_closed: AtomicBool,
}

/// The tasks that [`Sequencer::for_each_replica`] runs. If this value is dropped, they run until the node shuts down.
pub struct ReplicaTasks {
    replicas: Arc<LocalReplicas>,
    must_stop: Arc<AtomicBool>,
    supervisor: Task<()>,
}

/// The task of one replica.
struct RunningTask {
    shard: Arc<Shard>,
    abort: AbortHandle,
    task: Task<()>,
}

impl LocalReplicas {
    pub(super) fn new(replicas: &[Arc<Shard>]) -> Arc<LocalReplicas> {
        let mut list = replicas.to_vec();
        cold_sort_by_key(&mut list, |shard| shard.id());
        let list = watch::Sender::new(Arc::from(list));
        Arc::new(LocalReplicas { list, changed: Notify::new(), is_closed: AtomicBool::new(false) })
    }

    pub(super) fn current(&self) -> Arc<[Arc<Shard>]> {
        self.list.borrow().clone()
    }

    pub(super) fn get(&self, id: ShardId) -> Option<Arc<Shard>> {
        find(&self.current(), id).cloned()
    }

    /// Adds, replaces or removes the replica of shard `id`.
    pub(super) fn set(&self, id: ShardId, replica: Option<Arc<Shard>>) {
        self.list.send_modify(|list| {
            let (before, after) = list.split_at(list.partition_point(|shard| shard.id() < id));
            let after = after.iter().filter(|shard| shard.id() != id);
            *list = before.iter().chain(&replica).chain(after).cloned().collect();
        });
        self.changed.notify_waiters();
    }

    /// Records that the node is shutting down.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Whether the node is shutting down.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    fn start_supervisor(self: &Arc<Self>, start: Box<StartTask>) -> ReplicaTasks {
        let must_stop = Arc::new(AtomicBool::new(false));
        let supervisor = runtime::spawn(self.clone().supervise(start, must_stop.clone()));
        ReplicaTasks { replicas: self.clone(), must_stop, supervisor }
    }

    /// Keeps one task running for each replica.
    async fn supervise(self: Arc<Self>, start: Box<StartTask>, must_stop: Arc<AtomicBool>) {
        let mut running = BTreeMap::<ShardId, RunningTask>::new();
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.is_closed() || must_stop.load(Ordering::Acquire) {
                return stop_all(running.into_values().collect()).await;
            }
            let list = self.current();
            let serves =
                |task: &RunningTask| find(&list, task.shard.id()).is_some_and(|now| Arc::ptr_eq(now, &task.shard));
            let (kept, ended): (BTreeMap<_, _>, BTreeMap<_, _>) =
                running.into_iter().partition(|(_, task)| serves(task));
            running = kept;
            stop_all(ended.into_values().collect()).await;
            for shard in list.iter() {
                running.entry(shard.id()).or_insert_with(|| RunningTask::start(shard, &*start));
            }
            changed.await;
        }
    }
}

fn find(list: &[Arc<Shard>], id: ShardId) -> Option<&Arc<Shard>> {
    list.binary_search_by_key(&id, |shard| shard.id()).ok().map(|index| &list[index])
}

impl RunningTask {
    fn start(shard: &Arc<Shard>, start: &StartTask) -> RunningTask {
        let (task, abort) = abortable(start(shard.clone()));
        RunningTask { shard: shard.clone(), abort, task: runtime::spawn(task.map(drop)) }
    }
}

async fn stop_all(tasks: Vec<RunningTask>) {
    tasks.iter().for_each(|running| running.abort.abort());
    for running in tasks {
        running.task.done().await;
    }
}

impl ReplicaTasks {
    /// Drops the tasks, and returns once none of them runs.
    pub async fn stop(self) {
        self.must_stop.store(true, Ordering::Release);
        self.replicas.changed.notify_waiters();
        self.supervisor.done().await;
    }
}

impl ShardRouter {
    /// See [`Sequencer::local_replicas`].
    pub(crate) fn local_replicas(&self) -> Vec<Arc<Shard>> {
        self.context.replicas.current().to_vec()
    }

    /// See [`Sequencer::for_each_replica`].
    pub(crate) fn for_each_replica<F>(&self, task: impl Fn(Arc<Shard>) -> F + Send + Sync + 'static) -> ReplicaTasks
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.context.replicas.start_supervisor(Box::new(move |shard| task(shard).boxed()))
    }
}

impl Sequencer {
    /// The replicas of data shards that serve on this node now, in order of shard id.
    pub fn local_replicas(&self) -> Vec<Arc<Shard>> {
        self.router.local_replicas()
    }

    /// Subscribes to [`Sequencer::local_replicas`].
    pub fn watch_local_replicas(&self) -> watch::Receiver<Arc<[Arc<Shard>]>> {
        self.router.context.replicas.list.subscribe()
    }

    /// Spawns `task` for each present and future replica of a data shard on this node. A task is dropped when its
    /// replica stops serving, and when the node shuts down.
    pub fn for_each_replica<F>(&self, task: impl Fn(Arc<Shard>) -> F + Send + Sync + 'static) -> ReplicaTasks
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.router.for_each_replica(task)
    }
}
