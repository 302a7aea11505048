//! The keys of state rows.

use logstore::id::LogIndex;
use logstore::id::{Bucket, ConversationId, MediaId, SeqId, ShardId, UserId};

use crate::row::{ChangesRow, ReportKey, ReportLog, SeqPage};

/// The key of one state row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// A conversation.
    Conversation(ConversationId),
    /// A member's row.
    Member(ConversationId, UserId),
    /// An account.
    User(UserId),
    /// An account name that has been reserved or is in use.
    Name(String),
    /// One user's side of a 1:1 conversation with another user. It is stored on the shard that holds the first user's
    /// account.
    Relation(UserId, UserId),
    /// The outbox of effects (messages between shards) for the given shard, with the range of sequence numbers that are
    /// pending.
    Outbox(ShardId),
    /// The key of a page of messages (effects) that await delivery to another shard. A message's page number is its
    /// sequence number divided by [`OutboxRow::PAGE_LEN`](crate::state::OutboxRow::PAGE_LEN). Pages exist only in
    /// segment files. In memory, all messages for one shard are in a single row.
    OutboxPage(ShardId, u64),
    /// How far this shard has applied the cross-shard messages (effects) sent by the given shard.
    Inbox(ShardId),
    /// The shard's metadata row: its buckets, bucket table epoch, history id, log time, start of the dedup window and
    /// last server_msg_id.
    Shard,
    /// Tells compaction that a conversation's oldest records were trimmed. This row exists only in segment files (such
    /// rows are called notes). In memory, the conversation's own row records how far it was trimmed.
    Trimmed(Bucket, ConversationId),
    /// Tells compaction that a message was recalled. This row exists only in segment files.
    Recalled(Bucket, ConversationId, SeqId),
    /// A permanent row which records that a user's messages were erased. While the erasure is in progress, the shard's
    /// metadata row lists it too.
    Erased(UserId),
    /// A membership index entry, which records that a user has a member row in a conversation. Written once, when that
    /// member row is created. It exists only in segments; memory has its own index instead.
    Place(UserId, ConversationId),
    /// The key of the row that holds the shard-wide counters. A segment without this row was written before the
    /// membership index (`Place` rows) existed.
    Figures,
    /// The cluster metadata: nodes, gateways and cluster-wide settings.
    Facts,
    /// The edit and reaction state of a page of messages with consecutive seq_ids; see [`ChangesRow::page_of`].
    Changes(ConversationId, u64),
    /// The key of a row that lists some of the users who reacted to a message. The users are split across several such
    /// rows; see [`ReactorsRow::part_of`](crate::state::ReactorsRow::part_of).
    Reactors(ConversationId, SeqId, u8),
    /// A list of push tokens. The key is a conversation id, derived either from the tokens' user or from a token
    /// itself.
    PushTokens(ConversationId),
    /// The positions of this shard's log followers (push notifications and webhooks).
    Followers,
    /// The key of an uploaded file's row, on the shard that stores its owner's account.
    Media(MediaId),
    /// The key of the row that records how much media a user has uploaded.
    Uploads(UserId),
    /// The key of a row that tells compaction when a conversation's messages expire. The row exists only in segment
    /// files.
    Lifetimes(ConversationId),
    /// The key of a row that tells compaction to drop a copy of an erased user's text. The row exists only in segment
    /// files.
    Redacted(Box<RedactionTarget>),
    /// The cluster map. Only the meta shard has this row.
    ClusterMap,
    /// A user's row of the place index: the other shards on which they have a conversation. It is stored on the shard
    /// that holds their account.
    UserShards(UserId),
    /// A user's ban from a group.
    Ban(ConversationId, UserId),
    /// A page of a conversation's recalled messages (with user 0), or of the records that a member has hidden.
    #[doc(hidden)]
    SeqPage(ConversationId, UserId, u32),
    /// A page of the older messages that refer to a file.
    #[doc(hidden)]
    MediaPage(MediaId, u32),
    /// A row of the queue of reports.
    #[doc(hidden)]
    Reports(ReportKey),
    /// An account's external id. It is stored on the shard that holds the account.
    #[doc(hidden)]
    ExternalId(UserId),
}

impl Key {
    /// The key of the row that records, for compaction, that a conversation was trimmed.
    pub fn trimmed(conversation: ConversationId) -> Key {
        Key::Trimmed(conversation.bucket(), conversation)
    }

