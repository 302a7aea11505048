//! A gateway's copy of the table that assigns ranges of hash buckets to shards. The table never changes.

use logstore::id::{Bucket, ConversationId, ShardId, UserId};
use sequencer::Sequencer;

use super::convert::{MalformedMessage, decode_shard_id};
use super::proto;

/// The first bucket of each range, in ascending order, with the shard that owns the range. Empty if the core node runs
/// a release that does not report the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShardRanges(Vec<(Bucket, ShardId)>);

/// Encodes the first bucket of each range, with the shard that owns the range.
pub(super) fn encode_ranges(ranges: impl Iterator<Item = (Bucket, ShardId)>) -> Vec<proto::ShardRange> {
    ranges.map(|(begin, shard)| proto::ShardRange { begin: begin.0.into(), shard: shard.0.into() }).collect()
}

impl ShardRanges {
    /// Copies the table of the node in this process.
    pub(crate) fn of(sequencer: &Sequencer) -> ShardRanges {
        ShardRanges(sequencer.handle_ranges().into_iter().map(|(begin, shard)| (begin, shard.id())).collect())
    }

    /// Decodes and validates the table.
    pub(super) fn decode(ranges: &[proto::ShardRange]) -> Result<ShardRanges, MalformedMessage> {
        let decode = |range: &proto::ShardRange| {
            let begin = u16::try_from(range.begin).map_err(|_| MalformedMessage("a bucket"))?;
            Ok((Bucket(begin), decode_shard_id(range.shard)?))
        };
        if !ranges.is_sorted_by(|one, next| one.begin < next.begin) {
            return Err(MalformedMessage("the ranges of hash buckets are out of order"));
        }
        ranges.iter().map(decode).collect::<Result<_, _>>().map(ShardRanges)
    }

    /// The shard that holds a user's account, if the table is known.
    pub(crate) fn home_shard_of(&self, user: UserId) -> Option<ShardId> {
        self.shard_of(ConversationId::system(user))
    }

    /// The shard that stores a conversation, if the table is known.
    pub(crate) fn shard_of(&self, conversation: ConversationId) -> Option<ShardId> {
        let bucket = conversation.bucket();
        let range = self.0.partition_point(|(begin, _)| *begin <= bucket).checked_sub(1)?;
        Some(self.0[range].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_home_shard_owns_the_bucket_of_their_system_log() {
        let encoded = encode_ranges([(Bucket(0), ShardId(7)), (Bucket(0x8000), ShardId(3))].into_iter());
        let ranges = ShardRanges::decode(&encoded).unwrap();
        for user in (1..100).map(UserId) {
            let expected = if ConversationId::system(user).bucket() < Bucket(0x8000) { 7 } else { 3 };
            assert_eq!(ranges.home_shard_of(user), Some(ShardId(expected)));
        }
        assert_eq!(ShardRanges::decode(&[]).unwrap().home_shard_of(UserId(1)), None);
        assert!(ShardRanges::decode(&[encoded[1], encoded[0]]).is_err());
    }
}
