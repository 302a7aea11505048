//! Threads: the replies to a message, which is their root.

use super::{ChatMessage, UserSummary};

/// The number of replies to a message, and the newest one.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct MessageThread {
    pub reply_count: i32,
    pub newest_seq: i64,
    pub newest_sender: UserSummary,
    pub newest_at_ms: i64,
}

/// A page of a thread, from the server.
#[derive(Clone, Debug, uniffi::Record)]
pub struct MessageThreadPage {
    /// Null on later pages, and if the user cannot see the root.
    pub root: Option<ChatMessage>,
    /// The replies, oldest first. There can be none, and still a next page.
    pub replies: Vec<ChatMessage>,
    /// The summary of the whole thread. Null if it has no replies.
    pub thread: Option<MessageThread>,
    /// Pass this as `beforeSeq` to get the older replies. Null on the last page.
    pub next_before_seq: Option<i64>,
}