    /// The key of the row that records, for compaction, that a message was recalled.
    pub fn recalled(conversation: ConversationId, seq: SeqId) -> Key {
        Key::Recalled(conversation.bucket(), conversation, seq)
    }

    /// The key of the row with a message's edit and reaction state.
    pub fn changes(conversation: ConversationId, seq: SeqId) -> Key {
        Key::Changes(conversation, ChangesRow::page_of(seq))
    }

    /// The key of the page that would hold `seq`, among the records that `user` has hidden or, for
    /// [`SeqPage::RECALLS`], among the recalled messages.
    #[doc(hidden)]
    pub fn seq_page(conversation: ConversationId, user: UserId, seq: SeqId) -> Key {
        Key::SeqPage(conversation, user, SeqPage::number_of(seq))
    }

    /// The bucket whose owner stores this row. `None` for a row that describes a whole shard.
    #[doc(hidden)]
    pub fn bucket(&self) -> Option<Bucket> {
        match self {
            Key::Conversation(id)
            | Key::Member(id, _)
            | Key::Ban(id, _)
            | Key::Place(_, id)
            | Key::Changes(id, _)
            | Key::Reactors(id, ..)
            | Key::SeqPage(id, ..)
            | Key::Lifetimes(id)
            | Key::PushTokens(id) => Some(id.bucket()),
            Key::Trimmed(bucket, _) | Key::Recalled(bucket, ..) => Some(*bucket),
            Key::User(user)
            | Key::Relation(user, _)
            | Key::Uploads(user)
            | Key::UserShards(user)
            | Key::ExternalId(user) => Some(ConversationId::system(*user).bucket()),
            Key::Name(name) => Some(name_home(name).bucket()),
            Key::Media(media) | Key::MediaPage(media, _) => Some(media.home()),
            Key::Reports(_) => Some(ReportLog::conversation().bucket()),
            Key::Redacted(target) => match &**target {
                RedactionTarget::Record(id, ..) => Some(id.bucket()),
                RedactionTarget::Row(key) => key.bucket(),
                RedactionTarget::Searched(..) => None,
            },
            Key::Outbox(_) | Key::OutboxPage(..) | Key::Inbox(_) => None,
            Key::Shard | Key::Figures | Key::Facts | Key::Followers | Key::Erased(_) | Key::ClusterMap => None,
        }
    }

    /// Whether this is the key of a note: a row that exists only in segments for compaction to read, and is not part of
    /// the state.
    pub fn is_note(&self) -> bool {
        matches!(self, Key::Trimmed(..) | Key::Recalled(..) | Key::Erased(_) | Key::Lifetimes(_) | Key::Redacted(_))
    }
}

/// The data that compaction must drop, as named in the key of a `Key::RedactionTarget` row. That row's value is the index of
/// the log entry that created the row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum RedactionTarget {
    /// Drops a part of a record's body, such as a quote; see [`Redaction::Record`](crate::Redaction::Record).
    Record(ConversationId, SeqId, u64),
    /// Drops the versions of this row that were written to segments before the log entry that requested the redaction.
    Row(Key),
    /// Marks that the search for copies of an erased user's text is complete, and that a redaction is recorded for
    /// every copy found. The fields are the user and the index of the log entry that requested the erasure.
    Searched(UserId, LogIndex),
}

impl Key {
    /// Whether the row with this key may hold user-written text, or refer to rows that do.
    pub fn may_hold_words(&self) -> bool {
        let of_people = matches!(self, Key::User(_) | Key::PushTokens(_) | Key::Media(_) | Key::OutboxPage(..));
        let is_report = matches!(self, Key::Reports(ReportKey::Report(_)));
        of_people
            || is_report
            || matches!(self, Key::ExternalId(_))
            || matches!(
                self,
                Key::Conversation(_) | Key::Member(..) | Key::Ban(..) | Key::Changes(..) | Key::Reactors(..)
            )
    }
}

/// Returns a synthetic conversation id for an account name. The id's hash bucket determines which shard stores the
/// reservation of that name.
pub fn name_home(name: &str) -> ConversationId {
    ConversationId::group(xxhash_rust::xxh3::xxh3_64(name.as_bytes()) & (ConversationId::ID_LIMIT - 1))
}
