//! Opens the shards of a cluster node, which may be a founder or may have joined later.
//!
//! Invariants:
//!
//! - If its peers refuse a node, the node fails to start and its data is unchanged.
//! - A node that rejoins after losing its replicas is admitted with a new generation number, above 0. Replicas of that
//!   generation are first created by the process that was admitted. A later start may only finish creating them, so a
//!   node whose journal was wiped never recreates a replica under its old id.
//! - In a cluster with a replica count, only the meta shard's replica has the node's generation. Every other replica has
//!   an id of its own, from the cluster map.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use logstore::Journal;
use logstore::id::{HistoryId, NodeId, ReplicaId, ShardId};
use tokio::net::TcpListener;

use super::bucket_table::ShardLayout;
use super::membership::{MemberIdentity, Membership};
use super::opening::{OptionsForCount, RemoteReplicas, ShardOpener, StartupGuard};
use super::peers::PeerConnections;
use super::startup::StartupStage;
use crate::cluster::{ClusterMap, FoundingPlacement, REBUILD_AFTER};
use crate::node::host::stored_map::StoredMetaState;
use crate::node::{Sequencer, SequencerOptions, Startup};
use crate::raft::replica_id::{create_replica, stored_replica_id};
use crate::raft::transport::Transport;
use crate::rpc::{
    ClusterIdentity, NodeIdAllocator, NodeLevel, PeerDirectory, Peering, Replicas, RequestHandler, RpcClient, RpcServer,
};
use crate::{Clock, Error, MOVE_BYTES_PER_SECOND, PeerList, Result, ShardTable, StorePeers, runtime};

/// In a cluster with a replica count, how long the startup waits for the node's replicas. A replica that takes longer
/// opens while the node serves, so that one shard without a quorum does not keep the node from serving the others.
const REPLICA_WAIT_MAX: Duration = Duration::from_secs(10);

/// What a cluster node needs, besides its [`Peering`], to take part in membership changes.
#[non_exhaustive]
pub struct MemberOptions {
    /// The format level of the node's data directory.
    pub level: NodeLevel,
    /// The peer list that `store_peers` last stored, or that came with the node's admission. With `None`, the node
    /// starts from the list in its [`Peering`].
    pub peers: Option<PeerList>,
    /// A callback that durably stores each newer version of the peer list.
    pub store_peers: Box<StorePeers>,
    /// The generation number that the cluster assigned to the node's replicas when the node joined. It is part of the
    /// replica id, and distinguishes them from the node's earlier replicas. Set it only in the process that performed
    /// that join.
    pub joined: Option<u32>,
    /// The node's new address, if it differs from the address that its peers know.
    pub new_address: Option<String>,
    /// Further addresses at which to announce `new_address`, in case the peers have moved too.
    #[doc(hidden)]
    pub seeds: Vec<String>,
    /// A fingerprint of the keys that sign tokens. A joining node must present the same fingerprint.
    pub common: String,
    /// Rate limit for sending segments to replicas that catch up, in bytes per second.
    pub move_bytes_per_second: u64,
    /// Receives reports of the node's startup progress.
    pub startup: Startup,
    /// The node's zone. Empty if it has none.
    pub zone: String,
    /// The placement with which the cluster was founded. Set it on every founder of a cluster with a replica count, at
    /// every start.
    pub founding: Option<FoundingPlacement>,
    /// How long a node may be down before its replicas are rebuilt on other nodes, in a cluster with a replica count.
    pub rebuild_after: Duration,
    /// The cluster's shards when this node founded or joined it. `None` stands for [`SequencerOptions::shards`] unsplit
    /// ones.
    #[doc(hidden)]
    pub table: Option<ShardTable>,
    /// Sizes the queues of the children of a split. With `None`, each is as large as its parent's.
    #[doc(hidden)]
    pub options_for_count: Option<Box<OptionsForCount>>,
}

impl MemberOptions {
    /// Creates the options for one of a cluster's initial nodes, which does not persist its peer list.
    pub fn new(level: NodeLevel) -> MemberOptions {
        MemberOptions {
            level,
            peers: None,
            store_peers: Box::new(|_| Ok(())),
            joined: None,
            new_address: None,
            seeds: Vec::new(),
            common: String::new(),
            move_bytes_per_second: MOVE_BYTES_PER_SECOND,
            startup: Startup::default(),
            zone: String::new(),
            founding: None,
            rebuild_after: REBUILD_AFTER,
            table: None,
            options_for_count: None,
        }
    }
}

