//! Opening 1:1 conversations, and a cache of those known to be open.
//!
//! A 1:1 conversation is first opened on the shard that holds the initiator's account. The shard of the peer's account
//! and the conversation's own shard are then updated by cross-shard messages.
//!
//! Invariant: a 1:1 conversation that has been opened never closes. The cache of open 1:1s is therefore never stale,
//! and evicting an entry costs only one more lookup.

use logstore::id::{ConversationId, UserId};
use parking_lot::RwLock;
use sequencer::state::{ConversationRow, StateView};
use sequencer::{Command, Level, Personal, PersonalChange, Refusal};

use crate::RequestError;
use crate::service::{CROSS_SHARD_EFFECTS_TIMEOUT, ServiceContext, no_such_user, timeout};

/// Cache capacity: 1 M entries of 16 bytes, which is more 1:1s than are active on one node at once. Memory pages are
/// touched only as they fill.
const CACHE_CAPACITY: usize = 1 << 20;

/// A fixed-size cache of the 1:1 conversations that are known to be open. It is two-way set-associative: each id has
/// two possible positions.
pub(in crate::service) struct OpenDirectCache {
    places: RwLock<Vec<u128>>,
}

impl OpenDirectCache {
    pub fn new() -> OpenDirectCache {
        OpenDirectCache { places: RwLock::new(vec![0; CACHE_CAPACITY]) }
    }

    /// Whether all of these 1:1 conversations are known to be open, without reading from disk or another node.
    pub fn all_open(&self, core: &ServiceContext, directs: impl Iterator<Item = ConversationId>) -> bool {
        let unknown = self.conversations_not_cached_as_open(directs);
        if unknown.is_empty() {
            return true;
        }
        let is_open = |id: &ConversationId| {
            let row = core.shard_of(*id).look_in_memory(|state| state.direct_state(*id)).flatten();
            row.is_some_and(|row| row.is_open())
        };
        let (open, other): (Vec<_>, Vec<_>) = unknown.into_iter().partition(is_open);
        self.cache_as_open(&open);
        other.is_empty()
    }

    /// Returns the 1:1 conversations in `directs` that have not been opened yet.
    pub async fn unopened_directs(
        &self,
        core: &ServiceContext,
        directs: impl Iterator<Item = ConversationId>,
    ) -> Result<Vec<ConversationId>, RequestError> {
        let (mut open, mut closed) = (Vec::new(), Vec::new());
        let unknown = self.conversations_not_cached_as_open(directs);
        let rows = core.map_on_shards(&unknown, |id| *id, |state, id| state.direct_state(*id)).await?;
        for (id, row) in unknown.into_iter().zip(rows) {
            if row.is_some_and(|row| row.is_open()) { open.push(id) } else { closed.push(id) }
        }
        self.cache_as_open(&open);
        Ok(closed)
    }

    /// Opens a 1:1 conversation. Succeeds if it is already open.
    pub async fn open(&self, core: &ServiceContext, user: UserId, peer: UserId) -> Result<(), RequestError> {
        if !core.account_exists(peer).await? {
            return Err(no_such_user());
        }
        let id = ConversationId::direct(user, peer);
        if self.unopened_directs(core, std::iter::once(id)).await?.is_empty() {
            return Ok(());
        }
        core.extend_blocks_to(user, &[peer]).await?;
        core.extend_blocks_to(peer, &[user]).await?;
        core.execute(core.home_shard_of(user), Command::OpenDirect { initiator: user, peer }).await?;
        // Both users exist, so the conversation will open. Its state may still say "no such user", from an attempt made
        // before the other user's account was created. Ignore that result and keep waiting.
        let known = |state: &StateView<'_>| state.any_conversation(id).and_then(direct_conversation_open_status);
        let shard = core.shard_of(id);
        let is_open = || async {
            shard
                .wait_for(CROSS_SHARD_EFFECTS_TIMEOUT, known)
                .await
                .ok_or_else(|| timeout("opening the conversation"))?
        };
        core.check_locally_then_linearizably(shard, is_open).await?;
        core.wait_until_indexed(id, &[user, peer]).await;
        self.cache_as_open(&[id]);
        Ok(())
    }

    fn conversations_not_cached_as_open(&self, directs: impl Iterator<Item = ConversationId>) -> Vec<ConversationId> {
        let mut directs = directs.peekable();
        if directs.peek().is_none() {
            return Vec::new();
        }
        let places = self.places.read();
        directs.filter(|id| !cache_indexes(*id).iter().any(|&at| places[at] == id.0)).collect()
    }

    fn cache_as_open(&self, open: &[ConversationId]) {
        if open.is_empty() {
            return;
        }
        let mut places = self.places.write();
        for id in open {
            let [first, second] = cache_indexes(*id);
            // The new entry goes into the first of the two cache slots, and that slot's previous entry moves to the
            // second.
            places[second] = std::mem::replace(&mut places[first], id.0);
        }
    }
}

/// Adds a 1:1 conversation that has no message yet to the conversation list of the user who opened it. A cluster below
/// storage format level 3 cannot record this, and lists the conversation only once it has a message.
pub(super) async fn add_to_openers_conversation_list(
    core: &ServiceContext,
    user: UserId,
    peer: UserId,
) -> Result<(), RequestError> {
    let conversation = ConversationId::direct(user, peer);
    let is_needed = |state: &StateView<'_>| {
        let is_unwritten = state.conversation(conversation).is_some_and(|row| row.is_unwritten_direct(conversation));
        state.level() >= Level::THIRD && is_unwritten && state.member(conversation, user).is_some_and(|row| !row.opened)
    };
    let shard = core.shard_of(conversation);
    if user != peer && shard.look(is_needed).await? {
        core.execute(shard, Command::Personal(Personal { conversation, user, what: PersonalChange::Open })).await?;
    }
    Ok(())
}

/// Returns `Some(Ok)` if the 1:1 conversation has been opened, an error if it is being imported, or `None` if it is not
/// open yet.
fn direct_conversation_open_status(row: &ConversationRow) -> Option<Result<(), RequestError>> {
    match row.direct {
        _ if row.is_importing() => Some(Err(Refusal::Importing.into())),
        Some(direct) if direct.is_open() => Some(Ok(())),
        _ => None,
    }
}

/// Returns the two cache indexes at which a conversation may be stored. Both are in the same CPU cache line.
fn cache_indexes(id: ConversationId) -> [usize; 2] {
    // The halves are two user ids, which differ in few bits. Combining them before mixing would make most pairs collide.
    let mix = |half: u64| half.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = mix(mix((id.0 >> 64) as u64).rotate_left(32) ^ id.0 as u64);
    let first = (mixed >> 44) as usize;
    [first, first ^ 1]
}

const _: () = assert!(CACHE_CAPACITY == 1 << (64 - 44), "a cache index is the top 20 bits of the hash");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversations_between_users_with_consecutive_ids_stay_in_the_cache() {
        let pairs = (1..=40).flat_map(|one| (41..=80).map(move |other| (UserId(one), UserId(other))));
        let directs: Vec<_> = pairs.map(|(one, other)| ConversationId::direct(one, other)).collect();
        let cache = OpenDirectCache::new();
        cache.cache_as_open(&directs);
        assert_eq!(cache.conversations_not_cached_as_open(directs.into_iter()), []);
    }
}
