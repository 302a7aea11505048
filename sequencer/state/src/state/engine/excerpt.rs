//! Excerpts of a shard's state, through which a node reads a shard of which it has no replica.
//!
//! ```text
//!   read the empty excerpt ──▶ rows are missing ──▶ a replica sends all rows needed so far ──▶ read again
//! ```
//!
//! Invariants: an excerpt shows the state at one log index. A view of it lists every row that it lacks as missing, so
//! a row that was not fetched is never taken for a row that does not exist.
//!
//! Besides the requested rows, an excerpt holds the shard's own row, its counters and its log followers. It lacks the
//! buckets of other shards, the segment layout, the deduplication window and the effects in the outboxes.

use std::io;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use logstore::id::{Bucket, ConversationId, ShardId, UserId};

use super::row::Row;
use super::source::Scanned;
use crate::codec::{Field, Fields, ListItem, Malformed, Sink, layout};
use crate::row::{Key, Layout, ShardRow, table_key};
use crate::state::{Brought, MemberRangeRequest, Missing, ShardState, StateSource, StateView, StoredMembersPage};

/// The rows that every excerpt holds.
const RESIDENT_KEYS: [Key; 3] = [Key::Shard, Key::Figures, Key::Followers];

/// The rows and index lookups that a reader asks a replica for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct ExcerptRequest {
    rows: Vec<Key>,
    /// The users whose conversations are wanted.
    places: Vec<UserId>,
    members: Vec<MemberRangeRequest>,
    bans: Vec<MemberRangeRequest>,
}

/// A replica's response to an [`ExcerptRequest`]. Each list is in the order of the request.
#[doc(hidden)]
pub struct ExcerptResponse {
    /// The rows of `RESIDENT_KEYS`, followed by the requested rows.
    rows: Vec<Option<Row>>,
    places: Vec<Vec<ConversationId>>,
    members: Vec<StoredMembersPage>,
    bans: Vec<StoredMembersPage>,
    outbox_targets: Vec<ShardId>,
    /// The first and last bucket of each range that the shard owns.
    buckets: Vec<(Bucket, Bucket)>,
}

/// A part of a remote shard's state.
#[doc(hidden)]
pub struct StateExcerpt {
    /// A state with empty tables, which holds only the resident rows.
    state: ShardState,
    rows: Brought,
    outbox_targets: Vec<ShardId>,
}

impl ExcerptRequest {
    /// Adds the rows that a read found missing.
    pub fn add(&mut self, missing: Missing) {
        fn merge<T: Ord>(all: &mut Vec<T>, more: Vec<T>) {
            all.extend(more);
            all.sort_unstable();
            all.dedup();
        }
        merge(&mut self.rows, missing.rows.into_iter().filter(|key| !RESIDENT_KEYS.contains(key)).collect());
        merge(&mut self.places, missing.places);
        merge(&mut self.members, missing.members);
        merge(&mut self.bans, missing.bans);
    }

    /// Copies the requested rows from a view of a local replica.
    pub fn read(&self, view: &StateView<'_>) -> ExcerptResponse {
        let page = |range: &MemberRangeRequest| {
            let page = view.members_after(range.group, range.after, range.rows_max);
            StoredMembersPage { users: page.users, upto: page.next_after }
        };
        let page_of_bans = |range: &MemberRangeRequest| {
            let page = view.ban_rows_after(range.group, range.after, range.rows_max);
            StoredMembersPage { users: page.users, upto: page.next_after }
        };
        let own_ranges = view.table().1.iter().filter(|(.., owner)| *owner == view.shard());
        ExcerptResponse {
            rows: RESIDENT_KEYS.iter().chain(&self.rows).map(|key| view.row(key).map(without_replica_data)).collect(),
            places: self.places.iter().map(|user| view.places_of(*user).into_vec()).collect(),
            members: self.members.iter().map(page).collect(),
            bans: self.bans.iter().map(page_of_bans).collect(),
            outbox_targets: view.outbox_targets(),
            buckets: own_ranges.map(|(first, last, _)| (*first, *last)).collect(),
        }
    }
}

/// Only replicas use the shard's list of calls, its filter of encrypted conversations and its terms, which can be long.
fn without_replica_data(mut row: Row) -> Row {
    if let Row::Shard(shard) = &mut row {
        (shard.own.calls, shard.own.encrypted, shard.own.terms) = Default::default();
    }
    row
}

impl ExcerptResponse {
    /// Encodes the response for [`StateExcerpt::decode`].
    pub fn write_to(&self, out: &mut impl Sink) {
        for row in &self.rows {
            out.option(row.as_ref(), |out, row| out.sized_bytes(&row.encode()));
        }
        self.places.iter().for_each(|places| out.field(places));
        self.members.iter().chain(&self.bans).for_each(|page| out.field(page));
        out.field(&self.outbox_targets);
        out.field(&self.buckets);
    }
}

