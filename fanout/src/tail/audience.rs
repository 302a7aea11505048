//! Tracks which users are subscribed to a shard (its "audience"), and which records each of them receives.
//!
//! The audience (the set of subscribers) reflects the last log entry that was *dispatched* to gateways, which may be
//! behind the last applied entry. A user who leaves a group stays in the audience until the leave record has been
//! dispatched.
//!
//! A `GroupSubscriber` is a subscribed user's entry in a group's subscriber list. Invariants:
//!
//! - When a record is dispatched, its group's subscriber list holds exactly those subscribed users whose current
//!   membership began at or before that record. For each user, this holds from the log index at which they first
//!   subscribed.
//! - For log entries before the index at which a user subscribed, a subscriber list may wrongly include that user. That
//!   is harmless, because the gateway drops every delivery at or below the index in the subscription's response. For
//!   later log entries, the list never lacks a user who must be in it.
//!
//! A shard need not track a connected user who has no conversation on it. The user is added to the shard's subscribers
//! when they get their first conversation there (see [`super::idle_subscribers`]).
//!
//! 1:1 conversations have no subscriber lists, because the conversation id contains both user ids. So a 1:1 that opens
//! without a membership record needs no bookkeeping here, and most records cost just two hash lookups.

use hashbrown::HashSet;
use logstore::id::{ConnectionId, ConversationId, ConversationName, SeqId, UserId};
use smallvec::SmallVec;

use super::GatewayId;
use super::group_subscribers::{GroupSubscriber, GroupSubscribers};
use super::large_group::ListsByGateway;
use super::prefetch_map::PrefetchMap;

/// A connection of a subscribed user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The gateway that holds the connection.
    pub gateway: GatewayId,
    /// The connection.
    pub connection: ConnectionId,
}

pub(super) type Listeners = SmallVec<[Listener; 1]>;

/// The users subscribed to one shard, and the groups they are in.
#[derive(Default)]
pub(super) struct ShardSubscribers {
    users: PrefetchMap<UserId, SubscribedUser>,
    groups: PrefetchMap<ConversationId, GroupSubscribers>,
}

#[derive(Default)]
struct SubscribedUser {
    listeners: Listeners,
    /// The groups whose subscriber lists include this user.
    groups: SmallVec<[ConversationId; 1]>,
}

impl ShardSubscribers {
    /// Whether there are no subscribers.
    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Subscribes a connection. `groups` lists the user's current groups, each with the seq_id at which the membership
    /// began. If the user is already subscribed through another connection, the groups' subscriber lists are left
    /// unchanged, for two reasons. The dispatcher already keeps the user's entries in those lists up to date, and
    /// `groups` may include changes that the other connections have not been sent yet.
    pub fn announce(
        &mut self,
        listener: Listener,
        user: UserId,
        groups: impl Iterator<Item = (ConversationId, SeqId)>,
    ) {
        let announced = self.users.or_default(user);
        let has_seats = !announced.groups.is_empty();
        if add_listener(&mut announced.listeners, listener) {
            for group in &announced.groups {
                if let Some(subscribers) = self.groups.get_mut(*group) {
                    subscribers.add_connection(user, listener);
                }
            }
        }
        for (group, join) in groups {
            let subscribers = self.groups.or_default(group);
            if !(has_seats && subscribers.has(user)) {
                subscribers.add(GroupSubscriber { user, join, listeners: announced.listeners.clone() });
                announced.groups.push(group);
            }
        }
    }

    /// Prefetches the hash table slot of a user who is about to subscribe.
    #[inline]
    pub fn prefetch_user(&self, user: UserId) {
        self.users.prefetch(user);
    }

    /// Prefetches the hash table slot of a group that is about to get a subscriber.
    #[inline]
    pub fn prefetch_group(&self, group: ConversationId) {
        self.groups.prefetch(group);
    }

    /// Merges the subscribers of `other` into this set. Both sets must belong to the same shard and be up to date with
    /// the same log entry.
    pub fn take_in(&mut self, other: ShardSubscribers) {
        let mut known = HashSet::new();
        for (user, announced) in other.users.into_rows() {
            if self.users.get(user).is_some() {
                announced.listeners.into_iter().for_each(|listener| self.announce(listener, user, std::iter::empty()));
                known.insert(user);
            } else {
                *self.users.or_default(user) = announced;
            }
        }
        for (group, subscribers) in other.groups.into_rows() {
            let is_known = |subscriber: &GroupSubscriber| known.contains(&subscriber.user);
            let (known, new): (Vec<GroupSubscriber>, Vec<GroupSubscriber>) =
                subscribers.into_vec().into_iter().partition(is_known);
            let subscribers = self.groups.or_default(group);
            new.into_iter().for_each(|subscriber| subscribers.add(subscriber));
            known.into_iter().for_each(|subscriber| self.join_or_backdate(group, subscriber.user, subscriber.join));
        }
    }

