//! The rows of the place index, which lists for each user the shards on which they have a conversation (their places).
//! `state/place_index.rs` describes how the index is maintained.

use std::hash::{Hash, Hasher};

use logstore::id::ShardId;
use smallvec::SmallVec;

/// The shards on which a user has ever had a member row. The row is stored on the user's home shard (the shard that
/// holds their account), and does not list that shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct UserShardsRow {
    /// In ascending order, without duplicates.
    pub(super) shards: SmallVec<[ShardId; 8]>,
}

impl UserShardsRow {
    /// The shards, in ascending order.
    pub fn shards(&self) -> &[ShardId] {
        &self.shards
    }

    /// Returns the row with one more shard, or `None` if the shard is already listed.
    pub fn with(&self, shard: ShardId) -> Option<UserShardsRow> {
        let position = self.shards.binary_search(&shard).err()?;
        let mut shards = self.shards.clone();
        shards.insert(position, shard);
        Some(UserShardsRow { shards })
    }
}

/// One shard's progress in building the place index. A shard passes through the stages in this order,
/// up to `InUse`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum PlaceIndexStage {
    /// The shard does not report its members to their home shards.
    #[default]
    Off,
    /// The shard reports each new member row, and a job is reporting the older ones.
    Filling,
    /// The home shards have applied the reports of all member rows that this shard had when it began to report.
    Filled,
    /// Every shard has reached `Filled`, so readers may rely on the index rows that this shard stores.
    InUse,
    /// Like `InUse`, in a child of a split whose members may still be listed only under its parent. A job is reporting
    /// them, and then returns the shard to `InUse`.
    #[doc(hidden)]
    Refilling,
}

impl PlaceIndexStage {
    /// All stages, in the order of their stored numbers, which start at 0.
    pub(super) const ALL: [PlaceIndexStage; 5] = [
        PlaceIndexStage::Off,
        PlaceIndexStage::Filling,
        PlaceIndexStage::Filled,
        PlaceIndexStage::InUse,
        PlaceIndexStage::Refilling,
    ];

    /// Whether this stage comes directly after `previous`.
    pub(crate) fn follows(self, previous: PlaceIndexStage) -> bool {
        use PlaceIndexStage::{Filled, Filling, InUse, Off, Refilling};
        matches!((previous, self), (Off, Filling) | (Filling, Filled) | (Filled | Refilling, InUse))
    }

    /// The stage at which the children of a split start. They have not reported any member under their own ids.
    pub(crate) fn of_child(self) -> PlaceIndexStage {
        match self {
            PlaceIndexStage::Off => PlaceIndexStage::Off,
            PlaceIndexStage::Filling | PlaceIndexStage::Filled => PlaceIndexStage::Filling,
            PlaceIndexStage::InUse | PlaceIndexStage::Refilling => PlaceIndexStage::Refilling,
        }
    }
}

/// `Off` adds nothing to the hash, so that a shard without the index has the same state digest as in earlier releases.
impl Hash for PlaceIndexStage {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if *self != PlaceIndexStage::Off {
            hasher.write_u8(*self as u8);
        }
    }
}
