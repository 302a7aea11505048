//! Opens a node's shards: replays their logs, elects or finds their leaders, and starts their background tasks.
//!
//! Invariants: a replica answers its peers as soon as its Raft group is running, because elections depend on that. A
//! shard's background tasks start only after all committed entries have been applied. From then on, the shard writes
//! its segment files even if other shards are still catching up, which can take hours on a joining node.

use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use logstore::Journal;
use logstore::id::{HistoryId, NodeId, ReplicaId, ShardId};
use logstore::segment::BlockCache;
use parking_lot::Mutex;

use crate::raft::clock::{ClusterClock, PollGuard};
use crate::raft::group::Group;
use crate::raft::lost_entries;
use crate::raft::network::Peers;
use crate::raft::ticker::Ticker;
use crate::raft::transport::{Replica, Transport};
use crate::rpc::Replicas;
use crate::shard::core::{CoreOptions, ShardCore};
use crate::shard::forward::{self, Forwarder, LeaderEndpoint};
use crate::shard::host::RunningTasks;
use crate::shard::host::bucket_table::ShardLayout;
use crate::shard::host::snapshot::Snapshotter;
use crate::shard::host::startup::{Startup, StartupStage};
use crate::shard::maintenance::Maintenance;
use crate::shard::outbox;
use crate::shard::proposer::{Proposer, ProposerLimits, ProposerTask};
use crate::shard::route::{RouterOptions, ShardRouter};
use crate::shard::sealing::{self, BuildPermits, CompactionPolicy, RestoredShard, SealPolicy, SealingOptions};
use crate::shard::{Sequencer, SequencerOptions, Shard};
use crate::{Clock, Command, Error, Outcome, Result, runtime};

/// The ratio of the size of a shard's row cache to the size of the redb page cache of its state store. The page cache
/// holds mostly interior B-tree pages.
const ROW_CACHE_TO_PAGE_CACHE_RATIO: usize = 8;

/// While startup waits for one shard, it checks at this interval whether other shards have recovered.
const RECOVERY_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Describes the other nodes that hold replicas of this node's shards, and how to communicate with them.
pub(crate) struct RemoteReplicas {
    /// The voters of every shard in a new cluster. Empty for a standalone node.
    pub(crate) voters: Vec<NodeId>,
    /// The network transport to the other nodes. `None` on a standalone node.
    pub(crate) transport: Option<Arc<dyn Transport>>,
    /// The registry through which peers reach this node's replicas.
    pub(crate) replicas: Replicas,
}

impl RemoteReplicas {
    /// The settings for a standalone node.
    pub(crate) fn standalone() -> RemoteReplicas {
        RemoteReplicas { voters: Vec::new(), transport: None, replicas: Replicas::default() }
    }

    fn peers(&self, shard: ShardId) -> Peers {
        self.transport
            .clone()
            .map_or_else(|| Peers::without_transport(shard), |transport| Peers::with_transport(shard, transport))
    }
}

/// A shard whose log has been replayed, but which does not accept proposals yet.
struct StartedShard {
    core: Arc<ShardCore>,
    group: Group,
}

/// The shards that have recovered during a start, and their tasks. They stop if the start fails or is abandoned.
#[derive(Default)]
struct RecoveredShards {
    shards: Vec<Arc<Shard>>,
    running: RunningTasks,
}

impl Drop for RecoveredShards {
    fn drop(&mut self) {
        for shard in &self.shards {
            shard.close();
            shard.core.stop();
        }
    }
}

