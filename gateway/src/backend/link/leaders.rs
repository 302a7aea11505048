//! A gateway's routing table: for each range of conversation hashes (buckets), the node that leads its shard, as
//! reported by a core node. A stale table is harmless, because a node that is not the leader forwards messages.

use logstore::id::{Bucket, ConversationId, NodeId};

use super::convert::MalformedMessage;
use super::proto;

/// The leader node of each range of hash buckets (conversations are hashed into buckets). Together the ranges cover all
/// buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BucketRangeLeaders {
    /// The first bucket of each range of hash buckets (conversations are hashed into buckets). The list is ascending
    /// and starts at 0.
    begins: Vec<u16>,
    /// The leader node for each range of hash buckets in `begins`, that is, the leader of the shard that owns the
    /// range.
    nodes: Vec<Option<NodeId>>,
}

/// Encodes the leader node of each range of hash buckets.
pub(super) fn encode_leaders(begins: impl Iterator<Item = Bucket>, nodes: &[Option<NodeId>]) -> proto::Leads {
    let number = |node: &Option<NodeId>| node.map_or(0, |node| node.0);
    proto::Leads { begins: begins.map(|begin| u32::from(begin.0)).collect(), nodes: nodes.iter().map(number).collect() }
}

impl BucketRangeLeaders {
    /// Decodes and validates the table of leader nodes.
    pub(super) fn decode(leads: &proto::Leads) -> Result<BucketRangeLeaders, MalformedMessage> {
        let begins: Result<Vec<u16>, _> = leads.begins.iter().map(|begin| u16::try_from(*begin)).collect();
        let begins = begins.map_err(|_| MalformedMessage("a bucket"))?;
        let covers_all = begins.first() == Some(&0) && begins.is_sorted_by(|a, b| a < b);
        if !covers_all || begins.len() != leads.nodes.len() {
            return Err(MalformedMessage("invalid table of shard leaders"));
        }
        let nodes = leads.nodes.iter().map(|node| Some(NodeId(*node)).filter(|node| node.0 != 0)).collect();
        Ok(BucketRangeLeaders { begins, nodes })
    }

    /// Returns the zero-based index of the hash bucket range that holds a conversation, and that range's leader node.
    pub(crate) fn range_and_leader(&self, conversation: ConversationId) -> (usize, Option<NodeId>) {
        let bucket = conversation.bucket().0;
        let range = self.begins.partition_point(|begin| *begin <= bucket) - 1;
        (range, self.nodes[range])
    }

    /// Whether `node` is the leader of any range of hash buckets.
    pub(crate) fn leads_any_range(&self, node: NodeId) -> bool {
        self.nodes.contains(&Some(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_conversation_maps_to_the_leader_of_its_bucket_range() {
        let (begins, nodes) = ([0, 0x4000, 0x9000].map(Bucket), [Some(NodeId(2)), None, Some(NodeId(3))]);
        let leads = BucketRangeLeaders::decode(&encode_leaders(begins.into_iter(), &nodes)).unwrap();
        for conversation in (0..200).map(ConversationId::group) {
            let range = begins.iter().filter(|begin| begin.0 <= conversation.bucket().0).count() - 1;
            assert_eq!(leads.range_and_leader(conversation), (range, nodes[range]));
        }
        assert!(leads.leads_any_range(NodeId(3)) && !leads.leads_any_range(NodeId(1)));
    }

    #[test]
    fn ranges_that_do_not_cover_all_buckets_are_refused() {
        let read = |begins: &[u32], nodes: &[u64]| {
            BucketRangeLeaders::decode(&proto::Leads { begins: begins.to_vec(), nodes: nodes.to_vec() }).is_ok()
        };
        assert!(read(&[0, 5], &[1, 2]));
        assert!(!read(&[], &[]) && !read(&[1], &[1]) && !read(&[0, 0], &[1, 1]));
        assert!(!read(&[0, 70_000], &[1, 1]) && !read(&[0, 5], &[1]));
    }
}
