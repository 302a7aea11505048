//! Truncates the journal, and flips bits, at every byte of its last blocks. Recovery must discard a torn last block and
//! keep everything before it. It must report corruption without removing anything, and must never panic.

use logstore::id::{LogIndex, ShardId};
use logstore::io::faulty::{FaultyDisk, Operation, Survives};
use logstore::{Error, Journal, JournalOptions};
use skein_test_support::{TIMEOUT, wait_for_blocking};

use crate::support::{append, entries, id, open, purge, read_all, small, vote};

const FIRST_JOURNAL_FILE: &str = "journal/0000000001.journal";
/// The offset of the first appended block. A file holds its header, the checkpoint block, then one block per append.
const FIRST_APPEND_OFFSET: usize = 8192;
const BLOCK_BYTES: usize = 4096;

fn options() -> JournalOptions {
    JournalOptions { reserve_files: 0, held_files_max: 100, proof_after: TIMEOUT, ..small() }
}

fn reopen(disk: &FaultyDisk) -> logstore::Result<Journal> {
    open(&disk.handle(), options())
}

/// Returns a disk whose journal has `appends` blocks, each with three 100-byte entries of shard 1. If `proven` is set,
/// a proof block follows, which records that the last block was synced.
fn disk_with_appends(appends: u64, proven: bool) -> FaultyDisk {
    let disk = FaultyDisk::new();
    let journal = reopen(&disk).unwrap();
    for n in 0..appends {
        append(&journal, 1, entries(1, n * 3 + 1..n * 3 + 4, 1, 100)).unwrap();
    }
    if proven {
        journal.close();
    }
    disk.crash(Survives::Nothing)
}

/// The number of bytes that the CRCs cover in each test block: the header, and three frames of 140 bytes aligned to 8.
const CHECKSUMMED_BYTES: usize = 64 + 3 * 144;

fn block_offset(n: usize) -> usize {
    FIRST_APPEND_OFFSET + n * BLOCK_BYTES
}

/// Asserts that the recovered shard has exactly the entries 1 to `last`, and that it accepts further appends.
fn assert_log_ends_at(disk: &FaultyDisk, last: u64, what: &str) {
    let journal = reopen(disk).unwrap_or_else(|error| panic!("{what}: {error}"));
    let found = journal.shard_log(ShardId(1)).last.map_or(0, |last| last.index.0);
    assert_eq!(found, last, "{what}");
    assert_eq!(read_all(&journal, 1, 1..last + 1).unwrap(), entries(1, 1..last + 1, 1, 100), "{what}");
    append(&journal, 1, entries(1, last + 1..last + 2, 1, 100)).unwrap();
    drop(journal);
    let journal = reopen(disk).unwrap_or_else(|error| panic!("{what}, once more: {error}"));
    assert_eq!(journal.shard_log(ShardId(1)).last, Some(id(last + 1, 1)), "{what}");
}

/// Asserts that opening the journal fails with a corruption error at offset `at` that names the entries `affects`.
fn assert_corruption(disk: &FaultyDisk, at: usize, affects: &str, what: &str) {
    match reopen(disk).err() {
        Some(Error::Rot { path, offset, affected, repair, .. }) => {
            assert_eq!((path.as_str(), offset), (FIRST_JOURNAL_FILE, at as u64), "{what}");
            assert!(affected.contains(affects), "{what}: {affected}");
            assert!(repair.contains("restore"), "{what}: {repair}");
        }
        other => panic!("{what}: expected corruption, got {other:?}"),
    }
}

#[test]
fn a_file_cut_at_any_byte_of_its_last_two_blocks_keeps_the_blocks_before() {
    let whole = disk_with_appends(4, false);
    for cut in block_offset(2)..=block_offset(4) {
        let disk = whole.crash(Survives::Nothing);
        disk.damage(FIRST_JOURNAL_FILE, |bytes| bytes.truncate(cut));
        let whole_blocks = (2..4).filter(|n| cut >= block_offset(*n) + CHECKSUMMED_BYTES).count();
        let kept = 2 + whole_blocks as u64;
        assert_log_ends_at(&disk, kept * 3, &format!("cut at {cut}"));
    }
}

#[test]
fn a_bit_flip_in_a_last_block_with_no_recorded_sync_is_a_torn_write() {
    let whole = disk_with_appends(3, false);
    for byte in 0..BLOCK_BYTES {
        let disk = whole.crash(Survives::Nothing);
        disk.flip(FIRST_JOURNAL_FILE, block_offset(2) + byte, 1 << (byte % 8));
        assert_log_ends_at(&disk, if byte < CHECKSUMMED_BYTES { 6 } else { 9 }, &format!("byte {byte}"));
    }
}

