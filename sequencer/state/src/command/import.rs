//! Commands that import exported data into a running cluster.
//!
//! ```text
//!   Ids, Name, Account          Begin ──▶ Members, Record ... ──▶ End         Relation
//!   in every shard, at homes    the conversation is hidden    └─▶ GiveUp      at homes, when all are there
//! ```
//!
//! In the diagram, a "home" is the shard that stores a name or an account.
//!
//! Invariants: every step is idempotent, so an interrupted import is resumed by running it again. Ids, seq_ids,
//! ordinals (running message counts) and times are preserved from the export.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{BodyHash, ClientMsgId, ConversationId, Ordinal, SeqId, ServerMsgId, TimeMs, UserId};
use skein_model::ImportId;

use super::plain_import::PlainStep;
use crate::codec::{Field, Fields, ListItem, Malformed, RemainingBytes, Sink, layouts};
use crate::row::codec::StateRow;
use crate::row::{
    Ban, Changed, Contact, ConversationRow, MemberRow, MessageKey, NameRow, Reactor, RelationRow, Report, ReportLog,
    UserRow,
};

/// One of the commands that make up an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Import {
    /// Marks the record ids and user ids up to the given values as used, because the exporting system has already
    /// issued them. This command is sent to every shard before any other import command.
    Ids {
        /// The highest record id in the imported data.
        last_record: ServerMsgId,
        /// The highest user id in the imported data.
        last_user: UserId,
    },
    /// Imports an account on the shard that owns its id. Does nothing if the same account already exists.
    Account {
        /// The account's user id.
        user: UserId,
        /// The state row of the imported account. Any sign-in sessions in the row are ignored.
        row: UserRow,
    },
    /// Imports an account's external id, on the shard that stores the account. An [`Import::Name`] must have reserved
    /// the id's key.
    ExternalId {
        /// The account.
        user: UserId,
        /// The id.
        id: String,
    },
    /// Imports the ownership of an account name, on the shard that stores that name.
    Name {
        /// The name.
        name: String,
        /// The name's state row, which identifies the account that owns the name.
        row: NameRow,
    },
    /// Imports the state that one user keeps about a 1:1 conversation, on the shard that stores their account. If that
    /// state already exists, it is kept.
    Relation {
        /// The user.
        user: UserId,
        /// The other participant.
        peer: UserId,
        /// The stored state of the relationship between `user` and `peer`.
        row: RelationRow,
    },
    /// Starts importing a conversation that is absent or empty. It stays hidden until its [`Import::End`].
    Begin {
        /// The conversation.
        conversation: ConversationId,
        /// The import that this step belongs to.
        import: ImportId,
        /// The conversation's state row, as exported. This import command ignores the row's field for the newest
        /// seq_id.
        row: ConversationRow,
    },
    /// Imports a conversation's current and former members. Importing a blank row (that of a user who was never a
    /// member) removes a previously imported member.
    Members {
        /// The conversation.
        conversation: ConversationId,
        /// The import that this step belongs to.
        import: ImportId,
        /// Each member's user id and complete state row.
        members: Vec<(UserId, MemberRow)>,
    },
    /// Imports the edit and reaction state of some messages. The edits themselves are imported as records.
    Changes {
        /// The conversation.
        conversation: ConversationId,
        /// The import that this step belongs to.
        import: ImportId,
        /// The edits and reactions to import, for each message that has any.
        messages: Vec<Changed>,
        /// The users who reacted, by message.
        reactors: Vec<(SeqId, Reactor)>,
    },
    /// Imports recalled messages or hidden records that are stored in pages. The row of the conversation or member,
    /// which is imported first, gives their range.
    #[doc(hidden)]
    Paged {
        /// The conversation.
        conversation: ConversationId,
        /// The import that this step belongs to.
        import: ImportId,
        /// The member who has hidden the records, or 0 for recalled messages.
        user: UserId,
        /// The seq_ids.
        seqs: Vec<SeqId>,
    },
    /// Imports the conversation's next record.
    Record(ImportedRecord),
    /// Stores a user's ban from a group that is being imported.
    Ban {
        /// The group.
        conversation: ConversationId,
        /// The id of the import.
        import: ImportId,
        /// The banned user.
        user: UserId,
        /// The ban. `None` takes it back, before the import is aborted.
        ban: Option<Ban>,
    },
    /// Completes the conversation's import and makes it visible.
    End {
        /// The conversation.
        conversation: ConversationId,
        /// The import that this step belongs to.
        import: ImportId,
        /// The seq_id of the conversation's newest record, or 0 if it has none.
        last_seq: SeqId,
        /// The number of the conversation's messages that are of a kind that can count as unread.
        last_ordinal: Ordinal,
        /// The time of the conversation's newest record.
        last_time: TimeMs,
        /// The number of members that the imported group now has, or 0 if the conversation is not a group.
        members: u32,
    },
    /// Aborts an unfinished import. The imported records are removed, and the conversation returns to its earlier
    /// state, except that their seq_ids are not reused. For a group, the members are removed before this command.
    GiveUp {
        /// The conversation.
        conversation: ConversationId,
        /// The import to abort.
        import: ImportId,
    },
    /// Adds a report to the queue, under the next number. Does nothing if the queue already has it.
    #[doc(hidden)]
    Report(Box<Report>),
    /// Imports a user's contact. Whatever they have set for `peer` in this cluster is kept.
    #[doc(hidden)]
    Contact { user: UserId, peer: UserId, contact: Contact },
    /// A step of an import from another system.
    #[doc(hidden)]
    Plain(PlainStep),
}

