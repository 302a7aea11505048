//! All replicas agree on one order: an entry has the same content and the same results wherever and however often it is
//! applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{NodeId, ShardId};

use crate::tail::TailBatch;

/// Checks that all replicas apply the same entries, by keeping every applied entry of each shard.
#[derive(Default)]
pub(crate) struct LogAgreementChecker {
    entries: BTreeMap<ShardId, Vec<Arc<TailBatch>>>,
    /// The index of each shard's first entry.
    first: BTreeMap<ShardId, u64>,
}

impl LogAgreementChecker {
    /// Whether this is the first time that any node has applied this entry. That is true once per entry, in log order.
    pub(crate) fn is_first_apply_of_entry(&mut self, node: NodeId, entry: &Arc<TailBatch>, founders: u16) -> bool {
        let (shard, index) = (entry.applied.shard, entry.applied.index);
        // A child begins after its parent's `Retire`, which is in no tail.
        let mut ends = self.entries.values().filter_map(|log| log.last());
        let begin =
            || if ends.any(|end| end.applied.index.0 + 2 == index.0) && shard.0 >= founders { index.0 } else { 1 };
        let first = *self.first.entry(shard).or_insert_with(begin);
        assert!(shard.0 < founders || first > 1, "shard {shard} does not continue its parent's log at entry {index}");
        let known = self.entries.entry(shard).or_default();
        let place = (index.0 - first) as usize;
        if let Some(before) = known.get(place) {
            let is_same = before.payload == entry.payload && before.applied == entry.applied;
            assert!(
                is_same,
                "entry {index} of shard {shard} differs on node {node}: got {entry:?}, expected {before:?}"
            );
            return false;
        }
        assert_eq!(
            known.len(),
            place,
            "node {node} applied entry {index} of shard {shard} before any node applied the previous entry"
        );
        known.push(entry.clone());
        true
    }
}
