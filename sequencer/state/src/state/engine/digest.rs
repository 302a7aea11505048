//! A digest of the state. It is equal on all replicas at the same index, wherever their rows are stored.
//!
//! Invariant: the digests of the individual rows are summed, so the result does not depend on the order of the rows, or
//! on which rows are in memory. Membership index rows (`Place`) and counters (`Figures`) are left out, because they are
//! derived from other rows.

use std::hash::{Hash, Hasher};
use std::io;

use xxhash_rust::xxh3::Xxh3;

use crate::row::Key;
use crate::state::ShardState;
use crate::state::engine::row::Row;
use crate::table::{Table, Weigh};

/// The number of on-disk state rows read per batch.
const ROWS_PER_BATCH: usize = 4096;

impl ShardState {
    /// The digest of a state that is entirely in memory. It scans all rows, so it is for tests and operators.
    pub fn digest(&self) -> u128 {
        assert!(self.is_whole, "computing a state digest requires the whole state to be in memory");
        self.digest_of_resident_state()
            .wrapping_add(digest_rows(0, self.conversations.iter()))
            .wrapping_add(digest_rows(1, self.members.iter()))
            .wrapping_add(digest_rows(40, self.bans.iter()))
            .wrapping_add(digest_rows(2, self.users.iter()))
            .wrapping_add(digest_rows(3, self.names.iter()))
            .wrapping_add(digest_rows(51, self.external_ids.iter()))
            .wrapping_add(digest_rows(4, self.relations.iter()))
            .wrapping_add(digest_rows(7, self.tokens.iter()))
            .wrapping_add(digest_rows(8, self.changes.iter()))
            .wrapping_add(digest_rows(9, self.reactors.iter()))
            .wrapping_add(digest_rows(10, self.media.iter()))
            .wrapping_add(digest_rows(11, self.uploads.iter()))
            .wrapping_add(digest_rows(48, self.reports.iter()))
            .wrapping_add(digest_rows(12, self.user_shards.iter()))
            .wrapping_add(digest_rows(44, self.seq_pages.iter()))
            .wrapping_add(digest_rows(45, self.media_pages.iter()))
    }

    /// Computes the digest of the whole state. This may read every state row that is on disk, and no log entry can be
    /// applied meanwhile. Do not call it on an async worker.
    pub fn digest_over_sealed(&self) -> io::Result<u128> {
        if self.is_whole {
            return Ok(self.digest());
        }
        let unsealed = self
            .digest_of_resident_state()
            .wrapping_add(digest_rows(0, self.conversations.unsealed()))
            .wrapping_add(digest_rows(1, self.members.unsealed()))
            .wrapping_add(digest_rows(40, self.bans.unsealed()))
            .wrapping_add(digest_rows(2, self.users.unsealed()))
            .wrapping_add(digest_rows(3, self.names.unsealed()))
            .wrapping_add(digest_rows(51, self.external_ids.unsealed()))
            .wrapping_add(digest_rows(4, self.relations.unsealed()))
            .wrapping_add(digest_rows(7, self.tokens.unsealed()))
            .wrapping_add(digest_rows(8, self.changes.unsealed()))
            .wrapping_add(digest_rows(9, self.reactors.unsealed()))
            .wrapping_add(digest_rows(10, self.media.unsealed()))
            .wrapping_add(digest_rows(11, self.uploads.unsealed()))
            .wrapping_add(digest_rows(44, self.seq_pages.unsealed()))
            .wrapping_add(digest_rows(45, self.media_pages.unsealed()))
            .wrapping_add(digest_rows(48, self.reports.unsealed()))
            .wrapping_add(digest_rows(12, self.user_shards.unsealed()));
        let (mut sum, mut after) = (unsealed, None);
        loop {
            let run = self.below.scan(&[], after.as_deref(), ROWS_PER_BATCH)?;
            sum = run.rows.iter().fold(sum, |sum, (key, row)| sum.wrapping_add(self.digest_of_sealed_row(key, row)));
            after = match run.next_after {
                Some(after) => Some(after),
                None => return Ok(sum),
            };
        }
    }

