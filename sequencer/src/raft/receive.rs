//! The receiving half of a Raft group: handles requests from replicas on other nodes.
//!
//! Invariants: contact with a valid leader is recorded as soon as its message arrives, before anything is synced to
//! disk. A restarted replica grants no vote until one leader lease period has passed, unless it knows that the group has
//! no leader. Before the restart it may have granted a lease (a promise not to vote for another node), and openraft keeps
//! leases only in memory. Leases only prevent needless elections: no read or write relies on one.

use std::future::ready;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use logstore::id::{ReplicaId, Term};
use logstore::{Journal, Refused};
use openraft::alias::VoteOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::base::BoxStream;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};

use crate::raft::catch_up::{CatchUpRequest, CatchUpResponse};
use crate::raft::group::{Group, LEASE, Raft};
use crate::raft::transport::{AppendRequestStream, TransferCause};
use crate::raft::types::{RaftLogId, TypeConfig};
use crate::runtime::{self, Instant};

/// The delay before entries are refused for lack of disk space. It limits how often the leader sends them again.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(500);

/// Whether the journal is writing its last file and cannot create another. Filling that file would stop the node, so
/// its remaining space is reserved for Raft votes and log purges.
fn is_journal_on_last_file(journal: &Journal) -> bool {
    matches!(journal.check_room(0), Err(Refused::NoSpace)) && journal.usage().files_ready == 0
}

impl Group {
    /// Handles a leader's stream of append requests. Responses come in request order, once the entries are durable on
    /// this node. An invalid request, which no leader could have sent, ends the stream. So does a request with
    /// entries while the disk is full, and the leader then tries again.
    pub(crate) fn receive_appends(
        &self,
        requests: AppendRequestStream,
    ) -> BoxStream<'static, Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>> {
        let group = self.clone();
        let heard = requests.take_while(move |request| ready(group.validate_append(request)));
        let journal = self.journal.clone();
        let accepted = heard.take_while(move |request| {
            let is_refused = !request.entries.is_empty() && is_journal_on_last_file(&journal);
            async move {
                if is_refused {
                    runtime::sleep(FULL_DISK_PAUSE).await;
                }
                !is_refused
            }
        });
        self.raft().stream_append(accepted.boxed()).map_ok(|answer| answer.map_err(Into::into)).boxed()
    }

    /// Handles a heartbeat with a direct call to Raft. Passing it through an append stream would cost an extra task for
    /// each shard and heartbeat.
    pub(crate) async fn receive_heartbeat(
        &self,
        beat: AppendEntriesRequest<TypeConfig>,
    ) -> Option<StreamAppendResult<TypeConfig>> {
        if !self.validate_append(&beat) {
            return None;
        }
        let answer = self.raft().append_entries(beat).await.ok()?;
        Some(answer.map_err(Into::into))
    }

    /// Handles a vote request.
    pub(crate) async fn receive_vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        match self.vote_rejection() {
            Some(refused) => Ok(refused),
            None => self.raft().vote(with_transferring_leader(request, self.vote())).await,
        }
    }

    /// Handles a pre-vote request.
    pub(crate) async fn receive_pre_vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        match self.vote_rejection() {
            Some(refused) => Ok(refused),
            None if self.contests_pre_vote(&request).await => Ok(self.refusal()),
            None => self.raft().pre_vote(request).await,
        }
    }

    /// Handles the leader's request to take over leadership.
    pub(crate) async fn receive_leadership_transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
        cause: TransferCause,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Fatal<TypeConfig>> {
        if self.has_lost_entries() {
            let expected = request.last_log_id().cloned();
            return Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }));
        }
        self.leader_policy().lock().record_transfer(Term(request.from_leader().leader_id.term), cause);
        self.raft().handle_transfer_leader(request).await
    }

    /// Handles a catch-up message from the leader: a list of its segment files, or a chunk of one file.
    pub(crate) async fn receive_segments(&self, sent: CatchUpRequest) -> CatchUpResponse {
        match &sent {
            CatchUpRequest::Offer { vote, .. } if *vote < self.vote() => {
                return CatchUpResponse::Nothing { vote: self.vote() };
            }
            CatchUpRequest::Offer { vote, .. } => self.record_leader_contact(vote),
            CatchUpRequest::Piece { .. } => {}
        }
        self.segment_receiver().handle_request(sent).await
    }

    /// The response that rejects a vote request while this replica may not vote. `None` if it may vote.
    fn vote_rejection(&self) -> Option<VoteResponse<TypeConfig>> {
        let is_bound = self.voting_allowed_from().is_some_and(|votes_from| Instant::runtime_now() < votes_from);
        (is_bound || self.has_lost_entries()).then(|| self.refusal())
    }

    fn refusal(&self) -> VoteResponse<TypeConfig> {
        VoteResponse::new(self.vote(), None, false)
    }

    pub(super) fn vote(&self) -> VoteOf<TypeConfig> {
        self.server_metrics().borrow_watched().vote
    }

    /// Validates an append request, because openraft does not, and records that its leader has been heard from. A
    /// request is invalid if it names this replica as the leader. It is also invalid if its leader is not outdated and its
    /// entries contradict a committed entry.
    fn validate_append(&self, append: &AppendEntriesRequest<TypeConfig>) -> bool {
        let (vote, committed) = {
            let metrics = self.raft().metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.local_committed)
        };
        let mut named = append.prev_log_id.iter().chain(append.entries.iter().map(|entry| &entry.log_id));
        let has_committed = committed.is_none_or(|committed| named.all(|id| could_be_in_same_raft_log(id, &committed)));
        let may_be = append.vote.leader_id.voted_for != self.replica().0 && (has_committed || append.vote < vote);
        if may_be {
            self.record_leader_contact(&append.vote);
            self.note_commit(append.leader_commit);
        }
        may_be
    }

    /// Records that a leader has contacted this replica, unless the leader's Raft vote is older than this replica's.
    fn record_leader_contact(&self, vote: &VoteOf<TypeConfig>) {
        if *vote >= self.vote() {
            self.note_leader_contact();
        }
    }
}

