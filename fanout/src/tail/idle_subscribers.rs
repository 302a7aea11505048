//! Idle subscribers: connected users whom a shard need not track because they have no conversation there. This applies
//! to most users on most shards.
//!
//! The connections of idle subscribers are kept ("parked") in one table for the whole node. When a log entry gives a
//! user their first conversation on a shard, the user's connections become subscribers of that shard. This happens
//! before any record of that entry is dispatched.
//!
//! Invariants:
//!
//! - A query may report that a user has no conversation on a shard. In that case the user had none in any log entry
//!   dispatched before the query, and will not miss anything in later entries.
//! - The dispatcher first adds the user to the shard's Bloom filter of members, and then checks for the user's parked
//!   (idle) connections. A connection that is being parked reads the filter under the same lock. So either the
//!   dispatcher finds the parked connection, or the connection finds the user in the filter.
//! - A shard's Bloom filter is incomplete if some of the shard's log entries were never seen by a dispatcher. While it
//!   is incomplete, every user is assumed to have a conversation on that shard.

use std::hash::BuildHasher;

use hashbrown::DefaultHashBuilder;
use logstore::id::{ShardId, UserId};
use parking_lot::Mutex;
use sequencer::ShardScale;
use smallvec::SmallVec;

use super::filter_gaps::IncompleteMembershipFilters;
use super::membership_filter::{MembershipFilters, ShardMask};
use super::prefetch_map::PrefetchMap;
use super::{GatewayId, Hub, Listener};
use crate::yield_now;

/// The number of separately locked hash tables (stripes) that hold parked connections. With a million users, each table
/// holds 4,000 users and can double in size in 0.1 ms.
const LOCK_STRIPES: usize = 256;

/// The parked connections of each user. A connection is parked (idle) on a shard if its user has no conversation there.
/// Each connection is listed with the set of shards on which it is parked.
type ParkedConnections = PrefetchMap<UserId, SmallVec<[(Listener, ShardMask); 1]>>;

/// A node's idle subscribers. A connection is idle on each shard where its user has no conversation, and is tracked
/// here instead of by that shard. Lock order: a table in `waiting` may be locked while holding the lock of a shard's
/// `Hub`, never the other way round.
pub(super) struct IdleSubscribers {
    pub filters: MembershipFilters,
    pub gaps: IncompleteMembershipFilters,
    hasher: DefaultHashBuilder,
    waiting: Box<[Mutex<ParkedConnections>]>,
}

impl IdleSubscribers {
    /// Creates an empty table of idle subscribers. Every shard's Bloom filter of members starts empty too.
    pub fn new(scale: ShardScale) -> IdleSubscribers {
        let waiting = std::iter::repeat_with(Mutex::default).take(LOCK_STRIPES).collect();
        IdleSubscribers {
            filters: MembershipFilters::new(scale),
            gaps: IncompleteMembershipFilters::default(),
            hasher: DefaultHashBuilder::default(),
            waiting,
        }
    }

    /// Returns the shards on which the user has no conversation, and registers the connection as an idle subscriber of
    /// them. The connection is subscribed to such a shard when the user gets a conversation there.
    pub fn park_connection(&self, listener: Listener, user: UserId) -> ShardMask {
        self.park_on(!ShardMask::default(), listener, user)
    }

    /// Like [`IdleSubscribers::park_connection`], for `shards` only.
    pub fn park_on(&self, shards: ShardMask, listener: Listener, user: UserId) -> ShardMask {
        let mut waiting = self.lock_stripe_for(user).lock();
        waiting.prefetch(user);
        // The order of the two reads matters: first the set of shards with incomplete Bloom filters, then the filters.
        // A filter is marked complete only after its bits are set, so a filter that was complete at the first read has
        // all its bits at the second.
        let nowhere = !(!shards | self.gaps.shard_mask() | self.filters.of(user));
        let connections = waiting.or_default(user);
        match connections.iter_mut().find(|(known, _)| *known == listener) {
            Some((_, lanes)) => *lanes = *lanes | nowhere,
            None => connections.push((listener, nowhere)),
        }
        nowhere
    }

