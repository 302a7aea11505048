//! Encoding of the cluster map's row. It has the same fields as the command that writes the map.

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
}
