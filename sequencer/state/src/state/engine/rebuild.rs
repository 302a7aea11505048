//! Rebuilds a shard's state as of a `Seal` command from the rows in segment files. It loads either all rows, or only
//! the rows that always stay in memory.
//!
//! Invariants: once its dedup window is restored and the rest of the log is applied, the result equals a state that has
//! seen the whole log. Input is untrusted: any bytes yield either a state or an error.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashSet;
use logstore::RecordHead;
use logstore::id::{LogIndex, ShardId};

use super::dedup::Dedup;
use super::member_index::MemberIndex;
use crate::row::{ClusterMetadata, Figures, Followers, Key, OutboxHead, ShardRow, table_key};
use crate::state::engine::row::Row;
use crate::state::{OutboxRow, ShardState, StateSource};
use crate::{Effect, Error, Malformed, Result};

/// Builds a shard's state from rows read from segment files.
pub struct Rebuild {
    state: ShardState,
    shard_row: Option<ShardRow>,
    outboxes: BTreeMap<ShardId, OutboxHead>,
    pages: BTreeMap<(ShardId, u64), Vec<Effect>>,
    figures: Option<Figures>,
    facts: Option<ClusterMetadata>,
    followers: Option<Followers>,
    /// Keys whose newest version is a tombstone.
    gone: HashSet<Key>,
}

/// One part of the deduplication window: the log entries between two consecutive `Seal` commands (a journal
/// generation).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowPart {
    /// The number of the journal generation (the entries between two `Seal` commands).
    pub generation: u64,
    /// The log index just before the first entry in this generation (the entries between two `Seal` commands).
    pub after: LogIndex,
    /// The index of the last log entry in this generation (the entries between two `Seal` commands). That entry
    /// contains the closing `Seal`.
    pub upto: LogIndex,
}

impl Rebuild {
    /// Starts rebuilding a shard's state, with no rows added yet.
    pub fn new(shard: ShardId) -> Rebuild {
        Rebuild {
            state: ShardState::new(shard),
            shard_row: None,
            outboxes: BTreeMap::new(),
            pages: BTreeMap::new(),
            figures: None,
            facts: None,
            followers: None,
            gone: HashSet::new(),
        }
    }

