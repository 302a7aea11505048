//! Log followers: consumers of one shard's log that deliver to external systems. Each follower's position is stored in
//! the log itself.
//!
//! ```text
//!   position ──▶ tail ──▶ batches of records ──▶ follower ──▶ done up to here ──▶ position
//!                 └─ fell behind ──▶ segment directories, unsealed records ─┘
//! ```
//!
//! Invariants: every record after a follower's stored log position is delivered at least once, in order within a
//! conversation. All records up to that position have been processed, whichever node led the shard at the time. Both
//! children of a split continue from their parent's position.

mod catch_up;

use std::sync::Arc;

use logstore::id::{ConversationId, LogIndex, SeqId, TimeMs, UserId};
use sequencer::state::Follower;
use sequencer::{Command, Follow, Record, Shard, ShardHandle, TailBatch, TailReader, TailStep};

use crate::RequestError;
use crate::outcome::accepted;
use catch_up::CatchUp;

/// A batch of records, and the log position that the follower has reached after processing them.
pub(crate) struct LogBatch {
    /// The records, in ascending seq_id order within each conversation.
    pub records: Vec<Record>,
    /// The log index up to which all records have now been returned. The batch may also contain some records from later
    /// log entries.
    pub upto: LogIndex,
}

/// Reads a shard's records for one log follower (push notifications or a webhook).
pub(crate) struct LogReader {
    shard: Arc<Shard>,
    name: String,
    noted: Follower,
    /// The index of the last log entry that held records or completed a history import. If there was none, the index at
    /// which reading started. Later entries have nothing to deliver, so the consumer's stored position need not advance
    /// beyond this index.
    newest: LogIndex,
    tail: TailReader,
    given: LogIndex,
    missed: Option<CatchUp>,
    needed: RecordFilter,
}

/// Selects which missed records a log consumer (push notifications or a webhook) needs to read when it catches up.
#[derive(Clone, Copy, Debug)]
struct RecordFilter {
    /// Records older than this time need not be read when the log follower catches up.
    since: TimeMs,
    /// If set, conversations that this user was never in may be skipped.
    member: Option<UserId>,
}

impl LogReader {
    /// Opens a reader at the stored position of the log consumer called `name`. Returns `None` if there is no such
    /// consumer. If the consumer is far behind, the reader may skip records older than the time `since`.
    pub fn open(shard: &Arc<Shard>, name: &str, since: TimeMs) -> Option<LogReader> {
        let noted = shard.read(|state, _| state.follower(name))?;
        let (shard, name, given) = (Arc::clone(shard), name.to_owned(), noted.upto);
        let tail = shard.tail(given);
        Some(LogReader {
            shard,
            name,
            noted,
            newest: given,
            tail,
            given,
            missed: None,
            needed: RecordFilter { since, member: None },
        })
    }

    /// Restricts the reader to what `member` needs: when it reads missed records, it may skip conversations that this
    /// user was never in.
    pub fn restrict_to_member(&mut self, member: UserId) {
        self.needed.member = Some(member);
    }

