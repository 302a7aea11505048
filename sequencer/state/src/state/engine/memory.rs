//! Manages which state rows are in memory and which are only in segment files. The code calls the latter "below".
//!
//! Invariants: a row is evicted from memory only when its current version is in a segment file. Code that reads a row
//! must first make sure that the row is in memory. The code calls such rows "near".

use std::sync::Arc;

use logstore::id::TimeMs;

use super::member_index;
use crate::row::Key;
use crate::state::engine::row::Row;
use crate::state::{Brought, ShardState, StateSource};

/// Estimates of the memory that a shard's state holds.
#[derive(Clone, Copy, Debug, Default)]
#[doc(hidden)]
pub struct StateMemory {
    /// Memory, in bytes, used by the message ids kept to recognize retries (the dedup window), plus older ids whose
    /// segment file is not yet listed in the manifest.
    pub dedup_bytes: u64,
    /// The number of message ids that were added to the dedup window since the state was loaded.
    pub dedup_ids_added: u64,
    /// Bytes of the state rows changed since the last `Seal` command (a flush of the journal to a segment).
    pub written_row_bytes: u64,
    /// Bytes of the cached state rows that have not changed since the last `Seal` command, plus unused table capacity.
    pub cached_row_bytes: u64,
}

impl StateMemory {
    /// The memory of a message id in the dedup window: 48 bytes, and its share of the hash index under a steady load.
    pub const DEDUP_ID_BYTES: u64 = 68;
}

impl ShardState {
    /// The memory that the state holds now.
    #[doc(hidden)]
    pub fn memory(&self) -> StateMemory {
        let tables = [
            self.conversations.memory_bytes(),
            self.members.memory_bytes(),
            self.bans.memory_bytes(),
            self.users.memory_bytes(),
            self.names.memory_bytes(),
            self.external_ids.memory_bytes(),
            self.relations.memory_bytes(),
            self.tokens.memory_bytes(),
            self.changes.memory_bytes(),
            self.reactors.memory_bytes(),
            self.media.memory_bytes(),
            self.uploads.memory_bytes(),
            self.user_shards.memory_bytes(),
            self.seq_pages.memory_bytes(),
            self.media_pages.memory_bytes(),
            self.reports.memory_bytes(),
        ];
        let written: usize = tables.iter().map(|(written, _)| written).sum();
        let all: usize = tables.iter().map(|(_, all)| all).sum();
        StateMemory {
            dedup_bytes: self.dedup.memory_bytes(),
            dedup_ids_added: self.dedup.ids_added(),
            written_row_bytes: written as u64,
            cached_row_bytes: all.saturating_sub(written) as u64,
        }
    }

    /// The log timestamp at which the oldest message ids in the dedup window expire. They are removed when an entry
    /// with a later timestamp is applied. `None` if the window has no ids from before the last `Seal` command.
    #[doc(hidden)]
    pub fn dedup_expiry(&self) -> Option<TimeMs> {
        self.dedup.expiry()
    }

    /// The log timestamps at which the sealed parts of the dedup window expire, each with the bytes that it frees.
    #[doc(hidden)]
    pub fn dedup_expiries(&self) -> impl Iterator<Item = (TimeMs, u64)> {
        self.dedup.expiries()
    }

    /// Whether [`ShardState::compact_dedup`] has work to do on the table of message ids that is used to recognize
    /// retries.
    #[doc(hidden)]
    pub fn can_compact_dedup(&self) -> bool {
        self.dedup.can_compact(self.released)
    }

    /// Frees the memory of message ids that are too old for the deduplication window and can already be read from
    /// segment files. Also shrinks the hash index of ids incrementally. The window itself does not change.
    #[doc(hidden)]
    pub fn compact_dedup(&mut self) {
        self.dedup.compact(self.released);
    }

