//! The edits and reactions of a message, as one reader sees them.

use skein_ids::TimeMs;

/// A message's edits and reactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Number of edits.
    pub edits: u32,
    /// Time of the last edit, or 0 if there is none.
    pub edited_at: TimeMs,
    /// The message's reactions, each with its count.
    pub reactions: Vec<ReactionCount>,
}

/// One reaction to a message, with the number of users who added it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReactionCount {
    /// The reaction itself: an emoji or a short word.
    pub text: String,
    /// The number of users who added this reaction.
    pub count: u32,
    /// Whether the reader added this reaction.
    pub is_own: bool,
}
