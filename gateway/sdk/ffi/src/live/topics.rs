//! Tells each observer when something that it shows has changed.
//!
//! Invariant: no change is missed. While an observer reads, its topics are not known yet, so every change counts.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use skein_client::store::{Changed, QueueId};
use skein_client::{ConversationId, UserId};
use tokio::sync::watch;

/// A part of the client's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    /// The order and the entries of the conversation list.
    List,
    /// The send queues of all conversations.
    Queue,
    Contacts,
    Encryption,
    Conversation(ConversationId),
    Timeline(ConversationId),
    Receipts(ConversationId),
    Members(ConversationId),
    Typing(ConversationId),
    Profile(UserId),
    Presence(UserId),
    Upload(QueueId),
}

/// The subscriptions of all observers of a client.
#[derive(Default)]
pub(crate) struct Subscriptions {
    open: Mutex<Vec<Weak<Subscription>>>,
}

/// One observer's subscription, which ends when it is dropped.
pub(crate) struct Subscription {
    /// The topics of the observer's last snapshot. `None` stands for all topics.
    topics: Mutex<Option<BTreeSet<Topic>>>,
    /// Increases with each change to one of the topics.
    version: watch::Sender<u64>,
}

impl Subscriptions {
    pub(crate) fn subscribe(&self) -> Arc<Subscription> {
        let subscription = Arc::new(Subscription { topics: Mutex::new(None), version: watch::Sender::new(1) });
        let mut open = self.open.lock();
        open.retain(|other| other.strong_count() > 0);
        open.push(Arc::downgrade(&subscription));
        subscription
    }

    pub(crate) fn wake(&self, changed: &[Topic]) {
        for subscription in self.open.lock().iter().filter_map(Weak::upgrade) {
            if subscription.covers_any(changed) {
                subscription.wake();
            }
        }
    }

    pub(crate) fn wake_all(&self) {
        self.open.lock().iter().filter_map(Weak::upgrade).for_each(|subscription| subscription.wake());
    }

    pub(crate) fn wake_after_store_change(&self, changed: &Changed) {
        if changed.everything {
            return self.wake_all();
        }
        let mut topics = Vec::new();
        topics.extend((!changed.conversations.is_empty()).then_some(Topic::List));
        topics.extend((!changed.timelines.is_empty()).then_some(Topic::Queue));
        topics.extend(changed.contacts.then_some(Topic::Contacts));
        topics.extend(changed.conversations.iter().copied().map(Topic::Conversation));
        topics.extend(changed.timelines.iter().copied().map(Topic::Timeline));
        topics.extend(changed.receipts.iter().copied().map(Topic::Receipts));
        topics.extend(changed.members.iter().copied().map(Topic::Members));
        topics.extend(changed.profiles.iter().copied().map(Topic::Profile));
        self.wake(&topics);
    }
}

impl Subscription {
    /// Waits until the version is above `seen`. The first version is 1.
    pub(crate) async fn wait_for_change(&self, seen: u64) {
        let mut versions = self.version.subscribe();
        // Waiting cannot fail, because `self` keeps the channel's sender alive.
        let _ = versions.wait_for(|&version| version > seen).await;
    }

    /// Returns the version that a read which begins now includes.
    pub(crate) fn begin_read(&self) -> u64 {
        *self.topics.lock() = None;
        *self.version.borrow()
    }

    pub(crate) fn finish_read(&self, topics: BTreeSet<Topic>) {
        *self.topics.lock() = Some(topics);
    }

    pub(crate) fn wake(&self) {
        self.version.send_modify(|version| *version += 1);
    }

    fn covers_any(&self, changed: &[Topic]) -> bool {
        let topics = self.topics.lock();
        changed.iter().any(|topic| topics.as_ref().is_none_or(|topics| topics.contains(topic)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{BOB, chat};

    #[test]
    fn a_change_wakes_the_observers_that_show_it_and_those_that_are_reading() {
        let subscriptions = Subscriptions::default();
        let observers = [(); 3].map(|()| subscriptions.subscribe());
        let versions = || observers.each_ref().map(|observer| *observer.version.borrow());
        observers[0].finish_read([Topic::List].into());
        observers[1].finish_read([Topic::Timeline(chat()), Topic::Profile(BOB)].into());
        observers[2].finish_read([Topic::Contacts].into());

        let mut changed = Changed::default();
        changed.profiles.insert(BOB);
        subscriptions.wake_after_store_change(&changed);
        assert_eq!(versions(), [1, 2, 1]);

        assert_eq!(observers[2].begin_read(), 1);
        subscriptions.wake(&[Topic::List]);
        assert_eq!(versions(), [2, 2, 2]);
    }
}
