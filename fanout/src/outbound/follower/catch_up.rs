//! Catch-up for a log follower (push notifications or a webhook) that has fallen behind the shard's in-memory tail of
//! recent entries. Reads the missed records from segment files, then the records that are not yet in a segment.
//!
//! Invariants:
//!
//! - A conversation's records arrive in order, because segment files are read oldest first, and records that are not
//!   yet in a segment are read last.
//! - The range of records to read is determined once, from a consistent snapshot of the shard.
//! - While the log follower processes a batch, reading continues, but at most one batch ahead.
//! - Records that came from a history import are skipped, as they are in live delivery.

use std::sync::Arc;

use logstore::id::{ConversationId, LogIndex, SeqId, UserId};
use logstore::segment::DirectoryRow;
use sequencer::Shard;
use sequencer::state::StateView;
use tokio::sync::mpsc;

use super::{LogBatch, RecordFilter, RecordRange};
use crate::read::directory;
use crate::{Code, RequestError};

/// Maximum number of records per read.
const BATCH_RECORDS_MAX: usize = 1000;
/// Maximum total size of record bodies per read.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// A stream of the records that a log follower (push notifications or a webhook) has not processed yet.
pub(super) struct CatchUp(mpsc::Receiver<Result<LogBatch, RequestError>>);

impl CatchUp {
    /// Starts reading the records that pass the filter `needed`. The read starts just after log index `after`, and ends
    /// at the shard's current applied index.
    pub fn above(shard: &Arc<Shard>, after: LogIndex, needed: RecordFilter) -> CatchUp {
        let (send, stretches) = mpsc::channel(1);
        let shard = Arc::clone(shard);
        tokio::spawn(async move {
            // A failure to send the error is ignored, because the channel's receiver may have been dropped.
            if let Err(fault) = read_missed_records(&shard, after, needed, &send).await {
                let _ = send.send(Err(fault)).await;
            }
        });
        CatchUp(stretches)
    }

    /// Returns the next batch, or `None` at the end. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<LogBatch, RequestError>> {
        self.0.recv().await
    }
}

type BatchSender = mpsc::Sender<Result<LogBatch, RequestError>>;

/// Reads the missed records from each segment file in turn, then the records that are not yet in a segment.
async fn read_missed_records(
    shard: &Shard,
    after: LogIndex,
    needed: RecordFilter,
    to: &BatchSender,
) -> Result<(), RequestError> {
    let (applied, sealed, unsealed) =
        shard.read(|state, records| (state.applied(), Arc::clone(records.sealed()), records.stretches_above(after)));
    let ends: Vec<LogIndex> = sealed.segments().iter().map(|segment| segment.span().upto).collect();
    let mut reading = CatchUpReader { shard, after, applied, upto: after, member: needed.member, to };
    let mut rows = directory::stream_segment_directory_rows(sealed, after);
    while let Some(some) = rows.recv().await {
        for row in some?.into_iter().filter(|row| row.last_time >= needed.since) {
            reading.upto = previous_segment_end(&ends, &row).max(after);
            let run = RecordRange { conversation: row.conversation, next: row.first, last: row.last };
            reading.send_record_range_to_consumer(run, row.last_index).await?;
        }
    }
    reading.upto = ends.last().copied().unwrap_or_default().max(after);
    for (conversation, next, last) in unsealed {
        reading.send_record_range_to_consumer(RecordRange { conversation, next, last }, applied).await?;
    }
    // Ignore a send error: if the receiver was dropped, it does not need the final position.
    let _ = to.send(Ok(LogBatch { records: Vec::new(), upto: applied })).await;
    Ok(())
}

/// Returns the last log index of the segment before the one that holds `row`, or 0 if there is none.
fn previous_segment_end(ends: &[LogIndex], row: &DirectoryRow) -> LogIndex {
    let place = ends.partition_point(|end| *end < row.last_index);
    place.checked_sub(1).map_or(LogIndex(0), |before| ends[before])
}

/// Returns the seq_id of a conversation's oldest remaining record, and the index of the log entry that finished
/// importing the conversation's history. Returns `None` if the conversation is not visible, or if `member` was never in
/// it.
fn oldest_seq_and_import_log_index(
    state: &StateView<'_>,
    conversation: ConversationId,
    member: Option<UserId>,
) -> Option<(SeqId, LogIndex)> {
    if let Some(user) = member {
        state.member(conversation, user)?;
    }
    let row = state.conversation(conversation)?;
    Some((row.floor().before, row.import().map_or(LogIndex(0), |import| import.at)))
}

struct CatchUpReader<'a> {
    shard: &'a Shard,
    after: LogIndex,
    applied: LogIndex,
    /// All records up to this log index have been sent to the follower.
    upto: LogIndex,
    member: Option<UserId>,
    to: &'a BatchSender,
}

impl CatchUpReader<'_> {
    /// Reads the records in the range `run`, and sends the log consumer those that it needs. No record in the range is
    /// later than log entry `last_index`.
    async fn send_record_range_to_consumer(
        &self,
        mut run: RecordRange,
        last_index: LogIndex,
    ) -> Result<(), RequestError> {
        let begins =
            self.shard.look(|state, _| oldest_seq_and_import_log_index(state, run.conversation, self.member)).await?;
        let Some((first, imported)) = begins.filter(|(_, imported)| *imported < last_index) else { return Ok(()) };
        let after = self.after.max(imported);
        run.next = run.next.max(first);
        while run.next <= run.last {
            let mut records =
                self.shard.history(run.conversation, run.next, run.last, BATCH_RECORDS_MAX, BATCH_BYTES_MAX).await?;
            // No records were returned, so the remaining records of the range have been trimmed (deleted).
            let Some(read) = records.last().map(|record| record.head.seq) else { return Ok(()) };
            run.next = read.next();
            records.retain(|record| record.head.index > after && record.head.index <= self.applied);
            if !records.is_empty() && self.to.send(Ok(LogBatch { records, upto: self.upto })).await.is_err() {
                return Err(RequestError::new(Code::Internal, "the subscriber has disconnected"));
            }
        }
        Ok(())
    }
}
