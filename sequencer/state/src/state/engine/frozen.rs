//! An immutable snapshot of the state rows that changed between two `Seal` commands (a "frozen generation"). The `Seal`
//! that ends the period writes a segment file, and these rows become that file's state delta.
//!
//! Invariants: each row has the value that it had at the `Seal` command, even if later entries have changed it.
//! Building the delta (the changed rows to write to the segment) takes no lock, because the frozen rows are shared with
//! the live state and never written again.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{ConversationId, LogIndex, SeqId, ShardId, TimeMs};

use super::member_index::Layer;
use super::tables::{FrozenTables, TableRow};
use crate::row::codec::StateRow;
use crate::row::{
    ClusterMap, ClusterMetadata, ConversationRow, ErasedRow, Figures, Followers, InboxRow, Key, OutboxHead, ShardRow,
    with_row_kinds, with_tables,
};
use crate::state::engine::row::Row;
use crate::state::engine::row::codec::{
    encode_lifetimes_row, encode_membership_index_row, encode_outbox_page, encode_recall_marker, encode_trim_marker,
};
use crate::state::{OutboxRow, ShardState, UnsealedRedactions};
use crate::table::Sharded;

/// Each `Seal` command turns the rows changed since the previous one into a read-only (frozen) layer. This is how many
/// of the newest layers stay unmerged, unless `keep_frozen` was called.
const DEFAULT_UNMERGED_FROZEN_LAYERS: u64 = 1;

/// A snapshot of the shard state that is not stored in row tables. It is taken when a `Seal` command starts the writing
/// of a segment.
#[derive(Debug)]
pub(in crate::state) struct NonTableStateSnapshot {
    row: ShardRow,
    /// For each outbox (queue of messages to another shard) that has changed, the header that it had at the previous
    /// flush to a segment file.
    outboxes_before: Vec<(ShardId, OutboxHead)>,
    figures: Figures,
    facts: ClusterMetadata,
    followers: Option<Followers>,
    cluster_map: Option<Arc<ClusterMap>>,
    redactions: UnsealedRedactions,
    paged_recalls: Vec<(ConversationId, SeqId)>,
}

/// The state rows that changed between two `Seal` commands (which move log entries to a segment file). The rows stay in
/// memory while this value exists, so drop it once the segment that stores them is published.
#[derive(Clone, Debug)]
pub struct FrozenGeneration {
    at: Arc<NonTableStateSnapshot>,
    tables: FrozenTables,
    outboxes: Arc<Sharded<ShardId, OutboxRow>>,
    inboxes: Arc<Sharded<ShardId, InboxRow>>,
    index: Arc<Layer>,
}

impl FrozenGeneration {
    /// The sequence number of the `Seal` command that froze these rows for writing to a segment file.
    pub fn generation(&self) -> u64 {
        self.at.row.generation
    }

    /// The log index of the `Seal` command (a flush to a segment file) at which these rows became read-only.
    pub fn sealed_at(&self) -> LogIndex {
        self.at.row.applied
    }

    /// The log timestamp of the `Seal` command that made these rows read-only, so that they can be written to a
    /// segment.
    pub fn time(&self) -> TimeMs {
        self.at.row.own.time
    }

    /// Returns every changed row (the state delta) as an encoded key and value, in ascending key order. A value of
    /// `None` means that the row was deleted. See `docs/format.md` for the encodings. Tables are sorted one at a time,
    /// so sorting needs 32 bytes of memory per row of the largest table.
    pub fn delta(&self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + '_ {
        // The chain nests to the right, so that the rows of the first and largest tables pass the fewest links.
        macro_rules! chain {
            () => { std::iter::empty() };
            ($first:ident $($rest:ident)*) => { lazy_iterator(|| self.$first()).chain(chain!($($rest)*)) };
        }
        with_row_kinds!(chain)
    }
}

/// A key and its value, or `None` if the row was deleted.
type EncodedRow = (Bytes, Option<Bytes>);

macro_rules! define_table_deltas {
    ($($name:ident $variant:ident $row:ident $attributes:tt $fields:tt $numbers:tt)*) => { $(
        fn $name(&self) -> impl Iterator<Item = EncodedRow> {
            sorted_encoded_rows(&self.tables.$name, crate::row::$row::key)
        }
    )* };
}

/// For each name in `tables!`, the changed rows of that kind in ascending key order.
impl FrozenGeneration {
    with_tables!(define_table_deltas);

    fn outbox_heads(&self) -> impl Iterator<Item = EncodedRow> {
        sorted_rows_encoded_with(&self.outboxes, Key::Outbox, |row| row.head().encode())
    }

    fn inboxes(&self) -> impl Iterator<Item = EncodedRow> {
        sorted_encoded_rows(&self.inboxes, Key::Inbox)
    }

    fn shard(&self) -> impl Iterator<Item = EncodedRow> {
        single_row(Key::Shard, Some(&self.at.row))
    }

