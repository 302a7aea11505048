//! Conversions for edits and reactions between wire messages and internal types. Clients use both directions.

use fanout::{Changes, ReactionCount, extras};
use logstore::id::TimeMs;
use logstore::{RecordHead, RecordKind};
use sequencer::state::{EditBody, ReactedBody, Reaction};

use super::proto;

/// Splits a record's body into its extras and content. For an edit, these are the message's new ones.
pub fn parts<'a>(head: &RecordHead, body: &'a [u8]) -> (&'a [u8], &'a [u8]) {
    match head.kind {
        RecordKind::EDIT => EditBody::decode(body).map_or((&[], &[]), |edit| extras::split(edit.kind, edit.content)),
        kind => extras::split(kind, body),
    }
}

/// Decodes which message an edit record applies to.
pub fn edited(body: &[u8]) -> Option<proto::Edited> {
    EditBody::decode(body).map(|edit| proto::Edited { seq_id: edit.seq.0, kind: u32::from(edit.kind.plain().0) })
}

/// Decodes a reaction record.
pub fn reacted(body: &[u8]) -> Option<proto::Reacted> {
    let ReactedBody { seq, change, counts } = ReactedBody::decode(body)?;
    let (reaction, removed) = change.map_or_else(Default::default, |change| (change.text, !change.is_added));
    let count = |Reaction { text, count }| proto::ReactionCount { reaction: text, count, mine: false };
    Some(proto::Reacted { seq_id: seq.0, reaction, removed, counts: counts.into_iter().map(count).collect() })
}

/// Encodes a message's edits and reactions. `None` if it has none.
pub fn to_wire(changes: &Changes) -> Option<proto::Changes> {
    let count =
        |one: &ReactionCount| proto::ReactionCount { reaction: one.text.clone(), count: one.count, mine: one.is_own };
    (*changes != Changes::default()).then(|| proto::Changes {
        edits: changes.edits,
        edited_at_ms: changes.edited_at.0,
        reactions: changes.reactions.iter().map(count).collect(),
    })
}

/// The inverse of [`to_wire`].
pub fn of_wire(changes: proto::Changes) -> Changes {
    Changes { edits: changes.edits, edited_at: TimeMs(changes.edited_at_ms), reactions: counts(changes.reactions) }
}

/// Decodes reaction counts.
pub fn counts(counts: Vec<proto::ReactionCount>) -> Vec<ReactionCount> {
    let count = |one: proto::ReactionCount| ReactionCount { text: one.reaction, count: one.count, is_own: one.mine };
    counts.into_iter().map(count).collect()
}
