//! The rule for when a gateway changes a shard's source, and to which node.
//!
//! Invariants:
//!
//! - Elections do not change a source, because moving a shard's subscribers is expensive.
//! - A source that still delivers is left only for a replica that is up to date. So the sources of a shard without a
//!   leader stay where they are.

use fanout::tail::SourceHealth;
use logstore::id::NodeId;

/// An attempt to give a shard another source.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    /// The nodes to try, in order.
    pub(super) nodes: Vec<NodeId>,
    /// Whether the shard has no source, so that any replica is better than none.
    pub(super) is_required: bool,
}

/// Decides whether to look for another source. `current` is the node and health of the present one, and `nodes` are
/// the shard's nodes, best first.
pub(super) fn choose(current: Option<(NodeId, SourceHealth)>, nodes: &[NodeId]) -> Option<Change> {
    let all = nodes.iter().copied();
    let (nodes, is_required): (Vec<NodeId>, bool) = match current {
        Some((node, SourceHealth::Current)) => (all.take_while(|better| *better != node).collect(), false),
        Some((node, SourceHealth::Stalled)) => (all.filter(|other| *other != node).collect(), false),
        _ => (all.collect(), true),
    };
    (!nodes.is_empty()).then_some(Change { nodes, is_required })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change_from(current: Option<(u64, SourceHealth)>) -> Option<(Vec<u64>, bool)> {
        let change = choose(current.map(|(node, health)| (NodeId(node), health)), &[4, 1, 2].map(NodeId))?;
        Some((change.nodes.iter().map(|node| node.0).collect(), change.is_required))
    }

    #[test]
    fn a_working_source_is_left_only_for_a_better_node() {
        assert_eq!(change_from(Some((4, SourceHealth::Current))), None);
        assert_eq!(change_from(Some((1, SourceHealth::Current))), Some((vec![4], false)));
        assert_eq!(change_from(Some((9, SourceHealth::Current))), Some((vec![4, 1, 2], false)));
    }

    #[test]
    fn a_stalled_source_is_left_for_any_node_that_is_up_to_date() {
        assert_eq!(change_from(Some((4, SourceHealth::Stalled))), Some((vec![1, 2], false)));
    }

    #[test]
    fn a_shard_without_a_source_takes_any_replica() {
        assert_eq!(change_from(None), Some((vec![4, 1, 2], true)));
        assert_eq!(change_from(Some((4, SourceHealth::Closed))), Some((vec![4, 1, 2], true)));
    }
}
