//! Shards under a memory budget: caches shrink first, then entries are sealed into segments early, and requests are
//! refused only as a last resort and only temporarily.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use logstore::id::{ConversationId, SeqId};
use sequencer::state::StateMemory;
use sequencer::{
    Batch, Clock, Command, MemoryBudget, MemoryUsage, Pressure, ProposalError, SequencerOptions, SystemClock,
};
use skein_test_support::wait_for;

use crate::world::{ManualClock, World, id_at, options, proposed, stored, text, text_with_id};

fn memory_usage(world: &World) -> MemoryUsage {
    world.sequencer.memory_usage().unwrap()
}

fn seal_count(world: &World) -> u64 {
    world.sequencer.shards().iter().map(|shard| shard.read(|state, _| state.generation() - 1)).sum()
}

fn send_all(world: &World, group: ConversationId, count: usize, body_bytes: usize) {
    let sends = (0..count).map(|_| text(group, 1, vec![b'x'; body_bytes])).collect();
    assert!(proposed(world.shard_of(group), sends, vec![]).iter().all(Result::is_ok));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_caches_of_all_shards_share_the_budget_and_evicted_messages_stay_readable() {
    let (world, budget) = (World::new(options()).await, 16 << 20);
    world.sequencer.limit_memory(MemoryBudget::new(budget));
    let mut groups = Vec::new();
    for number in 1..=8 {
        let group = world.group(number, &[1, 2]).await;
        send_all(&world, group, 200, 16_000);
        groups.push(group);
    }
    let total = || memory_usage(&world).parts().iter().map(|(_, bytes)| bytes).sum::<u64>();
    let has_measured_all = || memory_usage(&world).dedup >= 1_600 * StateMemory::DEDUP_ID_BYTES;
    wait_for("memory use to fall within the budget", async || has_measured_all() && total() <= budget).await;
    assert!(world.journal.memory().cache_bytes <= budget / 4);
    assert_eq!(seal_count(&world), 0, "eviction was enough");
    for group in groups {
        let records = world.shard_of(group).history(group, SeqId(2), SeqId(u64::MAX), 1_000, 1 << 24).await.unwrap();
        assert_eq!(records.len(), 200);
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsealed_records_beyond_their_share_are_sealed_early() {
    let world = World::new(options()).await;
    world.sequencer.limit_memory(MemoryBudget::new(1 << 20));
    let group = world.group(1, &[1, 2]).await;
    send_all(&world, group, 5_000, 10);
    wait_for("the messages to be sealed", async || world.shard_of(group).status().unsealed_records < 4_000).await;
    assert_eq!(seal_count(&world), 1, "other shards are left alone");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_dedup_window_is_kept_and_refuses_messages_until_it_expires() {
    let clock = Arc::new(ManualClock(AtomicU64::new(SystemClock.now().0)));
    let world = World::with_clock(SequencerOptions { shards: 1, ..options() }, clock.clone()).await;
    let group = world.group(1, &[1, 2]).await;
    let (shard, first) = (world.shard_of(group), text(group, 1, "first"));
    let original = world.send(first.clone()).await;
    send_all(&world, group, 4_000, 10);
    world.sequencer.limit_memory(MemoryBudget::new(3_850 * StateMemory::SEALED_ID_BYTES));

    wait_for("the shard to be sealed", async || seal_count(&world) == 1 && shard.status().unsealed_records == 0).await;
    wait_for("sends to be refused", async || {
        memory_usage(&world).pressure == Pressure::Refusing && memory_usage(&world).unsealed < 1_000
    })
    .await;
    let fresh = || Command::Send(text_with_id(group, 1, "later", id_at(clock.now())));
    assert_eq!(shard.execute(fresh()).await, Err(ProposalError::QueueFull));
    let retry = Batch { time: clock.now(), commands: vec![Command::Send(first.clone())] }.encode();
    assert_eq!(shard.read(|state, _| state.id_lookups(&retry).len()), 1);
    assert!(shard.probe().await.is_ok(), "the node stays ready");

    // Message ids expire only when the log's timestamp advances. No client writes here, so the background task that
    // enforces the memory budget must advance it.
    clock.0.fetch_add(130_000, Ordering::Relaxed);
    wait_for("the window to be freed", async || {
        memory_usage(&world).dedup == 0 && memory_usage(&world).pressure < Pressure::Refusing
    })
    .await;
    assert_eq!(stored(&shard.execute(fresh()).await.unwrap()).seq, SeqId(4_003));
    let retried = world.send(first).await;
    assert!(retried.duplicate && retried.seq == original.seq, "{retried:?}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bursts_memory_is_released_even_without_memory_pressure() {
    let world = World::new(options()).await;
    let group = world.group(1, &[1, 2]).await;
    send_all(&world, group, 2_000, 500);
    let mut budget = MemoryBudget::new(1 << 30);
    budget.turnover = Duration::from_millis(500);
    world.sequencer.limit_memory(budget);
    wait_for("only the dedup window to be left", async || {
        let MemoryUsage { dedup, unsealed, tails, journal_cache, .. } = memory_usage(&world);
        dedup > 0 && unsealed + tails + journal_cache < 10_000
    })
    .await;
    assert_eq!(memory_usage(&world).pressure, Pressure::None);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_few_records_of_a_burst_are_sealed_and_leave_the_cache() {
    let world = World::new(options()).await;
    let group = world.group(1, &[1, 2]).await;
    send_all(&world, group, 3_000, 10);
    let mut budget = MemoryBudget::new(1 << 30);
    budget.turnover = Duration::from_millis(500);
    world.sequencer.limit_memory(budget);
    wait_for("the burst to be sealed", async || {
        memory_usage(&world).dedup > 0 && memory_usage(&world).unsealed < 10_000
    })
    .await;
    let seals_before = seal_count(&world);
    send_all(&world, group, 100, 500);
    wait_for("the remainder to be sealed", async || {
        seal_count(&world) > seals_before && memory_usage(&world).journal_cache < 10_000
    })
    .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_cache_that_nobody_uses_is_emptied_and_fills_again() {
    let world = World::new(options()).await;
    let group = world.group(1, &[1, 2]).await;
    send_all(&world, group, 100, 200);
    world.shard_of(group).seal().await.unwrap();
    let mut budget = MemoryBudget::new(1 << 30);
    budget.turnover = Duration::from_millis(250);
    world.sequencer.limit_memory(budget);
    for _ in 0..2 {
        wait_for("reads to fill the cache", async || {
            let page = world.shard_of(group).history(group, SeqId(2), SeqId(u64::MAX), 1_000, 1 << 20).await.unwrap();
            assert_eq!(page.len(), 100);
            memory_usage(&world).block_cache > 0
        })
        .await;
        wait_for("the cache to be emptied", async || memory_usage(&world).block_cache == 0).await;
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_of_history_does_not_keep_its_entries_or_blocks_in_memory() {
    let world = World::new(options()).await;
    let group = world.group(1, &[1, 2]).await;
    send_all(&world, group, 100, 200);
    for place in ["the journal", "a segment"] {
        let mut page = world.shard_of(group).history(group, SeqId(2), SeqId(2), 1, 1 << 20).await.unwrap();
        assert_eq!(page.remove(0).body.try_into_mut().ok().map(|body| body.capacity()), Some(200), "from {place}");
        world.shard_of(group).seal().await.unwrap();
    }
    world.stop().await;
}
