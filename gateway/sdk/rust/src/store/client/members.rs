//! Fetches a group's members when the application first asks for them, and again after a hole in the group's history.

use skein_ids::ConversationId;

use super::{Client, SharedClientState, Store, StoreError, Worker, is_temporary};
use crate::{Connection, Error, Member};

impl Client {
    /// Returns a group's members, in the order of [`Store::members`]. The first call needs a connection. From then on,
    /// the store has the members and their profiles, and keeps them up to date.
    pub async fn load_members(&self, group: ConversationId) -> Result<Vec<Member>, StoreError> {
        let stored = self.shared.with_store(move |store| store.members(group)).await?;
        if !stored.is_empty() {
            return Ok(stored);
        }
        let connection = self.connection()?;
        self.shared.fetch_members(&connection, group).await?;
        self.shared.wake_refresh.notify_one();
        self.shared.with_store(move |store| store.members(group)).await
    }
}

impl Worker {
    /// Fetches one of the stored member lists that may have missed a change.
    pub(super) async fn refresh_members(&self, connection: &Connection) -> Result<(), StoreError> {
        let Some(group) = self.shared.with_store(Store::group_with_stale_members).await? else { return Ok(()) };
        match self.shared.fetch_members(connection, group).await {
            Err(StoreError::Client(error)) if !is_temporary(&error) => {
                self.shared.with_store(move |store| store.forget_members(group)).await?;
            }
            result => result?,
        }
        self.report_refresh().await;
        Ok(())
    }
}

impl SharedClientState {
    async fn fetch_members(&self, connection: &Connection, group: ConversationId) -> Result<(), StoreError> {
        let as_of = self.with_store(move |store| store.passed_to(group)).await?;
        let members = read_members(connection, group).await?;
        self.with_store(move |store| store.save_members(group, as_of, &members)).await
    }
}

async fn read_members(connection: &Connection, group: ConversationId) -> Result<Vec<Member>, Error> {
    let (mut members, mut after) = (Vec::new(), None);
    loop {
        let page = connection.list_members(group, 0, after, 0).await?;
        members.extend(page.members);
        after = page.next_after;
        if after.is_none() {
            return Ok(members);
        }
    }
}
