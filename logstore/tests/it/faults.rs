//! Tests of the journal with I/O errors, a full disk and hanging syncs. They check which callers get an error and which
//! operations keep working.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex, mpsc};

use bytes::Bytes;
use logstore::id::{LogIndex, ShardId};
use logstore::io::faulty::{FaultyDisk, Operation, Survives};
use logstore::{Completion, Entry, Error, Executor, Journal, JournalOptions, Refused, Vote};
use skein_test_support::{TIMEOUT, wait_for_blocking};

use crate::support::{append, entries, entry, id, open, open_watched, purge, range, read_all, small, vote};

fn options() -> JournalOptions {
    JournalOptions { reserve_files: 0, proof_after: TIMEOUT, ..small() }
}

/// A completion callback that sends its name and whether the operation succeeded.
fn completion(to: &mpsc::Sender<(&'static str, bool)>, name: &'static str) -> Completion {
    let to = to.clone();
    Box::new(move |result| to.send((name, result.is_ok())).unwrap())
}

#[test]
fn a_failed_sync_or_write_stops_the_journal_permanently() {
    for operation in [Operation::Sync, Operation::Write] {
        let disk = FaultyDisk::new();
        let (journal, deaths) = open_watched(&disk.handle(), options());
        append(&journal, 1, entries(1, 1..4, 1, 100)).unwrap();
        let (told, order) = mpsc::channel();
        disk.hold_syncs();
        journal.append(ShardId(1), vec![entry(1, 4, 1, 100)], completion(&told, "in flight"));
        if operation == Operation::Sync {
            disk.fail(Operation::Sync, 1, ErrorKind::Other);
        } else {
            assert!(disk.wait_for_held_sync(TIMEOUT));
            disk.fail(Operation::Write, 1, ErrorKind::Other);
        }
        journal.append(ShardId(1), vec![entry(1, 5, 1, 100)], completion(&told, "queued"));
        journal.save_vote(ShardId(2), Vote(Bytes::from_static(b"v")), completion(&told, "vote"));
        disk.release_syncs();
        wait_for_blocking("the journal to stop", || !deaths.lock().unwrap().is_empty());
        let outcomes: Vec<_> = order.try_iter().collect();
        assert_eq!(outcomes.len(), 3, "{operation:?}: every waiter is told: {outcomes:?}");
        if operation == Operation::Sync {
            assert!(outcomes.iter().all(|(_, ok)| !ok), "{operation:?}: {outcomes:?}");
        } else {
            assert_eq!(outcomes.iter().filter(|(_, ok)| *ok).collect::<Vec<_>>(), [&("in flight", true)]);
        }
        let (syncs, steps) = (disk.syncs(), disk.steps());
        assert_eq!(journal.check_room(1), Err(Refused::Stopped));
        assert!(append(&journal, 1, vec![entry(1, 6, 1, 100)]).is_err());
        assert!(vote(&journal, 1, b"later").is_err());
        journal.close();
        assert_eq!((disk.syncs(), disk.steps()), (syncs, steps), "{operation:?}: nothing is retried");
        assert_eq!(deaths.lock().unwrap().len(), 1);
        // Everything that was acknowledged is recovered.
        let journal = open(&disk.crash(Survives::Nothing).handle(), options()).unwrap();
        assert_eq!(read_all(&journal, 1, 1..4).unwrap(), entries(1, 1..4, 1, 100));
    }
}

#[test]
fn a_block_whose_sync_failed_is_made_durable_before_a_restart_trusts_it() {
    // The larger payload size makes the second entry's block exceed `block_bytes_max`.
    for bytes in [100, options().block_bytes_max * 3 / 2] {
        let disk = FaultyDisk::new();
        let journal = open(&disk.handle(), options()).unwrap();
        append(&journal, 1, vec![entry(1, 1, 1, 100)]).unwrap();
        disk.fail(Operation::Sync, 1, ErrorKind::Other);
        assert!(append(&journal, 1, vec![entry(1, 2, 1, bytes)]).is_err());
        // The process restarts and reads data that is in the page cache but not on disk.
        let restarted = disk.clone_unsynced();
        let journal = open(&restarted.handle(), options()).unwrap();
        let believed = journal.last_index(ShardId(1)).0;
        let after_power_loss = open(&restarted.crash(Survives::Nothing).handle(), options()).unwrap();
        assert_eq!(after_power_loss.last_index(ShardId(1)).0, believed, "of {bytes} bytes");
        assert_eq!(believed, 2);
    }
}

#[test]
fn a_failed_fsync_of_the_block_that_records_the_last_sync_stops_the_journal() {
    let disk = FaultyDisk::new();
    let short = JournalOptions { proof_after: std::time::Duration::from_millis(1), ..options() };
    let (journal, deaths) = open_watched(&disk.handle(), short);
    disk.fail(Operation::Sync, 2, ErrorKind::Other);
    append(&journal, 1, entries(1, 1..2, 1, 100)).unwrap();
    wait_for_blocking("the journal to stop", || !deaths.lock().unwrap().is_empty());
    assert!(append(&journal, 1, entries(1, 2..3, 1, 100)).is_err());
}

#[test]
fn opening_fails_on_a_failing_disk_and_succeeds_once_it_recovers() {
    let whole = FaultyDisk::new();
    let journal = open(&whole.handle(), options()).unwrap();
    append(&journal, 1, entries(1, 1..4, 1, 100)).unwrap();
    drop(journal);
    for operation in [Operation::Open, Operation::List, Operation::Read, Operation::Sync, Operation::Write] {
        let disk = whole.crash(Survives::Everything);
        disk.fail(operation, 1, ErrorKind::Other);
        let error = open(&disk.handle(), options()).err();
        assert!(matches!(error, Some(Error::Io { .. })), "{operation:?}: {error:?}");
        let journal = open(&disk.handle(), options()).unwrap();
        assert_eq!(journal.last_index(ShardId(1)), LogIndex(3));
    }
    for operation in [Operation::Create, Operation::Allocate, Operation::Rename, Operation::SyncDir] {
        let disk = FaultyDisk::new();
        disk.fail(operation, 1, ErrorKind::Other);
        let error = open(&disk.handle(), options()).err();
        assert!(matches!(error, Some(Error::Io { .. })), "{operation:?}: {error:?}");
        append(&open(&disk.handle(), options()).unwrap(), 1, entries(1, 1..4, 1, 100)).unwrap();
    }
}

#[test]
fn invalid_size_options_are_rejected() {
    for file_bytes in [0, 4096, (64 << 10) + 1, 1 << 32] {
        let error = open(&FaultyDisk::new().handle(), JournalOptions { file_bytes, ..options() }).err();
        assert!(matches!(error, Some(Error::BadOptions(_))), "{file_bytes}: {error:?}");
    }
}

#[test]
fn short_reads_still_return_correct_data() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), options()).unwrap();
    append(&journal, 1, entries(1, 1..30, 1, 1000)).unwrap();
    drop(journal);
    disk.shorten_reads(777);
    let journal = open(&disk.handle(), options()).unwrap();
    assert_eq!(read_all(&journal, 1, 1..30).unwrap(), entries(1, 1..30, 1, 1000));
}

