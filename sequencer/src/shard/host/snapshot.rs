//! Takes a consistent snapshot of all shards, in the form of segment files. Exports and backups are built from it.
//!
//! ```text
//! all nodes hold effects --> read index --> Seal every shard --> release --> segments are published --> check
//!          ^------------------------------- the check fails, five attempts at most -----------------------'
//! ```
//!
//! Invariants:
//! - The snapshot is causally consistent. Every effect (a message between shards) that a shard has emitted is either
//!   still in its outbox or applied by the target shard. Every applied effect was also emitted. The [`causality`] check
//!   guarantees this. Effect delivery is paused only to make that check likely to pass, so it is harmless if a node
//!   does not respond or is too old to support pausing.
//! - The snapshot includes everything that was acknowledged before it began, whichever replica is read.
//! - The segment files returned for a shard hold its log exactly up to one `Seal` command (a flush of the journal to a
//!   segment). The snapshot does not pause compaction or the writing of new segments.
//! - A node takes one snapshot at a time. Sending messages never waits for a snapshot.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all, try_join_all};
use logstore::SegmentSet;
use logstore::id::{NodeId, ShardId};
use tokio::sync::oneshot;

use crate::effect_gate::{CrossShardDeliveryGate, Hold};
use crate::raft::transport::Transport;
use crate::shard::host::opening::RemoteReplicas;
use crate::shard::{Sequencer, Shard};
use crate::store::causality;
use crate::{Command, Error, Result, runtime};

/// Timeout for committing the `Seal` commands, which move each shard's entries to segment files. They normally commit
/// much sooner.
const SEAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait for nodes to confirm that they have paused message delivery between shards. The pause lasts only
/// two seconds, and most of it is needed to commit each shard's `Seal` command, which marks its snapshot point.
const PAUSE_CONFIRM_TIMEOUT: Duration = Duration::from_millis(700);
const SNAPSHOT_ATTEMPTS_MAX: u32 = 5;

/// A consistent snapshot of all shards, whose segment files may still be being written.
pub struct ConsistentSnapshot {
    cutter: Arc<Snapshotter>,
    every_shard: bool,
    shards: Vec<ShardSnapshot>,
}

/// The segments of one shard in a snapshot.
enum ShardSnapshot {
    /// The shard's current segments. They already hold the shard's whole state, because no log entry has been applied
    /// since they were written.
    Now(Arc<SegmentSet>),
    /// The shard has entries that are not in a segment file yet. Its segments arrive on this channel once those entries
    /// have been written.
    Soon(ShardId, oneshot::Receiver<Arc<SegmentSet>>),
}

/// Takes the consistent snapshots of one node.
pub(in crate::shard) struct Snapshotter {
    node: NodeId,
    shards: Vec<Arc<Shard>>,
    gate: Arc<CrossShardDeliveryGate>,
    transport: Option<Arc<dyn Transport>>,
    one_at_a_time: tokio::sync::Mutex<()>,
}

impl Sequencer {
    /// Takes a causally consistent snapshot of all shards. Returns once every shard has committed its `Seal` command,
    /// which moves entries to segment files. Use [`ConsistentSnapshot::sealed`] to wait for those files. If
    /// `every_shard` is set, a shard commits a new `Seal` even if it has applied nothing since its previous one. The
    /// last entry of every shard then has the snapshot's timestamp.
    pub async fn cut(&self, every_shard: bool) -> Result<ConsistentSnapshot> {
        let shards = self.cutter.seal_all(every_shard).await?;
        Ok(ConsistentSnapshot { cutter: self.cutter.clone(), every_shard, shards })
    }
}

