//! Opens a replica, lets it serve, and closes it. Each of these calls returns at once, and the work runs in its own task.
//!
//! Invariants:
//!
//! - Unless this process has just created a replica, the replica asks its peers what it has acknowledged before its Raft
//!   group starts.
//! - A replica takes readers only while it runs, and stops taking them before it stops.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use logstore::id::{ReplicaId, ShardId};
use tokio::sync::oneshot;

use super::running::RunningReplica;
use super::{Slot, Stage};
use crate::node::host::bucket_table::ShardLayout;
use crate::node::host::opening::ShardOpener;
use crate::node::host::startup::StartupStage;
use crate::node::route::ShardRouter;
use crate::raft::replica_id::check_log_belongs_to_replica;
use crate::raft::restart::Leadership;
use crate::runtime::{self, Instant};
use crate::shard::Shard;
use crate::{Error, Level, Result};

/// How often a replica of a new shard checks whether the shard's leader has initialized it.
const INITIALIZATION_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a stopping node waits for replicas that are reading their files. A replica that waits for another node's
/// copy of a corrupt file may never finish.
const LOADING_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Which replica to open, and how.
#[derive(Clone, Copy, Debug)]
pub(in crate::node::host) struct OpenRequest {
    pub(in crate::node::host) shard: ShardId,
    pub(in crate::node::host) replica: ReplicaId,
    /// Whether this process has just created the replica, which therefore cannot have acknowledged any log entry.
    pub(in crate::node::host) is_new: bool,
    /// Whether the cluster has a replica count. No node then sees all shards, so a new shard's leader initializes it.
    pub(in crate::node::host) is_placed: bool,
    /// Whether the replica takes readers once it runs.
    pub(in crate::node::host) may_serve: bool,
}

impl ShardOpener {
    /// Begins to open a replica. Does nothing if the shard has a slot already, or if the node is stopping.
    pub(in crate::node::host) fn open_replica(self: &Arc<Self>, request: OpenRequest) {
        let OpenRequest { shard, replica, may_serve, .. } = request;
        let mut slots = self.replicas.slots.lock();
        if self.replicas.is_stopping() || slots.contains_key(&shard) {
            return;
        }
        let (keep_opening, cancelled) = oneshot::channel();
        slots.insert(shard, Slot { replica, stage: Stage::Loading, may_serve, keep_opening: Some(keep_opening) });
        runtime::spawn(self.clone().run_opening(request, cancelled));
    }

    /// Sets whether a shard's replica takes readers.
    pub(in crate::node::host) fn set_may_serve(&self, shard: ShardId, may_serve: bool) {
        let mut slots = self.replicas.slots.lock();
        let Some(slot) = slots.get_mut(&shard).filter(|slot| slot.may_serve != may_serve) else { return };
        slot.may_serve = may_serve;
        self.publish(shard, slot);
    }

    /// Begins to close a shard's replica, if it has one. The replica's stored data stays.
    pub(in crate::node::host) fn close_replica(self: &Arc<Self>, shard: ShardId) {
        let mut slots = self.replicas.slots.lock();
        let Some(slot) = slots.get_mut(&shard) else { return };
        slot.keep_opening = None;
        match std::mem::replace(&mut slot.stage, Stage::Stopping) {
            Stage::Running(replica) => {
                // The replicas of a stopping node stay readable, so that its last requests can finish.
                if !self.replicas.is_stopping() {
                    self.publish(shard, slot);
                }
                let opener = self.clone();
                runtime::spawn(async move {
                    opener.stop_replica(replica).await;
                    opener.replicas.remove_slot(shard);
                });
            }
            Stage::Failed(..) => {
                slots.remove(&shard);
                self.startup.mark_recovered(shard);
            }
            unchanged => {
                slot.stage = unchanged;
                return;
            }
        }
        self.replicas.changed.notify_waiters();
    }

