//! Encoding of the cluster map's row. Version 1 has the same fields as the command that writes the map,
//! version 2 adds the placement, and version 4 the placement and the splits.

use bytes::BytesMut;

use super::StateRow;
use crate::codec::{Fields, Malformed, Sink};
use crate::row::{ClusterMap, SplitQueue};

impl StateRow for ClusterMap {
    fn put(&self, out: &mut BytesMut) {
        out.field(self);
    }

    fn read(f: &mut Fields<'_>) -> Result<ClusterMap, Malformed> {
        f.field()
    }

    fn has_version_2_fields(&self) -> bool {
        !self.placement.is_empty()
    }

    fn put_version_2_fields(&self, out: &mut BytesMut) {
        out.field(&self.placement);
    }

    fn read_version_2_fields(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        f.field().map(|placement| self.placement = placement)
    }

    fn has_parts(&self) -> bool {
        self.placement.splits != SplitQueue::default()
    }

    fn put_parts(&self, out: &mut BytesMut) {
        self.put_version_2_fields(out);
        out.field(&self.placement.splits);
    }

    fn read_parts(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        self.read_version_2_fields(f)?;
        self.placement.splits = f.field()?;
        if self.placement.splits.is_possible(self.shards) {
            Ok(())
        } else {
            f.expected("a possible sequence of splits")
        }
    }
}
