//! The dedup window: the recently accepted message ids, by which retries are recognized.
//!
//! ```text
//!   left the window                   the window
//!   |--- gen 1 ---|--- gen 2 ---|--- gen 3 ---|--- gen 4 ---|--- current ---|   accepted ids, in order of acceptance
//!                 ^ floor                     ^ condensed   ^ Seal          next
//!                 |<-- filters and segments ->|<--------- in full --------->|
//! ```
//!
//! `Seal` commands divide the accepted ids into generations. Until a generation's segment is published, its ids are
//! stored in full, in one sequence (the `chunk` module), and found through many small hash tables (the `index` module).
//! Such an id costs about 68 bytes. Then the generation is condensed to a filter of 4 bytes an id (the `sealed` module).
//!
//! Invariants:
//!
//! - The window depends only on the log. After each entry, the oldest generation (the ids between two `Seal` commands)
//!   leaves the window if it ended more than two minutes ago in log time, and the window has at least two generations.
//!   This is repeated until no more can leave. Every replica has the same window, even after a restart; otherwise one
//!   would refuse what another accepts.
//! - Only the ids of accepted messages are kept. Refused messages are not stored in segments, so their ids could not be
//!   restored when the state is rebuilt.
//! - An id stays in memory until this node has published its segment, even after it has left the window, because until
//!   then it is stored nowhere else.

mod accepted;
mod chunk;
mod index;
mod memory;
pub(in crate::state) mod sealed;
mod window;

use std::collections::VecDeque;
use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashMap};
use logstore::RecordKind;
use logstore::id::{BodyHash, ClientMsgId, LogIndex, TimeMs};

use crate::row::{MessageKey, SKEW_MS};
use crate::{Refusal, Stored};
use chunk::{Chunk, IDS_PER_CHUNK};
use index::Index;
use sealed::{LoadedId, SealedGeneration};

/// Minimum time that a message id stays in the deduplication window, counted from the first `Seal` command after the
/// message.
#[doc(hidden)]
pub const WINDOW_MS: u64 = 2 * 60 * 1000;

