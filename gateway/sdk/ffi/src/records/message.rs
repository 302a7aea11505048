//! Messages, received and to be sent.

use skein_client::{ReactionCount, ReaderPage, RecordKind, Refusal, StreamState};

use super::{
    FileAttachment, FileProgress, GroupNotice, MessageCall, MessageThread, OutgoingFile, PendingFile, UnreadableReason,
    UserSummary, signed_count, to_strings,
};

/// A message in its newest version: one of the history, or one that waits in the send queue.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct ChatMessage {
    /// A key for list views. It stays the same when a queued message is sent.
    pub id: String,
    pub conversation: String,
    /// The position in the conversation, by which calls name the message. 0 while it is queued.
    pub seq: i64,
    pub sender: UserSummary,
    pub is_own: bool,
    /// When the server stored the message, or else when it was queued.
    pub sent_at_ms: i64,
    pub kind: MessageKind,
    /// The text, the caption of a file, or any other content that is UTF-8.
    pub text: String,
    /// The content, if it is not in `text`.
    pub data: Option<Vec<u8>>,
    /// Up to 512 bytes for a list or a quote: the sender's preview, or else the beginning of a text or caption.
    pub preview: String,
    /// The change that a message of the kind notice announces. `sender` has made it.
    pub notice: Option<GroupNotice>,
    pub reply_to: Option<QuotedMessage>,
    /// The ids of the mentioned users.
    pub mentions: Vec<String>,
    pub mentions_all: bool,
    /// The ids of the message's files and thumbnails. `attachments` describes them.
    pub media: Vec<String>,
    /// The application's own data.
    pub extra: String,
    pub reactions: Vec<MessageReaction>,
    /// Null unless the message was edited.
    pub edited_at_ms: Option<i64>,
    /// Null unless the message disappears.
    pub expires_at_ms: Option<i64>,
    /// Whether the message was recalled or erased. It then has no content.
    pub is_removed: bool,
    pub status: DeliveryStatus,
    /// The id for `retry`, `editQueued` and `cancelQueued`, while the message is queued or refused.
    pub queue_id: Option<i64>,
    /// Set if the status is refused.
    pub refusal: Option<SendRefusal>,
    /// The files of a queued or refused message.
    pub pending_files: Vec<PendingFile>,
    /// The progress of all of those files together.
    pub upload: Option<FileProgress>,
    /// Null unless the message was streamed.
    #[uniffi(default = None)]
    pub stream: Option<MessageStreamState>,
    /// Whether the message was imported from another system. Neither notify of it nor let a bot answer it.
    #[uniffi(default = false)]
    pub is_imported: bool,
    /// The message's files, as its sender has described them. That is enough to lay it out. If this is empty and
    /// `media` is not, `attachments` asks the server.
    #[uniffi(default = [])]
    pub files: Vec<FileAttachment>,
    /// Whether the message is queued or refused, and `editQueued` and `cancelQueued` can still change it.
    #[uniffi(default = false)]
    pub can_change_queued: bool,
    /// Set if this is a queued edit, which a restore has lost. `retry` applies it to the message with this `seq`.
    #[uniffi(default = None)]
    pub edit_of: Option<i64>,
    /// The `seq` of the root, if this message is a reply in a thread.
    #[uniffi(default = None)]
    pub thread_root: Option<i64>,
    /// Set if this message has replies, even after it is removed.
    #[uniffi(default = None)]
    pub thread: Option<MessageThread>,
    /// Set if this is the stored message of a call. `text` is then English, so word it from this. It cannot be edited.
    #[uniffi(default = None)]
    pub call: Option<MessageCall>,
    /// Set if the message is encrypted and has not opened. Its kind is then unknown, and it has no content.
    #[uniffi(default = None)]
    pub unreadable: Option<UnreadableReason>,
    /// Whether this is the notice that `sender` has turned encryption on.
    #[uniffi(default = false)]
    pub begins_encryption: bool,
}

/// The result of editing or cancelling a queued message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum QueueChange {
    Done,
    /// Nothing was changed, because the message may have reached the server. Edit or recall it once it is sent.
    TooLate,
}

/// The state of a message whose text arrives in pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum MessageStreamState {
    /// The message has the text so far, or "…" before the first piece.
    Writing,
    Finished,
    /// The stream ended before the text was complete.
    Interrupted,
}

/// The kind of a message's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum MessageKind {
    Text,
    /// Content that the application defines.
    Custom,
    Image,
    Voice,
    Video,
    File,
    Location,
    Card,
    /// A message that its sender has forwarded.
    Forward,
    /// Several messages that the server has forwarded as one. Cannot be sent.
    Merged,
    /// A change to the conversation or its members. Cannot be sent.
    Notice,
    /// A kind that this release does not know. Cannot be sent.
    Unknown,
}

/// How far a message has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum DeliveryStatus {
    /// The message waits on this device.
    Queued,
    /// The server has refused the message, or lost it in a restore. It stays until it is retried, edited or cancelled.
    Refused,
    /// The server has the message. Other users' messages always have this status.
    Sent,
    /// This device has learned that at least one other member has received the message.
    Delivered,
    /// This device has learned that at least one other member has read the message. `readers` asks the server.
    Read,
}

