//! Tracks pipelined proposals (a connection's ordered sends) that were passed directly to this node's proposer and have
//! no response yet.
//!
//! A leader that loses contact with the majority remains leader, so its entries neither commit nor fail. In that case,
//! this module fails the waiting proposals with an "unknown outcome" error, as if they had been forwarded to another
//! node and lost. Each reply callback is still called exactly once.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::runtime::Instant;
use crate::shard::proposer::reply::ProposalCallback;
use crate::{Proposal, ProposalError, ProposalResult};

/// A reply that is sent by either the proposer or [`UnansweredProposals::refuse_overdue`], whichever takes it first.
type SharedReply = Mutex<Option<ProposalCallback>>;

/// The tracked proposals with their arrival times, oldest first. Answered proposals are removed only from the front, so
/// they stay until all older ones are answered.
#[derive(Default)]
pub(in crate::shard) struct UnansweredProposals(Mutex<VecDeque<(Instant, Weak<SharedReply>)>>);

impl UnansweredProposals {
    /// Starts tracking a proposal. Returns the proposal with its reply callback replaced by a shared one, so that
    /// [`UnansweredProposals::refuse_overdue`] can also call it.
    pub(crate) fn track_proposal(&self, proposal: Proposal, now: Instant) -> Proposal {
        let Proposal { commands, pipeline, reply } = proposal;
        let shared = Arc::new(Mutex::new(Some(ProposalCallback::new(reply, commands.len()))));
        let mut waiting = self.0.lock();
        while waiting.front().is_some_and(|(_, reply)| reply.strong_count() == 0) {
            waiting.pop_front();
        }
        waiting.push_back((now, Arc::downgrade(&shared)));
        let reply = Box::new(move |results: ProposalResult| {
            if let Some(reply) = take_reply(&shared) {
                reply.send(results);
            }
        });
        Proposal { commands, pipeline, reply }
    }

    /// Refuses, in order, the proposals whose arrival time satisfies `is_overdue`.
    pub(in crate::shard) fn refuse_overdue(&self, is_overdue: impl Fn(Instant) -> bool) {
        let overdue: Vec<_> = {
            let mut waiting = self.0.lock();
            let count = waiting.iter().take_while(|(since, _)| is_overdue(*since)).count();
            waiting.drain(..count).collect()
        };
        // Reply outside the lock, because a reply callback may propose again.
        for reply in overdue.into_iter().filter_map(|(_, shared)| take_reply(&*shared.upgrade()?)) {
            reply.refuse(ProposalError::NotLeading);
        }
    }
}

fn take_reply(shared: &SharedReply) -> Option<ProposalCallback> {
    shared.lock().take()
}
