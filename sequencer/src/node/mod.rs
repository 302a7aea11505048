//! A node: the replicas that it hosts, the tasks that serve them all, and its routes to every shard of the cluster.
//!
//! | Module | Purpose |
//! |---|---|
//! | `host` | The [`Sequencer`]: opens and closes a node's replicas, takes consistent snapshots of them, and changes their members |
//! | `route` | The public [`ShardHandle`], which reaches a shard with or without a local replica |
//! | `leadership`, `levels` | Avoids leading shards, and raises their format level |
//! | `outbox` | Delivers effects between shards |
//! | `erasure` | Removes erased data from the files of all replicas |
//! | `maintenance` | Repairs corrupt files from other nodes, scrubs, and watches the disk's health |
//! | `media` | Includes the media files in erasures and scrubs |
//! | `memory` | One memory budget for all shards |

mod erasure;
pub(crate) mod host;
mod leadership;
mod levels;
mod maintenance;
mod media;
mod memory;
mod outbox;
pub(crate) mod route;
#[cfg(test)]
mod tests;

use std::time::Duration;

use logstore::id::{HistoryId, NodeId};

pub use host::Sequencer;
pub(crate) use host::bucket_table::divide_buckets_evenly;
pub use host::member::MemberOptions;
#[cfg(test)]
pub(crate) use host::opening::RemoteReplicas;
pub use host::snapshot::{ConsistentSnapshot, ShardFiles, UploadPart};
pub use host::startup::Startup;
pub use host::stored_map::stored_cluster_map;
pub use media::{MediaFiles, ScrubbedFile};
pub use memory::{CacheLimit, MemoryBudget, MemoryUsage, Pressure};
pub use route::{BucketOwner, ReplicaTasks, ShardHandle, SplitError};

/// Configuration of a node's shards.
#[derive(Clone, Debug)]
pub struct SequencerOptions {
    /// This node.
    pub node: NodeId,
    /// How many shards a new cluster has.
    pub shards: u16,
    /// The history id (the id of the data's timeline) to use if a new cluster is created.
    pub history: HistoryId,
    /// Maximum total size in bytes of the commands in one Raft log entry.
    pub entry_bytes_max: usize,
    /// Maximum log entries of one shard that are submitted to Raft and not yet applied.
    pub entries_in_flight: usize,
    /// Maximum commands queued at one proposer.
    pub queue_commands_max: usize,
    /// Maximum total size in bytes of the commands waiting in one shard's proposer to be appended to the log.
    pub queue_bytes_max: usize,
    /// The size, in bytes, of each shard's in-memory buffer of recently applied entries, which is used for live
    /// delivery.
    pub tail_bytes: usize,
    /// Bytes of new entries after which a shard seals them (writes them to a segment file).
    pub seal_bytes: u64,
    /// Age, by entry timestamps, at which a shard writes its new entries to a segment file even if they are smaller
    /// than `seal_bytes`.
    pub seal_age: Duration,
    /// Maximum bytes of a shard's entries that are not yet in segment files. Above it, the shard refuses messages.
    pub unsealed_bytes_max: u64,
    /// Write rate limit for building segments, in bytes per second across all shards.
    pub seal_bytes_per_second: u64,
    /// Whether entries that are already in segment files stay in the journal for as long as it has room. This lets a
    /// backup include the log entries written since the previous backup.
    pub keeps_sealed: bool,
    /// The number of consecutive segments that compaction merges into one, from 2 to 64.
    pub merge_inputs: usize,
    /// The maximum time for which the bodies of trimmed or recalled messages stay in segment files. If no merge has
    /// removed them by then, the segments are rewritten.
    pub drop_within: Duration,
    /// Whether media files may exist. An erasure then waits for [`Sequencer::attach_media`], and for their deletion.
    pub has_media: bool,
    /// Bytes of state rows from segment files that are cached in memory, across all shards.
    pub row_cache_bytes: u64,
    /// Bytes of segment file blocks that are cached in memory, across all shards.
    pub block_cache_bytes: u64,
}
