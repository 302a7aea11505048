//! Commands that send, recall, edit and react to messages. The encoding of a send is in `batch`.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{BodyHash, ClientMsgId, ConnectionId, ConversationId, Ordinal, SeqId, TimeMs, UserId};

use crate::codec::{RemainingBytes, layout};
use crate::row::EditBody;
use crate::row::codec::EditBodyPrefix;

/// A message to append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Send {
    /// The target conversation.
    pub conversation: ConversationId,
    /// The sender.
    pub sender: UserId,
    /// The connection that sent the message, or 0 if none. That connection gets the send response, and the message is
    /// not delivered to it.
    pub origin: ConnectionId,
    /// Idempotency key, unique within (conversation, sender).
    pub client_msg_id: ClientMsgId,
    /// The record kind, which must be one that counts towards unread totals.
    pub kind: RecordKind,
    /// Hash of kind and body, see [`Send::hash_of`].
    pub body_hash: BodyHash,
    /// The number of the newest segment file that the proposing node searched for a duplicate of this message, or 0 if
    /// it did not search (the fast path). The search is needed only if the message id is older than the in-memory
    /// deduplication window.
    pub checked_upto: u64,
    /// The message body. The shard reads only the thread in its extras.
    pub body: Bytes,
}

impl Send {
    /// The hash that distinguishes a retry from a different message with the same id.
    pub fn hash_of(kind: RecordKind, body: &[u8]) -> BodyHash {
        BodyHash(xxhash_rust::xxh3::xxh3_64_with_seed(body, u64::from(kind.0)))
    }
}

/// Recalls a message. The proposer reads the message's details from the log, where they cannot change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recall {
    /// The message's conversation.
    pub conversation: ConversationId,
    /// The recalling user.
    pub actor: UserId,
    /// Idempotency key, unique within (conversation, actor).
    pub request: ClientMsgId,
    /// How far the proposing node searched the segment files for an earlier use of the idempotency key. See
    /// [`Send::checked_upto`].
    pub checked_upto: u64,
    /// The message's seq_id.
    pub seq: SeqId,
    /// The message's position among the messages that count towards unread totals. Only such messages can be recalled,
    /// so this number is enough to identify the message.
    pub ordinal: Ordinal,
    /// The message's sender.
    pub sender: UserId,
    /// Whether an operator is recalling the message on the sender's behalf.
    pub by_operator: bool,
}

layout!(Recall { conversation, actor, request, checked_upto, seq, ordinal, sender, by_operator });

/// Replaces a message's content. The proposer has already looked up the message's sender in the log. That check stays
/// valid, because a message's sender never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    /// The message's conversation.
    pub conversation: ConversationId,
    /// The editing user, who is also the message's sender.
    pub actor: UserId,
    /// Idempotency key, unique within (conversation, actor).
    pub request: ClientMsgId,
    /// How far the proposing node searched the segment files for an earlier use of the idempotency key. Set by the
    /// proposer. See [`Send::checked_upto`].
    pub checked_upto: u64,
    /// The edit is refused if the timestamp of the shard's log is later than this. 0 means no deadline.
    pub until: TimeMs,
    /// The message's seq_id.
    pub seq: SeqId,
    /// The message's new kind. It may differ from the old one only in whether the body carries extras (metadata such as
    /// a quote).
    pub kind: RecordKind,
    /// The complete new body of the edited message.
    pub content: Bytes,
}

// The encoded fields `kind`, `seq` and `content` are reused as the body of the record that the edit appends to the
// conversation.
layout!(Edit { conversation, actor, request, checked_upto, until, kind: EditBodyPrefix, seq, content: RemainingBytes });

impl Edit {
    /// The hash that distinguishes a retry of this edit from a different request with the same id.
    pub fn hash(&self) -> BodyHash {
        Send::hash_of(RecordKind::EDIT, &EditBody { seq: self.seq, kind: self.kind, content: &self.content }.encode())
    }
}

/// Adds or removes a user's reaction to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct React {
    /// The message's conversation.
    pub conversation: ConversationId,
    /// The reacting user.
    pub actor: UserId,
    /// Idempotency key, unique within (conversation, actor).
    pub request: ClientMsgId,
    /// How far the proposing node searched the segment files for an earlier use of the idempotency key. Set by the
    /// proposer. See [`Send::checked_upto`].
    pub checked_upto: u64,
    /// The message's seq_id.
    pub seq: SeqId,
    /// The reaction: an emoji or a short word. Its length has already been checked.
    pub text: String,
    /// True to add the reaction, false to remove it.
    pub is_added: bool,
}

layout!(React { conversation, actor, request, checked_upto, seq, is_added, text });

impl React {
    /// The hash that distinguishes a retry from a different request with the same id.
    pub fn hash(&self) -> BodyHash {
        let what = [&self.seq.0.to_le_bytes()[..], &[u8::from(self.is_added)], self.text.as_bytes()].concat();
        Send::hash_of(RecordKind::REACTED, &what)
    }
}

/// Appends one record with the current reaction counts of a message in a large group, if they have not been published
/// yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CountReactions {
    /// The message's conversation.
    pub conversation: ConversationId,
    /// One of the users who reacted. The appended record names this user as its sender.
    pub actor: UserId,
    /// The idempotency key of the appended record. The server generates it, not a client.
    pub request: ClientMsgId,
    /// How far the segment files were searched for a duplicate of this request, as in [`Send::checked_upto`]. The
    /// proposing node sets it.
    pub checked_upto: u64,
    /// The message's seq_id.
    pub seq: SeqId,
}

layout!(CountReactions { conversation, actor, request, checked_upto, seq });

impl CountReactions {
    /// The hash that distinguishes a retry from a different request with the same id.
    pub fn hash(&self) -> BodyHash {
        Send::hash_of(RecordKind::REACTED, &self.seq.0.to_le_bytes())
    }
}
