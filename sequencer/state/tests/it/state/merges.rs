//! Tests of segment compaction (merge) commands: the log determines which segments are merged, and the resulting
//! segment layout is persisted with the shard's state at each seal.

use logstore::id::{LogIndex, SegmentOrdinal};
use logstore::segment::Level;
use skein_state::state::MergedSpan;
use skein_state::{Command, Outcome, Refusal};

use super::log::Log;

fn merge_command(first: u64, last: u64, level: u8) -> Command {
    Command::Merge {
        first: SegmentOrdinal(first),
        last: SegmentOrdinal(last),
        level: Level(level),
        drops: SegmentOrdinal(0),
    }
}

#[test]
fn a_merge_is_recorded_with_the_entry_that_requested_it() {
    let mut log = Log::new();
    (0..4).for_each(|_| log.seal_after(1));
    let before = log.state.digest();
    assert_eq!(log.one(merge_command(1, 4, 1)), Outcome::Done);
    let asked_at = LogIndex(log.entries.len() as u64);
    let span = MergedSpan {
        first: SegmentOrdinal(1),
        last: SegmentOrdinal(4),
        level: Level(1),
        asked_at,
        drops: SegmentOrdinal(0),
        heads_above: LogIndex(0),
    };
    assert_eq!(log.state.layout().spans(), [span]);
    assert_ne!(log.state.digest(), before);
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn a_merge_can_cover_only_segments_sealed_before_it() {
    let mut log = Log::new();
    log.seal_after(1);
    let misfit = Outcome::Refused(Refusal::MergeMisfit);
    assert_eq!(log.one(merge_command(1, 2, 1)), misfit, "the second is not sealed");
    let applied = log.apply(&[Command::Seal, merge_command(1, 2, 1)]);
    assert_eq!(applied.outcomes, [Outcome::Done, misfit], "a Seal takes effect at the end of its entry");
    assert_eq!(log.one(merge_command(1, 2, 1)), Outcome::Done);
    assert_eq!(log.one(merge_command(1, 2, 1)), Outcome::Done, "asked for again by a leader that did not hear");
    assert_eq!(log.state.layout().spans().len(), 1);
}
