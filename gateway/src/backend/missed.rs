//! The gateway's view of a subscription response: the data that a connection has missed on a shard.
//!
//! A long response is split into parts, and the client's cursor advances after each, so that a client whose connections
//! are shorter than the catch-up still finishes it. A cursor stands for every conversation that last changed at or
//! before it, so the parts follow the order of the changes. The first part also has the newest rows, which the user
//! wants to see at once.
//!
//! Invariants:
//!
//! - Every row is in exactly one part. A part keeps the order of the response.
//! - Only a response without records is split. A part's position can pass the older records of a later part's
//!   conversation, and a catch-up from that position leaves them out.

use fanout::tail::Attachment;
use logstore::id::{LogIndex, ShardId};
use sequencer::Record;
use sequencer::state::TermId;

use crate::wire::row::Row;

/// A response is split only if its rows are larger than this, which takes eight seconds at 64 kbit/s.
const UNSPLIT_ROW_BYTES_MAX: usize = 64 << 10;
/// Target size of the rows of one part, and of the newest rows that the first part has in addition.
const PART_ROW_BYTES: usize = 16 << 10;

/// The response to a subscription: the data that the connection has missed on a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missed {
    /// The log index at which the subscription took effect. All later entries arrive through live delivery.
    pub as_of: LogIndex,
    /// The term of `as_of`.
    pub term: TermId,
    /// The conversations that changed after the connection's sync cursor.
    pub rows: Vec<Row>,
    /// The records that the connection missed. They are grouped by conversation in the order of `rows`, and each
    /// conversation's records are in ascending order.
    pub records: Vec<Record>,
    /// The shards on which the user has conversations, if this shard lists them in the place index.
    pub places: Option<Vec<ShardId>>,
}

/// Some of the conversations of a subscription response.
#[derive(Debug, Default)]
pub struct MissedPart {
    /// The part's rows, newest first.
    pub rows: Vec<Row>,
    /// The records of those conversations. Empty unless the part is the whole response.
    pub records: Vec<Record>,
    /// The cursor position that the client has reached after this part. `None` in the last part.
    pub position: Option<LogIndex>,
}

impl Missed {
    /// The approximate size of the response in memory.
    pub fn bytes(&self) -> usize {
        let bodies: usize = self.records.iter().map(|record| record.body.len()).sum();
        size_of_val(&self.rows[..]) + row_bytes(&self.rows) + size_of_val(&self.records[..]) + bodies
    }

    /// Splits the response into one or more parts, in the order in which they are sent. A client that `expects_records`
    /// gets one part even if this response has none, because its next catch-up may have some.
    pub fn into_parts(self, expects_records: bool) -> Vec<MissedPart> {
        let is_long = row_bytes(&self.rows) > UNSPLIT_ROW_BYTES_MAX;
        // A core node of an earlier release does not say when the conversations changed.
        let are_changes_known = self.rows.iter().all(|row| row.changed_at != LogIndex(0));
        if expects_records || !self.records.is_empty() || !is_long || !are_changes_known {
            return vec![MissedPart { rows: self.rows, records: self.records, position: None }];
        }
        let newest = count_newest_rows(&self.rows);
        let positions = positions_between_parts(&self.rows[newest..]);
        let ends = positions.iter().copied().map(Some).chain([None]);
        let mut parts: Vec<_> = ends.map(|position| MissedPart { position, ..MissedPart::default() }).collect();
        for (at, row) in self.rows.into_iter().enumerate() {
            let part = if at < newest { 0 } else { positions.partition_point(|position| *position < row.changed_at) };
            parts[part].rows.push(row);
        }
        parts
    }
}

impl From<Attachment> for Missed {
    fn from(attachment: Attachment) -> Missed {
        let mut rows = Row::all_of(&attachment.rows);
        rows.iter_mut().zip(attachment.changed_at).for_each(|(row, index)| row.changed_at = index);
        let Attachment { as_of, records, places, .. } = attachment;
        Missed { as_of, term: TermId::UNKNOWN, rows, records, places }
    }
}

fn row_bytes(rows: &[Row]) -> usize {
    rows.iter().map(|row| row.bytes.len()).sum()
}

/// Counts the rows at the start of `rows` that fill one part.
fn count_newest_rows(rows: &[Row]) -> usize {
    let (mut count, mut bytes) = (0, 0);
    while count < rows.len() && bytes < PART_ROW_BYTES {
        bytes += rows[count].bytes.len();
        count += 1;
    }
    count
}

/// Returns the position after each part but the last, in ascending order. Conversations that one log entry changed stay
/// together, because no cursor separates them.
fn positions_between_parts(rows: &[Row]) -> Vec<LogIndex> {
    let mut changes: Vec<(LogIndex, usize)> = rows.iter().map(|row| (row.changed_at, row.bytes.len())).collect();
    changes.sort_unstable();
    let (mut positions, mut bytes) = (Vec::new(), 0);
    for pair in changes.windows(2) {
        let ((index, size), (next_index, _)) = (pair[0], pair[1]);
        bytes += size;
        if bytes >= PART_ROW_BYTES && index < next_index {
            positions.push(index);
            bytes = 0;
        }
    }
    positions
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use logstore::id::{ConversationId, SeqId};
    use proptest::prelude::*;

    use super::*;

    const ROW_BYTES: usize = 1 << 10;

    /// A response whose rows changed at these log indexes. The head of each row is its place in the response.
    fn response(changes: &[u64]) -> Missed {
        let row = |(at, index): (u64, &u64)| Row {
            conversation: ConversationId::group(at + 1),
            head: SeqId(at),
            bytes: Bytes::from_static(&[0; ROW_BYTES]),
            changed_at: LogIndex(*index),
        };
        Missed {
            as_of: LogIndex(1000),
            term: TermId(1),
            rows: (0..).zip(changes).map(row).collect(),
            records: Vec::new(),
            places: None,
        }
    }

    #[test]
    fn only_a_long_response_with_known_changes_is_split() {
        let sizes = |changes: Vec<u64>| -> Vec<usize> {
            response(&changes).into_parts(false).iter().map(|part| part.rows.len()).collect()
        };
        assert_eq!(sizes((1..=64).rev().collect()), [64]);
        assert_eq!(sizes((1..=65).rev().collect()), [32, 16, 16, 1]);
        assert_eq!(sizes(vec![0; 65]), [65]);
        assert_eq!(response(&Vec::from_iter(1..=65)).into_parts(true).len(), 1, "the client expects records");
    }

    proptest! {
        #[test]
        fn no_position_passes_a_row_of_a_later_part(changes in prop::collection::vec(1u64..60, 0..200)) {
            let parts = response(&changes).into_parts(false);
            let mut passed = LogIndex(0);
            for (at, part) in parts.iter().enumerate() {
                prop_assert!(part.rows.iter().all(|row| row.changed_at > passed));
                prop_assert!(part.rows.is_sorted_by_key(|row| row.head));
                prop_assert_eq!(part.position.is_none(), at + 1 == parts.len());
                passed = part.position.unwrap_or(passed);
            }
            prop_assert_eq!(parts.iter().map(|part| part.rows.len()).sum::<usize>(), changes.len());
        }
    }
}
