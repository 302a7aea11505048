//! Deleting a shard's replica from the journal, and beginning a new replica of the same shard.

use std::io;

use logstore::Journal;
use logstore::id::{LogIndex, ShardId};
use logstore::io::faulty::{FaultyDisk, Survives};

use crate::support::{append, entries, id, open, purge, read_all, small, truncate_after, vote, wait};

const DELETED: ShardId = ShardId(1);

fn delete(journal: &Journal, generation: u32) -> io::Result<()> {
    wait(|done| journal.delete_shard(DELETED, generation, done))
}

/// Gives the shard a vote, a purged prefix, a commit marker, and entries in several files.
fn write_old_replica(journal: &Journal) {
    vote(journal, 1, b"old").unwrap();
    (0..15).for_each(|batch| append(journal, 1, entries(1, batch * 10 + 1..batch * 10 + 11, 3, 1000)).unwrap());
    journal.save_committed(DELETED, Some(id(140, 3)));
    purge(journal, 1, id(5, 3)).unwrap();
}

/// Fills several files with the entries of shard 2 and purges them, so that all earlier files can be recycled.
fn turn_over_files(journal: &Journal) {
    for batch in 0..30 {
        append(journal, 2, entries(2, batch * 10 + 1..batch * 10 + 11, 1, 1000)).unwrap();
        purge(journal, 2, id(batch * 10 + 10, 1)).unwrap();
    }
}

fn assert_is_deleted(journal: &Journal, generation: u32) {
    let log = journal.shard_log(DELETED);
    assert_eq!((log.vote, log.committed, log.purged, log.first, log.last), (None, None, None, None, None));
    assert_eq!((journal.tombstone(DELETED), journal.deleted_shards()), (Some(generation), vec![DELETED]));
    assert!(!journal.shards().contains(&DELETED));
    assert_eq!(journal.live_bytes(DELETED), 0);
}

#[test]
fn a_tombstone_outlives_restarts_and_the_file_that_it_was_written_to() {
    let disk = FaultyDisk::new().handle();
    let journal = open(&disk, small()).unwrap();
    write_old_replica(&journal);
    delete(&journal, 7).unwrap();
    assert_is_deleted(&journal, 7);
    journal.close();

    let journal = open(&disk, small()).unwrap();
    assert_is_deleted(&journal, 7);
    turn_over_files(&journal);
    assert!(journal.usage().files <= 2, "the deleted entries keep no file in use");
    journal.close();
    assert_is_deleted(&open(&disk, small()).unwrap(), 7);
}

#[test]
fn only_a_vote_begins_a_new_log_after_a_tombstone() {
    let disk = FaultyDisk::new().handle();
    let journal = open(&disk, small()).unwrap();
    write_old_replica(&journal);
    delete(&journal, 0).unwrap();
    let refused = append(&journal, 1, entries(1, 151..152, 3, 10)).unwrap_err();
    assert!(refused.to_string().contains("the replica was deleted"), "{refused}");
    assert!(purge(&journal, 1, id(100, 3)).is_err() && truncate_after(&journal, 1, None).is_err());
    journal.save_committed(DELETED, Some(id(150, 3)));
    assert_is_deleted(&journal, 0);

    vote(&journal, 1, b"new").unwrap();
    append(&journal, 1, entries(1, 1..4, 4, 10)).unwrap();
    journal.close();
    let journal = open(&disk, small()).unwrap();
    let log = journal.shard_log(DELETED);
    assert_eq!((journal.tombstone(DELETED), journal.shards()), (None, vec![DELETED]));
    assert_eq!((log.committed, log.purged, log.first, log.last), (None, None, Some(LogIndex(1)), Some(id(3, 4))));
    assert_eq!(read_all(&journal, 1, 1..4).unwrap(), entries(1, 1..4, 4, 10));
}

#[test]
fn a_crash_during_a_deletion_leaves_the_whole_replica_or_its_tombstone() {
    for steps in 0..8 {
        let disk = FaultyDisk::new();
        let journal = open(&disk.handle(), small()).unwrap();
        write_old_replica(&journal);
        disk.power_off_after(steps);
        let is_acknowledged = delete(&journal, 7).is_ok();
        journal.close();

        let journal = open(&disk.crash(Survives::Sectors(steps)).handle(), small()).unwrap();
        if is_acknowledged || journal.tombstone(DELETED).is_some() {
            assert_is_deleted(&journal, 7);
        } else {
            assert_eq!(read_all(&journal, 1, 6..151).unwrap(), entries(1, 6..151, 3, 1000));
        }
    }
}