    /// Adds a user who joined a group at `seq` to the group's subscriber list. Must be called before the join record is
    /// dispatched. The user may already be on the list with a later starting seq_id, because one of their connections
    /// subscribed after the join. The start is then moved back to `seq`, so that the user's other connections miss no
    /// records.
    pub fn join_or_backdate(&mut self, group: ConversationId, user: UserId, seq: SeqId) {
        self.join(group, user, seq);
        if let Some(subscribers) = self.groups.get_mut(group) {
            subscribers.backdate_join(user, seq);
        }
    }

    /// Removes a connection, and the user too if it was their last connection. Unknown connections are ignored.
    pub fn detach(&mut self, listener: Listener, user: UserId) {
        self.remove_connections(user, |other| *other == listener);
    }

    /// Returns the users with a connection at `gateway`.
    pub fn users_at(&self, gateway: GatewayId) -> Vec<UserId> {
        let is_there = |announced: &SubscribedUser| announced.listeners.iter().any(|l| l.gateway == gateway);
        self.users.iter().filter(|(_, announced)| is_there(announced)).map(|(user, _)| *user).collect()
    }

    /// Removes the connections that these users have at a gateway.
    pub fn forget(&mut self, gateway: GatewayId, users: &[UserId]) {
        users.iter().for_each(|&user| self.remove_connections(user, |listener| listener.gateway == gateway));
    }

    /// Removes the user's connections that match `is_gone`, and the user too if no connection remains.
    fn remove_connections(&mut self, user: UserId, is_gone: impl Fn(&Listener) -> bool) {
        let Some(announced) = self.users.get_mut(user) else { return };
        announced.listeners.retain(|listener| !is_gone(listener));
        if announced.listeners.is_empty() {
            let groups = self.users.remove(user).map(|a| a.groups).unwrap_or_default();
            groups.into_iter().for_each(|group| self.remove_subscriber(group, user));
            return;
        }
        for group in &announced.groups {
            if let Some(subscribers) = self.groups.get_mut(*group) {
                subscribers.remove_connections(user, &is_gone);
            }
        }
    }

    /// Adds a user to a group's subscriber list, to receive records from `seq` on. Does nothing if the user is already
    /// in the list.
    pub fn join(&mut self, group: ConversationId, user: UserId, seq: SeqId) {
        let Some(announced) = self.users.get_mut(user) else { return };
        let subscribers = self.groups.or_default(group);
        if !subscribers.has(user) {
            subscribers.add(GroupSubscriber { user, join: seq, listeners: announced.listeners.clone() });
            announced.groups.push(group);
        }
    }

    /// Removes a user who left a group from the group's subscribers. Must be called after the leave record is
    /// dispatched. This is correct even if the user had already rejoined when they subscribed: their join record is
    /// dispatched later, and adds them again.
    pub fn leave(&mut self, group: ConversationId, user: UserId) {
        #[cfg(feature = "plants")]
        if logstore::plants::is_planted(logstore::plants::Plant::IgnoreLeave) {
            return;
        }
        let Some(announced) = self.users.get_mut(user) else { return };
        announced.groups.retain(|g| *g != group);
        self.remove_subscriber(group, user);
    }

    /// Calls the callback `hear` for every connection that receives the record at `seq`. For a large group, it does not
    /// call `hear`, and returns the connections in one list per gateway.
    #[must_use]
    pub fn for_each_recipient(
        &mut self,
        conversation: ConversationId,
        seq: SeqId,
        mut hear: impl FnMut(Listener),
    ) -> ListsByGateway {
        match conversation.name() {
            Some(ConversationName::Direct(low, high)) => {
                self.for_each_user_connection(low, &mut hear);
                if low != high {
                    self.for_each_user_connection(high, &mut hear);
                }
            }
            Some(ConversationName::Group(_)) => {
                if let Some(subscribers) = self.groups.get_mut(conversation) {
                    return subscribers.for_each_recipient(seq, hear);
                }
            }
            Some(ConversationName::System(user)) => self.for_each_user_connection(user, &mut hear),
            None => {}
        }
        ListsByGateway::new()
    }

    /// Calls `hear` for every connection of the conversation's current members.
    pub fn for_each_member_connection(&mut self, conversation: ConversationId, mut hear: impl FnMut(Listener)) {
        for (gateway, crowd) in self.for_each_recipient(conversation, SeqId(u64::MAX), &mut hear) {
            crowd.connections().iter().for_each(|&connection| hear(Listener { gateway, connection }));
        }
    }

