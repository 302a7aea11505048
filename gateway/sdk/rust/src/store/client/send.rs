//! Passes the queued messages to the session without waiting for earlier acks, and stores their outcomes.
//!
//! A message keeps its `client_msg_id` in the queue, so sending it again after a crash stores no duplicate.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::mpsc;

use super::lanes::ReadyMessage;
use super::{SessionConnection, Store, StoreError, Update, Worker, is_temporary};
use crate::store::QueueId;
use crate::{Error, Outgoing, SendOutcome, Ticket};

/// Maximum number of messages that one database transaction takes from the send queue, or whose outcomes it stores.
const BATCH_MESSAGES_MAX: usize = 256;
/// Maximum number of submitted messages that may await their outcome. Further messages stay queued in the local store.
const WAITING_TICKETS_MAX: usize = 1024;
/// The pause after an edit that has failed for now.
const EDIT_RETRY_INTERVAL: Duration = Duration::from_secs(2);

impl Worker {
    pub(super) async fn send_queued_messages(&self) -> Result<Infallible, StoreError> {
        let (submitted, unsettled) = mpsc::channel(WAITING_TICKETS_MAX);
        let outcomes = self.record_and_report_send_outcomes(unsettled);
        let (to_lanes, for_lanes) = mpsc::unbounded_channel();
        tokio::try_join!(
            self.submit_messages(submitted, to_lanes),
            outcomes,
            self.run_lanes(for_lanes),
            self.submit_edits()
        )?;
        // The session has ended. The receiving loop stores its last events and reports the reason.
        std::future::pending().await
    }

    /// Submits each queued message once it is ready, until the session ends.
    async fn submit_messages(
        &self,
        submitted: mpsc::Sender<(QueueId, Ticket)>,
        lanes: mpsc::UnboundedSender<Vec<ReadyMessage>>,
    ) -> Result<(), StoreError> {
        let mut in_session = BTreeSet::new();
        loop {
            let SessionConnection { sender, connection } = self.shared.wait_for_link().await;
            let link = self.shared.link.subscribe();
            let is_online = move || link.borrow().is_some();
            let prepare = move |store: &Store| store.prepare_unsent(in_session, BATCH_MESSAGES_MAX, is_online);
            let (batch, still_in_session) = self.shared.with_store(prepare).await?;
            in_session = still_in_session;
            if batch.is_empty() {
                self.shared.wake_send.notified().await;
                continue;
            }
            in_session.extend(batch.iter().map(|(id, _)| *id));
            self.shared.take_encrypted_rows(&connection).await?;
            let any_may_be = self.shared.may_have_encrypted().await?;
            let needs_lane =
                |(_, (message, _)): &ReadyMessage| any_may_be || self.shared.is_encrypted(message.conversation);
            let (for_lanes, plain): (Vec<_>, Vec<_>) = batch.into_iter().partition(needs_lane);
            // The lanes outlast this loop.
            let _ = lanes.send(for_lanes);
            let (ids, messages): (Vec<_>, Vec<_>) = plain.into_iter().unzip();
            let Ok(tickets) = sender.send_all_in_threads(messages).await else { return Ok(()) };
            for pending in ids.into_iter().zip(tickets) {
                if submitted.send(pending).await.is_err() {
                    return Ok(());
                }
            }
        }
    }

    /// Makes the queued edits, one at a time. Each is one that a restore had lost, and that the user has retried.
    async fn submit_edits(&self) -> Result<(), StoreError> {
        loop {
            let connection = self.shared.wait_for_link().await.connection;
            let link = self.shared.link.subscribe();
            let prepare = move |store: &Store| store.prepare_edit(|| link.borrow().is_some());
            let Some((id, seq, edit)) = self.shared.with_store(prepare).await? else {
                self.shared.wake_edits.notified().await;
                continue;
            };
            let Outgoing { conversation, client_msg_id, content, extras, .. } = edit;
            match self.shared.edit(&connection, (conversation, seq), (client_msg_id, content, extras), true).await {
                Ok(record) => self.shared.with_store(move |store| store.finish_edit(id, record)).await?,
                Err(StoreError::Client(Error::Refused(refusal))) if !is_temporary(&refusal.clone().into()) => {
                    self.save_and_report_outcomes(vec![(id, Err(refusal))]).await?;
                }
                Err(StoreError::Client(_)) => tokio::time::sleep(EDIT_RETRY_INTERVAL).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Stores and reports the outcomes of submitted messages, until the session ends.
    async fn record_and_report_send_outcomes(
        &self,
        mut unsettled: mpsc::Receiver<(QueueId, Ticket)>,
    ) -> Result<(), StoreError> {
        loop {
            let (mut tickets, mut outcomes) = (Vec::new(), Vec::new());
            if unsettled.recv_many(&mut tickets, BATCH_MESSAGES_MAX).await == 0 {
                return Ok(());
            }
            for (id, ticket) in tickets {
                let Ok(outcome) = ticket.settled().await else { return Ok(()) };
                outcomes.push((id, outcome));
            }
            self.save_and_report_outcomes(outcomes).await?;
        }
    }

    pub(super) async fn save_and_report_outcomes(
        &self,
        outcomes: Vec<(QueueId, SendOutcome)>,
    ) -> Result<(), StoreError> {
        let saved = self.shared.with_store(move |store| store.save_outcomes(&outcomes).map(|()| outcomes)).await?;
        // The submitting loop then forgets these messages, and so can submit them again after a restore.
        self.shared.wake_send.notify_one();
        for (id, outcome) in saved {
            self.report(Update::Settled { id, outcome }).await;
        }
        Ok(())
    }
}
