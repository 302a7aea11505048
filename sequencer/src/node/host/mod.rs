//! The `Sequencer`: this node's replicas, and its handles to all shards.
//!
//! Invariants: where every node holds every shard, `open` returns once every shard has a leader and everything ever
//! committed has been applied here. Bucket ownership is set when the cluster is founded. Only a split changes
//! it, and no configuration does.

pub(crate) mod bucket_table;
pub(crate) mod member;
pub(crate) mod membership;
mod metadata;
pub(crate) mod opening;
mod peers;
mod place_index;
mod recovery_mode;
pub(crate) mod replicas;
pub(super) mod snapshot;
pub(super) mod startup;
pub(super) mod stored_map;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture, join, join_all};
use logstore::id::{Bucket, ConversationId, HistoryId, MediaId, NodeId, ShardId};
use logstore::{Journal, JournalDamage};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::node::host::bucket_table::ShardLayout;
use crate::node::host::member::MemberOptions;
use crate::node::host::membership::{Membership, MembershipTasks};
use crate::node::host::opening::{RemoteReplicas, ShardOpener};
use crate::node::host::peers::PeerConnections;
use crate::node::host::snapshot::Snapshotter;
use crate::node::memory::MemoryBudgetState;
use crate::node::route::{ForwardLimits, RouterOptions, ShardRouter};
use crate::node::{SequencerOptions, Startup};
use crate::raft::clock::ClusterClock;
use crate::raft::group::Group;
use crate::rpc::{NodeLevel, Peering, Replicas, RpcServer};
use crate::runtime::{self, Task};
use crate::shard::Shard;
use crate::{Clock, Result, SystemClock};

/// How long a stopping node waits for its leadership transfers. If they do not finish, its peers hold elections after
/// it is gone, which takes about this long too.
const SHUTDOWN_TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// All shards of this node.
pub struct Sequencer {
    pub(super) router: Arc<ShardRouter>,
    /// The replicas that [`Sequencer::shards`] returns. It is filled on first use, because it keeps them in memory even
    /// after they have closed.
    pub(super) pinned_replicas: OnceLock<Vec<Arc<Shard>>>,
    pub(super) history: HistoryId,
    pub(super) clock: Arc<ClusterClock>,
    pub(super) running: Mutex<RunningTasks>,
    pub(super) cutter: Arc<Snapshotter>,
    /// In read-only recovery mode, descriptions of the corruption that was found in the journal.
    pub(super) damage: Option<Vec<String>>,
    /// The cluster map and the tasks that follow it. `None` unless this node runs in a cluster.
    pub(crate) membership: Option<Arc<Membership>>,
}

/// The tasks and services that stop with the sequencer.
#[derive(Default)]
pub(super) struct RunningTasks {
    /// The shard opener, which also owns the task that ticks the Raft groups and the task that polls the peers' clocks.
    pub(super) opener: Option<Arc<ShardOpener>>,
    pub(super) membership: Option<MembershipTasks>,
    /// The tasks that serve all replicas. They end when the node stops.
    pub(super) others: Vec<Task<()>>,
    /// The registry through which other nodes reach the local replicas.
    pub(super) replicas: Replicas,
    pub(super) answering: Option<RpcServer>,
    /// The peers, if this node is in a cluster.
    pub(super) nodes: Option<Arc<PeerConnections>>,
    pub(super) memory: MemoryBudgetState,
    /// The node's maintenance tasks, such as repairs and scrubs. `None` in read-only recovery mode.
    pub(super) maintenance: Option<Arc<super::maintenance::Maintenance>>,
}

impl Sequencer {
    /// Opens the shards found in the journal, or creates `options.shards` new ones. Replays the entries that are not in
    /// segment files, elects leaders, and starts the tasks that propose commands, deliver outboxes and write segments.
    /// Segment files are stored on the journal's disk.
    pub async fn open(options: SequencerOptions, journal: Journal, clock: Arc<dyn Clock>) -> Result<Arc<Sequencer>> {
        Sequencer::open_restored(options, None, journal, clock).await
    }

