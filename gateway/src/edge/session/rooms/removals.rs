//! Finds the records of a room that were removed without a record that says so: by an erasure, or by a moderator.

use std::collections::BTreeSet;

use crate::wire::proto;

/// How many of a room's newest records are checked. The SDKs keep no more messages of a room.
pub(super) const CHECKED_RECORDS: u32 = 200;

/// The removed records that the last check found.
#[derive(Default)]
pub(super) struct KnownRemovals(BTreeSet<u64>);

impl KnownRemovals {
    /// Takes a room's newest records. Returns the seq_ids of the removed ones that its viewers have not been told of.
    pub fn update(&mut self, newest: &[proto::Record]) -> Vec<u64> {
        let recalled = BTreeSet::from_iter(newest.iter().filter_map(|record| Some(record.recalled.as_ref()?.seq_id)));
        let is_unannounced = |record: &&proto::Record| record.removed && !recalled.contains(&record.seq_id);
        let removed = newest.iter().filter(is_unannounced).map(|record| record.seq_id).collect();
        let known = std::mem::replace(&mut self.0, removed);
        self.0.difference(&known).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_is_reported_once_and_a_recall_never() {
        let record = |seq_id, removed| proto::Record { seq_id, removed, ..Default::default() };
        let recalled = Some(proto::Recalled { seq_id: 2, ..Default::default() });
        let mut newest =
            [record(1, true), record(2, true), record(3, false), proto::Record { recalled, ..record(4, false) }];
        let mut known = KnownRemovals::default();
        assert_eq!(known.update(&newest), [1]);
        newest[2].removed = true;
        assert_eq!([known.update(&newest), known.update(&newest)], [vec![3], vec![]]);
    }
}
