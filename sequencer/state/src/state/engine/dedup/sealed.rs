//! The part of the dedup window whose ids are only in segments. Memory holds a Bloom filter for each such generation.
//!
//! ```text
//!   an entry's id ──▶ later than the generation's newest id? ──no──▶ in its filter? ──yes──▶ IdLookup
//!                                      │ yes                              │ no                  │ load_id
//!                                      └───────────────▶ not in the generation                  ▼
//!                                                                               the record, or that there is none
//! ```
//!
//! Invariants:
//!
//! - An entry is applied only after its lookups, so it finds the same ids whichever generations this replica has
//!   condensed. The clocks of clients and false positives change only the number of lookups.
//! - Generations are condensed oldest first, and only once their segments can be read.

use std::sync::Arc;

use logstore::id::{BodyHash, LogIndex, TimeMs};
use logstore::segment::{IdFilter, SealedRecord};

use super::{Dedup, is_remembered};
use crate::row::MessageKey;
use crate::state::WindowPart;
use crate::{MessageName, Stored};

/// Collects the message ids of one generation from the records in its segment.
#[derive(Debug, Default)]
pub struct SealedIdsBuilder {
    hashes: Vec<u64>,
    newest: TimeMs,
}

/// The in-memory summary of one generation's message ids.
#[derive(Clone, Debug)]
pub struct SealedIds {
    filter: Arc<IdFilter>,
    /// The latest client timestamp in any of the ids.
    newest: TimeMs,
}

/// A search of segments that must precede an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IdLookup {
    /// The id to search for.
    pub message: MessageName,
    /// Only a record of a later entry counts.
    pub after: LogIndex,
    /// The last entry whose records count.
    pub upto: LogIndex,
}

/// The final dedup window of a retired shard, for its children. Reading it from their segments would make the pause of
/// a split grow with the message rate.
#[derive(Clone, Debug)]
pub struct SharedWindow(Vec<SealedGeneration>);

/// A condensed generation that has ids.
#[derive(Clone, Debug)]
pub(super) struct SealedGeneration {
    pub part: WindowPart,
    ids: SealedIds,
}

/// The result of an [`IdLookup`].
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadedId {
    upto: LogIndex,
    pub found: Option<(Stored, BodyHash)>,
}

impl SealedIdsBuilder {
    /// Adds the id of a record.
    pub fn add(&mut self, record: &SealedRecord) {
        let SealedRecord { conversation, sender, client_msg_id, kind, .. } = *record;
        if is_remembered(kind, client_msg_id) {
            self.hashes.push(IdFilter::hash(conversation, sender, client_msg_id));
            self.newest = self.newest.max(client_msg_id.timestamp());
        }
    }

    /// Builds the filter.
    pub fn finish(self) -> SealedIds {
        SealedIds { filter: Arc::new(IdFilter::new(&self.hashes)), newest: self.newest }
    }
}

impl SealedGeneration {
    pub fn bytes(&self) -> u64 {
        self.ids.filter.bytes() as u64
    }
}

impl Dedup {
    /// Replaces the ids of a generation with their filter. Does nothing if the generation has left the window.
    pub fn condense(&mut self, generation: u64, ids: SealedIds) {
        let Some(place) = self.window.iter().position(|ended| ended.number == generation) else { return };
        let (ended, next) = (self.window[place], *self.window.get(place + 1).unwrap_or(&self.current));
        assert_eq!(ended.first, self.window_start(), "generations must be condensed oldest first");
        self.condensed = next.first;
        if ids.filter.bytes() > 0 {
            let part = WindowPart { generation, after: ended.after, upto: next.after };
            self.sealed.push_back(SealedGeneration { part, ids });
            self.note_newest_sealed();
        }
        self.release(generation);
    }

    /// Whether any id can need a lookup.
    pub fn has_sealed_ids(&self) -> bool {
        !self.sealed.is_empty()
    }

    pub fn newest_sealed(&self) -> TimeMs {
        self.newest_sealed
    }

    /// The lookup that must precede a search for `key`, unless its result is loaded or no segment can have the id.
    #[inline]
    pub fn lookup_for(&self, key: &MessageKey) -> Option<IdLookup> {
        if key.id.timestamp() > self.newest_sealed { None } else { self.search_filters(key) }
    }

    fn search_filters(&self, key: &MessageKey) -> Option<IdLookup> {
        let MessageKey { conversation, sender, id } = *key;
        let (made, hash) = (id.timestamp(), IdFilter::hash(conversation, sender, id));
        let mut hits =
            self.sealed.iter().filter(|sealed| made <= sealed.ids.newest && sealed.ids.filter.may_hold(hash));
        let first = hits.next()?;
        let (after, upto) = (first.part.after, hits.next_back().unwrap_or(first).part.upto);
        let is_loaded = self.loaded.get(key).is_some_and(|loaded| loaded.upto >= upto);
        (!is_loaded).then_some(IdLookup { message: MessageName { conversation, sender, id }, after, upto })
    }

    /// Keeps the result of a lookup until the next entry has been applied.
    pub fn load(&mut self, lookup: &IdLookup, record: Option<&SealedRecord>) {
        let MessageName { conversation, sender, id } = lookup.message;
        let found = record.filter(|record| is_remembered(record.kind, id)).map(|record| {
            let SealedRecord { seq, server_msg_id, time, body_hash, .. } = *record;
            (Stored { seq, server_msg_id, time, duplicate: true }, body_hash)
        });
        self.loaded.insert(MessageKey { conversation, sender, id }, LoadedId { upto: lookup.upto, found });
    }

    /// Returns the whole window, which must be condensed.
    pub fn share(&self) -> SharedWindow {
        assert_eq!(self.window_start(), self.next, "a shard publishes its last segment before it has children");
        SharedWindow(self.sealed.iter().cloned().collect())
    }

    /// Takes the ids of all ended generations from `shared`. This window must have the same bounds, and no ids.
    pub fn inherit(&mut self, SharedWindow(shared): SharedWindow) {
        for SealedGeneration { part, ids } in shared {
            self.condense(part.generation, ids);
            assert_eq!(self.sealed.back().map(|own| own.part), Some(part), "a child starts where its parent ended");
        }
    }

    /// Recomputes `newest_sealed` after a change of `sealed`.
    pub(super) fn note_newest_sealed(&mut self) {
        self.newest_sealed = self.sealed.iter().map(|sealed| sealed.ids.newest).max().unwrap_or_default();
    }
}
