//! The commands that build the place index, which lists the shards on which each user has a conversation.

use logstore::id::UserId;

use crate::codec::layouts;
use crate::row::PlaceIndexStage;

/// A step in building the place index on one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlaceIndexStep {
    /// Moves the shard to this stage. Ignored unless the shard is at the preceding stage.
    Advance(PlaceIndexStage),
    /// Tells the home shards of these users that each of them has a member row on this shard.
    Backfill(Vec<UserId>),
    /// Makes readers ignore the parents of the cluster's first `splits` splits. Every shard that was live after those has
    /// reported its members.
    #[doc(hidden)]
    ForgetParents { splits: u16 },
}

layouts! {
    PlaceIndexStep;
    since SIXTH {
        167 => PlaceIndexStep::Advance(stage);
        168 => PlaceIndexStep::Backfill(users);
    }
    since NINTH {
        169 => PlaceIndexStep::ForgetParents { splits };
    }
}
