//! Cluster metadata: named strings with which processes describe themselves, and cluster-wide settings.
//!
//! Invariant: the items are few and short, so they fit in one small row that is always in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::Refusal;

/// The cluster metadata, as a map from names to values.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct ClusterMetadata {
    /// The metadata values by name. `None` if no metadata was ever set on this shard, in which case no row is written
    /// to segments.
    by_name: Option<Arc<BTreeMap<String, String>>>,
}

/// Shows only the names, because some values are secret.
impl fmt::Debug for ClusterMetadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(|(name, _)| name)).finish()
    }
}

impl ClusterMetadata {
    /// Maximum number of items in the cluster metadata. This is enough for the nodes, gateways and settings of a large
    /// cluster.
    pub const MAX: usize = 1024;
    /// Maximum combined size in bytes of one metadata item's name and value. With this limit, the cluster's metadata
    /// totals at most 1 MiB. It is usually a few KiB.
    pub const BYTES_MAX: usize = 1024;

    /// Builds the metadata from a list. `None` if it is unsorted or exceeds a limit.
    pub fn of(list: Vec<(String, String)>) -> Option<ClusterMetadata> {
        let ascends = list.windows(2).all(|pair| pair[0].0 < pair[1].0);
        let fits =
            list.len() <= ClusterMetadata::MAX && list.iter().all(|(name, value)| is_within_size_limit(name, value));
        (ascends && fits).then(|| ClusterMetadata { by_name: Some(Arc::new(list.into_iter().collect())) })
    }

    /// The value stored under a name.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.by_name.as_ref()?.get(name).map(String::as_str)
    }

    /// All names and values, in ascending name order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.by_name.iter().flat_map(|facts| facts.iter()).map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Whether any cluster metadata was ever set on this shard.
    pub(crate) fn was_ever_set(&self) -> bool {
        self.by_name.is_some()
    }

    /// Whether `earlier` is a clone of this value, and no item has been set since, not even to a value that it had before.
    #[doc(hidden)]
    pub fn is_untouched_since(&self, earlier: &ClusterMetadata) -> bool {
        self.by_name.as_ref().map(Arc::as_ptr) == earlier.by_name.as_ref().map(Arc::as_ptr)
    }

    /// Sets the cluster metadata item `name` to `value`, or deletes the item if `value` is `None`.
    #[doc(hidden)]
    pub fn set(&mut self, name: String, value: Option<String>) -> Result<(), Refusal> {
        let is_new = self.get(&name).is_none();
        let is_refused = match &value {
            Some(value) => !is_within_size_limit(&name, value) || is_new && self.iter().count() >= ClusterMetadata::MAX,
            None => false,
        };
        if is_refused {
            return Err(Refusal::LimitReached);
        }
        let facts = Arc::make_mut(self.by_name.get_or_insert_default());
        match value {
            Some(value) => drop(facts.insert(name, value)),
            None => drop(facts.remove(&name)),
        }
        Ok(())
    }
}

fn is_within_size_limit(name: &str, value: &str) -> bool {
    !name.is_empty() && name.len() + value.len() <= ClusterMetadata::BYTES_MAX
}
