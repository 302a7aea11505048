//! The in-memory membership index: group → users and user → conversations. It has one layer per journal generation (the
//! entries between two flushes to a segment), which lists the member rows created in that generation. Rows that were
//! only loaded from disk into the cache are not indexed. In this module, a "place" is a user's membership in a
//! conversation.
//!
//! Invariants:
//!
//! - Each index layer lists, exactly once, every member row created between two consecutive `Seal` commands. After the
//!   second `Seal`, the layer never changes, and is written to that `Seal`'s segment file as `Place` (membership) rows.
//! - While the shard's state is entirely in memory, the index's base layer lists all member rows that are older than
//!   the other layers. Once rows have been evicted from memory, those older memberships are found by scanning the rows
//!   on disk.
//! - A user's memberships are cached after they have been read from disk. That cache entry is discarded when an
//!   in-memory layer with other memberships of the user is dropped.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::DefaultHashBuilder;
use logstore::id::{ConversationId, ConversationName, UserId};
use smallvec::SmallVec;

use crate::table::{Sharded, Table, Weigh, partitions_to_merge_per_entry};

/// Maximum number of hash tables ("parts") per map in one layer of the membership index.
const HASH_TABLES_PER_MAP_MAX: usize = 1024;
/// Maximum number of hash tables ("parts") in the cache. It is small so that each table is large enough to hold a user
/// with thousands of conversations.
const CACHE_HASH_TABLES_MAX: usize = 32;

/// A user's conversations on one shard. Most users have at most one, so a single id is stored inline, without a heap
/// allocation.
type Memberships = SmallVec<[ConversationId; 1]>;

impl Weigh for Memberships {
    fn heap_bytes(&self) -> usize {
        if self.spilled() { size_of_val(&self[..]) } else { 0 }
    }
}

/// The in-memory index of which users are in which conversations. It has one layer of changes per journal generation
/// (the log entries between two `Seal` commands, each of which writes a segment file).
#[derive(Debug)]
pub(in crate::state) struct MemberIndex {
    hasher: DefaultHashBuilder,
    current: Layer,
    /// The read-only index layers, oldest first. Each covers the log entries between two `Seal` commands.
    frozen: VecDeque<Arc<Layer>>,
    /// The oldest layer in `frozen` is merged into `base` one hash table at a time. This is the index of the next table
    /// to merge.
    fold_next: usize,
    /// The oldest memberships, merged into one layer below the read-only layers in `frozen`. `None` once these
    /// memberships are stored only on disk.
    base: Option<Layer>,
    /// A cache of each user's memberships, as read from disk. A cache entry includes all of the user's memberships that
    /// are missing from the in-memory layers. It may also include some that are in those layers.
    sealed: Table<UserId, Memberships>,
}

/// One layer of the membership index: the memberships created between two consecutive `Seal` commands, each of which
/// starts a segment write.
#[derive(Debug)]
pub(in crate::state) struct Layer {
    /// Maps each group to its users, unordered. 1:1s are left out, because their id contains both users.
    users: Sharded<ConversationId, Vec<UserId>>,
    conversations: Sharded<UserId, Memberships>,
}

impl Layer {
    fn new() -> Layer {
        Layer { users: Sharded::new(HASH_TABLES_PER_MAP_MAX), conversations: Sharded::new(HASH_TABLES_PER_MAP_MAX) }
    }

    fn add_membership(&mut self, hasher: &DefaultHashBuilder, conversation: ConversationId, user: UserId) {
        if direct_conversation_users(conversation).is_none() {
            self.users.or_default(hasher, conversation).push(user);
        }
        self.conversations.or_default(hasher, user).push(conversation);
    }

    fn parts(&self) -> usize {
        self.users.parts().max(self.conversations.parts())
    }

