//! Loads one replica, and starts and stops its tasks.
//!
//! Invariants: a replica answers its peers as soon as it is registered, because elections depend on that. A data shard's
//! tasks start only after all committed entries have been applied. From then on, the shard writes its segment files
//! even if other shards are still catching up, which can take hours on a joining node.

use std::sync::Arc;

use logstore::id::{ReplicaId, ShardId};

use crate::node::host::opening::{ShardOpener, forward_limits};
use crate::node::route::ShardRouter;
use crate::node::{SequencerOptions, outbox};
use crate::raft::group::Group;
use crate::raft::restart::Leadership;
use crate::runtime::{self, Task};
use crate::shard::Shard;
use crate::shard::core::{CoreOptions, ShardCore};
use crate::shard::forward::{Forwarder, LeaderEndpoint};
use crate::shard::proposer::{Proposer, ProposerLimits, ProposerTask};
use crate::shard::sealing::{self, CompactionPause, CompactionPolicy, RestoredShard, SealPolicy};
use crate::state::{ShardState, SharedWindow};
use crate::{Result, ShardScale};

/// The ratio of the size of a shard's row cache to the size of the redb page cache of its state store. The page cache
/// holds mostly interior B-tree pages.
const ROW_CACHE_TO_PAGE_CACHE_RATIO: usize = 8;

/// A replica whose Raft group has started, with its tasks.
pub(in crate::node::host) struct RunningReplica {
    pub(in crate::node::host) shard: Arc<Shard>,
    pub(in crate::node::host) group: Group,
    /// Receives the proposals that other nodes forward. `None` on a standalone node.
    endpoint: Option<Arc<LeaderEndpoint>>,
    /// The tasks that end once the shard refuses proposals.
    proposers: Vec<Task<()>>,
    /// The tasks that end once the shard's state machine has stopped.
    others: Vec<Task<()>>,
    /// Whether the replica stands for election as soon as it answers its peers.
    pub(super) campaigns: bool,
}

/// The head start that a child of a split gets from its parent's replica in the same process.
pub(in crate::node::host) struct Inheritance {
    pub(in crate::node::host) window: SharedWindow,
    pub(in crate::node::host) parent_leads: bool,
}

impl ShardOpener {
    /// Starts the local replica of the meta shard with its tasks. Does not wait for a leader.
    pub(in crate::node::host) async fn start_meta_replica(
        &self,
        id: ReplicaId,
        leadership: Leadership,
    ) -> Result<RunningReplica> {
        let mut replica = self.load_replica(ShardId::META, id, leadership).await?;
        self.register(&replica);
        self.start_proposer_and_segment_writers(&mut replica);
        self.accept_forwarded_proposals(&replica);
        self.start_sealing_triggers(&mut replica);
        Ok(replica)
    }

    /// Reads a replica's segments, replays its log and starts its Raft group.
    pub(super) async fn load_replica(
        &self,
        shard: ShardId,
        id: ReplicaId,
        leadership: Leadership,
    ) -> Result<RunningReplica> {
        let row_cache_bytes = (self.options.row_cache_bytes / self.expected_replica_count()) as usize;
        let store_bytes = row_cache_bytes / ROW_CACHE_TO_PAGE_CACHE_RATIO;
        let inheritance = self.replicas.inheritances.lock().remove(&(shard, id));
        let (window, campaigns) = inheritance.map(|inherited| (inherited.window, inherited.parent_leads)).unzip();
        let restored = self.restore(shard, store_bytes, window).await;
        let RestoredShard { state, sealed, rows, checkpoint } = restored?;
        let own = self.options_of(&state);
        let scale = ShardScale::for_shards(own.shards.into());
        let options = CoreOptions { row_cache_bytes, tail_bytes: own.tail_bytes, seal_bytes: own.seal_bytes, scale };
        let mut core = ShardCore::from_segments(state, sealed, rows, checkpoint.clone(), options);
        core.read_threads = self.read_threads.clone();
        let core = Arc::new(core);
        let repairs = self.maintenance.watch(&core);
        match Group::start(id, self.journal.clone(), core.clone(), checkpoint, self.others.peers(shard)).await {
            Ok(group) => Ok(match campaigns {
                Some(campaigns) => {
                    RunningReplica { campaigns, ..self.assemble(&own, core, group.without_voting_delay(), repairs) }
                }
                None if leadership == Leadership::Vacant => {
                    self.assemble(&own, core, group.with_first_election(), repairs)
                }
                None => self.assemble(&own, core, group, repairs),
            }),
            Err(error) => {
                core.stop();
                repairs.done().await;
                Err(error)
            }
        }
    }

    async fn restore(&self, shard: ShardId, store_bytes: usize, window: Option<SharedWindow>) -> Result<RestoredShard> {
        let (disk, cache) = (self.journal.disk().clone(), self.cache.clone());
        let Some(window) = window else { return self.maintenance.restore(shard, cache, store_bytes).await };
        let restored = runtime::blocking(move || sealing::restore_new_child(&disk, shard, &cache, store_bytes, window));
        restored.await.map_err(|_| logstore::Error::Cancelled)?
    }

