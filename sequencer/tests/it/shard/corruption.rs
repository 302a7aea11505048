//! Corruption found while a node runs is reported and never served, and everything else keeps working.

use std::io::ErrorKind;

use logstore::JournalOptions;
use logstore::id::{ConversationId, SeqId};
use logstore::io::faulty::{FaultyDisk, Operation};
use sequencer::{Command, Error, ProposalError, Record, SequencerOptions, Stored};

use crate::world::{World, options, text};

/// Starts a node with one shard and no read caches.
async fn uncached_node(disk: &FaultyDisk) -> World {
    let options = SequencerOptions { shards: 1, block_cache_bytes: 0, ..options() };
    World::on_with(disk, options, JournalOptions { file_bytes: 1 << 20, tail_cache_bytes: 1, ..Default::default() })
        .await
}

async fn read_history(world: &World, group: ConversationId, from: u64, to: u64) -> sequencer::Result<Vec<Record>> {
    world.shard_of(group).history(group, SeqId(from), SeqId(to), usize::MAX, usize::MAX).await
}

/// The error from reading a corrupt conversation.
async fn read_error(world: &World, group: ConversationId, from: u64, to: u64) -> String {
    let error = read_history(world, group, from, to).await.expect_err("corrupt data is never served");
    assert!(matches!(&error, Error::Unreadable { conversation, .. } if *conversation == group), "{error}");
    assert!(error.to_string().contains("shard 0"), "{error}");
    error.to_string()
}

fn segment_path(disk: &FaultyDisk) -> String {
    let names = disk.handle().list("segments/00000").unwrap();
    format!("segments/00000/{}", names.iter().find(|name| name.ends_with(".segment")).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_corrupt_byte_of_a_block_is_reported_with_file_and_offset_and_other_reads_succeed() {
    let disk = FaultyDisk::new();
    let world = uncached_node(&disk).await;
    let (rotten, sound) = (world.group(1, &[10]).await, world.group(2, &[10]).await);
    // Write enough to give each conversation its own block. A new conversation starts a new block if the current block
    // is at least half full.
    for group in [rotten, sound] {
        for n in 0..40u32 {
            world.send(text(group, 10, std::iter::repeat_n(n.to_le_bytes(), 250).flatten().collect::<Vec<_>>())).await;
        }
    }
    world.shard_of(rotten).seal().await.unwrap();
    let last = world.send(text(rotten, 10, "above the damage")).await.seq.0;
    let path = segment_path(&disk);
    let expected = read_history(&world, rotten, 1, last).await.unwrap();
    let others = read_history(&world, sound, 1, last).await.unwrap();

    let sealed = disk.bytes(&path);
    let block_bytes = 20 + u32::from_le_bytes(sealed[64 + 4..64 + 8].try_into().unwrap()) as usize;
    // The offset of the conversation's block, which is the file's first or second.
    let first = {
        disk.flip(&path, 64 + 30, 1);
        let is_first = read_history(&world, rotten, 1, 2).await.is_err();
        disk.flip(&path, 64 + 30, 1);
        if is_first { 64 } else { 64 + block_bytes }
    };
    for at in (first..first + block_bytes.min(400)).step_by(7) {
        disk.flip(&path, at, 0x10);
        let said = read_error(&world, rotten, 1, 2).await;
        assert!(said.contains(&format!("{path} at offset {first}")), "byte {at}: {said}");
        disk.flip(&path, at, 0x10);
    }

    disk.flip(&path, first + 30, 1);
    assert_eq!(read_history(&world, sound, 1, last).await.unwrap(), others, "another conversation of the segment");
    assert_eq!(read_history(&world, rotten, last, last).await.unwrap(), expected[last as usize - 1..], "what is newer");
    world.send(text(rotten, 10, "sends go on")).await;
    disk.flip(&path, first + 30, 1);
    assert_eq!(
        read_history(&world, rotten, 1, last).await.unwrap(),
        expected,
        "nothing was remembered of what was wrong"
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_media_error_fails_only_that_read() {
    let disk = FaultyDisk::new();
    let world = uncached_node(&disk).await;
    let group = world.group(1, &[10]).await;
    world.send(text(group, 10, "sealed")).await;
    world.shard_of(group).seal().await.unwrap();
    world.send(text(group, 10, "in the journal")).await;
    world.send(text(group, 10, "too")).await;
    for (under, range) in [("segments/", 1..=2), ("journal/", 3..=3)] {
        disk.fail_under(under, Operation::Read, ErrorKind::Other);
        let said = read_error(&world, group, *range.start(), *range.end()).await;
        assert!(said.contains("read ") && said.contains(under), "{said}");
        disk.heal();
        world.send(text(group, 10, "sends go on")).await;
        let records = read_history(&world, group, *range.start(), *range.end()).await.unwrap();
        assert_eq!(records.len(), range.count());
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_journal_record_is_reported_with_its_entry_and_its_neighbours_are_readable() {
    let disk = FaultyDisk::new();
    let world = uncached_node(&disk).await;
    let group = world.group(1, &[10]).await;
    for body in ["one", "two that will rot", "three"] {
        world.send(text(group, 10, body)).await;
    }
    let path = "journal/0000000001.journal";
    let bytes = disk.bytes(path);
    let at = bytes.windows(17).position(|window| window == b"two that will rot").unwrap();
    disk.flip(path, at + 5, 0x80);
    let said = read_error(&world, group, 1, 9).await;
    assert!(said.contains(path) && said.contains("at offset") && said.contains("shard 0 entry"), "{said}");
    assert_eq!(read_history(&world, group, 1, 2).await.unwrap().len(), 2);
    assert_eq!(read_history(&world, group, 4, 4).await.unwrap()[0].body, "three");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_of_a_sealed_message_makes_no_entry_so_a_corrupt_block_fails_only_that_retry() {
    let disk = FaultyDisk::new();
    let world = uncached_node(&disk).await;
    let group = world.group(1, &[10]).await;
    let (shard, message) = (world.shard_of(group), text(group, 10, "once"));
    let first = world.send(message.clone()).await;
    shard.seal().await.unwrap();
    let applied = shard.applied();
    assert_eq!(world.send(message.clone()).await, Stored { duplicate: true, ..first });
    assert_eq!(shard.applied(), applied);

    disk.flip(&segment_path(&disk), 64 + 30, 1);
    assert_eq!(shard.execute(Command::Send(message)).await, Err(ProposalError::Damaged));
    assert_eq!(world.send(text(group, 10, "sends go on")).await.seq, first.seq.next());
    world.stop().await;
}