/// Opens a node's shard replicas, and owns the resources that they share.
pub(crate) struct ShardOpener {
    pub(super) options: SequencerOptions,
    /// If the shards were restored from a backup, the backup's history id. A history id identifies one timeline of a
    /// cluster's data, and a restore starts a new one.
    restored_from: Option<HistoryId>,
    /// The id of this node's replica in every shard.
    replica: ReplicaId,
    /// Whether this process created the node's replicas itself, after joining the cluster. Such new replicas cannot
    /// have acknowledged any log entries before this start.
    is_new: bool,
    /// The local replica of the meta shard, which stores the cluster map. Set once that replica holds a map.
    pub(super) meta: Arc<OnceLock<Arc<Shard>>>,
    pub(super) others: RemoteReplicas,
    pub(super) journal: Journal,
    /// The block cache that all shards share.
    cache: Arc<BlockCache>,
    pub(super) clock: Arc<ClusterClock>,
    /// The task that polls the peers' clocks. `None` on a standalone node.
    _clock_polling: Option<PollGuard>,
    ticker: Ticker,
    sealing: SealingOptions,
    pub(super) maintenance: Arc<Maintenance>,
    startup: Startup,
}

impl ShardOpener {
    /// Starts the Raft tick timer and the polling of peers' clocks, but opens no shard yet.
    pub(crate) fn begin(
        options: SequencerOptions,
        restored_from: Option<HistoryId>,
        mut others: RemoteReplicas,
        journal: Journal,
        clock: Arc<dyn Clock>,
    ) -> Result<ShardOpener> {
        let clock = ClusterClock::new(clock);
        let ticker = Ticker::start(clock.clone()).map_err(|source| Error::Thread { what: "ticker", source })?;
        let cache = Arc::new(BlockCache::new(options.block_cache_bytes));
        if others.voters.is_empty() {
            others.voters.push(options.node);
        }
        let asking = others.transport.clone().map(|transport| clock.start_polling(transport));
        let requests = others.replicas.maintenance_requests();
        let maintenance = Maintenance::new(options.node, journal.clone(), others.transport.clone(), requests);
        Ok(ShardOpener {
            replica: ReplicaId::new(options.node, 0),
            is_new: false,
            sealing: SealingOptions { turns: BuildPermits::new(), bytes_per_second: options.seal_bytes_per_second },
            meta: Arc::default(),
            options,
            restored_from,
            others,
            journal,
            cache,
            clock,
            _clock_polling: asking,
            ticker,
            maintenance,
            startup: Startup::default(),
        })
    }

    /// Sets `startup` as the place where progress is reported while the shards are opened.
    pub(in crate::shard) fn reporting_to(self, startup: &Startup) -> ShardOpener {
        startup.set_clock(self.clock.clone());
        ShardOpener { startup: startup.clone(), ..self }
    }

    /// Sets the replica id that this node has in every shard. `is_new` says whether this process has just created the
    /// replicas with that id.
    pub(super) fn for_replica(self, replica: ReplicaId, is_new: bool) -> ShardOpener {
        ShardOpener { replica, is_new, ..self }
    }