    /// Closes all replicas of data shards for good, and waits until they have stopped.
    pub(in crate::node::host) async fn close_all_replicas(self: &Arc<Self>) {
        self.begin_closing_all_replicas();
        let replicas = &self.replicas;
        // Only the tasks that manage the cluster's membership reserve slots, and they have stopped.
        let is_busy = |slot: &Slot| !matches!(slot.stage, Stage::Loading | Stage::Reserved);
        let have_stopped = || (!replicas.slots.lock().values().any(is_busy)).then_some(());
        runtime::within(LOADING_STOP_TIMEOUT, replicas.until(|| (!replicas.is_any_loading()).then_some(()))).await;
        replicas.until(have_stopped).await;
    }

    /// Like [`ShardOpener::close_all_replicas`], but does not wait.
    pub(in crate::node::host) fn begin_closing_all_replicas(self: &Arc<Self>) {
        self.replicas.is_stopping.store(true, std::sync::atomic::Ordering::Release);
        let shards: Vec<ShardId> = self.replicas.slots.lock().keys().copied().collect();
        shards.into_iter().for_each(|shard| self.close_replica(shard));
        self.replicas.changed.notify_waiters();
    }

    /// Ends the node's startup: `build` creates the router from the replicas that serve now. Every replica that opens
    /// later serves through that router too.
    pub(in crate::node::host) fn begin_serving(
        &self,
        build: impl FnOnce(&[Arc<Shard>]) -> Result<Arc<ShardRouter>>,
    ) -> Result<Arc<ShardRouter>> {
        let mut slots = self.replicas.slots.lock();
        let serving = slots.values().filter(|slot| slot.may_serve).filter_map(Slot::running_shard);
        let router = build(&serving.cloned().collect::<Vec<_>>())?;
        for slot in slots.values_mut() {
            if let Stage::Running(replica) = &mut slot.stage {
                self.start_leader_tasks(replica, &router);
            }
        }
        self.replicas.router.get_or_init(|| router.clone());
        self.replicas.changed.notify_waiters();
        Ok(router)
    }

    async fn run_opening(self: Arc<Self>, request: OpenRequest, mut cancelled: oneshot::Receiver<()>) {
        let shard = request.shard;
        let outcome = match self.load_unless_cancelled(request, &mut cancelled).await {
            Ok(Some(mut replica)) => {
                self.replicas.set_stage(shard, Stage::Recovering);
                let recovered = unless_cancelled(&mut cancelled, self.recover(&mut replica, request)).await;
                let unwanted = if let Some(Ok(())) = recovered { self.keep_running(replica) } else { Some(replica) };
                let Some(replica) = unwanted else { return };
                self.stop_replica(replica).await;
                recovered.unwrap_or(Ok(()))
            }
            not_loaded => not_loaded.map(drop),
        };
        self.end_without_replica(request, outcome);
    }

    /// Asks the peers whether the replica has lost log entries, and loads it. `None` if the opening was cancelled before
    /// the peers answered. Loading itself is never cancelled, because it writes files.
    async fn load_unless_cancelled(
        self: &Arc<Self>,
        request: OpenRequest,
        cancelled: &mut oneshot::Receiver<()>,
    ) -> Result<Option<RunningReplica>> {
        let OpenRequest { shard, replica, is_new, .. } = request;
        check_log_belongs_to_replica(&self.journal, shard, replica)?;
        let mut leadership = Leadership::Unknown;
        if !is_new {
            self.startup.set_stage(shard, StartupStage::AskingPeers);
            let Some(asked) = unless_cancelled(cancelled, self.detect_lost_entries(shard, replica)).await else {
                return Ok(None);
            };
            leadership = asked?;
        }
        self.startup.set_stage(shard, StartupStage::Loading);
        let opener = self.clone();
        let loaded = runtime::spawn(async move { opener.load_replica(shard, replica, leadership).await }).done().await;
        let panicked = || Error::Thread { what: "opening", source: std::io::Error::other("a shard's replay panicked") };
        loaded.ok_or_else(panicked)?.map(Some)
    }