    /// Whether a user is subscribed.
    pub fn has(&self, user: UserId) -> bool {
        self.users.get(user).is_some()
    }

    /// Returns the subscribed members of a group. Empty for other conversations.
    pub fn subscribers(&self, group: ConversationId) -> &[GroupSubscriber] {
        self.groups.get(group).map_or(&[][..], GroupSubscribers::as_slice)
    }

    /// Returns the subscribed members of a group or a 1:1 conversation, each with the seq_id from which they receive its
    /// records.
    pub fn members_with_joins(&self, conversation: ConversationId) -> Vec<(UserId, SeqId)> {
        let Some(ConversationName::Direct(low, high)) = conversation.name() else {
            return self.subscribers(conversation).iter().map(|member| (member.user, member.join)).collect();
        };
        let users = std::iter::once(low).chain((high != low).then_some(high));
        users.filter(|user| self.has(*user)).map(|user| (user, SeqId(0))).collect()
    }

    /// Like [`ShardSubscribers::members_with_joins`], without the seq_ids.
    pub fn subscribed_members(&self, conversation: ConversationId) -> Vec<UserId> {
        self.members_with_joins(conversation).into_iter().map(|(user, _)| user).collect()
    }

    /// Calls the callback `hear` for each connection of the users who joined the conversation after seq_id `after` and
    /// who receive the record with seq_id `upto`.
    pub fn for_each_later_joiner(
        &self,
        conversation: ConversationId,
        after: SeqId,
        upto: SeqId,
        hear: impl FnMut(Listener),
    ) {
        let later = self
            .subscribers(conversation)
            .iter()
            .filter(|subscriber| subscriber.join > after && subscriber.join <= upto);
        later.flat_map(|subscriber| &subscriber.listeners).copied().for_each(hear);
    }

    /// Calls the callback `hear` once for each of the user's subscribed connections.
    pub fn for_each_user_connection(&self, user: UserId, hear: &mut impl FnMut(Listener)) {
        if let Some(announced) = self.users.get(user) {
            announced.listeners.iter().copied().for_each(hear);
        }
    }

    fn remove_subscriber(&mut self, group: ConversationId, user: UserId) {
        let Some(subscribers) = self.groups.get_mut(group) else { return };
        subscribers.remove(user);
        if subscribers.is_empty() {
            self.groups.remove(group);
        }
    }
}

