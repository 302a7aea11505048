//! Signals: the notifications in a user's system log.

use bytes::Bytes;
use prost::Message;
use skein_ids::{ConversationId, RecordKind, SeqId, TimeMs, UserId};
use skein_protocol::proto;

use crate::Record;
use crate::convert::decode_conversation_id;

/// A notification in the user's system log, such as a friend request or an application's own signal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Signal {
    /// The position in the system log. Marking the log as read up to here marks the signal as read.
    pub seq_id: SeqId,
    /// When the signal was stored. A device that was offline receives old signals.
    pub sent_at: TimeMs,
    /// The event that the signal reports.
    pub kind: SignalKind,
    /// The other user whom the event involves, or else the user who caused it.
    pub user: UserId,
    /// The greeting of a friend request, the name of a custom signal, or the name of the group.
    pub text: String,
    /// The data of a custom signal.
    pub content: Bytes,
    /// The group of an invitation, a join request or their outcome.
    pub group: Option<ConversationId>,
}

/// The event that a [`Signal`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SignalKind {
    /// A friend request was sent.
    FriendRequested,
    /// A friend request was accepted.
    FriendAccepted,
    /// A friend request was rejected.
    FriendRejected,
    /// A friend request was withdrawn.
    FriendWithdrawn,
    /// A friendship was ended.
    FriendRemoved,
    /// The user's account or one of their contacts has changed.
    AccountChanged,
    /// An application sent a signal of its own.
    Custom,
    /// The user was invited to a group.
    Invited,
    /// Someone asks to join a group that the user owns or administers.
    JoinRequested,
    /// The user's request to join a group was declined.
    JoinDeclined,
    /// Someone whom the user invited has joined the group.
    InvitationAccepted,
    /// Someone whom the user invited has declined.
    InvitationDeclined,
    /// The user's request to join a group was approved.
    JoinApproved,
    /// An event that this client does not know, with its number.
    Unknown(u32),
}

impl Record {
    /// Decodes a record of the system log. Returns `None` for other records, and if the content was removed.
    pub fn signal(&self) -> Option<Signal> {
        if !matches!(self.kind, RecordKind::SIGNAL | RecordKind::NOTE) || self.content.is_empty() {
            return None;
        }
        let proto::Signal { news, about, text, content } = proto::Signal::decode(self.content.clone()).ok()?;
        let kind = SignalKind::from_number(news);
        let user = if about == 0 { self.sender } else { UserId(about) };
        let (group, content) = match kind.is_about_group() {
            true => (decode_conversation_id(&content).ok(), Bytes::new()),
            false => (None, content),
        };
        Some(Signal { seq_id: self.seq_id, sent_at: self.sent_at, kind, user, text, content, group })
    }
}

impl SignalKind {
    fn from_number(number: u32) -> SignalKind {
        match number {
            1 => SignalKind::FriendRequested,
            2 => SignalKind::FriendAccepted,
            3 => SignalKind::FriendRejected,
            4 => SignalKind::FriendWithdrawn,
            5 => SignalKind::FriendRemoved,
            6 => SignalKind::AccountChanged,
            7 => SignalKind::Custom,
            8 => SignalKind::Invited,
            9 => SignalKind::JoinRequested,
            10 => SignalKind::JoinDeclined,
            11 => SignalKind::InvitationAccepted,
            12 => SignalKind::InvitationDeclined,
            13 => SignalKind::JoinApproved,
            other => SignalKind::Unknown(other),
        }
    }

    fn is_about_group(self) -> bool {
        use SignalKind::{InvitationAccepted, InvitationDeclined, Invited, JoinApproved, JoinDeclined, JoinRequested};
        matches!(self, Invited | JoinRequested | JoinDeclined | InvitationAccepted | InvitationDeclined | JoinApproved)
    }
}