/// Whether a record's id enters the window. Nobody retries the texts and reactions of a plain import. A message with
/// files is looked up by its id.
fn is_remembered(kind: RecordKind, id: ClientMsgId) -> bool {
    !(id.is_imported() && matches!(kind.plain(), RecordKind::TEXT | RecordKind::REACTED))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Generation {
    /// The sequence number of this generation, which holds the message ids accepted between two `Seal` commands. It
    /// equals the number of the `Seal` command that ends the generation.
    number: u64,
    /// The index of the log entry just before this generation starts. A generation is the set of message ids recorded
    /// between two `Seal` commands (which move log entries to a segment file).
    after: LogIndex,
    /// The position, in the sequence of all accepted message ids, of the first id in this generation (the ids between
    /// two `Seal` commands).
    first: u64,
    /// The timestamp of the `Seal` command that ended this generation (the message ids between two such commands). Not
    /// set for the current generation.
    ended: TimeMs,
}

/// One shard's deduplication window: the message ids that it accepted recently.
#[derive(Debug)]
pub(crate) struct Dedup {
    hasher: DefaultHashBuilder,
    index: Index,
    chunks: VecDeque<Chunk>,
    /// Accepted message ids are numbered consecutively. This is the number of the first id in `chunks`.
    first: u64,
    /// Accepted message ids are numbered consecutively. This is the number that the next one will get.
    next: u64,
    /// The generations that have left the deduplication window but are still in memory, oldest first. A generation
    /// holds the message ids that go into one segment file.
    left: VecDeque<Generation>,
    /// The completed generations that are still in the deduplication window, oldest first. A generation holds the
    /// message ids that go into one segment file.
    window: VecDeque<Generation>,
    current: Generation,
    /// The timestamp of the last log entry before the deduplication window. `None` if the window reaches back to the
    /// beginning of the log.
    floor: Option<TimeMs>,
    /// The position of the first id whose generation is not condensed.
    condensed: u64,
    /// The condensed generations of the window, oldest first.
    sealed: VecDeque<SealedGeneration>,
    /// The latest client timestamp in `sealed`. Nearly every new id has a later one, and needs no filter.
    newest_sealed: TimeMs,
    /// The ids that were read from segments for the next entry.
    loaded: HashMap<MessageKey, LoadedId>,
}

impl Dedup {
    pub fn new() -> Dedup {
        Dedup {
            hasher: DefaultHashBuilder::default(),
            index: Index::new(),
            chunks: VecDeque::new(),
            first: 0,
            next: 0,
            left: VecDeque::new(),
            window: VecDeque::new(),
            current: Generation { number: 1, after: LogIndex(0), first: 0, ended: TimeMs(0) },
            floor: None,
            condensed: 0,
            sealed: VecDeque::new(),
            newest_sealed: TimeMs(0),
            loaded: HashMap::new(),
        }
    }

    /// The number of the current generation (the entries since the last `Seal` command), which is also the number of
    /// the next seal.
    pub fn generation(&self) -> u64 {
        self.current.number
    }

    pub fn hash(&self, key: &MessageKey) -> u64 {
        self.hasher.hash_one(key)
    }

    /// Prefetches the memory that [`Dedup::find`] will read first.
    pub fn prefetch(&self, hash: u64) {
        self.index.prefetch(hash);
    }

    /// The second stage of prefetching for a lookup of `hash`. Call it some time after the first stage,
    /// [`Dedup::prefetch`].
    pub fn prefetch_further(&self, hash: u64) {
        self.index.prefetch_further(hash);
    }

    /// The stored result for a message id that is in the deduplication window.
    pub fn find(&self, key: &MessageKey) -> Option<(Stored, BodyHash)> {
        assert_eq!(self.lookup_for(key), None, "an id must be loaded before its entry is applied");
        self.find_hashed(self.hash(key), key)
    }

    /// Like [`Dedup::find`], for a send.
    pub fn find_hashed(&self, hash: u64, key: &MessageKey) -> Option<(Stored, BodyHash)> {
        match self.find_accepted_id_from_position(self.window_start(), hash, key) {
            None if !self.loaded.is_empty() => self.loaded.get(key)?.found,
            found => found,
        }
    }

    /// Returns the stored send result and body hash for a message id that is still in memory in full, whether or not
    /// the id is still within the deduplication window.
    pub fn find_in_memory(&self, key: &MessageKey) -> Option<(Stored, BodyHash)> {
        self.find_accepted_id_from_position(self.first_position_in_memory(), self.hash(key), key)
    }

    /// Checks that a message id that was not found in the window may be accepted as new. The proposing node has already
    /// searched some segment files for the id. `checked_upto` is the number of the last seal (flush of the journal to a
    /// segment) that its search covered.
    pub fn admit(&self, id: ClientMsgId, now: TimeMs, checked_upto: u64) -> Result<(), Refusal> {
        if id.timestamp().0 > now.0.saturating_add(SKEW_MS) {
            return Err(Refusal::ClockSkew);
        }
        if self.is_inside_window(id) {
            return Ok(());
        }
        let oldest = self.window.front().unwrap_or(&self.current).number;
        let reaches = oldest <= checked_upto.saturating_add(1) && checked_upto < self.current.number;
        if reaches { Ok(()) } else { Err(Refusal::Retry) }
    }

    /// Whether the timestamp in a message id is more than 30 s (the allowed clock skew) after the start of the
    /// deduplication window. If so, the message cannot have been accepted before the window began.
    pub fn is_inside_window(&self, id: ClientMsgId) -> bool {
        self.floor.is_none_or(|floor| id.timestamp().0.saturating_sub(SKEW_MS) > floor.0)
    }

    /// Whether the timestamp in a message id is more than 30 s (the allowed clock skew) after log time `time`. If so,
    /// the message cannot have been accepted by that time.
    pub fn is_id_newer_than(&self, id: ClientMsgId, time: TimeMs) -> bool {
        id.timestamp().0.saturating_sub(SKEW_MS) > time.0
    }

    /// Adds an accepted record's message id to the deduplication window. The id must not be there already.
    pub fn insert(&mut self, hash: u64, key: &MessageKey, stored: &Stored, body_hash: BodyHash) {
        let (first, count) = (self.first as u32, self.next.wrapping_sub(self.first) as u32);
        self.index.insert(hash, self.next as u32, move |position| position.wrapping_sub(first) < count);
        let chunk = match self.chunks.back_mut() {
            Some(chunk) if !chunk.is_full() => chunk,
            _ => self.add_chunk(stored),
        };
        chunk.push(key, stored, body_hash);
        self.next += 1;
    }

    /// Like [`Dedup::insert`], for a record that a plain import may have added.
    pub fn remember(&mut self, kind: RecordKind, key: &MessageKey, stored: &Stored, body_hash: BodyHash) {
        if is_remembered(kind, key.id) {
            self.insert(self.hash(key), key, stored, body_hash);
        }
    }

    #[cold]
    fn add_chunk(&mut self, first: &Stored) -> &mut Chunk {
        self.chunks.push_back(Chunk::new(first.server_msg_id));
        self.chunks.back_mut().expect("a chunk was just added")
    }

    /// Closes the current group of message ids (a generation) and starts a new one. Called when a `Seal` command is
    /// applied, with the time and index of its log entry.
    pub fn seal(&mut self, now: TimeMs, index: LogIndex) {
        self.window.push_back(Generation { ended: now, ..self.current });
        let number = self.current.number + 1;
        self.current = Generation { number, after: index, first: self.next, ended: TimeMs(0) };
    }

    /// Moves expired message ids out of the deduplication window. All ids accepted between two `Seal` commands leave
    /// together. Called after every entry.
    pub fn advance(&mut self, now: TimeMs) {
        if !self.loaded.is_empty() {
            self.loaded = HashMap::new();
        }
        while let Some(oldest) = self.window.front().copied() {
            if now.0 <= oldest.ended.0.saturating_add(WINDOW_MS) {
                return;
            }
            self.window.pop_front();
            self.left.push_back(oldest);
            self.floor = Some(oldest.ended);
            if self.sealed.pop_front_if(|sealed| sealed.part.generation == oldest.number).is_some() {
                self.note_newest_sealed();
            }
        }
    }

    /// The index of the last log entry before the dedup window (the recent period whose message ids the
    /// state machine knows). A restart reloads the message ids of all later entries from segments and the journal.
    pub fn begins_after(&self) -> LogIndex {
        self.window.front().unwrap_or(&self.current).after
    }

    /// Frees the message ids that have left the deduplication window and were written to segment files by the `Seal`
    /// commands up to number `upto`. Those segments must already be readable on this node.
    pub fn release(&mut self, upto: u64) {
        while self.left.front().is_some_and(|oldest| oldest.number <= upto) {
            self.left.pop_front();
        }
        let held = self.first_position_in_memory();
        while self.first + IDS_PER_CHUNK as u64 <= held && self.chunks.pop_front().is_some() {
            self.first += IDS_PER_CHUNK as u64;
        }
    }

    /// Returns where the deduplication window starts, for use in the state digest. The first value is the number of the
    /// `Seal` command that closed the window's oldest group of message ids. The second is the log time just before the
    /// window.
    pub fn bounds(&self) -> (u64, Option<TimeMs>) {
        (self.window.front().unwrap_or(&self.current).number, self.floor)
    }

    /// The position of the window's first id that is stored in full.
    fn window_start(&self) -> u64 {
        self.window.front().unwrap_or(&self.current).first.max(self.condensed)
    }

    fn first_position_in_memory(&self) -> u64 {
        self.left.front().map_or(self.window_start(), |oldest| oldest.first.max(self.condensed))
    }

    #[inline(always)]
    fn find_accepted_id_from_position(&self, start: u64, hash: u64, key: &MessageKey) -> Option<(Stored, BodyHash)> {
        let found = self.index.find(hash, |position| self.result_at_position(position, start, key).is_some())?;
        self.result_at_position(found, start, key)
    }

    /// Returns the result of the accepted message id with the sequence number `position`. `None` if that number is
    /// below `start`, if the id has been freed from memory, or if it has another key.
    #[cold]
    fn result_at_position(&self, position: u32, start: u64, key: &MessageKey) -> Option<(Stored, BodyHash)> {
        let position = widen_position_to_u64(position, self.first);
        if position < start || position >= self.next {
            return None;
        }
        let offset = (position - self.first) as usize;
        self.chunks.get(offset / IDS_PER_CHUNK)?.get(offset % IDS_PER_CHUNK, key)
    }
}

/// Rebuilds a message id's 64-bit position in the dedup window from its lower 32 bits. `first` is the oldest position
/// in memory, and the result is less than 2^32 above it. For an id that has been freed, the result is above all
/// existing positions.
fn widen_position_to_u64(position: u32, first: u64) -> u64 {
    first + u64::from(position.wrapping_sub(first as u32))
}