    /// Limits the rows cached from disk to about this many bytes, divided among the tables. The conversation and member
    /// tables get shares because sends read them (members only in groups). The remaining bytes go to accounts, the
    /// membership and place indexes, relations, and message edits and reactions.
    pub fn keep_at_most(&mut self, bytes: usize) {
        self.conversations.keep_at_most(bytes / 16 * 5);
        self.index.keep_at_most(bytes / 16);
        self.members.keep_at_most(bytes / 16 * 5);
        self.bans.keep_at_most(bytes / 256);
        self.users.keep_at_most(bytes / 8);
        self.names.keep_at_most(bytes / 32);
        self.external_ids.keep_at_most(bytes / 64);
        self.relations.keep_at_most(bytes / 32);
        self.tokens.keep_at_most(bytes / 64);
        self.changes.keep_at_most(bytes / 128 * 3);
        self.reactors.keep_at_most(bytes / 128);
        self.media.keep_at_most(bytes / 128);
        self.uploads.keep_at_most(bytes / 256);
        self.reports.keep_at_most(bytes / 256);
        self.seq_pages.keep_at_most(bytes / 64);
        self.media_pages.keep_at_most(bytes / 256);
        self.user_shards.keep_at_most(bytes / 128 * 3);
    }

    /// Sets the source from which on-disk state rows are read. The source must have every row written up to the last
    /// flush to a segment (`Seal` command).
    #[doc(hidden)]
    pub fn set_on_disk_state_source(&mut self, below: Arc<dyn StateSource>) {
        self.released = self.generation() - 1;
        self.below = below;
    }

    /// Whether every state row is in memory, so that none needs to be read from disk.
    pub fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// The number of the newest journal generation whose state rows may have been evicted from memory. A generation is
    /// the entries between two flushes to a segment.
    pub fn released(&self) -> u64 {
        self.released
    }

    /// Removes and returns large data structures that are no longer used, so that the caller can free them without
    /// delaying the application of log entries.
    pub fn take_to_drop(&mut self) -> Option<impl Send + use<>> {
        (!self.to_drop.is_empty()).then(|| std::mem::take(&mut self.to_drop))
    }

    /// Handles the first eviction of a row from memory. Marks the state as no longer entirely in memory, then removes
    /// and returns the oldest (base) layer of the membership index.
    pub(in crate::state) fn take_index_base_if_evicted(&mut self) -> Option<member_index::Layer> {
        let evicted = self.conversations.has_evicted()
            || self.members.has_evicted()
            || self.bans.has_evicted()
            || self.users.has_evicted()
            || self.names.has_evicted()
            || self.external_ids.has_evicted()
            || self.relations.has_evicted()
            || self.tokens.has_evicted()
            || self.changes.has_evicted()
            || self.reactors.has_evicted()
            || self.media.has_evicted()
            || self.seq_pages.has_evicted()
            || self.media_pages.has_evicted()
            || self.user_shards.has_evicted()
            || self.reports.has_evicted()
            || self.uploads.has_evicted();
        if !self.is_whole || !evicted {
            return None;
        }
        self.is_whole = false;
        self.index.take_base_layer()
    }

    /// Whether a read of this key can be answered from memory, even if the answer is that there is no row.
    pub fn is_near(&self, key: &Key) -> bool {
        let is_held = match key {
            Key::Conversation(id) => self.conversations.get_in_memory(id).is_some(),
            Key::Member(conversation, user) => self.members.get_in_memory(&(*conversation, *user)).is_some(),
            Key::Ban(group, user) => self.bans.get_in_memory(&(*group, *user)).is_some(),
            Key::User(id) => self.users.get_in_memory(id).is_some(),
            Key::Name(name) => self.names.get_in_memory(name.as_str()).is_some(),
            Key::ExternalId(user) => self.external_ids.get_in_memory(user).is_some(),
            Key::Relation(user, peer) => self.relations.get_in_memory(&(*user, *peer)).is_some(),
            Key::PushTokens(place) => self.tokens.get_in_memory(place).is_some(),
            Key::Media(media) => self.media.get_in_memory(media).is_some(),
            Key::Uploads(user) => self.uploads.get_in_memory(user).is_some(),
            Key::UserShards(user) => self.user_shards.get_in_memory(user).is_some(),
            Key::SeqPage(conversation, user, page) => {
                self.seq_pages.get_in_memory(&(*conversation, *user, *page)).is_some()
            }
            Key::MediaPage(media, page) => self.media_pages.get_in_memory(&(*media, *page)).is_some(),
            Key::Reports(key) => self.reports.get_in_memory(key).is_some(),
            Key::Outbox(_) | Key::OutboxPage(..) | Key::Inbox(_) | Key::Shard | Key::Place(..) | Key::Figures => true,
            Key::Trimmed(..) | Key::Recalled(..) | Key::Erased(_) | Key::Facts | Key::Followers => true,
            Key::Lifetimes(_) | Key::Redacted(_) | Key::ClusterMap => true,
            Key::Changes(conversation, page) => self.changes.get_in_memory(&(*conversation, *page)).is_some(),
            Key::Reactors(conversation, seq, part) => {
                self.reactors.get_in_memory(&(*conversation, *seq, *part)).is_some()
            }
        };
        is_held || self.is_whole || !self.below.may_contain(key)
    }