/// Creates a journal that has no spare files, on a disk that has no room for another file.
fn journal_on_full_disk() -> (FaultyDisk, Journal) {
    let disk = FaultyDisk::new();
    disk.set_capacity(3 * (64 << 10));
    let options = JournalOptions { reserve_files: 2, proof_after: std::time::Duration::from_millis(2), ..small() };
    let (journal, deaths) = open_watched(&disk.handle(), options);
    let mut next = 1;
    while journal.check_room(2048).is_ok() {
        append(&journal, 1, vec![entry(1, next, 1, 2000)]).unwrap();
        next += 1;
        assert!(next < 1000, "appends are never refused");
    }
    assert_eq!(journal.check_room(2048), Err(Refused::NoSpace));
    assert_eq!(*deaths.lock().unwrap(), Vec::<String>::new());
    (disk, journal)
}

#[test]
fn a_full_disk_rejects_new_appends_up_front_and_allows_other_operations() {
    let (disk, journal) = journal_on_full_disk();
    let last = journal.last_index(ShardId(1)).0;
    // Appends in flight and votes still have room when space runs out.
    append(&journal, 1, entries(1, last + 1..last + 10, 1, 2000)).unwrap();
    vote(&journal, 1, b"vote").unwrap();
    assert_eq!(read_all(&journal, 1, 1..last + 10).unwrap(), entries(1, 1..last + 10, 1, 2000));
    assert_eq!(journal.check_room(1), Err(Refused::NoSpace));
    drop(journal);
    let journal = open(&disk.handle(), small()).unwrap();
    assert_eq!(journal.last_index(ShardId(1)).0, last + 9);
    assert_eq!(journal.check_room(1), Err(Refused::NoSpace));
}

#[test]
fn a_journal_recovers_by_itself_when_there_is_room_again() {
    let (disk, journal) = journal_on_full_disk();
    disk.heal();
    wait_for_blocking("room in the journal", || journal.check_room(2048).is_ok());
    let last = journal.last_index(ShardId(1)).0;
    append(&journal, 1, entries(1, last + 1..last + 100, 1, 2000)).unwrap();
}

