//! Takes a consistent snapshot of all shards, in the form of segment files. Exports and backups are built from it.
//!
//! ```text
//! all nodes hold effects --> read index --> Seal every shard --> release --> segments are published --> check
//!          ^------------------------------- the check fails, five attempts at most -----------------------'
//! ```
//!
//! Each shard is read from one replica: this node's if it has one ([`local`]), or else another node's ([`remote`]),
//! which pins the files for it ([`pins`]). That replica can also send them to an object store ([`upload`]).
//!
//! Invariants:
//! - The snapshot is causally consistent. Every effect (a message between shards) that a shard has emitted is either
//!   still in its outbox or applied by the target shard. Every applied effect was also emitted. The [`causality`] check
//!   guarantees this. Effect delivery is paused only to make that check likely to pass, so it is harmless if a node
//!   does not respond or is too old to support pausing.
//! - The snapshot includes everything that was acknowledged before it began, whichever replica is read.
//! - The segment files returned for a shard hold its log exactly up to one `Seal` command (a flush of the journal to a
//!   segment). The snapshot does not pause compaction or the writing of new segments.
//! - The snapshot has every live shard of one shard table, and each of them has that table. A split is therefore either
//!   absent from it or complete. It fails if a shard has no reachable leader.
//! - A node takes one snapshot at a time. Sending messages never waits for a snapshot.

mod local;
mod messages;
mod pins;
mod remote;
mod upload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{join, join_all, try_join_all};
use logstore::id::{NodeId, ShardId};
use logstore::{Manifest, SegmentSet};
use skein_model::RequestError;

use self::local::PendingSegments;
use self::messages::{AttemptId, Description, SNAPSHOT_QUERY};
use self::pins::Pins;
use self::remote::{Attempt, Lease, RemoteReplica, RemoteShard};
pub use self::upload::UploadPart;
use self::upload::{PutPart, Uploaded, Uploader, Verification};
use crate::effect_gate::{CrossShardDeliveryGate, Hold};
use crate::node::host::opening::RemoteReplicas;
use crate::node::route::ShardRouter;
use crate::node::{Sequencer, ShardHandle};
use crate::raft::transport::Transport;
use crate::shard::Shard;
use crate::store::causality::{self, ShardEffectMailboxes};
use crate::{Error, Result, ShardTable, runtime};

/// The longest wait for nodes to confirm that they have paused message delivery between shards. The pause lasts only
/// two seconds, and most of it is needed to commit each shard's `Seal` command, which marks its snapshot point.
const PAUSE_CONFIRM_TIMEOUT: Duration = Duration::from_millis(700);
const SNAPSHOT_ATTEMPTS_MAX: u32 = 5;
/// Attempts that a split has spoiled are counted apart, because shards are often split in a series.
const SPLIT_RETRIES_MAX: u32 = 60;
/// The time in which all nodes and shards normally learn that a shard has retired.
const SPLIT_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a snapshot waits for the child of a split, which is in the table before its replicas have opened.
const CHILD_OPENING_TIMEOUT: Duration = Duration::from_secs(5);

/// A consistent snapshot of all shards, whose segment files may still be being written.
pub struct ConsistentSnapshot {
    cutter: Arc<Snapshotter>,
    every_shard: bool,
    cut: Cut,
}

/// One attempt at a snapshot: the live shards of the table with this epoch.
struct Cut {
    epoch: u64,
    shards: Vec<PendingShard>,
}

/// Why a cut cannot be used.
struct Retry {
    why: String,
    is_split: bool,
}

/// The files of one shard in a snapshot. They are not deleted while this value exists. Those on another node become
/// unreadable if that node stops, or if its replica moves away.
pub struct ShardFiles {
    manifest: Manifest,
    source: FileSource,
}

