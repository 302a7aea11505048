//! Bootstraps shards with initial content, by writing segments and a journal into a data directory that no node has
//! used.
//!
//! ```text
//! entry   0 --------------------------- 1 ----------------------------- 2
//!         |  segment of seal 1          |  of seal 2                    |  a node that starts goes on above
//!         |  records up to `window_from`|  later records, all rows      |
//! ```
//!
//! Invariants:
//!
//! - A node that starts on the directory sees the same state as if it had written the segment files itself. It still
//!   detects duplicate messages. The message ids of the last few minutes are in the deduplication window,
//!   which covers the full period that the state machine guarantees. Older ids are looked up in the segment files.
//! - Record ids and account ids that are issued later never collide with those in the shards' initial content.
//! - The node's identity is written last. Until then, the directory does not count as a node's data directory.

use std::cell::RefCell;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use hashbrown::HashSet;
use logstore::id::{
    Bucket, ConversationId, HistoryId, LogId, LogIndex, NodeId, SegmentOrdinal, ServerMsgId, ShardId, Term, TimeMs,
    UserId,
};
use logstore::io::Disk;
use logstore::segment::{BuildOptions, DeltaRow, Item, Level, NewSegment, Pace, Previous, SegmentBuilder, Span};
use logstore::{Completion, Journal, JournalOptions, Manifest, Vote};

use crate::node::divide_buckets_evenly;
use crate::raft::checkpoint::{Checkpoint, Membership};
use crate::raft::membership::{encode_vote, founding_membership, single_voter_membership};
use crate::raft::types::{RaftVote, raft_log_id_of};
use crate::state::{ClusterMetadata, EndedGeneration, ErasedRow, Key, OwnRow, SYSTEM_USER, ShardRow};
use crate::store::Row;
use crate::{Error, Result};

/// The log index stored as "last changed at" in the initial rows of a new shard.
pub const CONTENT_INDEX: LogIndex = LogIndex(2);
/// The log index assigned to a new shard's initial records if they are older than the deduplication window (the period
/// in which retries are recognized from memory).
const PRE_DEDUP_WINDOW_LOG_INDEX: LogIndex = LogIndex(1);
/// The id of the last log entry that a newly built shard starts with.
const LAST_LOG_ID: LogId = LogId { term: Term(1), leader: NodeId(0), index: CONTENT_INDEX };
/// The first segment of a new shard. It holds the records that are too old to be in the deduplication window.
const PRE_DEDUP_WINDOW_SEGMENT: SegmentOrdinal = SegmentOrdinal(1);
/// The second segment of a new shard. It holds the state rows, and the records that are recent enough to be in the
/// dedup window.
const STATE_AND_RECENT_RECORDS_SEGMENT: SegmentOrdinal = SegmentOrdinal(2);
/// The memory limit for each section of a segment being built. A larger section is moved to a temporary file. The limit
/// is small because all shards are written at once.
const SECTION_SPILL_THRESHOLD_BYTES: usize = 256 << 10;
/// The initial value of two counters. One is the version of the table that maps hash ranges (buckets) to shards. The
/// other is the incarnation number of a shard's outbox (its queue of messages to other shards), which increases when
/// the outbox's sequence numbers restart.
const INITIAL_EPOCH: u64 = 1;

/// Parameters of the new shards, other than their content.
#[derive(Clone, Copy, Debug)]
pub struct NewShards {
    /// The node that hosts the shards.
    pub node: NodeId,
    /// The shards' history id, which identifies one timeline of the cluster's data.
    pub history: HistoryId,
    /// The number of shards.
    pub shards: u16,
    /// The initial log time of the new shards. It must not be earlier than any timestamp in their content.
    pub time: TimeMs,
    /// The start of the dedup window: the ids of records newer than this are remembered to recognize retries. This
    /// value must not be later than the `time` field, and must be at least two minutes in the past when the node
    /// starts.
    pub window_from: TimeMs,
    /// The highest record id in the data that the new shards will hold.
    pub last_record: ServerMsgId,
    /// The highest user id in the data that the new shards will hold.
    pub last_user: UserId,
}

/// Identifies the last log entry in the segments of a newly created shard. The shard's log continues after that entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planted {
    /// The shard.
    pub shard: ShardId,
    /// The id of the last log entry that the shard's segments cover.
    pub sealed: LogId,
}