    /// Moves the memberships in hash table number `part` from the index layer `other` into this layer.
    fn absorb_partition(&mut self, hasher: &DefaultHashBuilder, part: usize, other: &mut Layer) {
        for (group, users) in other.users.take_part(part) {
            self.users.or_default(hasher, group).extend(users);
        }
        for (user, conversations) in other.conversations.take_part(part) {
            self.conversations.or_default(hasher, user).extend(conversations);
        }
    }

    /// Drops hash table number `part` from this layer of the member index. Returns the users who had memberships in
    /// that table.
    fn drop_hash_table(&mut self, part: usize) -> impl Iterator<Item = UserId> {
        drop(self.users.take_part(part));
        self.conversations.take_part(part).into_iter().map(|(user, _)| user)
    }

    /// Iterates in arbitrary order over every (user, conversation) pair in this layer of the membership index.
    pub(in crate::state) fn memberships(&self) -> impl Iterator<Item = (UserId, ConversationId)> {
        self.conversations.iter().flat_map(|(user, conversations)| conversations.iter().map(|at| (*user, *at)))
    }
}

impl MemberIndex {
    pub(crate) fn new() -> MemberIndex {
        MemberIndex {
            hasher: DefaultHashBuilder::default(),
            current: Layer::new(),
            frozen: VecDeque::new(),
            fold_next: 0,
            base: Some(Layer::new()),
            sealed: Table::new(CACHE_HASH_TABLES_MAX),
        }
    }

    /// Creates an empty index for a state whose member rows are all in segment files.
    pub(in crate::state) fn for_rows_on_disk() -> MemberIndex {
        MemberIndex { base: None, ..MemberIndex::new() }
    }

    /// Adds a membership to the index's base layer, which holds the memberships from before the last `Seal` command.
    pub(in crate::state) fn insert_into_base(&mut self, conversation: ConversationId, user: UserId) {
        let MemberIndex { hasher, base, .. } = self;
        base.get_or_insert_with(Layer::new).add_membership(hasher, conversation, user);
    }

    /// Adds a newly created membership to the index.
    pub(in crate::state) fn add_membership(&mut self, conversation: ConversationId, user: UserId) {
        self.current.add_membership(&self.hasher, conversation, user);
    }

    /// The users that this index lists as having a membership in `group`, in ascending order.
    pub(in crate::state) fn users_of(&self, group: ConversationId) -> Vec<UserId> {
        let mut users = self.users_with_id_above(group, UserId(0));
        users.sort_unstable();
        users
    }

    /// Returns the group's users in the in-memory index whose ids are greater than `after`, unordered.
    pub(in crate::state) fn users_with_id_above(&self, group: ConversationId, after: UserId) -> Vec<UserId> {
        let found = self.layers().filter_map(|layer| layer.users.find(&self.hasher, &group));
        found.flatten().copied().filter(|user| *user > after).collect()
    }

    /// The user's conversations according to the in-memory layers of the membership index, unordered.
    #[inline]
    pub(in crate::state) fn conversations_of(&self, user: UserId) -> impl Iterator<Item = ConversationId> {
        self.layers().filter_map(move |layer| layer.conversations.find(&self.hasher, &user)).flatten().copied()
    }

    /// The user's conversations that are known in memory: those in the membership index, and those cached from earlier
    /// disk reads. There may be duplicates.
    #[inline]
    pub(in crate::state) fn memberships_in_memory(&self, user: UserId) -> impl Iterator<Item = ConversationId> {
        let kept = self.base.is_none().then(|| self.cached_on_disk_conversations(user)).flatten();
        self.conversations_of(user).chain(kept.unwrap_or_default().iter().copied())
    }

    /// Prefetches into the CPU cache the hash table tags (the control bytes that a lookup reads first) needed to find a
    /// user's conversations.
    #[inline]
    pub(in crate::state) fn prefetch_tags(&self, user: UserId) {
        self.prefetch_user_in_each_layer(user, Sharded::prefetch_tags, Table::prefetch_tags);
    }