    /// Joins a loaded replica to its Raft group, waits until it has applied everything committed, and starts its tasks.
    async fn recover(&self, replica: &mut RunningReplica, request: OpenRequest) -> Result<()> {
        self.startup.set_stage(request.shard, StartupStage::Recovering(replica.group.clone()));
        // The gate has no permits, so this returns when the gate is closed.
        let _ = self.replicas.peer_gate.acquire().await;
        if replica.group.awaits_first_election() {
            self.startup.report_first_election();
        }
        let founders = self.founders_of(request.shard);
        if request.is_placed {
            replica.group.set_preferred_leader(founders.first().copied());
        }
        self.register(replica);
        replica.group.initialize(founders).await?;
        if replica.campaigns {
            replica.group.campaign().await;
        }
        replica.group.stand_in_first_election().await;
        replica.group.wait_until_recovered().await?;
        self.start_proposer_and_segment_writers(replica);
        if request.is_placed {
            self.initialize_at_leader(&replica.shard).await;
        }
        self.accept_forwarded_proposals(replica);
        Ok(())
    }

    /// Waits until a shard has its bucket table and the format level that a replica count needs, and proposes both
    /// whenever this node leads. Before that, the shard would refuse other commands for good.
    async fn initialize_at_leader(&self, shard: &Shard) {
        while shard.level() < Level::SIXTH {
            if shard.leads() {
                let initialize = async {
                    ShardLayout::new(self.options.history, self.options.shards).initialize(shard).await?;
                    shard.raise_format_level(Level::SIXTH).await
                };
                if let Err(error) = initialize.await {
                    tracing::debug!(shard = shard.id().0, %error, "cannot initialize a new shard yet; will retry");
                }
            }
            runtime::sleep(INITIALIZATION_POLL_INTERVAL).await;
        }
    }

    /// Puts a recovered replica into its slot. Returns it instead if it was asked to close meanwhile.
    fn keep_running(&self, mut replica: RunningReplica) -> Option<RunningReplica> {
        let shard = replica.shard.id();
        let mut slots = self.replicas.slots.lock();
        let Some(slot) = slots.get_mut(&shard).filter(|slot| slot.keep_opening.is_some()) else { return Some(replica) };
        if let Some(router) = self.replicas.router() {
            tracing::info!(shard = shard.0, replica = %slot.replica, "opened a replica");
            self.start_leader_tasks(&mut replica, router);
        }
        slot.stage = Stage::Running(replica);
        self.publish(shard, slot);
        self.startup.mark_recovered(shard);
        self.replicas.changed.notify_waiters();
        None
    }

    /// Ends an opening that failed or was cancelled.
    fn end_without_replica(&self, request: OpenRequest, outcome: Result<()>) {
        let shard = request.shard;
        let mut slots = self.replicas.slots.lock();
        match (slots.get_mut(&shard).filter(|slot| slot.keep_opening.is_some()), outcome) {
            (Some(slot), Err(error)) => {
                if request.is_placed {
                    tracing::warn!(shard = shard.0, %error, "cannot open a replica");
                }
                self.startup.set_stage(shard, StartupStage::Failed(error.to_string()));
                slot.stage = Stage::Failed(error, Instant::runtime_now());
            }
            _ => {
                self.startup.mark_recovered(shard);
                slots.remove(&shard);
            }
        }
        self.replicas.changed.notify_waiters();
    }

    /// Tells the router whether the replica in `slot` takes readers. Does nothing until the node's startup has ended.
    fn publish(&self, shard: ShardId, slot: &Slot) {
        if let Some(router) = self.replicas.router() {
            router.set_local(shard, slot.running_shard().filter(|_| slot.may_serve).cloned());
        }
    }
}

/// Runs `work` until it completes, or until the sender of `cancelled` is dropped.
async fn unless_cancelled<T>(cancelled: &mut oneshot::Receiver<()>, work: impl Future<Output = T>) -> Option<T> {
    match select(cancelled, pin!(work)).await {
        Either::Left(_) => None,
        Either::Right((done, _)) => Some(done),
    }
}
