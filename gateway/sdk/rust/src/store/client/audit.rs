//! Looks for erased and recalled text that no record has announced: once the client has caught up, and then
//! periodically.
//!
//! Invariant: a pass makes a bounded number of small requests, one at a time, however large the store is.

use std::convert::Infallible;
use std::time::Duration;

use skein_ids::{ConversationId, UserId};

use super::history::HistoryReader;
use super::{StoreError, Worker};
use crate::Connection;

const PASS_INTERVAL: Duration = Duration::from_secs(600);
/// The pause after a pass that a lost connection has cut short.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of users that a pass checks for an erasure.
const PROBED_USERS_MAX: u32 = 64;
/// Maximum number of messages that a pass tries for one user, if their conversations cannot be read.
const PROBE_ATTEMPTS_MAX: usize = 4;
/// Maximum number of pages that a pass compares in the groups that the user has left.
const LEFT_PAGES_MAX: usize = 16;
/// The same for all other conversations, where only an erasure goes unannounced, and the probes find most of those. The
/// first pass leaves them out, to keep a start cheap.
const OTHER_PAGES_MAX: usize = 2;

impl Worker {
    pub(super) async fn audit_periodically(&self) -> Result<Infallible, StoreError> {
        let (mut caught_up, mut other_pages) = (self.shared.is_caught_up.subscribe(), 0);
        loop {
            // Waiting cannot fail, because `self` keeps the channel's sender alive.
            let _ = caught_up.wait_for(|&is_caught_up| is_caught_up).await;
            let connection = self.shared.wait_for_link().await.connection;
            let pause = match self.audit(&connection, other_pages).await {
                Ok(()) => PASS_INTERVAL,
                Err(StoreError::Client(_)) => RETRY_INTERVAL,
                Err(error) => return Err(error),
            };
            other_pages = OTHER_PAGES_MAX;
            tokio::time::sleep(pause).await;
        }
    }

    async fn audit(&self, connection: &Connection, other_pages: usize) -> Result<(), StoreError> {
        let users = self.shared.with_store(|store| store.authors_to_probe(PROBED_USERS_MAX)).await?;
        let mut unreadable = Vec::new();
        for &user in &users {
            self.probe(connection, user, &mut unreadable).await?;
        }
        self.shared.with_store(move |store| store.note_probed(&users)).await?;
        self.sweep(connection, true, LEFT_PAGES_MAX).await?;
        self.sweep(connection, false, other_pages).await
    }

    /// Checks whether a user was erased, in conversations other than `unreadable`, to which it adds.
    async fn probe(
        &self,
        connection: &Connection,
        user: UserId,
        unreadable: &mut Vec<ConversationId>,
    ) -> Result<(), StoreError> {
        for _ in 0..PROBE_ATTEMPTS_MAX {
            let (skipped, known) = (unreadable.clone(), unreadable.len());
            for position in self.shared.with_store(move |store| store.probes_of(user, &skipped)).await? {
                let Some(page) = HistoryReader::new(&self.shared).read_one(connection, position).await?.into_page()
                else {
                    unreadable.push(position.0);
                    continue;
                };
                if self.shared.with_store(move |store| store.apply_probe(position, page)).await? {
                    self.report_refresh().await;
                }
            }
            if unreadable.len() == known {
                break;
            }
        }
        Ok(())
    }

    async fn sweep(&self, connection: &Connection, has_left: bool, mut pages: usize) -> Result<(), StoreError> {
        for conversation in self.shared.with_store(move |store| store.conversations_to_sweep(has_left, pages)).await? {
            while pages > 0 && self.sweep_page(connection, conversation).await.inspect(|_| pages -= 1)? {}
        }
        Ok(())
    }

    /// Returns whether to go on in this conversation.
    async fn sweep_page(&self, connection: &Connection, conversation: ConversationId) -> Result<bool, StoreError> {
        let Some(query) = self.shared.with_store(move |store| store.next_sweep(conversation)).await? else {
            return Ok(false);
        };
        let page = HistoryReader::new(&self.shared).read(connection, query).await?.into_page();
        let is_readable = page.is_some();
        Ok(self.shared.with_store(move |store| store.apply_sweep(query, page)).await? && is_readable)
    }
}
