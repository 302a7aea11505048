//! Subscriber lists for large groups, one per gateway. A gateway receives each record together with the shared list of
//! its recipients, so no per-member lookup is needed.
//!
//! Invariants:
//!
//! - A subscriber list never changes once it has been passed to a gateway.
//! - All records share the same list until a connection is added or removed.
//! - Each subscriber list records which connections were added and removed since the previous list. Code that has the
//!   previous list therefore need not compare the two.

use std::mem::take;
use std::sync::{Arc, Weak};

use logstore::id::ConnectionId;
use smallvec::SmallVec;

use super::{GatewayId, Listener};

/// A group's subscriber list is normally rebuilt when a record is dispatched. If the group is idle, the list is rebuilt
/// only after at least this many connections have been added or removed.
const CHANGES_BEFORE_REBUILD_MIN: usize = 64;

/// The connections at one gateway that receive a large group's records.
#[derive(Debug, Default)]
pub struct LargeGroupSubscribers {
    /// The subscribed connections, in ascending order.
    connections: Vec<ConnectionId>,
    /// The previous version of this list. The next two fields hold the connections added and removed since, in
    /// ascending order.
    before: Weak<LargeGroupSubscribers>,
    came: Vec<ConnectionId>,
    gone: Vec<ConnectionId>,
}

impl LargeGroupSubscribers {
    /// Returns the connections in ascending order.
    pub fn connections(&self) -> &[ConnectionId] {
        &self.connections
    }

    /// Returns a copy of this list of connections with the given changes applied: `true` adds a connection and `false`
    /// removes it. The last change for each connection wins.
    pub fn after(
        self: &Arc<LargeGroupSubscribers>,
        mut changes: Vec<(ConnectionId, bool)>,
    ) -> Arc<LargeGroupSubscribers> {
        changes.sort_by_key(|(connection, _)| *connection);
        let connections = Vec::with_capacity(self.connections.len() + changes.len());
        let mut next =
            LargeGroupSubscribers { connections, before: Arc::downgrade(self), ..LargeGroupSubscribers::default() };
        let mut rest = &self.connections[..];
        for of_one in changes.chunk_by(|a, b| a.0 == b.0) {
            let (connection, is_there) = of_one[of_one.len() - 1];
            let (smaller, others) = rest.split_at(rest.partition_point(|other| *other < connection));
            next.connections.extend_from_slice(smaller);
            next.connections.extend(is_there.then_some(connection));
            let was_there = others.first() == Some(&connection);
            rest = &others[usize::from(was_there)..];
            next.came.extend((is_there && !was_there).then_some(connection));
            next.gone.extend((was_there && !is_there).then_some(connection));
        }
        next.connections.extend_from_slice(rest);
        next.connections.shrink_to_fit();
        Arc::new(next)
    }

    /// Compares this subscriber list with `other`, another list for the same group. Returns the connections added since
    /// `other` and the connections removed, each in ascending order.
    pub fn since(
        self: &Arc<LargeGroupSubscribers>,
        other: &Arc<LargeGroupSubscribers>,
    ) -> (Vec<ConnectionId>, Vec<ConnectionId>) {
        if Arc::ptr_eq(self, other) {
            return (Vec::new(), Vec::new());
        }
        if std::ptr::eq(self.before.as_ptr(), Arc::as_ptr(other)) {
            return (self.came.clone(), self.gone.clone());
        }
        (
            sorted_difference(&self.connections, &other.connections),
            sorted_difference(&other.connections, &self.connections),
        )
    }
}

/// Returns the items of `list` that are not in `other`. Both must be in ascending order.
fn sorted_difference(list: &[ConnectionId], other: &[ConnectionId]) -> Vec<ConnectionId> {
    let mut others = other.iter().peekable();
    let is_alone = |one: &ConnectionId| {
        while others.next_if(|other| *other < one).is_some() {}
        others.peek() != Some(&one)
    };
    list.iter().copied().filter(is_alone).collect()
}

/// A large group's subscriber list for each gateway.
pub(super) type ListsByGateway = Vec<(GatewayId, Arc<LargeGroupSubscribers>)>;

/// The per-gateway subscriber lists of one large group, updated as its members connect and disconnect.
#[derive(Default)]
pub(super) struct SubscriberLists(SmallVec<[GatewaySubscriberList; 1]>);

/// A large group's subscribed connections at one gateway: the list as it was last built, plus the changes since then.
struct GatewaySubscriberList {
    gateway: GatewayId,
    crowd: Arc<LargeGroupSubscribers>,
    /// Connections added (`true`) and removed (`false`) since the subscriber list in `crowd` was built.
    changes: Vec<(ConnectionId, bool)>,
    /// The number of connections once the pending `changes` are applied.
    count: usize,
}