    /// Opens all data shards.
    ///
    /// This returns a boxed future to save compile time. The body of an `async fn` is compiled in every crate that
    /// awaits it, together with every task that it spawns. Here that would include all of the Raft code.
    #[inline(never)]
    pub(crate) fn open(self: Arc<Self>) -> BoxFuture<'static, Result<Sequencer>> {
        Box::pin(self.open_shards())
    }

    async fn open_shards(self: Arc<Self>) -> Result<Sequencer> {
        let mut recovered = self.start_all().await?;
        recovered.shards.sort_by_key(|shard| shard.id());
        let plan = self.shard_layout(&recovered.shards);
        for shard in &recovered.shards {
            plan.initialize(shard).await?;
        }
        let history = self.switch_to_new_history_id(plan.history(), &recovered.shards).await?;
        let router = self.start_router(&plan, &recovered.shards)?;
        let (shards, mut running) = (std::mem::take(&mut recovered.shards), std::mem::take(&mut recovered.running));
        (running.replicas, running.opener) = (self.others.replicas.clone(), Some(self.clone()));
        running.memory.blocks = Some(self.cache.clone());
        self.spawn_background_tasks(&shards, &router, &mut running);
        let cutter = Snapshotter::start(self.options.node, &router, &self.others);
        let running = Mutex::new(running);
        Ok(Sequencer {
            shards,
            router,
            pinned_replicas: OnceLock::new(),
            history,
            clock: self.clock.clone(),
            running,
            cutter,
            damage: None,
            membership: None,
        })
    }

    /// Creates the handles of all shards, and starts to answer the queries of other nodes from `replicas`.
    fn start_router(&self, layout: &ShardLayout, replicas: &[Arc<Shard>]) -> Result<Arc<ShardRouter>> {
        let options = RouterOptions {
            node: self.options.node,
            transport: self.others.transport.clone(),
            clock: self.clock.clone(),
            limits: self.forward_limits(),
        };
        let router = ShardRouter::new(options, layout.ranges(), replicas)?;
        router.serve_peers(&self.others.replicas);
        Ok(router)
    }

    fn forward_limits(&self) -> forward::ForwardLimits {
        forward::ForwardLimits {
            commands_max: self.options.queue_commands_max,
            bytes_max: self.options.queue_bytes_max,
        }
    }

    /// Starts the local replica of the meta shard with its background tasks. Does not wait for a leader.
    pub(super) async fn start_meta_shard(&self, running: &mut RunningTasks) -> Result<Arc<Shard>> {
        let started = self.load_replica(ShardId::META).await?;
        self.register(&started.group);
        let shard = self.start_proposer(started, running);
        self.spawn_segment_writers(&shard, running);
        self.spawn_sealing_triggers(&shard, running);
        Ok(shard)
    }

    /// Starts the background tasks of the data shards.
    fn spawn_background_tasks(&self, shards: &[Arc<Shard>], router: &Arc<ShardRouter>, running: &mut RunningTasks) {
        self.maintenance.start(shards.first().map(Arc::downgrade).unwrap_or_default(), self.others.replicas.clone());
        running.maintenance = Some(self.maintenance.clone());
        let gate = self.others.replicas.effect_gate();
        for shard in shards {
            running.others.push(runtime::spawn(outbox::run_delivery(shard.clone(), router.clone(), gate.clone())));
            self.spawn_sealing_triggers(shard, running);
        }
        let (journal, transport) = (self.journal.clone(), self.others.transport.clone());
        let erasures = sealing::see_erasures_through(shards.to_vec(), self.meta.clone(), journal, transport);
        running.others.push(runtime::spawn(erasures));
    }

    /// Starts the tasks that carry out the `Seal` and `Merge` commands in a shard's log.
    fn spawn_segment_writers(&self, shard: &Arc<Shard>, running: &mut RunningTasks) {
        running.others.push(runtime::spawn(sealing::run(shard.clone(), self.sealing.clone())));
        running.others.push(runtime::spawn(sealing::run_merges(shard.clone(), self.sealing.clone())));
    }

    /// Starts the tasks that propose `Seal` commands (write a segment file) and `Merge` commands (merge segment files)
    /// while this node leads the shard.
    fn spawn_sealing_triggers(&self, shard: &Arc<Shard>, running: &mut RunningTasks) {
        let when = SealPolicy { bytes: self.options.seal_bytes, age_ms: self.options.seal_age.as_millis() as u64 };
        running.others.push(runtime::spawn(sealing::propose_seals(shard.clone(), when)));
        running.others.push(runtime::spawn(sealing::propose_merges(shard.clone(), shard.merge_when.clone())));
    }

    /// Gives the new history id (the id of the data's timeline) to restored shards that still have the backup's id.
    /// Each also gets a new incarnation number, the epoch for numbering its messages to other shards. A crash can leave
    /// only some shards switched. After a restart the remaining shards still get the same incarnation number, because
    /// it is computed only from shards that have not switched.
    async fn switch_to_new_history_id(&self, found: HistoryId, shards: &[Arc<Shard>]) -> Result<HistoryId> {
        let Some(from) = self.restored_from else { return Ok(found) };
        let history = self.options.history;
        let is_left = |shard: &&Arc<Shard>| shard.read(|state, _| state.history()) == Some(from);
        let left: Vec<_> = shards.iter().filter(is_left).collect();
        if left.is_empty() {
            return Ok(found);
        }
        let last = left.iter().map(|shard| shard.read(|state, _| state.incarnation())).max().unwrap_or(0);
        for shard in left {
            match shard.execute(Command::BeginHistory { history, incarnation: last + 1 }).await {
                Ok(Outcome::Done) => {}
                other => {
                    let what = format!("the command that starts a new history after a restore returned {other:?}");
                    return Err(Error::Raft { shard: shard.id(), what });
                }
            }
        }
        Ok(history)
    }

    /// Starts the shards found in the journal, then any other shards listed in their bucket table (the map from hash
    /// ranges to shards). In a cluster, all initial shards start concurrently. If they started one at a time, nodes
    /// could wait for different shards and deadlock.
    async fn start_all(self: &Arc<Self>) -> Result<RecoveredShards> {
        let mut found: BTreeSet<ShardId> = self.stored_data_shards().collect();
        if self.others.voters.len() > 1 {
            found.extend(self.shard_layout(&[]).shards());
        }
        let mut recovered = RecoveredShards::default();
        self.start_shards(found.clone(), &mut recovered).await?;
        let missing = self.shard_layout(&recovered.shards).shards().filter(|id| !found.contains(id)).collect();
        self.start_shards(missing, &mut recovered).await?;
        Ok(recovered)
    }

    /// Replays the given shards and starts their Raft groups, concurrently. Adds each to `recovered` once it has applied
    /// everything committed.
    async fn start_shards(self: &Arc<Self>, ids: BTreeSet<ShardId>, recovered: &mut RecoveredShards) -> Result<()> {
        let mut waiting = VecDeque::from(try_join_all(ids.into_iter().map(|id| self.start_shard(id))).await?);
        // Let peers reach the shards only now, all together. A repair can delay one shard's start for a long time. If
        // peers could reach the other shards meanwhile, they would transfer leadership to replicas that do not accept
        // proposals yet.
        waiting.iter().for_each(|one| self.register(&one.group));
        for one in &waiting {
            one.group.initialize(&self.others.voters).await?;
        }
        while let Some(next) = waiting.pop_front() {
            let group = next.group.clone();
            let mut recovery = pin!(group.wait_until_recovered());
            while runtime::within(RECOVERY_CHECK_INTERVAL, &mut recovery).await.transpose()?.is_none() {
                let (done, behind): (VecDeque<_>, _) = waiting.into_iter().partition(|one| one.group.is_recovered());
                done.into_iter().for_each(|one| self.start_and_add_recovered_shard(one, recovered));
                waiting = behind;
            }
            self.start_and_add_recovered_shard(next, recovered);
        }
        Ok(())
    }

    fn start_and_add_recovered_shard(&self, started: StartedShard, recovered: &mut RecoveredShards) {
        self.startup.mark_recovered(started.core.shard());
        let shard = self.start_proposer(started, &mut recovered.running);
        self.spawn_segment_writers(&shard, &mut recovered.running);
        recovered.shards.push(shard);
    }

    /// Starts one shard. Startup asks the peers whether this replica has lost log entries. That happens on the caller's
    /// task, not on a spawned one, so that the wait for the peers is cancelled if startup is abandoned.
    async fn start_shard(self: &Arc<Self>, id: ShardId) -> Result<StartedShard> {
        if !self.is_new {
            self.startup.set_stage(id, StartupStage::AskingPeers);
            self.detect_lost_entries(id).await?;
        }
        self.startup.set_stage(id, StartupStage::Loading);
        let opener = self.clone();
        let loaded = runtime::spawn(async move { opener.load_replica(id).await }).done().await;
        let panicked = || Error::Thread { what: "opening", source: std::io::Error::other("a shard's replay panicked") };
        let started = loaded.ok_or_else(panicked)??;
        self.startup.set_stage(id, StartupStage::Recovering(started.group.clone()));
        Ok(started)
    }

    /// Asks the peers which log entries this node's replica of a shard has acknowledged, to detect entries that it has
    /// lost. Call it before that replica starts.
    pub(super) async fn detect_lost_entries(&self, id: ShardId) -> Result<()> {
        let Some(transport) = &self.others.transport else { return Ok(()) };
        self.maintenance.repair_manifest(id, &self.cache).await?;
        let us = Replica::new(self.replica, id);
        lost_entries::detect_lost_entries(&**transport, us, &self.others.voters, &self.journal).await
    }

    /// Reads a replica's segments, replays its log and starts its Raft group.
    async fn load_replica(&self, id: ShardId) -> Result<StartedShard> {
        let options = CoreOptions {
            row_cache_bytes: (self.options.row_cache_bytes / self.shard_count()) as usize,
            tail_bytes: self.options.tail_bytes,
            seal_bytes: self.options.seal_bytes,
        };
        let store_bytes = options.row_cache_bytes / ROW_CACHE_TO_PAGE_CACHE_RATIO;
        let restored = self.maintenance.restore(id, self.cache.clone(), store_bytes).await;
        let RestoredShard { state, sealed, rows, checkpoint } = restored?;
        let core = Arc::new(ShardCore::from_segments(state, sealed, rows, checkpoint.clone(), options));
        self.maintenance.watch(&core);
        let group =
            Group::start(self.replica, self.journal.clone(), core.clone(), checkpoint, self.others.peers(id)).await?;
        Ok(StartedShard { core, group })
    }

    /// Registers a Raft group, so that requests from peers reach it and it receives timer ticks.
    fn register(&self, group: &Group) {
        self.others.replicas.register_group(group.clone());
        self.ticker.watch(self.options.node, group.clone());
    }

    fn stored_data_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        self.journal.shards().into_iter().filter(|shard| *shard != ShardId::META)
    }

    /// The number of shards among which the node-wide limits are divided: the number found in the journal, or the
    /// number configured for a new cluster if that is larger.
    fn shard_count(&self) -> u64 {
        (self.stored_data_shards().count() as u64).max(u64::from(self.options.shards)).max(1)
    }

    /// Starts a shard's proposer and, in a cluster, its forwarder.
    fn start_proposer(&self, started: StartedShard, running: &mut RunningTasks) -> Arc<Shard> {
        let StartedShard { core, group } = started;
        let limits = ProposerLimits {
            entry_bytes_max: self.options.entry_bytes_max,
            entries_in_flight: self.options.entries_in_flight.max(1),
            queue_commands_max: self.options.queue_commands_max,
            queue_bytes_max: self.options.queue_bytes_max,
            unsealed_bytes_max: self.options.unsealed_bytes_max,
        };
        let proposer = Proposer::new(limits, group.queued_command_count().clone());
        let task =
            ProposerTask::new(proposer.clone(), core.clone(), group.clone(), self.journal.clone(), self.clock.clone());
        running.proposers.push(runtime::spawn(task.run()));
        let forward = self.others.transport.clone().map(|transport| {
            let leader = LeaderEndpoint::new(core.clone(), group.clone(), proposer.clone());
            self.others.replicas.set_proposal_handler(leader.clone());
            let forward = Forwarder::new(leader, transport, self.forward_limits());
            running.proposers.push(runtime::spawn(forward.clone().run()));
            forward
        });
        let SequencerOptions { merge_inputs, drop_within, keeps_sealed, .. } = self.options;
        let merge_when = CompactionPolicy::new(merge_inputs, drop_within, self.clock.clone());
        let (group, journal, clock) = (Some(group), self.journal.clone(), self.clock.clone());
        let damage = Vec::new();
        Arc::new(Shard { core, proposer, forward, group, journal, clock, merge_when, keeps_sealed, damage })
    }

    /// Returns the shard layout stored in the replayed shards, or the layout of a new cluster. A crash during bootstrap
    /// can leave some shards uninitialized; they are then initialized with the same layout as the others.
    fn shard_layout(&self, shards: &[Arc<Shard>]) -> ShardLayout {
        let found = shards.iter().find_map(|shard| ShardLayout::from_shard_state(&shard.core));
        found.unwrap_or_else(|| ShardLayout::new(self.options.history, self.options.shards))
    }
}
