//! One announcement for all shards of a node, answered at once for those on which the device has missed nothing: as a rule nearly all.
//!
//! What always holds: nothing here waits or reads a file, and its work is bounded; a shard on which the user is nowhere is not even locked.
//! Where there is no answer the connection is announced to that shard by itself ([`super::attach`]).

use logstore::id::{LogIndex, ShardId, UserId};
use parking_lot::Mutex;
use sequencer::state::{Look, ask_for_rows_of};
use smallvec::SmallVec;

use super::attach::{changed, is_group, seat_in};
use super::{Hub, Listener, ShardTail, Tails};

/// Conversations that are looked at for one announcement: a fifth of a millisecond.
pub(super) const LOOKED_AT_MAX: usize = 256;
/// Shards whose waits for memory pass together.
const IN_STEP: usize = 4;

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
        // Before the marks are looked at: they are of these entries at least.
        let mut answers = self.dispatched_of(cursors);
        let nowhere = self.whereabouts.wait(listener, user);
        // Those that have to be looked at, each with its place among the answers.
        let (mut tails, mut open) = (self.tails.iter(), SmallVec::<[(usize, &ShardTail); 2 * IN_STEP]>::new());
        for (at, (&(shard, as_of), &(_, cursor))) in answers.iter().zip(cursors).enumerate() {
            if !nowhere.has(shard) || cursor > as_of {
                open.push((at, tails.find(|tail| tail.id == shard).expect("it has said what it has handed out")));
            }
        }
        let mut looks = LOOKED_AT_MAX;
        // From the last: who is taken out moves none that is still to come.
        for some in open.rchunks(IN_STEP) {
            if looks > 0 {
                ask_ahead(some.iter().map(|(_, tail)| *tail), user);
            }
            for &(at, ShardTail { shard, hub, .. }) in some.iter().rev() {
                let (who, cursor) = ((listener, user), cursors[at].1);
                let answer = shard.look_in_memory(|state, _| announce_unchanged(state, hub, who, cursor, &mut looks));
                match answer.flatten() {
                    Some(applied) => answers[at].1 = applied,
                    None => _ = answers.remove(at),
                }
            }
        }
        answers
    }

    /// The last entry that was handed out of each cursor's shard, up to the first that is not here.
    fn dispatched_of(&self, cursors: &[(ShardId, LogIndex)]) -> Vec<(ShardId, LogIndex)> {
        let (mut tails, mut dispatched) = (self.tails.iter(), Vec::with_capacity(cursors.len()));
        let of = |&(shard, _): &_| Some((shard, tails.find(|tail| tail.id == shard)?.dispatched()));
        dispatched.extend(cursors.iter().map_while(of));
        dispatched
    }
}

/// Has memory bring at once what announcing a user to these shards looks at. It holds them all for a microsecond and waits for no lock: a
/// shard that is busy is left out.
fn ask_ahead<'a>(tails: impl Iterator<Item = &'a ShardTail>, user: UserId) {
    let (mut states, mut hubs) = (SmallVec::<[_; IN_STEP]>::new(), SmallVec::<[_; IN_STEP]>::new());
    for (state, hub) in tails.filter_map(|tail| Some((tail.shard.try_state()?, tail.hub.try_lock()?))) {
        states.push(state);
        hubs.push(hub);
    }
    hubs.iter().for_each(|hub| hub.audience().ask_for_user(user));
    ask_for_rows_of(user, &states, |at, id| {
        if is_group(id) {
            hubs[at].audience().ask_for_group(id);
        }
    });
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