/// The server's reason for refusing a queued message.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct SendRefusal {
    /// The name of the error code, such as `not_member` or `slow_mode`, or `lost` after a restore.
    pub code: String,
    pub reason: String,
    /// If this is not 0, a retry may succeed after that time.
    pub retry_after_ms: i64,
}

/// The message to which another one replies.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct QuotedMessage {
    pub seq: i64,
    pub sender: UserSummary,
    /// Empty if the message is gone.
    pub preview: String,
}

/// One reaction to a message.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct MessageReaction {
    /// An emoji or a short word.
    pub text: String,
    pub count: i32,
    /// Whether the user is among those who have reacted so.
    pub is_own: bool,
}

/// The numbers of other members who have received and read a message, and a page of them.
#[derive(Clone, Debug, uniffi::Record)]
pub struct MessageReaders {
    pub member_count: i32,
    pub delivered_count: i32,
    pub read_count: i32,
    /// The ids of the members on this page.
    pub users: Vec<String>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next_after: Option<String>,
}

/// A message to send. It needs a text, data or a file.
#[derive(Clone, Debug, Default, uniffi::Record)]
pub struct OutgoingMessage {
    /// The text, or the caption of the files.
    #[uniffi(default = "")]
    pub text: String,
    /// The `seq` of the message to which this one replies. The store must have that message.
    #[uniffi(default = None)]
    pub reply_to: Option<i64>,
    /// The ids of up to 100 users.
    #[uniffi(default = [])]
    pub mentions: Vec<String>,
    #[uniffi(default = false)]
    pub mentions_all: bool,
    /// The application's own data, of up to 1,024 bytes.
    #[uniffi(default = "")]
    pub extra: String,
    #[uniffi(default = [])]
    pub files: Vec<OutgoingFile>,
    /// The ids of files that the server already has, to forward them.
    #[uniffi(default = [])]
    pub media: Vec<String>,
    /// Binary content, in place of `text`.
    #[uniffi(default = None)]
    pub data: Option<Vec<u8>>,
    /// By default, the kind follows from the first file's type. Without files it is text, or custom for `data`.
    #[uniffi(default = None)]
    pub kind: Option<MessageKind>,
    /// Text that lists and notifications show in place of the content.
    #[uniffi(default = None)]
    pub preview: Option<String>,
    /// The `seq` of a root, or of a stored reply, to make this message a reply in that thread.
    #[uniffi(default = None)]
    pub thread: Option<i64>,
}

/// The kinds that a client can send.
const SENDABLE_KINDS: [(MessageKind, RecordKind); 9] = [
    (MessageKind::Text, RecordKind::TEXT),
    (MessageKind::Custom, RecordKind::CUSTOM),
    (MessageKind::Image, RecordKind::IMAGE),
    (MessageKind::Voice, RecordKind::VOICE),
    (MessageKind::Video, RecordKind::VIDEO),
    (MessageKind::File, RecordKind::FILE),
    (MessageKind::Location, RecordKind::LOCATION),
    (MessageKind::Card, RecordKind::CARD),
    (MessageKind::Forward, RecordKind::FORWARD),
];

impl MessageKind {
    /// The kind in the protocol, unless a client cannot send it.
    pub(crate) fn to_sendable(self) -> Option<RecordKind> {
        SENDABLE_KINDS.into_iter().find_map(|(ours, theirs)| (ours == self).then_some(theirs))
    }
}

impl From<RecordKind> for MessageKind {
    fn from(kind: RecordKind) -> MessageKind {
        let sendable = SENDABLE_KINDS.into_iter().find_map(|(ours, theirs)| (theirs == kind).then_some(ours));
        match kind {
            RecordKind::MERGED => MessageKind::Merged,
            RecordKind::MEMBERSHIP | RecordKind::GROUP_EDITED | RecordKind::KEYS => MessageKind::Notice,
            _ => sendable.unwrap_or(MessageKind::Unknown),
        }
    }
}

impl From<StreamState> for MessageStreamState {
    fn from(state: StreamState) -> MessageStreamState {
        match state {
            StreamState::Open => MessageStreamState::Writing,
            StreamState::Finished => MessageStreamState::Finished,
            _ => MessageStreamState::Interrupted,
        }
    }
}

impl From<Refusal> for SendRefusal {
    fn from(refusal: Refusal) -> SendRefusal {
        let retry_after_ms = i64::try_from(refusal.retry_after.as_millis()).unwrap_or(i64::MAX);
        SendRefusal { code: refusal.name().into(), reason: refusal.message, retry_after_ms }
    }
}

impl From<skein_client::store::QueueChange> for QueueChange {
    fn from(change: skein_client::store::QueueChange) -> QueueChange {
        if change == skein_client::store::QueueChange::Done { QueueChange::Done } else { QueueChange::TooLate }
    }
}

impl From<ReactionCount> for MessageReaction {
    fn from(ReactionCount { text, count, is_own }: ReactionCount) -> MessageReaction {
        MessageReaction { text, count: signed_count(count), is_own }
    }
}

impl From<ReaderPage> for MessageReaders {
    fn from(page: ReaderPage) -> MessageReaders {
        MessageReaders {
            member_count: signed_count(page.members),
            delivered_count: signed_count(page.delivered),
            read_count: signed_count(page.read),
            users: to_strings(&page.users),
            next_after: page.next_after.map(|user| user.to_string()),
        }
    }
}
