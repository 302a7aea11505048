//! Encoding of the cluster map's row. Version 1 has the same fields as the command that writes the map, and
//! version 2 adds the placement.

use bytes::BytesMut;

use super::StateRow;
use crate::codec::{Fields, Malformed, Sink};
use crate::row::ClusterMap;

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
}
