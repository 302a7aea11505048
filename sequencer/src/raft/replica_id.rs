//! Creates replicas, and reads their ids from the journal.
//!
//! Invariants:
//!
//! - A replica id names one log. The generation is stored with the replica's vote before Raft starts, so the id and the
//!   log are kept or lost together.
//! - Only this module creates a replica of a generation above 0. Raft traffic never does: each message names its
//!   target replica, and a node that does not run that replica refuses the message.
//! - A replica of a generation above 0 belongs to a Raft group that exists already, and never founds one.
//! - After a tombstone, only a replica of a higher generation can be created, so a deleted replica never returns.

use logstore::id::{NodeId, ReplicaId, ShardId, Term};
use logstore::{Journal, ShardLog, Vote};

use crate::raft::log_store::run_until_durable;
use crate::raft::membership::StoredVote;
use crate::raft::types::RaftVote;
use crate::{Error, Result};

/// Durably creates the empty replica `id` of a shard. Returns whether this call created it. Fails if the journal holds
/// another replica of the shard, or the tombstone of this replica or a later one.
///
/// Creating a replica of generation 0 (one of the cluster's initial replicas) writes nothing to the journal, so such a
/// replica is never reported as created. Only its peers can tell whether it existed before (see
/// [`super::lost_entries`]).
pub(crate) async fn create_replica(journal: &Journal, shard: ShardId, id: ReplicaId) -> Result<bool> {
    create_replica_in_term(journal, shard, id, Term(0)).await
}

/// Like [`create_replica`], for a replica whose segments are in place and end in `term`.
pub(crate) async fn create_replica_in_term(
    journal: &Journal,
    shard: ShardId,
    id: ReplicaId,
    term: Term,
) -> Result<bool> {
    check_not_deleted(journal, shard, id)?;
    if id.generation() == 0 || stored_replica_id(journal, shard, id.node()).is_some() {
        return check_log_belongs_to_replica(journal, shard, id).map(|()| false);
    }
    let vote = Vote(StoredVote { vote: RaftVote::new(term.0, id.0), owed: None, generation: id.generation() }.encode());
    let saved = run_until_durable(|done| journal.save_vote(shard, vote, done)).await;
    saved.map(|()| true).map_err(|error| Error::Raft { shard, what: format!("cannot create replica {id}: {error}") })
}

/// The id of the shard's replica whose log is in the journal of `node`. `None` if the journal has no data for the
/// shard.
pub(crate) fn stored_replica_id(journal: &Journal, shard: ShardId, node: NodeId) -> Option<ReplicaId> {
    stored_generation(&journal.shard_log(shard)).map(|generation| ReplicaId::new(node, generation))
}

/// Checks that the shard's log in the journal belongs to the replica `id`. If the journal has no log for the shard,
/// only an id with generation 0 (one of the cluster's initial replicas) is accepted.
pub(crate) fn check_log_belongs_to_replica(journal: &Journal, shard: ShardId, id: ReplicaId) -> Result<()> {
    check_not_deleted(journal, shard, id)?;
    let what = match stored_replica_id(journal, shard, id.node()) {
        Some(stored) if stored != id => format!("the journal holds replica {stored}, not replica {id}"),
        None if id.generation() != 0 => format!("the journal does not hold replica {id}"),
        _ => return Ok(()),
    };
    Err(Error::Raft { shard, what })
}

fn check_not_deleted(journal: &Journal, shard: ShardId, id: ReplicaId) -> Result<()> {
    match journal.tombstone(shard).filter(|deleted| *deleted >= id.generation()) {
        Some(deleted) => {
            let what = format!("cannot use replica {id}: this node has deleted its replica of generation {deleted}");
            Err(Error::Raft { shard, what })
        }
        None => Ok(()),
    }
}

/// The generation of the replica that a log belongs to, which distinguishes it from earlier replicas on the same node.
/// `None` if the log has neither a vote nor entries.
pub(super) fn stored_generation(log: &ShardLog) -> Option<u32> {
    let exists = log.vote.is_some() || log.last.is_some();
    exists.then(|| StoredVote::of(log).map_or(0, |stored| stored.generation))
}
