//! The node list of a cluster being bootstrapped. The first node maintains it and assigns ids until all are taken.
//!
//! Invariants: a node id belongs to one data directory, which is identified by a random key. No other directory gets
//! that id, and a repeated join request gets the same id. With TLS, the certificate determines which id a node can
//! have.

use logstore::id::{HistoryId, NodeId};

use super::ClusterNode;
use crate::Level;
use crate::cluster::FoundingPlacement;
use crate::cluster::join::JoinRequest;
use crate::sort::cold_sort_by_key;

/// A cluster's initial node list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Register {
    /// The cluster's history id, which identifies one timeline of its data. A restore starts a new timeline.
    pub cluster: HistoryId,
    /// The initial number of shards.
    pub shards: u16,
    /// The number of nodes that the new cluster starts with.
    pub wanted: u16,
    /// The nodes that have been assigned an id.
    pub nodes: Vec<ClusterNode>,
    /// The cluster's initial format level: the highest that all initial nodes support.
    pub level: Level,
}

impl Register {
    /// Whether all initial nodes have joined.
    pub fn is_complete(&self) -> bool {
        self.nodes.len() >= usize::from(self.wanted)
    }

    /// The id of the node whose data directory is identified by this random key.
    pub fn node(&self, key: u128) -> Option<NodeId> {
        self.nodes.iter().find(|one| one.key == key).map(|one| one.node)
    }

    /// Lowers the new cluster's format level to `known`, which is the highest level that a joining node supports.
    /// Returns whether the level changed. The level cannot be lowered once all nodes have joined.
    pub(crate) fn cap_format_level(&mut self, known: Level) -> Result<bool, String> {
        if known >= self.level {
            return Ok(false);
        }
        if self.is_complete() {
            return Err(format!("the cluster is at format level {}: install a newer skein on this node", self.level));
        }
        self.level = known;
        Ok(true)
    }

    /// Assigns a node id to the joining node, or returns the reason for refusing it. `Ok(true)` means that the node
    /// list changed.
    pub(crate) fn assign_id(&mut self, who: &JoinRequest, may_be: impl Fn(NodeId) -> bool) -> Result<bool, String> {
        let known = self.nodes.iter().position(|one| one.key == who.key);
        if known.is_some_and(|at| self.nodes[at].address == who.address) {
            return Ok(false);
        }
        if self.is_complete() {
            let what = "the cluster already has all of its initial nodes";
            return Err(format!("{what} ({}): to add a node, first run `skein cluster upgrade`", self.wanted));
        }
        if let Some(there) = self.nodes.iter().find(|one| one.address == who.address) {
            return Err(format!(
                "node {} is already registered at {}, with a different data directory",
                there.node, there.address
            ));
        }
        match known {
            // A known node may change its address here. That is safe, because nodes start using the node list only
            // after all of them have joined.
            Some(at) => self.nodes[at].address = who.address.clone(),
            None => {
                let node = self.find_unassigned_id(may_be)?;
                self.nodes.push(ClusterNode { node, address: who.address.clone(), key: who.key });
                cold_sort_by_key(&mut self.nodes, |one| one.node);
            }
        }
        Ok(true)
    }

    /// Gives the joining node the id of the founder at its address, whose data directory was lost. Use this only while no
    /// founder has started.
    pub(crate) fn replace_directory(&mut self, who: &JoinRequest, may_be: impl Fn(NodeId) -> bool) {
        let may_replace = self.is_complete() && self.node(who.key).is_none();
        let lost = self.nodes.iter_mut().skip(1).find(|one| one.address == who.address && may_be(one.node));
        if let Some(lost) = lost.filter(|_| may_replace) {
            lost.key = who.key;
        }
    }

    /// Returns `placement` with the `zone` of the listed node that has `key`, or the reason for refusing that node.
    pub(crate) fn place_founder(
        &self,
        placement: &FoundingPlacement,
        key: u128,
        zone: &str,
    ) -> Result<FoundingPlacement, String> {
        let with_zone = |one: &ClusterNode| {
            let recorded =
                placement.zones.iter().find(|(node, _)| *node == one.node).map_or("", |(_, zone)| zone.as_str());
            (one.node, if one.key == key { zone } else { recorded }.to_owned())
        };
        let missing = usize::from(self.wanted).saturating_sub(self.nodes.len());
        let placed =
            FoundingPlacement::awaiting(placement.replicas, self.nodes.iter().map(with_zone).collect(), missing);
        placed.map_err(|why| format!("this node's zone is {zone:?}: {why}"))
    }

