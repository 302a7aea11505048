//! The set of a conversation's records that a member may see.
//!
//! Invariants:
//!
//! - The ranges of visible records are disjoint, non-empty and in ascending order.
//! - A record is in a visible range exactly when it exists and [`sees`](MemberRow::sees) returns `true` for it.

use logstore::id::SeqId;
use sequencer::state::MemberRow;
use smallvec::SmallVec;

/// A contiguous range of visible records, inclusive at both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VisibleSeqRange {
    pub first: SeqId,
    pub last: SeqId,
}

impl VisibleSeqRange {
    /// The number of records in this range of seq_ids.
    pub fn len(self) -> u64 {
        self.last.0 - self.first.0 + 1
    }
}

/// The set of one conversation's records that a reader is allowed to see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VisibleRecords {
    spans: SmallVec<[VisibleSeqRange; 1]>,
}

impl VisibleRecords {
    /// Returns the records that a member may see in a conversation whose newest seq_id is `head`. Records that the
    /// member has hidden are not excluded.
    pub fn of(row: &MemberRow, head: SeqId) -> VisibleRecords {
        VisibleRecords::visible_at_or_after(row, row.visible_from.max(SeqId(1)), head)
    }

    /// Returns the seq_id of the newest record that a member may see, or could see if they had not cleared their
    /// history. Returns 0 if there is none.
    pub fn newest_known_seq(row: &MemberRow, head: SeqId) -> SeqId {
        VisibleRecords::visible_at_or_after(row, SeqId(1), head).head()
    }

    fn visible_at_or_after(row: &MemberRow, floor: SeqId, head: SeqId) -> VisibleRecords {
        let clip = |join: SeqId, end: Option<SeqId>| {
            #[cfg(feature = "plants")]
            let end = end.filter(|_| !logstore::plants::is_planted(logstore::plants::Plant::IgnoreLeave));
            let last = end.map_or(head, |end| SeqId(end.0.saturating_sub(1)).min(head));
            (join.max(floor), last)
        };
        VisibleRecords { spans: non_empty_ranges(row.intervals.iter().map(|i| clip(i.join, i.end))) }
    }

    /// Whether the record with seq_id `seq` is in this set of visible records.
    pub fn holds(&self, seq: SeqId) -> bool {
        self.spans.iter().any(|span| (span.first..=span.last).contains(&seq))
    }

    /// The newest visible record; 0 if there is none.
    pub fn head(&self) -> SeqId {
        self.spans.last().map_or(SeqId(0), |span| span.last)
    }

    /// Returns the visible records in `from..=to`.
    pub fn within(&self, from: SeqId, to: SeqId) -> VisibleRecords {
        VisibleRecords { spans: non_empty_ranges(self.spans.iter().map(|s| (s.first.max(from), s.last.min(to)))) }
    }

    /// Returns the visible records whose seq_id is at least `floor`.
    pub fn from(&self, floor: SeqId) -> VisibleRecords {
        self.within(floor, SeqId(u64::MAX))
    }

    /// Returns this set of visible records without those in `hidden`, which must be in ascending order.
    pub fn without(&self, hidden: &[SeqId]) -> VisibleRecords {
        self.without_ranges(hidden.iter().map(|seq| (*seq, SeqId(seq.0.saturating_add(1)))))
    }

    /// Returns this set of visible records minus some ranges, each from its first seq_id (inclusive) to its end
    /// (exclusive). The ranges must be in ascending order and must not overlap.
    pub fn without_ranges(&self, ranges: impl IntoIterator<Item = (SeqId, SeqId)>) -> VisibleRecords {
        let mut ranges = ranges.into_iter().filter(|(first, end)| first < end).peekable();
        let mut spans = SmallVec::new();
        for span in &self.spans {
            let mut first = span.first;
            while let Some(&(from, end)) = ranges.peek().filter(|(from, _)| *from <= span.last) {
                if first < from {
                    spans.push(VisibleSeqRange { first, last: SeqId(from.0 - 1) });
                }
                first = first.max(end);
                if end > span.last {
                    // The range may reach into the next span.
                    break;
                }
                ranges.next();
            }
            spans.extend(non_empty_ranges([(first, span.last)].into_iter()));
        }
        VisibleRecords { spans }
    }

    /// Returns the records of this set that are not in `other`.
    pub fn minus(&self, other: &VisibleRecords) -> VisibleRecords {
        self.without_ranges(other.spans.iter().map(|span| (span.first, span.last.next())))
    }

    /// Returns the seq_ids of the first and last visible records.
    pub fn ends(&self) -> Option<(SeqId, SeqId)> {
        Some((self.spans.first()?.first, self.spans.last()?.last))
    }

    /// The newest `count` visible records.
    pub fn newest(&self, count: u64) -> VisibleRecords {
        let mut wanted = count;
        let mut spans: SmallVec<[VisibleSeqRange; 1]> = SmallVec::new();
        for span in self.spans.iter().rev() {
            if wanted == 0 {
                break;
            }
            let first = SeqId(span.first.0.max((span.last.0 + 1).saturating_sub(wanted)));
            wanted -= span.last.0 - first.0 + 1;
            spans.push(VisibleSeqRange { first, last: span.last });
        }
        spans.reverse();
        VisibleRecords { spans }
    }

    /// The contiguous ranges of visible records, oldest first.
    pub fn spans(&self) -> &[VisibleSeqRange] {
        &self.spans
    }

    /// The first visible record after `seq`.
    pub fn after(&self, seq: SeqId) -> Option<SeqId> {
        self.spans.iter().find(|s| s.last > seq).map(|s| s.first.max(seq.next()))
    }