    /// Hashes the parts of the state that always stay in memory, such as the shard's metadata row.
    fn digest_of_resident_state(&self) -> u128 {
        let mut own = Xxh3::new();
        (self.applied.0, self.dedup.bounds(), &self.own).hash(&mut own);
        if self.facts.was_ever_set() {
            self.facts.hash(&mut own);
        }
        if let Some(map) = &self.cluster_map {
            map.hash(&mut own);
        }
        if let Some(followers) = &self.followers {
            followers.hash(&mut own);
        }
        own.digest128()
            .wrapping_add(digest_rows(5, self.outboxes.iter()))
            .wrapping_add(digest_rows(6, self.inboxes.iter()))
    }

    /// The contribution of a row read from disk to the digest of the shard's state. It is 0 if memory has a newer
    /// version of the row, or if the digest excludes this kind of row.
    fn digest_of_sealed_row(&self, key: &Key, row: &Row) -> u128 {
        match (key, row) {
            (Key::Conversation(id), Row::Conversation(row)) => digest_unless_in_memory(0, &self.conversations, id, row),
            (Key::Member(conversation, user), Row::Member(row)) => {
                digest_unless_in_memory(1, &self.members, &(*conversation, *user), row)
            }
            (Key::Ban(group, user), Row::Ban(row)) => digest_unless_in_memory(40, &self.bans, &(*group, *user), row),
            (Key::User(id), Row::User(row)) => digest_unless_in_memory(2, &self.users, id, row),
            (Key::Name(name), Row::Name(row)) => digest_unless_in_memory(3, &self.names, name, row),
            (Key::ExternalId(user), Row::ExternalId(row)) => digest_unless_in_memory(51, &self.external_ids, user, row),
            (Key::Relation(user, peer), Row::Relation(row)) => {
                digest_unless_in_memory(4, &self.relations, &(*user, *peer), row)
            }
            (Key::PushTokens(place), Row::PushTokens(row)) => digest_unless_in_memory(7, &self.tokens, place, row),
            (Key::Changes(conversation, page), Row::Changes(row)) => {
                digest_unless_in_memory(8, &self.changes, &(*conversation, *page), row)
            }
            (Key::Reactors(conversation, seq, part), Row::Reactors(row)) => {
                digest_unless_in_memory(9, &self.reactors, &(*conversation, *seq, *part), row)
            }
            (Key::Media(media), Row::Media(row)) => digest_unless_in_memory(10, &self.media, media, row),
            (Key::Uploads(user), Row::Uploads(row)) => digest_unless_in_memory(11, &self.uploads, user, row),
            (Key::UserShards(user), Row::UserShards(row)) => digest_unless_in_memory(12, &self.user_shards, user, row),
            (Key::SeqPage(conversation, user, page), Row::SeqPage(row)) => {
                digest_unless_in_memory(44, &self.seq_pages, &(*conversation, *user, *page), row)
            }
            (Key::MediaPage(media, page), Row::MediaPage(row)) => {
                digest_unless_in_memory(45, &self.media_pages, &(*media, *page), row)
            }
            (Key::Reports(key), Row::Reports(row)) => digest_unless_in_memory(48, &self.reports, key, row),
            _ => 0,
        }
    }
}

fn digest_unless_in_memory<K: Hash + Eq + Clone, V: Hash + Clone + Weigh>(
    number: u8,
    table: &Table<K, V>,
    key: &K,
    row: &V,
) -> u128 {
    if table.is_unsealed(key) { 0 } else { digest_row(number, (key, row)) }
}

fn digest_rows<'a, K: Hash + 'a, V: Hash + 'a>(table: u8, rows: impl Iterator<Item = (&'a K, &'a V)>) -> u128 {
    rows.fold(0, |sum: u128, row| sum.wrapping_add(digest_row(table, row)))
}

fn digest_row<K: Hash, V: Hash>(table: u8, row: (&K, &V)) -> u128 {
    let mut hasher = Xxh3::new();
    hasher.write_u8(table);
    row.hash(&mut hasher);
    hasher.digest128()
}
