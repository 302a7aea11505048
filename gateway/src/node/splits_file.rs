//! `splits.toml`: the shards that had been split when this node founded or joined its cluster. With the shard count in
//! `cluster.toml`, it gives the ids of the shards before the node has a cluster map.
//!
//! Invariants: the file exists only after a split, and is written before the node's identity file. Later splits do not
//! change it. A file that belongs to another cluster is ignored.

use std::path::Path;

use logstore::id::{HistoryId, ShardId};
use sequencer::ShardTable;
use serde::{Deserialize, Serialize};

use super::data_dir::{DataDirError, io, write_synced};

const SPLITS_FILE: &str = "splits.toml";
/// Maximum size of the file, far above what the largest cluster needs.
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredSplits {
    cluster: String,
    splits: Vec<u16>,
}

/// Reads the table of `cluster`, which had `founders` shards before any split.
pub(super) fn read(dir: &Path, cluster: HistoryId, founders: u16) -> Result<ShardTable, DataDirError> {
    let path = dir.join(SPLITS_FILE);
    let text = match skein_input::read_file(&path, FILE_BYTES_MAX) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(ShardTable::even(founders)),
        text => text.map_err(io("read", &path))?,
    };
    let invalid = |why: &str| DataDirError::BadIdentity { path: path.clone(), why: why.to_owned() };
    let stored: StoredSplits = toml::from_str(&text).map_err(|error| invalid(error.message()))?;
    if stored.cluster != format!("{:032x}", cluster.0) {
        return Ok(ShardTable::even(founders));
    }
    let splits: Vec<ShardId> = stored.splits.into_iter().map(ShardId).collect();
    ShardTable::from_splits(founders, &splits).ok_or_else(|| invalid("it names a shard that cannot be split"))
}

/// Durably writes the splits of `cluster`, if it has any.
pub(super) fn write(dir: &Path, cluster: HistoryId, splits: &[ShardId]) -> Result<(), DataDirError> {
    if splits.is_empty() {
        return Ok(());
    }
    let (path, splits) = (dir.join(SPLITS_FILE), splits.iter().map(|parent| parent.0).collect());
    let stored = StoredSplits { cluster: format!("{:032x}", cluster.0), splits };
    let body = toml::to_string(&stored).expect("the contents of splits.toml serialize to TOML");
    let text = format!("# The shards that had been split when this node entered the cluster. Do not edit.\n{body}");
    write_synced(&path, text.as_bytes()).map_err(io("write", &path))
}
