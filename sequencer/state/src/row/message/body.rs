//! The bodies of edit, reaction, recall and membership records.

use logstore::RecordKind;
use logstore::id::SeqId;
use logstore::id::{Ordinal, UserId};
use skein_model::BanChange;

use crate::row::Reaction;

/// The body of an edit record: the edited message and its complete new content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EditBody<'a> {
    /// The message's seq_id.
    pub seq: SeqId,
    /// The message's new kind. It can change because the edit may add or remove extras (metadata such as a quote).
    pub kind: RecordKind,
    /// The message's new body.
    pub content: &'a [u8],
}

impl EditBody<'_> {
    /// The length of the fixed header that precedes the content in an edit record's body.
    pub const HEAD_LEN: usize = 12;
}

/// The body of a reaction record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReactedBody {
    /// The message's seq_id.
    pub seq: SeqId,
    /// The change made by the record's sender. `None` if the record summarizes the reactions of several users,
    /// including its sender.
    pub change: Option<Reacted>,
    /// The message's current reaction counts.
    pub counts: Vec<Reaction>,
}

/// One user's change to a reaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reacted {
    /// The reaction.
    pub text: String,
    /// True if the reaction was added, false if it was removed.
    pub is_added: bool,
}

/// The body of a recall record, which identifies the recalled message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecallBody {
    /// The message's seq_id.
    pub seq: SeqId,
    /// The recalled message's position among the conversation's messages that count as unread.
    pub ordinal: Ordinal,
    /// The recalled message's sender.
    pub sender: UserId,
    /// Whether an operator recalled the message. Otherwise the sender of the recall record did.
    pub by_operator: bool,
}

/// The body of a membership record.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct MembershipBody {
    /// The acting user.
    pub actor: UserId,
    /// The users who joined.
    pub joined: Vec<UserId>,
    /// The users who left the group.
    pub left: Vec<UserId>,
    /// The group's new owner if the previous owner left, or 0 if ownership is unchanged.
    pub owner: UserId,
    /// The bans that the record imposes or lifts. Those of the banned users who were members are in `left` too.
    pub bans: Option<Box<BanChange>>,
}
