//! Takes a consistent snapshot of all shards, in the form of segment files. Exports and backups are built from it.
//!
//! ```text
//! all nodes hold effects --> read index --> Seal every shard --> release --> segments are published --> check
//!          ^------------------------------- the check fails, five attempts at most -----------------------'
//! ```
//!
//! Each shard is read from one replica: this node's if it has one ([`local`]), or else another node's ([`remote`]),
//! which pins the files for it ([`pins`]).
//!
//! Invariants:
//! - The snapshot is causally consistent. Every effect (a message between shards) that a shard has emitted is either
//!   still in its outbox or applied by the target shard. Every applied effect was also emitted. The [`causality`] check
//!   guarantees this. Effect delivery is paused only to make that check likely to pass, so it is harmless if a node
//!   does not respond or is too old to support pausing.
//! - The snapshot includes everything that was acknowledged before it began, whichever replica is read.
//! - The segment files returned for a shard hold its log exactly up to one `Seal` command (a flush of the journal to a
//!   segment). The snapshot does not pause compaction or the writing of new segments.
//! - The snapshot has every shard. It fails if a shard has no reachable leader.
//! - A node takes one snapshot at a time. Sending messages never waits for a snapshot.

mod local;
mod messages;
mod pins;
mod remote;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{join, join_all, try_join_all};
use logstore::id::{NodeId, ShardId};
use logstore::{Manifest, SegmentSet};

use self::local::PendingSegments;
use self::messages::{AttemptId, Description, SNAPSHOT_QUERY};
use self::pins::Pins;
use self::remote::{Attempt, Lease, RemoteReplica, RemoteShard};
use crate::effect_gate::{CrossShardDeliveryGate, Hold};
use crate::raft::transport::Transport;
use crate::shard::host::opening::RemoteReplicas;
use crate::shard::route::ShardRouter;
use crate::shard::{Sequencer, Shard, ShardHandle};
use crate::store::causality::{self, ShardEffectMailboxes};
use crate::{Error, Result, runtime};

/// The longest wait for nodes to confirm that they have paused message delivery between shards. The pause lasts only
/// two seconds, and most of it is needed to commit each shard's `Seal` command, which marks its snapshot point.
const PAUSE_CONFIRM_TIMEOUT: Duration = Duration::from_millis(700);
const SNAPSHOT_ATTEMPTS_MAX: u32 = 5;

/// A consistent snapshot of all shards, whose segment files may still be being written.
pub struct ConsistentSnapshot {
    cutter: Arc<Snapshotter>,
    every_shard: bool,
    shards: Vec<PendingShard>,
}

/// The files of one shard in a snapshot. They are not deleted while this value exists. Those on another node become
/// unreadable if that node stops, or if its replica moves away.
pub struct ShardFiles {
    manifest: Manifest,
    source: FileSource,
}

enum FileSource {
    Local(Arc<SegmentSet>),
    Remote(RemoteShard),
}

/// The replica from which a shard will be read.
enum ChosenReplica {
    Local(Arc<Shard>),
    Remote(RemoteReplica),
}

/// The outcome of a part of an attempt: a value, or the reason why another attempt is needed.
type OrRetry<T> = std::result::Result<T, String>;

/// A shard that has been sealed for a snapshot.
enum PendingShard {
    Local(ShardId, PendingSegments),
    Remote(RemoteShard),
    /// The chosen node failed, or its replica moved away. The next attempt chooses again.
    Failed(Error),
}

/// Takes the consistent snapshots of one node.
pub(in crate::shard) struct Snapshotter {
    node: NodeId,
    router: Arc<ShardRouter>,
    gate: Arc<CrossShardDeliveryGate>,
    transport: Option<Arc<dyn Transport>>,
    /// The number of attempts so far. It is locked during an attempt, so that there is one at a time.
    attempts: tokio::sync::Mutex<u64>,
}

