//! The fast path for subscribing to all shards of a node at once. It responds immediately for the shards on which the
//! device has missed nothing, which is usually nearly all of them.
//!
//! Invariants:
//!
//! - The fast path never waits or reads a file, and its work is bounded.
//! - A shard on which the user has no conversation is not even locked.
//!
//! For each shard that the fast path cannot answer, the connection subscribes separately (see [`super::attach`]).

use logstore::id::{LogIndex, ShardId, UserId};
use parking_lot::Mutex;
use sequencer::state::{StateView, ask_for_rows_of};
use smallvec::SmallVec;

use super::attach::{conversation_if_changed, current_group_membership, is_group};
use super::replicas::find_tail;
use super::{Hub, Listener, ShardMask, ShardTail, Tails};

/// The maximum number of conversations examined per subscription, about 0.2 ms of work.
pub(super) const FAST_PATH_CONVERSATIONS_MAX: usize = 256;
/// The number of shards prefetched together, so that their cache misses overlap.
const SHARDS_PER_PREFETCH: usize = 4;

impl Tails {
    /// Subscribes a connection to the shards in `cursors`, which must be in ascending order. Returns the shards on
    /// which the device has missed nothing, omitting any for which this cannot be determined without waiting. Each
    /// returned shard is paired with the log index after which everything is delivered live. After this call, the
    /// gateway may get deliveries for this connection from any shard.
    pub fn announce_to_all(
        &self,
        listener: Listener,
        user: UserId,
        cursors: &[(ShardId, LogIndex)],
    ) -> Vec<(ShardId, LogIndex)> {
        let tails = self.tails.all();
        let local =
            cursors.iter().filter_map(|&(shard, cursor)| Some((&**find_tail(&tails, shard)?, listener, cursor)));
        subscribe_where_unchanged(local, user, || self.idle.park_connection(listener, user))
    }
}

/// Runs the fast path on `shards`, each with the connection's identity there and the device's cursor. `park` parks the
/// connection on the shards where the user has no conversation, and returns them.
pub(super) fn subscribe_where_unchanged<'a>(
    shards: impl Iterator<Item = (&'a ShardTail, Listener, LogIndex)> + Clone,
    user: UserId,
    park: impl FnOnce() -> ShardMask,
) -> Vec<(ShardId, LogIndex)> {
    // Read the dispatched log indexes before the membership Bloom filters, so that the filters cover at least the
    // entries up to those indexes.
    let mut answers: Vec<_> = shards.clone().map(|(tail, ..)| (tail.id, tail.last_dispatched())).collect();
    let nowhere = park();
    // The shards whose state must be read, each with its index in `answers` and the device's cursor.
    let mut open = SmallVec::<[(usize, &ShardTail, Listener, LogIndex); 2 * SHARDS_PER_PREFETCH]>::new();
    for (at, (&(shard, as_of), (tail, listener, cursor))) in answers.iter().zip(shards).enumerate() {
        if !nowhere.has(shard) || cursor > as_of {
            open.push((at, tail, listener, cursor));
        }
    }
    let mut looks = FAST_PATH_CONVERSATIONS_MAX;
    // Iterate backwards, so that removing a finished item does not shift the indexes of the items still to be
    // processed.
    for some in open.rchunks(SHARDS_PER_PREFETCH) {
        if looks > 0 {
            prefetch_shards(some.iter().map(|(_, tail, ..)| *tail), user);
        }
        for &(at, ShardTail { shard, hub, .. }, listener, cursor) in some.iter().rev() {
            let who = (listener, user);
            let answer = shard.look_in_memory(|state, _| subscribe_if_unchanged(state, hub, who, cursor, &mut looks));
            match answer.flatten() {
                Some(applied) => answers[at].1 = applied,
                None => _ = answers.remove(at),
            }
        }
    }
    answers
}

/// Prefetches the memory that will be read when the user is subscribed to these shards. Holds the shards' locks for
/// about a microsecond. Never waits for a lock: a shard whose lock is taken is skipped.
fn prefetch_shards<'a>(tails: impl Iterator<Item = &'a ShardTail>, user: UserId) {
    let (mut states, mut hubs) =
        (SmallVec::<[_; SHARDS_PER_PREFETCH]>::new(), SmallVec::<[_; SHARDS_PER_PREFETCH]>::new());
    for (state, hub) in tails.filter_map(|tail| Some((tail.shard.try_state()?, tail.hub.try_lock()?))) {
        states.push(state);
        hubs.push(hub);
    }
    hubs.iter().for_each(|hub| hub.audience().prefetch_user(user));
    ask_for_rows_of(user, &states, |at, id| {
        if is_group(id) {
            hubs[at].audience().prefetch_group(id);
        }
    });
}

/// Subscribes the connection of a device that has missed nothing, and returns the log index at which the subscription
/// took effect. `looks` is the remaining budget of conversations to examine. Returns `None` without subscribing if
/// there may be changes to report, or if the user has more conversations than that budget.
pub(super) fn subscribe_if_unchanged(
    state: &StateView<'_>,
    hub: &Mutex<Hub>,
    (listener, user): (Listener, UserId),
    cursor: LogIndex,
    looks: &mut usize,
) -> Option<LogIndex> {
    // A sync cursor of 0 means that the device has received nothing yet, so all of the user's conversations count as
    // changed.
    if state.applied() < cursor || (cursor == LogIndex(0) && state.is_somewhere(user)) {
        return None;
    }
    let (places, mut subscribers) = (state.places_of(user), SmallVec::<[_; 4]>::new());
    *looks = looks.checked_sub(places.len())?;
    for (id, member) in places.into_iter().filter_map(|id| Some((id, state.member(id, user)?))) {
        if conversation_if_changed(state, id, user, member, cursor).is_some() {
            return None;
        }
        subscribers.extend(current_group_membership(id, member));
    }
    state.is_complete().then(|| {
        hub.lock().announce(listener, user, subscribers.into_iter());
        state.applied()
    })
}
