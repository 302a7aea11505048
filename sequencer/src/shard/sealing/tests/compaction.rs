//! Compaction and the state store change how a shard is stored, never its contents.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use logstore::id::SegmentOrdinal;
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::segment::Level;

use super::replica::{Log, Replica, restore_from_disk, sealed_records};
use crate::shard::sealing::state_store::update_store_from_segments;
use crate::store::SealedRows;
use crate::store::cache::StateCache;

/// Builds a log with ten `Seal` commands, each of which produces a segment. The log also merges segments 1-4, segments
/// 5-8, and then the two results.
fn build_log() -> Log {
    let mut log = Log::new();
    for number in 1..=10 {
        log.push_entries_for_one_segment(number);
        match number {
            5 => log.push_merge_command(1, 4, 1),
            8 => log.push_merge_command(5, 8, 1),
            9 => log.push_merge_command(1, 8, 2),
            _ => {}
        }
    }
    log
}

/// Returns a disk on which all of `log` is written to segments, and all merges are planned but not yet run.
fn disk_with_pending_merges(log: &Log) -> FaultyDisk {
    let replica = Replica::open(&FaultyDisk::new());
    replica.feed(log, usize::MAX);
    replica.seal();
    replica.journal.close();
    replica.disk
}

fn segment_ranges_and_levels(replica: &Replica) -> Vec<(u64, u64, u8)> {
    replica.segments().iter().map(|id| (id.first.0, id.last.0, id.level.0)).collect()
}

#[test]
fn replicas_that_seal_and_merge_at_different_times_end_with_the_same_segments() {
    let log = build_log();
    let (eager, lazy) = (Replica::open(&FaultyDisk::new()), Replica::open(&FaultyDisk::new()));
    let mut seen = Vec::new();
    while (eager.core.applied().0 as usize) < log.entries.len() {
        eager.feed(&log, 1);
        eager.seal();
        eager.merge().unwrap();
        seen.push(segment_ranges_and_levels(&eager));
    }
    while (lazy.core.applied().0 as usize) < log.entries.len() {
        lazy.feed(&log, 7);
    }
    lazy.seal();
    let before = lazy.sealed_records();
    lazy.merge().unwrap();

    assert!(seen.contains(&vec![(1, 4, 1), (5, 5, 0), (6, 6, 0)]), "one carried out every merge: {seen:?}");
    assert_eq!(segment_ranges_and_levels(&lazy), [(1, 8, 2), (9, 9, 0), (10, 10, 0)], "the other what came of them");
    assert_eq!(eager.segments(), lazy.segments());
    assert_eq!((eager.digest(), eager.sealed_records()), (lazy.digest(), lazy.sealed_records()));
    assert_eq!(lazy.sealed_records(), before);
    assert_eq!(
        store_hash(eager.core.rows()),
        store_hash(lazy.core.rows()),
        "deltas are values: the way does not matter"
    );
}

#[test]
fn a_merge_starts_only_after_its_merge_command_is_flushed_to_a_segment() {
    let mut log = Log::new();
    (1..=4).for_each(|number| log.push_entries_for_one_segment(number));
    log.push_merge_command(1, 4, 1);
    let replica = Replica::open(&FaultyDisk::new());
    replica.feed(&log, usize::MAX);
    replica.seal();
    replica.merge().unwrap();
    assert_eq!(segment_ranges_and_levels(&replica).len(), 4, "a state restored now would not ask for it");
    log.push_entries_for_one_segment(5);
    replica.feed(&log, usize::MAX);
    replica.seal();
    replica.merge().unwrap();
    assert_eq!(segment_ranges_and_levels(&replica), [(1, 4, 1), (5, 5, 0)]);
}

