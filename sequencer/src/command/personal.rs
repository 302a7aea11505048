//! Commands for per-user conversation settings.

use std::sync::Arc;

use logstore::id::{ConversationId, Ordinal, SeqId, TimeMs, UserId};

/// An idempotent change that is visible only to the member who makes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Personal {
    /// The conversation.
    pub conversation: ConversationId,
    /// The member.
    pub user: UserId,
    /// The change.
    pub what: PersonalChange,
}

/// A change to a member's own settings for a conversation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PersonalChange {
    /// Changes how the conversation is listed and whether it is muted.
    Mark(NewMarks),
    /// Hides all records up to a given one.
    Clear {
        /// The last record cleared.
        upto: SeqId,
        /// The conversation's ordinal there, from the index of records: a hint that apply clamps to what is possible.
        ordinal: Ordinal,
    },
    /// Hides one record.
    Hide(SeqId),
    /// Sets the member's unsent draft. An empty one clears it.
    Draft(Arc<str>),
}

/// A member's own settings for a conversation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Marks {
    /// Whether it is listed first.
    pub pinned: bool,
    /// The time until which it is muted. 0 means not muted.
    pub muted_until: TimeMs,
    /// Whether it is archived.
    pub archived: bool,
    /// Whether it is shown as unread regardless of the read cursor. Cleared when that cursor moves.
    pub unread: bool,
    /// The conversation is omitted from lists while it has had fewer countable messages than this.
    pub hidden_below: Ordinal,
}

impl Marks {
    /// Whether lists omit the conversation when its latest ordinal is `head`.
    pub fn hide(&self, head: Ordinal) -> bool {
        head < self.hidden_below
    }
}

/// An update to the settings. `None` leaves a setting unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NewMarks {
    /// See [`Marks::pinned`].
    pub pinned: Option<bool>,
    /// See [`Marks::muted_until`].
    pub muted_until: Option<TimeMs>,
    /// See [`Marks::archived`].
    pub archived: Option<bool>,
    /// See [`Marks::unread`].
    pub unread: Option<bool>,
    /// Whether lists leave it out until its next message.
    pub hidden: Option<bool>,
}

impl NewMarks {
    /// Returns `marks` with this update applied. `head` is the conversation's latest ordinal.
    pub fn over(self, marks: Marks, head: Ordinal) -> Marks {
        let hidden_below = |hidden| if hidden { Ordinal(head.0 + 1) } else { Ordinal(0) };
        Marks {
            pinned: self.pinned.unwrap_or(marks.pinned),
            muted_until: self.muted_until.unwrap_or(marks.muted_until),
            archived: self.archived.unwrap_or(marks.archived),
            unread: self.unread.unwrap_or(marks.unread),
            hidden_below: self.hidden.map_or(marks.hidden_below, hidden_below),
        }
    }
}