    fn figures(&self) -> impl Iterator<Item = EncodedRow> {
        single_row(Key::Figures, Some(&self.at.figures))
    }

    fn facts(&self) -> impl Iterator<Item = EncodedRow> {
        single_row(Key::Facts, Some(&self.at.facts).filter(|facts| facts.was_ever_set()))
    }

    fn followers(&self) -> impl Iterator<Item = EncodedRow> {
        single_row(Key::Followers, self.at.followers.as_ref())
    }

    fn cluster_map(&self) -> impl Iterator<Item = EncodedRow> {
        single_row(Key::ClusterMap, self.at.cluster_map.as_deref())
    }

    fn redactions(&self) -> impl Iterator<Item = EncodedRow> {
        self.at
            .redactions
            .iter()
            .map(|(note, index)| (Key::Redacted(Box::new(note.clone())).encode(), Some(Row::Redacted(*index).encode())))
    }

    fn places(&self) -> impl Iterator<Item = EncodedRow> {
        let mut places: Vec<_> = self.index.memberships().collect();
        places.sort_unstable();
        places
            .into_iter()
            .map(|(user, conversation)| (Key::Place(user, conversation).encode(), Some(encode_membership_index_row())))
    }

    fn trim_markers(&self) -> impl Iterator<Item = EncodedRow> {
        let after = self.previous_seal();
        let notes = self.tables.conversations.iter().filter_map(|(conversation, row)| {
            let floor = &row.upkeep.as_ref()?.floor;
            (floor.trimmed_at > after).then(|| (Key::trimmed(*conversation), encode_trim_marker(floor.before)))
        });
        sorted_markers(notes.collect())
    }

    fn recall_markers(&self) -> impl Iterator<Item = EncodedRow> {
        let after = self.previous_seal();
        let mut records = self.at.paged_recalls.clone();
        for (conversation, row) in self.tables.conversations.iter() {
            let Some(upkeep) = &row.upkeep else { continue };
            let recalled = upkeep.recalled.iter().filter(|each| each.recalled_at > after);
            records.extend(recalled.map(|each| (*conversation, each.seq)));
        }
        for ((conversation, _), row) in self.tables.changes.iter() {
            let recalled = row.messages.iter().filter(|changed| changed.recalled_at > after);
            records.extend(recalled.flat_map(|changed| &changed.edits).map(|edit| (*conversation, *edit)));
        }
        let note = |(conversation, seq)| (Key::recalled(conversation, seq), encode_recall_marker());
        sorted_markers(records.into_iter().map(note).collect())
    }

    fn erasure_markers(&self) -> impl Iterator<Item = EncodedRow> {
        let erasures = self.at.row.own.erasures.list().iter().filter(|erasure| erasure.upto > self.previous_seal());
        let notes = erasures.map(|erasure| {
            let row = ErasedRow { upto: erasure.upto, asked: erasure.asked };
            (Key::Erased(erasure.user), row.encode())
        });
        sorted_markers(notes.collect())
    }

    /// Returns one row of message lifetimes for each changed conversation that has expiring messages. Compaction reads
    /// these rows. A conversation gets a new row in every segment that covers a period in which it was active.
    fn lifetimes(&self) -> impl Iterator<Item = EncodedRow> {
        let rows = self.tables.conversations.iter().filter(|(_, row)| !row.lifetimes().is_empty());
        let note = |(id, row): &(ConversationId, ConversationRow)| {
            (Key::Lifetimes(*id).encode(), Some(encode_lifetimes_row(row.lifetimes())))
        };
        let mut notes: Vec<_> = rows.map(note).collect();
        notes.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        notes.into_iter()
    }

    /// The rows to write for each changed outbox, one per page of its queued messages. A page that an earlier segment
    /// stored and that is now empty gets a deletion (`None`).
    fn outbox_pages(&self) -> impl Iterator<Item = EncodedRow> {
        let mut outboxes: Vec<_> = self.outboxes.iter().map(|(to, row)| (*to, row)).collect();
        outboxes.sort_unstable_by_key(|(to, _)| *to);
        outboxes.into_iter().flat_map(move |(to, row)| {
            let (now, before) = (row.head().pages(), self.previously_sealed_outbox_pages(to));
            let gone = before.filter({
                let now = now.clone();
                move |page| !now.contains(page)
            });
            let mut pages: Vec<u64> = now.clone().chain(gone).collect();
            pages.sort_unstable();
            pages.into_iter().map(move |page| {
                let value = now.contains(&page).then(|| encode_outbox_page(row.page(page)));
                (Key::OutboxPage(to, page).encode(), value)
            })
        })
    }

    /// The log index of the previous `Seal` command. Markers are written only for what was removed after it.
    fn previous_seal(&self) -> LogIndex {
        self.at.row.window.last().map_or(LogIndex(0), |ended| ended.after)
    }

    fn previously_sealed_outbox_pages(&self, to: ShardId) -> Range<u64> {
        let before = self.at.outboxes_before.iter().find(|(shard, _)| *shard == to);
        before.map_or(0..0, |(_, head)| head.pages())
    }
}

