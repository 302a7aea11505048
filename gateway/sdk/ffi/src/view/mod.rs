//! Reads the store into the records that an application shows. All of it blocks.
//!
//! Invariant: a view notes the topic of everything that it reads, so an observer wakes for exactly those.

mod conversation;
mod message;
mod notice;
mod people;
mod room;
mod thread;
mod window;

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use skein_client::store::Store;
use skein_client::{ConversationId, SeqId, User, UserId};

pub(crate) use message::{preview_of, shorten};
pub(crate) use window::Window;

use crate::error::SkeinError;
use crate::live::{Topic, Transient};
use crate::records::UserSummary;

/// One reading of the client's data.
pub(crate) struct View<'a> {
    pub store: &'a Store,
    transient: &'a Mutex<Transient>,
    /// The signed-in user. `None` before the first connection with a token provider.
    user: Option<User>,
    users: BTreeMap<UserId, UserSummary>,
    nicknames: BTreeMap<(ConversationId, UserId), Option<String>>,
    /// The furthest delivered and read positions of other members.
    receipts: BTreeMap<ConversationId, (SeqId, SeqId)>,
    topics: BTreeSet<Topic>,
}

impl<'a> View<'a> {
    /// `user` stands in for the store's owner, who is not known before the first connection.
    pub(crate) fn new(
        store: &'a Store,
        transient: &'a Mutex<Transient>,
        user: Option<User>,
    ) -> Result<View<'a>, SkeinError> {
        let user = store.user()?.or(user);
        Ok(View {
            store,
            transient,
            user,
            users: BTreeMap::new(),
            nicknames: BTreeMap::new(),
            receipts: BTreeMap::new(),
            topics: BTreeSet::new(),
        })
    }

    pub(crate) fn take_topics(&mut self) -> BTreeSet<Topic> {
        std::mem::take(&mut self.topics)
    }

    /// Notes the topic of something that is read by other means.
    pub(crate) fn follow(&mut self, topic: Topic) {
        self.topics.insert(topic);
    }

    fn own_id(&self) -> Option<UserId> {
        self.user.as_ref().map(|user| user.id)
    }
}
