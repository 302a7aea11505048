//! Tests that moving a shard's records to segment files (sealing) changes nothing that a reader can observe.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::{ConversationId, LogIndex, SeqId, TimeMs};
use sequencer::{Clock, Outcome, ProposalError, Record, Refusal, SequencerOptions, Shard, Stored};
use skein_test_support::wait_for;

use crate::world::{ManualClock, World, id_at, open_error, options, proposed, slot, stored, text, text_with_id};

fn one_shard() -> SequencerOptions {
    SequencerOptions { shards: 1, ..options() }
}

async fn history(shard: &Shard, conversation: ConversationId) -> Vec<Record> {
    shard.history(conversation, SeqId(1), SeqId(u64::MAX), usize::MAX, usize::MAX).await.unwrap()
}

/// The fields of records that clients can see. Storage locations are left out, because they change when records move to
/// a segment file.
fn visible_fields(records: &[Record]) -> Vec<(u64, u64, u64, u128, u64, Vec<u8>)> {
    let one = |r: &Record| {
        let head = r.head;
        (head.seq.0, head.ordinal.0, head.server_msg_id.0, head.client_msg_id.0, head.body_hash.0, r.body.to_vec())
    };
    records.iter().map(one).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conversation_reads_the_same_across_segments_and_memory_and_after_a_restart() {
    let world = World::new(one_shard()).await;
    let groups = [world.group(1, &[10, 11]).await, world.group(2, &[10]).await];
    for round in 0..3 {
        for n in 0..20 {
            world.send(text(groups[n % 2], 10, format!("{round}.{n}"))).await;
        }
        let shard = world.shard_of(groups[0]);
        let before = visible_fields(&history(shard, groups[0]).await);
        if round < 2 {
            assert_eq!(shard.seal().await.unwrap(), round + 1);
            assert_eq!(shard.read(|_, records| records.len()), 0, "memory lets go of what is sealed");
            assert_eq!(visible_fields(&history(shard, groups[0]).await), before);
        }
    }
    let shard = world.shard_of(groups[0]).clone();
    let (first, second) = (history(&shard, groups[0]).await, history(&shard, groups[1]).await);
    assert_eq!((first.len(), second.len()), (31, 31));
    assert!(first.iter().zip(1..).all(|(record, seq)| record.head.seq.0 == seq));
    let page = shard.history(groups[0], SeqId(9), SeqId(24), 12, usize::MAX).await.unwrap();
    assert_eq!(visible_fields(&page), visible_fields(&first[8..20]), "a page across all seams ends where it is full");
    let digest = shard.status_with_digest().unwrap().digest.unwrap();
    let generation = shard.read(|state, _| state.generation());
    drop(shard);

    let world = world.restart().await;
    let shard = world.shard_of(groups[0]);
    assert_eq!(visible_fields(&history(shard, groups[0]).await), visible_fields(&first));
    assert_eq!(visible_fields(&history(shard, groups[1]).await), visible_fields(&second));
    assert_eq!(shard.read(|state, _| state.generation()), generation);
    assert_ne!(digest, 0);
    let next = world.send(text(groups[0], 10, "after")).await;
    assert_eq!(next.seq, SeqId(32));
    world.sequencer.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_journal_purges_sealed_entries_only_after_the_next_seal() {
    let world = World::new(one_shard()).await;
    let group = world.group(1, &[10]).await;
    let mut sealed_at = Vec::new();
    for n in 0..3 {
        world.send(text(group, 10, format!("{n}"))).await;
        world.shard_of(group).seal().await.unwrap();
        sealed_at.push(world.shard_of(group).applied());
    }
    let shard = world.shard_of(group);
    let first = || world.journal.shard_log(shard.id()).first.unwrap();
    wait_for("sealed entries to be purged", async || first() > sealed_at[1]).await;
    assert_eq!(first(), sealed_at[1].next(), "of {sealed_at:?}");
    let mut tail = shard.tail(LogIndex(sealed_at[1].0));
    assert!(
        matches!(tail.next().await, Some(sequencer::TailStep::Batches(_))),
        "the last seal but one can be resumed from"
    );
    world.sequencer.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_of_a_message_whose_id_is_only_in_a_segment_gets_its_original_seq_id() {
    let start = 1_800_000_000_000;
    let clock = Arc::new(ManualClock(AtomicU64::new(start)));
    let world = World::with_clock(one_shard(), clock.clone()).await;
    let group = world.group(1, &[10]).await;
    let id = id_at(TimeMs(start));
    let first = world.send(text_with_id(group, 10, "once", id)).await;
    for _ in 0..4 {
        clock.0.fetch_add(180_000, Ordering::Relaxed);
        world.send(text_with_id(group, 10, "later", id_at(clock.now()))).await;
        world.shard_of(group).seal().await.unwrap();
    }
    let retried = |world: &World| {
        let shard = world.shard_of(group);
        assert!(shard.read(|state, _| state.look_up_old(group, logstore::id::UserId(10), id)).is_none());
        let again = proposed(shard, vec![text_with_id(group, 10, "once", id)], vec![slot(1, 1, 1)]);
        assert_eq!(again, vec![Ok(Outcome::Sent(Stored { duplicate: true, ..first }))]);
        let other = proposed(shard, vec![text_with_id(group, 10, "twice", id)], vec![slot(1, 1, 2)]);
        assert_eq!(other, vec![Ok(Outcome::Refused(Refusal::IdempotencyConflict))]);
        let unseen = text_with_id(group, 10, "unseen", id_at(TimeMs(start + 1)));
        let late = proposed(shard, vec![unseen.clone(), unseen], vec![slot(1, 1, 3), slot(1, 1, 4)]);
        let places: Vec<_> = late.iter().map(|result| stored(result.as_ref().unwrap())).collect();
        assert_eq!((places[0].seq, places[0].duplicate, places[1].duplicate), (places[1].seq, false, true));
    };
    retried(&world);
    let world = world.restart().await;
    retried(&world);
    world.sequencer.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_journal_and_segments_from_different_times_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::in_dir(dir.path(), one_shard()).await;
    let group = world.group(1, &[10]).await;
    for n in 0..3 {
        world.send(text(group, 10, format!("{n}"))).await;
        world.shard_of(group).seal().await.unwrap();
    }
    // Until the purge, the journal alone holds the whole log, and the node opens without its segments.
    let shard = world.shard_of(group).id();
    wait_for("sealed entries to be purged", async || world.journal.shard_log(shard).purged.is_some()).await;
    world.stop().await;
    for gone in ["journal", "segments"] {
        let (here, away) = (dir.path().join(gone), dir.path().join("away"));
        std::fs::rename(&here, &away).unwrap();
        let error = open_error(dir.path(), one_shard()).await;
        assert!(matches!(error, sequencer::Error::Apart { .. } | sequencer::Error::NoSuchShard(_)), "{gone}: {error}");
        // Ignore the error: the failed startup may not have created this directory again.
        let _ = std::fs::remove_dir_all(&here);
        std::fs::rename(&away, &here).unwrap();
    }
    let world = World::in_dir(dir.path(), one_shard()).await;
    assert_eq!(history(world.shard_of(group), group).await.len(), 4);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_with_too_much_unsealed_data_refuses_writes_until_it_is_sealed() {
    let world = World::new(SequencerOptions { unsealed_bytes_max: 20_000, ..one_shard() }).await;
    let group = world.group(1, &[10]).await;
    let shard = world.shard_of(group);
    let mut refused = Vec::new();
    while refused.is_empty() {
        let results = proposed(shard, vec![text(group, 10, vec![b'x'; 1000])], vec![]);
        refused.extend(results.into_iter().filter_map(Result::err));
    }
    assert_eq!(refused, [ProposalError::NoSpace]);
    assert!(history(shard, group).await.len() > 15, "what was accepted is there");
    shard.seal().await.unwrap();
    world.send(text(group, 10, "room again")).await;
    world.sequencer.shutdown().await;
}
