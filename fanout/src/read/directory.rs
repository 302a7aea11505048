//! Streams the directories of segment files. A directory lists the conversations that have records in the segment.

use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::LogIndex;
use logstore::segment::DirectoryRow;
use tokio::sync::mpsc;

use crate::RequestError;

/// Number of segment directory rows per batch. The consumer may process a whole batch while holding a lock.
const ROWS_PER_BATCH: usize = 256;

/// Streams the segment directory rows of conversations that have records after log index `after`, in batches, oldest
/// segment first. Reads on a blocking thread, and only as fast as the rows are consumed.
pub(crate) fn stream_segment_directory_rows(
    set: Arc<SegmentSet>,
    after: LogIndex,
) -> mpsc::Receiver<Result<Vec<DirectoryRow>, RequestError>> {
    let (send, receive) = mpsc::channel(1);
    tokio::task::spawn_blocking(move || {
        // Ignore the result: sending stops early only if the channel's receiver was dropped or has already been sent
        // the error.
        let _ = send_directory_row_batches(&set, after, &send);
    });
    receive
}

/// Sends the directory rows in batches. Returns `None` if the receiver was dropped or a read failed.
fn send_directory_row_batches(
    set: &SegmentSet,
    after: LogIndex,
    to: &mpsc::Sender<Result<Vec<DirectoryRow>, RequestError>>,
) -> Option<()> {
    for segment in set.segments().iter().filter(|segment| segment.span().upto > after) {
        let is_after = |row: &Result<DirectoryRow, _>| row.as_ref().map_or(true, |row| row.last_index > after);
        let mut directory = segment.directory().filter(is_after);
        loop {
            let rows: Result<Vec<_>, _> = directory.by_ref().take(ROWS_PER_BATCH).collect();
            match rows {
                Ok(rows) if rows.is_empty() => break,
                Ok(rows) => to.blocking_send(Ok(rows)).ok()?,
                Err(error) => return to.blocking_send(Err(sequencer::Error::from(error).into())).ok(),
            }
        }
    }
    Some(())
}