/// A writer for the initial content of new shards. Add all records first, in (bucket, conversation, seq) order, and
/// then all state rows, in key order.
pub struct Content<'a> {
    shards: Vec<ShardSegmentBuilders<'a>>,
    own: Vec<OwnRow>,
    window_from: TimeMs,
    last_older: Option<ConversationId>,
    /// The last conversation with a recent record. Its remaining records count as recent, whatever their time.
    last_recent: Option<ConversationId>,
    in_both: &'a ConversationsWithOldAndRecentRecords,
    erased: Vec<DeltaRow>,
    /// Whether each shard's metadata row (`Key::Shard`) has been written. Its key sorts between the keys of other rows,
    /// so it must be written in between them.
    has_own_rows: bool,
}

struct ShardSegmentBuilders<'a> {
    older: SegmentBuilder<'a>,
    later: SegmentBuilder<'a>,
    stored: u64,
}

/// A new shard starts with two segments: one for the records of the last few minutes, and one for all older records.
/// This is the set of conversations that have records in both.
type ConversationsWithOldAndRecentRecords = RefCell<HashSet<ConversationId>>;

/// Writes the segments and manifests of new shards to a disk that has none. `fill` supplies their content.
pub fn found<E: From<Error>>(
    disk: &Arc<dyn Disk>,
    new: &NewShards,
    fill: impl FnOnce(&mut Content<'_>) -> std::result::Result<(), E>,
) -> std::result::Result<Vec<Planted>, E> {
    let own = initial_shard_metadata(new);
    let options = BuildOptions { spool_bytes: SECTION_SPILL_THRESHOLD_BYTES, ..BuildOptions::default() };
    let in_both = ConversationsWithOldAndRecentRecords::default();
    let before_later = |conversation| Ok(in_both.borrow().contains(&conversation).then_some(PRE_DEDUP_WINDOW_SEGMENT));
    let mut paces: Vec<[fn(u64); 2]> = vec![[drop; 2]; own.len()];
    let mut shards = Vec::with_capacity(own.len());
    for (own, [older, later]) in own.iter().zip(&mut paces) {
        let of = |seal, log_time, previous, pace| {
            let span = initial_segment_span(own.shard, seal);
            SegmentBuilder::create(NewSegment { disk, span, log_time, options: &options, previous, heads: None, pace })
                .map(SegmentBuilder::allowing_time_to_fall)
        };
        let older = of(PRE_DEDUP_WINDOW_SEGMENT, new.window_from, NO_PREVIOUS_SEGMENT, older as &mut Pace<'_>)
            .map_err(Error::from)?;
        let later = of(STATE_AND_RECENT_RECORDS_SEGMENT, new.time, &before_later, later).map_err(Error::from)?;
        shards.push(ShardSegmentBuilders { older, later, stored: 0 });
    }
    let mut content = Content {
        shards,
        own,
        window_from: new.window_from,
        last_older: None,
        last_recent: None,
        in_both: &in_both,
        erased: Vec::new(),
        has_own_rows: false,
    };
    fill(&mut content)?;
    Ok(content.finish(disk, new)?)
}

const NO_PREVIOUS_SEGMENT: &Previous<'static> = &no_previous_segment;

fn no_previous_segment(_: ConversationId) -> logstore::Result<Option<SegmentOrdinal>> {
    Ok(None)
}

/// Creates the journal for new shards. Each shard's log starts right after the last entry that its segments cover.
pub fn plant(disk: &Arc<dyn Disk>, options: JournalOptions, node: NodeId, shards: &[Planted]) -> Result<()> {
    let journal = Journal::open(disk.clone(), options, Box::new(|_| {}))?;
    for Planted { shard, sealed } in shards {
        let vote = Vote(encode_vote(&RaftVote::new(sealed.term.0, node.0)));
        wait_until_durable(|done| journal.save_vote(*shard, vote, done))?;
        wait_until_durable(|done| journal.purge(*shard, *sealed, done))?;
    }
    journal.close();
    Ok(())
}

/// Returns a copy of the manifest in which `node` is the only voter in the shard's Raft membership.
///
/// Use this only for a restore, which begins a new timeline of the data (a new history). A starting node must never do
/// this to its own shards. If it had merely lost its list of peers, it would form a majority on its own while the peers
/// form another.
pub fn with_only_voter(manifest: &Manifest, node: NodeId) -> Result<Manifest> {
    with_voters(manifest, &[node])
}

/// Like [`with_only_voter`], for a shard that is founded on several nodes.
pub(super) fn with_voters(manifest: &Manifest, voters: &[NodeId]) -> Result<Manifest> {
    let stored = manifest.checkpoint().and_then(|checkpoint| Checkpoint::decode(&checkpoint.state));
    let missing =
        || Error::Raft { shard: manifest.shard(), what: "the shard's manifest has no valid checkpoint".to_string() };
    let Checkpoint { sealed, membership } = stored.ok_or_else(missing)?;
    let membership = Membership::new(Some(membership.log_id().unwrap_or(sealed)), founding_membership(voters));
    Ok(manifest.with_checkpoint_state(Bytes::from(Checkpoint { sealed, membership }.encode()))?)
}

pub(super) fn wait_until_durable(start: impl FnOnce(Completion)) -> Result<()> {
    let (done, wait) = mpsc::channel();
    start(Box::new(move |result| drop(done.send(result))));
    let ended = || std::io::Error::other("the journal's writer has stopped");
    let result = wait.recv().unwrap_or_else(|_| Err(ended()));
    result.map_err(|source| Error::Thread { what: "journal", source })
}

impl<'a> Content<'a> {
    /// Adds a record or a range of trimmed records to its shard's segments. The log index in `item` is overwritten.
    pub fn item(&mut self, mut item: Item) -> Result<()> {
        let conversation = item.conversation();
        let is_older = item.time() <= self.window_from && self.last_recent != Some(conversation);
        self.last_recent = (!is_older).then_some(conversation);
        match (is_older, self.last_older == Some(conversation)) {
            (true, _) => self.last_older = Some(conversation),
            (false, true) => drop(self.in_both.borrow_mut().insert(conversation)),
            (false, false) => {}
        }
        match &mut item {
            Item::Record(record) => record.index = if is_older { PRE_DEDUP_WINDOW_LOG_INDEX } else { CONTENT_INDEX },
            Item::Trimmed(range) => range.index = if is_older { PRE_DEDUP_WINDOW_LOG_INDEX } else { CONTENT_INDEX },
        }
        if matches!(&item, Item::Record(record) if record.sender == SYSTEM_USER) {
            // Records from the system user need format level 4, so start every shard at that level. A shard loads its
            // newest records before the node raises its level, and a lower level would reject this sender.
            self.own.iter_mut().for_each(|own| own.level = crate::Level::FOURTH);
        }
        let shard = self.shard_of(conversation)?;
        shard.stored += item.ordinal().0.saturating_sub(item.ordinal_before().0);
        let builder = if is_older { &mut shard.older } else { &mut shard.later };
        Ok(builder.push(item)?)
    }

    /// Adds a state row to the shard that owns the conversation id given as `place`.
    pub fn row(&mut self, place: ConversationId, key: &Key, row: &Row) -> Result<()> {
        if matches!(row, Row::Conversation(row) if row.encryption().is_some()) {
            assert!(!self.has_own_rows, "conversations sort before the shard's row");
            self.own.iter_mut().filter(|own| own.owns(place.bucket())).for_each(|own| own.encrypted.insert(place));
        }
        let row = DeltaRow { key: key.encode(), value: Some(row.encode()) };
        if row.key > Key::Shard.encode() {
            self.write_shard_rows()?;
        }
        Ok(self.shard_of(place)?.later.push_delta(&row)?)
    }

    /// Adds the cluster metadata, which the first shard stores. Like any row, it must be added in key order.
    pub fn add_cluster_metadata(&mut self, metadata: ClusterMetadata) -> Result<()> {
        self.write_shard_rows()?;
        let row = DeltaRow { key: Key::Facts.encode(), value: Some(Row::Facts(metadata).encode()) };
        Ok(self.shards[0].later.push_delta(&row)?)
    }

    /// Writes each shard's metadata row (`Key::Shard`), unless already written. Call this after writing all records,
    /// and all rows whose keys sort before `Key::Shard`.
    fn write_shard_rows(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.has_own_rows, true) {
            return Ok(());
        }
        for (shard, own) in self.shards.iter_mut().zip(&mut self.own) {
            own.stored = shard.stored;
            put_shard_row(
                &mut shard.later,
                shard_row(own.clone(), STATE_AND_RECENT_RECORDS_SEGMENT, Some(self.window_from)),
            )?;
            for note in &self.erased {
                shard.later.push_delta(note)?;
            }
        }
        Ok(())
    }

    /// Records in every shard that a user's messages were erased, so the restored data does not include them. The
    /// erasure covers messages up to the timestamp in `asked`. Call this in ascending order of user id, before adding
    /// any row.
    pub fn note_erased(&mut self, user: UserId, asked: TimeMs) {
        // Use log index 0, so that the erasure applies to no entry of the new log. The erasure's original index cannot
        // be reused, because the new log numbers its entries differently.
        let row = Row::Erased(ErasedRow { upto: LogIndex(0), asked });
        self.erased.push(DeltaRow { key: Key::Erased(user).encode(), value: Some(row.encode()) });
    }

    fn shard_of(&mut self, place: ConversationId) -> Result<&mut ShardSegmentBuilders<'a>> {
        let bucket = place.bucket();
        let owner = self.own.iter().position(|own| own.owns(bucket)).ok_or(Error::NoOwner(bucket))?;
        Ok(&mut self.shards[owner])
    }

    fn finish(mut self, disk: &Arc<dyn Disk>, new: &NewShards) -> Result<Vec<Planted>> {
        self.write_shard_rows()?;
        let Content { shards, own, .. } = self;
        shards.into_iter().zip(own).map(|(shard, own)| finish_shard(shard, own, disk, new)).collect()
    }
}