/// Whether two entries could belong to the same Raft log. In one log, each index has only one entry, and terms never
/// decrease.
fn could_be_in_same_raft_log(one: &RaftLogId, other: &RaftLogId) -> bool {
    let terms = (*one.leader_id).cmp(&*other.leader_id);
    terms.is_eq() || terms == one.index.cmp(&other.index)
}

/// Names the leader that has asked for an election, because the wire only says that there is one. It led the term before
/// the candidate's, so a voter that is in another term keeps to its lease.
fn with_transferring_leader(request: VoteRequest<TypeConfig>, own: VoteOf<TypeConfig>) -> VoteRequest<TypeConfig> {
    let is_next_term = request.vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
    VoteRequest {
        leadership_transfer_from: request.leadership_transfer_from.and(is_next_term.then_some(own)),
        ..request
    }
}

/// Ends the lease that openraft gives a restarted follower's last leader, even if the group is known to have none.
/// [`voting_allowed_from`] takes its place. A transfer to another replica ends a lease, and has no other effect.
pub(super) async fn end_restored_lease(
    raft: &Raft,
    replica: ReplicaId,
    vote: VoteOf<TypeConfig>,
) -> Result<(), Fatal<TypeConfig>> {
    let leader = vote.leader_id.voted_for;
    if leader == replica.0 {
        return Ok(());
    }
    raft.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await.map(drop)
}

/// The time from which a replica that starts now may vote. `None` for a new replica, which may vote immediately.
pub(super) fn voting_allowed_from(is_new: bool) -> Option<Instant> {
    (!is_new).then(|| Instant::runtime_now() + LEASE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::RaftVote;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_term_before_the_candidates() {
        let (own, candidate) = (RaftVote::new_committed(7, 1), |term| RaftVote::new(term, 2));
        for (term, is_transfer, from) in [(8, true, Some(own)), (8, false, None), (9, true, None), (0, true, None)] {
            let mut request = VoteRequest::new(candidate(term), None);
            request.leadership_transfer_from = is_transfer.then_some(request.vote);
            assert_eq!(with_transferring_leader(request, own).leadership_transfer_from, from, "term {term}");
        }
    }
}