impl ShardState {
    /// Each `Seal` command turns the rows changed since the previous one into a read-only (frozen) layer. After this
    /// call, each such layer stays separate until [`ShardState::release_published`] is called. Code that builds
    /// segments must call this before the first entry is applied. Each kept layer costs the memory of its rows, and one
    /// more lookup whenever a row is not found in a newer layer.
    pub fn keep_frozen(&mut self) {
        self.kept_from = self.generation();
    }

    /// The snapshot of changed rows taken at the `Seal` command numbered `generation`. `None` if those rows have
    /// already been merged into the base layer, which holds all older rows.
    pub fn frozen(&self, generation: u64) -> Option<FrozenGeneration> {
        let age = usize::try_from(self.generation().checked_sub(generation.checked_add(1)?)?).ok()?;
        let at = self.at_seals.iter().rev().nth(age)?.clone();
        debug_assert_eq!(
            at.row.generation, generation,
            "the row snapshot must belong to the requested segment, because segments are numbered consecutively"
        );
        Some(FrozenGeneration {
            at,
            tables: self.tables.frozen(age)?,
            outboxes: self.outboxes.frozen(age)?,
            inboxes: self.inboxes.frozen(age)?,
            index: self.index.frozen(age)?,
        })
    }

    /// How many of the newest read-only row layers are kept separate instead of being merged into the base layer. Each
    /// `Seal` command freezes the changed rows into one such layer.
    pub(in crate::state) fn frozen_layers_to_keep(&self) -> usize {
        self.generation().saturating_sub(self.kept_from).max(DEFAULT_UNMERGED_FROZEN_LAYERS) as usize
    }

    pub(in crate::state) fn release_frozen_generations_upto(&mut self, upto: u64) {
        if self.kept_from != u64::MAX {
            self.kept_from = self.kept_from.max(upto.saturating_add(1));
        }
    }

    /// Copies the state that is kept outside the tables, so that it can be written to the next segment file. Called
    /// while a `Seal` command is applied, before the tables' changes are frozen for that segment.
    pub(in crate::state) fn capture_state_at_seal(&mut self) {
        let heads = self.outboxes.rows_written_since_freeze().filter_map(|(to, _, before)| Some((*to, before?.head())));
        let (row, figures, facts) = (self.shard_row(), self.figures, self.facts.clone());
        let (followers, cluster_map) = (self.followers.clone(), self.cluster_map.clone());
        let redactions = std::mem::take(&mut self.redactions);
        let at = NonTableStateSnapshot {
            outboxes_before: heads.collect(),
            row,
            figures,
            facts,
            followers,
            cluster_map,
            redactions,
            paged_recalls: std::mem::take(&mut self.unsealed_recalls),
        };
        self.at_seals.push_back(Arc::new(at));
        while self.at_seals.len() > self.frozen_layers_to_keep() {
            self.at_seals.pop_front();
        }
    }

    fn shard_row(&self) -> ShardRow {
        let (floor, window) = self.dedup.window();
        ShardRow { applied: self.applied, generation: self.generation() - 1, own: self.own.clone(), floor, window }
    }
}

fn single_row(key: Key, row: Option<&impl StateRow>) -> impl Iterator<Item = EncodedRow> {
    row.map(|row| (key.encode(), Some(row.encode()))).into_iter()
}

/// Sorts the marker rows that tell compaction what was trimmed, recalled or erased.
fn sorted_markers(mut notes: Vec<(Key, Bytes)>) -> impl Iterator<Item = EncodedRow> {
    notes.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    // An edit record can be listed twice: once if it is recalled directly (the state does not know record kinds, so it
    // allows that), and again when its message is recalled.
    notes.dedup();
    notes.into_iter().map(|(key, value)| (key.encode(), Some(value)))
}

/// The rows of a layer, ascending by key.
fn sorted_encoded_rows<K: Ord + Clone, V: StateRow>(
    layer: &Sharded<K, V>,
    key: impl Fn(K) -> Key,
) -> impl Iterator<Item = EncodedRow> {
    sorted_rows_encoded_with(layer, key, StateRow::encode)
}

fn sorted_rows_encoded_with<K: Ord + Clone, V>(
    layer: &Sharded<K, V>,
    key: impl Fn(K) -> Key,
    encode: impl Fn(&V) -> Bytes,
) -> impl Iterator<Item = EncodedRow> {
    let mut rows: Vec<(K, &V)> = layer.iter().map(|(key, row)| (key.clone(), row)).collect();
    rows.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    rows.into_iter().map(move |(id, row)| (key(id).encode(), Some(encode(row))))
}

/// An iterator that calls `begin` only when its first item is requested.
fn lazy_iterator<I: Iterator>(begin: impl FnOnce() -> I) -> impl Iterator<Item = I::Item> {
    std::iter::once_with(begin).flatten()
}