    /// Inserts a row read from disk into memory, or with `None` records that the key has no row. Newer rows in memory
    /// take precedence. Panics if the row's type does not match its key, which is a bug in the row source.
    pub fn load(&mut self, key: Key, row: Option<Row>) {
        match (key, row) {
            (Key::Conversation(id), None) => self.conversations.load(id, None),
            (Key::Conversation(id), Some(Row::Conversation(row))) => self.conversations.load(id, Some(row)),
            (Key::Member(conversation, user), None) => self.members.load((conversation, user), None),
            (Key::Member(conversation, user), Some(Row::Member(row))) => {
                self.members.load((conversation, user), Some(row));
            }
            (Key::Ban(group, user), None) => self.bans.load((group, user), None),
            (Key::Ban(group, user), Some(Row::Ban(row))) => self.bans.load((group, user), Some(row)),
            (Key::User(id), None) => self.users.load(id, None),
            (Key::User(id), Some(Row::User(row))) => self.users.load(id, Some(row)),
            (Key::Name(name), None) => self.names.load(name, None),
            (Key::Name(name), Some(Row::Name(row))) => self.names.load(name, Some(row)),
            (Key::ExternalId(user), None) => self.external_ids.load(user, None),
            (Key::ExternalId(user), Some(Row::ExternalId(row))) => self.external_ids.load(user, Some(row)),
            (Key::Relation(user, peer), None) => self.relations.load((user, peer), None),
            (Key::Relation(user, peer), Some(Row::Relation(row))) => self.relations.load((user, peer), Some(row)),
            (Key::PushTokens(place), None) => self.tokens.load(place, None),
            (Key::PushTokens(place), Some(Row::PushTokens(row))) => self.tokens.load(place, Some(row)),
            (Key::Changes(conversation, page), None) => self.changes.load((conversation, page), None),
            (Key::Changes(conversation, page), Some(Row::Changes(row))) => {
                self.changes.load((conversation, page), Some(row));
            }
            (Key::Reactors(conversation, seq, part), None) => self.reactors.load((conversation, seq, part), None),
            (Key::Reactors(conversation, seq, part), Some(Row::Reactors(row))) => {
                self.reactors.load((conversation, seq, part), Some(row));
            }
            (Key::Media(media), None) => self.media.load(media, None),
            (Key::Media(media), Some(Row::Media(row))) => self.media.load(media, Some(row)),
            (Key::Uploads(user), None) => self.uploads.load(user, None),
            (Key::Uploads(user), Some(Row::Uploads(row))) => self.uploads.load(user, Some(row)),
            (Key::UserShards(user), None) => self.user_shards.load(user, None),
            (Key::UserShards(user), Some(Row::UserShards(row))) => self.user_shards.load(user, Some(row)),
            (Key::SeqPage(conversation, user, page), None) => self.seq_pages.load((conversation, user, page), None),
            (Key::SeqPage(conversation, user, page), Some(Row::SeqPage(row))) => {
                self.seq_pages.load((conversation, user, page), Some(row))
            }
            (Key::MediaPage(media, page), None) => self.media_pages.load((media, page), None),
            (Key::MediaPage(media, page), Some(Row::MediaPage(row))) => self.media_pages.load((media, page), Some(row)),
            (Key::Reports(key), None) => self.reports.load(key, None),
            (Key::Reports(key), Some(Row::Reports(row))) => self.reports.load(key, Some(row)),
            (
                Key::Outbox(_) | Key::OutboxPage(..) | Key::Inbox(_) | Key::Shard | Key::Place(..) | Key::Figures,
                None,
            ) => {}
            (Key::Trimmed(..) | Key::Recalled(..) | Key::Erased(_) | Key::Facts | Key::Followers, None) => {}
            (Key::Lifetimes(_) | Key::Redacted(_) | Key::ClusterMap, None) => {}
            (key, Some(row)) => panic!("the type of row {row:?} does not match key {key:?}"),
        }
    }

