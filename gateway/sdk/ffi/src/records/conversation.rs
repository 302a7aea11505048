//! The conversation list and the timeline of a conversation.

use super::{ChatMessage, UserSummary};

/// The top of the user's conversation list.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct ConversationList {
    /// Pinned conversations come first, and then the most recently active. Archived ones are included.
    pub conversations: Vec<ConversationSummary>,
    /// Whether the store has further conversations.
    pub has_more: bool,
    /// The number for the app's badge, as in push notifications: the unread messages of all conversations, but in muted
    /// ones only those that mention the user.
    #[uniffi(default = 0)]
    pub unread_total: i32,
}

/// A 1:1 conversation or a group, as the user sees it.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct ConversationSummary {
    pub id: String,
    /// The group's name, or the other user's display name. Empty while it is not known.
    pub title: String,
    /// The other user of a 1:1 conversation. Null in a group.
    pub peer: Option<UserSummary>,
    /// False after the user has left the group.
    pub is_member: bool,
    pub member_count: i32,
    /// The newest stored message, whose `preview` a list shows.
    pub last_message: Option<ChatMessage>,
    pub last_activity_ms: i64,
    pub unread_count: i32,
    /// The number of unread messages that mention the user.
    pub mention_count: i32,
    /// The `seq` up to which the user has read.
    pub read_seq: i64,
    pub is_pinned: bool,
    pub is_archived: bool,
    /// Whether the user has marked the conversation as unread.
    pub is_marked_unread: bool,
    /// The conversation is muted if this time is in the future.
    pub muted_until_ms: i64,
    /// The draft that the user's devices share. Empty if there is none.
    pub draft: String,
    /// New messages disappear after this time. 0 if they stay.
    pub message_lifetime_ms: i64,
    /// The users who are typing now.
    pub typing: Vec<UserSummary>,
    /// Set if the conversation is encrypted. Mark the messages before this `seq` as not encrypted.
    #[uniffi(default = None)]
    pub encrypted_from_seq: Option<i64>,
}

/// A stretch of one conversation's messages.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct TimelineSnapshot {
    /// Null while the store does not have the conversation.
    pub conversation: Option<ConversationSummary>,
    /// The messages, oldest first. Unless `hasNewer` is set, the user's queued and refused messages are at the end.
    pub messages: Vec<ChatMessage>,
    /// Whether `loadOlder` may find more messages.
    pub has_older: bool,
    /// Whether the stretch ends before the newest message.
    pub has_newer: bool,
    /// Set if messages are missing before the one with this `seq`, because the server cannot read them. They arrive
    /// once it is repaired.
    #[uniffi(default = None)]
    pub gap_before_seq: Option<i64>,
}
