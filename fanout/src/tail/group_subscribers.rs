//! The subscribers of one group. Each subscribed member has one `GroupSubscriber`.
//!
//! Invariants:
//!
//! - A user appears at most once in a group's subscriber list.
//! - In a large group, a user's entry is found without a scan, so thousands of members can be removed at once when
//!   their gateway goes away.
//! - A large group's per-gateway lists contain every connection of every subscribed member.

use hashbrown::HashMap;
use logstore::id::{SeqId, UserId};

use super::audience::{Listener, Listeners, add_listener};
use super::large_group::{ListsByGateway, SubscriberLists};

/// A group becomes "large" when it reaches this many subscribers, and stays large until it is down to half as many. The
/// value is small in tests, so that their groups are sometimes large.
const LARGE_GROUP_SUBSCRIBERS_MIN: usize = if cfg!(test) { 2 } else { 128 };

/// A subscribed member of a group. It holds a copy of the user's connections, so dispatching a record needs only one
/// lookup of the group and one scan of its subscribers.
pub(super) struct GroupSubscriber {
    pub user: UserId,
    /// The seq_id of the record with which the user joined the group.
    pub join: SeqId,
    pub listeners: Listeners,
}

/// The subscriber entries of one group, in no particular order.
#[derive(Default)]
pub(super) struct GroupSubscribers {
    subscribers: Vec<GroupSubscriber>,
    large: Option<Box<LargeGroup>>,
}

/// Additional state for a large group.
#[derive(Default)]
struct LargeGroup {
    /// Each user's index in the group's list of subscribers.
    places: HashMap<UserId, u32>,
    /// An upper bound on the seq_ids at which the subscribers joined the group.
    last_join: SeqId,
    crowds: SubscriberLists,
}

impl GroupSubscribers {
    /// Whether there are no subscriber entries.
    pub fn is_empty(&self) -> bool {
        self.subscribers.is_empty()
    }

    /// Returns the subscriber entries.
    pub fn as_slice(&self) -> &[GroupSubscriber] {
        &self.subscribers
    }

    /// Consumes the list and returns its subscribers as a `Vec`.
    pub fn into_vec(self) -> Vec<GroupSubscriber> {
        self.subscribers
    }

    /// Whether a user is among the group's subscribers.
    pub fn has(&self, user: UserId) -> bool {
        self.index_of(user).is_some()
    }

    /// Adds a subscriber, who must not be in the list yet.
    pub fn add(&mut self, subscriber: GroupSubscriber) {
        if let Some(large) = &mut self.large {
            large.add(&subscriber, self.subscribers.len() as u32);
        }
        self.subscribers.push(subscriber);
        if self.large.is_none() && self.subscribers.len() >= LARGE_GROUP_SUBSCRIBERS_MIN {
            self.large = Some(Box::new(LargeGroup::from_subscribers(&self.subscribers)));
        }
    }

    /// Removes a user from the group's subscribers, if present.
    pub fn remove(&mut self, user: UserId) {
        let Some(at) = self.index_of(user) else { return };
        let gone = self.subscribers.swap_remove(at);
        if let Some(large) = &mut self.large {
            gone.listeners.iter().for_each(|listener| large.crowds.remove_connection(*listener));
            large.places.remove(&user);
            if let Some(moved) = self.subscribers.get(at) {
                large.places.insert(moved.user, at as u32);
            }
        }
        if self.subscribers.len() <= LARGE_GROUP_SUBSCRIBERS_MIN / 2 {
            self.large = None;
        }
    }

    /// Adds another connection of a subscribed user.
    pub fn add_connection(&mut self, user: UserId, listener: Listener) {
        let Some(at) = self.index_of(user) else { return };
        if add_listener(&mut self.subscribers[at].listeners, listener)
            && let Some(large) = &mut self.large
        {
            large.crowds.insert_connection(listener);
        }
    }

    /// Removes the user's connections that match `is_gone`. The user must have at least one other connection.
    pub fn remove_connections(&mut self, user: UserId, is_gone: impl Fn(&Listener) -> bool) {
        let Some(at) = self.index_of(user) else { return };
        let listeners = &mut self.subscribers[at].listeners;
        if let Some(large) = &mut self.large {
            listeners
                .iter()
                .filter(|listener| is_gone(listener))
                .for_each(|listener| large.crowds.remove_connection(*listener));
        }
        listeners.retain(|listener| !is_gone(listener));
    }