fn finish_shard(
    mut shard: ShardSegmentBuilders<'_>,
    own: OwnRow,
    disk: &Arc<dyn Disk>,
    new: &NewShards,
) -> Result<Planted> {
    let mut before = own.clone();
    before.time = new.window_from;
    put_shard_row(&mut shard.older, shard_row(before, PRE_DEDUP_WINDOW_SEGMENT, None))?;
    let (older, later) = (shard.older.finish()?, shard.later.finish()?);
    let [before, checkpoint] = [PRE_DEDUP_WINDOW_LOG_INDEX, CONTENT_INDEX].map(|index| checkpoint(new.node, index));
    let manifest = Manifest::empty(own.shard).sealed(older, before)?.sealed(later, checkpoint)?;
    manifest.store(&**disk)?;
    Ok(Planted { shard: own.shard, sealed: LAST_LOG_ID })
}

fn put_shard_row(builder: &mut SegmentBuilder<'_>, row: ShardRow) -> Result<()> {
    let value = Some(Row::Shard(Box::new(row)).encode());
    Ok(builder.push_delta(&DeltaRow { key: Key::Shard.encode(), value })?)
}

/// Describes the initial segment with the number `seal`, including its range of log entries. Each initial segment
/// covers exactly one entry.
fn initial_segment_span(shard: ShardId, seal: SegmentOrdinal) -> Span {
    Span { shard, first: seal, last: seal, level: Level(0), after: LogIndex(seal.0 - 1), upto: LogIndex(seal.0) }
}

