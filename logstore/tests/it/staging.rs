//! Tests of a journal with a backlog, which writes the next block, except for its first page, during a sync.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use logstore::id::ShardId;
use logstore::io::faulty::{FaultyDisk, Operation, Survives};
use logstore::{Completion, Error, Journal, JournalInspection, JournalOptions, SteppedWriter, Vote, WriterNext};
use skein_test_support::TIMEOUT;

use crate::support::{entries, entry, id, open, read_all};

const FIRST_FILE: &str = "journal/0000000001.journal";
const PAGE_BYTES: usize = 4096;
/// Four entries of this size fill a block.
const PAYLOAD_BYTES: usize = 17_000;
const BLOCK_BYTES: usize = 17 * PAGE_BYTES;
/// The offset of the first block after the file's header and checkpoint.
const FIRST_BLOCK: usize = 2 * PAGE_BYTES;

/// A file has room for five full blocks.
fn options() -> JournalOptions {
    JournalOptions {
        file_bytes: 384 << 10,
        block_bytes_max: 72 << 10,
        reserve_files: 1,
        held_files_max: 2,
        proof_after: TIMEOUT,
        salt_seed: 7,
        ..JournalOptions::default()
    }
}

/// The completion callbacks that have run, in order: the name of each operation and whether it succeeded.
#[derive(Clone, Default)]
struct Completions(Arc<Mutex<Vec<(u64, bool)>>>);

impl Completions {
    fn callback(&self, name: u64) -> Completion {
        let log = self.0.clone();
        Box::new(move |result| log.lock().unwrap().push((name, result.is_ok())))
    }

    /// Appends entries to shard 1, one by one.
    fn append(&self, journal: &Journal, indexes: Range<u64>, term: u64) {
        for index in indexes {
            journal.append(ShardId(1), vec![entry(1, index, term, PAYLOAD_BYTES)], self.callback(index));
        }
    }

    fn all(&self) -> Vec<(u64, bool)> {
        self.0.lock().unwrap().clone()
    }

    fn acknowledged(&self) -> Vec<u64> {
        self.all().into_iter().filter_map(|(name, is_ok)| is_ok.then_some(name)).collect()
    }
}

struct Fixture {
    disk: FaultyDisk,
    journal: Journal,
    writer: SteppedWriter,
    completions: Completions,
}

impl Fixture {
    fn open(disk: FaultyDisk) -> Fixture {
        let (journal, writer) =
            Journal::open_stepped(disk.handle(), options(), Box::new(|_| {}), Box::new(|| {})).unwrap();
        Fixture { disk, journal, writer, completions: Completions::default() }
    }

    /// A journal with entries 1 to 4 written but not synced, 5 to 8 staged, and 9 to 16 queued.
    fn with_staged_block() -> Fixture {
        let mut fixture = Fixture::open(FaultyDisk::new());
        fixture.append(1..17, 1);
        assert_eq!(fixture.writer.step(false), WriterNext::Sync);
        assert!(is_staged(&fixture.disk, 1));
        fixture
    }

    fn append(&self, indexes: Range<u64>, term: u64) {
        self.completions.append(&self.journal, indexes, term);
    }

    /// Runs the writer until it waits. Returns the number of blocks that it staged, at least.
    fn settle_and_count_staged(&mut self) -> usize {
        let mut staged = 0;
        loop {
            let (steps, syncs) = (self.disk.steps(), self.disk.syncs());
            match self.writer.step(false) {
                WriterNext::Sync => staged += usize::from((self.disk.steps(), self.disk.syncs()) == (steps + 2, syncs)),
                WriterNext::Step => {}
                WriterNext::Wait(_) | WriterNext::Ended => return staged,
            }
        }
    }

    fn last_index(&self) -> u64 {
        self.journal.last_index(ShardId(1)).0
    }
}

/// Whether the first file has the second page of its `nth` full block, counting from 0, but not the first page.
fn is_staged(disk: &FaultyDisk, nth: usize) -> bool {
    let bytes = disk.bytes(FIRST_FILE);
    let is_written = |page: usize| bytes[FIRST_BLOCK + nth * BLOCK_BYTES + page * PAGE_BYTES] != 0;
    !is_written(0) && is_written(1)
}

