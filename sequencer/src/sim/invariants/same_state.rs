//! Replicas that have applied the same entries have the same state.

use std::sync::Arc;

use super::do_replicas_agree;
use crate::node::Sequencer;
use crate::shard::Shard;

/// The digest of each of a node's replicas.
pub(crate) fn digests(node: &Arc<Sequencer>) -> Vec<u128> {
    node.local_replicas().iter().map(|shard| digest(shard)).collect()
}

fn digest(shard: &Shard) -> u128 {
    shard.status_with_digest().unwrap().digest.unwrap()
}

pub(crate) fn assert_all_equal(nodes: &[Arc<Sequencer>]) {
    assert!(do_replicas_agree(nodes, digest), "the replicas have different state digests");
}
