//! The replicas of this node, as other nodes reach them.
//!
//! What always holds: a replica answers Raft's calls as soon as its group runs, for without them no group elects; proposals are
//! taken from the moment that its proposer is open, and handed to it in the order in which they came.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hashbrown::HashMap;
use logstore::Journal;
use logstore::id::{NodeId, ShardId};
use parking_lot::RwLock;

use crate::raft::group::Group;
use crate::raft::memory::Remembered;
use crate::raft::owed::{last_of, term_of};
use crate::shard::CleanShards;
use crate::shard::effect_gate::EffectGate;
use crate::shard::forward::Leader;

/// All of them, by shard. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Replicas {
    by_shard: Arc<RwLock<HashMap<ShardId, Replica>>>,
    /// Where their logs are; `None` of a node that is alone.
    journal: Option<Journal>,
    effect_gate: Arc<EffectGate>,
}

struct Replica {
    group: Group,
    /// None until it takes proposals.
    leader: Option<Arc<Leader>>,
}

impl Replicas {
    /// Those of a node among others, none of which runs yet.
    pub(crate) fn over(journal: Journal) -> Replicas {
        Replicas { journal: Some(journal), ..Replicas::default() }
    }

    /// The gate that the effects of all of them pass.
    pub(crate) fn effect_gate(&self) -> &Arc<EffectGate> {
        &self.effect_gate
    }

    /// A replica's group runs.
    pub(crate) fn started(&self, group: Group) {
        self.by_shard.write().insert(group.shard(), Replica { group, leader: None });
    }

    /// A replica takes proposals from now on.
    pub(crate) fn proposes(&self, leader: Arc<Leader>) {
        if let Some(replica) = self.by_shard.write().get_mut(&leader.shard()) {
            replica.leader = Some(leader);
        }
    }

    /// Nobody reaches them any more.
    pub(crate) fn close(&self) {
        self.by_shard.write().clear();
    }

    /// The group of a shard, if it runs here.
    pub(crate) fn group(&self, shard: ShardId) -> Option<Group> {
        self.by_shard.read().get(&shard).map(|replica| replica.group.clone())
    }

    /// What a node has acknowledged to the replica of a shard here, as long as that runs; and what is in its log, whether or not it runs.
    pub(crate) fn remembered(&self, shard: ShardId, by: NodeId) -> Remembered {
        let of_you = self.group(shard).map(|group| group.acknowledged_by(by)).unwrap_or_default();
        let log = self.journal.as_ref().map(|journal| journal.shard_log(shard)).unwrap_or_default();
        Remembered { of_you, term: term_of(&log), own: last_of(&log) }
    }

    /// How far erasures have left the files of each replica. One that is still starting is left out.
    pub(crate) fn clean_shards(&self) -> CleanShards {
        let by_shard = self.by_shard.read();
        let started = by_shard.values().filter_map(|replica| replica.leader.as_ref());
        started.map(|leader| (leader.shard(), leader.core().sealing().erasure().clean_upto())).collect()
    }

    /// Takes what another node hands over: before this returns it has its place among all that is proposed here. `None`: the shard
    /// takes nothing here, or these are no bytes of a proposal.
    pub(crate) fn propose(&self, shard: ShardId, proposal: Bytes) -> Option<BoxFuture<'static, Bytes>> {
        let leader = self.by_shard.read().get(&shard)?.leader.clone()?;
        match leader.take(&proposal) {
            Ok(answer) => Some(answer.boxed()),
            Err(malformed) => {
                tracing::warn!(shard = shard.0, ?malformed, "a proposal of another node does not decode");
                None
            }
        }
    }
}
