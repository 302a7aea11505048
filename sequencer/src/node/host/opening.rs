//! A node's startup: opens its replicas, and assembles the [`Sequencer`] from them.
//!
//! Invariants: where every node holds every shard, startup ends once all replicas have applied everything committed.
//! The replicas stop if the startup fails or is abandoned.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use logstore::Journal;
use logstore::id::{HistoryId, NodeId, ReplicaId, ShardId};
use logstore::segment::BlockCache;
use parking_lot::Mutex;

use crate::cluster::FoundingPlacement;
use crate::node::host::RunningTasks;
use crate::node::host::bucket_table::ShardLayout;
use crate::node::host::replicas::{HostedReplicas, OpenRequest};
use crate::node::host::snapshot::Snapshotter;
use crate::node::host::startup::Startup;
use crate::node::maintenance::Maintenance;
use crate::node::route::{RouterOptions, ShardRouter};
use crate::node::{Sequencer, SequencerOptions, erasure};
use crate::raft::clock::{ClusterClock, PollGuard};
use crate::raft::lost_entries;
use crate::raft::network::Peers;
use crate::raft::restart::Leadership;
use crate::raft::ticker::Ticker;
use crate::raft::transport::{Replica, Transport};
use crate::rpc::Replicas;
use crate::runtime::ReadThreads;
use crate::shard::Shard;
use crate::shard::forward::ForwardLimits;
use crate::shard::sealing::compaction::schedule::RemovalSchedule;
use crate::shard::sealing::{BuildPermits, SealingOptions};
use crate::{Clock, Command, Error, Outcome, Result, ShardTable, runtime};

/// Describes the other nodes that hold replicas of this node's shards, and how to communicate with them.
pub(crate) struct RemoteReplicas {
    /// The cluster's initial nodes, which are the first voters of the meta shard. Empty for a standalone node.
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

    pub(super) fn peers(&self, shard: ShardId) -> Peers {
        self.transport
            .clone()
            .map_or_else(|| Peers::without_transport(shard), |transport| Peers::with_transport(shard, transport))
    }
}

/// Returns the options that a node would have in a cluster with this many shards.
pub(super) type OptionsForCount = dyn Fn(u16) -> SequencerOptions + Send + Sync;

/// Opens a node's shard replicas, and owns the resources that they share.
pub(crate) struct ShardOpener {
    pub(super) options: SequencerOptions,
    pub(super) options_for_count: Option<Box<OptionsForCount>>,
    /// If the shards were restored from a backup, the backup's history id. A history id identifies one timeline of a
    /// cluster's data, and a restore starts a new one.
    restored_from: Option<HistoryId>,
    /// The shards when this node founded or joined its cluster. They change only in a cluster with a replica count.
    pub(super) initial_table: ShardTable,
    /// The first voters of each data shard, by shard id. Empty unless this node founds a cluster with a replica count.
    founding_voters: Vec<Vec<NodeId>>,
    /// The number of replicas among which the node-wide limits are divided.
    expected_replicas: Mutex<u64>,
    pub(crate) replicas: Arc<HostedReplicas>,
    pub(super) others: RemoteReplicas,
    pub(super) journal: Journal,
    /// The block cache that all shards share.
    pub(super) cache: Arc<BlockCache>,
    pub(super) clock: Arc<ClusterClock>,
    /// The task that polls the peers' clocks. `None` on a standalone node.
    _clock_polling: Option<PollGuard>,
    pub(super) ticker: Ticker,
    pub(super) sealing: SealingOptions,
    pub(super) read_threads: Arc<ReadThreads>,
    pub(super) maintenance: Arc<Maintenance>,
    pub(super) startup: Startup,
}

/// Closes a node's replicas when it is dropped, unless the startup has ended.
pub(super) struct StartupGuard(pub(super) Arc<ShardOpener>);

