//! Who needs no place in the audience of a shard, for he has no conversation there: most users, on most shards.
//!
//! Their connections wait here, once for the whole node. The entry that gives a user his first row on a shard brings them into its audience,
//! before anything of it is handed out.
//!
//! What always holds: who is said to be nowhere on a shard had no row there in any entry that was handed out before he was asked about, and
//! misses nothing of those that follow. A dispatcher marks him and then looks who waits; whoever lets him wait looks at the marks under the
//! same lock: one of the two sees the other. Of a shard with a gap, entries that no dispatcher has seen, nobody is said to be nowhere.

use std::hash::BuildHasher;

use hashbrown::DefaultHashBuilder;
use logstore::id::{ShardId, UserId};
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::gaps::Gaps;
use super::map::Map;
use super::marks::{Lanes, Marks};
use super::{GatewayId, Hub, Listener};
use crate::give_way;

/// Tables of those who wait: of a million users one has 4,000, and doubles in a tenth of a millisecond.
const STRIPES: usize = 256;

/// The connections of users, each with the shards at which it waits.
type Waiting = Map<UserId, SmallVec<[(Listener, Lanes); 1]>>;

/// Of all shards of a node. A stripe is locked inside a hub's lock, never the other way round.
pub(super) struct Whereabouts {
    pub marks: Marks,
    pub gaps: Gaps,
    hasher: DefaultHashBuilder,
    waiting: Box<[Mutex<Waiting>]>,
}

impl Whereabouts {
    /// Of shards that are empty.
    pub fn new() -> Whereabouts {
        let waiting = std::iter::repeat_with(Mutex::default).take(STRIPES).collect();
        Whereabouts { marks: Marks::new(), gaps: Gaps::default(), hasher: DefaultHashBuilder::default(), waiting }
    }

    /// The shards on which a user is nowhere. His connection waits at them from now on.
    pub fn wait(&self, listener: Listener, user: UserId) -> Lanes {
        let mut waiting = self.stripe(user).lock();
        waiting.ask_for(user);
        // Gaps first: one is closed after its marks are set.
        let nowhere = !(self.gaps.lanes() | self.marks.of(user));
        let connections = waiting.or_default(user);
        match connections.iter_mut().find(|(known, _)| *known == listener) {
            Some((_, lanes)) => *lanes = *lanes | nowhere,
            None => connections.push((listener, nowhere)),
        }
        nowhere
    }

    /// An entry that is about to be handed out has given these users rows.
    pub fn place(&self, shard: ShardId, users: &[UserId], hub: &Mutex<Hub>) {
        for &user in users {
            self.marks.set(user, shard);
            // For each anew: thousands come with one entry, and an announcement waits for this lock while apply waits for it.
            let mut hub = hub.lock();
            let waiting = self.stripe(user).lock();
            for (listener, _) in waiting.get(user).into_iter().flatten().filter(|(_, lanes)| lanes.has(shard)) {
                hub.announce(*listener, user, std::iter::empty());
            }
        }
    }

    /// A connection waits no more. Called before it is taken out of the hubs: until then it may be put into one.
    pub fn detach(&self, listener: Listener, user: UserId) {
        let mut waiting = self.stripe(user).lock();
        let Some(connections) = waiting.get_mut(user) else { return };
        connections.retain(|(known, _)| *known != listener);
        if connections.is_empty() {
            waiting.remove(user);
        }
    }

    /// The same of every connection of a gateway.
    pub async fn forget(&self, gateway: GatewayId) {
        for stripe in &self.waiting {
            stripe.lock().retain(|connections| {
                connections.retain(|(listener, _)| listener.gateway != gateway);
                !connections.is_empty()
            });
            give_way().await;
        }
    }

    fn stripe(&self, user: UserId) -> &Mutex<Waiting> {
        &self.waiting[self.hasher.hash_one(user) as usize % STRIPES]
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::{ConnectionId, ConversationId};

    use super::*;

    const ANN: UserId = UserId(1);
    const HERE: ShardId = ShardId(1);

    fn listener(gateway: u64, connection: u64) -> Listener {
        Listener { gateway: GatewayId(gateway), connection: ConnectionId(connection) }
    }

    /// Who of Ann's connections is in the audience when she has been given a row.
    fn placed(whereabouts: &Whereabouts) -> Vec<u64> {
        let hub = Mutex::new(Hub::new(HERE));
        whereabouts.place(HERE, &[ANN], &hub);
        let listeners = hub.lock().listeners(ConversationId::system(ANN));
        listeners.into_iter().flat_map(|(_, connections)| connections).map(|connection| connection.0).collect()
    }

    #[test]
    fn who_waits_comes_into_the_audience_with_his_first_row_and_nobody_waits_there_afterwards() {
        let whereabouts = Whereabouts::new();
        assert!(whereabouts.wait(listener(1, 1), ANN).has(HERE));
        assert_eq!(placed(&whereabouts), [1]);
        assert_eq!(whereabouts.wait(listener(1, 2), ANN), !Lanes::of(HERE));
        assert_eq!(placed(&whereabouts), [1], "the second may be on its way from another replica, and behind");
    }

    #[tokio::test]
    async fn who_has_gone_by_himself_or_with_his_gateway_leaves_nothing_behind() {
        let whereabouts = Whereabouts::new();
        for listener in [listener(1, 1), listener(1, 2), listener(2, 3)] {
            whereabouts.wait(listener, ANN);
        }
        whereabouts.detach(listener(1, 1), ANN);
        whereabouts.forget(GatewayId(2)).await;
        assert_eq!(placed(&whereabouts), [2]);
        whereabouts.detach(listener(1, 2), ANN);
        assert!(whereabouts.stripe(ANN).lock().is_empty());
    }

    #[test]
    fn nobody_waits_at_a_shard_with_a_gap() {
        let whereabouts = Whereabouts::new();
        whereabouts.gaps.open(HERE);
        assert_eq!(whereabouts.wait(listener(1, 1), ANN), !Lanes::of(HERE));
    }
}
