//! Commands that record the positions of log followers: the push notification and webhook consumers of a shard's log.

use logstore::id::{ConversationId, LogIndex, SeqId, UserId};

use crate::codec::{ListItem, layout, layouts};

/// A change to the replicated state of a log follower (a push notification or webhook consumer of the log).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Follow {
    /// Makes the log consumer start after the entry `after`, rewinding the consumer if it is already past that entry.
    /// If `after` is `None`, the consumer is removed.
    From {
        /// The name of the log consumer.
        name: String,
        /// The index of the last log entry that the log consumer skips. It starts processing with the next entry.
        after: Option<LogIndex>,
    },
    /// Records that the log consumer has processed all entries up to index `upto`. The command is ignored if it would
    /// move the consumer's position backwards, or if the consumer has been restarted since the log entry at index
    /// `begun`.
    Reached {
        /// The name of the log consumer.
        name: String,
        /// The index of the log entry that created the log consumer or last rewound it. It is used to recognize
        /// progress reports from before a rewind, which must not advance the consumer's position.
        begun: LogIndex,
        /// The index of the last log entry that the log consumer has processed.
        upto: LogIndex,
    },
    /// Records which push notifications were already sent for log entries beyond the push worker's stored position, so
    /// that the next leader does not send them again.
    Woken(Vec<Woken>),
}

layouts! {
    Follow, unknown "a known log follower change";
    since FIRST {
        1 => Follow::From { name, after };
        2 => Follow::Reached { name, begun, upto };
        3 => Follow::Woken(notified);
    }
}

/// A member who was sent a push notification, and the message it was for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Woken {
    /// The message's conversation.
    pub conversation: ConversationId,
    /// The member.
    pub user: UserId,
    /// The newest message that the member was notified of.
    pub seq: SeqId,
}

layout!(Woken { conversation, user, seq });

impl ListItem for Woken {
    const LEN_MIN: usize = 32;
}
