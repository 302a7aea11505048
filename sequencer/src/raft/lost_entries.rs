//! Detects that a replica has lost entries that it had acknowledged, because its disk failed or was replaced. The
//! replica must then catch up to the log position that it had acknowledged, which this module calls the "owed"
//! position.
//!
//! ```text
//!   a replica starts ──▶ asks every peer what it acknowledged ──▶ if it has less, it owes the rest and only follows
//! ```
//!
//! Invariants: before Raft starts, the replica durably stores, with its vote, the log position that it must recover.
//! Until its log reaches that position again, it accepts entries but neither votes nor stands for election. Any leader
//! elected meanwhile therefore has a majority that excludes this replica. That majority overlaps, in some other node,
//! with every majority that ever stored an entry.
//!
//! A replica that has lost data, or has none, may have sent votes or acknowledgements to any peer. It therefore waits
//! until enough peers have responded that every quorum it ever took part in includes one of them. A replica that still
//! has everything the peers report needs fewer responses: just enough to form a majority together with itself.
//! [`super::witness`] says whose responses count.
//!
//! An empty replica of a data shard keeps its id only if the voters are still the founders. Otherwise its node
//! claims a new id, or joins again if every node holds every shard. A founder of the meta shard may have been down when
//! that shard was founded, so it keeps its id in any case, and catches up before it votes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use logstore::id::{NodeId, ShardId, Term};
use logstore::{Journal, ShardLog, Vote};
use parking_lot::Mutex;

use crate::raft::acknowledged::{AckReport, ReplicaAck};
use crate::raft::log_store::run_until_durable;
use crate::raft::membership::StoredVote;
use crate::raft::restart::Leadership;
use crate::raft::transport::{Replica, Transport};
use crate::raft::types::RaftVote;
use crate::raft::witness::{ReplicaReport, StartupPeerResponses};
use crate::runtime::ReadThreads;
use crate::{Error, Result, runtime};

/// Timeout for each round of queries that ask the peers which log entries this replica has acknowledged. A running node
/// responds within a few milliseconds.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay before the peers are asked again after too few responded.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Tracks the log position that a replica must reach again after it has lost acknowledged entries.
pub(crate) struct LostEntries {
    journal: Journal,
    shard: ShardId,
    until: Mutex<Option<ReplicaAck>>,
}

impl LostEntries {
    /// Loads from the journal the log position that this replica must recover, if any.
    pub(crate) fn load(journal: &Journal, shard: ShardId) -> Arc<LostEntries> {
        let owed = StoredVote::of(&journal.shard_log(shard)).and_then(|kept| kept.owed);
        Arc::new(LostEntries { journal: journal.clone(), shard, until: Mutex::new(owed) })
    }

    /// The log position that this replica must reach again to recover the entries that it lost. Always `None` once its
    /// log has reached that position.
    pub(crate) fn recovery_target_position(&self) -> Option<ReplicaAck> {
        let mut until = self.until.lock();
        let owed = (*until)?;
        if last_log_position(&self.journal.shard_log(self.shard)) >= owed {
            tracing::info!(
                shard = self.shard.0,
                upto = %owed.last,
                "this replica has recovered its lost log entries and can vote in elections again"
            );
            *until = None;
        }
        *until
    }
}

/// Detects whether this replica has lost log entries that it had acknowledged, by asking its peers what it
/// acknowledged. If entries are missing from the local log, stores the position up to which the replica must recover.
/// Returns once enough peers have responded. `founders` are the nodes that founded the Raft group, or are about to.
///
/// The responses also show whether the group may have a leader, which is the result.
pub(crate) async fn detect_lost_entries(
    transport: &dyn Transport,
    us: Replica,
    founders: &[NodeId],
    journal: &Journal,
    threads: &ReadThreads,
) -> Result<Leadership> {
    let log = journal.shard_log(us.shard);
    let kept = StoredVote::of(&log);
    let vote = kept.map(|kept| kept.vote);
    let own = ReplicaReport::from_stored_replica(journal, us.shard, threads).await?;
    let has_lost_data = |answers: &[AckReport]| has_lost_acknowledged_data(&log, vote, answers);
    let (answers, leadership) = query_peers_until_enough_respond(transport, us, founders, &own, has_lost_data).await?;
    let Some((term, owed)) = position_to_recover(&log, vote, &answers) else { return Ok(leadership) };
    let (shard, upto, held) = (us.shard.0, owed.last, last_log_position(&log).last);
    match vote {
        Some(_) => {
            tracing::error!(
                shard,
                %upto,
                %held,
                "this replica has lost acknowledged entries; it will not vote until it has recovered them"
            )
        }
        // The local replica is empty. Either this is the first start of a node that joins later than the others, or the
        // node's disk was replaced.
        None => {
            tracing::warn!(
                shard,
                %upto,
                "this replica is empty but the others are not; it will not vote until it has caught up"
            )
        }
    }
    // The replica may have voted in `term` before it lost data, and must not vote twice. So unless a vote in `term` or
    // later is already stored, store a vote for this node itself, although no peer knows it as a candidate. The vote of
    // that term's leader still ranks higher than this placeholder vote.
    let vote = vote.filter(|vote| vote.leader_id.term >= term.0).unwrap_or_else(|| RaftVote::new(term.0, us.id().0));
    let owed = kept.and_then(|kept| kept.owed).max(Some(owed));
    let vote = Vote(StoredVote { vote, owed, generation: us.generation }.encode());
    let saved = run_until_durable(|done| journal.save_vote(us.shard, vote, done)).await;
    saved.map_err(|error| Error::Raft { shard: us.shard, what: error.to_string() })?;
    Ok(leadership)
}

