//! Copies the cluster metadata from the first shard to the meta shard, of which every node has a replica.
//!
//! It runs at the first shard's leader, and only in a cluster with a replica count. Two copiers at once would do no
//! harm, because every copy is a compare-and-swap.

use std::sync::Arc;

use logstore::id::Bucket;

use super::{Membership, RETRY_DELAY};
use crate::shard::Shard;
use crate::state::{ClusterMetadata, VersionedMetadata};
use crate::{Command, Outcome, runtime};

/// Maximum items that one command changes. They fit in one ordinary log entry.
const ITEMS_PER_COMMAND_MAX: usize = 32;

impl Membership {
    /// Keeps the meta shard's copy of the cluster metadata up to date while this node leads the first shard. Runs
    /// forever.
    pub(super) async fn copy_metadata(&self, meta: &Shard) {
        let mut last_copied = ClusterMetadata::default();
        loop {
            let first = self.until(|| self.placed_map().and_then(|_| self.first_shard())).await;
            let original = first.read(|state, _| state.versioned_metadata());
            let copy = meta.read(|state, _| state.versioned_metadata());
            let command =
                next_copy_command(&original, &copy, &last_copied).filter(|_| first.leads() && !first.is_retired());
            drop(first);
            let Some(command) = command else {
                runtime::sleep(RETRY_DELAY).await;
                continue;
            };
            if meta.execute(command).await == Ok(Outcome::Done) {
                last_copied = original.items;
            } else {
                runtime::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// The running replica of the shard that owns bucket 0. A child continues its parent's log indexes.
    fn first_shard(&self) -> Option<Arc<Shard>> {
        self.replicas.get(self.replicas.router()?.handle_of_bucket(Bucket(0)).id())
    }

    /// The newest cluster metadata that this node has seen: in its replica `first` of the first shard, in the meta
    /// shard's copy, or in a response from another node.
    pub(crate) fn newest_metadata(&self, first: Option<&Shard>) -> VersionedMetadata {
        for shard in self.meta_shard().map(|meta| &**meta).into_iter().chain(first) {
            self.record_metadata(shard.read(|state, _| state.versioned_metadata()));
        }
        self.metadata.lock().clone()
    }

    /// Remembers a version of the cluster metadata, unless this node has seen a newer one.
    pub(crate) fn record_metadata(&self, seen: VersionedMetadata) {
        let mut newest = self.metadata.lock();
        if seen.index >= newest.index {
            *newest = seen;
        }
    }
}

/// The command that brings the copy closer to the original, if one is needed. Deletions come first, so that the copy
/// never has too many items. `last_copied` is the original as it was when this node last wrote the copy.
///
/// A change that was undone before it was copied still raises the copy's index. A node that has seen that change would
/// otherwise keep it, as the newer version.
fn next_copy_command(
    original: &VersionedMetadata,
    copy: &VersionedMetadata,
    last_copied: &ClusterMetadata,
) -> Option<Command> {
    let (upto, after, original, copy) = (original.index, copy.index, &original.items, &copy.items);
    let removed = copy.iter().filter(|(name, _)| original.get(name).is_none()).map(|(name, _)| name.to_owned());
    let removed: Vec<String> = removed.take(ITEMS_PER_COMMAND_MAX).collect();
    let changed = original.iter().filter(|(name, value)| copy.get(name) != Some(*value));
    let changed = changed.take(ITEMS_PER_COMMAND_MAX - removed.len());
    let changed: Vec<_> = changed.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let is_up_to_date = removed.is_empty() && changed.is_empty() && original.is_untouched_since(last_copied);
    (upto >= after && !is_up_to_date).then_some(Command::CopyMetadata { after, upto, removed, changed })
}

#[cfg(test)]
mod tests {
    use logstore::id::LogIndex;

    use super::*;

    #[test]
    fn a_change_that_is_undone_before_it_is_copied_raises_the_index_of_the_copy() {
        let items = ClusterMetadata::of(vec![("name".to_owned(), "value".to_owned())]).unwrap();
        let copy = VersionedMetadata { items: items.clone(), index: LogIndex(5) };
        let mut original = VersionedMetadata { items: items.clone(), index: LogIndex(12) };
        assert!(next_copy_command(&original, &copy, &items).is_none());

        original.items.set("key".to_owned(), Some("secret".to_owned())).unwrap();
        original.items.set("key".to_owned(), None).unwrap();
        let command = next_copy_command(&original, &copy, &items);
        assert!(matches!(command, Some(Command::CopyMetadata { after: LogIndex(5), upto: LogIndex(12), .. })));
        assert!(next_copy_command(&original, &copy, &original.items).is_none());
    }
}