#[test]
fn an_interrupted_merge_leaves_old_or_new_segments_and_resumes() {
    let log = build_log();
    let base = disk_with_pending_merges(&log);
    let (digest, records) = {
        let restored = restore_from_disk(&base);
        (restored.state.digest_over_sealed().unwrap(), sealed_records(&restored.sealed))
    };
    let end = {
        let replica = Replica::open(&base.crash(Survives::Everything));
        replica.merge().unwrap();
        replica.segments()
    };
    let mut counts = std::collections::BTreeSet::new();
    for step in 0.. {
        let replica = Replica::open(&base.crash(Survives::Everything));
        replica.disk.power_off_after(step);
        let merged = replica.merge();
        for survives in [Survives::Nothing, Survives::Everything, Survives::Sectors(step)] {
            let disk = replica.disk.crash(survives);
            let restored = restore_from_disk(&disk);
            let at = format!("step {step}, {survives:?}");
            assert_eq!(restored.state.digest_over_sealed().unwrap(), digest, "{at}");
            assert_eq!(sealed_records(&restored.sealed), records, "{at}");
            counts.insert(restored.sealed.segments().len());
            drop(restored);
            let again = Replica::open(&disk);
            again.merge().unwrap();
            let sealed = again.core.read().1.sealed().clone();
            again.merge_job().update_state_store(sealed.manifest());
            assert_eq!(again.segments(), end, "{at}");
            assert_eq!(again.core.read().1.sealed().manifest().store_mark(), SegmentOrdinal(8), "{at}");
            again.journal.close();
        }
        let is_whole = merged.is_ok() && replica.core.read().1.sealed().manifest().store_mark().0 > 0;
        replica.journal.close();
        if is_whole {
            assert!(step > 20, "there were steps to be interrupted at");
            assert_eq!(counts.into_iter().collect::<Vec<_>>(), [3, 10], "old or new");
            return;
        }
    }
}

#[test]
fn startup_restores_the_same_state_from_the_store_and_newer_segments() {
    let (disk, digest) = disk_with_merged_segments();
    let restored = restore_from_disk(&disk);
    assert_eq!(restored.sealed.manifest().store_mark(), SegmentOrdinal(8));
    assert!(restored.rows.store().is_some() && !restored.state.is_whole());
    assert_eq!(restored.state.digest_over_sealed().unwrap(), digest);
    restored.rows.lose_store();
    assert_eq!(restored.state.digest_over_sealed().unwrap(), digest, "of segments alone");
}

#[test]
fn a_lost_damaged_or_foreign_store_is_rebuilt_and_changes_nothing() {
    let (disk, digest) = disk_with_merged_segments();
    let (path, hash) = {
        let restored = restore_from_disk(&disk);
        (StateCache::path(restored.sealed.manifest().shard()), store_hash(&restored.rows))
    };
    let whole = (hash, disk.bytes(&path).len());
    for trial in 0..60 {
        let disk = disk.crash(Survives::Everything);
        match trial % 4 {
            0 => disk.handle().remove(&path).unwrap(),
            1 => disk.damage(&path, |bytes| bytes.truncate(whole.1 / 60 * trial)),
            // Flips a bit every 7/8 KiB, at different offsets in each trial.
            2 => (trial..whole.1).step_by(7 << 7).for_each(|offset| disk.flip(&path, offset, 0x10)),
            _ => {
                let foreign = disk_merged_from_other_log();
                let bytes = foreign.bytes(&path);
                disk.damage(&path, |old| old.clone_from(&bytes));
            }
        }
        let restored = restore_from_disk(&disk);
        assert_eq!(restored.state.digest_over_sealed().unwrap(), digest, "trial {trial}");
        let (sealed, rows) = (&restored.sealed, &restored.rows);
        update_store_from_segments(&disk.handle(), rows, sealed.manifest(), sealed, &mut |_| {}, &|| true, &|store| {
            rows.set_store(store)
        })
        .unwrap();
        assert_eq!(store_hash(rows), whole.0, "trial {trial}");
        assert_eq!(restored.state.digest_over_sealed().unwrap(), digest, "trial {trial}, from the new store");
    }
}

