//! Keeps the local store up to date where the session's events are not enough. It fetches profiles, contacts, and
//! outdated conversations, messages and members from the server, and sends the user's receipts.
//!
//! The store itself records what still has to be fetched or sent, so a failed request or a restart loses nothing.
//! Missing names come first, and do not wait for the catch-up. Data that is stored already is checked only after it.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use skein_ids::{ConversationId, SeqId};
use tokio::time::{Instant, timeout_at};

use super::history::{Answer, HistoryReader};
use super::names::WRITERS_INTERVAL;
use super::{Store, StoreError, Update, Worker};
use crate::session::is_retryable;
use crate::{Connection, Error, Event, Receipt, ThreadedPage};

/// Maximum number of receipts in one request. It is within the server's limit.
const REQUEST_ITEMS_MAX: u32 = 200;
/// Number of conversations in a page of the list. The one that is looked for is usually among the first few.
const LIST_PAGE_ROWS: u32 = 50;
/// Maximum number of single messages that one step of a round reads.
const SINGLE_READS_MAX: u32 = 16;
/// The pause after each round of refresh requests. It lets several receipts in a busy conversation be sent as one.
const PAUSE_BETWEEN_REFRESHES: Duration = Duration::from_millis(200);
/// The pause before the next batch of refresh requests, if a request of the previous batch failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The longest time between two rounds while nothing happens. Profiles grow old meanwhile.
const IDLE_INTERVAL: Duration = Duration::from_secs(600);

impl Worker {
    pub(super) async fn refresh_when_woken(&self) -> Result<Infallible, StoreError> {
        let (mut history, mut writers_due, mut idle) =
            (HistoryReader::new(&self.shared), Instant::now(), IDLE_INTERVAL);
        loop {
            let due = history.next_due().into_iter().fold(Instant::now() + idle, Instant::min);
            let is_woken = timeout_at(due, self.shared.wake_refresh.notified()).await.is_ok();
            // The last writers of a burst may have to wait for their turn, so one more round follows it.
            idle = if is_woken || Instant::now() < writers_due { WRITERS_INTERVAL } else { IDLE_INTERVAL };
            let connection = self.shared.wait_for_link().await.connection;
            let pause = self.run_round(&connection, &mut history, &mut writers_due).await?;
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends the pending requests that refresh locally stored data from the server, and returns how long to pause
    /// afterwards. Only errors from the local store are returned to the caller.
    async fn run_round(
        &self,
        connection: &Connection,
        history: &mut HistoryReader,
        writers_due: &mut Instant,
    ) -> Result<Duration, StoreError> {
        self.shared.control.follow_streams(&self.shared.with_store(Store::open_streams).await?);
        let is_caught_up = *self.shared.is_caught_up.borrow();
        let mut results = Vec::from([
            self.refresh_profiles(connection, is_caught_up).await,
            self.refresh_conversations(connection).await,
            self.refresh_contacts(connection).await,
            self.refresh_messages(connection, history).await,
            self.send_receipts(connection).await,
        ]);
        if is_caught_up {
            results.push(self.refresh_nicknames(connection).await);
            results.push(self.refresh_writers(connection, writers_due).await);
            results.push(self.hand_back_lost_messages(connection, history).await);
            results.push(self.verify_messages(connection, history).await);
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

    async fn refresh_messages(&self, connection: &Connection, history: &mut HistoryReader) -> Result<(), StoreError> {
        let skipped = history.postponed();
        for position in self.shared.with_store(move |store| store.stale_messages(&skipped, SINGLE_READS_MAX)).await? {
            let page = match history.read_one(connection, position).await? {
                Answer::Page(page) => page,
                Answer::Invisible => ThreadedPage { head: SeqId(u64::MAX), ..ThreadedPage::default() },
                Answer::Postponed => {
                    self.shared.wake_refresh.notify_one();
                    break;
                }
            };
            self.shared.with_store(move |store| store.refresh_message(position, page)).await?;
            self.report_refresh().await;
        }
        Ok(())
    }

    /// Compares one page of the messages that a hole in the history or an erasure may have changed.
    async fn verify_messages(&self, connection: &Connection, history: &mut HistoryReader) -> Result<(), StoreError> {
        let skipped = history.postponed();
        let Some(query) = self.shared.with_store(move |store| store.next_verification(&skipped)).await? else {
            return Ok(());
        };
        match history.read(connection, query).await? {
            Answer::Postponed => {}
            answer => self.shared.with_store(move |store| store.verify(query, answer.into_page())).await?,
        }
        self.report_refresh().await;
        Ok(())
    }

    /// Asks a restored server for some of the user's own messages, and returns the lost ones to the send queue.
    async fn hand_back_lost_messages(
        &self,
        connection: &Connection,
        history: &mut HistoryReader,
    ) -> Result<(), StoreError> {
        if !self.shared.with_store(Store::has_unconfirmed).await? {
            return Ok(());
        }
        for _ in 0..SINGLE_READS_MAX {
            let skipped = history.postponed();
            let Some((position, id)) = self.shared.with_store(move |store| store.next_unconfirmed(&skipped)).await?
            else {
                break;
            };
            match history.read_one(connection, position).await? {
                Answer::Postponed => {}
                answer => self.shared.with_store(move |store| store.confirm(id, answer.into_page())).await?,
            }
            self.shared.wake_refresh.notify_one();
        }
        self.shared.with_store(Store::hand_back_lost).await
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

/// Lists either the delivered or the read position of each receipt, as selected by the `position` function. Skips
/// positions that are 0.
fn nonzero_receipt_positions(receipts: &[Receipt], position: fn(&Receipt) -> SeqId) -> Vec<(ConversationId, SeqId)> {
    let positions = receipts.iter().map(|receipt| (receipt.conversation, position(receipt)));
    positions.filter(|&(_, seq)| seq != SeqId(0)).collect()
}
