//! Keeps the local store up to date where the session's events are not enough. It fetches contacts, profiles, and
//! outdated conversations and messages from the server, and sends the user's receipts.
//!
//! The store itself records what still has to be fetched or sent, so a failed request or a restart loses nothing.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::{Code, WantedContacts};

use super::{Store, StoreError, Update, Worker};
use crate::session::is_retryable;
use crate::{Connection, Contact, Error, Event, HistoryPage, HistoryQuery, Receipt};

/// Maximum number of items in one request. It is within the server's limits for lists, profiles and receipts.
const REQUEST_ITEMS_MAX: u32 = 200;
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
        let results = [
            self.refresh_conversations(connection).await,
            self.refresh_contacts(connection).await,
            self.refresh_profiles(connection).await,
            self.refresh_messages(connection).await,
            self.send_receipts(connection).await,
        ];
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
            let page = connection.list_conversations(REQUEST_ITEMS_MAX, after, true).await?;
            let states = page.conversations;
            self.shared.with_store(move |store| store.refresh_stale_conversations(&states)).await?;
            self.report(Update::Refreshed).await;
            after = page.next_after;
            if after.is_empty() {
                break;
            }
        }
        Ok(())
    }

    async fn refresh_contacts(&self, connection: &Connection) -> Result<(), StoreError> {
        let are_stale = &self.shared.are_contacts_stale;
        if !are_stale.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let read = read_contacts(connection).await;
        let contacts = read.inspect_err(|error| {
            are_stale.fetch_or(is_retryable(error), Ordering::Relaxed);
        })?;
        self.shared.with_store(move |store| store.replace_contacts(&contacts)).await?;
        self.report(Update::Refreshed).await;
        Ok(())
    }

    async fn refresh_profiles(&self, connection: &Connection) -> Result<(), StoreError> {
        let users = self.shared.with_store(|store| store.users_with_stale_profiles(REQUEST_ITEMS_MAX)).await?;
        if users.is_empty() {
            return Ok(());
        }
        let profiles = connection.profiles(&users).await?;
        self.shared.with_store(move |store| store.save_profiles(&users, &profiles)).await?;
        self.shared.wake_refresh.notify_one();
        self.report(Update::Refreshed).await;
        Ok(())
    }

    async fn refresh_messages(&self, connection: &Connection) -> Result<(), StoreError> {
        for position in self.shared.with_store(|store| store.stale_messages(STALE_MESSAGES_PER_REFRESH_MAX)).await? {
            let page = read_message(connection, position).await?;
            self.shared.with_store(move |store| store.refresh_message(position, page)).await?;
            self.shared.wake_refresh.notify_one();
            self.report(Update::Refreshed).await;
        }
        Ok(())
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

/// Reads all friends, friend requests and blocked users.
async fn read_contacts(connection: &Connection) -> Result<Vec<Contact>, Error> {
    let mut contacts = Vec::new();
    for blocked in [false, true] {
        let mut next = Some(UserId(0));
        while let Some(after) = next {
            let (page, next_after) =
                connection.contacts(after, WantedContacts { blocked, ..Default::default() }).await?;
            contacts.extend(page);
            next = next_after;
        }
    }
    Ok(contacts)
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