/// Adds a connection. Returns `false` if it was already present.
pub(super) fn add_listener(listeners: &mut Listeners, listener: Listener) -> bool {
    let is_new = !listeners.contains(&listener);
    if is_new {
        listeners.push(listener);
    }
    is_new
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: ConversationId = ConversationId(2 << 126 | 5);
    const ANN: UserId = UserId(1);
    const BEN: UserId = UserId(2);

    fn listener(connection: u64) -> Listener {
        Listener { gateway: GatewayId(1), connection: ConnectionId(connection) }
    }

    fn recipients(audience: &mut ShardSubscribers, conversation: ConversationId, seq: u64) -> Vec<u64> {
        let mut heard = Vec::new();
        let lists = audience.for_each_recipient(conversation, SeqId(seq), |l| heard.push(l.connection.0));
        heard.extend(lists.iter().flat_map(|(_, crowd)| crowd.connections()).map(|connection| connection.0));
        heard.sort_unstable();
        heard
    }

    fn remove_gateway(audience: &mut ShardSubscribers, gateway: u64) {
        audience.forget(GatewayId(gateway), &audience.users_at(GatewayId(gateway)));
    }

    #[test]
    fn a_direct_message_reaches_all_connections_of_both_users_without_a_subscriber_list() {
        let mut audience = ShardSubscribers::default();
        audience.announce(listener(1), ANN, std::iter::empty());
        audience.announce(listener(2), BEN, std::iter::empty());
        audience.announce(listener(3), BEN, std::iter::empty());
        assert_eq!(recipients(&mut audience, ConversationId::direct(ANN, BEN), 1), vec![1, 2, 3]);
        assert_eq!(recipients(&mut audience, ConversationId::direct(ANN, ANN), 1), vec![1]);
        assert_eq!(recipients(&mut audience, ConversationId::direct(BEN, UserId(9)), 1), vec![2, 3]);
    }

    #[test]
    fn the_leave_record_is_the_last_that_a_leaver_receives() {
        let mut audience = ShardSubscribers::default();
        audience.announce(listener(1), ANN, [(GROUP, SeqId(1))].into_iter());
        assert_eq!(recipients(&mut audience, GROUP, 4), vec![1]);
        audience.leave(GROUP, ANN);
        assert_eq!(recipients(&mut audience, GROUP, 5), Vec::<u64>::new());
        assert!(audience.groups.is_empty() && audience.users.get(ANN).unwrap().groups.is_empty());
    }

    #[test]
    fn a_second_subscription_before_a_leave_is_dispatched_does_not_remove_the_first_connection() {
        let mut audience = ShardSubscribers::default();
        audience.announce(listener(1), ANN, [(GROUP, SeqId(1))].into_iter());
        // A second device subscribes after the leave record is applied but before it is dispatched.
        audience.announce(listener(2), ANN, std::iter::empty());
        assert_eq!(recipients(&mut audience, GROUP, 4), vec![1, 2]);
    }

    #[test]
    fn membership_records_older_than_a_subscription_do_not_change_it() {
        let mut audience = ShardSubscribers::default();
        // At the time of subscribing, the user had joined at record 1, left at 4 and rejoined at 8.
        audience.announce(listener(1), ANN, [(GROUP, SeqId(8))].into_iter());
        audience.join(GROUP, ANN, SeqId(1));
        audience.leave(GROUP, ANN);
        audience.join(GROUP, ANN, SeqId(8));
        assert_eq!(recipients(&mut audience, GROUP, 8), vec![1]);
        assert_eq!(recipients(&mut audience, GROUP, 7), Vec::<u64>::new());
    }

    #[test]
    fn a_lost_gateway_removes_only_its_own_connections() {
        let mut audience = ShardSubscribers::default();
        let elsewhere = Listener { gateway: GatewayId(2), connection: ConnectionId(9) };
        audience.announce(listener(1), ANN, [(GROUP, SeqId(1))].into_iter());
        audience.announce(elsewhere, ANN, std::iter::empty());
        audience.announce(listener(2), BEN, [(GROUP, SeqId(1))].into_iter());
        remove_gateway(&mut audience, 1);
        assert_eq!(recipients(&mut audience, GROUP, 2), vec![9]);
        remove_gateway(&mut audience, 2);
        assert!(audience.is_empty() && audience.groups.is_empty());
    }

    #[test]
    fn a_reconnected_gateway_keeps_its_connections_when_its_first_link_ends() {
        let mut audience = ShardSubscribers::default();
        let again = Listener { gateway: GatewayId(2), ..listener(1) };
        audience.announce(listener(1), ANN, [(GROUP, SeqId(1))].into_iter());
        audience.announce(again, ANN, std::iter::empty());
        remove_gateway(&mut audience, 1);
        // A subscription arrived late over the gateway's old, already removed link to this node. Undo that
        // subscription.
        audience.detach(listener(1), ANN);
        assert_eq!(recipients(&mut audience, GROUP, 2), vec![1]);
        audience.detach(again, ANN);
        assert!(audience.is_empty() && audience.groups.is_empty());
    }

    #[test]
    fn merged_audiences_keep_the_subscriptions_of_both() {
        let (mut audience, mut other) = (ShardSubscribers::default(), ShardSubscribers::default());
        // `audience` reflects a later state than `other`: in between, Ann left the group and rejoined, and Ben left.
        audience.announce(listener(1), ANN, [(GROUP, SeqId(9))].into_iter());
        audience.announce(listener(2), BEN, std::iter::empty());
        other.announce(listener(3), ANN, [(GROUP, SeqId(1))].into_iter());
        other.announce(listener(4), BEN, [(GROUP, SeqId(2))].into_iter());
        other.announce(listener(5), UserId(3), [(GROUP, SeqId(3))].into_iter());
        audience.take_in(other);
        assert_eq!(recipients(&mut audience, GROUP, 8), vec![1, 2, 3, 4, 5]);
        assert_eq!(recipients(&mut audience, ConversationId::direct(ANN, UserId(3)), 1), vec![1, 3, 5]);
        audience.leave(GROUP, ANN);
        audience.leave(GROUP, BEN);
        assert_eq!(recipients(&mut audience, GROUP, 8), vec![5]);
        remove_gateway(&mut audience, 1);
        assert!(audience.is_empty() && audience.groups.is_empty());
    }

    #[test]
    fn a_late_detach_removes_only_its_own_connection() {
        let mut audience = ShardSubscribers::default();
        audience.announce(listener(1), ANN, [(GROUP, SeqId(1))].into_iter());
        audience.announce(listener(2), ANN, [(GROUP, SeqId(1))].into_iter());
        audience.detach(listener(1), ANN);
        audience.detach(listener(1), ANN);
        assert_eq!(recipients(&mut audience, GROUP, 2), vec![2]);
        audience.detach(listener(2), ANN);
        assert!(audience.is_empty() && audience.groups.is_empty());
    }
}
