//! The core nodes that a gateway can fail over to: those that the cluster reported last, and the configured seeds.
//!
//! Invariant: the seeds are never forgotten, because the published addresses may be unreachable from this gateway.

use rand::seq::SliceRandom;

use crate::backend::link::CoreAddress;

/// The core nodes (those that store shards) that a standalone gateway knows about.
#[derive(Clone)]
pub(super) struct KnownCores {
    seeds: Vec<CoreAddress>,
    published: Vec<CoreAddress>,
}

impl KnownCores {
    pub(super) fn new(seeds: Vec<CoreAddress>) -> KnownCores {
        KnownCores { seeds, published: Vec::new() }
    }

    /// Replaces the list of the cluster's core nodes. An empty list means that the core reported none, and is ignored.
    pub(super) fn learn(&mut self, published: Vec<CoreAddress>) {
        if !published.is_empty() {
            self.published = published;
        }
    }

    /// Returns all core node addresses in the order in which to try them: first the cluster's current nodes, then the
    /// other configured seed addresses, and last `left`, the node from which this gateway has just disconnected. Each
    /// group is shuffled, so that gateways spread across the nodes.
    pub(super) fn candidates(&self, left: Option<&CoreAddress>) -> Vec<CoreAddress> {
        let is_same = |one: &CoreAddress, other: &CoreAddress| one.to_string() == other.to_string();
        let mut all = self.published.clone();
        let seeds = self.seeds.iter().cloned();
        all.extend(seeds.filter(|seed| !self.published.iter().any(|core| is_same(core, seed))));
        all.shuffle(&mut rand::rng());
        all.sort_by_key(|core| (left.is_some_and(|left| is_same(core, left)), core.node().is_none()));
        all
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::NodeId;

    use super::*;

    #[test]
    fn current_nodes_are_tried_before_seeds_and_the_core_just_left_is_tried_last() {
        let seeds = ["127.0.0.1:1", "127.0.0.1:2"].map(|seed| CoreAddress::Seed(seed.parse().unwrap()));
        let published = |node: u64| CoreAddress::Published(NodeId(node), format!("127.0.0.1:{node}"));
        let mut known = KnownCores::new(seeds.to_vec());
        known.learn(vec![published(2), published(4)]);
        known.learn(Vec::new());
        let order = known.candidates(Some(&seeds[1]));
        assert_eq!(order, [published(4), seeds[0].clone(), published(2)]);
    }
}