impl Drop for StartupGuard {
    fn drop(&mut self) {
        if self.0.replicas.router().is_none() && runtime::can_spawn() {
            self.0.begin_closing_all_replicas();
        }
    }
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
        let replicas = HostedReplicas::new(journal.clone());
        Ok(ShardOpener {
            sealing: SealingOptions { turns: BuildPermits::new(), bytes_per_second: options.seal_bytes_per_second },
            read_threads: Arc::default(),
            options_for_count: None,
            initial_table: ShardTable::even(options.shards),
            founding_voters: Vec::new(),
            expected_replicas: Mutex::new((replicas.stored().len() as u64).max(u64::from(options.shards))),
            replicas,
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
    pub(crate) fn reporting_to(self, startup: &Startup) -> ShardOpener {
        startup.set_clock(self.clock.clone());
        ShardOpener { startup: startup.clone(), ..self }
    }

    pub(super) fn with_initial_table(mut self, table: Option<ShardTable>) -> ShardOpener {
        if let Some(table) = table {
            self.expect_replicas(self.replicas.stored().len().max(table.live_count().into()));
            self.initial_table = table;
        }
        self
    }

    /// Sets the placement with which this node founds, or once founded, a cluster with a replica count.
    pub(super) fn founding(self, placement: Option<&FoundingPlacement>) -> ShardOpener {
        let founding_voters =
            placement.map(|placement| placement.voters_by_id(&self.initial_table)).unwrap_or_default();
        ShardOpener { founding_voters, ..self }
    }

    /// Opens all data shards of a node that does not follow a cluster map.
    ///
    /// This returns a boxed future to save compile time. The body of an `async fn` is compiled in every crate that
    /// awaits it, together with every task that it spawns. Here that would include all of the Raft code.
    #[inline(never)]
    pub(crate) fn open(self: Arc<Self>) -> BoxFuture<'static, Result<Sequencer>> {
        Box::pin(async move {
            let _guard = StartupGuard(self.clone());
            let opened = self.open_every_shard(ReplicaId::new(self.options.node, 0), false).await;
            let sequencer = opened.and_then(|(layout, history)| self.assemble_sequencer(&layout, history));
            if sequencer.is_err() {
                self.close_all_replicas().await;
            }
            sequencer
        })
    }

    /// Opens the replica `replica` of every shard, and initializes the shards if they are new. `is_new` says whether
    /// this process has just created the replicas. Returns the shard layout and the history id.
    ///
    /// The shards found in the journal come first, then any other shards in their bucket table. In a cluster, all shards
    /// open concurrently. If they opened one at a time, nodes could wait for different shards and deadlock.
    pub(super) async fn open_every_shard(
        self: &Arc<Self>,
        replica: ReplicaId,
        is_new: bool,
    ) -> Result<(ShardLayout, HistoryId)> {
        let request = |shard| OpenRequest { shard, replica, is_new, is_placed: false, may_serve: true };
        let mut found: BTreeSet<ShardId> = self.replicas.stored().into_iter().collect();
        if self.others.voters.len() > 1 {
            found.extend(self.shard_layout().shards());
        }
        found.iter().for_each(|shard| self.open_replica(request(*shard)));
        // Let peers reach the shards only when all are loaded. A repair can delay one shard's start for a long time. If
        // peers could reach the other shards meanwhile, they would transfer leadership to a node that does not serve.
        self.until_no_replica(HostedReplicas::is_any_loading).await?;
        self.replicas.admit_peers();
        self.until_no_replica(HostedReplicas::is_any_opening).await?;
        let layout = self.shard_layout();
        for shard in layout.shards().filter(|shard| !found.contains(shard)) {
            // The meta shard is younger than all data shards, unless they are spread over several nodes. Creating the
            // missing shard would then give it a second Raft group.
            if self.journal.shard_log(ShardId::META).vote.is_some() {
                return Err(Error::NoSuchShard(shard));
            }
            self.open_replica(request(shard));
        }
        self.until_no_replica(HostedReplicas::is_any_opening).await?;
        let shards = self.replicas.running();
        for shard in &shards {
            layout.initialize(shard).await?;
        }
        let history = self.switch_to_new_history_id(layout.history(), &shards).await?;
        Ok((layout, history))
    }

    /// Waits until `is_any` returns false. Fails as soon as a replica cannot be opened.
    async fn until_no_replica(&self, is_any: fn(&HostedReplicas) -> bool) -> Result<()> {
        let outcome = || {
            let is_done = !is_any(&self.replicas);
            self.replicas.take_failure().map(Err).or(is_done.then_some(Ok(())))
        };
        self.replicas.until(outcome).await
    }

    /// Ends the startup: starts the router and the tasks that serve all replicas.
    pub(super) fn assemble_sequencer(self: &Arc<Self>, layout: &ShardLayout, history: HistoryId) -> Result<Sequencer> {
        let (node, transport) = (self.options.node, self.others.transport.clone());
        let options = RouterOptions {
            node,
            transport: transport.clone(),
            clock: self.clock.clone(),
            limits: forward_limits(&self.options),
        };
        let router = self.begin_serving(|serving| {
            let router = ShardRouter::new(options, layout.table(), serving);
            router.handles().iter().for_each(|handle| handle.set_nodes(self.founders_of(handle.id()).to_vec()));
            Ok(router)
        })?;
        router.serve_peers(&self.others.replicas);
        self.maintenance.start(Arc::downgrade(&self.replicas), self.others.replicas.clone());
        let removal = RemovalSchedule { drop_within: self.options.drop_within };
        let media = self.options.has_media.then(|| self.maintenance.clone());
        let mut running = RunningTasks {
            opener: Some(self.clone()),
            others: vec![
                runtime::spawn(erasure::run(self.replicas.clone(), transport, media)),
                runtime::spawn(erasure::periodic::run(self.replicas.clone(), removal)),
            ],
            replicas: self.others.replicas.clone(),
            maintenance: Some(self.maintenance.clone()),
            ..RunningTasks::default()
        };
        running.memory.blocks = Some(self.cache.clone());
        Ok(Sequencer {
            cutter: Snapshotter::start(node, &router, &self.others),
            router,
            pinned_replicas: OnceLock::new(),
            history,
            clock: self.clock.clone(),
            running: Mutex::new(running),
            damage: None,
            membership: None,
        })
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

    /// Asks the peers which log entries this node's replica of a shard has acknowledged, to detect entries that it has
    /// lost. Call it before that replica starts, and pass the result to it.
    pub(super) async fn detect_lost_entries(&self, shard: ShardId, replica: ReplicaId) -> Result<Leadership> {
        let Some(transport) = &self.others.transport else { return Ok(Leadership::Unknown) };
        self.maintenance.repair_manifest(shard, &self.cache).await?;
        let (us, threads) = (Replica::new(replica, shard), self.others.replicas.report_threads());
        let founders = self.founders_of(shard);
        let leadership = lost_entries::detect_lost_entries(&**transport, us, founders, &self.journal, threads).await?;
        // A leader writes its time into the log, and a clock is most likely to be wrong after a power loss.
        let may_stand_at_once = leadership == Leadership::Vacant && self.clock.is_confirmed(&**transport).await;
        Ok(if may_stand_at_once { Leadership::Vacant } else { Leadership::Unknown })
    }

    /// The nodes that were, or are about to be, a shard's first voters.
    pub(super) fn founders_of(&self, shard: ShardId) -> &[NodeId] {
        self.founding_voters.get(usize::from(shard.0)).unwrap_or(&self.others.voters)
    }

    /// The number of replicas among which the node-wide limits are divided.
    pub(super) fn expected_replica_count(&self) -> u64 {
        (*self.expected_replicas.lock()).max(1)
    }

    /// Sets the number of replicas that this node is expected to hold. It applies to the replicas that open later.
    pub(super) fn expect_replicas(&self, count: usize) {
        *self.expected_replicas.lock() = count as u64;
    }

    /// Returns the shard layout stored in the running replicas, or the layout of a new cluster. A crash during bootstrap
    /// can leave some shards uninitialized; they are then initialized with the same layout as the others.
    pub(super) fn shard_layout(&self) -> ShardLayout {
        let found = self.replicas.running().iter().find_map(|shard| ShardLayout::from_shard_state(&shard.core));
        found.unwrap_or_else(|| ShardLayout::with_table(self.options.history, self.initial_table.clone()))
    }
}

pub(super) fn forward_limits(options: &SequencerOptions) -> ForwardLimits {
    ForwardLimits { commands_max: options.queue_commands_max, bytes_max: options.queue_bytes_max }
}