enum FileSource {
    Local { set: Arc<SegmentSet>, uploader: Arc<Uploader>, verification: Verification },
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
pub(in crate::node) struct Snapshotter {
    node: NodeId,
    router: Arc<ShardRouter>,
    gate: Arc<CrossShardDeliveryGate>,
    transport: Option<Arc<dyn Transport>>,
    uploader: Arc<Uploader>,
    /// The number of attempts so far. It is locked during an attempt, so that there is one at a time.
    attempts: tokio::sync::Mutex<u64>,
}

impl Sequencer {
    /// Takes a causally consistent snapshot of all shards. Returns once every shard has committed its `Seal` command,
    /// which moves entries to segment files. Use [`ConsistentSnapshot::files`] to wait for those files. If
    /// `every_shard` is set, a shard commits a new `Seal` even if it has applied nothing since its previous one. The
    /// last entry of every shard then has the snapshot's timestamp.
    pub async fn cut(&self, every_shard: bool) -> Result<ConsistentSnapshot> {
        let cut = self.cutter.seal_live_shards(every_shard).await?;
        Ok(ConsistentSnapshot { cutter: self.cutter.clone(), every_shard, cut })
    }

    /// Installs the function that sends a part of a backup to a signed URL. Only the first call has an effect.
    #[doc(hidden)]
    pub fn upload_parts_with(&self, put: Box<PutPart>) {
        self.cutter.uploader.put.get_or_init(|| put);
    }

    /// Like [`ShardFiles::upload_segment`], for any other file of this node. `read` supplies the part's bytes.
    #[doc(hidden)]
    pub async fn upload_part(
        &self,
        part: &UploadPart,
        read: impl Future<Output = std::result::Result<Bytes, RequestError>>,
    ) -> Uploaded {
        self.cutter.uploader.upload(part, read).await
    }
}

impl ConsistentSnapshot {
    /// Waits until the snapshot's segment files are durable on all shards, and checks that they are causally consistent
    /// across shards. If they are not, takes a new snapshot.
    pub async fn files(self) -> Result<Vec<ShardFiles>> {
        let ConsistentSnapshot { cutter, every_shard, mut cut } = self;
        let (mut attempts, mut split_retries) = (1, 0);
        loop {
            let epoch = cut.epoch;
            let retry = match cut.check(&cutter.uploader).await? {
                Ok(files) => return Ok(files),
                Err(retry) => retry,
            };
            let is_split = retry.is_split || cutter.table_epoch() > epoch;
            if is_split && split_retries < SPLIT_RETRIES_MAX {
                split_retries += 1;
                runtime::sleep(SPLIT_RETRY_DELAY).await;
            } else if attempts < SNAPSHOT_ATTEMPTS_MAX {
                attempts += 1;
            } else {
                return Err(Error::NoCausalCut { attempts: attempts + split_retries, why: retry.why });
            }
            tracing::info!(why = retry.why, "the snapshot is not consistent across shards; retrying");
            cut = cutter.seal_live_shards(every_shard).await?;
        }
    }

    /// Like [`ConsistentSnapshot::files`], on a node that has every shard. The files are not deleted while the caller
    /// holds the returned sets.
    pub async fn sealed(self) -> Result<Vec<Arc<SegmentSet>>> {
        let local_set = |files: ShardFiles| match files.source {
            FileSource::Local { set, .. } => Ok(set),
            FileSource::Remote(remote) => Err(Error::NoSuchShard(remote.id())),
        };
        self.files().await?.into_iter().map(local_set).collect()
    }

    /// Whether this snapshot attempt is causally consistent across shards.
    #[cfg(test)]
    pub(crate) async fn check_causal_consistency(self) -> Result<bool> {
        Ok(self.cut.check(&self.cutter.uploader).await?.is_ok())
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
            FileSource::Local { set, .. } => local::read_segment(set, position, offset, bytes).await,
            FileSource::Remote(remote) => remote.read_segment(position, offset, bytes).await,
        }
    }

    /// Has the replica send a part of a segment's file to an object store. Returns the part's entity tag, or `None` if
    /// the call must be repeated.
    #[doc(hidden)]
    pub async fn upload_segment(&self, position: usize, part: UploadPart) -> Uploaded {
        match &self.source {
            FileSource::Local { set, uploader, verification } => {
                uploader.upload_segment(set, verification, position, &part).await
            }
            FileSource::Remote(remote) => remote.upload_segment(position, part).await,
        }
    }
}

