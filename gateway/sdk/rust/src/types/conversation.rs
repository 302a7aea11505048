//! A row of the user's conversation list.

use skein_ids::{ConversationId, Ordinal, SeqId, TimeMs, UserId};
use skein_model::Marks;
use skein_protocol::convert::member::marks_from_wire;
use skein_protocol::proto;

use crate::convert::decode_conversation_id;
use crate::{Error, Record};

/// A conversation as this user sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conversation {
    /// The conversation's id.
    pub conversation: ConversationId,
    /// The seq_id of the newest record that this user may see.
    pub head: SeqId,
    /// The number of countable messages (those that count as unread) up to and including the newest record, `head`.
    pub head_ordinal: Ordinal,
    /// When the conversation's newest record was stored.
    pub last_time: TimeMs,
    /// The seq_id up to which this user has read.
    pub read: SeqId,
    /// The seq_id up to which this user has received records.
    pub delivered: SeqId,
    /// Number of messages from other users that count as unread and come after the `read` position.
    pub unread: u64,
    /// Number of unread records that mention this user.
    pub mentions: u64,
    /// Whether the user is currently a member.
    pub active: bool,
    /// The first seq_id that this user may see.
    pub visible_from: SeqId,
    /// The group's name.
    pub title: String,
    /// The other user in a 1:1 conversation. 0 for a group.
    pub peer: UserId,
    /// Current number of members. 0 if this user is not a member.
    pub member_count: u32,
    /// The index in the shard's log at which the server read this conversation's state.
    pub as_of: u64,
    /// The number of the conversation's shard. The session cursor (the device's sync position) has one position per
    /// shard, identified by this number.
    pub slot: u32,
    /// The newest record. Set only in conversation lists.
    pub last: Option<Record>,
    /// This user's settings for the conversation.
    pub marks: Marks,
    /// The seq_ids of the records that this user has hidden from their own view of the conversation.
    pub hidden: Vec<SeqId>,
    /// Lifetime of new messages, in milliseconds. 0 means forever.
    pub lifetime_ms: u64,
    /// This user's draft. Empty if there is none.
    pub draft: String,
}

impl TryFrom<proto::Conversation> for Conversation {
    type Error = Error;

    fn try_from(row: proto::Conversation) -> Result<Conversation, Error> {
        Ok(Conversation {
            conversation: decode_conversation_id(&row.conversation)?,
            head: SeqId(row.head_seq),
            head_ordinal: Ordinal(row.head_ordinal),
            last_time: TimeMs(row.last_time_ms),
            read: SeqId(row.read_seq),
            delivered: SeqId(row.delivered_seq),
            unread: row.unread,
            mentions: row.mentions,
            marks: marks_from_wire(row.marks.unwrap_or_default()),
            hidden: row.hidden.into_iter().map(SeqId).collect(),
            draft: row.draft,
            active: row.active,
            visible_from: SeqId(row.visible_from),
            title: row.title,
            peer: UserId(row.peer),
            member_count: row.member_count,
            as_of: row.as_of,
            slot: row.slot,
            last: row.last.map(|last| Record::try_from(*last)).transpose()?,
            lifetime_ms: row.lifetime_ms,
        })
    }
}
