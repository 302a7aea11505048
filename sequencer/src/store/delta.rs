//! Converts between state rows and their stored form, with errors that name the shard and the key.

use logstore::id::ShardId;
use logstore::segment::DeltaRow;

use super::Row;
use crate::state::Key;
use crate::{Error, Malformed, Result};

pub(crate) fn encode(key: &Key, row: &Row) -> DeltaRow {
    DeltaRow { key: key.encode(), value: Some(row.encode()) }
}

pub(crate) fn decode_key(shard: ShardId, key: &[u8]) -> Result<Key> {
    Key::decode(key).map_err(|malformed| row_error(shard, format!("{key:02x?}"), malformed))
}

pub(crate) fn decode_value(shard: ShardId, key: &Key, value: &[u8]) -> Result<Row> {
    Row::decode(key, value).map_err(|malformed| row_error(shard, format!("{key:?}"), malformed))
}

fn row_error(shard: ShardId, key: String, malformed: Malformed) -> Error {
    Error::Row { shard, key, offset: malformed.offset, what: malformed.what }
}