/// Builds the shard's metadata row as it would be right after the `Seal` command (journal flush) that writes segment
/// number `seal`. The dedup window covers only that segment's entries.
fn shard_row(own: OwnRow, seal: SegmentOrdinal, floor: Option<TimeMs>) -> ShardRow {
    let ended = EndedGeneration { number: seal.0, after: LogIndex(seal.0 - 1), ended: own.time };
    ShardRow { applied: LogIndex(seal.0), generation: seal.0, own, floor, window: vec![ended] }
}

/// Builds the initial metadata row of each shard. Every row starts from the highest record id and user id in the whole
/// cluster, so that no shard issues an id that another shard has already used.
fn initial_shard_metadata(new: &NewShards) -> Vec<OwnRow> {
    let table: Vec<(Bucket, Bucket, ShardId)> = divide_buckets_evenly(new.shards);
    let of = |shard: ShardId| {
        let mut own = OwnRow::new(shard);
        own.history = Some(new.history);
        own.incarnation = INITIAL_EPOCH;
        own.set_table(INITIAL_EPOCH, table.clone());
        own.advance(new.time);
        own.reserve_ids_upto(new.last_record, new.last_user);
        own
    };
    table.iter().map(|(.., shard)| of(*shard)).collect()
}

/// Builds the checkpoint of a new log that is sealed up to `index`, and whose only voter is `node`.
pub(super) fn checkpoint(node: NodeId, index: LogIndex) -> logstore::Checkpoint {
    let [first, seal] = [LogIndex(1), index].map(|index| LogId { index, ..LAST_LOG_ID });
    let membership = Membership::new(Some(raft_log_id_of(first)), single_voter_membership(node));
    logstore::Checkpoint { seal, state: Bytes::from(Checkpoint { sealed: raft_log_id_of(seal), membership }.encode()) }
}