#[test]
fn failed_file_creation_rejects_appends_and_is_retried() {
    for operation in [Operation::Create, Operation::Allocate, Operation::Rename, Operation::SyncDir] {
        let disk = FaultyDisk::new();
        let options = JournalOptions { proof_after: std::time::Duration::from_millis(2), ..small() };
        let (journal, deaths) = open_watched(&disk.handle(), options);
        disk.fail_always(operation, ErrorKind::Other);
        let mut next = 1;
        while journal.check_room(2048).is_ok() {
            append(&journal, 1, vec![entry(1, next, 1, 2000)]).unwrap();
            next += 1;
        }
        assert_eq!(journal.check_room(2048), Err(Refused::NoSpace), "{operation:?}");
        disk.heal();
        wait_for_blocking("room in the journal", || journal.check_room(2048).is_ok());
        append(&journal, 1, entries(1, next..next + 60, 1, 2000)).unwrap();
        assert_eq!(*deaths.lock().unwrap(), Vec::<String>::new());
        drop(journal);
        let journal = open(&disk.handle(), small()).unwrap();
        assert_eq!(read_all(&journal, 1, 1..next + 60).unwrap(), entries(1, 1..next + 60, 1, 2000));
    }
}

#[test]
fn the_journal_works_even_if_the_executor_drops_its_jobs() {
    let disk = FaultyDisk::new();
    let options = JournalOptions { executor: Executor::new(drop), ..small() };
    let journal = open(&disk.handle(), options).unwrap();
    for n in 0..100 {
        append(&journal, 1, vec![entry(1, n, 1, 2000)]).unwrap();
    }
    journal.close();
}

#[test]
fn files_are_prepared_on_the_executor() {
    let disk = FaultyDisk::new();
    let (jobs, queue) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
    let options = JournalOptions { executor: Executor::new(move |job| jobs.send(job).unwrap()), ..small() };
    let journal = open(&disk.handle(), options).unwrap();
    assert_eq!(disk.handle().list("journal").unwrap().len(), 1);
    // No spare file is ready yet, but no file creation has failed, so appends are accepted.
    journal.check_room(1).unwrap();
    let job = queue.recv().unwrap();
    std::thread::spawn(job).join().unwrap();
    assert_eq!(disk.handle().list("journal").unwrap().len(), 3);
    assert!(queue.try_recv().is_err());
    journal.close();
}

/// An executor that either runs its jobs at once or defers them.
#[derive(Clone, Default)]
struct DeferrableExecutor(Arc<Mutex<Option<Vec<Job>>>>);

type Job = Box<dyn FnOnce() + Send>;

impl DeferrableExecutor {
    fn executor(&self) -> Executor {
        let jobs = self.clone();
        Executor::new(move |job| match &mut *jobs.0.lock().unwrap() {
            Some(kept) => kept.push(job),
            None => job(),
        })
    }

    fn start_deferring_jobs(&self) {
        *self.0.lock().unwrap() = Some(Vec::new());
    }

    fn run_deferred_jobs(&self) {
        let kept = self.0.lock().unwrap().take().unwrap();
        kept.into_iter().for_each(|job| job());
    }
}

#[test]
fn a_failed_recycling_step_does_not_look_like_a_missing_file_on_restart() {
    for operation in [Operation::Rename, Operation::SyncDir, Operation::Remove] {
        let (disk, jobs) = (FaultyDisk::new(), DeferrableExecutor::default());
        // When `zero_recycled` is set, old journal files are removed instead of being kept for reuse.
        let zero_recycled = operation == Operation::Remove;
        let options = || JournalOptions { reserve_files: 2, executor: jobs.executor(), zero_recycled, ..options() };
        let journal = open(&disk.handle(), options()).unwrap();
        for index in 1..200 {
            append(&journal, 1, vec![entry(1, index, 1, 2000)]).unwrap();
        }
        jobs.start_deferring_jobs();
        // Fill the active file, so that the journal moves to the next file and must prepare a new spare file.
        append(&journal, 1, entries(1, 200..240, 1, 1000)).unwrap();
        purge(&journal, 1, id(238, 1)).unwrap();
        disk.fail(operation, 1, ErrorKind::Other);
        jobs.run_deferred_jobs();
        // The retry succeeds.
        append(&journal, 1, vec![entry(1, 240, 1, 2000)]).unwrap();
        purge(&journal, 1, id(239, 1)).unwrap();
        // Wait until every journal file is either in use or prepared for future writes. At most two may be in use: the
        // active file and the one before it.
        wait_for_blocking(format!("{operation:?}: the job's end"), || {
            let (usage, names) = (journal.usage(), disk.handle().list("journal").unwrap());
            usage.files <= 2 && usage.files_ready >= 2 && usage.files + usage.files_ready == names.len()
        });
        journal.check_room(1).unwrap();
        journal.close();
        for survives in [Survives::Nothing, Survives::Everything] {
            let journal = open(&disk.crash(survives).handle(), options())
                .unwrap_or_else(|error| panic!("{operation:?}, {survives:?}: {error}"));
            assert_eq!(read_all(&journal, 1, 240..241).unwrap(), entries(1, 240..241, 1, 2000));
        }
    }
}