    /// Prefetches the lists of a user's conversations into the CPU cache.
    #[inline]
    pub(in crate::state) fn prefetch_memberships(&self, user: UserId) {
        self.prefetch_user_in_each_layer(user, |layer, hash| _ = layer.prefetch_row(hash), Table::prefetch_row);
    }

    /// Runs a CPU prefetch callback on each layer of the index. This does not use the [`Self::layers`] iterator,
    /// because its overhead would delay the prefetches for the next shard too much.
    #[inline]
    fn prefetch_user_in_each_layer(
        &self,
        user: UserId,
        of_layer: impl Fn(&Sharded<UserId, Memberships>, u64),
        of_sealed: impl Fn(&Table<UserId, Memberships>, u64),
    ) {
        let hash = self.hasher.hash_one(user);
        of_layer(&self.current.conversations, hash);
        for layer in &self.frozen {
            of_layer(&layer.conversations, hash);
        }
        match &self.base {
            Some(base) => of_layer(&base.conversations, hash),
            None => of_sealed(&self.sealed, self.sealed.hash(&user)),
        }
    }

    /// The indexed users in hash partition number `class`. A user who is in several layers of the index is listed once
    /// for each. `None` if `class` is out of range.
    pub(in crate::state) fn users_in_partition(&self, class: usize) -> Option<impl Iterator<Item = UserId>> {
        let hash = |user: &UserId| self.hasher.hash_one(user);
        (class < HASH_TABLES_PER_MAP_MAX)
            .then(|| self.layers().flat_map(move |layer| layer.conversations.keys_of(class, hash)).copied())
    }

    /// Returns the cached list of the user's conversations that was read from disk, if there is one.
    pub(in crate::state) fn cached_on_disk_conversations(&self, user: UserId) -> Option<&[ConversationId]> {
        self.sealed.get(&user).map(Memberships::as_slice)
    }

    /// Caches the list of a user's conversations that was read from disk (`sealed`). The list must include every
    /// membership that is older than the index's in-memory layers.
    pub(in crate::state) fn cache_if_room(&mut self, user: UserId, sealed: &[ConversationId]) {
        self.sealed.cache_if_room(user, sealed.into());
    }

    /// Limits the cache to about this many bytes.
    pub(in crate::state) fn keep_at_most(&mut self, bytes: usize) {
        self.sealed.keep_at_most(bytes);
    }

    /// The number of read-only (frozen) layers in the in-memory index of each user's conversations.
    pub(in crate::state) fn frozen_count(&self) -> usize {
        self.frozen.len()
    }

    /// Makes the current index layer read-only and starts an empty one.
    pub(in crate::state) fn freeze(&mut self) {
        self.frozen.push_back(Arc::new(std::mem::replace(&mut self.current, Layer::new())));
    }

    /// Returns a read-only (frozen) layer of the index. An `age` of 0 selects the newest. Returns `None` if the layer
    /// is already being merged into the base layer.
    pub(in crate::state) fn frozen(&self, age: usize) -> Option<Arc<Layer>> {
        let place = self.frozen.len().checked_sub(age + 1)?;
        let is_whole = place > 0 || self.fold_next == 0;
        is_whole.then(|| self.frozen[place].clone())
    }

    /// Does one step of merging old index layers. If there are more than `kept` read-only (frozen) layers, it moves
    /// part of the oldest one into the base layer, which holds all older data. If there is no base layer, that part is
    /// dropped.
    pub(in crate::state) fn fold_step(&mut self, kept: usize) {
        (0..partitions_to_merge_per_entry(self.frozen.len(), kept)).for_each(|_| self.fold_part(kept));
    }

