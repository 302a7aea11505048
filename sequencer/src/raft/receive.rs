//! The receiving half of a group: what other nodes' replicas ask of this one.
//!
//! What always holds: whoever leads rightfully is heard by its first word, before anything is synced; a replica that has been
//! started again grants no vote until a lease has passed, because it may have promised one that it has forgotten (openraft keeps leases
//! in memory).

use std::future::ready;

use futures::StreamExt;
use openraft::alias::VoteOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::base::BoxStream;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};

use crate::raft::catch_up::{Sent, Wants};
use crate::raft::group::{Group, LEASE};
use crate::raft::network::Appends;
use crate::raft::types::{RaftLogId, TypeConfig};
use crate::runtime::Instant;

impl Group {
    /// Takes what a leader appends. The answers come in the order of the requests, when they are durable here. An append that no leader can
    /// have sent ends them.
    pub(crate) fn receive_appends(
        &self,
        requests: Appends,
    ) -> BoxStream<'static, Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>> {
        let group = self.clone();
        let heard = requests.take_while(move |request| ready(group.hears(request)));
        self.raft().stream_append(heard).boxed()
    }

    /// Takes a leader's beat. A stream for it would be a task more for each shard and beat.
    pub(crate) async fn receive_beat(
        &self,
        beat: AppendEntriesRequest<TypeConfig>,
    ) -> Option<StreamAppendResult<TypeConfig>> {
        if !self.hears(&beat) {
            return None;
        }
        // Without entries it ends where it begins.
        let at = beat.prev_log_id;
        let answer = self.raft().append_entries(beat).await.ok()?;
        Some(answer.into_stream_result(at, at))
    }

    /// Answers a candidate.
    pub(crate) async fn receive_vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        match self.refusal() {
            Some(refused) => Ok(refused),
            None => self.raft().vote(request).await,
        }
    }

    /// Answers somebody who would be a candidate.
    pub(crate) async fn receive_pre_vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        match self.refusal() {
            Some(refused) => Ok(refused),
            None => self.raft().pre_vote(request).await,
        }
    }

    /// Takes the lead, if the one who has it says so.
    pub(crate) async fn receive_transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Fatal<TypeConfig>> {
        if self.owes() {
            let expected = request.last_log_id().cloned();
            return Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }));
        }
        self.raft().handle_transfer_leader(request).await
    }

    /// Takes what a leader sends of segments that may be lacking here.
    pub(crate) async fn receive_segments(&self, sent: Sent) -> Wants {
        match &sent {
            Sent::Offer { vote, .. } if *vote < self.vote() => return Wants::Nothing { vote: self.vote() },
            Sent::Offer { vote, .. } => self.hear(vote),
            Sent::Piece { .. } => {}
        }
        self.receiving().take(sent).await
    }

    /// What a replica answers that does not vote yet; `None` if it does.
    fn refusal(&self) -> Option<VoteResponse<TypeConfig>> {
        let is_bound = self.votes_from().is_some_and(|votes_from| Instant::now_here() < votes_from);
        (is_bound || self.owes()).then(|| VoteResponse::new(self.vote(), None, false))
    }

    fn vote(&self) -> VoteOf<TypeConfig> {
        self.server().borrow_watched().vote
    }

    /// Hears an append, unless no leader can have sent it, for Raft believes them all: none does in this node's name, and whoever leads now has
    /// what is committed.
    fn hears(&self, append: &AppendEntriesRequest<TypeConfig>) -> bool {
        let (vote, committed) = {
            let metrics = self.raft().metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.local_committed)
        };
        let mut named = append.prev_log_id.iter().chain(append.entries.iter().map(|entry| &entry.log_id));
        let has_committed = committed.is_none_or(|committed| named.all(|id| are_of_one_log(id, &committed)));
        let may_be = append.vote.leader_id.voted_for != self.node().0 && (has_committed || append.vote < vote);
        if may_be {
            self.hear(&append.vote);
        }
        may_be
    }

    /// A word of whoever has a vote; of an old leader it counts for nothing.
    fn hear(&self, vote: &VoteOf<TypeConfig>) {
        if *vote >= self.vote() {
            self.heard_now();
        }
    }
}

/// Whether a log can have both entries: a place has one, and terms never fall.
fn are_of_one_log(one: &RaftLogId, other: &RaftLogId) -> bool {
    let terms = (*one.leader_id).cmp(&*other.leader_id);
    terms.is_eq() || terms == one.index.cmp(&other.index)
}

/// From when on a replica votes that was started now.
pub(super) fn votes_from(is_new: bool) -> Option<Instant> {
    (!is_new).then(|| Instant::now_here() + LEASE)
}
