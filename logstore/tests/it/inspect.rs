//! Inspecting a journal reports what recovery would, and changes nothing.

use logstore::id::{LogIndex, ShardId};
use logstore::io::faulty::{FaultyDisk, Operation, Survives};
use logstore::{Error, JournalFileRole, JournalInspection, JournalOptions, JournalReplay};
use skein_test_support::TIMEOUT;

use crate::support::{append, entries, id, open, purge, small, vote};

const FIRST_JOURNAL_FILE: &str = "journal/0000000001.journal";
const BLOCK_BYTES: usize = 4096;
/// The offset of the first appended block. A file holds its header, the checkpoint block, then one block per append.
const FIRST_APPEND_OFFSET: usize = 2 * BLOCK_BYTES;

fn options() -> JournalOptions {
    JournalOptions { reserve_files: 0, held_files_max: 100, proof_after: TIMEOUT, ..small() }
}

/// Returns a disk whose journal has `appends` blocks, each with three entries of shard 1. No proof block (a record of
/// the last sync) follows the last block.
fn disk_with_appends(appends: u64) -> FaultyDisk {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), options()).unwrap();
    for n in 0..appends {
        append(&journal, 1, entries(1, n * 3 + 1..n * 3 + 4, 1, 100)).unwrap();
    }
    disk.crash(Survives::Nothing)
}

/// Inspects the journal, and checks that the disk is unchanged.
fn inspect_unchanged(disk: &FaultyDisk) -> logstore::Result<JournalReplay> {
    let steps = disk.steps();
    let journal = JournalInspection::open(&*disk.handle()).unwrap();
    let replay = journal.replay(&mut |_| {});
    assert_eq!(disk.steps(), steps, "the inspection changed the disk");
    match journal.into_damaged().pop() {
        None => replay,
        Some(damaged) => Err(damaged),
    }
}

/// The file and offset of a corruption error.
fn corruption_location(error: Error) -> (String, u64) {
    match error {
        Error::Rot { path, offset, .. } => (path, offset),
        other => panic!("expected corruption, got {other}"),
    }
}

#[test]
fn inspection_and_recovery_agree_on_torn_and_corrupt_for_every_flipped_byte() {
    let whole = disk_with_appends(3);
    let blocks = FIRST_APPEND_OFFSET + BLOCK_BYTES..FIRST_APPEND_OFFSET + 3 * BLOCK_BYTES;
    for at in (0..44).chain(BLOCK_BYTES..BLOCK_BYTES + 64).chain(blocks.filter(|at| at % BLOCK_BYTES < 600)) {
        let disk = whole.crash(Survives::Nothing);
        disk.flip(FIRST_JOURNAL_FILE, at, 1 << (at % 8));
        let seen = inspect_unchanged(&disk);
        match (seen, open(&disk.handle(), options())) {
            (Ok(seen), Ok(journal)) => {
                let last = journal.shard_log(ShardId(1)).last;
                assert_eq!(seen.shards[&ShardId(1)].last, last, "byte {at}");
                assert!(seen.torn.is_none() || last == Some(id(6, 1)), "byte {at}: {:?}", seen.torn);
            }
            (Err(seen), Err(started)) => assert_eq!(seen.to_string(), started.to_string(), "byte {at}"),
            (seen, started) => panic!("byte {at}: {seen:?}, but a start: {:?}", started.err()),
        }
    }
}

#[test]
fn an_interrupted_block_write_is_reported_as_torn_not_corrupt() {
    let disk = disk_with_appends(3);
    disk.flip(FIRST_JOURNAL_FILE, FIRST_APPEND_OFFSET + 2 * BLOCK_BYTES + 100, 1);
    let torn = inspect_unchanged(&disk).unwrap().torn.unwrap();
    assert_eq!((torn.path.as_str(), torn.offset), (FIRST_JOURNAL_FILE, (FIRST_APPEND_OFFSET + 2 * BLOCK_BYTES) as u64));
    let disk = disk_with_appends(3);
    assert_eq!(inspect_unchanged(&disk).unwrap().torn, None);
    disk.flip(FIRST_JOURNAL_FILE, FIRST_APPEND_OFFSET + BLOCK_BYTES + 100, 1);
    assert_eq!(
        corruption_location(inspect_unchanged(&disk).unwrap_err()),
        (FIRST_JOURNAL_FILE.to_owned(), (FIRST_APPEND_OFFSET + BLOCK_BYTES) as u64)
    );
}