    fn fold_part(&mut self, kept: usize) {
        if self.frozen.len() <= kept {
            return;
        }
        let Some(oldest) = self.frozen.front_mut().and_then(Arc::get_mut) else { return };
        match &mut self.base {
            Some(base) => base.absorb_partition(&self.hasher, self.fold_next, oldest),
            None => oldest.drop_hash_table(self.fold_next).for_each(|user| self.sealed.remove_cached_row(&user)),
        }
        self.fold_next += 1;
        if self.fold_next >= oldest.parts() {
            self.frozen.pop_front();
            self.fold_next = 0;
        }
    }

    /// Removes the base layer, which holds the oldest memberships, so that they are looked up on disk from now on. The
    /// layer is returned to the caller, because freeing it is slow.
    pub(in crate::state) fn take_base_layer(&mut self) -> Option<Layer> {
        self.base.take()
    }

    fn layers(&self) -> impl Iterator<Item = &Layer> {
        self.base.iter().chain(self.frozen.iter().map(Arc::as_ref)).chain([&self.current])
    }
}

/// The users encoded in a 1:1 conversation's id, in ascending order. A user's conversation with themselves yields one
/// user.
pub(in crate::state) fn direct_conversation_users(
    conversation: ConversationId,
) -> Option<impl Iterator<Item = UserId>> {
    match conversation.name() {
        Some(ConversationName::Direct(low, high)) => {
            Some([Some(low), (high != low).then_some(high)].into_iter().flatten())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted_conversations(index: &MemberIndex, user: u64) -> Vec<ConversationId> {
        let mut conversations: Vec<_> = index.conversations_of(UserId(user)).collect();
        conversations.sort_unstable();
        conversations
    }

    #[test]
    fn memberships_are_found_in_any_index_layer_until_they_are_only_on_disk() {
        let mut index = MemberIndex::new();
        let [one, two, three] = [1, 2, 3].map(ConversationId::group);
        for group in [one, two, three] {
            index.add_membership(group, UserId(7));
            index.add_membership(group, UserId(group.0 as u64));
            (100..200).for_each(|user| index.add_membership(ConversationId::system(UserId(user)), UserId(user)));
            index.freeze();
        }
        index.fold_step(2);
        assert!(index.frozen(2).is_none(), "a part of it is folded");
        assert_eq!(sorted_conversations(&index, 7), [one, two, three]);
        (0..4 * HASH_TABLES_PER_MAP_MAX).for_each(|_| index.fold_step(1));
        assert_eq!(sorted_conversations(&index, 7), [one, two, three]);
        assert_eq!(
            index.users_of(two),
            [UserId(7), UserId(two.0 as u64)]
                .iter()
                .copied()
                .collect::<std::collections::BTreeSet<_>>()
                .into_iter()
                .collect::<Vec<_>>()
        );
        assert_eq!(index.frozen(0).unwrap().memberships().count(), 102);
        drop(index.take_base_layer());
        assert_eq!(sorted_conversations(&index, 7), [three]);
        index.add_membership(one, UserId(9));
        index.freeze();
        (0..4 * HASH_TABLES_PER_MAP_MAX).for_each(|_| index.fold_step(0));
        assert!(sorted_conversations(&index, 9).is_empty() && sorted_conversations(&index, 7).is_empty());
    }

    #[test]
    fn dropping_an_index_layer_invalidates_the_cached_memberships_of_its_users() {
        let mut index = MemberIndex::for_rows_on_disk();
        let [old, new] = [1, 2].map(ConversationId::group);
        [7, 9].into_iter().for_each(|user| index.cache_if_room(UserId(user), &[old]));
        index.add_membership(new, UserId(7));
        index.freeze();
        assert_eq!(
            (index.cached_on_disk_conversations(UserId(7)), sorted_conversations(&index, 7)),
            (Some(&[old][..]), vec![new])
        );
        (0..HASH_TABLES_PER_MAP_MAX).for_each(|_| index.fold_step(0));
        assert_eq!(
            (index.cached_on_disk_conversations(UserId(7)), index.cached_on_disk_conversations(UserId(9))),
            (None, Some(&[old][..]))
        );
    }
}
