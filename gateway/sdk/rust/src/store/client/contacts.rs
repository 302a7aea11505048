//! Fetches the user's contacts: all of them once, and from then on only those that have changed.

use std::sync::atomic::Ordering;

use skein_protocol::operation::Operation;
use skein_protocol::proto;

use super::{Store, StoreError, Worker, is_temporary};
use crate::request::contact_from_wire;
use crate::store::tables::ContactList;
use crate::{Connection, Error};

impl Worker {
    pub(super) async fn refresh_contacts(&self, connection: &Connection) -> Result<(), StoreError> {
        let are_stale = &self.shared.are_contacts_stale;
        if !are_stale.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let since = self.shared.with_store(Store::contacts_as_of).await?;
        let list = read_contacts(connection, since).await.inspect_err(|error| {
            are_stale.fetch_or(is_temporary(error), Ordering::Relaxed);
        })?;
        let is_saved = self.shared.with_store(move |store| store.save_contacts(since, list)).await?;
        are_stale.fetch_or(!is_saved, Ordering::Relaxed);
        self.report_refresh().await;
        Ok(())
    }
}

/// Reads the friends, friend requests and blocked users that have changed after the version `since`, or all if that is
/// 0. Returns `None` if the server cannot tell the changes.
async fn read_contacts(connection: &Connection, since: u64) -> Result<Option<ContactList>, Error> {
    let (mut contacts, mut as_of) = (Vec::new(), None);
    for operation in [Operation::ListFriends, Operation::ListBlocked] {
        let mut next = Some(0);
        while let Some(after) = next {
            let request = proto::ListContacts { since, after, ..proto::ListContacts::default() };
            let page: proto::ContactList = connection.call(operation, &request).await?;
            if page.whole && since != 0 {
                return Ok(None);
            }
            as_of = as_of.or(Some(page.as_of));
            next = (page.next_after != 0).then_some(page.next_after);
            contacts.extend(page.contacts.into_iter().map(contact_from_wire));
        }
    }
    Ok(as_of.map(|as_of| ContactList { contacts, as_of }))
}