impl ConsistentSnapshot {
    /// Waits until the snapshot's segment files are durable on all shards, and checks that they are causally consistent
    /// across shards. If they are not, takes a new snapshot. The files are not deleted while the caller holds the
    /// returned sets.
    pub async fn sealed(self) -> Result<Vec<Arc<SegmentSet>>> {
        let ConsistentSnapshot { cutter, every_shard, mut shards } = self;
        let mut attempts = 1;
        loop {
            let why = match check_snapshot_consistency(shards).await? {
                Ok(sets) => return Ok(sets),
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

    /// Whether this snapshot attempt is causally consistent across shards.
    #[cfg(test)]
    pub(crate) async fn check_causal_consistency(self) -> Result<bool> {
        Ok(check_snapshot_consistency(self.shards).await?.is_ok())
    }
}

impl Snapshotter {
    pub(crate) fn new(node: NodeId, shards: Vec<Arc<Shard>>, others: &RemoteReplicas) -> Snapshotter {
        let (gate, transport) = (others.replicas.effect_gate().clone(), others.transport.clone());
        Snapshotter { node, shards, gate, transport, one_at_a_time: tokio::sync::Mutex::default() }
    }

    /// Makes one attempt to take a snapshot, by committing a `Seal` command on each shard. That command moves the
    /// shard's log entries to a segment file.
    async fn seal_all(&self, every_shard: bool) -> Result<Vec<ShardSnapshot>> {
        let _one_at_a_time = self.one_at_a_time.lock().await;
        // Let lagging replicas catch up before message delivery between shards is paused for the snapshot. The pause is
        // short, and catching up during it could use all of that time.
        self.catch_up().await?;
        self.broadcast_effect_pause(Hold::Begin(self.node)).await;
        let sealed = async {
            self.catch_up().await?;
            try_join_all(self.shards.iter().map(|shard| snapshot_shard(shard, every_shard))).await
        };
        let sealed = sealed.await;
        self.broadcast_effect_pause(Hold::End(self.node)).await;
        sealed
    }

    /// Waits until every local replica has caught up with its leader.
    async fn catch_up(&self) -> Result<()> {
        try_join_all(self.shards.iter().map(|shard| shard.read_barrier())).await.map(drop)
    }

    async fn broadcast_effect_pause(&self, hold: Hold) {
        let ask_all = |transport: &Arc<dyn Transport>| {
            transport.other_nodes().into_iter().map(|peer| transport.pause_or_resume_effects(peer, hold)).collect()
        };
        let peers = join_all(self.transport.as_ref().map_or_else(Vec::new, ask_all));
        runtime::within(PAUSE_CONFIRM_TIMEOUT, join(self.gate.apply(hold), peers)).await;
    }
}

/// Checks whether one attempt at a snapshot is consistent across shards. Returns its segments if so, and otherwise the
/// reason why another attempt is needed.
async fn check_snapshot_consistency(
    shards: Vec<ShardSnapshot>,
) -> Result<std::result::Result<Vec<Arc<SegmentSet>>, String>> {
    let mut sets = Vec::with_capacity(shards.len());
    for sealed in shards {
        sets.push(match sealed {
            ShardSnapshot::Now(set) => set,
            ShardSnapshot::Soon(shard, published) => match published.await {
                Ok(set) => set,
                Err(_) => {
                    return Ok(Err(format!(
                        "shard {shard} stopped, or its state was replaced by segments copied from its leader"
                    )));
                }
            },
        });
    }
    let check = move || causality::check(&sets).map(|mismatches| (sets, mismatches));
    let checked = runtime::blocking(check).await.map_err(|source| Error::Thread { what: "cut", source })?;
    let (sets, mismatches) = checked?;
    Ok(mismatches.first().map_or(Ok(sets), |mismatch| Err(mismatch.to_string())))
}

async fn snapshot_shard(shard: &Shard, in_any_case: bool) -> Result<ShardSnapshot> {
    let sealed = subscribe_to_next_sealed_segments(shard, in_any_case);
    if matches!(sealed, ShardSnapshot::Soon(..)) {
        let done = runtime::within(SEAL_TIMEOUT, shard.execute(Command::Seal)).await;
        let done =
            done.ok_or(Error::Timeout { shard: shard.id(), what: "seal", ms: SEAL_TIMEOUT.as_millis() as u64 })?;
        done.map_err(|why| Error::Refused { shard: shard.id(), why })?;
    }
    Ok(sealed)
}

/// Registers to receive the shard's segments once the next `Seal` command has written its segment file. Call this
/// before proposing the `Seal`. The segments then cover everything up to now, even if another task proposes the `Seal`
/// first.
fn subscribe_to_next_sealed_segments(shard: &Shard, in_any_case: bool) -> ShardSnapshot {
    let (state, records) = &*shard.core.read();
    let set = records.sealed();
    let upto = set.manifest().checkpoint().map(|checkpoint| checkpoint.seal.index);
    if upto == Some(state.applied()) && !in_any_case {
        return ShardSnapshot::Now(set.clone());
    }
    ShardSnapshot::Soon(shard.id(), shard.core.sealing().wait_for_segments_of_seal(state.generation()))
}
