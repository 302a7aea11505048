//! A digest of the state. It is equal on all replicas at the same index, wherever their rows are stored.
//!
//! Invariant: the digests of the individual rows are summed, so the result does not depend on the order of the rows, or
//! on which rows are in memory. Membership index rows (`Place`) and counters (`Figures`) are left out, because they are
//! derived from other rows.

use std::hash::{Hash, Hasher};
use std::io;

use xxhash_rust::xxh3::Xxh3;

use crate::state::ShardState;
use crate::table::{Table, Weigh};

/// The number of on-disk state rows read per batch.
const ROWS_PER_BATCH: usize = 4096;

/// The digest tags of the tables that always stay in memory. `tables!` declares the others.
const OUTBOXES_TAG: u8 = 5;
const INBOXES_TAG: u8 = 6;

impl ShardState {
    /// The digest of a state that is entirely in memory. It scans all rows, so it is for tests and operators.
    pub fn digest(&self) -> u128 {
        assert!(self.is_whole, "computing a state digest requires the whole state to be in memory");
        self.digest_of_resident_state().wrapping_add(self.tables.digest())
    }

    /// Computes the digest of the whole state. This may read every state row that is on disk, and no log entry can be
    /// applied meanwhile. Do not call it on an async worker.
    pub fn digest_over_sealed(&self) -> io::Result<u128> {
        if self.is_whole {
            return Ok(self.digest());
        }
        let unsealed = self.digest_of_resident_state().wrapping_add(self.tables.digest_of_unsealed_rows());
        let (mut sum, mut after) = (unsealed, None);
        loop {
            let run = self.below.scan(&[], after.as_deref(), ROWS_PER_BATCH)?;
            sum = run
                .rows
                .iter()
                .fold(sum, |sum, (key, row)| sum.wrapping_add(self.tables.digest_of_sealed_row(key, row)));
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
            .wrapping_add(digest_rows(OUTBOXES_TAG, self.outboxes.iter()))
            .wrapping_add(digest_rows(INBOXES_TAG, self.inboxes.iter()))
    }
}

pub(super) fn digest_unless_in_memory<K: Hash + Eq + Clone, V: Hash + Clone + Weigh>(
    number: u8,
    table: &Table<K, V>,
    key: &K,
    row: &V,
) -> u128 {
    if table.is_unsealed(key) { 0 } else { digest_row(number, (key, row)) }
}

pub(super) fn digest_rows<'a, K: Hash + 'a, V: Hash + 'a>(
    table: u8,
    rows: impl Iterator<Item = (&'a K, &'a V)>,
) -> u128 {
    rows.fold(0, |sum: u128, row| sum.wrapping_add(digest_row(table, row)))
}

fn digest_row<K: Hash, V: Hash>(table: u8, row: (&K, &V)) -> u128 {
    let mut hasher = Xxh3::new();
    hasher.write_u8(table);
    row.hash(&mut hasher);
    hasher.digest128()
}

pub(super) const fn assert_digest_tags_differ(mut tags: &[u8]) {
    let mut is_taken = [false; 256];
    is_taken[OUTBOXES_TAG as usize] = true;
    is_taken[INBOXES_TAG as usize] = true;
    while let [tag, rest @ ..] = tags {
        assert!(!is_taken[*tag as usize], "a digest tag in `tables!` is already in use");
        is_taken[*tag as usize] = true;
        tags = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "already in use")]
    fn a_repeated_digest_tag_is_rejected() {
        assert_digest_tags_differ(&[1, 2, 1]);
    }

    #[test]
    #[should_panic(expected = "already in use")]
    fn the_digest_tag_of_a_resident_table_is_rejected() {
        assert_digest_tags_differ(&[INBOXES_TAG]);
    }
}
