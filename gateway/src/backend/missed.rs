//! The gateway's view of a subscription response: the data that a connection has missed on a shard.

use fanout::tail::Attachment;
use logstore::id::{LogIndex, ShardId};
use sequencer::Record;

use crate::wire::row::Row;

/// The response to a subscription: the data that the connection has missed on a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missed {
    /// The log index at which the subscription took effect. All later entries arrive through live delivery.
    pub as_of: LogIndex,
    /// The conversations that changed after the connection's sync cursor.
    pub rows: Vec<Row>,
    /// The records that the connection missed. They are grouped by conversation in the order of `rows`, and each
    /// conversation's records are in ascending order.
    pub records: Vec<Record>,
    /// The shards on which the user has conversations, if this shard lists them in the place index.
    pub places: Option<Vec<ShardId>>,
}

impl From<Attachment> for Missed {
    fn from(attachment: Attachment) -> Missed {
        Missed {
            as_of: attachment.as_of,
            rows: Row::all_of(&attachment.rows),
            records: attachment.records,
            places: attachment.places,
        }
    }
}