#[test]
fn merging_merged_segments_leaves_the_state_store_rows_unchanged() {
    let log = build_log();
    let replica = Replica::open(&FaultyDisk::new());
    let mut before = None;
    while before.is_none() {
        replica.feed(&log, 1);
        replica.seal();
        match replica.next_due_merge().filter(|plan| plan.level == Level(2)) {
            Some(plan) => before = Some(replica.merge_job().merge(&plan).unwrap()),
            None => replica.merge().unwrap(),
        }
    }
    let sealed = replica.core.read().1.sealed().clone();
    let absorbed = |before| {
        let mut bytes = 0;
        let rows = replica.core.rows();
        let mark = update_store_from_segments(
            &replica.disk.handle(),
            rows,
            before,
            &sealed,
            &mut |more| bytes += more,
            &|| true,
            &|store| rows.set_store(store),
        )
        .unwrap();
        assert_eq!(mark, SegmentOrdinal(8));
        bytes
    };
    assert_eq!(absorbed(before.as_ref().unwrap()), 0);
    assert_eq!(absorbed(sealed.manifest()), 0, "its mark is that of the larger segment now");
}

#[test]
fn seals_and_merges_at_the_same_time_lose_nothing() {
    let mut log = Log::new();
    for number in 1..=24 {
        log.push_entries_for_one_segment(number);
        if number > 2 && number % 2 == 1 {
            log.push_merge_command(number - 2, number - 1, 1);
        }
    }
    let (calm, busy) = (Replica::open(&FaultyDisk::new()), Replica::open(&FaultyDisk::new()));
    calm.feed(&log, usize::MAX);
    calm.seal();
    let is_over = AtomicBool::new(false);
    busy.disk.hold_syncs();
    std::thread::scope(|threads| {
        // Simulate a slow disk, so that writing a new segment and merging old ones publish their manifests at
        // overlapping times.
        threads.spawn(|| {
            while !is_over.load(Ordering::Acquire) {
                if busy.disk.wait_for_held_sync(Duration::from_millis(5)) {
                    std::thread::sleep(Duration::from_millis(1));
                    busy.disk.release_one_sync();
                }
            }
        });
        let over = SetOnDrop(&is_over);
        let sealing = threads.spawn(|| {
            while (busy.core.applied().0 as usize) < log.entries.len() {
                busy.feed(&log, 3);
                busy.seal();
            }
        });
        while !sealing.is_finished() {
            busy.merge().unwrap();
        }
        busy.merge().unwrap();
        drop(over);
    });
    busy.disk.release_syncs();
    assert_eq!(busy.sealed_records(), calm.sealed_records());
    calm.merge().unwrap();
    assert_eq!((busy.segments(), busy.digest()), (calm.segments(), calm.digest()));
    assert_eq!(busy.segments().len(), 13, "11 merges and two seals that nobody asked to merge");
}

/// Sets the flag when dropped, even if the test fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Returns a disk on which all segment merges are done, and the digest of the shard's state as of the last `Seal`
/// command.
fn disk_with_merged_segments() -> (FaultyDisk, u128) {
    let disk = disk_with_pending_merges(&build_log());
    let digest = restore_from_disk(&disk).state.digest_over_sealed().unwrap();
    let replica = Replica::open(&disk);
    replica.merge().unwrap();
    replica.journal.close();
    (disk, digest)
}

/// Returns a disk with merged segments for the same shard id, built from a different log.
fn disk_merged_from_other_log() -> FaultyDisk {
    let mut log = Log::new();
    (1..=9).for_each(|number| log.push_entries_for_one_segment(number + 1));
    log.push_merge_command(1, 8, 1);
    log.push_entries_for_one_segment(10);
    let replica = Replica::open(&disk_with_pending_merges(&log));
    replica.merge().unwrap();
    replica.journal.close();
    replica.disk
}

fn store_hash(rows: &SealedRows) -> [u8; 32] {
    rows.store().expect("it is believed").hash().unwrap()
}