    /// Records that a user joined the group at record `seq`, unless an earlier join is already recorded.
    pub fn backdate_join(&mut self, user: UserId, seq: SeqId) {
        if let Some(at) = self.index_of(user) {
            let subscriber = &mut self.subscribers[at];
            subscriber.join = subscriber.join.min(seq);
        }
    }

    /// Calls the callback `hear` for every connection of the users who were members at seq_id `upto`. For a large
    /// group, it does not call `hear` and returns the connections in one list per gateway. That shortcut is not taken
    /// if most subscribers joined after `upto`.
    #[must_use]
    pub fn for_each_recipient(&mut self, upto: SeqId, mut hear: impl FnMut(Listener)) -> ListsByGateway {
        if self.large.is_some()
            && let Some(lists) = self.large_group_subscribers_by_gateway(upto)
        {
            return lists;
        }
        for subscriber in self.subscribers.iter().filter(|subscriber| subscriber.join <= upto) {
            subscriber.listeners.iter().for_each(|listener| hear(*listener));
        }
        ListsByGateway::new()
    }

    fn large_group_subscribers_by_gateway(&mut self, upto: SeqId) -> Option<ListsByGateway> {
        let large = self.large.as_mut()?;
        if large.last_join <= upto {
            return Some(large.crowds.all());
        }
        // Leave out the subscribers who joined after the seq_id `upto`. There can be such subscribers if the record
        // being dispatched changes an older message, or if their join records have not been dispatched yet.
        let later = self.subscribers.iter().filter(|subscriber| subscriber.join > upto);
        let later: Vec<Listener> = later.flat_map(|subscriber| &subscriber.listeners).copied().collect();
        (later.len() <= self.subscribers.len() / 2).then(|| large.crowds.subscribers_excluding(&later))
    }

    fn index_of(&self, user: UserId) -> Option<usize> {
        match &self.large {
            Some(large) => large.places.get(&user).map(|at| *at as usize),
            None => self.subscribers.iter().position(|subscriber| subscriber.user == user),
        }
    }
}

impl LargeGroup {
    fn from_subscribers(subscribers: &[GroupSubscriber]) -> LargeGroup {
        let mut large = LargeGroup::default();
        subscribers.iter().zip(0..).for_each(|(subscriber, at)| large.add(subscriber, at));
        large
    }

    fn add(&mut self, subscriber: &GroupSubscriber, at: u32) {
        self.places.insert(subscriber.user, at);
        self.last_join = self.last_join.max(subscriber.join);
        subscriber.listeners.iter().for_each(|listener| self.crowds.insert_connection(*listener));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use logstore::id::ConnectionId;
    use proptest::prelude::*;

    use super::super::GatewayId;
    use super::*;

    /// Returns the ids of the connections that would receive the record with seq_id `upto`, in ascending order.
    fn recipients(subscribers: &mut GroupSubscribers, upto: u64) -> Vec<u64> {
        let mut heard = Vec::new();
        let lists = subscribers.for_each_recipient(SeqId(upto), |listener| heard.push(listener.connection.0));
        heard.extend(lists.iter().flat_map(|(_, crowd)| crowd.connections()).map(|connection| connection.0));
        heard.sort_unstable();
        heard
    }

    proptest! {
        /// User n joins at record n, and has connections n and n + 100.
        #[test]
        fn members_receive_everything_since_joining_while_others_join_and_leave(
            steps in prop::collection::vec((1u64..9, 0..4), 0..60),
        ) {
            let (mut subscribers, mut there) = (GroupSubscribers::default(), BTreeSet::new());
            for (n, step) in steps {
                let (user, join) = (UserId(n), SeqId(n));
                let of = |n: u64| Listener { gateway: GatewayId(n % 3), connection: ConnectionId(n) };
                match step {
                    0 if !subscribers.has(user) => {
                        subscribers.add(GroupSubscriber { user, join, listeners: Listeners::from([of(n)]) });
                        there.insert(n);
                    }
                    1 if there.contains(&n) => {
                        subscribers.add_connection(user, of(n + 100));
                        there.insert(n + 100);
                    }
                    2 => {
                        subscribers.remove_connections(user, |listener| *listener == of(n + 100));
                        there.remove(&(n + 100));
                    }
                    _ => {
                        subscribers.remove(user);
                        there.retain(|connection| connection % 100 != n);
                    }
                }
                for upto in 0..10 {
                    let expected = there.iter().copied().filter(|connection| connection % 100 <= upto);
                    prop_assert!(recipients(&mut subscribers, upto).into_iter().eq(expected), "record {}", upto);
                }
            }
        }
    }
}