/// Opens a journal after a crash. Checks that nothing reports damage, and that shard 1 has its entries of term 1.
fn recover(disk: FaultyDisk) -> Fixture {
    JournalInspection::open(&disk).unwrap().replay(&mut |_| {}).unwrap();
    let (_, damage) = Journal::open_around_damage(disk.handle(), options()).unwrap();
    assert!(damage.found.is_empty() && damage.ends.is_empty(), "{damage:?}");
    let fixture = Fixture::open(disk);
    let first = fixture.journal.shard_log(ShardId(1)).purged.map_or(1, |purged| purged.index.0 + 1);
    let held = first..fixture.last_index() + 1;
    assert!(read_all(&fixture.journal, 1, held.clone()).unwrap() == entries(1, held, 1, PAYLOAD_BYTES));
    fixture
}

/// A threaded journal whose sync of entries 1 to 4 is blocked. `before_write` runs before those entries are written.
fn with_held_sync(disk: &FaultyDisk, before_write: impl FnOnce()) -> (Journal, Completions) {
    let (journal, completions) = (open(&disk.handle(), options()).unwrap(), Completions::default());
    let (entered, has_entered) = std::sync::mpsc::channel();
    let (resume, resumed) = std::sync::mpsc::channel::<()>();
    let block_writer = move |_| {
        entered.send(()).unwrap();
        let _ = resumed.recv_timeout(TIMEOUT);
    };
    journal.save_vote(ShardId(1), Vote(Bytes::new()), Box::new(block_writer));
    has_entered.recv_timeout(TIMEOUT).unwrap();
    completions.append(&journal, 1..17, 1);
    disk.hold_syncs();
    before_write();
    drop(resume);
    assert!(disk.wait_for_held_sync(TIMEOUT));
    (journal, completions)
}

#[test]
fn the_next_block_is_written_while_the_last_one_syncs() {
    let disk = FaultyDisk::new();
    let (journal, completions) = with_held_sync(&disk, || {});
    let (second_block, began) = (FIRST_BLOCK + PAGE_BYTES + BLOCK_BYTES, Instant::now());
    while disk.bytes(FIRST_FILE)[second_block + PAGE_BYTES] == 0 && began.elapsed() < TIMEOUT {
        std::thread::yield_now();
    }
    let (bytes, completed) = (disk.bytes(FIRST_FILE), completions.all());
    disk.release_syncs();
    assert!(bytes[second_block + PAGE_BYTES..].starts_with(b"...."), "the body is written");
    assert!(bytes[second_block..][..PAGE_BYTES] == [0; PAGE_BYTES], "the header waits for the sync");
    assert_eq!(completed, []);
    journal.close();
    assert_eq!(completions.acknowledged(), Vec::from_iter(1..17));
    assert_eq!(recover(disk.crash(Survives::Nothing)).last_index(), 16);
}

#[test]
fn a_failure_on_either_thread_fails_both_blocks_and_the_queue() {
    for (operation, nth) in [(Operation::Write, 2), (Operation::Sync, 1)] {
        let disk = FaultyDisk::new();
        let (journal, completions) = with_held_sync(&disk, || disk.fail(operation, nth, ErrorKind::Other));
        disk.release_syncs();
        journal.close();
        assert_eq!(completions.all(), Vec::from_iter((1..17).map(|index| (index, false))), "{operation:?}");
    }
}

#[test]
fn a_block_that_can_still_grow_is_not_staged() {
    for (last, staged) in [(1, 0), (4, 0), (8, 0), (9, 1), (20, 3)] {
        let mut fixture = Fixture::open(FaultyDisk::new());
        let syncs = fixture.disk.syncs();
        fixture.append(1..last + 1, 1);
        assert_eq!(fixture.settle_and_count_staged(), staged, "{last} entries");
        assert_eq!(fixture.disk.syncs() - syncs, last.div_ceil(4), "{last} entries");
    }
}

#[test]
fn staging_takes_two_large_blocks() {
    let (small, large) = (100, options().block_bytes_max);
    for (sizes, staged) in [([small, large, large], 0), ([large, small, large], 0), ([large; 3], 1)] {
        let mut fixture = Fixture::open(FaultyDisk::new());
        for (index, bytes) in (1..).zip(sizes) {
            fixture.journal.append(ShardId(1), vec![entry(1, index, 1, bytes)], Box::new(|_| {}));
        }
        let steps = fixture.disk.steps();
        assert_eq!(fixture.writer.step(false), WriterNext::Sync);
        assert_eq!(fixture.disk.steps() - steps, 1 + staged, "{sizes:?}");
    }
}

