//! The receipt requests that wait for a shard to store their cursor updates.
//!
//! Invariants: a request is answered exactly once, when the last of its updates has an outcome. An update that is dropped
//! without an outcome is refused. Waiters leave the queue first and are answered afterwards, outside its lock.

use std::collections::VecDeque;
use std::sync::Arc;

use logstore::id::{ConversationId, UserId};
use parking_lot::Mutex;
use sequencer::ProposalError;
use tokio::time::Instant;

use crate::RequestError;

/// The updates of a request that failed, each with its position in the request.
pub(super) type Refusals = Vec<(u32, RequestError)>;

/// A member of a conversation.
pub(super) type MemberKey = (ConversationId, UserId);

/// A request, which is answered when it is dropped.
pub(super) struct PendingRequest(Mutex<(Refusals, Option<Reply>)>);

type Reply = Box<dyn FnOnce(Refusals) + Send>;

impl PendingRequest {
    pub(super) fn new(reply: Reply) -> Arc<PendingRequest> {
        Arc::new(PendingRequest(Mutex::new((Vec::new(), Some(reply)))))
    }

    pub(super) fn refuse(&self, position: u32, fault: RequestError) {
        self.0.lock().0.push((position, fault));
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        if let (refused, Some(reply)) = std::mem::take(self.0.get_mut()) {
            reply(refused);
        }
    }
}

/// One buffered update of a request.
pub(super) struct Waiter {
    /// `None` once the update has an outcome.
    request: Option<Arc<PendingRequest>>,
    position: u32,
    pub member: MemberKey,
    batch: u64,
    deadline: Instant,
}

impl Waiter {
    pub(super) fn complete(mut self, outcome: &Result<(), RequestError>) {
        if let (Some(request), Err(fault)) = (self.request.take(), outcome) {
            request.refuse(self.position, fault.clone());
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if let Some(request) = &self.request {
            request.refuse(self.position, ProposalError::NotLeading.into());
        }
    }
}

/// One shard's waiters, oldest first.
#[derive(Default)]
pub(super) struct Waiters {
    queue: VecDeque<Waiter>,
    /// The number of the batch that is being filled.
    batch: u64,
}

impl Waiters {
    /// Makes the update at `position` of a request wait for the batch that is being filled.
    pub(super) fn push(&mut self, request: &Arc<PendingRequest>, position: u32, member: MemberKey, deadline: Instant) {
        self.queue.push_back(Waiter {
            request: Some(Arc::clone(request)),
            position,
            member,
            batch: self.batch,
            deadline,
        });
    }

    /// Starts the next batch, and returns the number of the one that was being filled.
    pub(super) fn close_batch(&mut self) -> u64 {
        self.batch += 1;
        self.batch - 1
    }

    pub(super) fn take_batch(&mut self, batch: u64) -> Vec<Waiter> {
        let start_of = |batch| self.queue.partition_point(|waiter| waiter.batch < batch);
        let taken: Vec<_> = self.queue.drain(start_of(batch)..start_of(batch + 1)).collect();
        if self.queue.capacity() > 8 * (taken.len() + self.queue.len()) {
            self.queue.shrink_to_fit();
        }
        taken
    }

    pub(super) fn take_overdue(&mut self, now: Instant) -> Vec<Waiter> {
        let overdue = self.queue.iter().take_while(|waiter| waiter.deadline <= now).count();
        self.queue.drain(..overdue).collect()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.queue.front().map(|waiter| waiter.deadline)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    const MEMBER: MemberKey = (ConversationId(1), UserId(1));

    /// A request, and the channel that gets the positions of its refused updates.
    fn request() -> (Arc<PendingRequest>, mpsc::Receiver<Vec<u32>>) {
        let (reply, replies) = mpsc::channel();
        let reply = move |refused: Refusals| reply.send(refused.iter().map(|(at, _)| *at).collect()).unwrap();
        (PendingRequest::new(Box::new(reply)), replies)
    }

    #[test]
    fn a_request_is_answered_after_the_last_of_its_batches_in_any_order() {
        let ((request, replies), mut waiters) = (request(), Waiters::default());
        let [first, second] = [0, 1].map(|position| {
            waiters.push(&request, position, MEMBER, Instant::now());
            waiters.close_batch()
        });
        drop(request);
        waiters.take_batch(second).into_iter().for_each(|waiter| waiter.complete(&Ok(())));
        assert!(replies.try_recv().is_err());
        waiters.take_batch(first).into_iter().for_each(|waiter| waiter.complete(&Err(ProposalError::NoSpace.into())));
        assert_eq!(replies.try_recv(), Ok(vec![0]));
    }

    #[test]
    fn only_overdue_updates_expire_and_dropped_ones_are_refused() {
        let ((request, replies), mut waiters, now) = (request(), Waiters::default(), Instant::now());
        let later = now + Duration::from_secs(1);
        waiters.push(&request, 0, MEMBER, now);
        waiters.push(&request, 1, MEMBER, later);
        waiters.take_overdue(now).into_iter().for_each(|waiter| waiter.complete(&Ok(())));
        assert_eq!(waiters.next_deadline(), Some(later));
        drop((request, waiters));
        assert_eq!(replies.try_recv(), Ok(vec![1]));
    }
}
