//! Compacting a shard's segments changes nothing that a reader can observe.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::{ConversationId, SegmentOrdinal, SeqId};
use sequencer::{Clock, Record, SequencerOptions, Shard};
use skein_state::state::MergedSpan;
use skein_test_support::wait_for;

use crate::world::{ManualClock, World, id_at, options, text_with_id, wait_for_compaction};

/// The start time of the test clocks.
pub const START_MS: u64 = 1_800_000_000_000;
/// A pause that is long enough for all earlier message ids to leave the dedup window.
pub const PAUSE_MS: u64 = 180_000;

struct Scenario {
    world: World,
    clock: Arc<ManualClock>,
    groups: [ConversationId; 2],
}

impl Scenario {
    async fn start() -> Scenario {
        let clock = Arc::new(ManualClock(AtomicU64::new(START_MS)));
        let options = SequencerOptions { shards: 1, merge_inputs: 2, ..options() };
        let world = World::with_clock(options, clock.clone()).await;
        let groups = [world.group(1, &[10, 11]).await, world.group(2, &[10]).await];
        Scenario { world, clock, groups }
    }

    fn shard(&self) -> &Arc<Shard> {
        self.world.shard_of(self.groups[0])
    }

    /// Sends a few messages, then writes them to a segment file.
    async fn send_and_seal(&self) {
        self.clock.0.fetch_add(PAUSE_MS, Ordering::Relaxed);
        for n in 0..6 {
            self.clock.0.fetch_add(1, Ordering::Relaxed);
            let at = self.clock.now();
            self.world.send(text_with_id(self.groups[n % 2], 10, format!("{n} at {}", at.0), id_at(at))).await;
        }
        self.shard().seal().await.unwrap();
    }

    async fn read_all_records(&self) -> Vec<Vec<Record>> {
        let mut all = Vec::new();
        for group in self.groups {
            all.push(self.shard().history(group, SeqId(1), SeqId(u64::MAX), usize::MAX, usize::MAX).await.unwrap());
        }
        all
    }

    /// Returns the number of segments, the number of merged segments, and the last segment applied to the state store.
    fn segment_counts(&self) -> (usize, usize, SegmentOrdinal) {
        self.shard().read(|_, records| {
            let manifest = records.sealed().manifest();
            let merged = manifest.segments().iter().filter(|info| info.span.level.0 > 0).count();
            (manifest.segments().len(), merged, manifest.store_mark())
        })
    }

    /// Waits until every planned segment merge has finished and the state store has applied its result.
    async fn wait_for_merges(&self) {
        wait_for("the merges", async || {
            let done = self.shard().read(|state, records| {
                let (manifest, spans) = (records.sealed().manifest(), state.layout().spans());
                let has =
                    |first, last| manifest.segments().iter().any(|s| (s.span.first, s.span.last) == (first, last));
                // Ignore merges that were requested after the last `Seal` command (the last segment write), because
                // they cannot run yet.
                let known = manifest.checkpoint().map(|checkpoint| checkpoint.seal.index);
                let known: Vec<_> = spans.iter().filter(|span| Some(span.asked_at) <= known).collect();
                let last = known.last().map_or(SegmentOrdinal(0), |span| span.last);
                known.iter().all(|span| has(span.first, span.last)) && manifest.store_mark() == last
            });
            done.then_some(()).ok_or_else(|| self.segment_counts())
        })
        .await;
    }

    async fn restart(self) -> Scenario {
        Scenario { world: self.world.restart().await, ..self }
    }
}

/// The client-visible fields of records. Sealing changes where bodies are stored.
fn visible_fields(history: &[Vec<Record>]) -> Vec<(u64, u64, u64, u128, Vec<u8>)> {
    let one =
        |r: &Record| (r.head.seq.0, r.head.ordinal.0, r.head.server_msg_id.0, r.head.client_msg_id.0, r.body.to_vec());
    history.iter().flatten().map(one).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_unchanged_by_merges_and_restarts() {
    let mut story = Scenario::start().await;
    let mut before = visible_fields(&story.read_all_records().await);
    for round in 0..3 {
        for _ in 0..4 {
            story.send_and_seal().await;
        }
        story.wait_for_merges().await;
        let now = visible_fields(&story.read_all_records().await);
        assert_eq!(now.len(), before.len() + 24);
        assert!(before.iter().all(|record| now.contains(record)));
        let told = |story: &Scenario| story.shard().read(|state, _| (state.stored(), state.layout().clone()));
        let (stored, layout) = told(&story);
        story = story.restart().await;
        assert_eq!(visible_fields(&story.read_all_records().await), now, "round {round}");
        let (stored_now, layout_now) = told(&story);
        // The leader may have asked for another merge in the meantime, which replaces the spans that it covers.
        let asked = layout.spans().iter().map(|span| span.asked_at).max();
        let is_old = |span: &&MergedSpan| Some(span.asked_at) <= asked;
        let (old, new) = layout_now.spans().iter().partition::<Vec<&MergedSpan>, _>(is_old);
        let is_replaced = |first| new.iter().any(|span| (span.first..=span.last).contains(&first));
        let kept = Vec::from_iter(layout.spans().iter().filter(|span| !is_replaced(span.first)));
        assert_eq!((stored_now, old), (stored, kept), "round {round}");
        before = now;
    }
    let (segments, merged, mark) = story.segment_counts();
    assert!(merged >= 1 && mark > SegmentOrdinal(0), "{:?}", story.segment_counts());
    assert!(segments < 12, "{segments} of 12 seals");
    story.world.sequencer.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_can_force_the_merge_of_an_idle_shard() {
    let story = Scenario::start().await;
    for _ in 0..8 {
        story.send_and_seal().await;
    }
    let before = visible_fields(&story.read_all_records().await);
    story.shard().compact();
    wait_for_compaction(story.shard()).await;
    let (segments, merged, _) = story.segment_counts();
    assert!(merged >= 1 && segments <= 8, "{segments} segments, {merged} of them merged");
    assert_eq!(visible_fields(&story.read_all_records().await), before);
    story.world.sequencer.shutdown().await;
}
