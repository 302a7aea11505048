//! Keeps the local store up to date where the session's events are not enough. It fetches profiles, contacts, and
//! outdated conversations, messages and members from the server, and sends the user's receipts.
//!
//! The store itself records what still has to be fetched or sent, so a failed request or a restart loses nothing.
//! Missing names come first, and do not wait for the catch-up. Data that is stored already is checked only after it.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use skein_ids::{ConversationId, SeqId};
use skein_model::Code;

use super::{Store, StoreError, Update, Worker, is_temporary};
use crate::session::is_retryable;
use crate::{Connection, Error, Event, HistoryPage, HistoryQuery, Receipt};

/// Maximum number of items in one request. It is within the server's limits for profiles and receipts.
const REQUEST_ITEMS_MAX: u32 = 200;
/// Number of conversations in a page of the list. The one that is looked for is usually among the first few.
const LIST_PAGE_ROWS: u32 = 50;
/// Maximum number of locally stored messages marked as stale that are fetched again in one round of refresh requests.
const STALE_MESSAGES_PER_REFRESH_MAX: u32 = 16;
/// The pause after each round of refresh requests. It lets several receipts in a busy conversation be sent as one.
const PAUSE_BETWEEN_REFRESHES: Duration = Duration::from_millis(200);
/// The pause before the next batch of refresh requests, if a request of the previous batch failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

impl Worker {
    pub(super) async fn refresh_when_woken(&self) -> Result<Infallible, StoreError> {
        loop {
            self.shared.wake_refresh.notified().await;
            let connection = self.shared.wait_for_link().await.connection;
            let pause = self.run_round(&connection).await?;
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends the pending requests that refresh locally stored data from the server, and returns how long to pause
    /// afterwards. Only errors from the local store are returned to the caller.
    async fn run_round(&self, connection: &Connection) -> Result<Duration, StoreError> {
        self.shared.control.follow_streams(&self.shared.with_store(Store::open_streams).await?);
        let is_caught_up = self.shared.is_caught_up.load(Ordering::Relaxed);
        let mut results = Vec::from([
            self.refresh_profiles(connection, is_caught_up).await,
            self.refresh_conversations(connection).await,
            self.refresh_contacts(connection).await,
            self.refresh_messages(connection).await,
            self.send_receipts(connection).await,
        ]);
        if is_caught_up {
            results.push(self.verify_messages(connection).await);
            results.push(self.refresh_members(connection).await);
        }
        let mut pause = PAUSE_BETWEEN_REFRESHES;
        for result in results {
            match result {
                Ok(()) => {}
                Err(StoreError::Client(error)) => {
                    pause = RETRY_INTERVAL;
                    if is_retryable(&error) {
                        self.shared.wake_refresh.notify_one();
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(pause)
    }

    /// Fetches pages of the conversation list from the server until every conversation marked as stale has been
    /// updated. New conversations are near the beginning of the list.
    async fn refresh_conversations(&self, connection: &Connection) -> Result<(), StoreError> {
        let mut after = Bytes::new();
        while self.shared.with_store(Store::has_stale_conversations).await? {
            let page = connection.list_conversations(LIST_PAGE_ROWS, after, true).await?;
            let states = page.conversations;
            if self.shared.with_store(move |store| store.refresh_stale_conversations(&states)).await? {
                self.report_refresh().await;
            }
            after = page.next_after;
            if after.is_empty() {
                break;
            }
        }
        Ok(())
    }

    async fn refresh_profiles(&self, connection: &Connection, with_old: bool) -> Result<(), StoreError> {
        let users = self.shared.with_store(move |store| store.users_with_stale_profiles(with_old, REQUEST_ITEMS_MAX));
        let users = users.await?;
        if users.is_empty() {
            return Ok(());
        }
        let profiles = connection.profiles(&users).await?;
        self.shared.with_store(move |store| store.save_profiles(&users, &profiles)).await?;
        self.report_refresh().await;
        Ok(())
    }

    async fn refresh_messages(&self, connection: &Connection) -> Result<(), StoreError> {
        for position in self.shared.with_store(|store| store.stale_messages(STALE_MESSAGES_PER_REFRESH_MAX)).await? {
            let page = read_message(connection, position).await?;
            self.shared.with_store(move |store| store.refresh_message(position, page)).await?;
            self.report_refresh().await;
        }
        Ok(())
    }

    /// Compares one page of the messages that a hole in the history may have changed.
    async fn verify_messages(&self, connection: &Connection) -> Result<(), StoreError> {
        let Some(query) = self.shared.with_store(Store::next_verification).await? else { return Ok(()) };
        let page = match connection.history(query).await {
            Err(error) if is_temporary(&error) => return Err(error.into()),
            answer => answer.ok(),
        };
        self.shared.with_store(move |store| store.verify(query, page)).await?;
        self.report_refresh().await;
        Ok(())
    }

    /// Reports that data was read from the server, and schedules another round for whatever follows from it.
    pub(super) async fn report_refresh(&self) {
        self.shared.wake_refresh.notify_one();
        self.shared.wake_expire.notify_one();
        self.report(Update::Refreshed).await;
    }

    async fn send_receipts(&self, connection: &Connection) -> Result<(), StoreError> {
        let mut receipts = self.shared.with_store(|store| store.unsent_receipts(REQUEST_ITEMS_MAX)).await?;
        if self.shared.control.is_suspended() {
            // A delivery receipt would cancel the push notification for a message that the user has not seen.
            receipts.retain_mut(|receipt| {
                receipt.delivered = SeqId(0);
                receipt.read != SeqId(0)
            });
        }
        if receipts.is_empty() {
            return Ok(());
        }
        let delivered = nonzero_receipt_positions(&receipts, |receipt| receipt.delivered);
        let read = nonzero_receipt_positions(&receipts, |receipt| receipt.read);
        let mut refusals = Vec::new();
        if !delivered.is_empty() {
            refusals.extend(connection.delivered(&delivered).await?);
        }
        if !read.is_empty() {
            refusals.extend(connection.read(&read).await?);
        }
        // Fail only if a receipt was refused temporarily. A permanently refused receipt is dropped from the queue, as
        // an accepted one is.
        if let Some(error) = refusals.into_iter().map(|(_, refusal)| Error::Refused(refusal)).find(is_retryable) {
            return Err(error.into());
        }
        let events: Vec<Event> = receipts.into_iter().map(Event::Receipt).collect();
        self.shared.with_store(move |store| store.apply(&events)).await?;
        self.shared.wake_refresh.notify_one();
        Ok(())
    }
}

/// Reads one message. The page is empty if the user can no longer see it.
async fn read_message(connection: &Connection, position: (ConversationId, SeqId)) -> Result<HistoryPage, Error> {
    let (conversation, seq) = position;
    match connection.history(HistoryQuery { conversation, from: seq, to: seq, limit: 1, newest_first: false }).await {
        Err(error) if matches!(error.code(), Some(Code::NoSuchConversation | Code::NotMember)) => {
            Ok(HistoryPage { records: Vec::new(), head: SeqId(u64::MAX), next_from: None })
        }
        answer => answer,
    }
}

/// Lists either the delivered or the read position of each receipt, as selected by the `position` function. Skips
/// positions that are 0.
fn nonzero_receipt_positions(receipts: &[Receipt], position: fn(&Receipt) -> SeqId) -> Vec<(ConversationId, SeqId)> {
    let positions = receipts.iter().map(|receipt| (receipt.conversation, position(receipt)));
    positions.filter(|&(_, seq)| seq != SeqId(0)).collect()
}
