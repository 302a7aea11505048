//! Records, the items of a conversation, and pages of them.

use bytes::Bytes;
use skein_ids::{ClientMsgId, ConversationId, Ordinal, RecordKind, SeqId, ServerMsgId, TimeMs, UserId};
use skein_model::{BanChange, Changes, Extras, GroupEdited, ReactionCount};
use skein_protocol::convert::{group, message};
use skein_protocol::proto;

use crate::convert::{
    client_msg_id, conversation_id_to_wire, decode_conversation_id, decode_record_kind, try_convert_all,
    user_ids_from_wire,
};
use crate::{Error, Outgoing, Stored};

/// A record of a conversation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The conversation that the record belongs to.
    pub conversation: ConversationId,
    /// The record's position in the conversation.
    pub seq_id: SeqId,
    /// Number of countable messages (those that count as unread) up to this record. 0 if unknown, for example in a
    /// message that this device sent while it did not have the preceding record.
    pub ordinal: Ordinal,
    /// The record kind, such as text, custom or membership. It may be a kind that this client does not know.
    pub kind: RecordKind,
    /// The sender.
    pub sender: UserId,
    /// The id that the server assigned to the record.
    pub server_msg_id: ServerMsgId,
    /// The idempotency key that the sender chose.
    pub client_msg_id: ClientMsgId,
    /// The record's timestamp, from the shard's log clock. It goes back only when a wrong clock is corrected.
    pub sent_at: TimeMs,
    /// The record's body.
    pub content: Bytes,
    /// The change to the group's members, if this record describes one.
    pub membership: Option<Membership>,
    /// Whether the record's content was permanently removed, by a recall or an erasure.
    pub removed: bool,
    /// Set for a recall record.
    pub recalled: Option<Recalled>,
    /// Set for a record that changes a group.
    pub group: Option<GroupEdited>,
    /// The message's optional metadata: mentions, quoted message and preview text.
    pub extras: Extras,
    /// Set for a record that changes an earlier message.
    pub change: Option<MessageChange>,
    /// The message's edits and reactions, as of the time the record was read from the server. The record's `content`
    /// field holds the newest version.
    pub changes: Changes,
    /// When the message disappears for everyone. 0 means never, except in messages sent from this device. There, 0
    /// means that the time is unknown, and the conversation's message lifetime applies.
    pub expires_at: TimeMs,
}

impl Record {
    /// Returns the text of a text message, or the new text if this record is an edit of a text message.
    pub fn text(&self) -> Option<&str> {
        (self.content_kind() == RecordKind::TEXT && !self.removed)
            .then(|| std::str::from_utf8(&self.content).ok())
            .flatten()
    }

    /// Builds the record for a message that this device sent.
    pub fn of_own(message: &Outgoing, stored: Stored, sender: UserId) -> Record {
        Record {
            conversation: message.conversation,
            seq_id: stored.seq_id,
            ordinal: Ordinal(0),
            kind: message.kind,
            sender,
            server_msg_id: stored.server_msg_id,
            client_msg_id: message.client_msg_id,
            sent_at: stored.time,
            content: message.content.clone(),
            membership: None,
            removed: false,
            recalled: None,
            group: None,
            extras: Extras { stream: 0, ..message.extras.clone() },
            change: None,
            changes: Changes::default(),
            expires_at: TimeMs(0),
        }
    }
}

impl TryFrom<proto::Record> for Record {
    type Error = Error;

    fn try_from(record: proto::Record) -> Result<Record, Error> {
        if record.seq_id == 0 {
            return Err(Error::Protocol("the server sent a record without a seq_id".into()));
        }
        Ok(Record {
            conversation: decode_conversation_id(&record.conversation)?,
            seq_id: SeqId(record.seq_id),
            ordinal: Ordinal(record.ordinal),
            kind: decode_record_kind(record.kind)?,
            sender: UserId(record.sender),
            server_msg_id: ServerMsgId(record.server_msg_id),
            client_msg_id: client_msg_id(&record.client_msg_id)?,
            sent_at: TimeMs(record.sent_at_ms),
            content: record.content,
            membership: record.membership.map(Membership::from),
            removed: record.removed,
            recalled: record.recalled.map(Recalled::from),
            group: record.group.and_then(group::edited_from_wire),
            extras: record.extras.unwrap_or_default(),
            change: MessageChange::from_wire(record.edited, record.reacted)?,
            changes: record.changes.map(message::changes_from_wire).unwrap_or_default(),
            expires_at: TimeMs(record.expires_at_ms),
        })
    }
}

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The user who made the change.
    pub actor: UserId,
    /// Users who are members from this record on.
    pub joined: Vec<UserId>,
    /// Users who leave the group with this record, which is the last record they can see.
    pub left: Vec<UserId>,
    /// The new owner, if the previous owner left. 0 if unchanged.
    pub owner: UserId,
    /// The bans that the record imposes or lifts. Those of the banned users who were members are in `left` too.
    pub bans: Option<Box<BanChange>>,
}

