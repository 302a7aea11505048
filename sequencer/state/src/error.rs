//! The sequencer's error type.

use std::time::Duration;

use logstore::id::{Bucket, ConversationId, LogIndex, NodeId, SeqId, ShardId};
use skein_model::{Code, RequestError};

use crate::Level;

/// Every way the sequencer can fail.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The log store failed.
    #[error(transparent)]
    Log(#[from] logstore::Error),
    /// Consensus failed or has stopped.
    #[error("shard {shard}: {what}")]
    Raft {
        /// The shard.
        shard: ShardId,
        /// The message from openraft.
        what: String,
    },
    /// The shard is not accepting proposals for now. Nothing was appended.
    #[error("shard {shard} is not accepting proposals: {why:?}")]
    Refused {
        /// The shard.
        shard: ShardId,
        /// The reason.
        why: ProposalError,
    },
    /// The requested records are in an unreadable or corrupt part of the log. Other reads are unaffected.
    #[error("conversation {conversation} of shard {shard} cannot be read: {source}")]
    Unreadable {
        /// The shard.
        shard: ShardId,
        /// The conversation being read.
        conversation: ConversationId,
        /// The underlying error, which names the file and offset.
        source: Box<Error>,
    },
    /// The journal entries up to a `Seal` command cannot be written to a segment file. Retrying will not help until the
    /// cause is repaired.
    #[error(
        "shard {shard} cannot be sealed (seal {generation}), so its log entries are not moved to a segment file: \
         {what}"
    )]
    CannotSeal {
        /// The shard.
        shard: ShardId,
        /// The number of the oldest `Seal` command whose segment file has not been written yet.
        generation: u64,
        /// The reason.
        what: String,
    },
    /// A node's configured address is unusable.
    #[error("node {node} at {address:?}: {what}")]
    NodeAddress {
        /// The node.
        node: NodeId,
        /// The configured address.
        address: String,
        /// The reason.
        what: String,
    },
    /// Other nodes would not accept this node's certificate as its identity.
    #[error("the cluster certificate cannot be used: {what}")]
    Certificate {
        /// The reason.
        what: String,
    },
    /// Another node does not accept this node as a member of its cluster.
    #[error("node {node} rejected this node: {what}")]
    NotOneOfThem {
        /// The refusing node.
        node: NodeId,
        /// The reason.
        what: String,
    },
    /// An operator has removed this node from its cluster.
    #[error("node {node} was removed from its cluster; to add this machine again, join with an empty data directory")]
    Removed {
        /// This node.
        node: NodeId,
    },
    /// This node has lost its replica of a shard, and may not create it again under the same replica id.
    #[error(
        "this node has lost its replica of shard {shard}, and the shard's voters have changed since the cluster was \
         created: run `skein cluster replace` for this node, then join with an empty data directory"
    )]
    ReplicaLost {
        /// The shard.
        shard: ShardId,
    },
    /// Another process is running as this node: one of the two data directories is a copy of the other.
    #[error("node {node} is already running at {address}: a copy of its data directory cannot run as another node")]
    Twin {
        /// The node id that this process and another running process both use.
        node: NodeId,
        /// The address at which peers reach the other process that is running as this node.
        address: String,
    },
    /// A cluster node's journal is empty, although the node held replicas before. The node must join the cluster again.
    #[error("the journal of node {node} is empty, so its replicas are lost: the node must join its cluster again")]
    NoReplicas {
        /// This node.
        node: NodeId,
    },
    /// A cluster metadata item is too long, or there are too many items.
    #[error("cannot store cluster metadata {name:?}: the name or value is too long, or there are too many items")]
    NotTold {
        /// The name.
        name: String,
    },
    /// A leadership transfer failed.
    #[error("cannot transfer leadership of shard {shard} to node {to}: {what}")]
    NotHandedOver {
        /// The shard.
        shard: ShardId,
        /// The intended leader.
        to: NodeId,
        /// The reason.
        what: String,
    },
    /// No replica of the shard could answer a read.
    #[error("shard {shard} is unavailable: {why}")]
    Unreachable {
        /// The shard.
        shard: ShardId,
        /// Why the last attempt failed.
        why: String,
    },
    /// A replica ran a query, and the query failed.
    #[error("shard {shard}: {error}")]
    Query {
        /// The shard.
        shard: ShardId,
        /// The error that the query's handler returned.
        error: RequestError,
    },
    /// The shard has been split, and its children hold its data.
    #[error("shard {shard} has been split")]
    Retired {
        /// The shard.
        shard: ShardId,
    },
    /// The shard is not hosted here.
    #[error("shard {0} is not on this node")]
    NoSuchShard(ShardId),
    /// The node is in read-only recovery mode, and cannot find the cluster's list of shards in any shard that is still
    /// readable.
    #[error("no shard on this node has readable state: nothing can be served")]
    NothingSound,
    /// None of the data directories given to a recovery from a lost majority has a replica of some shards.
    #[error(
        "no data of shard {first} was found ({count} shards are missing in all): add the data directories of other \
         surviving nodes with --with, or restore a backup"
    )]
    NoSurvivingReplica {
        /// The missing shard with the lowest id.
        first: ShardId,
        /// The number of missing shards.
        count: usize,
    },
    /// A recovery from a lost majority cannot go on.
    #[doc(hidden)]
    #[error("{what}")]
    Recovery {
        /// The cause.
        what: String,
    },
    /// No local shard owns this hash bucket, because some of the cluster's shards are missing from this node's journal.
    #[error("no shard on this node owns bucket {0} (a hash range of conversations and users)")]
    NoOwner(Bucket),
    /// A thread could not be spawned, or has exited.
    #[error("the {what} thread failed: {source}")]
    Thread {
        /// The thread's purpose.
        what: &'static str,
        /// The cause.
        source: std::io::Error,
    },
    /// A log entry's payload cannot be decoded.
    #[error("shard {shard}, entry {index}: byte {offset}: expected {what}")]
    Malformed {
        /// The shard.
        shard: ShardId,
        /// The entry.
        index: LogIndex,
        /// Where decoding stopped.
        offset: usize,
        /// A description of what the decoder expected at that offset.
        what: &'static str,
    },
    /// The requested format level is newer than this build supports.
    #[error("format level {0} is unknown to this build, which knows levels up to {newest}", newest = Level::NEWEST)]
    UnknownLevel(Level),
    /// A state row stored in a segment file cannot be decoded.
    #[error("shard {shard}, state row {key} in a segment: byte {offset}: expected {what}")]
    Row {
        /// The shard.
        shard: ShardId,
        /// The row's key, in hexadecimal if the key itself cannot be decoded.
        key: String,
        /// The byte offset at which decoding of the row's value (or key) stopped.
        offset: usize,
        /// A description of what the decoder expected to find.
        what: &'static str,
    },
    /// State rows stored in segment files are individually readable but inconsistent with each other.
    #[error("shard {shard}: the state stored in segment files is inconsistent: {what}")]
    Rows {
        /// The shard.
        shard: ShardId,
        /// The inconsistency.
        what: String,
    },
    /// A record loaded into the in-memory window of recent message ids (used to detect retries) is inconsistent with
    /// the shard's state.
    #[error("shard {shard}, record {seq} of {conversation} in entry {index}: {what}")]
    Window {
        /// The shard.
        shard: ShardId,
        /// The record's conversation.
        conversation: ConversationId,
        /// The record.
        seq: SeqId,
        /// The log entry that holds the record.
        index: LogIndex,
        /// The reason.
        what: &'static str,
    },
    /// The state rows stored in segment files cannot be read at the moment.
    #[error("shard {shard}: the state stored in segments cannot be read: {source}")]
    SealedState {
        /// The shard.
        shard: ShardId,
        /// The cause.
        source: std::io::Error,
    },
    /// A read of state rows gave up, because the shard's segment files changed during every attempt.
    #[error(
        "shard {shard}: the sealed state changes faster than it can be read; try again (its segment files \
         changed during every attempt)"
    )]
    Restless {
        /// The shard.
        shard: ShardId,
    },
    /// A state store is corrupt. It is only a cache: discard it and rebuild it from segments.
    #[error("state store {path} of shard {shard}: {what}")]
    StoreDamaged {
        /// The file, relative to the data directory.
        path: String,
        /// The shard.
        shard: ShardId,
        /// The inconsistency.
        what: String,
    },
    /// A set of row changes (a delta) is out of order: it does not directly follow the last delta applied to the state
    /// store.
    #[error("state store {path}: {what}")]
    NotNext {
        /// The file, relative to the data directory.
        path: String,
        /// The reason.
        what: String,
    },
    /// A shard's journal does not continue where its segment files end: the journal or the segments are from a
    /// different point in time, or were removed.
    #[error(
        "shard {shard}: journal and segments are from different points in time: the segments end at entry {sealed}, \
         but the journal holds entries after {purged} up to {last}"
    )]
    Apart {
        /// The shard.
        shard: ShardId,
        /// The last log entry stored in segment files, or 0 if there is none.
        sealed: LogIndex,
        /// The last entry purged from the journal.
        purged: LogIndex,
        /// The last entry of the journal.
        last: LogIndex,
    },
    /// No consistent snapshot of all shards could be taken. In every attempt, some operation that spans shards was
    /// included on some of them but not on others.
    #[error(
        "no consistent snapshot of all shards in {attempts} attempts ({why}); check that all nodes are up and retry"
    )]
    NoCausalCut {
        /// The number of attempts that were made to take a consistent snapshot.
        attempts: u32,
        /// The reason why the last attempt to take a consistent snapshot failed.
        why: String,
    },
    /// The shard did not answer in time.
    #[error("shard {shard} did not {what} within {ms} ms")]
    Timeout {
        /// The shard.
        shard: ShardId,
        /// The operation that timed out.
        what: &'static str,
        /// The time limit that was exceeded, in milliseconds.
        ms: u64,
    },
}