    /// The options of a shard. A child of a split has those of a cluster whose shards are all as small as it is, so that
    /// splits do not multiply the node's queues.
    fn options_of(&self, state: &ShardState) -> SequencerOptions {
        let (shard, known) =
            (state.shard(), self.replicas.router().map_or(&self.initial_table, |router| &**router.table()));
        let splits = known.ancestors(shard).count().max(state.shard_table().ancestors(shard).count());
        let shards = known.founders().saturating_mul(2u16.saturating_pow(splits as u32));
        match &self.options_for_count {
            Some(options_for) if splits > 0 => SequencerOptions { shards, ..options_for(shards) },
            _ => self.options.clone(),
        }
    }

    fn assemble(
        &self,
        own: &SequencerOptions,
        core: Arc<ShardCore>,
        group: Group,
        repairs: Task<()>,
    ) -> RunningReplica {
        let limits = ProposerLimits {
            entry_bytes_max: self.options.entry_bytes_max,
            entries_in_flight: self.options.entries_in_flight.max(1),
            queue_commands_max: own.queue_commands_max,
            queue_bytes_max: own.queue_bytes_max,
            unsealed_bytes_max: own.unsealed_bytes_max,
        };
        let proposer = Proposer::new(limits, group.queued_command_count().clone());
        let forwarding = self.others.transport.clone().map(|transport| {
            let endpoint = LeaderEndpoint::new(core.clone(), group.clone(), proposer.clone());
            (endpoint.clone(), Forwarder::new(endpoint, transport, forward_limits(own)))
        });
        let (endpoint, forward) = forwarding.unzip();
        let SequencerOptions { merge_inputs, drop_within, keeps_sealed, .. } = self.options;
        let shard = Shard {
            core,
            proposer,
            forward,
            group: Some(group.clone()),
            journal: self.journal.clone(),
            clock: self.clock.clone(),
            merge_when: CompactionPolicy::new(merge_inputs, drop_within, self.clock.clone()),
            keeps_sealed,
            damage: Vec::new(),
        };
        RunningReplica {
            shard: Arc::new(shard),
            group,
            endpoint,
            proposers: Vec::new(),
            others: vec![repairs],
            campaigns: false,
        }
    }

    /// Registers a replica's Raft group, so that requests from peers reach it and it receives timer ticks.
    pub(super) fn register(&self, replica: &RunningReplica) {
        self.others.replicas.register_group(replica.group.clone());
        self.ticker.watch(self.options.node, replica.group.clone());
    }

    /// Starts a replica's proposer, in a cluster its forwarder, and the tasks that carry out the `Seal` and `Merge`
    /// commands in its log.
    pub(super) fn start_proposer_and_segment_writers(&self, replica: &mut RunningReplica) {
        let RunningReplica { shard, group, proposers, others, .. } = replica;
        let (journal, clock, pacer) = (self.journal.clone(), self.clock.clone(), self.replicas.pacer.clone());
        let proposer =
            ProposerTask::new(shard.proposer.clone(), shard.core.clone(), group.clone(), journal, clock, pacer);
        proposers.push(runtime::spawn(proposer.run()));
        proposers.extend(shard.forward.clone().map(|forward| runtime::spawn(forward.run())));
        others.push(runtime::spawn(sealing::run(shard.clone(), self.sealing.clone())));
        others.push(runtime::spawn(sealing::run_merges(shard.clone(), self.sealing.clone())));
    }

    /// Lets other nodes forward proposals to a replica whose proposer has started.
    pub(super) fn accept_forwarded_proposals(&self, replica: &RunningReplica) {
        if let Some(endpoint) = &replica.endpoint {
            self.others.replicas.set_proposal_handler(endpoint.clone());
        }
    }

    /// Starts the tasks that work while this node leads a data shard: they deliver its outbox, and propose its `Seal`
    /// and `Merge` commands.
    pub(super) fn start_leader_tasks(&self, replica: &mut RunningReplica, router: &Arc<ShardRouter>) {
        let gate = self.others.replicas.effect_gate().clone();
        replica.others.push(runtime::spawn(outbox::run_delivery(replica.shard.clone(), router.clone(), gate)));
        self.start_sealing_triggers(replica);
    }

    fn start_sealing_triggers(&self, replica: &mut RunningReplica) {
        let RunningReplica { shard, others, .. } = replica;
        let when = SealPolicy { bytes: self.options.seal_bytes, age_ms: self.options.seal_age.as_millis() as u64 };
        others.push(runtime::spawn(sealing::propose_seals(shard.clone(), when)));
        others.push(runtime::spawn(sealing::propose_merges(shard.clone(), shard.merge_when.clone())));
    }

    /// Stops a replica's proposer, lets work in flight finish, and stops its Raft group. Afterwards the replica writes
    /// nothing to the journal or to its files.
    pub(in crate::node::host) async fn stop_replica(&self, replica: RunningReplica) {
        let RunningReplica { shard, group, proposers, others, .. } = replica;
        shard.close();
        for task in proposers {
            task.done().await;
        }
        shard.core.stop();
        for task in others {
            task.done().await;
        }
        self.ticker.unwatch(shard.id());
        self.others.replicas.unregister(shard.id());
        group.stop().await;
        group.wait_for_segment_receiver().await;
        shard.core.search_files.until_lease_returned().await;
        // Beginning a pause waits for an installation of segments, or a repair of the manifest, that is under way.
        drop(CompactionPause::begin(&shard.core).await);
    }
}
