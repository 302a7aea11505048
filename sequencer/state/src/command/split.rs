//! The commands that split a shard.

use logstore::id::{NodeId, ShardId};

use crate::codec::layouts;
use crate::row::InboxRow;

/// A step of a split, in the log of the parent or of another shard. It must be alone in its entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SplitStep {
    /// Seals the parent for the last time. Its children continue from the state after this command.
    Retire {
        /// The split's number in the cluster map.
        number: u64,
        /// The epoch of the table after the split.
        epoch: u64,
        /// The nodes on which the children start.
        nodes: Vec<NodeId>,
    },
    /// Makes the parent refuse every `Retire` up to this number.
    Cancel {
        /// The split's number in the cluster map.
        number: u64,
    },
    /// Tells another shard that `parent` is retired, and redirects its effects to the children.
    SetTable {
        /// The epoch of the table after the split.
        epoch: u64,
        /// The retired shard.
        parent: ShardId,
        /// The effects of the receiving shard that the parent had applied when it retired.
        delivered: InboxRow,
    },
}

layouts! {
    SplitStep;
    since NINTH {
        230 => SplitStep::Retire { number, epoch, nodes };
        231 => SplitStep::Cancel { number };
        232 => SplitStep::SetTable { epoch, parent, delivered };
    }
}
