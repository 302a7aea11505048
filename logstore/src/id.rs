//! Id types, re-exported from [`skein_ids`].
//!
//! Record headers consist of these ids. `logstore` treats them as opaque: it compares and stores them, but knows
//! nothing about users or peers.

pub use skein_ids::{
    BodyHash, Bucket, ClientMsgId, ConnectionId, ConversationId, ConversationName, HistoryId, LogId, LogIndex, MediaId,
    NodeId, Ordinal, ReplicaId, SegmentOrdinal, SeqId, ServerMsgId, ShardId, Term, TimeMs, UserId,
};
