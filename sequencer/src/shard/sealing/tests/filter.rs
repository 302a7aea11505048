//! Tests that a split gives every replica the same children, however far each had got with its merges.

use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::ShardId;
use logstore::io::faulty::FaultyDisk;
use logstore::segment::{BlockCache, SegmentId, SegmentInfo, shard_dir};

use super::replica::{Log, Replica};
use crate::row::ShardTable;
use crate::shard::sealing::compaction::merge;
use crate::shard::sealing::{RestoredShard, restore, state_store};
use crate::state::ShardState;
use crate::store::cache::{Audit, audit};
use crate::store::filter::{Census, Child};

/// The two halves of all buckets.
fn children() -> [Child; 2] {
    let table = ShardTable::even(1).after_split(ShardId(0)).unwrap();
    [1, 2].map(|shard| Child::new(ShardId(shard), &table).unwrap())
}

fn segments_of(replica: &Replica) -> Arc<SegmentSet> {
    replica.core.read().1.sealed().clone()
}

/// Creates a child, and runs the merges that its parent had left undone.
fn open_and_merge(child: &Child, parent: &Replica) -> (ShardState, Vec<SegmentId>) {
    let disk = FaultyDisk::new().handle();
    let manifest = child.copy_all(&segments_of(parent), &disk).unwrap();
    let set = SegmentSet::of(&disk, manifest.clone(), &Arc::new(BlockCache::new(1 << 20))).unwrap();
    set.verify().unwrap();
    let RestoredShard { state, mut sealed, rows, .. } =
        restore::load_shard(&disk, manifest.shard(), set, 1 << 20).unwrap();
    while let Some(span) = merge::next_runnable_merge(state.layout(), sealed.manifest()) {
        let plan = merge::build_merge_plan(&sealed, &span).unwrap();
        let merged = merge::write_merged_segment(&disk, &sealed, (&plan, &span), &mut |_| {}, &|| true).unwrap();
        sealed = Arc::new(sealed.publish(sealed.manifest().merged_by(merged, span.asked_at).unwrap()).unwrap());
    }
    sealed.verify().unwrap();
    state_store::update_store_from_segments(&disk, &rows, &manifest, &sealed, &mut |_| {}, &|| true, &drop).unwrap();
    assert!(matches!(audit(&disk, sealed.manifest(), Some(&sealed), 1 << 20).unwrap(), Audit::Sound { .. }));
    (state, sealed.manifest().segments().iter().map(SegmentInfo::id).collect())
}

/// Applies `log`, and runs no merge after the first `merging` entries. Keeps a census of each child meanwhile.
fn parent_after(log: &Log, merging: usize) -> Replica {
    let parent = Replica::open(&FaultyDisk::new());
    let mut censuses = children().each_ref().map(Census::new);
    for entry in 0..log.entries.len() {
        parent.feed(log, 1);
        parent.seal();
        if entry < merging {
            parent.merge().unwrap();
        }
        for (census, child) in censuses.iter_mut().zip(&children()).filter(|_| entry % 11 == 0) {
            let count = |census: &mut Census| census.advance(&segments_of(&parent), &|| true).unwrap();
            assert_eq!(count(census), count(&mut Census::new(child)), "at entry {entry}");
        }
    }
    parent
}

/// Splits replicas that have run none, some and all of the merges in `log`.
pub(super) fn assert_replicas_get_equal_children(log: &Log) {
    let statistics = |state: &ShardState| [state.conversation_count(), state.stored(), state.trimmed().ever];
    let results = [0, 1, 2, 3].map(|thirds| {
        let parent = parent_after(log, log.entries.len() * thirds / 3);
        let halves = children().map(|child| open_and_merge(&child, &parent));
        let [low, high] = halves.each_ref().map(|(state, _)| statistics(state));
        assert!(low[1] > 0 && high[1] > 0, "both children have messages");
        assert_eq!([0, 1, 2].map(|n| low[n] + high[n]), statistics(&parent.core.read().0));
        halves.map(|(state, segments)| (state.digest_over_sealed().unwrap(), segments))
    });
    results.iter().for_each(|result| assert_eq!(*result, results[0]));
}

#[test]
fn a_cancelled_copy_leaves_no_file() {
    let (mut log, disk) = (Log::new(), FaultyDisk::new().handle());
    log.push_entries_for_one_segment(1);
    let parent = segments_of(&parent_after(&log, 0));
    let copied = children()[0].filter(&parent.segments()[0], None, &disk, &mut |_| {}, &|| false);
    assert!(matches!(copied, Err(crate::Error::Log(logstore::Error::Cancelled))), "{copied:?}");
    assert_eq!(disk.list(&shard_dir(ShardId(1))).unwrap(), [""; 0]);
}
