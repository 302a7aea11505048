//! Tells the client what the open observers show: the conversation to read first, and the users whose presence to
//! watch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skein_client::{ConversationId, UserId};

use super::Device;
use crate::error::SkeinError;

/// The subjects of the open observers, each under a key that is higher for a later observer.
#[derive(Default)]
pub(super) struct Focuses {
    last_key: u64,
    conversations: BTreeMap<u64, ConversationId>,
    users: BTreeMap<u64, Vec<UserId>>,
}

/// One observer's subject. Dropping it withdraws the subject.
pub(crate) struct Focus {
    device: Arc<Device>,
    key: u64,
}

impl Device {
    pub(crate) fn focus_on_conversation(self: &Arc<Self>, conversation: ConversationId) -> Focus {
        let focus = self.new_focus();
        let mut focuses = self.focuses.lock();
        focuses.conversations.insert(focus.key, conversation);
        self.prefer_latest_conversation(&focuses);
        focus
    }

    /// Fails if all observers together would watch too many users.
    pub(crate) fn focus_on_users(self: &Arc<Self>, users: Vec<UserId>) -> Result<Focus, SkeinError> {
        let focus = self.new_focus();
        let mut focuses = self.focuses.lock();
        focuses.users.insert(focus.key, users);
        let watched = self.watch_all_users(&focuses);
        drop(focuses);
        watched.map(|()| focus)
    }

    fn new_focus(self: &Arc<Self>) -> Focus {
        let mut focuses = self.focuses.lock();
        focuses.last_key += 1;
        Focus { device: self.clone(), key: focuses.last_key }
    }

    fn prefer_latest_conversation(&self, focuses: &Focuses) {
        let latest = focuses.conversations.values().next_back().copied();
        self.control(|client| client.prefer_conversation(latest));
    }

    fn watch_all_users(&self, focuses: &Focuses) -> Result<(), SkeinError> {
        let users: BTreeSet<UserId> = focuses.users.values().flatten().copied().collect();
        self.transient.lock().set_watched(&users);
        Ok(self.client()?.watch_presence(&Vec::from_iter(users))?)
    }
}

impl Drop for Focus {
    fn drop(&mut self) {
        let mut focuses = self.device.focuses.lock();
        if focuses.conversations.remove(&self.key).is_some() {
            self.device.prefer_latest_conversation(&focuses);
        }
        if focuses.users.remove(&self.key).is_some() {
            // Watching fewer users fails only after a shutdown.
            let _ = self.device.watch_all_users(&focuses);
        }
    }
}
