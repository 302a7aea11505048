//! The first election after a majority of a group's voters has restarted. No leader can have a quorum then, so nobody
//! waits for an election timeout.
//!
//! Each replica asks for pre-votes as soon as it answers its peers. A replica that is the better candidate refuses such a
//! request and makes its own. So two replicas elect a leader as soon as both run, and do not split their votes.
//!
//! Invariants: this only saves time. A pre-vote deposes no leader that has a majority, and the refusals end before the
//! ticker's election timeout takes over. A node takes part only if its peers have confirmed its clock.

use std::cmp::Reverse;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use logstore::id::{NodeId, ReplicaId};
use openraft::raft::VoteRequest;

use crate::raft::acknowledged::ReplicaAck;
use crate::raft::group::{Group, LEASE};
use crate::raft::lost_entries::last_log_position;
use crate::raft::ticker::election_order;
use crate::raft::types::{TypeConfig, log_id_from_raft};
use crate::runtime::{self, Instant};

/// How often a replica asks for pre-votes. Each request makes all better candidates ask, so the best of five may do so
/// 16 times. Replicas that disagree on the voters or the preferred leader would provoke each other without end.
const PRE_VOTE_ROUNDS_MAX: u32 = 16;

/// Whether a group may have a leader when one of its replicas starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leadership {
    /// A leader may be running, or this node's clock may be wrong. The replica waits for an election timeout.
    Unknown,
    /// A majority of the voters is starting.
    Vacant,
}

/// A replica's part in the first election.
pub(super) struct FirstElection {
    /// The replica's term when it started. A higher one means that an election has begun.
    term: u64,
    /// The replica's initial time of contact with a leader. A later one means that there is a leader after all.
    leader_contact: Instant,
    /// When the replica began to answer its peers.
    answers_since: OnceLock<Instant>,
    pre_vote_rounds: AtomicU32,
    /// Whether a better candidate has asked for a pre-vote. Its request for a vote may be on the way.
    has_yielded: AtomicBool,
}

impl FirstElection {
    pub(super) fn new(term: u64, leader_contact: Instant) -> FirstElection {
        FirstElection {
            term,
            leader_contact,
            answers_since: OnceLock::new(),
            pre_vote_rounds: AtomicU32::new(0),
            has_yielded: AtomicBool::new(false),
        }
    }

    /// Counts a round of pre-votes. Returns whether it is within the limit.
    fn admit_round(&self) -> bool {
        self.pre_vote_rounds.fetch_add(1, Ordering::Relaxed) < PRE_VOTE_ROUNDS_MAX
    }
}

impl Group {
    /// Whether the replica has started with a majority, and has seen neither an election nor a leader since.
    pub(crate) fn awaits_first_election(&self) -> bool {
        self.first_election().is_some_and(|election| {
            self.vote().leader_id.term <= election.term && self.last_leader_contact() == election.leader_contact
        })
    }

    /// Asks for pre-votes if the first election has not begun. Call it once the replica answers its peers.
    pub(crate) async fn stand_in_first_election(&self) {
        if self.recent_first_election().is_some() {
            // openraft skips a pre-vote until the clock has moved on from its start, which a simulated one may not have.
            runtime::sleep(Duration::from_micros(1)).await;
            self.stand_if_able().await;
        }
    }

    /// Whether this replica refuses a request for a pre-vote for the sake of the first election. If that is because it is
    /// the better candidate, it asks for pre-votes itself, unless it knows of a still better one.
    pub(super) async fn contests_pre_vote(&self, request: &VoteRequest<TypeConfig>) -> bool {
        let Some(election) = self.recent_first_election() else { return false };
        // A second election would depose the winner of one that has begun, here or at the rival.
        if self.vote().leader_id.term > election.term {
            return true;
        }
        if request.vote.leader_id.term > election.term + 1 {
            // The rival is also ahead if this replica was down while the group had other leaders.
            let has_missed_terms = request.last_log_id.as_ref().is_some_and(|last| *last.leader_id > election.term);
            return !has_missed_terms;
        }
        if !self.is_better_candidate(request) {
            election.has_yielded.store(true, Ordering::Relaxed);
            return false;
        }
        election.has_yielded.load(Ordering::Relaxed) || self.stand_if_able().await
    }

    fn is_better_candidate(&self, rival: &VoteRequest<TypeConfig>) -> bool {
        let home = self.preferred_leader();
        let merit = |log: ReplicaAck, node: NodeId| (log, Reverse(election_order(node, home, self.shard())));
        let their_log = rival.last_log_id.as_ref().map(log_id_from_raft);
        let their_log = their_log.map(|id| ReplicaAck { term: id.term, last: id.index }).unwrap_or_default();
        let our_log = last_log_position(&self.journal.shard_log(self.shard()));
        merit(our_log, self.node()) > merit(their_log, ReplicaId(rival.vote.leader_id.voted_for).node())
    }

    /// Returns whether the replica has asked for pre-votes.
    async fn stand_if_able(&self) -> bool {
        let is_able = self.may_stand_for_election() && !self.has_lost_entries() && !self.should_not_lead(self.node());
        is_able
            && self.awaits_first_election()
            && self.first_election().is_some_and(FirstElection::admit_round)
            && self.raft().trigger().elect(true).await.is_ok()
    }

    /// The first election, for one lease from the first call.
    fn recent_first_election(&self) -> Option<&FirstElection> {
        let now = Instant::runtime_now();
        self.first_election().filter(|election| now < *election.answers_since.get_or_init(|| now) + LEASE)
    }
}