    /// Adds one row of a segment's delta (its changed rows), where `None` is a deletion. Add deltas newest first: a row
    /// whose key was already seen is skipped without decoding. Within a delta, order does not matter.
    pub fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let shard = self.state.shard();
        let decoded = Key::decode(key).map_err(|bad| malformed_row_error(shard, key_prefix_as_hex(key), bad))?;
        // Among the rows skipped here are those of the membership index (`Key::Place`), because that index is rebuilt
        // from the member rows.
        if decoded.is_note() || matches!(decoded, Key::Place(..)) || self.is_row_already_loaded(&decoded) {
            return Ok(());
        }
        let Some(value) = value else {
            self.gone.insert(decoded);
            return Ok(());
        };
        let row =
            Row::decode(&decoded, value).map_err(|bad| malformed_row_error(shard, format!("{decoded:?}"), bad))?;
        self.insert_row(decoded, row);
        Ok(())
    }

    /// Returns the rebuilt state. Each segment holds the state rows that changed in it. The caller must already have
    /// added those rows for every segment, from the oldest up to the one whose state is being rebuilt.
    pub fn finish(mut self) -> Result<ShardState> {
        let (row, figures) = self.install_resident_rows()?;
        let mut state = self.state;
        let members: Vec<_> = state.tables.members.iter().map(|(&key, _)| key).collect();
        for (conversation, user) in members {
            match figures {
                Some(_) => state.index.insert_into_base(conversation, user),
                // These member rows were written to segments before the `Place` (membership index) row type existed.
                // Index them as new, so that their `Place` rows are written to the next segment.
                None => state.index.add_membership(conversation, user),
            }
        }
        let counted = || Figures { conversations: state.tables.conversations.iter().count() as u64 };
        state.figures = figures.unwrap_or_else(counted);
        Ok(with_shard_row(state, row))
    }

    /// Returns a state that reads rows on demand from the source `below`. The caller must already have added the rows
    /// that always stay in memory: the shard row, the outboxes and the inboxes. Returns `None` if the segments are so
    /// old that they have no membership index (`Place` rows). The caller must then add all rows.
    pub fn finish_above(mut self, below: Arc<dyn StateSource>) -> Result<Option<ShardState>> {
        let (row, Some(figures)) = self.install_resident_rows()? else { return Ok(None) };
        let mut state = self.state;
        state.index = MemberIndex::for_rows_on_disk();
        state.figures = figures;
        state.is_whole = false;
        state.released = row.generation;
        state.below = below;
        Ok(Some(with_shard_row(state, row)))
    }

    /// Validates and installs the rows that always stay in memory. Returns the shard's metadata row and its counters.
    fn install_resident_rows(&mut self) -> Result<(ShardRow, Option<Figures>)> {
        let shard = self.state.shard();
        let wrong = |what: String| Error::Rows { shard, what };
        let Some(row) = self.shard_row.take() else { return Err(wrong("the shard's metadata row is missing".into())) };
        if row.own.shard != shard {
            return Err(wrong(format!("the state rows in the segments belong to shard {}", row.own.shard)));
        }
        check_dedup_window(&row).map_err(|what| wrong(what.into()))?;
        for (to, head) in std::mem::take(&mut self.outboxes) {
            let outbox = self.assemble_outbox(to, head).ok_or_else(|| {
                wrong(format!("cross-shard effects addressed to shard {to} are missing from the outbox"))
            })?;
            self.state.outboxes.insert_into_base(to, outbox);
        }
        if let Some((to, _)) = self.pages.keys().next() {
            return Err(wrong(format!(
                "the outbox for shard {to} has stored effects outside its pending range (effects are messages \
                 between shards)"
            )));
        }
        self.state.facts = self.facts.take().unwrap_or_default();
        self.state.followers = self.followers.take();
        Ok((row, self.figures))
    }

    fn is_row_already_loaded(&self, key: &Key) -> bool {
        let is_held = match key {
            table_key!() => !self.state.tables.lacks(key),
            Key::Outbox(to) => self.outboxes.contains_key(to),
            Key::OutboxPage(to, page) => self.pages.contains_key(&(*to, *page)),
            Key::Inbox(from) => self.state.inboxes.get_in_memory(from).is_some(),
            Key::Shard => self.shard_row.is_some(),
            Key::Trimmed(..) | Key::Recalled(..) | Key::Erased(_) | Key::Lifetimes(_) | Key::Redacted(_) => true,
            Key::Place(..) => true,
            Key::Figures => self.figures.is_some(),
            Key::Facts => self.facts.is_some(),
            Key::ClusterMap => self.state.cluster_map.is_some(),
            Key::Followers => self.followers.is_some(),
        };
        is_held || self.gone.contains(key)
    }

    fn insert_row(&mut self, key: Key, row: Row) {
        let state = &mut self.state;
        match (key, row) {
            (Key::Outbox(to), Row::Outbox(head)) => {
                self.outboxes.insert(to, head);
            }
            (Key::OutboxPage(to, page), Row::OutboxPage(effects)) => {
                self.pages.insert((to, page), effects);
            }
            (Key::Inbox(from), Row::Inbox(row)) => {
                state.inboxes.insert_into_base(from, row);
            }
            (Key::Shard, Row::Shard(row)) => self.shard_row = Some(*row),
            (Key::Figures, Row::Figures(figures)) => self.figures = Some(figures),
            (Key::Facts, Row::Facts(facts)) => self.facts = Some(facts),
            (Key::ClusterMap, Row::ClusterMap(map)) => state.cluster_map = Some(map),
            (Key::Followers, Row::Followers(row)) => self.followers = Some(row),
            (key, row) => state.tables.insert_into_base(key, row),
        }
    }

    /// Assembles the outbox of cross-shard messages for shard `to` from its stored pages. Returns `None` if a page is
    /// missing or is not full.
    fn assemble_outbox(&mut self, to: ShardId, head: OutboxHead) -> Option<OutboxRow> {
        let mut outbox = OutboxRow { first: head.first, ..OutboxRow::default() };
        head.first.checked_add(head.count)?;
        for page in head.pages() {
            let effects = self.pages.remove(&(to, page))?;
            let numbers = head.numbers_of(page);
            if effects.len() as u64 != numbers.end - numbers.start {
                return None;
            }
            outbox.effects.extend(effects.into_iter().map(Into::into));
        }
        Some(outbox)
    }
}

