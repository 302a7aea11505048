//! One announcement for all shards of a node, answered at once for those on which the device has missed nothing: as a rule nearly all.
//!
//! What always holds: nothing here waits or reads a file, and its work is bounded; a shard on which the user is nowhere is not even locked.
//! Where there is no answer the connection is announced to that shard by itself ([`super::attach`]).

use logstore::id::{LogIndex, ShardId, UserId};
use parking_lot::Mutex;
use sequencer::state::Look;
use smallvec::SmallVec;

use super::attach::{changed, seat_in};
use super::{Hub, Listener, ShardTail, Tails};

/// Conversations that are looked at for one announcement: a fifth of a millisecond.
pub(super) const LOOKED_AT_MAX: usize = 256;

impl Tails {
    /// Announces a connection on the shards of `cursors`, which ascend. Returns those on which the device has missed nothing, as far as that
    /// can be said without waiting, each with the entry above which live deliveries are complete. From here on the gateway may get
    /// deliveries of any shard for this connection.
    pub fn announce_to_all(
        &self,
        listener: Listener,
        user: UserId,
        cursors: &[(ShardId, LogIndex)],
    ) -> Vec<(ShardId, LogIndex)> {
        let mut answers = Vec::with_capacity(cursors.len());
        // Before the marks are looked at: they are of these entries at least.
        answers.extend(self.named(cursors).map(|(tail, _)| (tail.id, tail.dispatched())));
        let nowhere = self.whereabouts.wait(listener, user);
        let (mut named, mut looks) = (self.named(cursors), LOOKED_AT_MAX);
        answers.retain_mut(|(shard, as_of)| {
            let Some((tail, cursor)) = named.next() else { return false };
            if nowhere.has(*shard) && cursor <= *as_of {
                return true;
            }
            let (shard, who) = (&tail.shard, (listener, user));
            let answer = shard.look_in_memory(|state, _| announce_unchanged(state, &tail.hub, who, cursor, &mut looks));
            answer.flatten().inspect(|applied| *as_of = *applied).is_some()
        });
        answers
    }

    /// Each cursor with its shard, up to the first that has none.
    fn named(&self, cursors: &[(ShardId, LogIndex)]) -> impl Iterator<Item = (&ShardTail, LogIndex)> {
        let mut tails = self.tails.iter();
        cursors.iter().map_while(move |(shard, cursor)| Some((&**tails.find(|tail| tail.id == *shard)?, *cursor)))
    }
}

/// Puts the connection of a device that has missed nothing into the audience, and says as of which entry. `None`, and nothing is done, if
/// there may be something to tell, or more conversations than `looks` are left.
pub(super) fn announce_unchanged(
    state: &Look<'_>,
    hub: &Mutex<Hub>,
    (listener, user): (Listener, UserId),
    cursor: LogIndex,
    looks: &mut usize,
) -> Option<LogIndex> {
    // Who has been told nothing yet has news wherever he has a conversation.
    if state.applied() < cursor || (cursor == LogIndex(0) && state.is_somewhere(user)) {
        return None;
    }
    let (places, mut seats) = (state.places_of(user), SmallVec::<[_; 4]>::new());
    *looks = looks.checked_sub(places.len())?;
    for (id, member) in places.into_iter().filter_map(|id| Some((id, state.member(id, user)?))) {
        if changed(state, id, member, cursor).is_some() {
            return None;
        }
        seats.extend(seat_in(id, member));
    }
    state.is_complete().then(|| {
        hub.lock().announce(listener, user, seats.into_iter());
        state.applied()
    })
}
