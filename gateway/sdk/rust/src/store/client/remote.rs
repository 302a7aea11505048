//! Searches and thread pages from the server, which also has the messages that the store lacks. They are not stored.

use std::collections::BTreeSet;

use skein_ids::{SeqId, UserId};

use super::{Client, Store, StoreError};
use crate::{Connection, HistoryQuery, SearchPage, SearchQuery, ThreadPage};

impl Client {
    /// Like [`Connection::search`], and also stores the senders' profiles for
    /// [`Store::display_name`]. The hits themselves are not stored. Needs a connection.
    pub async fn search_server(&self, query: &SearchQuery) -> Result<SearchPage, StoreError> {
        let connection = self.connection()?;
        let page = connection.search(query).await?;
        self.fetch_senders(&connection, page.hits.iter().map(|hit| hit.record.sender).collect()).await?;
        Ok(page)
    }

    /// Like [`Connection::thread`], and also stores the senders' profiles. Use it for a thread that
    /// [began before the stored history](Store::has_older_in_thread). Needs a connection.
    pub async fn read_thread(&self, root: SeqId, query: HistoryQuery) -> Result<ThreadPage, StoreError> {
        let connection = self.connection()?;
        let page = connection.thread(root, query).await?;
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