    /// Finds an unassigned node id that satisfies the predicate `may_be`.
    fn find_unassigned_id(&self, may_be: impl Fn(NodeId) -> bool) -> Result<NodeId, String> {
        let possible: Vec<_> = (1..=u64::from(self.wanted)).map(NodeId).filter(|node| may_be(*node)).collect();
        let free = possible.iter().find(|node| self.nodes.iter().all(|one| one.node != **node));
        match (free, possible.first()) {
            (Some(node), _) => Ok(*node),
            (None, Some(taken)) => Err(format!("node {taken} has already joined, with a different data directory")),
            (None, None) => {
                Err(format!("the joining node's certificate was not issued to any of nodes 1 to {}", self.wanted))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_node_list() -> Register {
        let first = ClusterNode { node: NodeId(1), address: "a:1".to_string(), key: 1 };
        Register { cluster: HistoryId(7), shards: 4, wanted: 3, nodes: vec![first], level: Level::NEWEST }
    }

    fn join_request(key: u128, address: &str) -> JoinRequest {
        JoinRequest { key, address: address.to_string(), common: String::new() }
    }

    #[test]
    fn node_ids_are_assigned_in_order_and_are_stable_per_directory() {
        let mut register = sample_node_list();
        assert_eq!(register.assign_id(&join_request(9, "b:1"), |_| true), Ok(true));
        assert_eq!(register.assign_id(&join_request(9, "b:1"), |_| true), Ok(false));
        assert_eq!(register.assign_id(&join_request(9, "b:2"), |_| true), Ok(true), "it may move while others wait");
        assert_eq!((register.node(9), register.nodes.len()), (Some(NodeId(2)), 2));
        assert_eq!(register.assign_id(&join_request(8, "c:1"), |_| true), Ok(true));
        assert!(register.is_complete());
        assert_eq!(register.assign_id(&join_request(9, "b:2"), |_| true), Ok(false));
    }

    #[test]
    fn a_cluster_starts_at_the_highest_level_that_all_initial_nodes_support() {
        let mut register = sample_node_list();
        assert_eq!(register.cap_format_level(Level::NEWEST), Ok(false));
        assert!(Register { wanted: 1, ..register.clone() }.cap_format_level(Level::FIRST).is_err());
        assert_eq!(register.cap_format_level(Level::FIRST), Ok(true));
        assert_eq!((register.cap_format_level(Level::NEWEST), register.level), (Ok(false), Level::FIRST));
    }

    #[test]
    fn a_founder_is_refused_as_soon_as_the_zones_cannot_suffice() {
        let mut register = Register { wanted: 4, ..sample_node_list() };
        let first = FoundingPlacement::awaiting(3, vec![(NodeId(1), "a".into())], 3).unwrap();
        register.assign_id(&join_request(9, "b:1"), |_| true).unwrap();
        let second = register.place_founder(&first, 9, "a").unwrap();
        register.assign_id(&join_request(8, "c:1"), |_| true).unwrap();
        let refused = register.place_founder(&second, 8, "a").unwrap_err();
        assert!(refused.contains("at least 3 zones (cluster.zone), but the cluster would have 2"), "{refused}");
        let zones = register.place_founder(&second, 8, "b").unwrap().zones;
        assert_eq!(
            zones.iter().map(|(node, zone)| (node.0, zone.as_str())).collect::<Vec<_>>(),
            [(1, "a"), (2, "a"), (3, "b")]
        );
    }

    #[test]
    fn a_certificate_determines_the_node_id() {
        let mut register = sample_node_list();
        assert_eq!(register.assign_id(&join_request(9, "b:1"), |node| node == NodeId(3)), Ok(true));
        assert_eq!(register.node(9), Some(NodeId(3)));
        let twin = register.assign_id(&join_request(8, "c:1"), |node| node == NodeId(3)).unwrap_err();
        assert!(twin.contains("node 3 has already joined"), "{twin}");
        let stranger = register.assign_id(&join_request(8, "c:1"), |_| false).unwrap_err();
        assert!(stranger.contains("not issued to any of nodes 1 to 3"), "{stranger}");
    }

    #[test]
    fn addresses_are_unique_and_a_complete_cluster_refuses_joins() {
        let mut register = sample_node_list();
        let same = register.assign_id(&join_request(9, "a:1"), |_| true).unwrap_err();
        assert!(same.contains("node 1 is already registered at a:1"), "{same}");
        register.assign_id(&join_request(9, "b:1"), |_| true).unwrap();
        register.assign_id(&join_request(8, "c:1"), |_| true).unwrap();
        let before = register.clone();
        for late in [join_request(7, "d:1"), join_request(8, "d:1")] {
            let refused = register.assign_id(&late, |_| true).unwrap_err();
            assert!(refused.contains("first run `skein cluster upgrade`"), "{refused}");
        }
        assert_eq!(register, before);
    }
}
