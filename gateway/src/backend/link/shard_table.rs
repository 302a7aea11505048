//! The shard table on the link: the number of ids issued, and the shards that were split, in order. A release without
//! splits sends none, so its table is the even one.

use std::sync::Arc;

use sequencer::ShardTable;

use super::convert::{MalformedMessage, decode_shard_id};
use super::proto;

pub(super) fn encode_splits(table: &ShardTable) -> Vec<u32> {
    table.splits().iter().map(|parent| parent.0.into()).collect()
}

/// The table as gateways of earlier releases read it.
pub(super) fn encode_ranges(table: &ShardTable) -> Vec<proto::ShardRange> {
    let ranges = table.ranges().into_iter();
    ranges.map(|(begin, _, shard)| proto::ShardRange { begin: begin.0.into(), shard: shard.0.into() }).collect()
}

pub(super) fn decode_table(issued: usize, splits: &[u32]) -> Result<Arc<ShardTable>, MalformedMessage> {
    let splits = splits.iter().copied().map(decode_shard_id).collect::<Result<Vec<_>, _>>()?;
    let founders = u16::try_from(issued.saturating_sub(2 * splits.len())).ok().filter(|founders| *founders > 0);
    let table = founders.and_then(|founders| ShardTable::from_splits(founders, &splits));
    table.map(Arc::new).ok_or(MalformedMessage("the shard table"))
}

#[cfg(test)]
mod tests {
    use logstore::id::ShardId;

    use super::*;

    #[test]
    fn a_table_arrives_with_its_splits_and_its_ranges_in_order() {
        let table = ShardTable::from_splits(2, &[ShardId(0), ShardId(3)]).unwrap();
        assert_eq!(*decode_table(6, &encode_splits(&table)).unwrap(), table);
        let ranges: Vec<_> = encode_ranges(&table).iter().map(|range| (range.begin, range.shard)).collect();
        assert_eq!(ranges, [(0, 2), (0x4000, 4), (0x6000, 5), (0x8000, 1)]);
    }

    #[test]
    fn an_impossible_table_is_refused() {
        for (issued, splits) in [(0, &[][..]), (2, &[0]), (4, &[2]), (6, &[0, 0]), (4, &[1 << 16]), (1 << 16, &[])] {
            assert!(decode_table(issued, splits).is_err(), "{issued} ids with the splits {splits:?}");
        }
    }
}
