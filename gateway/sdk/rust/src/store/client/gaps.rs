//! Reads the messages that follow history which the server cannot read. The session holds their records back until the
//! server is repaired, but the user wants to see them now.
//!
//! Invariants:
//!
//! - This moves neither the session cursor nor a conversation's highest seq_id, so every record is still reported once
//!   and in order.
//! - A conversation has one gap. Messages that cannot be joined to the newer ones become a part of it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use skein_ids::{ConversationId, SeqId};

use super::encrypted::Source;
use super::{SessionConnection, StoreError, Worker};
use crate::{Connection, Error, HistoryQuery, Record, ThreadRoots};

/// The number of a conversation's newest records that are read at first.
const FIRST_RECORDS: u64 = 200;
/// Maximum number of records that are read to reach the ones from an earlier read.
const JOINING_RECORDS_MAX: u64 = 2000;
/// The pause after a read that has failed for now.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The newest records of a conversation, as far as they can be read.
struct Newest {
    /// The newest record that was not read.
    after: SeqId,
    /// Oldest first.
    records: Vec<Record>,
    roots: ThreadRoots,
}

impl Worker {
    pub(super) async fn read_past_gaps(&self) -> Result<Infallible, StoreError> {
        let mut links = self.shared.link.subscribe();
        loop {
            let link = links.borrow_and_update().clone();
            tokio::select! {
                ended = self.follow_unreadable(link) => return ended,
                _ = links.changed() => {}
            }
        }
    }

    /// Reads each unreadable conversation's newest records, and then the new ones as they are announced.
    async fn follow_unreadable(&self, link: Option<SessionConnection>) -> Result<Infallible, StoreError> {
        let Some(SessionConnection { sender, connection }) = link else { return pending().await };
        let (mut unreadable, mut read_to) = (sender.watch_unreadable(), BTreeMap::new());
        loop {
            let heads = unreadable.borrow_and_update().clone();
            read_to.retain(|conversation, _| heads.contains_key(conversation));
            for (&conversation, &head) in &heads {
                if read_to.get(&conversation) == Some(&head) {
                    continue;
                }
                let known = self.shared.with_store(move |store| store.last_after_gap(conversation)).await?;
                if let Some(newest) = read_newest(&connection, conversation, known, head).await {
                    self.store_past_gap(newest, known).await?;
                    read_to.insert(conversation, head);
                }
            }
            if read_to != heads {
                tokio::time::sleep(RETRY_INTERVAL).await;
            } else if unreadable.changed().await.is_err() {
                return pending().await;
            }
        }
    }

    async fn store_past_gap(&self, newest: Newest, known: Option<SeqId>) -> Result<(), StoreError> {
        let Newest { after, mut records, roots } = newest;
        self.shared.open_records(records.iter_mut().collect(), &roots, Source::History).await?;
        if !records.is_empty() {
            let is_joined = known.is_none_or(|known| after <= known);
            self.shared.with_store(move |store| store.apply_past_gap(&records, &roots, is_joined)).await?;
            self.report_refresh().await;
        }
        Ok(())
    }
}

/// Reads the records after `known`, from `head` backwards until one cannot be read. Returns `None` if it must be tried
/// again.
async fn read_newest(
    connection: &Connection,
    conversation: ConversationId,
    known: Option<SeqId>,
    head: SeqId,
) -> Option<Newest> {
    let mut roots = ThreadRoots::default();
    let floor = match known {
        Some(known) => known.0.max(head.0.saturating_sub(JOINING_RECORDS_MAX)),
        None => head.0.saturating_sub(FIRST_RECORDS),
    };
    let (mut records, mut from, mut count) = (Vec::new(), head, head.0.saturating_sub(floor));
    while count > 0 {
        let to = SeqId(from.0 + 1 - count);
        match connection
            .history_with_threads(HistoryQuery { conversation, from, to, limit: 0, newest_first: true })
            .await
        {
            Ok(page) if page.head < from => return None,
            Ok(page) => {
                records.extend(page.records);
                roots.merge(&page.roots);
                from = page.next_from.filter(|next| (to..from).contains(next)).unwrap_or(SeqId(to.0 - 1));
                count = count.min(from.0 - floor);
            }
            Err(Error::Refused(refusal)) if refusal.is_of_the_moment() => return None,
            Err(error) if error.is_connection_lost() => return None,
            Err(_) => count /= 2,
        }
    }
    records.reverse();
    Some(Newest { after: from, records, roots })
}
