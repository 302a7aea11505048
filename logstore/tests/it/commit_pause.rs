//! Tests of the pause after a small block. The pause is longer than any test, so only closing the journal ends it.

use std::sync::mpsc;
use std::time::Duration;

use logstore::JournalOptions;
use logstore::id::ShardId;
use logstore::io::faulty::{FaultyDisk, Survives};

use crate::support::{append, entries, open, read_all};

fn options() -> JournalOptions {
    JournalOptions { commit_pause: Duration::from_secs(3600), file_bytes: 1 << 20, ..JournalOptions::default() }
}

#[test]
fn appends_during_a_pause_share_one_sync_and_are_not_acknowledged_before_it() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), options()).unwrap();
    append(&journal, 1, entries(1, 1..2, 1, 100)).unwrap();
    let syncs_before = disk.syncs();

    let (sender, results) = mpsc::channel();
    for index in 2..12 {
        let sender = sender.clone();
        let done = Box::new(move |result| sender.send(result).unwrap());
        journal.append(ShardId(1), entries(1, index..index + 1, 1, 100), done);
        assert!(results.recv_timeout(Duration::from_millis(5)).is_err());
    }
    journal.close();

    assert_eq!(results.try_iter().filter(Result::is_ok).count(), 10);
    assert_eq!(disk.syncs() - syncs_before, 2, "one block and its proof");
    let reopened = open(&disk.crash(Survives::Nothing).handle(), options()).unwrap();
    assert_eq!(read_all(&reopened, 1, 1..12).unwrap(), entries(1, 1..12, 1, 100));
}

#[test]
fn the_writer_does_not_pause_after_a_large_block() {
    let disk = FaultyDisk::new();
    let journal = open(&disk.handle(), options()).unwrap();
    let syncs_before = disk.syncs();
    for index in 1..4 {
        append(&journal, 1, entries(1, index..index + 1, 1, 64 << 10)).unwrap();
    }
    assert!(disk.syncs() - syncs_before >= 3);
}
