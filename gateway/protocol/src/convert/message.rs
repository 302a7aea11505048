//! Conversions for a message's edits and reactions.

use skein_ids::TimeMs;
use skein_model::{Changes, ReactionCount};

use crate::proto;

/// Encodes a message's edits and reactions. `None` if it has none.
pub fn changes_to_wire(changes: &Changes) -> Option<proto::Changes> {
    let count =
        |one: &ReactionCount| proto::ReactionCount { reaction: one.text.clone(), count: one.count, mine: one.is_own };
    (*changes != Changes::default()).then(|| proto::Changes {
        edits: changes.edits,
        edited_at_ms: changes.edited_at.0,
        reactions: changes.reactions.iter().map(count).collect(),
    })
}

/// Decodes a message's edit and reaction state from its protobuf form. The inverse of [`changes_to_wire`].
pub fn changes_from_wire(changes: proto::Changes) -> Changes {
    Changes {
        edits: changes.edits,
        edited_at: TimeMs(changes.edited_at_ms),
        reactions: counts_from_wire(changes.reactions),
    }
}

/// Decodes reaction counts.
pub fn counts_from_wire(counts: Vec<proto::ReactionCount>) -> Vec<ReactionCount> {
    let count = |one: proto::ReactionCount| ReactionCount { text: one.reaction, count: one.count, is_own: one.mine };
    counts.into_iter().map(count).collect()
}
