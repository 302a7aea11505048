//! Which other nodes have a watcher of a user's presence.
//!
//! Where shards are placed on some of the nodes, a presence change goes only to these nodes.
//!
//! Invariants: a node stays listed for at least [`Presences::WATCH`] after it last asked, unless the table is full. It is
//! dropped within twice that time, whether or not any further request arrives.

use hashbrown::HashMap;
use logstore::id::{NodeId, TimeMs, UserId};
use smallvec::SmallVec;

use super::Presences;

/// The maximum number of users per period. Changes of further users reach their watchers with the periodic recheck.
const WATCHED_USERS_MAX: usize = 1 << 22;

type NodesByUser = HashMap<UserId, SmallVec<[NodeId; 2]>>;

/// The nodes that want to hear of each user's presence changes.
#[derive(Debug, Default)]
pub struct WatchingNodes {
    /// The number of the current period of length [`Presences::WATCH`].
    period: u64,
    /// The requests of the current and of the previous period.
    current: NodesByUser,
    previous: NodesByUser,
}

impl WatchingNodes {
    /// Records that `node` has watchers of `users`, or renews that.
    pub fn add(&mut self, node: NodeId, users: impl IntoIterator<Item = UserId>, now: TimeMs) {
        self.expire(now);
        for user in users {
            if self.current.len() < WATCHED_USERS_MAX || self.current.contains_key(&user) {
                let nodes = self.current.entry(user).or_default();
                nodes.retain(|other| *other != node);
                nodes.push(node);
            }
        }
    }

    /// The nodes with a watcher of `user`, ascending.
    pub fn of(&self, user: UserId) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = [&self.current, &self.previous]
            .into_iter()
            .filter_map(|period| period.get(&user))
            .flatten()
            .copied()
            .collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Drops the requests that were not renewed during a whole period.
    pub fn expire(&mut self, now: TimeMs) {
        let period = now.0 / Presences::WATCH.as_millis() as u64;
        if period != self.period {
            let ended = std::mem::take(&mut self.current);
            // A clock that was set back also ends a period, and keeps its requests.
            self.previous = if period <= self.period + 1 { ended } else { NodesByUser::new() };
            self.period = period;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_listed_until_it_has_not_asked_for_a_whole_period() {
        let (ann, ben, period) = (UserId(1), UserId(2), Presences::WATCH.as_millis() as u64);
        let mut watching = WatchingNodes::default();
        watching.add(NodeId(5), [ann, ben, ann], TimeMs(period - 1));
        watching.add(NodeId(3), [ann], TimeMs(period));
        watching.add(NodeId(5), [ann], TimeMs(2 * period - 1));
        assert_eq!((watching.of(ann), watching.of(ben)), (vec![NodeId(3), NodeId(5)], vec![NodeId(5)]));
        watching.expire(TimeMs(2 * period));
        assert_eq!((watching.of(ann).len(), watching.of(ben).len()), (2, 0));
        watching.expire(TimeMs(4 * period));
        assert!(watching.of(ann).is_empty());
    }
}
