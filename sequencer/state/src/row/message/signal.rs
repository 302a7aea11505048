//! The record kinds and record bodies in a system log, the per-user log of notifications such as friend requests.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, UserId};

/// The kind of event that a record in a user's system log (their feed of notifications) reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum News {
    /// A friend request was sent.
    Asked,
    /// A friend request was accepted.
    Accepted,
    /// A friend request was rejected.
    Rejected,
    /// A friend request was withdrawn.
    Withdrawn,
    /// A friendship was ended.
    Ended,
    /// The user's account or one of their contacts has changed. This notification informs the user's other devices.
    Changed,
    /// An application-defined notification.
    Custom,
    /// The user was invited to a group.
    InvitedToGroup,
    /// Someone asks to join a group that the user owns or administers.
    AskedToJoin,
    /// The user's request to join a group was refused.
    NotLetIn,
    /// Someone whom the user invited has joined the group.
    InvitationAccepted,
    /// Someone whom the user invited to a group has declined the invitation.
    InvitationDeclined,
    /// The user's request to join a group was accepted.
    LetIn,
}

impl News {
    /// All kinds of notification, in the order of their numeric codes.
    pub const ALL: [News; 13] = [
        News::Asked,
        News::Accepted,
        News::Rejected,
        News::Withdrawn,
        News::Ended,
        News::Changed,
        News::Custom,
        News::InvitedToGroup,
        News::AskedToJoin,
        News::NotLetIn,
        News::InvitationAccepted,
        News::InvitationDeclined,
        News::LetIn,
    ];

    /// The number that identifies this kind of notification in record bodies and in the client protocol. Numbers start
    /// at 1.
    pub fn number(self) -> u8 {
        self as u8 + 1
    }

    /// Returns the kind of notification that has this numeric code, if there is one.
    pub fn from_number(number: u8) -> Option<News> {
        News::ALL.into_iter().find(|news| news.number() == number)
    }

    /// The record kind for this notification: `SIGNAL` if it needs the user's attention and so counts as unread, or
    /// `NOTE` if it is only informational.
    pub(crate) fn kind(self) -> RecordKind {
        match self {
            News::Withdrawn | News::Ended | News::Changed => RecordKind::NOTE,
            _ => RecordKind::SIGNAL,
        }
    }

    /// Whether any user can trigger this notification as often as they like, by sending a request, withdrawing it and
    /// sending it again.
    pub(crate) fn can_be_retriggered_by_any_user(self) -> bool {
        matches!(self, News::Asked | News::Withdrawn | News::InvitedToGroup | News::AskedToJoin)
    }
}

/// The body of a notification record in a user's system log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignalBody {
    /// The kind of notification.
    pub news: News,
    /// The user whose action caused the notification. It is the recipient themselves if they acted on another of their
    /// devices.
    pub from: UserId,
    /// The client_msg_id (idempotency key) of the notification's record.
    pub id: ClientMsgId,
    /// The other user whom the notification is about, or 0 for none.
    pub about: UserId,
    /// The text sent with a request (such as a friend request), or the name of an application-defined notification.
    pub text: String,
    /// The payload of an application-defined notification, or the id of the group that the notification is about.
    pub content: Bytes,
}
