//! Searches and thread pages from the server, which also has the messages that the store lacks. They are not stored.

use std::collections::BTreeSet;

use skein_ids::{SeqId, UserId};

use super::encrypted::Source;
use super::{Client, Store, StoreError};
use crate::{Connection, HistoryQuery, SearchPage, SearchQuery, ThreadPage, ThreadRoots};

impl Client {
    /// Like [`Connection::search`], and also stores the senders' profiles for
    /// [`Store::display_name`]. The hits themselves are not stored. Needs a connection.
    pub async fn search_server(&self, query: &SearchQuery) -> Result<SearchPage, StoreError> {
        let connection = self.connection()?;
        query.conversation.map_or(Ok(()), |conversation| connection.check_takes_plaintext(conversation))?;
        let mut page = connection.search(query).await?;
        // The server can find no encrypted message, so any that it returns is its own work.
        let encrypted = self.shared.encrypted.lock().clone();
        page.hits.retain(|hit| encrypted.get(&hit.record.conversation).is_none_or(|from| hit.record.seq_id < *from));
        self.fetch_senders(&connection, page.hits.iter().map(|hit| hit.record.sender).collect()).await?;
        Ok(page)
    }

    /// Like [`Connection::thread`], and also stores the senders' profiles. Use it for a thread that
    /// [began before the stored history](Store::has_older_in_thread). Needs a connection.
    pub async fn read_thread(&self, root: SeqId, query: HistoryQuery) -> Result<ThreadPage, StoreError> {
        let connection = self.connection()?;
        let (mut page, mut roots) = (connection.thread(root, query).await?, ThreadRoots::default());
        page.replies.records.iter().for_each(|reply| roots.insert(reply, root));
        let records = page.root.iter_mut().chain(&mut page.replies.records).collect();
        self.shared.open_records(records, &roots, Source::History).await?;
        let senders = page.root.iter().chain(&page.replies.records).map(|record| record.sender).collect();
        self.fetch_senders(&connection, senders).await?;
        Ok(page)
    }

    async fn fetch_senders(&self, connection: &Connection, senders: BTreeSet<UserId>) -> Result<(), StoreError> {
        let unknown = self.shared.with_store(move |store| users_without_profiles(store, senders)).await?;
        // The messages are useful even if a sender's shard is unreachable.
        match self.shared.fetch_profiles(connection, unknown).await {
            Ok(_) | Err(StoreError::Client(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn users_without_profiles(store: &Store, users: BTreeSet<UserId>) -> Result<Vec<UserId>, StoreError> {
    let mut unknown = Vec::new();
    for user in users {
        if user != UserId(0) && store.profile(user)?.is_none() {
            unknown.push(user);
        }
    }
    Ok(unknown)
}