    /// Adds the idle ("parked") connections of `users` to the shard's subscribers in `hub`. They were parked because
    /// the users had no conversation on the shard. Call this before dispatching the log entry that gave them one.
    /// `receiver` maps the id under which a connection is parked to the id that receives this shard, if there is one.
    pub fn subscribe_parked(
        &self,
        shard: ShardId,
        users: &[UserId],
        hub: &Mutex<Hub>,
        receiver: impl Fn(GatewayId) -> Option<GatewayId>,
    ) {
        for &user in users {
            self.filters.set(user, shard);
            // Take the lock on the shard's subscribers (`hub`) separately for each user, so that it is never held for
            // long. One log entry can add thousands of users, and a subscription that waits for this lock blocks the
            // shard's state machine.
            let mut hub = hub.lock();
            let waiting = self.lock_stripe_for(user).lock();
            for (listener, _) in waiting.get(user).into_iter().flatten().filter(|(_, lanes)| lanes.has(shard)) {
                if let Some(gateway) = receiver(listener.gateway) {
                    hub.announce(Listener { gateway, ..*listener }, user, std::iter::empty());
                }
            }
        }
    }

    /// Removes a parked connection (one that is waiting for its user's first conversation on some shard). Call this
    /// before removing the connection from the shards' subscriber sets (hubs), because a parked connection can still be
    /// added to them.
    pub fn detach(&self, listener: Listener, user: UserId) {
        let mut waiting = self.lock_stripe_for(user).lock();
        let Some(connections) = waiting.get_mut(user) else { return };
        connections.retain(|(known, _)| *known != listener);
        if connections.is_empty() {
            waiting.remove(user);
        }
    }

    /// Removes all of a gateway's connections from the set of idle subscribers.
    pub async fn forget(&self, gateway: GatewayId) {
        for stripe in &self.waiting {
            stripe.lock().retain(|connections| {
                connections.retain(|(listener, _)| listener.gateway != gateway);
                !connections.is_empty()
            });
            yield_now().await;
        }
    }

    fn lock_stripe_for(&self, user: UserId) -> &Mutex<ParkedConnections> {
        &self.waiting[self.hasher.hash_one(user) as usize % LOCK_STRIPES]
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::{ConnectionId, ConversationId};

    use super::*;

    const ANN: UserId = UserId(1);
    const SHARD: ShardId = ShardId(1);

    fn listener(gateway: u64, connection: u64) -> Listener {
        Listener { gateway: GatewayId(gateway), connection: ConnectionId(connection) }
    }

    /// Gives Ann a conversation on the shard, and returns the connections that this subscribes.
    fn connections_subscribed_on_join(idle: &IdleSubscribers) -> Vec<u64> {
        let hub = Mutex::new(Hub::new(SHARD));
        idle.subscribe_parked(SHARD, &[ANN], &hub, Some);
        let listeners = hub.lock().listeners(ConversationId::system(ANN));
        listeners.into_iter().flat_map(|(_, connections)| connections).map(|connection| connection.0).collect()
    }

    #[test]
    fn a_parked_connection_is_subscribed_when_its_user_gets_a_first_conversation() {
        let idle = IdleSubscribers::new(ShardScale::default());
        assert!(idle.park_connection(listener(1, 1), ANN).has(SHARD));
        assert_eq!(connections_subscribed_on_join(&idle), [1]);
        assert_eq!(idle.park_connection(listener(1, 2), ANN), !ShardMask::of(SHARD));
        assert_eq!(
            connections_subscribed_on_join(&idle),
            [1],
            "the second may be on its way from another replica, and behind"
        );
    }

    #[tokio::test]
    async fn a_detached_connection_or_lost_gateway_leaves_nothing_behind() {
        let idle = IdleSubscribers::new(ShardScale::default());
        for listener in [listener(1, 1), listener(1, 2), listener(2, 3)] {
            idle.park_connection(listener, ANN);
        }
        idle.detach(listener(1, 1), ANN);
        idle.forget(GatewayId(2)).await;
        assert_eq!(connections_subscribed_on_join(&idle), [2]);
        idle.detach(listener(1, 2), ANN);
        assert!(idle.lock_stripe_for(ANN).lock().is_empty());
    }

    #[test]
    fn no_connection_is_parked_on_a_shard_with_an_incomplete_filter() {
        let idle = IdleSubscribers::new(ShardScale::default());
        idle.gaps.open(SHARD);
        assert_eq!(idle.park_connection(listener(1, 1), ANN), !ShardMask::of(SHARD));
    }
}