    /// Allows the state row that was loaded for `key` to be evicted again. It stays cached while there is room.
    pub fn unload(&mut self, key: &Key) {
        match key {
            Key::Conversation(id) => self.conversations.unload(id),
            Key::Member(conversation, user) => self.members.unload(&(*conversation, *user)),
            Key::Ban(group, user) => self.bans.unload(&(*group, *user)),
            Key::User(id) => self.users.unload(id),
            Key::Name(name) => self.names.unload(name),
            Key::ExternalId(user) => self.external_ids.unload(user),
            Key::Relation(user, peer) => self.relations.unload(&(*user, *peer)),
            Key::PushTokens(place) => self.tokens.unload(place),
            Key::Changes(conversation, page) => self.changes.unload(&(*conversation, *page)),
            Key::Reactors(conversation, seq, part) => self.reactors.unload(&(*conversation, *seq, *part)),
            Key::Media(media) => self.media.unload(media),
            Key::Uploads(user) => self.uploads.unload(user),
            Key::UserShards(user) => self.user_shards.unload(user),
            Key::SeqPage(conversation, user, page) => self.seq_pages.unload(&(*conversation, *user, *page)),
            Key::MediaPage(media, page) => self.media_pages.unload(&(*media, *page)),
            Key::Reports(key) => self.reports.unload(key),
            Key::Outbox(_) | Key::OutboxPage(..) | Key::Inbox(_) | Key::Shard | Key::Place(..) | Key::Figures => {}
            Key::Trimmed(..) | Key::Recalled(..) | Key::Erased(_) | Key::Facts | Key::Followers => {}
            Key::Lifetimes(_) | Key::Redacted(_) | Key::ClusterMap => {}
        }
    }

    /// `brought` holds state rows that were just read from disk. This method caches those of them that every sign-in,
    /// subscription and list request needs, as far as the cache has room. It does nothing if newer versions of the rows
    /// may have been evicted since the read.
    #[doc(hidden)]
    pub fn cache_loaded_rows(&mut self, brought: Brought) {
        if brought.as_of < self.released {
            return;
        }
        brought.places.iter().for_each(|(user, places)| self.index.cache_if_room(*user, places));
        for row in brought.rows {
            match row {
                (Key::Conversation(id), Some(Row::Conversation(row))) => self.conversations.cache_if_room(id, row),
                (Key::Member(conversation, user), Some(Row::Member(row))) => {
                    self.members.cache_if_room((conversation, user), row)
                }
                (Key::User(id), Some(Row::User(row))) => self.users.cache_if_room(id, row),
                (Key::UserShards(user), Some(Row::UserShards(row))) => self.user_shards.cache_if_room(user, row),
                (Key::SeqPage(conversation, user, page), Some(Row::SeqPage(row))) => {
                    self.seq_pages.cache_if_room((conversation, user, page), row)
                }
                _ => {}
            }
        }
    }

    /// Reports that this replica has published the segments for all `Seal` commands up to number `upto`, so the memory
    /// that holds the same data may be freed. Message ids that have left the dedup window are now looked up in those
    /// segments, and the frozen rows that were written to them need not stay intact. This does not affect the result of
    /// applying entries.
    pub fn release_published(&mut self, upto: u64) {
        self.dedup.release(upto);
        self.release_frozen_generations_upto(upto);
        self.released = self.released.max(upto);
    }
}