impl Sequencer {
    /// Takes a causally consistent snapshot of all shards. Returns once every shard has committed its `Seal` command,
    /// which moves entries to segment files. Use [`ConsistentSnapshot::files`] to wait for those files. If
    /// `every_shard` is set, a shard commits a new `Seal` even if it has applied nothing since its previous one. The
    /// last entry of every shard then has the snapshot's timestamp.
    pub async fn cut(&self, every_shard: bool) -> Result<ConsistentSnapshot> {
        let shards = self.cutter.seal_all(every_shard).await?;
        Ok(ConsistentSnapshot { cutter: self.cutter.clone(), every_shard, shards })
    }
}

impl ConsistentSnapshot {
    /// Waits until the snapshot's segment files are durable on all shards, and checks that they are causally consistent
    /// across shards. If they are not, takes a new snapshot.
    pub async fn files(self) -> Result<Vec<ShardFiles>> {
        let ConsistentSnapshot { cutter, every_shard, mut shards } = self;
        let mut attempts = 1;
        loop {
            let why = match check_snapshot_consistency(shards).await? {
                Ok(files) => return Ok(files),
                Err(why) => why,
            };
            if attempts == SNAPSHOT_ATTEMPTS_MAX {
                return Err(Error::NoCausalCut { attempts, why });
            }
            tracing::info!(attempts, why, "the snapshot is not consistent across shards; retrying");
            attempts += 1;
            shards = cutter.seal_all(every_shard).await?;
        }
    }

    /// Like [`ConsistentSnapshot::files`], on a node that has every shard. The files are not deleted while the caller
    /// holds the returned sets.
    pub async fn sealed(self) -> Result<Vec<Arc<SegmentSet>>> {
        let local_set = |files: ShardFiles| match files.source {
            FileSource::Local(set) => Ok(set),
            FileSource::Remote(remote) => Err(Error::NoSuchShard(remote.id())),
        };
        self.files().await?.into_iter().map(local_set).collect()
    }

    /// Whether this snapshot attempt is causally consistent across shards.
    #[cfg(test)]
    pub(crate) async fn check_causal_consistency(self) -> Result<bool> {
        Ok(check_snapshot_consistency(self.shards).await?.is_ok())
    }
}

impl ShardFiles {
    /// The list of the shard's segments.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Reads up to `bytes` bytes at `offset` from the file of the segment at `position` in the manifest. The result is
    /// empty only at the end of the file.
    pub async fn read_segment(&self, position: usize, offset: u64, bytes: usize) -> Result<Bytes> {
        match &self.source {
            FileSource::Local(set) => local::read_segment(set, position, offset, bytes).await,
            FileSource::Remote(remote) => remote.read_segment(position, offset, bytes).await,
        }
    }
}

impl Snapshotter {
    /// Also starts answering the snapshot requests of other nodes.
    pub(crate) fn start(node: NodeId, router: &Arc<ShardRouter>, others: &RemoteReplicas) -> Arc<Snapshotter> {
        let pins = Arc::new(Pins::default());
        router.set_query_handler(SNAPSHOT_QUERY, move |shard, request| pins.clone().answer(shard, request).boxed());
        let (gate, transport) = (others.replicas.effect_gate().clone(), others.transport.clone());
        Arc::new(Snapshotter { node, router: router.clone(), gate, transport, attempts: tokio::sync::Mutex::default() })
    }

    /// Makes one attempt to take a snapshot, by committing a `Seal` command on each shard. That command moves the
    /// shard's log entries to a segment file.
    async fn seal_all(&self, every_shard: bool) -> Result<Vec<PendingShard>> {
        let mut attempts = self.attempts.lock().await;
        *attempts += 1;
        let attempt = Attempt::new(AttemptId { node: self.node, number: *attempts });
        // Let lagging replicas catch up before message delivery between shards is paused for the snapshot. The pause is
        // short, and catching up during it could use all of that time.
        let replicas = try_join_all(self.router.handles().iter().map(|shard| choose_replica(&attempt, shard))).await?;
        let lease = Lease::start(replicas.iter().filter_map(ChosenReplica::remote).collect());
        self.broadcast_effect_pause(Hold::Begin(self.node)).await;
        let sealed = try_join_all(replicas.into_iter().map(|replica| replica.seal(every_shard, lease.clone()))).await;
        self.broadcast_effect_pause(Hold::End(self.node)).await;
        sealed
    }

