//! The metadata of one backup: the manifest and log position of each shard.

use std::sync::Arc;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use logstore::id::{HistoryId, ShardId};
use logstore::{Manifest, SegmentSet};
use sequencer::{Level, sealed_level_of};
use serde::{Deserialize, Serialize};

/// The metadata of one backup, as stored in its `.save` file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Save {
    /// Format version of this file, determined by the highest storage format level among the backup's shards.
    backup: u32,
    /// The backup's number within the directory, starting at 1.
    pub save: u64,
    /// Human-readable creation time.
    pub made: String,
    /// The history id, which identifies one timeline of the cluster's data, as 32 hex digits.
    pub history: String,
    /// Whether the node was created with `--dev`.
    pub dev: bool,
    /// The number of the earlier backup from which this backup's log entries continue. Both backups have the same
    /// history id. `None` if this backup has no log entries.
    #[serde(default)]
    pub since: Option<u64>,
    /// The contents of each shard.
    pub shards: Vec<SavedShard>,
}

/// One shard of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedShard {
    /// The shard id.
    pub shard: u16,
    /// Index of the shard's last entry in this backup.
    pub upto_index: u64,
    /// Timestamp of the shard's last log entry in this backup.
    pub log_time_ms: u64,
    /// The shard's manifest, in base64.
    manifest: String,
    /// Describes the file with the shard's log entries since an earlier backup (the one named by this backup's `since`
    /// field). `None` if there is no such file.
    #[serde(default)]
    pub entries: Option<SavedEntries>,
}

/// Size and hash of a file that holds one shard's log entries between two backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedEntries {
    /// Length in bytes.
    pub bytes: u64,
    /// BLAKE3 hash, as 64 hex digits.
    pub blake3: String,
}

impl Save {
    /// Builds a backup from the manifests of a consistent snapshot.
    pub fn new(number: u64, made: String, history: HistoryId, dev: bool, sets: &[Arc<SegmentSet>]) -> Save {
        let shard = |set: &Arc<SegmentSet>| {
            let manifest = set.manifest();
            SavedShard {
                shard: manifest.shard().0,
                upto_index: manifest.checkpoint().map_or(0, |checkpoint| checkpoint.seal.index.0),
                log_time_ms: manifest.segments().last().map_or(0, |info| info.log_time.0),
                manifest: BASE64.encode(manifest.to_bytes()),
                entries: None,
            }
        };
        let history = format!("{:032x}", history.0);
        let shards = sets.iter().map(shard).collect();
        let level = sets.iter().map(|set| sealed_level_of(set).unwrap_or(Level::NEWEST)).max().unwrap_or_default();
        Save { backup: format_version_for_level(level), save: number, made, history, dev, since: None, shards }
    }

    /// Returns the log time of the backup's newest entry.
    pub fn log_time_ms(&self) -> u64 {
        self.shards.iter().map(|shard| shard.log_time_ms).max().unwrap_or(0)
    }

    /// Returns the log time of the backup's least advanced shard. Every shard has reached at least this time.
    pub fn common_log_time_ms(&self) -> u64 {
        self.shards.iter().map(|shard| shard.log_time_ms).min().unwrap_or(0)
    }

    /// Whether this backup is a later state of the same logs as `other`, whatever the clock showed at either.
    pub fn supersedes(&self, other: &Save) -> bool {
        let has_advanced = self.shards.len() == other.shards.len()
            && self.shards.iter().zip(&other.shards).all(|(a, b)| a.upto_index >= b.upto_index);
        self.save > other.save && self.history == other.history && (has_advanced || self.has_split_since(other))
    }

    /// Whether a shard was split between `other` and this backup. Nothing else adds shards to a history.
    pub fn has_split_since(&self, other: &Save) -> bool {
        self.history == other.history && self.shards.len() > other.shards.len()
    }

    /// Parses the backup's history id, which identifies the timeline of the cluster's data. A restore starts a new
    /// timeline.
    pub fn history_id(&self) -> anyhow::Result<HistoryId> {
        let history = u128::from_str_radix(&self.history, 16);
        history.map(HistoryId).with_context(|| format!("{:?} is not a history id", self.history))
    }

    /// Returns the paths of the backup's segment files, relative to the backup directory.
    pub fn files(&self) -> anyhow::Result<Vec<String>> {
        let mut files = Vec::new();
        for shard in &self.shards {
            files.extend(shard.manifest()?.segments().iter().map(|info| info.path()));
        }
        Ok(files)
    }
}

impl SavedShard {
    /// Decodes the shard's manifest.
    pub fn manifest(&self) -> anyhow::Result<Manifest> {
        let bytes = BASE64.decode(&self.manifest).with_context(|| format!("manifest of shard {}", self.shard))?;
        let shard = ShardId(self.shard);
        Ok(Manifest::from_bytes(&Manifest::path(shard), shard, &bytes)?)
    }
}

/// Returns the backup format version for a cluster's storage format level. Each level has its own version, so that a
/// release refuses a backup whose segments it cannot read.
pub const fn format_version_for_level(level: Level) -> u32 {
    level.0 as u32 + 1
}
