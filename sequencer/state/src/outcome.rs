//! The results of applying an entry: one outcome per command, and the records created.

use bytes::Bytes;
use logstore::id::{ConnectionId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, ShardId, TimeMs, UserId};
use logstore::{BodyPlace, RecordHead};
pub use skein_model::Kept;

use crate::Refusal;
use crate::row::TermId;

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command succeeded and has no result value.
    Done,
    /// The message is in the log, stored either by this command or by an earlier attempt.
    Sent(Stored),
    /// The account name has been claimed. `confirmed` is true once the account exists.
    Claimed {
        /// The account.
        user: UserId,
        /// Whether the account exists already.
        confirmed: bool,
    },
    /// The session was opened or renewed.
    Session,
    /// The group now exists. `seq` is the seq_id of the record that created it.
    Group {
        /// The seq_id of the record that describes the membership change.
        seq: SeqId,
        /// The users added to the group.
        added: Vec<UserId>,
        /// The users removed from the group.
        removed: Vec<UserId>,
    },
    /// The effects (cross-shard messages) have been applied, by this command or an earlier one. `last` is the sequence
    /// number of the last effect applied from the sending shard.
    Effects {
        /// The sequence number of the last effect (cross-shard message) applied. It acknowledges all earlier effects
        /// too.
        last: u64,
    },
    /// The command changed nothing and consumed no seq_id.
    Refused(Refusal),
}

impl Outcome {
    /// Heap memory owned by this value, in bytes.
    #[doc(hidden)]
    pub fn heap_bytes(&self) -> usize {
        match self {
            Outcome::Group { added, removed, .. } => size_of_val(&added[..]) + size_of_val(&removed[..]),
            _ => 0,
        }
    }
}

/// The seq_id, message id and time assigned to a stored message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The message's seq_id.
    pub seq: SeqId,
    /// The message id assigned by the server.
    pub server_msg_id: ServerMsgId,
    /// The timestamp of the log entry that holds the message.
    pub time: TimeMs,
    /// Whether this was a retry of a message that was already stored.
    pub duplicate: bool,
}

/// A conversation record that the state machine accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedRecord {
    /// The record's metadata, as assigned by the state machine.
    pub head: RecordHead,
    /// The connection that sent the record, or 0 if none.
    pub origin: ConnectionId,
    /// Byte offset, in the entry's payload, of the command that created the record.
    pub command_offset: u32,
    /// The record's body, if the state machine generated it. Otherwise the body is in the entry's payload at
    /// `head.body`.
    pub made_body: Option<Bytes>,
}

impl CommittedRecord {
    /// Returns the record's body without cloning a reference-counted buffer. The body is in the log entry's `payload`,
    /// or in `made_body` if the shard generated it.
    pub fn body<'a>(&'a self, payload: &'a [u8]) -> &'a [u8] {
        match self.head.body {
            BodyPlace::InEntry { offset, len } => &payload[offset as usize..(offset + len) as usize],
            BodyPlace::Made | BodyPlace::Sealed | BodyPlace::Removed => self.made_body.as_deref().unwrap_or_default(),
        }
    }
}

/// Text that was removed without a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Redacted {
    /// The messages or the nicknames of an erased user.
    User(UserId),
    /// Some or all of one record's text, or reactions to it.
    Record(ConversationId, SeqId),
}

/// A change of a member's delivered or read position in a conversation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CursorMoved {
    /// The conversation.
    pub conversation: ConversationId,
    /// The member.
    pub user: UserId,
    /// The last seq_id delivered to the member.
    pub delivered: SeqId,
    /// The last seq_id that the member has read.
    pub read: SeqId,
    /// The running total of the conversation's messages, up to the last record that the member has read. Only messages
    /// that can count as unread are included.
    pub read_ordinal: Ordinal,
    /// The member's own conversation settings, if they changed. Delivered only to that user's devices.
    pub kept: Option<Kept>,
}

/// The results of applying one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The shard.
    pub shard: ShardId,
    /// The entry.
    pub index: LogIndex,
    /// The entry's term.
    pub term: TermId,
    /// The log time after this entry.
    pub time: TimeMs,
    /// One outcome per command, in command order.
    pub outcomes: Vec<Outcome>,
    /// The records that this log entry added to conversations, in order.
    pub records: Vec<CommittedRecord>,
    /// Imported records, in order. They are stored but not delivered.
    pub imported: Vec<CommittedRecord>,
    /// Whether this log entry made imported conversations visible to users. No record is delivered to tell their
    /// members.
    pub opened: bool,
    /// Users for whom this log entry created a member row. A user is listed once for each conversation in which that
    /// happened.
    pub placed: Vec<UserId>,
    /// The shards that this entry added to the place index, each with the user who now has a conversation there.
    pub new_places: Vec<(UserId, ShardId)>,
    /// The delivered and read positions of members that this entry changed.
    pub cursors: Vec<CursorMoved>,
    /// The texts that this entry removed without a record that tells their readers.
    pub redacted: Vec<Redacted>,
    /// Whether effects (cross-shard messages) were added to or removed from the shard's outbox.
    pub outbox_changed: bool,
    /// Set if this entry contains a `Seal` command, which ends a generation: the run of entries that go into one
    /// segment file. The value is that generation's number. The whole entry belongs to that generation.
    pub sealed: Option<u64>,
}

impl Applied {
    /// Creates an empty `Applied`, which collects the results of applying the log entry at `index`.
    pub fn new(shard: ShardId, index: LogIndex, time: TimeMs) -> Applied {
        Applied {
            shard,
            index,
            term: TermId::UNKNOWN,
            time,
            outcomes: Vec::new(),
            records: Vec::new(),
            imported: Vec::new(),
            opened: false,
            placed: Vec::new(),
            new_places: Vec::new(),
            cursors: Vec::new(),
            redacted: Vec::new(),
            outbox_changed: false,
            sealed: None,
        }
    }
}