impl Sequencer {
    /// Opens the shards of a cluster node. Returns once this node has everything that the cluster had committed, so a
    /// node that has just joined copies all shards first. In a cluster with a replica count, it returns once the node
    /// has the cluster map, and has waited a few seconds at most for its replicas. Peers connect to `listener`.
    ///
    /// Fails with [`Error::Removed`] if the node has been removed. After [`Error::NoReplicas`] or
    /// [`Error::ReplicaLost`], the node must join again with an empty journal.
    // The future is boxed so that its body is not compiled again in every crate that awaits it (see `ShardOpener::open`).
    #[inline(never)]
    pub fn open_member(
        options: SequencerOptions,
        peering: Peering,
        listener: TcpListener,
        journal: Journal,
        clock: Arc<dyn Clock>,
        member: MemberOptions,
    ) -> BoxFuture<'static, Result<Arc<Sequencer>>> {
        Box::pin(connect_and_open(options, peering, listener, journal, clock, member))
    }
}

async fn connect_and_open(
    options: SequencerOptions,
    peering: Peering,
    listener: TcpListener,
    journal: Journal,
    clock: Arc<dyn Clock>,
    member: MemberOptions,
) -> Result<Arc<Sequencer>> {
    let MemberOptions {
        level,
        peers,
        store_peers,
        joined,
        new_address,
        seeds,
        common,
        move_bytes_per_second,
        startup,
        zone,
        founding,
        rebuild_after,
        table,
        options_for_count,
    } = member;
    peering.tls.as_ref().map_or(Ok(()), |tls| tls.check_own(peering.node))?;
    let (cluster, founders) = (peering.cluster, peering.nodes.iter().map(|founder| founder.node).collect());
    let stored = peers.unwrap_or_else(|| PeerList::new(0, peering.nodes.clone(), Vec::new()));
    let replica = local_replica_id(&journal, peering.node, joined, &stored);
    let peers = PeerDirectory::new(stored, store_peers);
    let us = Arc::new(ClusterIdentity::for_member(peering, level.clone(), peers.clone(), new_address.clone()));
    startup.set_peers(&us.nodes(), options.node);
    let (replicas, questions) = (Replicas::with_journal(journal.clone()), RequestHandler::default());
    let tonic = Arc::new(RpcClient::new(&us)?);
    tonic.set_move_bytes_per_second(move_bytes_per_second);
    let transport: Arc<dyn Transport> = tonic.clone();
    let others = RemoteReplicas { voters: founders, transport: Some(transport), replicas: replicas.clone() };
    let places = NodeIdAllocator::for_complete_cluster(us.peering(), options.shards).with_placement(founding.clone());
    // Start the RPC server before the replicas. Nodes that start together send each other `Hello`, so each must be able
    // to respond before it has replicas.
    let answering = RpcServer::start(listener, us.clone(), replicas, questions.clone(), places, clock.clone());
    tonic.check_accepted_by_peers().await?;
    tonic.check_tls_after_move(&seeds).await?;
    runtime::spawn(crate::rpc::seeds::announce_at_seeds(us.clone(), seeds));
    tonic.start_peer_status_exchange(others.replicas.clone());
    let identity =
        MemberIdentity { cluster, replica: replica?, level, peers, new_address, common, zone, founding, rebuild_after };
    let mut opener =
        ShardOpener::begin(options, None, others, journal, clock)?.reporting_to(&startup).with_initial_table(table);
    opener.options_for_count = options_for_count;
    let membership = Membership::new(identity, &opener);
    let admits = Arc::downgrade(&membership);
    questions
        .set_join_handler(Box::new(move |call| Box::pin(Membership::admit_node_unless_stopped(admits.clone(), call))));
    let sequencer = Arc::new(open_replicas(opener, membership).await?);
    {
        let mut running = sequencer.running.lock();
        running.answering = Some(answering);
        running.nodes = Some(Arc::new(PeerConnections { us, tonic, questions }));
    }
    Ok(sequencer)
}

/// Returns the id of this node's replica of the meta shard. `stored` is the list of peers that the node had saved
/// before it started.
pub(crate) fn local_replica_id(
    journal: &Journal,
    node: NodeId,
    joined: Option<u32>,
    stored: &PeerList,
) -> Result<ReplicaId> {
    // Until a node has a replica of the meta shard, all its replicas have the same id.
    let mut shards = [ShardId::META].into_iter().chain(journal.shards());
    let in_journal = shards.find_map(|shard| stored_replica_id(journal, shard, node));
    let is_founder = stored.version == 0;
    let assigned = joined.or(is_founder.then_some(0)).map(|generation| ReplicaId::new(node, generation));
    in_journal.or(assigned).ok_or(Error::NoReplicas { node })
}

