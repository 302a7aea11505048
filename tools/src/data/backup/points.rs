//! Computes which points in time can be restored, and which backups each needs. No I/O.
//!
//! ```text
//!   save 1 ----entries---- save 2 ----entries---- save 3        save 4 ----entries---- save 5
//!   |=======================================================|   |==========================|
//! ```
//!
//! Invariant: any time within a range of restore points (`|===|` above) can be restored exactly. That means each
//! shard's log is restored up to its last entry at or before that time. A range starts at the timestamp of a backup's
//! newest entry, because earlier times may not be available on every shard. A range ends one millisecond before the
//! timestamp that the slowest shard has reached in the range's last backup. That final millisecond is excluded because
//! some of its entries may be missing.

use logstore::id::TimeMs;

use super::metadata::Save;

/// A contiguous, inclusive range of restore points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The earliest time that can be restored.
    pub from: TimeMs,
    /// The latest time that can be restored.
    pub to: TimeMs,
}

/// Splits backups into chains. Each backup in a chain, except the first, includes the log entries written since the
/// previous backup.
fn split_into_chains(saves: &[Save]) -> Vec<&[Save]> {
    saves.chunk_by(continues_backup).collect()
}

/// Whether the backup `save` contains all log entries written since the backup `before`.
pub fn continues_backup(before: &Save, save: &Save) -> bool {
    let ids = |save: &Save| save.shards.iter().map(|shard| shard.shard).collect::<Vec<_>>();
    let goes_on = || {
        before.shards.iter().zip(&save.shards).all(|(one, next)| {
            // A backup must have a file of log entries for the shard if and only if the shard's log grew between the
            // two backups.
            one.upto_index <= next.upto_index && (one.upto_index < next.upto_index) == next.entries.is_some()
        })
    };
    save.since == Some(before.save) && save.history == before.history && ids(before) == ids(save) && goes_on()
}

/// Returns the restorable time range that the newest backup in `saves` adds. The range starts where the previous
/// backup's range ends or, if the previous backup has no range, at the time of that backup.
pub fn range_added_by_newest(saves: &[Save]) -> Option<Range> {
    let chain = split_into_chains(saves).pop().filter(|chain| chain.len() > 1)?;
    let (save, before) = (chain.last()?, &chain[..chain.len() - 1]);
    let from = restorable_range(before).map_or(before[0].log_time_ms(), |range| range.to.0 + 1);
    non_empty_range(from, last_restore_point(save))
}

/// Returns the restorable time range of each chain of backups (consecutive backups with no log entries missing between
/// them).
pub fn restorable_ranges(saves: &[Save]) -> Vec<Range> {
    split_into_chains(saves).into_iter().filter_map(restorable_range).collect()
}

/// Returns the base backup and the later backups whose log entries must be replayed to reach `at`, or `None` if `at`
/// cannot be restored exactly.
pub fn chain_to(saves: &[Save], at: TimeMs) -> Option<&[Save]> {
    let is_inside = |range: Range| range.from <= at && at <= range.to;
    // If two chains of backups cover the time `at`, use the later chain. Chains can overlap if a cluster was restored
    // from this directory and then ran with a clock that was behind.
    let chain =
        split_into_chains(saves).into_iter().rev().find(|chain| restorable_range(chain).is_some_and(is_inside))?;
    let base = chain.iter().rposition(|save| save.log_time_ms() <= at.0)?;
    // A backup that is dated after a later one was made under a wrong clock, so it need not reach `at`.
    let is_misdated =
        |save: &Save| chain.iter().any(|later| later.save > save.save && later.log_time_ms() < save.log_time_ms());
    let last = chain[base..].iter().position(|save| save.common_log_time_ms() > at.0 && !is_misdated(save))?;
    Some(&chain[base..=base + last])
}

/// Returns the two backups around `at`, if a shard was split between them. The second then has no log entries.
pub fn around_split(saves: &[Save], at: TimeMs) -> Option<(&Save, &Save)> {
    saves.iter().zip(saves.iter().skip(1)).find(|(before, save)| {
        save.has_split_since(before) && (before.common_log_time_ms()..save.log_time_ms()).contains(&at.0)
    })
}

fn restorable_range(chain: &[Save]) -> Option<Range> {
    let (first, [_, .., last]) = (chain.first()?, chain) else { return None };
    non_empty_range(first.log_time_ms(), last_restore_point(last))
}