    /// Returns the seq_id of the last visible record before `seq`.
    pub fn before(&self, seq: SeqId) -> Option<SeqId> {
        self.spans.iter().rev().find(|s| s.first < seq).map(|s| s.last.min(SeqId(seq.0 - 1)))
    }
}

fn non_empty_ranges(ends: impl Iterator<Item = (SeqId, SeqId)>) -> SmallVec<[VisibleSeqRange; 1]> {
    ends.filter(|(first, last)| first <= last).map(|(first, last)| VisibleSeqRange { first, last }).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use logstore::id::{LogIndex, Ordinal, TimeMs};
    use proptest::prelude::*;
    use sequencer::state::{Interval, Role};

    /// Builds a member row with these membership intervals. An end of `None` means that the user is still a member.
    pub(crate) fn member(intervals: &[(u64, Option<u64>)], visible_from: u64) -> MemberRow {
        let interval = |&(join, end): &(u64, Option<u64>)| Interval { join: SeqId(join), end: end.map(SeqId) };
        MemberRow {
            intervals: intervals.iter().map(interval).collect(),
            visible_from: SeqId(visible_from),
            role: Role::Member,
            delivered: SeqId(0),
            read: SeqId(0),
            read_ordinal: Ordinal(0),
            join_ordinal: Ordinal(0),
            left_at: (Ordinal(0), TimeMs(0)),
            changed_at: LogIndex(0),
            woken: SeqId(0),
            personal: None,
            in_group: None,
            opened: false,
        }
    }

    fn visible_seq_ids(visible: &VisibleRecords) -> Vec<u64> {
        visible.spans().iter().flat_map(|s| s.first.0..=s.last.0).collect()
    }

    #[test]
    fn a_leaver_sees_the_leave_record_and_nothing_after_it() {
        let row = member(&[(3, Some(6))], 0);
        assert_eq!(visible_seq_ids(&VisibleRecords::of(&row, SeqId(9))), vec![3, 4, 5]);
    }

    #[test]
    fn a_conversation_without_records_shows_nothing() {
        let visible = VisibleRecords::of(&member(&[(1, None)], 0), SeqId(0));
        assert!(visible.spans().is_empty());
        assert_eq!(visible.head(), SeqId(0));
    }

    #[test]
    fn the_newest_visible_records_can_span_a_gap_in_membership() {
        let visible = VisibleRecords::of(&member(&[(1, Some(4)), (8, None)], 0), SeqId(9));
        assert_eq!(visible_seq_ids(&visible.newest(3)), vec![3, 8, 9]);
        assert_eq!(visible.after(SeqId(3)), Some(SeqId(8)));
        assert_eq!(visible.before(SeqId(8)), Some(SeqId(3)));
    }

    fn arbitrary_member_rows() -> impl Strategy<Value = MemberRow> {
        (prop::collection::vec(1u64..6, 0..6), 0u64..20, any::<bool>()).prop_map(|(steps, visible_from, open)| {
            let mut at = 0;
            let ends: Vec<u64> = steps
                .iter()
                .map(|step| {
                    at += step;
                    at
                })
                .collect();
            let mut intervals: Vec<(u64, Option<u64>)> =
                ends.as_chunks().0.iter().map(|&[join, end]| (join, Some(end))).collect();
            if open {
                intervals.push((at + 1, None));
            }
            member(&intervals, visible_from)
        })
    }

    proptest! {
        #[test]
        fn visible_records_match_the_member_rows_per_record_visibility_check(row in arbitrary_member_rows(), head in 0u64..40) {
            let expected: Vec<u64> = (1..=head).filter(|&s| row.sees(SeqId(s))).collect();
            let visible = VisibleRecords::of(&row, SeqId(head));
            prop_assert_eq!(&visible_seq_ids(&visible), &expected);
            prop_assert_eq!(visible.head().0, expected.last().copied().unwrap_or(0));
            for seq in 0..=head + 1 {
                prop_assert_eq!(visible.after(SeqId(seq)).map(|s| s.0), expected.iter().copied().find(|&s| s > seq));
                prop_assert_eq!(visible.before(SeqId(seq)).map(|s| s.0), expected.iter().copied().rfind(|&s| s < seq));
            }
        }

        #[test]
        fn subranges_match_the_full_list(row in arbitrary_member_rows(), head in 0u64..40, from in 0u64..40, to in 0u64..40, count in 0u64..40) {
            let visible = VisibleRecords::of(&row, SeqId(head));
            let all = visible_seq_ids(&visible);
            let within: Vec<u64> = all.iter().copied().filter(|s| (from..=to).contains(s)).collect();
            prop_assert_eq!(visible_seq_ids(&visible.within(SeqId(from), SeqId(to))), within);
            let hidden: Vec<SeqId> = (from..from + count).step_by(3).map(SeqId).collect();
            let left: Vec<u64> = all.iter().copied().filter(|s| !hidden.contains(&SeqId(*s))).collect();
            prop_assert_eq!(visible_seq_ids(&visible.without(&hidden)), left);
            let run: Vec<u64> = all.iter().copied().filter(|s| !(from..to).contains(s)).collect();
            prop_assert_eq!(visible_seq_ids(&visible.without_ranges([(SeqId(from), SeqId(to))])), run);
            prop_assert_eq!(visible.ends().map(|(first, last)| (first.0, last.0)), all.first().copied().zip(all.last().copied()));
            let newest = all[all.len().saturating_sub(count as usize)..].to_vec();
            prop_assert_eq!(visible_seq_ids(&visible.newest(count)), newest);
        }
    }
}
