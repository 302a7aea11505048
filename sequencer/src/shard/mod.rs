//! Running shards: each combines a Raft group, a state machine and their background tasks.
//!
//! | Module | Purpose |
//! |---|---|
//! | `host` | The [`Sequencer`]: opens and closes a node's replicas, takes consistent snapshots of them, and changes their members |
//! | `handle`, `leadership`, `levels` | The public [`Shard`] |
//! | `route` | The public [`ShardHandle`], which reaches a shard with or without a local replica |
//! | `proposer` | Batches commands into entries on the leader |
//! | `forward` | Sends proposals to the leader when that is another node |
//! | `core`, `application`, `prefetch` | Applies committed entries, after loading their rows |
//! | `read` | Reads rows and history |
//! | `outbox` | Delivers effects to other shards |
//! | `sealing` | Turns the log into segments, compacts them and carries out erasures |
//! | `maintenance` | Repairs corrupt files from other nodes, scrubs, and watches the disk's health |
//! | `memory` | One memory budget for all shards |

mod application;
pub(crate) mod core;
mod forward;
mod handle;
pub(crate) mod host;
mod leadership;
mod levels;
mod log_time;
mod maintenance;
mod memory;
mod outbox;
mod prefetch;
mod proposer;
mod read;
pub(crate) mod route;
mod sealing;
mod search_files;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use logstore::RecordHead;
use logstore::id::{HistoryId, LogIndex, NodeId, ShardId};

pub use handle::Shard;
pub use host::Sequencer;
pub(crate) use host::bucket_table::divide_buckets_evenly;
pub use host::member::MemberOptions;
#[cfg(test)]
pub(crate) use host::opening::RemoteReplicas;
pub use host::snapshot::{ConsistentSnapshot, ShardFiles, UploadPart};
pub use host::startup::Startup;
pub use host::stored_map::stored_cluster_map;
pub use memory::{CacheLimit, MemoryBudget, MemoryUsage, Pressure};
pub use proposer::Pause;
pub use read::account_scan::AccountIds;
pub use read::member_scan::MemberScan;
pub use route::{BucketOwner, ReplicaTasks, ShardHandle, SplitError};
pub use sealing::PendingReplica;
pub(crate) use sealing::ReplayedShard;
pub use sealing::compaction::manual::CompactPlan;
pub use search_files::SearchFilesLease;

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
    /// Bytes of state rows from segment files that are cached in memory, across all shards.
    pub row_cache_bytes: u64,
    /// Bytes of segment file blocks that are cached in memory, across all shards.
    pub block_cache_bytes: u64,
}

/// A record with its body, as history returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's header: the metadata assigned when its command was applied.
    pub head: RecordHead,
    /// The record's body. Empty if the body was removed, in which case the [`BodyPlace`](logstore::BodyPlace) in the
    /// record header says so.
    pub body: Bytes,
}

/// A shard's status, for operators.
#[derive(Clone, Debug, Default)]
pub struct ShardStatus {
    /// The shard's id.
    pub shard: ShardId,
    /// Whether this node is the shard's leader.
    pub leading: bool,
    /// The current Raft term.
    pub term: u64,
    /// Last entry appended.
    pub last_index: LogIndex,
    /// Last entry applied.
    pub applied: LogIndex,
    /// The number of records that are not yet in segment files.
    pub unsealed_records: u64,
    /// The number of conversations in the shard.
    pub conversations: u64,
    /// The number of buckets (hash ranges of conversations and users) that the shard owns.
    pub buckets: u32,
    /// Digest of the state at log index `applied`, if a digest was requested.
    pub digest: Option<u128>,
    /// Human-readable descriptions of the shard's current problems, such as why it cannot write a segment file.
    pub troubles: Vec<String>,
}