const SECRET: &[u8] = b"what nobody may find again";

/// Whether the bytes are in any file of the journal.
fn is_in_any_file(disk: &FaultyDisk, bytes: &[u8]) -> bool {
    let names = disk.handle().list("journal").unwrap();
    names.iter().any(|name| disk.bytes(&format!("journal/{name}")).windows(bytes.len()).any(|found| found == bytes))
}

#[test]
fn purged_entries_leave_no_trace_once_recycled_files_are_zeroed() {
    for restart in [false, true] {
        let disk = FaultyDisk::new();
        let options = || JournalOptions { reserve_files: 2, ..options() };
        let journal = open(&disk.handle(), options()).unwrap();
        append(&journal, 1, entries(1, 1..20, 1, 2000)).unwrap();
        let secret = Entry { payload: Bytes::from(SECRET.repeat(20)), ..entry(1, 20, 1, 0) };
        append(&journal, 1, vec![secret]).unwrap();
        purge(&journal, 1, id(20, 1)).unwrap();
        let kept = journal.newest_file();
        // Reuse the journal file several times, never filling it as far as in its first use.
        for index in 21..100 {
            append(&journal, 1, vec![entry(1, index, 1, 2000)]).unwrap();
            purge(&journal, 1, id(index, 1)).unwrap();
            if index % 3 == 0 {
                let before = journal.newest_file();
                journal.begin_next_file();
                wait_for_blocking("the next file", || journal.newest_file() > before);
            }
        }
        assert!(is_in_any_file(&disk, SECRET) && journal.oldest_trace() <= kept, "recycled files keep it");
        let journal = if restart {
            journal.close();
            open(&disk.handle(), options()).unwrap()
        } else {
            journal
        };
        let done = journal.newest_file();
        journal.zero_recycled(true);
        journal.begin_next_file();
        wait_for_blocking("the trace's end", || journal.oldest_trace() > done);
        assert!(!is_in_any_file(&disk, SECRET));
        journal.close();
        let after = disk.crash(Survives::Nothing);
        assert!(!is_in_any_file(&after, SECRET));
        let journal = open(&after.handle(), options()).unwrap();
        assert_eq!(journal.shard_log(ShardId(1)).last, Some(id(99, 1)));
        assert!(journal.oldest_trace() > done, "a restart knows it too");
    }
}

#[test]
fn the_queue_is_bounded_and_its_entries_are_never_evicted() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), JournalOptions { tail_cache_bytes: 0, ..options() }).unwrap();
    disk.hold_syncs();
    let (told, order) = mpsc::channel();
    let mut next = 1;
    while journal.check_room(1040).is_ok() {
        journal.append(ShardId(1), vec![entry(1, next, 1, 1000)], completion(&told, "append"));
        next += 1;
    }
    assert_eq!(journal.check_room(1040), Err(Refused::QueueFull));
    assert_eq!(next, 1 + (32 << 10) / 1040);
    let cached = journal.read_cached(ShardId(1), range(1..next), 1 << 20).unwrap();
    assert_eq!(cached, entries(1, 1..next, 1, 1000));
    disk.release_syncs();
    for _ in 1..next {
        assert!(order.recv_timeout(TIMEOUT).unwrap().1);
    }
    journal.check_room(1040).unwrap();
    assert_eq!(journal.read_cached(ShardId(1), range(1..2), 0), None);
}