impl Error {
    /// Whether part of the log is unreadable or corrupt.
    pub fn is_damage(&self) -> bool {
        match self {
            Error::Log(error) => error.is_damage(),
            Error::Query { error, .. } => error.code == Code::Damaged,
            Error::Unreadable { .. } | Error::Malformed { .. } | Error::Row { .. } | Error::Rows { .. } => true,
            _ => false,
        }
    }

    /// Wraps a corruption error as `Unreadable` for this conversation, and counts it in the metrics. Other errors are
    /// returned unchanged.
    pub fn of_read(self, shard: ShardId, conversation: ConversationId) -> Error {
        if !self.is_damage() || matches!(self, Error::Unreadable { .. }) {
            return self;
        }
        metrics::counter!("skein_damaged_reads_total", "shard" => shard.0.to_string()).increment(1);
        Error::Unreadable { shard, conversation, source: Box::new(self) }
    }
}

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a proposal was refused before it was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalError {
    /// The proposer's queue is full.
    QueueFull,
    /// The journal cannot guarantee space for the entry, or the shard has too much data that is not yet written to
    /// segment files.
    NoSpace,
    /// The command was refused because an earlier command in the same sender's ordered sequence of sends was not
    /// accepted.
    PredecessorFailed,
    /// The node is stopping or no longer leads the shard.
    NotLeading,
    /// The node is in read-only recovery mode.
    ReadOnly,
    /// The shard is damaged. Either it cannot read the part of its log that it needs to detect duplicate requests, or
    /// it has lost acknowledged entries and accepts nothing new.
    Damaged,
    /// The shard has been split. The command must be repeated at the child that owns its bucket.
    Retired,
}

impl ProposalError {
    /// The suggested delay before a retry.
    pub fn retry_after(self) -> Duration {
        match self {
            ProposalError::QueueFull | ProposalError::Retired => Duration::from_millis(50),
            ProposalError::NoSpace => Duration::from_secs(5),
            ProposalError::PredecessorFailed => Duration::ZERO,
            ProposalError::NotLeading => Duration::from_millis(200),
            ProposalError::Damaged | ProposalError::ReadOnly => Duration::from_secs(60),
        }
    }
}
