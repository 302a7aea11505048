//! Commands that change one member's delivered and read positions (cursors), and their own settings for a conversation.

use std::sync::Arc;

use logstore::id::{ConversationId, Ordinal, SeqId, UserId};
use skein_model::NewMarks;

use crate::codec::{AlwaysSome, ImpliedValue, IncrementableSeqId, ListItem, layout, layouts};

/// A member's new delivered and read positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CursorMove {
    /// The conversation.
    pub conversation: ConversationId,
    /// The member.
    pub user: UserId,
    /// The seq_id up to which messages were delivered. 0 leaves the position unchanged.
    pub delivered: SeqId,
    /// The seq_id up to which messages were read. 0 leaves the position unchanged.
    pub read: SeqId,
    /// The number of messages up to seq_id `read`, including only the kinds of message that count as unread. The number
    /// comes from a lookup in the record index. The state machine does not trust it, and clamps it to the valid range.
    pub read_ordinal: Ordinal,
}

layout!(CursorMove { conversation, user, delivered, read, read_ordinal });

impl ListItem for CursorMove {
    const LEN_MIN: usize = 48;
}

/// A change to a member's private settings for a conversation. It is idempotent, and only that member can see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Personal {
    /// The conversation.
    pub conversation: ConversationId,
    /// The member.
    pub user: UserId,
    /// The change.
    pub what: PersonalChange,
}

layout!(Personal { conversation, user, what });

/// A change to a member's own settings for a conversation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PersonalChange {
    /// Changes how the conversation appears in the member's conversation list, and whether it is muted.
    Mark(NewMarks),
    /// Hides all records up to a given seq_id from this member.
    Clear {
        /// The seq_id of the last record to hide.
        upto: SeqId,
        /// How many records up to record `upto` count towards unread totals, according to the record index. The state
        /// machine does not trust this number, and clamps it to the valid range.
        ordinal: Ordinal,
    },
    /// Hides one record.
    Hide(SeqId),
    /// Sets the member's unsent draft. An empty string clears the draft.
    Draft(Arc<str>),
    /// Adds a 1:1 conversation to the member's conversation list when they open it, even though it has no messages yet.
    Open,
}

layouts! {
    PersonalChange, unknown "a known kind of conversation setting change";
    since FIRST {
        2 => PersonalChange::Clear { upto: IncrementableSeqId, ordinal };
        3 => PersonalChange::Hide(seq);
        4 => PersonalChange::Draft(text);
    }
    since THIRD {
        6 => PersonalChange::Open;
    }
    nested Mark(NewMarks);
}

layouts! {
    NewMarks;
    since FIRST {
        1 => NewMarks { pinned, muted_until, archived, unread, hidden: ImpliedValue(None) } if hidden.is_none();
        5 => NewMarks { pinned, muted_until, archived, unread, hidden: AlwaysSome };
    }
}