layouts! {
    Import;
    since FIRST {
        30 => Import::Ids { last_record, last_user };
        31 => Import::Account { user, row };
        32 => Import::Name { name, row };
        33 => Import::Relation { user, peer, row };
        34 => Import::Begin { conversation, import, row };
        35 => Import::Members { conversation, import, members };
        37 => Import::End { conversation, import, last_seq, last_ordinal, last_time, members };
        38 => Import::GiveUp { conversation, import };
        64 => Import::Changes { conversation, import, messages, reactors };
    }
    since EIGHTH {
        172 => Import::Ban { conversation, import, user, ban };
        192 => Import::Paged { conversation, import, user, seqs };
        205 => Import::Report(report);
        213 => Import::ExternalId { user, id };
    }
    since TENTH {
        248 => Import::Contact { user, peer, contact };
    }
    nested Record(ImportedRecord);
    nested Plain(PlainStep);
}

/// An imported record, with all the ids and times that the exporting system assigned to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedRecord {
    /// The record's conversation.
    pub conversation: ConversationId,
    /// The import that the record belongs to.
    pub import: ImportId,
    /// The record's seq_id.
    pub seq: SeqId,
    /// The number of the conversation's messages that can count as unread, up to and including this record.
    pub ordinal: Ordinal,
    /// The record's kind.
    pub kind: RecordKind,
    /// The record's sender.
    pub sender: UserId,
    /// The message id assigned by the exporting server.
    pub server_msg_id: ServerMsgId,
    /// The message id chosen by the sender.
    pub client_msg_id: ClientMsgId,
    /// A hash of the message's body. It tells a retry apart from a different message that reuses the same message id.
    pub body_hash: BodyHash,
    /// When the exporting server accepted the record.
    pub time: TimeMs,
    /// The record's body, or `None` if the body was removed.
    pub body: Option<Bytes>,
}

layouts! {
    ImportedRecord;
    since FIRST {
        36 => ImportedRecord {
            conversation, import, seq, ordinal, sender, server_msg_id, client_msg_id, body_hash, time, kind, body: RemainingBytes,
        };
    }
}

impl ImportedRecord {
    /// Whether the sender's id is valid for this conversation. The state machine refuses the record otherwise.
    pub fn has_possible_sender(&self) -> bool {
        MessageKey { conversation: self.conversation, sender: self.sender, id: self.client_msg_id }
            .is_possible(crate::Level::NEWEST)
    }
}

impl Import {
    /// Returns the conversation id whose shard must apply this import step. `None` means that every shard applies the
    /// step.
    pub fn place(&self) -> Option<ConversationId> {
        Some(match self {
            Import::Ids { .. } => return None,
            Import::Account { user, .. } | Import::Relation { user, .. } => ConversationId::system(*user),
            Import::ExternalId { user, .. } | Import::Contact { user, .. } => ConversationId::system(*user),
            Import::Name { name, .. } => crate::row::name_home(name),
            Import::Begin { conversation, .. }
            | Import::Members { conversation, .. }
            | Import::Ban { conversation, .. }
            | Import::Changes { conversation, .. }
            | Import::Paged { conversation, .. }
            | Import::End { conversation, .. }
            | Import::GiveUp { conversation, .. } => *conversation,
            Import::Record(record) => record.conversation,
            Import::Plain(step) => step.place(),
            Import::Report(_) => ReportLog::conversation(),
        })
    }
}

/// Implements `Field` for imported state rows: a length, then the row as encoded in segment files. For a row type whose
/// fields were added at different format levels, also pass the function that returns a row's level.
macro_rules! row_fields {
    ($($row:ty $(=> $level:path)?),*) => { $(
        impl Field for $row {
            fn write_to(&self, out: &mut impl Sink) {
                let bytes = StateRow::encode(self);
                out.count(bytes.len());
                out.put(&bytes);
            }

            fn read_from(f: &mut Fields<'_>) -> Result<Self, Malformed> {
                let len = f.u32()? as usize;
                let begin = f.at();
                let bytes = f.take(len, "a state row as long as its length prefix states")?;
                Self::read_value(bytes).map_err(|bad| Malformed { offset: begin + bad.offset, what: bad.what })
            }

            $(fn min_level(&self) -> $crate::Level {
                $level(self)
            })?
        }
    )* };
}

row_fields!(ConversationRow => ConversationRow::import_level, MemberRow => MemberRow::level, NameRow, RelationRow);
row_fields!(UserRow => UserRow::level);

impl ListItem for MemberRow {
    const LEN_MIN: usize = 4;
}

impl ImportedRecord {
    /// The root of the thread in which the record is a reply.
    pub(crate) fn thread(&self) -> Option<SeqId> {
        skein_model::ThreadedExtras::root_of(self.kind, self.body.as_ref()?).filter(|root| *root < self.seq)
    }
}
