//! Encoding of the rows of the place index.

use bytes::BytesMut;
use logstore::id::ShardId;

use super::StateRow;
use crate::codec::{Field, Fields, Malformed, Sink};
use crate::row::{PlaceIndexStage, UserShardsRow};

impl StateRow for UserShardsRow {
    fn put(&self, out: &mut BytesMut) {
        out.list(self.shards(), |out, shard| out.u16(shard.0));
    }

    fn read(f: &mut Fields<'_>) -> Result<UserShardsRow, Malformed> {
        let shards: Vec<ShardId> = f.field()?;
        if !shards.is_sorted_by(|one, next| one < next) {
            return f.expected("a list of shards in ascending order");
        }
        Ok(UserShardsRow { shards: shards.into() })
    }
}

impl Field for PlaceIndexStage {
    fn write_to(&self, out: &mut impl Sink) {
        out.u8(*self as u8);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<PlaceIndexStage, Malformed> {
        match PlaceIndexStage::ALL.get(usize::from(f.u8()?)) {
            Some(stage) if *stage != PlaceIndexStage::Refilling => Ok(*stage),
            _ => f.expected("a place index stage from 0 to 3"),
        }
    }
}

impl PlaceIndexStage {
    /// Reads the stage in a shard's row. Unlike that in a command, it may be `Refilling`.
    pub(crate) fn read_from_row(f: &mut Fields<'_>) -> Result<PlaceIndexStage, Malformed> {
        let stage = PlaceIndexStage::ALL.get(usize::from(f.u8()?)).copied();
        stage.map_or_else(|| f.expected("a place index stage from 0 to 4"), Ok)
    }
}