#[test]
fn unsynced_entries_stay_in_memory_while_synced_ones_are_evicted() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), JournalOptions { tail_cache_bytes: 0, ..options() }).unwrap();
    disk.hold_syncs();
    let (told, order) = mpsc::channel();
    journal.append(ShardId(1), entries(1, 1..4, 1, 100), completion(&told, "first"));
    assert!(disk.wait_for_held_sync(TIMEOUT));
    journal.append(ShardId(1), entries(1, 4..7, 1, 100), completion(&told, "second"));
    disk.release_one_sync();
    assert_eq!(order.recv_timeout(TIMEOUT).unwrap(), ("first", true));
    assert_eq!(journal.read_cached(ShardId(1), range(1..4), 0), None);
    assert_eq!(read_all(&journal, 1, 1..7).unwrap(), entries(1, 1..7, 1, 100));
    disk.release_syncs();
    assert_eq!(order.recv_timeout(TIMEOUT).unwrap(), ("second", true));
    assert_eq!(journal.read_cached(ShardId(1), range(4..7), 0), None);
    assert_eq!(read_all(&journal, 1, 1..7).unwrap(), entries(1, 1..7, 1, 100));
}

#[test]
fn a_vote_overtakes_queued_appends_of_other_shards_but_not_of_its_own_shard() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), JournalOptions { block_bytes_max: 4096, ..options() }).unwrap();
    disk.hold_syncs();
    let (told, order) = mpsc::channel();
    journal.append(ShardId(1), vec![entry(1, 1, 1, 3000)], completion(&told, "first of 1"));
    assert!(disk.wait_for_held_sync(TIMEOUT));
    // Each of these appends fills one block. They queue behind the block whose sync hangs.
    journal.append(ShardId(1), vec![entry(1, 2, 1, 3000)], completion(&told, "second of 1"));
    journal.append(ShardId(2), vec![entry(2, 1, 1, 3000)], completion(&told, "first of 2"));
    journal.append(ShardId(3), vec![entry(3, 1, 1, 3000)], completion(&told, "first of 3"));
    journal.save_vote(ShardId(3), Vote(Bytes::from_static(b"3")), completion(&told, "vote of 3"));
    journal.save_vote(ShardId(4), Vote(Bytes::from_static(b"4")), completion(&told, "vote of 4"));
    disk.release_syncs();
    let told: Vec<_> = (0..6).map(|_| order.recv_timeout(TIMEOUT).unwrap()).collect();
    let names: Vec<_> = told.iter().map(|(name, _)| *name).collect();
    assert_eq!(names, ["first of 1", "first of 3", "vote of 3", "vote of 4", "second of 1", "first of 2"]);
}

#[test]
fn appends_queued_during_a_sync_form_one_block() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), options()).unwrap();
    disk.hold_syncs();
    let (told, order) = mpsc::channel();
    journal.append(ShardId(1), vec![entry(1, 1, 1, 10)], completion(&told, "first"));
    assert!(disk.wait_for_held_sync(TIMEOUT));
    for n in 0..50 {
        journal.append(
            ShardId(2 + n % 5),
            vec![entry(2 + n % 5, 1 + u64::from(n / 5), 1, 50)],
            completion(&told, "more"),
        );
    }
    let before = disk.syncs();
    disk.release_syncs();
    assert_eq!((0..51).filter(|_| order.recv_timeout(TIMEOUT).unwrap().1).count(), 51);
    assert_eq!(disk.syncs(), before + 1, "fifty appends of five shards, one sync");
}

#[test]
fn an_entry_replaced_while_the_old_version_is_being_written_reads_as_the_new_version() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), JournalOptions { tail_cache_bytes: 0, ..options() }).unwrap();
    disk.hold_syncs();
    let (told, order) = mpsc::channel();
    journal.append(ShardId(1), entries(1, 1..4, 1, 100), completion(&told, "old"));
    assert!(disk.wait_for_held_sync(TIMEOUT));
    journal.truncate_after(ShardId(1), Some(id(1, 1)), completion(&told, "truncation"));
    journal.append(ShardId(1), entries(1, 2..4, 2, 100), completion(&told, "new"));
    assert_eq!(read_all(&journal, 1, 2..4).unwrap(), entries(1, 2..4, 2, 100));
    disk.release_syncs();
    for expected in ["old", "truncation", "new"] {
        assert_eq!(order.recv_timeout(TIMEOUT).unwrap(), (expected, true));
    }
    assert_eq!(journal.read_cached(ShardId(1), range(2..4), 1 << 20), None, "evicted, as nothing may stay");
    assert_eq!(read_all(&journal, 1, 2..4).unwrap(), entries(1, 2..4, 2, 100));
}

#[test]
fn a_completion_callback_may_drop_the_last_journal_handle() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), options()).unwrap();
    let (told, order) = mpsc::channel();
    let held = journal.clone();
    disk.hold_syncs();
    let done: Completion = Box::new(move |_| {
        drop(held);
        told.send(()).unwrap();
    });
    journal.append(ShardId(1), vec![entry(1, 1, 1, 10)], done);
    drop(journal);
    disk.release_syncs();
    order.recv_timeout(TIMEOUT).unwrap();
}
