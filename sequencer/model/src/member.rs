//! One member's own settings for a conversation.

use std::sync::Arc;

use skein_ids::{Ordinal, SeqId, TimeMs};

/// A member's personal state in a conversation: settings, hidden records and draft.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// The member's pin, mute, archive, unread and hide settings.
    pub marks: Marks,
    /// Records with a lower seq_id than this are hidden from the member.
    pub visible_from: SeqId,
    /// If the reported change is that the member hid a record, this is that record's seq_id. Otherwise it is 0.
    pub hidden: SeqId,
    /// The member's draft. Never an empty string.
    pub draft: Option<Arc<str>>,
}

/// A member's own settings for a conversation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Marks {
    /// Whether the conversation is pinned to the top of the list.
    pub pinned: bool,
    /// The time until which the conversation is muted. 0 means not muted.
    pub muted_until: TimeMs,
    /// Whether the conversation is archived.
    pub archived: bool,
    /// Whether the conversation is shown as unread regardless of the read cursor. Cleared when that cursor moves.
    pub unread: bool,
    /// The conversation is hidden from the member's conversation list until its total message count reaches this
    /// number. Only the kinds of message that can count as unread are included in the total.
    pub hidden_below: Ordinal,
}

impl Marks {
    /// Whether the conversation is hidden from the member's conversation list. `head` is the total number of its
    /// messages of the kinds that count as unread.
    #[inline]
    pub fn hide(&self, head: Ordinal) -> bool {
        head < self.hidden_below
    }
}

/// An update to a member's own settings for a conversation. `None` leaves a setting unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NewMarks {
    /// See [`Marks::pinned`].
    pub pinned: Option<bool>,
    /// The time until which the conversation is muted. See [`Marks::muted_until`].
    pub muted_until: Option<TimeMs>,
    /// See [`Marks::archived`].
    pub archived: Option<bool>,
    /// See [`Marks::unread`].
    pub unread: Option<bool>,
    /// Whether the conversation is hidden from lists until its next message.
    pub hidden: Option<bool>,
}

impl NewMarks {
    /// Applies this update to the conversation settings in `marks`, and returns the result. `head` is the
    /// conversation's current number of messages of the kinds that count towards unread totals.
    #[inline]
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
