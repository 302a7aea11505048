//! One replica of a shard: a Raft group, a state machine and their background tasks.
//!
//! | Module | Purpose |
//! |---|---|
//! | `handle`, `leadership`, `levels` | The public [`Shard`] |
//! | `proposer` | Batches commands into entries on the leader |
//! | `admission` | Refuses the messages that exceed the rate which the node allows |
//! | `forward` | Sends proposals to the leader when that is another node |
//! | `core`, `application`, `prefetch`, `sealed_ids` | Applies committed entries, after loading their rows and message ids |
//! | `read` | Reads rows and history |
//! | `repair` | Tracks corrupt segments, and retries the reads that need them |
//! | `sealing` | Turns the log into segments, and compacts them |
//!
//! Invariant: nothing here imports `node`, which hosts the replicas.

pub(crate) mod admission;
mod application;
pub(crate) mod core;
pub(crate) mod forward;
mod handle;
pub(crate) mod leadership;
pub(crate) mod levels;
mod log_time;
mod prefetch;
pub(crate) mod proposer;
mod read;
pub(crate) mod repair;
mod sealed_ids;
pub(crate) mod sealing;
pub(crate) mod search_files;

use bytes::Bytes;
use logstore::RecordHead;
use logstore::id::{LogIndex, ShardId};

pub use handle::Shard;
pub use proposer::Pause;
pub use read::account_scan::AccountIds;
pub use read::member_scan::MemberScan;
pub use read::tally::Mention;
pub use sealing::PendingReplica;
pub(crate) use sealing::ReplayedShard;
pub use sealing::compaction::manual::CompactPlan;
pub use search_files::SearchFilesLease;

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
