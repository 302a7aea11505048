//! A log position as the value of a cursor step.
//!
//! ```text
//!   with a term      2^41 + index * 2^16 + term
//!   without one      index
//! ```
//!
//! The term is part of the value, so that every client returns it. Clients rely on two things: the value grows with the
//! index, and a JSON number holds it exactly, which is so for a shard's first 137 billion entries.

use logstore::id::{LogIndex, ShardId};
use sequencer::state::{LogPosition, TermId};

use super::{convert, proto};

/// Values from here on include a term. No log had this many entries before it recorded its terms.
const FIRST_WITH_TERM: u64 = 1 << 41;

/// Encodes a client's position in one shard's log.
#[inline]
pub fn encode(shard: ShardId, LogPosition { index, term }: LogPosition) -> proto::CursorStep {
    let value = match term {
        TermId::UNKNOWN => index.0,
        TermId(term) => FIRST_WITH_TERM + (index.0 << u16::BITS | u64::from(term)),
    };
    proto::CursorStep { slot: convert::slot(shard), value }
}

/// Decodes the value of a step.
pub fn decode(value: u64) -> LogPosition {
    match value.checked_sub(FIRST_WITH_TERM) {
        Some(both) => LogPosition { index: LogIndex(both >> u16::BITS), term: TermId(both as u16) },
        None => LogPosition::at(LogIndex(value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_grow_with_the_index_and_fit_a_json_number() {
        let positions = [(0, 0), (1 << 36, 0), (1, u16::MAX), (2, 1), (137_000_000_000, u16::MAX)]
            .map(|(index, term)| LogPosition { index: LogIndex(index), term: TermId(term) });
        let values = positions.map(|position| encode(ShardId(3), position).value);
        assert_eq!(values.map(decode), positions);
        assert!(values.is_sorted() && values[4] < 1 << 53);
    }
}
