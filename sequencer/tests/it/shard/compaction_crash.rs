//! Simulates power loss at each step of a compaction: writing the segment, renaming it, updating the manifest, updating
//! the state store and deleting old files. Readers load rows and records from files the whole time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::{ConversationId, SegmentOrdinal, SeqId};
use logstore::io::faulty::{FaultyDisk, Survives};
use sequencer::{Clock, Outcome, Record, Send, SequencerOptions, Stored};
use skein_test_support::wait_for;

use crate::shard::compaction::{PAUSE_MS, START_MS};
use crate::world::{ManualClock, World, id_at, options, proposed, text_with_id};

const GENERATIONS: u64 = 5;
/// Distance between the tested crash points. Testing every step would take minutes, so each run uses a different
/// offset.
const CRASH_POINT_STRIDE: u64 = 3;

/// A disk with messages in segments, and the positions of those messages.
struct PreparedDisk {
    disk: FaultyDisk,
    clock: Arc<ManualClock>,
    groups: [ConversationId; 2],
    sent: Vec<(Send, Stored)>,
    history: Vec<Vec<Record>>,
}

/// Options for one shard that merges `merge_inputs` segments at a time.
fn options_with_merge_inputs(merge_inputs: usize) -> SequencerOptions {
    SequencerOptions { shards: 1, merge_inputs, ..options() }
}

async fn history(world: &World, groups: [ConversationId; 2]) -> Result<Vec<Vec<Record>>, sequencer::Error> {
    let mut all = Vec::new();
    for group in groups {
        let shard = world.shard_of(group);
        all.push(shard.history(group, SeqId(1), SeqId(u64::MAX), usize::MAX, usize::MAX).await?);
    }
    Ok(all)
}

/// The client-visible fields of records. Sealing changes where bodies are stored.
fn visible_fields(history: &[Vec<Record>]) -> Vec<(u64, u64, u64, Vec<u8>)> {
    let one = |r: &Record| (r.head.seq.0, r.head.server_msg_id.0, r.head.time.0, r.body.to_vec());
    history.iter().flatten().map(one).collect()
}

/// Builds several unmerged segments.
async fn prepare_unmerged_segments() -> PreparedDisk {
    let (disk, clock) = (FaultyDisk::new(), Arc::new(ManualClock(AtomicU64::new(START_MS))));
    let world = World::on_with_clock(&disk, options_with_merge_inputs(64), clock.clone()).await;
    let groups = [world.group(1, &[10, 11]).await, world.group(2, &[10]).await];
    let mut sent = Vec::new();
    for generation in 0..GENERATIONS {
        clock.0.fetch_add(PAUSE_MS, Ordering::Relaxed);
        for n in 0..6 {
            clock.0.fetch_add(1, Ordering::Relaxed);
            let send = text_with_id(groups[n % 2], 10, format!("{generation}.{n}"), id_at(clock.now()));
            let place = world.send(send.clone()).await;
            sent.push((send, place));
        }
        world.shard_of(groups[0]).seal().await.unwrap();
    }
    let history = history(&world, groups).await.unwrap();
    world.stop().await;
    PreparedDisk { disk, clock, groups, sent, history }
}

/// Whether all segments except the newest are merged and applied to the state store.
fn is_settled(world: &World, group: ConversationId) -> bool {
    world.shard_of(group).read(|_, records| {
        let manifest = records.sealed().manifest();
        manifest.segments().iter().any(|info| info.span.level.0 > 0) && manifest.store_mark() > SegmentOrdinal(0)
    })
}

/// Merges segments while reading, until the merge is done or power is cut after `steps` disk operations. Returns
/// whether power was cut.
async fn cut_power_after(base: &PreparedDisk, steps: u64, survives: Survives) -> bool {
    let disk = base.disk.crash(Survives::Everything);
    let world = World::on_with_clock(&disk, options_with_merge_inputs(2), base.clock.clone()).await;
    disk.power_off_after(steps);
    world.shard_of(base.groups[0]).compact();
    let is_on = || disk.handle().list("segments").is_ok();
    wait_for(format!("the merge or the power loss at step {steps}"), async || {
        if !is_on() || is_settled(&world, base.groups[0]) {
            return true;
        }
        if let Ok(read) = history(&world, base.groups).await {
            assert_eq!(visible_fields(&read), visible_fields(&base.history), "step {steps}, while it merges");
        }
        false
    })
    .await;
    let went_off = !is_on();
    let crashed = disk.crash(survives);
    world.sequencer.shutdown().await;
    world.journal.close();

    let world = World::on_with_clock(&crashed, options_with_merge_inputs(2), base.clock.clone()).await;
    assert_eq!(
        visible_fields(&history(&world, base.groups).await.unwrap()),
        visible_fields(&base.history),
        "step {steps}"
    );
    for (send, place) in &base.sent {
        let retried = proposed(world.shard_of(send.conversation), vec![send.clone()], vec![]);
        assert_eq!(retried, [Ok(Outcome::Sent(Stored { duplicate: true, ..*place }))], "step {steps}");
    }
    world.shard_of(base.groups[0]).compact();
    wait_for(format!("the merge after step {steps}"), async || is_settled(&world, base.groups[0])).await;
    assert_eq!(
        visible_fields(&history(&world, base.groups).await.unwrap()),
        visible_fields(&base.history),
        "step {steps}, merged"
    );
    world.stop().await;
    went_off
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_at_any_step_of_a_merge_loses_nothing_and_is_invisible_to_readers() {
    let base = prepare_unmerged_segments().await;
    let survivors = [Survives::Nothing, Survives::Everything, Survives::Prefix(3_000), Survives::Sectors(11)];
    let mut round = 0;
    while cut_power_after(
        &base,
        round * CRASH_POINT_STRIDE + round % CRASH_POINT_STRIDE,
        survivors[round as usize % survivors.len()],
    )
    .await
    {
        round += 1;
    }
    assert!(round > 5, "a merge takes {} steps: the power never went within it", round * CRASH_POINT_STRIDE);
}