#[test]
fn a_bit_flip_in_any_block_but_the_last_is_corruption() {
    let whole = disk_with_appends(4, false);
    for byte in 0..BLOCK_BYTES {
        let disk = whole.crash(Survives::Nothing);
        disk.flip(FIRST_JOURNAL_FILE, block_offset(1) + byte, 1 << (byte % 8));
        if byte < CHECKSUMMED_BYTES {
            assert_corruption(&disk, block_offset(1), "shard 1 entries 4 to 6", &format!("byte {byte}"));
        } else {
            assert_log_ends_at(&disk, 12, &format!("byte {byte} of the zeros behind the block"));
        }
    }
}

#[test]
fn a_bit_flip_in_the_last_block_is_corruption_once_its_sync_is_recorded() {
    let whole = disk_with_appends(3, true);
    for byte in 0..CHECKSUMMED_BYTES {
        let disk = whole.crash(Survives::Nothing);
        disk.flip(FIRST_JOURNAL_FILE, block_offset(2) + byte, 1 << (byte % 8));
        assert_corruption(&disk, block_offset(2), "shard 1 possibly from entry 7 on", &format!("byte {byte}"));
    }
}

#[test]
fn an_idle_writer_records_that_the_last_block_was_synced() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), JournalOptions { reserve_files: 0, ..small() }).unwrap();
    append(&journal, 1, entries(1, 1..4, 1, 100)).unwrap();
    let after = wait_for_blocking("the proof to survive a power loss", || {
        let after = disk.crash(Survives::Nothing);
        after.bytes(FIRST_JOURNAL_FILE)[block_offset(1)..].starts_with(b"SKBL").then_some(after)
    });
    after.flip(FIRST_JOURNAL_FILE, block_offset(0) + 64 + 40 + 20, 1);
    assert_corruption(&after, block_offset(0), "shard 1", "flip after the proof");
}

#[test]
fn corrupting_the_block_that_records_the_last_sync_loses_no_entries() {
    let whole = disk_with_appends(3, true);
    for byte in 0..64 {
        let disk = whole.crash(Survives::Nothing);
        disk.flip(FIRST_JOURNAL_FILE, block_offset(3) + byte, 1 << (byte % 8));
        assert_log_ends_at(&disk, 9, &format!("byte {byte}"));
    }
}

#[test]
fn zeroed_pages_are_classified_like_any_other_damage() {
    let zero =
        |disk: &FaultyDisk, at: usize| disk.damage(FIRST_JOURNAL_FILE, |bytes| bytes[at..at + BLOCK_BYTES].fill(0));
    let torn = disk_with_appends(3, false);
    zero(&torn, block_offset(2));
    assert_log_ends_at(&torn, 6, "the last page before it is proven");
    let rotten = disk_with_appends(3, true);
    zero(&rotten, block_offset(2));
    assert_corruption(&rotten, block_offset(2), "from entry 7 on", "the last page once it is proven");
    let middle = disk_with_appends(3, false);
    zero(&middle, block_offset(0));
    assert_corruption(&middle, block_offset(0), "shard 1 entries 0 to 3", "the first page");
}

#[test]
fn a_flip_in_a_files_header_or_checkpoint_is_corruption() {
    let whole = disk_with_appends(3, true);
    for byte in 0..56 {
        let disk = whole.crash(Survives::Nothing);
        disk.flip(FIRST_JOURNAL_FILE, byte, 1 << (byte % 8));
        assert_corruption(&disk, 0, "", &format!("header byte {byte}"));
    }
    for byte in 0..64 {
        let disk = whole.crash(Survives::Nothing);
        disk.flip(FIRST_JOURNAL_FILE, 4096 + byte, 1 << (byte % 8));
        assert_corruption(&disk, 4096, "", &format!("checkpoint byte {byte}"));
    }
}

#[test]
fn a_file_of_a_newer_version_is_rejected_and_named_in_the_error() {
    let disk = disk_with_appends(1, true);
    disk.damage(FIRST_JOURNAL_FILE, |bytes| {
        bytes[8] = 2;
        let crc = crc32fast::hash(&bytes[..40]);
        bytes[40..44].copy_from_slice(&crc.to_le_bytes());
    });
    let error = reopen(&disk).err().unwrap();
    assert!(matches!(&error, Error::NewerFormat { path, found: 2, known: 1 } if path == FIRST_JOURNAL_FILE), "{error}");
}