fn last_restore_point(save: &Save) -> u64 {
    save.common_log_time_ms().saturating_sub(1)
}

fn non_empty_range(from: u64, to: u64) -> Option<Range> {
    (from <= to).then_some(Range { from: TimeMs(from), to: TimeMs(to) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Builds a test backup whose two shards end at the timestamps `times`, and whose log entries start at backup
    /// number `since`.
    fn sample_backup(number: u64, times: [u64; 2], since: Option<u64>) -> Save {
        let entries = since.map(|_| json!({"bytes": 1, "blake3": ""}));
        let shard = |shard: u16, time: u64| json!({"shard": shard, "upto_index": number, "log_time_ms": time, "manifest": "", "entries": entries});
        let shards = [shard(0, times[0]), shard(1, times[1])];
        let save = json!({
            "backup": 2, "save": number, "made": "", "history": "7", "dev": true, "since": since, "shards": shards,
        });
        serde_json::from_value(save).unwrap()
    }

    fn restorable_ranges_ms(saves: &[Save]) -> Vec<(u64, u64)> {
        restorable_ranges(saves).into_iter().map(|range| (range.from.0, range.to.0)).collect()
    }

    fn backup_numbers_needed_for(saves: &[Save], at: u64) -> Option<Vec<u64>> {
        Some(chain_to(saves, TimeMs(at))?.iter().map(|save| save.save).collect())
    }

    #[test]
    fn a_restorable_range_spans_the_times_that_every_shard_covers() {
        let saves = [
            sample_backup(1, [100, 110], None),
            sample_backup(2, [200, 205], Some(1)),
            sample_backup(3, [310, 300], Some(2)),
        ];
        assert_eq!(restorable_ranges_ms(&saves), [(110, 299)]);
        assert_eq!(restorable_ranges_ms(&saves[..1]), []);
        let pieces: Vec<_> =
            (1..=3).map(|n| range_added_by_newest(&saves[..n]).map(|range| (range.from.0, range.to.0))).collect();
        assert_eq!(pieces, [None, Some((110, 199)), Some((200, 299))], "without a gap");
    }

    #[test]
    fn a_restore_point_uses_the_latest_earlier_backup_and_only_the_entries_it_needs() {
        let saves = [
            sample_backup(1, [100, 110], None),
            sample_backup(2, [200, 205], Some(1)),
            sample_backup(3, [310, 300], Some(2)),
        ];
        assert_eq!(backup_numbers_needed_for(&saves, 109), None, "one shard may lack what the other has");
        assert_eq!(backup_numbers_needed_for(&saves, 110), Some(vec![1, 2]));
        assert_eq!(backup_numbers_needed_for(&saves, 199), Some(vec![1, 2]));
        assert_eq!(
            backup_numbers_needed_for(&saves, 202),
            Some(vec![1, 2, 3]),
            "one shard's entries of then are in the next save"
        );
        assert_eq!(backup_numbers_needed_for(&saves, 205), Some(vec![2, 3]));
        assert_eq!(backup_numbers_needed_for(&saves, 299), Some(vec![2, 3]));
        assert_eq!(backup_numbers_needed_for(&saves, 300), None);
    }

    #[test]
    fn a_restorable_range_ends_at_a_backup_that_is_missing_incomplete_or_of_another_history() {
        let saves = [
            sample_backup(1, [100, 100], None),
            sample_backup(3, [300, 300], Some(2)),
            sample_backup(4, [400, 400], Some(3)),
        ];
        assert_eq!(restorable_ranges_ms(&saves), [(300, 399)]);
        let mut saves = [
            sample_backup(1, [100, 100], None),
            sample_backup(2, [200, 200], Some(1)),
            sample_backup(3, [300, 300], Some(2)),
        ];
        saves[2].history = "8".into();
        assert_eq!(restorable_ranges_ms(&saves), [(100, 199)]);
        let mut saves = [sample_backup(1, [100, 100], None), sample_backup(2, [200, 200], Some(1))];
        saves[1].shards[1].entries = None;
        assert_eq!(restorable_ranges_ms(&saves), [], "entries that should be there are not listed");
        let saves = [sample_backup(1, [100, 190], None), sample_backup(2, [180, 200], Some(1))];
        assert_eq!(restorable_ranges_ms(&saves), [], "there is no moment of both");
    }
}