#[test]
fn a_vote_follows_the_staged_block_and_overtakes_the_queue() {
    let mut fixture = Fixture::with_staged_block();
    fixture.journal.save_vote(ShardId(2), Vote(Bytes::new()), fixture.completions.callback(0));
    fixture.writer.settle();
    assert_eq!(fixture.completions.acknowledged(), Vec::from_iter((1..9).chain([0]).chain(9..17)));
}

#[test]
fn a_staged_block_is_completed_before_a_new_file_begins_or_the_journal_closes() {
    for request in [Journal::begin_next_file, Journal::close] {
        let mut fixture = Fixture::with_staged_block();
        request(&fixture.journal);
        fixture.writer.settle();
        assert_eq!(recover(fixture.disk.crash(Survives::Nothing)).last_index(), 16);
    }
}

#[test]
fn a_staged_block_carries_committed_ids_into_the_log_and_the_next_checkpoint() {
    let mut fixture = Fixture::with_staged_block();
    fixture.journal.save_committed(ShardId(1), Some(id(4, 1)));
    fixture.writer.settle();
    let committed = |disk: &FaultyDisk| recover(disk.crash(Survives::Nothing)).journal.shard_log(ShardId(1)).committed;
    assert_eq!(committed(&fixture.disk), Some(id(4, 1)));
    fixture.journal.begin_next_file();
    fixture.journal.purge(ShardId(1), id(16, 1), Box::new(|_| {}));
    fixture.writer.settle();
    assert!(fixture.disk.bytes(FIRST_FILE).is_empty(), "the first file is recycled");
    assert_eq!(committed(&fixture.disk), Some(id(4, 1)));
}

#[test]
fn a_block_staged_after_a_torn_one_never_comes_back() {
    let disk = Fixture::with_staged_block().disk.crash(Survives::Everything);
    disk.damage(FIRST_FILE, |bytes| bytes[FIRST_BLOCK + PAGE_BYTES..][..512].fill(0));
    let mut fixture = recover(disk);
    assert_eq!(fixture.last_index(), 0);
    // The same block again ends exactly where the stale one begins.
    fixture.append(1..5, 1);
    assert_eq!([(); 2].map(|()| fixture.writer.step(false)), [WriterNext::Sync, WriterNext::Step]);
    assert!(is_staged(&fixture.disk, 1));
    assert_eq!(recover(fixture.disk.crash(Survives::Everything)).last_index(), 4);
    // Nor does the header of another block of the same size revive it.
    fixture.append(5..9, 2);
    assert_eq!(fixture.writer.step(false), WriterNext::Sync);
    assert_eq!(recover(fixture.disk.crash(Survives::Prefix(PAGE_BYTES))).last_index(), 4);
}

#[test]
fn the_header_of_a_staged_block_proves_that_the_block_before_it_was_synced() {
    let mut fixture = Fixture::with_staged_block();
    assert_eq!([(); 2].map(|()| fixture.writer.step(false)), [WriterNext::Step, WriterNext::Sync]);
    let disk = fixture.disk.crash(Survives::Prefix(PAGE_BYTES));
    disk.flip(FIRST_FILE, FIRST_BLOCK + PAGE_BYTES, 1);
    let before = disk.bytes(FIRST_FILE);
    let error = open(&disk.handle(), options()).err().unwrap();
    assert!(matches!(error, Error::Rot { offset, .. } if offset == FIRST_BLOCK as u64), "{error}");
    assert!(disk.bytes(FIRST_FILE) == before);
}

/// Runs backlogs on shard 1 through several files, and purges each. Shard 2 keeps one entry,
/// which has to be copied forward. `inject` runs first. Returns the fixture and the number of staged blocks.
fn run_backlogs(inject: impl FnOnce(&FaultyDisk)) -> (Fixture, usize) {
    let (mut fixture, mut staged) = (Fixture::open(FaultyDisk::new()), 0);
    fixture.journal.append(ShardId(2), entries(2, 1..2, 1, 100), Box::new(|_| {}));
    fixture.writer.settle();
    inject(&fixture.disk);
    for first in [1, 25, 49] {
        fixture.append(first..first + 24, 1);
        fixture.writer.step(false);
        fixture.journal.save_committed(ShardId(1), Some(id(first, 1)));
        staged += fixture.settle_and_count_staged();
        fixture.journal.purge(ShardId(1), id(first + 21, 1), Box::new(|_| {}));
    }
    (fixture, staged)
}