impl Snapshotter {
    /// Also starts answering the snapshot requests of other nodes.
    pub(crate) fn start(node: NodeId, router: &Arc<ShardRouter>, others: &RemoteReplicas) -> Arc<Snapshotter> {
        let (pins, uploader) = (Arc::new(Pins::default()), Arc::new(Uploader::default()));
        let for_peers = uploader.clone();
        router.set_query_handler(SNAPSHOT_QUERY, move |shard, request| {
            pins.clone().answer(for_peers.clone(), shard, request).boxed()
        });
        let (gate, transport) = (others.replicas.effect_gate().clone(), others.transport.clone());
        Arc::new(Snapshotter {
            node,
            router: router.clone(),
            gate,
            transport,
            uploader,
            attempts: tokio::sync::Mutex::default(),
        })
    }

    fn table_epoch(&self) -> u64 {
        self.router.table().epoch()
    }

    /// Seals the shards of the current table. Starts again if that fails because one of them has retired, or may
    /// still be opening.
    async fn seal_live_shards(&self, every_shard: bool) -> Result<Cut> {
        let mut began = runtime::Instant::runtime_now();
        loop {
            let table = self.router.table().clone();
            let error = match self.seal_all(&table, every_shard).await {
                Ok(shards) => return Ok(Cut { epoch: table.epoch(), shards }),
                Err(error) => error,
            };
            runtime::sleep(SPLIT_RETRY_DELAY).await;
            let now = runtime::Instant::runtime_now();
            let is_child = matches!(error, Error::Unreachable { shard, .. } | Error::NoSuchShard(shard) if table.parent(shard).is_some());
            if self.table_epoch() > table.epoch() {
                began = now;
            } else if !is_child || now - began > CHILD_OPENING_TIMEOUT {
                return Err(error);
            }
        }
    }

    /// Makes one attempt to take a snapshot, by committing a `Seal` command on each shard. That command moves the
    /// shard's log entries to a segment file.
    async fn seal_all(&self, table: &ShardTable, every_shard: bool) -> Result<Vec<PendingShard>> {
        let mut attempts = self.attempts.lock().await;
        *attempts += 1;
        let attempt = Attempt::new(AttemptId { node: self.node, number: *attempts });
        // Let lagging replicas catch up before message delivery between shards is paused for the snapshot. The pause is
        // short, and catching up during it could use all of that time.
        let handles = table
            .live()
            .map(|shard| self.router.handle(shard).ok_or(Error::NoSuchShard(shard)))
            .collect::<Result<Vec<_>>>()?;
        let replicas = try_join_all(handles.into_iter().map(|shard| choose_replica(&attempt, shard))).await?;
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
    async fn written(self, uploader: &Arc<Uploader>) -> Result<OrRetry<(ShardFiles, ShardEffectMailboxes)>> {
        match self {
            PendingShard::Local(shard, segments) => {
                let Some(set) = segments.await else { return Ok(Err(abandoned(shard))) };
                let mailboxes = local::read_mailboxes(set.clone()).await?;
                let manifest = set.manifest().clone();
                let source =
                    FileSource::Local { set, uploader: uploader.clone(), verification: Verification::default() };
                Ok(Ok((ShardFiles { manifest, source }, mailboxes)))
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

impl Cut {
    /// Checks whether this attempt is consistent across shards, and returns its files if so.
    async fn check(self, uploader: &Arc<Uploader>) -> Result<std::result::Result<Vec<ShardFiles>, Retry>> {
        let (mut all_files, mut all_mailboxes) = (Vec::with_capacity(self.shards.len()), BTreeMap::new());
        for pending in self.shards {
            let (files, mailboxes) = match pending.written(uploader).await? {
                Ok(written) => written,
                Err(why) => return Ok(Err(Retry { why, is_split: false })),
            };
            let shard = files.manifest.shard();
            if mailboxes.table_epoch() != self.epoch {
                let why = format!("a split is in progress, and shard {shard} has another shard table than this node");
                return Ok(Err(Retry { why, is_split: true }));
            }
            all_mailboxes.insert(shard, mailboxes);
            all_files.push(files);
        }
        let mismatches = runtime::blocking(move || causality::find_mismatches(&all_mailboxes)).await;
        let mismatches = mismatches.map_err(|source| Error::Thread { what: "snapshot", source })?;
        Ok(mismatches
            .first()
            .map_or(Ok(all_files), |mismatch| Err(Retry { why: mismatch.to_string(), is_split: false })))
    }
}