    /// Like `open`, but for shards that may have been restored from a backup. A history id identifies one timeline of
    /// the data, and `from` is the backup's. Each shard that still has the id `from` first switches to the history id
    /// in `options`. It also increments its incarnation number, which is the epoch of its messages to other shards.
    pub async fn open_restored(
        options: SequencerOptions,
        from: Option<HistoryId>,
        journal: Journal,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Sequencer>> {
        Sequencer::open_restored_reporting(options, from, journal, clock, &Startup::default()).await
    }

    /// Like [`Sequencer::open_restored`], but also reports its progress to `startup`.
    pub async fn open_restored_reporting(
        options: SequencerOptions,
        from: Option<HistoryId>,
        journal: Journal,
        clock: Arc<dyn Clock>,
        startup: &Startup,
    ) -> Result<Arc<Sequencer>> {
        let opener = ShardOpener::begin(options, from, RemoteReplicas::standalone(), journal, clock)?;
        Arc::new(opener.reporting_to(startup)).open().await.map(Arc::new)
    }

    /// Opens the shards of a cluster node. Every shard has a replica on every node. Returns once a majority of nodes is
    /// up and this one has everything they had committed. Peers connect to `listener`.
    pub async fn open_among(
        options: SequencerOptions,
        peering: Peering,
        listener: TcpListener,
        journal: Journal,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Sequencer>> {
        let level = NodeLevel::in_memory();
        Sequencer::open_among_reporting(options, peering, level, listener, journal, clock, &Startup::default()).await
    }

    /// Like [`Sequencer::open_among`], for a node that persists its format `level`. Reports startup progress to
    /// `startup`.
    pub fn open_among_reporting(
        options: SequencerOptions,
        peering: Peering,
        level: NodeLevel,
        listener: TcpListener,
        journal: Journal,
        clock: Arc<dyn Clock>,
        startup: &Startup,
    ) -> BoxFuture<'static, Result<Arc<Sequencer>>> {
        let member = MemberOptions { startup: startup.clone(), ..MemberOptions::new(level) };
        Sequencer::open_member(options, peering, listener, journal, clock, member)
    }

    /// Opens the shards of a cluster node, using the given transport to reach its peers.
    #[cfg(test)]
    pub(crate) async fn open_with(
        options: SequencerOptions,
        others: RemoteReplicas,
        journal: Journal,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Sequencer>> {
        Arc::new(ShardOpener::begin(options, None, others, journal, clock)?).open().await.map(Arc::new)
    }

    /// Opens the intact part of the shards in read-only recovery mode: Raft does not run, nothing is written, and every
    /// proposal is refused.
    pub async fn open_around_damage(
        options: SequencerOptions,
        journal: Journal,
        damage: JournalDamage,
    ) -> Result<Arc<Sequencer>> {
        recovery_mode::open(options, journal, damage).await.map(Arc::new)
    }

    /// Builds a sequencer in read-only recovery mode.
    pub(super) fn in_recovery_mode(
        node: NodeId,
        shards: Vec<Arc<Shard>>,
        layout: &ShardLayout,
        damage: Vec<String>,
    ) -> Result<Sequencer> {
        let running = Mutex::new(RunningTasks::default());
        let clock = ClusterClock::new(Arc::new(SystemClock));
        let limits = ForwardLimits { commands_max: 0, bytes_max: 0 };
        let options = RouterOptions { node, transport: None, clock: clock.clone(), limits };
        let router = ShardRouter::new(options, layout.table(), &shards);
        let cutter = Snapshotter::start(node, &router, &RemoteReplicas::standalone());
        let (pinned_replicas, history, damage) = (OnceLock::new(), layout.history(), Some(damage));
        Ok(Sequencer { router, pinned_replicas, history, clock, running, cutter, damage, membership: None })
    }

    /// Whether the node is in read-only recovery mode.
    pub fn is_read_only(&self) -> bool {
        self.damage.is_some()
    }

    /// Descriptions of the unreadable parts of the journal, in read-only recovery mode. Each shard reports its own
    /// problems.
    pub fn damage(&self) -> &[String] {
        self.damage.as_deref().unwrap_or_default()
    }

    /// The replicas that served on this node when this method was first called, in order of shard id.
    ///
    /// This method and the next four suit only a node that has a replica of every shard, while no shard is split.
    /// [`Sequencer::handles`] works on any node.
    pub fn shards(&self) -> &[Arc<Shard>] {
        self.pinned_replicas.get_or_init(|| self.local_replicas())
    }

    /// The local replica of the shard that stores a conversation. Panics if there is none; see [`Sequencer::handle_of`].
    pub fn shard_of(&self, conversation: ConversationId) -> &Arc<Shard> {
        self.expect_replica(self.handle_of(conversation).id())
    }

    /// The local replica of the shard that stores a media file's metadata. Panics if there is none; see
    /// [`Sequencer::handle_of_media`].
    pub fn shard_of_media(&self, media: MediaId) -> &Arc<Shard> {
        self.expect_replica(self.handle_of_media(media).id())
    }

    /// Like [`Sequencer::handle_ranges`], with the local replicas. Panics if a shard has none.
    pub fn ranges(&self) -> Vec<(Bucket, Arc<Shard>)> {
        let ranges = self.handle_ranges().into_iter();
        ranges.map(|(first, handle)| (first, self.expect_replica(handle.id()).clone())).collect()
    }

    /// One of [`Sequencer::shards`] by its id.
    pub fn shard(&self, id: ShardId) -> Option<&Arc<Shard>> {
        let shards = self.shards();
        shards.binary_search_by_key(&id, |shard| shard.id()).ok().map(|place| &shards[place])
    }

    fn expect_replica(&self, id: ShardId) -> &Arc<Shard> {
        self.shard(id).unwrap_or_else(|| panic!("this node has no replica of shard {id}; use the shard's handle"))
    }

    /// The cluster's history id, which identifies one timeline of its data. A restore starts a new timeline.
    pub fn history(&self) -> HistoryId {
        self.history
    }

    /// This node's clock, clamped to agree with the other nodes'. It is the time reported to clients.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
    }

    /// How many milliseconds this node's own clock is ahead of the median of all nodes' clocks; `None` if fewer than
    /// three are known.
    pub fn clock_off_ms(&self) -> Option<i64> {
        self.clock.offset_from_median_ms()
    }

    /// Limits the small log entries that this node's shards propose in a second, together. An entry that is not
    /// replicated counts a sixteenth, and a lone one never waits.
    #[doc(hidden)]
    pub fn limit_entries(&self, per_second: u32) {
        if let Some(opener) = &self.running.lock().opener {
            opener.replicas.limit_entries(per_second);
        }
    }

    /// Transfers leadership away, stops the proposers, lets in-flight work finish, and stops Raft. The caller must
    /// close the journal.
    pub async fn shutdown(&self) {
        let (opener, membership, others) = {
            let mut running = self.running.lock();
            (running.opener.clone(), running.membership.take(), std::mem::take(&mut running.others))
        };
        let shards = opener.as_ref().map_or_else(|| self.local_replicas(), |opener| opener.replicas.running());
        let groups = shards.iter().filter_map(|shard| shard.group.as_ref());
        let transfers =
            runtime::within(SHUTDOWN_TRANSFER_TIMEOUT, join_all(groups.map(Group::transfer_before_shutdown)));
        join(transfers, OptionFuture::from(membership.map(MembershipTasks::stop))).await;
        self.router.close();
        shards.iter().for_each(|shard| shard.close());
        match opener {
            Some(opener) => opener.close_all_replicas().await,
            None => shards.iter().for_each(|shard| shard.core.stop()),
        }
        if let Some(maintenance) = self.maintenance() {
            maintenance.stop().await;
        }
        for task in others {
            task.done().await;
        }
        let answering = {
            let mut running = self.running.lock();
            running.opener = None;
            running.replicas.close();
            running.answering.take()
        };
        if let Some(answering) = answering {
            answering.stop().await;
        }
    }
}