/// Writes enough to fill several files, with small entries of shard 2 between those of shard 1.
fn journal_with_several_files(disk: &FaultyDisk) -> Journal {
    let journal = reopen(disk).unwrap();
    for n in 0..40 {
        append(&journal, 1, entries(1, n * 2 + 1..n * 2 + 3, 1, 2000)).unwrap();
        append(&journal, 2, entries(2, n + 1..n + 2, 1, 10)).unwrap();
    }
    vote(&journal, 1, b"vote").unwrap();
    journal
}

#[test]
fn damage_anywhere_in_an_older_file_is_corruption() {
    let whole = FaultyDisk::new();
    journal_with_several_files(&whole).close();
    assert!(whole.bytes("journal/0000000003.journal").len() > 4, "several files are used");
    for block in 0..14 {
        let disk = whole.crash(Survives::Nothing);
        disk.flip(FIRST_JOURNAL_FILE, 4096 * (1 + block) + 20, 4);
        assert!(
            matches!(reopen(&disk).err(), Some(Error::Rot { ref path, .. }) if path == FIRST_JOURNAL_FILE),
            "block {block}"
        );
    }
}

#[test]
fn a_missing_journal_file_is_named_in_the_error() {
    for (gone, named) in [(1, "0000000000"), (2, "0000000003")] {
        let disk = FaultyDisk::new();
        journal_with_several_files(&disk).close();
        disk.handle().remove(&format!("journal/{gone:010}.journal")).unwrap();
        let error = reopen(&disk).err().unwrap();
        assert!(matches!(&error, Error::Rot { path, .. } if path.contains(named)), "{gone}: {error}");
        assert!(error.to_string().contains("is missing"), "{error}");
    }
}

/// Whether the first file has been recycled, so that its old contents are in a file with another number.
fn first_file_is_recycled(disk: &FaultyDisk) -> bool {
    let names = disk.handle().list("journal").unwrap();
    let holds = |name: &String| disk.bytes(&format!("journal/{name}")).windows(8).any(|bytes| bytes == b"1/1/1/..");
    names.iter().any(|name| !name.contains("0000000001") && holds(name))
}

#[test]
fn the_old_content_of_a_recycled_file_never_comes_back() {
    let disk = FaultyDisk::new();
    let options = || JournalOptions { reserve_files: 1, ..options() };
    let journal = open(&disk.handle(), options()).unwrap();
    vote(&journal, 2, b"saved once").unwrap();
    let mut next = 1;
    while !first_file_is_recycled(&disk) {
        append(&journal, 1, entries(1, next..next + 2, 1, 2000)).unwrap();
        next += 2;
        purge(&journal, 1, id(next - 2, 1)).unwrap();
        assert!(next < 1000, "the first file is never recycled");
    }
    journal.close();
    // Keep appending into the recycled file. After each append, stale blocks from the file's earlier use directly
    // follow the newest block.
    let end = next + 80;
    while next < end {
        let journal = open(&disk.handle(), options()).unwrap();
        assert_eq!(journal.shard_log(ShardId(1)).last, Some(id(next - 1, 1)));
        append(&journal, 1, entries(1, next..next + 2, 1, 2000)).unwrap();
        next += 2;
        drop(journal);
        let crashed = disk.crash(Survives::Nothing);
        let found = open(&crashed.handle(), options()).unwrap();
        assert_eq!(found.shard_log(ShardId(1)).last, Some(id(next - 1, 1)));
        // The Raft vote was written to a file that has since been recycled. It survives because the checkpoint at the
        // start of each new file repeats it.
        assert_eq!(found.shard_log(ShardId(2)).vote.unwrap().0[..], *b"saved once");
    }
}

#[test]
fn a_payload_corrupted_under_a_running_journal_is_not_served() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), JournalOptions { tail_cache_bytes: 0, ..options() }).unwrap();
    append(&journal, 1, entries(1, 1..4, 1, 100)).unwrap();
    disk.flip(FIRST_JOURNAL_FILE, block_offset(0) + 64 + 144 + 60, 1);
    let error = read_all(&journal, 1, 1..4).unwrap_err();
    assert!(matches!(error, Error::Rot { ref affected, .. } if affected == "shard 1 entry 2"), "{error}");
    assert_eq!(read_all(&journal, 1, 3..4).unwrap(), entries(1, 3..4, 1, 100));
}