/// Recovers `disk`, and checks that it has everything that `before` acknowledged. Returns the recovered journal.
fn recover_acknowledged(disk: FaultyDisk, before: &Fixture) -> Fixture {
    let (after, acknowledged) = (recover(disk), before.completions.acknowledged());
    assert_eq!(acknowledged, Vec::from_iter(1..=acknowledged.len() as u64));
    assert!(after.last_index() >= acknowledged.len() as u64);
    assert_eq!(read_all(&after.journal, 2, 1..2).unwrap(), entries(2, 1..2, 1, 100));
    after
}

#[test]
fn a_backlog_survives_power_loss_at_every_step() {
    let mut steps_before = 0;
    let (whole, staged) = run_backlogs(|disk| steps_before = disk.steps());
    let usage = whole.journal.usage();
    assert!(staged >= 4 && usage.copied_bytes > 0 && whole.journal.newest_file() > 3, "{staged} staged, {usage:?}");
    for step in 0..=whole.disk.steps() - steps_before {
        let (fixture, _) = run_backlogs(|disk| disk.power_off_after(step));
        let torn = [64, PAGE_BYTES, BLOCK_BYTES].map(Survives::Prefix);
        for survives in [Survives::Nothing, Survives::Everything, Survives::Sectors(step)].into_iter().chain(torn) {
            println!("step {step}, {survives:?}");
            recover_acknowledged(fixture.disk.crash(survives), &fixture);
        }
    }
}

/// A sync that a power cut fails discards the unsynced data, so only a crash between steps tears two blocks at once.
#[test]
fn a_crash_may_keep_any_sectors_of_the_unsynced_block_and_the_staged_one() {
    let mut fixture = Fixture::open(FaultyDisk::new());
    fixture.journal.append(ShardId(2), entries(2, 1..2, 1, 100), Box::new(|_| {}));
    fixture.writer.settle();
    fixture.append(1..41, 1);
    while matches!(fixture.writer.step(false), WriterNext::Step | WriterNext::Sync) {
        let torn = [64, PAGE_BYTES, BLOCK_BYTES - PAGE_BYTES, BLOCK_BYTES + PAGE_BYTES].map(Survives::Prefix);
        for survives in (0..8).map(Survives::Sectors).chain(torn) {
            println!("after {} disk steps, {survives:?}", fixture.disk.steps());
            recover_acknowledged(fixture.disk.crash(survives), &fixture);
        }
    }
    assert_eq!(fixture.completions.acknowledged().len(), 40);
}

#[test]
fn what_a_restart_finds_after_a_failed_write_or_sync_becomes_durable() {
    for (operation, nth) in (1..25).flat_map(|nth| [(Operation::Write, nth), (Operation::Sync, nth)]) {
        println!("{operation:?} {nth}");
        let (failed, _) = run_backlogs(|disk| disk.fail(operation, nth, ErrorKind::Other));
        let restarted = recover_acknowledged(failed.disk.clone_unsynced(), &failed);
        assert_eq!(recover(restarted.disk.crash(Survives::Nothing)).last_index(), restarted.last_index());
    }
}

#[test]
fn a_file_is_not_recycled_while_its_purge_waits_behind_a_staged_block() {
    let mut fixture = Fixture::open(FaultyDisk::new());
    fixture.journal.append(ShardId(2), entries(2, 1..2, 1, 100), Box::new(|_| {}));
    fixture.writer.settle();
    fixture.journal.begin_next_file();
    fixture.writer.settle();
    // This purge makes the writer look for unused files after the first sync.
    fixture.journal.purge(ShardId(3), id(1, 1), Box::new(|_| {}));
    fixture.append(1..17, 1);
    assert_eq!(fixture.writer.step(false), WriterNext::Sync);
    fixture.journal.purge(ShardId(2), id(1, 1), Box::new(|_| {}));
    while matches!(fixture.writer.step(false), WriterNext::Step | WriterNext::Sync) {
        recover(fixture.disk.crash(Survives::Nothing));
    }
    assert!(fixture.disk.bytes(FIRST_FILE).is_empty(), "the first file is recycled in the end");
}

#[test]
fn a_backlog_does_not_hold_up_copying_forward() {
    let mut fixture = Fixture::open(FaultyDisk::new());
    for shard in 2..5 {
        fixture.journal.append(ShardId(shard), entries(shard, 1..3, 1, PAYLOAD_BYTES), Box::new(|_| {}));
    }
    for _ in 0..4 {
        fixture.writer.settle();
        fixture.journal.begin_next_file();
    }
    fixture.writer.settle();
    fixture.append(1..17, 1);
    fixture.writer.settle();
    assert!(fixture.journal.usage().copied_bytes >= 3 * PAYLOAD_BYTES as u64, "{:?}", fixture.journal.usage());
}