impl StateExcerpt {
    /// A view in which every row is missing. Running a read on it finds the first rows to fetch.
    pub fn empty_view() -> StateView<'static> {
        static EMPTY: LazyLock<StateExcerpt> = LazyLock::new(|| StateExcerpt::empty(ShardId(0)));
        let view = LazyLock::force(&EMPTY).view();
        view.list_as_missing(Key::Shard);
        view
    }

    /// Decodes a replica's response to `request`.
    pub fn decode(shard: ShardId, request: &ExcerptRequest, bytes: &Bytes) -> Result<StateExcerpt, Malformed> {
        let (mut excerpt, mut f) = (StateExcerpt::empty(shard), Fields::new(bytes, 0));
        for key in RESIDENT_KEYS.iter().chain(&request.rows) {
            let row = f.option(|f| Row::decode(key, f.sized_bytes()?))?;
            excerpt.insert(key, row);
        }
        for user in &request.places {
            excerpt.rows.places.insert(*user, f.field()?);
        }
        for range in &request.members {
            excerpt.rows.members.insert(*range, f.field()?);
        }
        for range in &request.bans {
            excerpt.rows.bans.insert(*range, f.field()?);
        }
        excerpt.outbox_targets = f.field()?;
        for (first, last) in f.field::<Vec<(Bucket, Bucket)>>()? {
            excerpt.state.own.mark_owned(first, last);
        }
        f.finish().map(|()| excerpt)
    }

    /// A view of the excerpt.
    pub fn view(&self) -> StateView<'_> {
        StateView::of_remote_shard(&self.state, &self.rows, &self.outbox_targets)
    }

    fn empty(shard: ShardId) -> StateExcerpt {
        let mut state = ShardState::above(shard, Arc::new(RowsOnAnotherNode));
        state.is_whole = false;
        StateExcerpt { state, rows: Brought::default(), outbox_targets: Vec::new() }
    }

    fn insert(&mut self, key: &Key, row: Option<Row>) {
        match row {
            Some(Row::Shard(row)) => {
                self.state.applied = row.applied;
                self.state.own = row.own;
            }
            Some(Row::Figures(figures)) => self.state.figures = figures,
            Some(Row::Followers(followers)) => self.state.followers = Some(followers),
            row => drop(self.rows.rows.insert(key.clone(), row)),
        }
    }
}

impl StateView<'_> {
    /// A copy of the row of `key`, for a reader on another node.
    fn row(&self, key: &Key) -> Option<Row> {
        let state: &ShardState = self;
        match key {
            // A blank member row counts as no row.
            Key::Member(conversation, user) => self.member(*conversation, *user).cloned().map(Row::Member),
            #[allow(unreachable_patterns, reason = "the pattern includes members")]
            table_key!() => state.tables.copy_from_memory(key).unwrap_or_else(|| self.loaded_row(key.clone()).cloned()),
            Key::Outbox(to) => state.outboxes.get(to).map(|outbox| Row::Outbox(outbox.head())),
            Key::Inbox(from) => state.inbox(*from).map(Row::Inbox),
            Key::Shard => Some(Row::Shard(Box::new(state.shard_row_for_excerpt()))),
            Key::Figures => Some(Row::Figures(state.figures)),
            Key::Facts => state.facts.was_ever_set().then(|| Row::Facts(state.facts.clone())),
            Key::Followers => state.followers.clone().map(Row::Followers),
            // A view never asks for these rows.
            Key::OutboxPage(..) | Key::Place(..) | Key::ClusterMap => None,
            Key::Trimmed(..) | Key::Recalled(..) | Key::Erased(_) | Key::Lifetimes(_) | Key::Redacted(_) => None,
        }
    }
}

impl ShardState {
    /// The shard's own row, without the parts that grow with the number of shards or segments.
    fn shard_row_for_excerpt(&self) -> ShardRow {
        let mut own = self.own.clone();
        (own.table, own.splits.parents, own.layout) = (Vec::new(), Vec::new(), Layout::default());
        ShardRow { applied: self.applied, generation: self.generation() - 1, own, floor: None, window: Vec::new() }
    }
}

/// The row source of an excerpt. Any row may exist, and none can be loaded on this node.
struct RowsOnAnotherNode;

impl StateSource for RowsOnAnotherNode {
    fn is_empty(&self) -> bool {
        false
    }

    fn generation(&self) -> u64 {
        0
    }

    fn may_contain(&self, _key: &Key) -> bool {
        true
    }

    fn load(&self, _key: &Key) -> io::Result<Option<Row>> {
        Err(io::Error::other("the shard's rows are on another node"))
    }

    fn scan(&self, _prefix: &[u8], _after: Option<&[u8]>, _rows_max: usize) -> io::Result<Scanned> {
        Err(io::Error::other("the shard's rows are on another node"))
    }
}

layout!(StoredMembersPage { users, upto });

/// The ranges of bans come last and are left out if there are none, so that nodes from before format level 8 can read
/// every other request.
impl Field for ExcerptRequest {
    fn write_to(&self, out: &mut impl Sink) {
        out.list(&self.rows, |out, key| out.sized_bytes(&key.encode()));
        out.field(&self.places);
        write_ranges(out, &self.members);
        if !self.bans.is_empty() {
            write_ranges(out, &self.bans);
        }
    }

    fn read_from(f: &mut Fields<'_>) -> Result<ExcerptRequest, Malformed> {
        let rows = f.list(size_of::<u32>(), |f| Key::decode(f.sized_bytes()?))?;
        let (places, members) = (f.field()?, read_ranges(f)?);
        if f.is_at_end() {
            return Ok(ExcerptRequest { rows, places, members, bans: Vec::new() });
        }
        let bans = read_ranges(f)?;
        if bans.is_empty() { f.expected("a range of bans") } else { Ok(ExcerptRequest { rows, places, members, bans }) }
    }
}

fn write_ranges(out: &mut impl Sink, ranges: &[MemberRangeRequest]) {
    out.list(ranges, |out, range| out.field(&(range.group, range.after, range.rows_max as u64)));
}

fn read_ranges(f: &mut Fields<'_>) -> Result<Vec<MemberRangeRequest>, Malformed> {
    f.list(<(ConversationId, UserId, u64)>::LEN_MIN, |f| {
        Ok(MemberRangeRequest { group: f.field()?, after: f.field()?, rows_max: f.u64()? as usize })
    })
}
