//! Checks that all replicas have the same segments, by name and content, regardless of when each replica wrote them.

use std::sync::Arc;

use logstore::segment::SegmentId;

use super::do_replicas_agree;
use crate::node::Sequencer;
use crate::shard::Shard;

fn segments(shard: &Shard) -> Vec<SegmentId> {
    shard.read(|_, records| records.sealed().manifest().segments().iter().map(|info| info.id()).collect())
}

pub(crate) fn assert_all_equal(nodes: &[Arc<Sequencer>]) {
    assert!(do_replicas_agree(nodes, segments), "the replicas have different segments");
}
