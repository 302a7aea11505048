//! Closes notifications whose message was recalled, or read on another device.
//!
//! Invariants: only providers that can close notifications are used, under the same backoff as notifications. A
//! retraction is tried once, and dropped if the queue is full, because an app also closes outdated notifications when it
//! connects. A read and the record of its notification can be stored in either order, so each looks for the other after
//! it is stored.

use std::sync::Arc;

use futures::StreamExt;
use logstore::id::{ConversationId, SeqId, UserId};
use tokio::sync::mpsc;

use super::decide::NOTIFICATION_TTL_SECS;
use super::worker::{POLL_INTERVAL, PushContext};
use crate::RequestError;
use crate::outbound::push::{PushTarget, Retraction, RetractionCause};

/// The queue holds the members of the largest group.
const WAITING_MAX: usize = 16_384;
/// Several times the requests that one push service can hold up.
const CONCURRENT_RETRACTIONS_MAX: usize = 256;

/// A retraction, and the names of the user's devices that are connected and so need none.
type Waiting = (Retraction, Vec<String>);

/// The node's queue of retractions.
#[derive(Clone)]
pub(crate) struct Retractions(mpsc::Sender<Waiting>);

impl Retractions {
    pub(super) fn new() -> (Retractions, mpsc::Receiver<Waiting>) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        (Retractions(sender), receiver)
    }

    /// Reports that a user has read up to `seq`, and so the last message of which they were notified.
    pub fn read(&self, user: UserId, conversation: ConversationId, seq: SeqId, connected: Vec<String>) {
        self.add(user, conversation, seq, RetractionCause::Read, connected);
    }

    /// Reports that the last message of which a user was notified has been recalled.
    pub(super) fn recalled(&self, user: UserId, conversation: ConversationId, seq: SeqId) {
        self.add(user, conversation, seq, RetractionCause::Recalled, Vec::new());
    }

    fn add(&self, user: UserId, conversation: ConversationId, seq: SeqId, cause: RetractionCause, skip: Vec<String>) {
        let retraction = Retraction { user, conversation, seq, cause, badge: None, keep_secs: NOTIFICATION_TTL_SECS };
        let _ = self.0.try_send((retraction, skip));
    }
}

/// Sends retractions until the node stops.
pub(super) async fn run_retractions(pushes: Arc<PushContext>, mut waiting: mpsc::Receiver<Waiting>) {
    let stopped = async {
        while !pushes.decider.sequencer.handles().iter().all(|shard| shard.is_stopped()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let waiting = futures::stream::poll_fn(|context| waiting.poll_recv(context)).take_until(stopped);
    waiting.for_each_concurrent(CONCURRENT_RETRACTIONS_MAX, |next| pushes.retract(next)).await;
}

impl PushContext {
    async fn retract(&self, (retraction, connected): Waiting) {
        if let Err(fault) = self.try_retract(&retraction, &connected).await {
            tracing::debug!(%fault, "cannot close a notification");
        }
    }

    async fn try_retract(&self, retraction: &Retraction, connected: &[String]) -> Result<(), RequestError> {
        let mut devices = self.decider.services.devices.list(retraction.user).await?;
        devices.retain(|one| self.providers.can_retract(&one.token.provider) && !connected.contains(&one.device));
        if devices.is_empty() {
            return Ok(());
        }
        let badge = self.decider.services.conversations.badge(retraction.user).await.ok();
        let retraction = &Retraction { badge, ..*retraction };
        let sends = devices.into_iter().map(|one| async move {
            let target = PushTarget { provider: one.token.provider, token: one.token.token };
            let service = self.providers.service_of(&target.provider, &target.token);
            self.attempt(&service, &target, |provider| provider.retract(&target.token, retraction)).await
        });
        futures::future::join_all(sends).await;
        Ok(())
    }
}