/// Sets the fields of `state` that come from the shard's metadata row.
fn with_shard_row(mut state: ShardState, row: ShardRow) -> ShardState {
    state.applied = row.applied;
    state.dedup = Dedup::with_bounds(row.floor, &row.window, row.applied);
    state.own = row.own;
    // The state rows were captured when the `Seal` command ran. The running shard advanced its dedup window only
    // afterwards, at the end of that log entry, so the rebuilt state must do the same.
    state.dedup.advance(state.own.time);
    state
}

impl ShardState {
    /// Builds the state as it was right after a `Seal` command, from the newest row of every key at that point. See
    /// [`Rebuild`] to combine the rows of several segments. The dedup window starts empty, so fill it
    /// before applying the first entry: with ids by [`ShardState::restore_window`], or with filters by `condense_ids`.
    pub fn from_rows<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        shard: ShardId,
        rows: impl IntoIterator<Item = (K, V)>,
    ) -> Result<ShardState> {
        let mut rebuild = Rebuild::new(shard);
        for (key, value) in rows {
            rebuild.add(key.as_ref(), Some(value.as_ref()))?;
        }
        rebuild.finish()
    }

    /// The log ranges that the deduplication window covers, oldest first. Each range ends with a `Seal` command.
    /// [`ShardState::restore_window`] needs the headers of the records in these ranges.
    pub fn window_parts(&self) -> Vec<WindowPart> {
        let part = |(generation, after, upto)| WindowPart { generation, after, upto };
        self.dedup.parts().map(part).collect()
    }

    /// Fills the deduplication window of a rebuilt state from record headers. Pass the headers grouped by journal
    /// generation (the entries between two `Seal` commands), oldest generation first. The order within a generation and
    /// the number of calls do not matter. Headers older than the window are skipped. All headers within the window must
    /// be passed before the first entry is applied. Otherwise this replica would forget message ids that other replicas
    /// know.
    pub fn restore_window<'a>(&mut self, heads: impl IntoIterator<Item = &'a RecordHead>) -> Result<()> {
        for head in heads {
            let RecordHead { conversation, seq, index, .. } = *head;
            let (shard, level) = (self.own.shard, self.own.level);
            self.dedup.restore(head, level).map_err(|what| Error::Window { shard, conversation, seq, index, what })?;
        }
        Ok(())
    }
}

/// Checks that the dedup window consists of consecutive generations (runs of log entries between two `Seal` commands),
/// and that the last of them is the one that the latest `Seal` ended.
fn check_dedup_window(row: &ShardRow) -> std::result::Result<(), &'static str> {
    let follows = |pair: &[crate::state::EndedGeneration]| {
        let [one, next] = pair else { return true };
        one.number.checked_add(1) == Some(next.number) && one.after < next.after && one.ended <= next.ended
    };
    match row.window.last() {
        None => Err("the message deduplication window has no generation (a generation is the span between seals)"),
        Some(last) if last.number != row.generation => {
            Err("the dedup window's last generation has a different number than the last Seal command (which \
                 writes the log to a segment)")
        }
        Some(last) if last.number == u64::MAX => {
            Err("the deduplication window's generation number is at its maximum and cannot be incremented")
        }
        Some(last) if last.after >= row.applied => {
            Err("the deduplication window extends past the log entry at which this state was saved")
        }
        Some(_) if !row.window.windows(2).all(follows) => Err("the deduplication window's generations have a gap"),
        Some(_) => Ok(()),
    }
}

fn malformed_row_error(shard: ShardId, key: String, bad: Malformed) -> Error {
    Error::Row { shard, key, offset: bad.offset, what: bad.what }
}

/// Formats the first bytes of an undecodable key as hex, for error messages.
fn key_prefix_as_hex(key: &[u8]) -> String {
    key.iter().take(32).map(|byte| format!("{byte:02x}")).collect()
}