#[test]
fn an_unrelated_file_is_ignored_and_a_misnumbered_journal_file_is_rejected() {
    let disk = disk_with_appends(1, true);
    disk.handle().create("journal/notes.txt").unwrap();
    assert_log_ends_at(&disk, 3, "a foreign file");
    disk.handle().rename(FIRST_JOURNAL_FILE, "journal/0000000009.journal").unwrap();
    assert!(matches!(reopen(&disk).err(), Some(Error::NotOurs { .. })));
}

#[test]
fn a_replaced_file_is_named_in_the_error_and_left_unchanged() {
    let whole = FaultyDisk::new();
    let journal = journal_with_several_files(&whole);
    journal.close();
    let used = journal.usage().files;
    let names = whole.handle().list("journal").unwrap();
    let noise: Vec<u8> = (0..64 << 10_u32).map(|n: u32| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let replacements = [
        ("nothing", vec![]),
        ("zeros", vec![0; 64 << 10]),
        ("noise", noise.clone()),
        ("a little noise", noise[..99].into()),
    ];
    for (name, (what, bytes)) in names[..used].iter().flat_map(|name| replacements.iter().map(move |with| (name, with)))
    {
        let (disk, path) = (whole.crash(Survives::Nothing), format!("journal/{name}"));
        disk.damage(&path, |file| file.clone_from(bytes));
        match reopen(&disk).err() {
            Some(Error::Rot { path: named, .. } | Error::NotOurs { path: named, .. }) => {
                assert_eq!(named, path, "{what}")
            }
            other => panic!("{path} replaced by {what}: {other:?}"),
        }
        assert!(disk.bytes(&path) == *bytes, "{path} replaced by {what}: changed");
    }
}

#[test]
fn a_file_from_another_node_is_rejected_and_named_in_the_error() {
    let with_reserve = |salt_seed| JournalOptions { reserve_files: 2, salt_seed, ..options() };
    let live = |salt_seed| {
        let disk = FaultyDisk::new();
        let journal = open(&disk.handle(), with_reserve(salt_seed)).unwrap();
        append(&journal, 1, entries(1, 1..4, 1, 100)).unwrap();
        journal.close();
        disk
    };
    let (ours, other) = (live(1), live(2));
    for name in ours.handle().list("journal").unwrap() {
        let (disk, path) = (ours.crash(Survives::Nothing), format!("journal/{name}"));
        let foreign = other.bytes(&path);
        disk.damage(&path, |file| file.clone_from(&foreign));
        match open(&disk.handle(), with_reserve(3)).err() {
            Some(Error::NotOurs { path: named, what }) => {
                assert_eq!((named, what.as_str()), (path.clone(), "the file belongs to another journal"))
            }
            other => panic!("{path}: {other:?}"),
        }
        assert!(disk.bytes(&path) == foreign);
    }
    // All files of a journal carry the same journal id, even if each restart uses a different random seed.
    let disk = ours;
    for salt_seed in 4..7 {
        let journal = open(&disk.handle(), with_reserve(salt_seed)).unwrap();
        let next = journal.last_index(ShardId(1)).0 + 1;
        append(&journal, 1, entries(1, next..next + 60, 1, 2000)).unwrap();
    }
    assert_eq!(open(&disk.handle(), with_reserve(7)).unwrap().last_index(ShardId(1)).0, 183);
}

fn copy_forward_options() -> JournalOptions {
    JournalOptions { held_files_max: 2, reserve_files: 1, tail_cache_bytes: 0, ..options() }
}

/// Builds a journal in which live entries were copied out of old files: shard 9 has 20 entries and is never purged,
/// while shard 1 fills many files.
fn journal_with_copied_entries(disk: &FaultyDisk) -> Journal {
    let journal = open(&disk.handle(), copy_forward_options()).unwrap();
    append(&journal, 9, entries(9, 1..21, 1, 500)).unwrap();
    let mut next = 1;
    for _ in 0..40 {
        append(&journal, 1, entries(1, next..next + 6, 1, 2000)).unwrap();
        next += 6;
        purge(&journal, 1, id(next - 2, 1)).unwrap();
    }
    assert!(journal.usage().copied_bytes > 0 && journal.usage().files <= 4, "{:?}", journal.usage());
    journal
}

#[test]
fn no_bit_flip_silently_changes_or_loses_a_copied_entry() {
    let whole = FaultyDisk::new();
    journal_with_copied_entries(&whole).close();
    let expected = entries(9, 1..21, 1, 500);
    let (mut rot, mut unharmed) = (0, 0);
    for name in whole.handle().list("journal").unwrap() {
        let path = format!("journal/{name}");
        let bytes = whole.bytes(&path);
        for at in (0..bytes.len()).step_by(187).filter(|at| bytes[at & !4095..][..4096].iter().any(|byte| *byte != 0)) {
            let disk = whole.crash(Survives::Nothing);
            disk.flip(&path, at, 1 << (at % 8));
            match open(&disk.handle(), copy_forward_options()) {
                Err(Error::Rot { .. }) => rot += 1,
                Err(error) => panic!("{path} at {at}: {error}"),
                Ok(journal) => {
                    assert_eq!(read_all(&journal, 9, 1..21).unwrap(), expected, "{path} at {at}");
                    assert_eq!(journal.shard_log(ShardId(1)).last, Some(id(240, 1)), "{path} at {at}");
                    unharmed += 1;
                }
            }
        }
    }
    // The harmless flips are in unused space: the old contents of recycled files, and zeros.
    assert!(rot > 100 && unharmed > 100, "{rot} corrupt, {unharmed} unharmed");
}

#[test]
fn a_missing_file_is_an_error_until_its_live_entries_are_copied_to_newer_files() {
    let disk = FaultyDisk::new();
    let journal = journal_with_copied_entries(&disk);
    journal.close();
    let used = journal.usage().files;
    let names = disk.handle().list("journal").unwrap();
    let mut missed = 0;
    for name in &names[..used - 1] {
        let disk = disk.crash(Survives::Nothing);
        disk.handle().remove(&format!("journal/{name}")).unwrap();
        match open(&disk.handle(), copy_forward_options()) {
            Err(error) => {
                assert!(error.to_string().contains("is missing"), "{error}");
                missed += 1;
            }
            Ok(journal) => assert_eq!(read_all(&journal, 9, 1..21).unwrap(), entries(9, 1..21, 1, 500)),
        }
    }
    assert!(missed > 0, "the copies are in one of {names:?}");
}

/// Fills `rounds` journal files with entries of shard 1, and purges those entries.
fn fill_and_purge(journal: &Journal, rounds: u64) -> std::io::Result<()> {
    let mut next = journal.last_index(ShardId(1)).0 + 1;
    for _ in 0..rounds {
        append(journal, 1, entries(1, next..next + 6, 1, 2000))?;
        next += 6;
        purge(journal, 1, id(next - 2, 1))?;
    }
    Ok(())
}

/// Builds a journal in which entry 2 of shard 9 is corrupt. Shard 1 then fills enough files that the journal tries to
/// copy that entry forward and detects the corruption.
fn journal_with_corrupt_entry(disk: &FaultyDisk) -> std::io::Result<Journal> {
    let journal = open(&disk.handle(), copy_forward_options()).map_err(std::io::Error::other)?;
    append(&journal, 9, entries(9, 1..4, 1, 500))?;
    disk.flip(FIRST_JOURNAL_FILE, block_offset(0) + 64 + 544 + 100, 1);
    fill_and_purge(&journal, 40)?;
    Ok(journal)
}

const QUARANTINED_FILE: &str = "journal/0000000001.rotten";

#[test]
fn a_file_with_a_corrupt_entry_is_preserved_and_does_not_block_recycling() {
    let disk = FaultyDisk::new();
    let journal = journal_with_corrupt_entry(&disk).unwrap();
    assert!(journal.usage().files <= 4, "{:?}", journal.usage());
    assert_eq!((journal.has_lost(ShardId(9)), journal.has_lost(ShardId(1))), (true, false));
    let lost = journal.lost(ShardId(9));
    assert!(lost.len() == 1 && lost[0].to_string().contains(QUARANTINED_FILE), "{lost:?}");
    for error in [read_all(&journal, 9, 1..4).unwrap_err(), journal.lost(ShardId(9)).remove(0)] {
        assert!(matches!(error, Error::Rot { ref affected, .. } if affected == "shard 9 entry 2"), "{error}");
    }
    assert_eq!(read_all(&journal, 9, 1..2).unwrap(), entries(9, 1..2, 1, 500));
    assert_eq!(read_all(&journal, 9, 3..4).unwrap(), entries(9, 3..4, 1, 500));
    assert!(disk.handle().list("journal").unwrap().len() <= 6, "{:?}", disk.handle().list("journal"));
    journal.close();

    // Startup fails with an error that names the file and the lost entries, and changes nothing. Read-only recovery
    // mode can read all other entries.
    let before = disk.bytes(QUARANTINED_FILE);
    for _ in 0..2 {
        let error = reopen(&disk).err().unwrap();
        let Error::Rot { path, offset, affected, .. } = &error else { panic!("{error}") };
        assert_eq!(
            (path.as_str(), *offset, affected.as_str()),
            (QUARANTINED_FILE, block_offset(0) as u64, "shard 9 entries 2 to 2")
        );
    }
    assert!(disk.bytes(QUARANTINED_FILE) == before);
    let (around, damage) = Journal::open_around_damage(disk.handle(), copy_forward_options()).unwrap();
    assert!(damage.found.len() == 1 && damage.found[0].to_string().contains(QUARANTINED_FILE), "{:?}", damage.found);
    assert_eq!(damage.ends.into_iter().collect::<Vec<_>>(), [(ShardId(9), LogIndex(1))]);
    assert_eq!(read_all(&around, 9, 1..2).unwrap(), entries(9, 1..2, 1, 500));
    assert_eq!(around.last_index(ShardId(1)), LogIndex(240));
}

#[test]
fn a_quarantined_file_is_removed_once_its_lost_entries_are_purged() {
    let disk = FaultyDisk::new();
    let journal = journal_with_corrupt_entry(&disk).unwrap();
    assert!(!disk.bytes(QUARANTINED_FILE).is_empty() && journal.oldest_trace() == 1, "its bytes are still there");
    purge(&journal, 9, id(2, 1)).unwrap();
    assert!(!journal.has_lost(ShardId(9)) && journal.lost(ShardId(9)).is_empty());
    fill_and_purge(&journal, 3).unwrap();
    let names = disk.handle().list("journal").unwrap();
    assert!(names.iter().all(|name| !name.ends_with(".rotten")), "{names:?}");
    journal.close();
    let journal = reopen(&disk).unwrap();
    assert_eq!(read_all(&journal, 9, 3..4).unwrap(), entries(9, 3..4, 1, 500));

    // If the purge reached the disk but the file's removal did not, the next startup removes the file.
    let disk = FaultyDisk::new();
    let journal = journal_with_corrupt_entry(&disk).unwrap();
    let aside = disk.bytes(QUARANTINED_FILE);
    purge(&journal, 9, id(2, 1)).unwrap();
    fill_and_purge(&journal, 3).unwrap();
    journal.close();
    let file = disk.handle().create(QUARANTINED_FILE).unwrap();
    file.write_at(&aside, 0).unwrap();
    reopen(&disk).unwrap();
    assert!(disk.handle().open(QUARANTINED_FILE).is_err());
}

#[test]
fn a_corrupt_file_that_cannot_be_renamed_is_retried_and_a_power_cut_loses_nothing_else() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), copy_forward_options()).unwrap();
    append(&journal, 9, entries(9, 1..4, 1, 500)).unwrap();
    disk.flip(FIRST_JOURNAL_FILE, block_offset(0) + 64 + 544 + 100, 1);
    disk.fail_under("journal/0000000001", Operation::Rename, std::io::ErrorKind::Other);
    fill_and_purge(&journal, 12).unwrap();
    assert!(disk.handle().open(QUARANTINED_FILE).is_err() && disk.handle().open(FIRST_JOURNAL_FILE).is_ok());
    disk.heal();
    fill_and_purge(&journal, 12).unwrap();
    assert!(disk.handle().open(QUARANTINED_FILE).is_ok() && journal.usage().files <= 4);
    journal.close();

    let whole = FaultyDisk::new();
    journal_with_corrupt_entry(&whole).unwrap();
    let mut named = [0, 0];
    for step in (0..whole.steps()).rev().step_by(3) {
        let disk = FaultyDisk::new();
        disk.power_off_after(step);
        let _ = journal_with_corrupt_entry(&disk).map(|journal| journal.close());
        let disk = disk.crash(Survives::Nothing);
        match reopen(&disk) {
            Err(Error::Rot { path, affected, .. }) => {
                assert!(affected.contains("shard 9 "), "{step}: {affected}");
                named[usize::from(path == QUARANTINED_FILE)] += 1;
            }
            // The power was cut before the entry was written.
            Ok(journal) => assert!(journal.last_index(ShardId(9)).0 < 3, "{step}"),
            Err(error) => panic!("{step}: {error}"),
        }
    }
    assert!(named[0] > 10 && named[1] > 10, "{named:?}");
}