/// Opens the data shards, and starts the tasks that follow and change the cluster's membership.
pub(crate) async fn open_replicas(opener: ShardOpener, membership: Arc<Membership>) -> Result<Sequencer> {
    let replica = membership.replica();
    let is_new = create_replica(&opener.journal, ShardId::META, replica).await?;
    let opener = Arc::new(opener.founding(membership.founding()));
    let _guard = StartupGuard(opener.clone());
    let stored = membership.load_stored_map().await;
    let tasks = membership.start(opener.clone(), is_new);
    let startup = MemberStartup { opener: &opener, membership: &membership, stored, is_new };
    let opened = tokio::select! {
        biased;
        () = membership.until_removed() => Err(Error::Removed { node: replica.node() }),
        opened = startup.open_data_shards() => opened,
    };
    match opened.and_then(|(layout, history)| opener.assemble_sequencer(&layout, history)) {
        Ok(mut sequencer) => {
            membership.mark_started(sequencer.history);
            sequencer.membership = Some(membership.clone());
            sequencer.running.get_mut().membership = Some(tasks);
            Ok(sequencer)
        }
        Err(error) => {
            tasks.stop().await;
            opener.close_all_replicas().await;
            Err(error)
        }
    }
}

/// The startup of a cluster node.
struct MemberStartup<'a> {
    opener: &'a Arc<ShardOpener>,
    membership: &'a Membership,
    /// What the node's replica of the meta shard held when the node stopped.
    stored: StoredMetaState,
    /// Whether this process has just joined the cluster.
    is_new: bool,
}

impl MemberStartup<'_> {
    /// Opens the replicas that this node should hold. Returns the shard layout and the history id.
    async fn open_data_shards(&self) -> Result<(ShardLayout, HistoryId)> {
        if self.may_hold_every_shard().await? {
            // The cluster may have been given a replica count while this node was down. Some of the node's replicas would
            // then wait in vain for their leaders.
            tokio::select! {
                biased;
                _ = self.membership.wait_for_cluster_map(|map| map.replica_count().is_some()) => {}
                opened = self.open_every_shard() => return opened,
            }
        }
        self.open_assigned_shards().await
    }

    /// Whether the cluster has no replica count, as far as this node knows. A node that has joined, and has no data shard
    /// yet, waits for the cluster map to tell it.
    async fn may_hold_every_shard(&self) -> Result<bool> {
        let has_deleted = !self.opener.journal.deleted_shards().is_empty();
        if has_deleted || self.membership.founding().is_some() || self.membership.placed_map().is_some() {
            return Ok(false);
        }
        let (replica, stored) = (self.membership.replica(), self.opener.replicas.stored());
        let is_own = |shard: &ShardId| stored_replica_id(&self.opener.journal, *shard, replica.node()) == Some(replica);
        if !stored.iter().all(is_own) {
            return Ok(false);
        }
        if replica.generation() == 0 || !stored.is_empty() {
            return Ok(true);
        }
        Ok(self.wait_for_map().await?.replica_count().is_none())
    }

    async fn open_every_shard(&self) -> Result<(ShardLayout, HistoryId)> {
        let (opener, replica) = (self.opener, self.membership.replica());
        // On a node that has joined, store the replica id for every shard before any of the replicas starts.
        let create = |shard| create_replica(&opener.journal, shard, replica);
        let created = try_join_all(opener.initial_table.live().map(create)).await?;
        opener.open_every_shard(replica, self.is_new && created.into_iter().all(|is_created| is_created)).await
    }

    async fn open_assigned_shards(&self) -> Result<(ShardLayout, HistoryId)> {
        let MemberStartup { opener, membership, .. } = *self;
        opener.replicas.admit_peers();
        let is_founder = membership.founding().is_some() && membership.replica().generation() == 0;
        if is_founder && membership.placed_map().is_none() {
            membership.open_founding_replicas(opener);
        }
        self.wait_for_map().await?;
        let map = membership.wait_for_cluster_map(|map| map.replica_count().is_some()).await;
        membership.begin_following_placement(opener, &map);
        let are_open = || (!opener.replicas.is_any_opening()).then_some(());
        runtime::within(REPLICA_WAIT_MAX, opener.replicas.until(are_open)).await;
        let history = membership.history_in_meta_shard().or(self.stored.history).unwrap_or(opener.options.history);
        Ok((ShardLayout::with_table(history, map.shard_table()), history))
    }

    async fn wait_for_map(&self) -> Result<Arc<ClusterMap>> {
        self.opener.startup.set_stage(ShardId::META, StartupStage::AwaitingMap);
        let map = self.membership.wait_for_map_with_own_record().await;
        self.opener.startup.mark_recovered(ShardId::META);
        map
    }
}