    async fn broadcast_effect_pause(&self, hold: Hold) {
        let ask_all = |transport: &Arc<dyn Transport>| {
            transport.other_nodes().into_iter().map(|peer| transport.pause_or_resume_effects(peer, hold)).collect()
        };
        let peers = join_all(self.transport.as_ref().map_or_else(Vec::new, ask_all));
        runtime::within(PAUSE_CONFIRM_TIMEOUT, join(self.gate.apply(hold), peers)).await;
    }
}

/// Chooses the replica from which a shard is read, and waits until it has caught up with its leader.
async fn choose_replica(attempt: &Arc<Attempt>, handle: &Arc<ShardHandle>) -> Result<ChosenReplica> {
    let Some(shard) = handle.local() else { return attempt.choose_replica(handle).await.map(ChosenReplica::Remote) };
    shard.read_barrier().await?;
    Ok(ChosenReplica::Local(shard))
}

impl ChosenReplica {
    fn remote(&self) -> Option<RemoteReplica> {
        match self {
            ChosenReplica::Local(_) => None,
            ChosenReplica::Remote(replica) => Some(replica.clone()),
        }
    }

    async fn seal(self, in_any_case: bool, lease: Lease) -> Result<PendingShard> {
        Ok(match self {
            ChosenReplica::Local(shard) => PendingShard::Local(shard.id(), local::seal(&shard, in_any_case).await?),
            ChosenReplica::Remote(replica) => {
                replica.seal(in_any_case, lease).await.map_or_else(PendingShard::Failed, PendingShard::Remote)
            }
        })
    }
}

impl PendingShard {
    /// Waits until the shard's segments are durable.
    async fn written(self) -> Result<OrRetry<(ShardFiles, ShardEffectMailboxes)>> {
        match self {
            PendingShard::Local(shard, segments) => {
                let Some(set) = segments.await else { return Ok(Err(abandoned(shard))) };
                let mailboxes = local::read_mailboxes(set.clone()).await?;
                Ok(Ok((ShardFiles { manifest: set.manifest().clone(), source: FileSource::Local(set) }, mailboxes)))
            }
            PendingShard::Remote(remote) => Ok(written_on_other_node(remote).await),
            PendingShard::Failed(error) => Ok(Err(error.to_string())),
        }
    }
}

async fn written_on_other_node(remote: RemoteShard) -> OrRetry<(ShardFiles, ShardEffectMailboxes)> {
    loop {
        match remote.describe().await.map_err(|error| error.to_string())? {
            Description::BeingWritten => {}
            Description::Abandoned => return Err(abandoned(remote.id())),
            Description::Written(manifest, mailboxes) => {
                return Ok((ShardFiles { manifest: *manifest, source: FileSource::Remote(remote) }, mailboxes));
            }
        }
    }
}

fn abandoned(shard: ShardId) -> String {
    format!("shard {shard} stopped, or its state was replaced by segments copied from its leader")
}

/// Checks whether one attempt at a snapshot is consistent across shards, and returns its files if so.
async fn check_snapshot_consistency(shards: Vec<PendingShard>) -> Result<OrRetry<Vec<ShardFiles>>> {
    let (mut all_files, mut all_mailboxes) = (Vec::with_capacity(shards.len()), BTreeMap::new());
    for pending in shards {
        let (files, mailboxes) = match pending.written().await? {
            Ok(written) => written,
            Err(why) => return Ok(Err(why)),
        };
        all_mailboxes.insert(files.manifest.shard(), mailboxes);
        all_files.push(files);
    }
    let mismatches = local::run_blocking(move || causality::find_mismatches(&all_mailboxes)).await?;
    Ok(mismatches.first().map_or(Ok(all_files), |mismatch| Err(mismatch.to_string())))
}
