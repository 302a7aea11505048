//! The id types of Skein, an instant-messaging server. Its storage, its protocol and its clients share them.
//!
//! Each kind of id is a newtype. A [`ConversationId`] names a conversation, a [`SeqId`] a position in it, and a
//! [`UserId`] an account. [`RecordKind`] is the type of a record.
//!
//! ```
//! use skein_ids::{ConversationId, ConversationName, UserId};
//!
//! let (ada, bob) = (UserId(3), UserId(7));
//! let conversation = ConversationId::direct(bob, ada);
//! assert_eq!(conversation.name(), Some(ConversationName::Direct(ada, bob)));
//! ```

mod id;
mod imported;
mod kind;

pub use id::{
    BodyHash, Bucket, ClientMsgId, ConnectionId, ConversationId, ConversationName, HistoryId, LogId, LogIndex, MediaId,
    NodeId, Ordinal, ReplicaId, SegmentOrdinal, SeqId, ServerMsgId, ShardId, Term, TimeMs, UserId,
};
pub use kind::RecordKind;