impl From<proto::Membership> for Membership {
    fn from(change: proto::Membership) -> Membership {
        let (joined, left) = (user_ids_from_wire(change.joined), user_ids_from_wire(change.left));
        let bans = change.bans.map(|bans| Box::new(group::bans_from_wire(*bans)));
        Membership { actor: UserId(change.actor), joined, left, owner: UserId(change.owner), bans }
    }
}

/// A message that was recalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recalled {
    /// The recalled message's position in the conversation.
    pub seq_id: SeqId,
    /// The recalled message's position among the conversation's countable messages (those that count as unread).
    pub ordinal: Ordinal,
    /// The user who sent the recalled message.
    pub sender: UserId,
    /// Whether an operator recalled the message. If `false`, it was recalled by the user who sent the recall record.
    pub by_operator: bool,
}

impl From<proto::Recalled> for Recalled {
    fn from(recalled: proto::Recalled) -> Recalled {
        Recalled {
            seq_id: SeqId(recalled.seq_id),
            ordinal: Ordinal(recalled.ordinal),
            sender: UserId(recalled.sender),
            by_operator: recalled.by_operator,
        }
    }
}

/// A change that a record makes to an earlier message in its conversation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageChange {
    /// An edit. The edit record holds the message's complete new content. If the edit record's content was removed,
    /// fetch the edited message again.
    Edited {
        /// The seq_id of the edited message.
        seq_id: SeqId,
        /// The message's kind, which an edit does not change.
        kind: RecordKind,
    },
    /// The message's reactions changed.
    Reacted {
        /// The seq_id of the message whose reactions changed.
        seq_id: SeqId,
        /// The sender's reaction, and whether they removed it. `None` if the record covers reactions by several users.
        by_sender: Option<(String, bool)>,
        /// The message's current reaction counts. `is_own` is not set here.
        counts: Vec<ReactionCount>,
    },
}

impl MessageChange {
    /// The seq_id of the changed message.
    pub fn seq_id(&self) -> SeqId {
        match self {
            MessageChange::Edited { seq_id, .. } | MessageChange::Reacted { seq_id, .. } => *seq_id,
        }
    }

    pub(crate) fn from_wire(
        edited: Option<proto::Edited>,
        reacted: Option<proto::Reacted>,
    ) -> Result<Option<MessageChange>, Error> {
        if let Some(proto::Edited { seq_id, kind }) = edited {
            return Ok(Some(MessageChange::Edited { seq_id: SeqId(seq_id), kind: decode_record_kind(kind)? }));
        }
        Ok(reacted.map(|proto::Reacted { seq_id, reaction, removed, counts }| MessageChange::Reacted {
            seq_id: SeqId(seq_id),
            by_sender: (!reaction.is_empty()).then_some((reaction, removed)),
            counts: message::counts_from_wire(counts),
        }))
    }
}

/// A history query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryQuery {
    /// The conversation.
    pub conversation: ConversationId,
    /// The seq_id to start at. With `newest_first`, this is the highest seq_id returned, and 0 means the latest record.
    pub from: SeqId,
    /// The seq_id to end at, inclusive. 0 means no limit.
    pub to: SeqId,
    /// Maximum number of records. 0 selects the server's default page size.
    pub limit: u32,
    /// Whether to return records in descending order.
    pub newest_first: bool,
}

impl HistoryQuery {
    pub(crate) fn to_wire(self) -> proto::History {
        proto::History {
            conversation: conversation_id_to_wire(self.conversation),
            from_seq: self.from.0,
            to_seq: self.to.0,
            limit: self.limit,
            newest_first: self.newest_first,
            thread: 0,
        }
    }
}

/// A page of history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryPage {
    /// The records, in the requested order.
    pub records: Vec<Record>,
    /// The seq_id of the newest record that the reader may see.
    pub head: SeqId,
    /// The seq_id at which the next page starts, or `None` if this is the last page.
    pub next_from: Option<SeqId>,
}

impl TryFrom<proto::HistoryReply> for HistoryPage {
    type Error = Error;

    fn try_from(reply: proto::HistoryReply) -> Result<HistoryPage, Error> {
        Ok(HistoryPage {
            records: try_convert_all(reply.records)?,
            head: SeqId(reply.head_seq),
            next_from: (reply.next_from_seq != 0).then_some(SeqId(reply.next_from_seq)),
        })
    }
}