/// Asks the peers what they know about this replica's log, until enough of them have responded. The number of responses
/// required is higher if the callback `has_lost_data` returns true for the responses received so far.
async fn query_peers_until_enough_respond(
    transport: &dyn Transport,
    us: Replica,
    founders: &[NodeId],
    own: &ReplicaReport,
    has_lost_data: impl Fn(&[AckReport]) -> bool,
) -> Result<(Vec<AckReport>, Leadership)> {
    let is_empty = own.generation.is_none();
    loop {
        let reports = query_peers(transport, us, founders).await;
        let acks: Vec<AckReport> = reports.values().map(|report| report.acks).collect();
        let answers = StartupPeerResponses { us: us.id(), own, founders, reports };
        if is_empty && us.shard != ShardId::META && answers.have_voters_changed() {
            return Err(Error::ReplicaLost { shard: us.shard });
        }
        // A sole voter has no other voters to ask whether it has lost entries. If its log is empty, it waits for a
        // learner (a non-voting replica), which can tell it that the shard is not new.
        let awaits_learner = is_empty && acks.is_empty() && !transport.other_nodes().is_empty();
        if answers.suffice(has_lost_data(&acks)) && !awaits_learner {
            return Ok((acks, answers.leadership()));
        }
        runtime::sleep(RETRY_DELAY).await;
    }
}

/// Asks every other node, once, which log entries this replica had acknowledged. Returns the reports that arrive in
/// time.
async fn query_peers(transport: &dyn Transport, us: Replica, founders: &[NodeId]) -> BTreeMap<NodeId, ReplicaReport> {
    let nodes: BTreeSet<NodeId> = founders.iter().copied().chain(transport.other_nodes()).collect();
    let ask = |node: NodeId| {
        let asked = transport.query_replica(Replica::on_node(node, us.shard), us.id());
        async move { Some((node, runtime::within(QUERY_TIMEOUT, asked).await?.ok()?)) }
    };
    join_all(nodes.into_iter().filter(|node| *node != us.node).map(ask)).await.into_iter().flatten().collect()
}

/// Whether this replica has lost something that it acknowledged. Compares its log and vote with the acknowledgements
/// that its peers report. A replica with no state at all is assumed to have lost data.
fn has_lost_acknowledged_data(log: &ShardLog, vote: Option<RaftVote>, answers: &[AckReport]) -> bool {
    let Some(vote) = vote else { return true };
    let held = ReplicaAck { term: Term(vote.leader_id.term), last: last_log_position(log).last };
    answers.iter().any(|answer| answer.of_you > held)
}

/// If this replica has lost data, returns two values: the latest term in which it may have voted, and the log position
/// that it must reach again. That position covers everything that its peers have. Returns `None` if nothing was lost,
/// or if the group never elected a leader.
fn position_to_recover(log: &ShardLog, vote: Option<RaftVote>, answers: &[AckReport]) -> Option<(Term, ReplicaAck)> {
    if !has_lost_acknowledged_data(log, vote, answers) {
        return None;
    }
    let term = answers.iter().map(|answer| answer.term.max(answer.of_you.term)).max()?;
    let most = answers.iter().map(|answer| answer.own.max(answer.of_you)).max()?;
    (most.term > Term(0)).then_some((term, most))
}

/// The newest Raft term that a shard's log has recorded, which is the term of its stored vote. 0 if there is none.
pub(crate) fn newest_term_in_log(log: &ShardLog) -> Term {
    Term(StoredVote::of(log).map_or(0, |kept| kept.vote.leader_id.term))
}

/// The index and term of a log's last entry.
pub(crate) fn last_log_position(log: &ShardLog) -> ReplicaAck {
    let last = log.last.or(log.purged);
    last.map_or(ReplicaAck::default(), |last| ReplicaAck { term: last.term, last: last.index })
}

#[cfg(test)]
mod tests {
    use logstore::id::{LogId, LogIndex};

    use super::*;

    fn acknowledged(term: u64, last: u64) -> ReplicaAck {
        ReplicaAck { term: Term(term), last: LogIndex(last) }
    }

    fn shard_log_ending_at(term: u64, last: u64) -> ShardLog {
        let last = Some(LogId { term: Term(term), index: LogIndex(last), ..LogId::default() });
        ShardLog { last, ..ShardLog::default() }
    }

    #[test]
    fn a_log_may_be_shorter_in_a_later_term_but_never_in_the_same() {
        let answer = |term, last| {
            let own = acknowledged(4, 60);
            [AckReport { of_you: acknowledged(term, last), term: Term(5), own }]
        };
        let of_term = |term| Some(RaftVote::new_committed(term, 1));
        assert_eq!(
            position_to_recover(&shard_log_ending_at(2, 30), of_term(4), &answer(3, 40)),
            None,
            "the leader of term 4 had another log"
        );
        assert_eq!(position_to_recover(&shard_log_ending_at(4, 31), of_term(4), &answer(4, 31)), None);
        let all_they_have = Some((Term(5), acknowledged(4, 60)));
        assert_eq!(position_to_recover(&shard_log_ending_at(2, 30), of_term(4), &answer(4, 31)), all_they_have);
    }

    #[test]
    fn an_empty_replica_must_recover_the_others_entries_unless_the_cluster_is_new() {
        let answers = |term, own| [AckReport::default(), AckReport { term: Term(term), own, ..AckReport::default() }];
        assert_eq!(position_to_recover(&ShardLog::default(), None, &answers(1, acknowledged(0, 1))), None);
        let owes = position_to_recover(&ShardLog::default(), None, &answers(4, acknowledged(3, 70)));
        assert_eq!(owes, Some((Term(4), acknowledged(3, 70))));
    }
}
