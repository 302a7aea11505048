//! Erases a user's messages on every shard, and reports the erasures whose data is still in files.
//!
//! Invariants:
//!
//! - An erasure succeeds only once every shard has accepted it. If a shard is unreachable, the others still accept it,
//!   and `erasure_recovery` carries it to the rest.
//! - The list of pending erasures covers every shard or fails, so an empty list means that the data is gone.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use logstore::id::{LogIndex, NodeId, ShardId, TimeMs, UserId};
use prost::Message;
use sequencer::state::{Erasure, ReportedContent};
use sequencer::{Command, PendingReplica, Sequencer, Shard};

use super::erasure_recovery::{erase_with_recovery, erasure_after_deletion, marked_erasures};
use super::removal::Removals;
use crate::RequestError;
use crate::all_shards::on_all_shards;
use crate::outcome::accepted;
use crate::query::{self, Answer, Query, QueryKind};
use crate::service::{ServiceContext, is_user_id, no_such_user};

/// The names of the cleanup steps, as [`Shard::erasing_waits_for`] returns them.
const STAGES: [&str; 8] = ["seal", "copies", "segments", "search", "journal", "replicas", "media", "media_store_off"];

/// An erasure that is still in progress on one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErasureStatus {
    /// The shard.
    pub shard: ShardId,
    /// The user whose messages are being erased, and the log index up to which they are erased.
    pub erasure: Erasure,
    /// A human-readable description of what the erasure is waiting for.
    pub waits_for: &'static str,
}

/// An erasure that is still in progress on one shard, and the nodes that it waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingErasure {
    /// The erasure.
    pub status: ErasureStatus,
    /// The nodes whose replicas have not confirmed the erasure, each with the reason.
    pub nodes: Vec<(NodeId, String)>,
}

impl Removals {
    /// Starts erasing all of a user's messages on every shard. They are invisible to readers when this returns. The
    /// files are cleaned up later, and [`Removals::pending_erasures`] shows when that is done.
    pub async fn erase(&self, user: UserId) -> Result<Vec<ErasureStatus>, RequestError> {
        Ok(self.begin_erasure(user).await?.into_iter().map(|pending| pending.status).collect())
    }

    /// Like [`Removals::erase`], but also returns the nodes that each shard waits for.
    pub async fn begin_erasure(&self, user: UserId) -> Result<Vec<PendingErasure>, RequestError> {
        if !is_user_id(user) {
            return Err(no_such_user());
        }
        erase_with_recovery(self.core(), user).await?;
        self.pending_erasures_of(user).await
    }

    /// Returns a user's erasures that are still in progress, including all that were acknowledged before the call.
    #[doc(hidden)]
    pub async fn pending_erasures_of(&self, user: UserId) -> Result<Vec<PendingErasure>, RequestError> {
        // A follower that has not applied the erase command yet would list no pending erasures, and the caller would
        // conclude that the erasure is complete.
        on_all_shards(&self.core().sequencer, |shard| shard.read_barrier()).await?;
        // A deletion starts its erasure before it ends, so it is looked at first.
        let mut pending = Vec::from_iter(erasure_after_deletion(self.core(), user).await?);
        pending.extend(self.pending_erasures().await?);
        pending.retain(|pending| [user, ReportedContent::held_author(user)].contains(&pending.status.erasure.user));
        Ok(pending)
    }

    /// Returns the erasures that are still in progress on any shard of the cluster.
    pub async fn pending_erasures(&self) -> Result<Vec<PendingErasure>, RequestError> {
        let mut pending = marked_erasures(self.core());
        for (shard, reply) in query::ask_all(&self.core().sequencer, ListErasures {}).await? {
            pending.extend(reply.erasures.into_iter().map(|erasure| erasure.into_pending(shard)));
        }
        Ok(pending)
    }

    /// Returns the erasures that are still in progress on the shards that have a replica on this node.
    pub fn erasures(&self) -> Vec<ErasureStatus> {
        self.core().sequencer.local_replicas().iter().flat_map(|shard| erasures_of(shard)).collect()
    }

    /// Returns the replicas that have not finished an erasure that [`Removals::erasures`] has listed.
    pub fn replicas_pending(&self, status: &ErasureStatus) -> Vec<PendingReplica> {
        let shard = self.core().sequencer.handle(status.shard).and_then(|shard| shard.local());
        shard.map(|shard| shard.replicas_pending(&status.erasure)).unwrap_or_default()
    }
}

/// Makes every shard hide this user's messages from all readers.
pub(in crate::service) async fn erase_on_all_shards(core: &ServiceContext, user: UserId) -> Result<(), RequestError> {
    on_all_shards(&core.sequencer, |shard| shard.execute(Command::Erase { user }).map(accepted)).await.map(drop)
}

fn erasures_of(shard: &Shard) -> Vec<ErasureStatus> {
    let pending = shard.read(|state, _| state.erasures().list().to_vec());
    let (shard, waits_for) = (shard.id(), shard.erasing_waits_for());
    pending.into_iter().map(|erasure| ErasureStatus { shard, erasure, waits_for }).collect()
}

/// Lists one shard's pending erasures.
#[derive(Clone, Message)]
pub(in crate::service) struct ListErasures {}

#[derive(Message)]
pub(in crate::service) struct ErasureList {
    #[prost(message, repeated, tag = "1")]
    erasures: Vec<WireErasure>,
}

impl Query for ListErasures {
    const KIND: QueryKind = QueryKind::Erasures;
    type Context = Sequencer;
    type Reply = ErasureList;

    fn answer<'a>(self, _: &'a Arc<Sequencer>, shard: &'a Shard) -> Answer<'a, ErasureList> {
        let erasures = erasures_of(shard).iter().map(|status| WireErasure::new(shard, status)).collect();
        std::future::ready(Ok(ErasureList { erasures })).boxed()
    }
}

/// A [`PendingErasure`], without its shard.
#[derive(Message)]
struct WireErasure {
    #[prost(uint64, tag = "1")]
    user: u64,
    #[prost(uint64, tag = "2")]
    upto: u64,
    #[prost(uint64, tag = "3")]
    asked: u64,
    #[prost(string, tag = "4")]
    stage: String,
    #[prost(btree_map = "uint64, string", tag = "5")]
    reasons_by_node: BTreeMap<u64, String>,
}

impl WireErasure {
    fn new(shard: &Shard, ErasureStatus { erasure, waits_for, .. }: &ErasureStatus) -> WireErasure {
        let replicas = shard.replicas_pending(erasure).into_iter();
        WireErasure {
            user: erasure.user.0,
            upto: erasure.upto.0,
            asked: erasure.asked.0,
            stage: (*waits_for).to_owned(),
            reasons_by_node: replicas.map(|replica| (replica.node.0, replica.reason.to_string())).collect(),
        }
    }

    fn into_pending(self, shard: ShardId) -> PendingErasure {
        let erasure = Erasure { user: UserId(self.user), upto: LogIndex(self.upto), asked: TimeMs(self.asked) };
        let waits_for = STAGES.into_iter().find(|stage| *stage == self.stage).unwrap_or_default();
        let nodes = self.reasons_by_node.into_iter().map(|(node, reason)| (NodeId(node), reason)).collect();
        PendingErasure { status: ErasureStatus { shard, erasure, waits_for }, nodes }
    }
}
