//! Sends the messages of conversations that are or may be encrypted. Each conversation has a lane, which waits for no other.
//!
//! Invariant: a lane has one batch in flight. After `stale_key`, it sends the refused messages again before any later one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use skein_ids::{ConversationId, SeqId};
use skein_model::Code;
use tokio::sync::mpsc;

use super::{SessionConnection, StoreError, Worker, is_temporary};
use crate::store::QueueId;
use crate::{Backoff, Error, Outgoing, SendOutcome};

const BATCH_MESSAGES_MAX: usize = 256;
const RETRY_DELAY_MIN: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// A queued message, with the root of its thread or 0.
pub(super) type ReadyMessage = (QueueId, (Outgoing, SeqId));

impl Worker {
    /// The length of the send queue bounds the channel and the lanes.
    pub(super) async fn run_lanes(
        &self,
        mut ready: mpsc::UnboundedReceiver<Vec<ReadyMessage>>,
    ) -> Result<(), StoreError> {
        // The messages that wait behind each running lane's.
        let (mut waiting, mut running) =
            (BTreeMap::<ConversationId, Vec<ReadyMessage>>::new(), FuturesUnordered::new());
        loop {
            let mut free = Vec::new();
            tokio::select! {
                Some(messages) = ready.recv() => for message in messages {
                    let lane = waiting.entry(message.1.0.conversation);
                    free.extend(matches!(lane, Entry::Vacant(_)).then(|| *lane.key()));
                    lane.or_default().push(message);
                },
                Some(finished) = running.next() => free.push(finished?),
                else => return Ok(()),
            }
            for conversation in free {
                match waiting.get_mut(&conversation).map(std::mem::take).filter(|messages| !messages.is_empty()) {
                    Some(messages) => running.push(self.run_lane(conversation, messages)),
                    None => drop(waiting.remove(&conversation)),
                }
            }
        }
    }

    async fn run_lane(
        &self,
        conversation: ConversationId,
        mut left: Vec<ReadyMessage>,
    ) -> Result<ConversationId, StoreError> {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        while !left.is_empty() {
            let batch = Vec::from_iter(left.iter().take(BATCH_MESSAGES_MAX).map(|(_, message)| message.clone()));
            let (outcomes, wait) = match self.send_batch(conversation, batch).await {
                Ok(outcomes) => (outcomes, Duration::ZERO),
                Err(StoreError::Client(Error::Refused(refusal))) if is_temporary(&refusal.clone().into()) => {
                    (Vec::new(), refusal.retry_after)
                }
                Err(StoreError::Client(Error::Refused(refusal))) => (vec![Err(refusal)], Duration::ZERO),
                Err(StoreError::Client(_)) => (Vec::new(), Duration::ZERO),
                Err(error) => return Err(error),
            };
            let answered = left.iter().map(|(id, _)| *id).zip(outcomes);
            let is_stale =
                |outcome: &SendOutcome| outcome.as_ref().is_err_and(|refusal| refusal.code() == Some(Code::StaleKey));
            let settled = Vec::from_iter(answered.filter(|(_, outcome)| !is_stale(outcome)));
            if settled.is_empty() {
                let mut link = self.shared.link.subscribe();
                drop(tokio::time::timeout(backoff.next(rand::random()).max(wait), link.changed()).await);
                continue;
            }
            backoff.reset();
            left.retain(|(id, _)| settled.iter().all(|(other, _)| other != id));
            self.save_and_report_outcomes(settled).await?;
        }
        Ok(conversation)
    }

    /// Returns the outcomes of the first of these messages. A refusal is about the first one.
    async fn send_batch(
        &self,
        conversation: ConversationId,
        batch: Vec<(Outgoing, SeqId)>,
    ) -> Result<Vec<SendOutcome>, StoreError> {
        let link = self.shared.wait_for_link().await;
        if self.shared.ask_if_encrypted(conversation).await? {
            return self.shared.send_encrypted(&link, &batch).await;
        }
        Ok(link.send_and_wait(batch).await?)
    }
}

impl SessionConnection {
    pub(super) async fn send_and_wait(&self, messages: Vec<(Outgoing, SeqId)>) -> Result<Vec<SendOutcome>, Error> {
        let mut outcomes = Vec::new();
        for ticket in self.sender.send_all_in_threads(messages).await? {
            outcomes.push(ticket.settled().await?);
        }
        Ok(outcomes)
    }
}