impl SubscriberLists {
    /// Adds a member's connection.
    pub fn insert_connection(&mut self, listener: Listener) {
        let known = self.0.iter().position(|kept| kept.gateway == listener.gateway);
        let at = known.unwrap_or_else(|| {
            self.0.push(GatewaySubscriberList {
                gateway: listener.gateway,
                crowd: Arc::default(),
                changes: Vec::new(),
                count: 0,
            });
            self.0.len() - 1
        });
        self.0[at].count += 1;
        self.0[at].record_subscriber_change(listener.connection, true);
    }

    /// Removes a connection that was added earlier. A gateway with no connections left is dropped.
    pub fn remove_connection(&mut self, listener: Listener) {
        let Some(at) = self.0.iter().position(|kept| kept.gateway == listener.gateway) else { return };
        self.0[at].count -= 1;
        if self.0[at].count == 0 {
            self.0.swap_remove(at);
        } else {
            self.0[at].record_subscriber_change(listener.connection, false);
        }
    }

    /// Returns the current subscriber list of each gateway.
    pub fn all(&mut self) -> ListsByGateway {
        self.0.iter_mut().map(|kept| (kept.gateway, kept.current_subscribers())).collect()
    }

    /// Returns each gateway's current subscriber list, leaving out the given connections.
    pub fn subscribers_excluding(&mut self, some: &[Listener]) -> ListsByGateway {
        let mut lists = self.all();
        for (gateway, crowd) in &mut lists {
            let here = some.iter().filter(|listener| listener.gateway == *gateway);
            let gone: Vec<_> = here.map(|listener| (listener.connection, false)).collect();
            if !gone.is_empty() {
                *crowd = crowd.after(gone);
            }
        }
        lists.retain(|(_, crowd)| !crowd.connections.is_empty());
        lists
    }
}

impl GatewaySubscriberList {
    fn record_subscriber_change(&mut self, connection: ConnectionId, is_there: bool) {
        self.changes.push((connection, is_there));
        if self.changes.len() > CHANGES_BEFORE_REBUILD_MIN.max(self.crowd.connections.len() / 4) {
            self.current_subscribers();
        }
    }

    fn current_subscribers(&mut self) -> Arc<LargeGroupSubscribers> {
        if !self.changes.is_empty() {
            self.crowd = self.crowd.after(take(&mut self.changes));
        }
        Arc::clone(&self.crowd)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn listener(connection: u64) -> Listener {
        Listener { gateway: GatewayId(connection % 2), connection: ConnectionId(connection) }
    }

    #[test]
    fn records_share_a_subscriber_list_until_a_member_connects_or_disconnects() {
        let mut crowds = SubscriberLists::default();
        (0..1000).for_each(|connection| crowds.insert_connection(listener(connection)));
        let (first, second) = (crowds.all(), crowds.all());
        assert!(first.iter().zip(&second).all(|(a, b)| Arc::ptr_eq(&a.1, &b.1)));
        crowds.remove_connection(listener(4));
        crowds.insert_connection(listener(2000));
        let third = crowds.all();
        assert_eq!(third[0].1.since(&first[0].1), (vec![ConnectionId(2000)], vec![ConnectionId(4)]));
        assert!(Arc::ptr_eq(&third[1].1, &first[1].1), "nobody came to the other gateway");
    }

    #[test]
    fn an_idle_groups_subscriber_list_is_bounded_by_its_connection_count() {
        let mut crowds = SubscriberLists::default();
        crowds.insert_connection(listener(0));
        for connection in (2..100_000).step_by(2) {
            crowds.insert_connection(listener(connection));
            crowds.remove_connection(listener(connection));
            assert!(crowds.0[0].changes.len() <= CHANGES_BEFORE_REBUILD_MIN);
        }
        crowds.remove_connection(listener(0));
        assert!(crowds.0.is_empty());
    }

    proptest! {
        #[test]
        fn a_subscriber_list_records_its_delta_from_the_previous_list(
            steps in prop::collection::vec(prop::collection::vec((0u64..30, any::<bool>()), 0..20), 1..9),
        ) {
            let (mut crowd, mut there) = (Arc::<LargeGroupSubscribers>::default(), BTreeSet::new());
            for changes in steps {
                let changes = changes.into_iter().map(|(connection, comes)| (ConnectionId(connection), comes));
                let changes: Vec<_> = changes.collect();
                for (connection, comes) in &changes {
                    if *comes { there.insert(*connection) } else { there.remove(connection) };
                }
                let next = crowd.after(changes);
                prop_assert!(next.connections().iter().eq(&there));
                let (came, gone) = next.since(&crowd);
                prop_assert_eq!(came, sorted_difference(&next.connections, &crowd.connections));
                prop_assert_eq!(gone, sorted_difference(&crowd.connections, &next.connections));
                crowd = next;
            }
        }
    }
}