#[test]
fn files_blocks_and_frames_are_shown_as_they_were_written() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), JournalOptions { reserve_files: 1, ..options() }).unwrap();
    vote(&journal, 2, b"for nine").unwrap();
    // Write more than fits in one 64 KiB journal file.
    for n in 0..30 {
        append(&journal, 1, entries(1, n + 1..n + 2, 1, 3000)).unwrap();
    }
    purge(&journal, 1, id(2, 1)).unwrap();
    journal.close();
    disk.handle().create("journal/0000000099.preparing").unwrap();
    disk.handle().create("journal/notes.txt").unwrap();

    let journal = JournalInspection::open(&*disk.handle()).unwrap();
    let roles: Vec<_> = journal.files().iter().map(|file| (file.number, file.role)).collect();
    let ready = roles.iter().filter(|(_, role)| *role == JournalFileRole::Ready).count();
    assert!(roles.len() > 4 && ready >= 1 && roles[0] == (Some(1), JournalFileRole::Used), "{roles:?}");
    assert_eq!(roles.iter().filter(|(number, _)| number.is_none()).count(), 2);

    let (mut indexes, mut votes, mut kinds) = (Vec::new(), 0, Vec::new());
    for file in journal.files().iter().filter(|file| file.role == JournalFileRole::Used) {
        let mut next = BLOCK_BYTES as u64;
        let end = journal.walk(file.number.unwrap(), &mut |block| {
            assert_eq!((Some(block.file()), block.offset()), (file.number, next));
            next += u64::from(block.bytes()).next_multiple_of(BLOCK_BYTES as u64);
            kinds.push(block.kind());
            assert_eq!(block.frames().count(), block.frame_count() as usize);
            for frame in block.frames().filter(|_| block.kind() == "commit") {
                votes += usize::from(frame.kind == "vote" && frame.payload == b"for nine" && frame.id.is_none());
                indexes.extend(frame.entry.and(frame.id).map(|id| id.index));
            }
        });
        assert!(end.unwrap().unwrap() >= 2 * BLOCK_BYTES as u64);
    }
    assert_eq!(indexes, (1..=30).map(LogIndex).collect::<Vec<_>>());
    assert_eq!((votes, kinds[0]), (1, "checkpoint"));
    assert_eq!(journal.walk(77, &mut |_| panic!("there is no such file")).unwrap(), None);
    let (mut seen, replay) = (0, journal.replay(&mut |_| {}).unwrap());
    journal.replay(&mut |block| seen += block.frame_count()).unwrap();
    assert!(seen >= 32);
    assert_eq!((replay.shards[&ShardId(1)].purged, replay.torn), (Some(id(2, 1)), None));
}

#[test]
fn opening_a_file_reads_only_its_beginning() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), JournalOptions { file_bytes: 1 << 20, ..options() }).unwrap();
    for n in 1..=40 {
        append(&journal, 1, entries(1, n..n + 1, 1, 10_000)).unwrap();
    }
    let disk = disk.crash(Survives::Nothing);
    disk.shorten_reads(BLOCK_BYTES);
    disk.fail(Operation::Read, 64, std::io::ErrorKind::Other);
    let inspection = JournalInspection::open(&*disk.handle()).unwrap();
    assert!(inspection.damaged().is_empty(), "a quarter of the file was read");
    disk.heal();
    assert_eq!(inspection.replay(&mut |_| {}).unwrap().shards[&ShardId(1)].last, Some(id(40, 1)));
}
