//! The parts of the store that transactions have changed, so that an application reads only those again.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use skein_ids::{ConversationId, UserId};
use tokio::sync::Notify;

/// The parts of a [`Store`](super::Store) that may have changed. Each field names the methods to call again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Changed {
    /// Anything may have changed, whatever the other fields say: the store was emptied, the server was restored, or
    /// another process has written to the file.
    pub everything: bool,
    /// Entries of the conversation list: `conversations`, `conversation`, `title` and `unread_total`.
    pub conversations: BTreeSet<ConversationId>,
    /// Histories and send queues: `messages`, `message`, `has_older`, `first_after_gap`, `thread`, `thread_root`,
    /// `thread_summary`, `sender_name`, `queued` and `search`.
    pub timelines: BTreeSet<ConversationId>,
    /// Other members' positions: `receipts`.
    pub receipts: BTreeSet<ConversationId>,
    /// Groups' members: `members`.
    pub members: BTreeSet<ConversationId>,
    /// Users' names and pictures: `profile`, `display_name` and `sender_name`.
    pub profiles: BTreeSet<UserId>,
    /// The contact list: `contacts`.
    pub contacts: bool,
}

impl Changed {
    /// Whether nothing has changed.
    pub fn is_empty(&self) -> bool {
        *self == Changed::default()
    }

    /// Adds the changes in `other`.
    pub fn merge(&mut self, other: &Changed) {
        self.everything |= other.everything;
        self.conversations.extend(&other.conversations);
        self.timelines.extend(&other.timelines);
        self.receipts.extend(&other.receipts);
        self.members.extend(&other.members);
        self.profiles.extend(&other.profiles);
        self.contacts |= other.contacts;
    }
}

/// Merges committed changes until one reader takes them. Writers therefore never wait for that reader.
#[derive(Default)]
pub(super) struct ChangeWatcher {
    unreported: Mutex<Changed>,
    wake: Notify,
}

impl ChangeWatcher {
    pub(super) fn add(&self, changed: &Changed) {
        self.unreported.lock().merge(changed);
        self.wake.notify_one();
    }

    /// Waits until there are changes, and takes them. Cancelling this call loses none.
    pub(super) async fn next(&self) -> Changed {
        loop {
            let changed = std::mem::take(&mut *self.unreported.lock());
            if !changed.is_empty() {
                return changed;
            }
            self.wake.notified().await;
        }
    }
}