    /// Returns the next batch, or `None` once the shard has stopped. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<LogBatch>, RequestError> {
        loop {
            if let Some(missed) = &mut self.missed {
                if let Some(stretch) = missed.next().await {
                    let LogBatch { records, upto } = stretch?;
                    self.given = upto;
                    return Ok(Some(self.make_batch(records)));
                }
                self.tail = self.shard.tail(self.given);
                self.missed = None;
            }
            match self.tail.next().await {
                None => return Ok(None),
                Some(TailStep::Reset { .. }) => {
                    self.missed = Some(CatchUp::above(&self.shard, self.given, self.needed))
                }
                Some(TailStep::Batches(batches)) => {
                    self.given = batches.last().map_or(self.given, |last| last.applied.index);
                    // Imported records are not delivered to log followers. The follower's position still advances past
                    // them, so that they are not all read again.
                    let opened = batches.iter().rev().find(|batch| batch.applied.opened);
                    self.newest = self.newest.max(opened.map_or(LogIndex(0), |batch| batch.applied.index));
                    let records = batches.iter().flat_map(|batch| records_of(batch)).collect();
                    return Ok(Some(self.make_batch(records)));
                }
            }
        }
    }

    fn make_batch(&mut self, mut records: Vec<Record>) -> LogBatch {
        let newest = records.iter().map(|record| record.head.index).max();
        self.newest = self.newest.max(newest.unwrap_or_default());
        // Nobody is notified of imported history.
        records.retain(|record| !record.head.is_imported());
        LogBatch { records, upto: self.given }
    }

    /// The follower's stored log position. Reading resumes after this log index.
    pub fn begins_after(&self) -> LogIndex {
        self.noted.upto
    }

    /// The index of the log entry that created this log consumer (follower) or last moved its position back.
    pub fn begun(&self) -> LogIndex {
        self.noted.begun
    }

    /// Stores `upto` as the log index that this log consumer (follower) has processed up to. The write is skipped if
    /// the log has no records after the index that is already stored.
    pub async fn reached(&mut self, upto: LogIndex) -> Result<(), RequestError> {
        if upto <= self.noted.upto || self.noted.upto >= self.newest {
            return Ok(());
        }
        let reached = Follow::Reached { name: self.name.clone(), begun: self.noted.begun, upto };
        self.shard.execute(Command::Follow(reached)).await?;
        self.noted.upto = upto;
        Ok(())
    }

    /// Whether this log reader is obsolete, because the log consumer (follower) that it reads for has been removed or
    /// moved to another log position.
    pub fn is_over(&self) -> bool {
        is_moved_or_removed(&self.shard, &self.name, self.noted.begun)
    }

    /// The number of log entries by which this log consumer lags. 0 if it has processed every entry that contains
    /// records.
    pub fn lag_entries(&self) -> u64 {
        let is_behind = self.noted.upto < self.newest;
        if is_behind { self.shard.applied().0.saturating_sub(self.noted.upto.0) } else { 0 }
    }
}

/// Whether a log follower has been removed or moved to another position since the log entry `begun`.
pub(crate) fn is_moved_or_removed(shard: &Shard, name: &str, begun: LogIndex) -> bool {
    shard.read(|state, _| state.follower(name)).is_none_or(|follower| follower.begun != begun)
}

/// A log follower's position on a shard, or `None` if the shard has no such follower.
pub(crate) async fn position(shard: &ShardHandle, name: &str) -> Result<Option<LogIndex>, RequestError> {
    Ok(shard.look(|state| state.follower(name)).await?.map(|follower| follower.upto))
}

/// Creates a log follower at the shard's last applied entry, or moves an existing follower there.
pub(crate) async fn create(shard: &ShardHandle, name: &str) -> Result<(), RequestError> {
    let applied = shard.look(|state| state.applied()).await?;
    set_position(shard, name, applied).await
}

/// Like [`create`], but leaves an existing follower where it is.
pub(crate) async fn create_if_absent(shard: &ShardHandle, name: &str) -> Result<(), RequestError> {
    let (follower, applied) = shard.look(|state| (state.follower(name), state.applied())).await?;
    if follower.is_some() { Ok(()) } else { set_position(shard, name, applied).await }
}

/// Creates a log follower at log index `after`, or moves an existing follower there, even if that rewinds it.
pub(crate) async fn set_position(shard: &ShardHandle, name: &str, after: LogIndex) -> Result<(), RequestError> {
    let from = Follow::From { name: name.to_owned(), after: Some(after) };
    accepted(shard.execute(Command::Follow(from)).await).map(drop)
}

/// Removes a log consumer (follower) and its stored position.
pub(crate) async fn remove(shard: &ShardHandle, name: &str) -> Result<(), RequestError> {
    let gone = Follow::From { name: name.to_owned(), after: None };
    Ok(shard.execute(Command::Follow(gone)).await.map(drop)?)
}

fn records_of(batch: &TailBatch) -> impl Iterator<Item = Record> {
    let records = batch.applied.records.iter().enumerate();
    records.map(|(place, record)| Record { head: record.head, body: batch.body(place) })
}

/// A range of one conversation's records.
#[derive(Clone, Copy, Debug)]
struct RecordRange {
    conversation: ConversationId,
    next: SeqId,
    last: SeqId,
}
