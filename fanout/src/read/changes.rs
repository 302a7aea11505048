//! Applies edits and reactions to messages, as visible to one reader.
//!
//! Invariants:
//!
//! - A current member sees a message's newest version, even if it was edited while they were not a member, unless it is
//!   encrypted. A former member sees the version from when they last left.
//! - Reaction counts are visible only to current members and watchers.
//! - A watcher learns nothing of a message from before the opening from its reactions.
//! - A reader who cannot see a message cannot learn its content from an edit or reaction record that refers to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use logstore::{BodyPlace, RecordKind};
use sequencer::Record;
use sequencer::state::{
    Changed, ChangesRow, EditBody, ReactorsRow, StateView, Upkeep, Viewer, changed_by, without_content,
};
use skein_model::{Changes, ReactionCount};

use crate::read::calls::close_unless_open;
use crate::read::pages::RecordSource;
use crate::read::streams::{ended_streams, mark_interrupted};
use crate::read::visibility::VisibleRecords;

/// The edits and reactions of a set of messages, read from one consistent view of the shard's state.
#[derive(Debug, Default)]
pub(crate) struct ChangeSet {
    /// The edits and reactions of each message, in ascending seq_id order.
    messages: Vec<VisibleChanges>,
    /// The conversation's optional state, which has its open call.
    upkeep: Option<Arc<Upkeep>>,
    /// The streamed messages that are no longer open. One without a visible edit is shown as interrupted.
    ended_streams: Vec<SeqId>,
    /// See [`Viewer::watched_from`].
    watched_from: Option<SeqId>,
}

/// The edits and reactions of one message that are visible to the reader.
#[derive(Debug)]
struct VisibleChanges {
    seq: SeqId,
    /// The seq_ids of the message's edit records, in ascending order.
    edits: Vec<SeqId>,
    reactions: Vec<ReactionCount>,
}

impl ChangeSet {
    /// Looks up the edits and reactions of these messages. Reads only the state rows of these messages, not a whole
    /// range, since a million other messages may lie between them.
    pub fn look(
        state: &StateView<'_>,
        (conversation, reader): (ConversationId, UserId),
        records: &[Record],
        now: TimeMs,
    ) -> ChangeSet {
        let viewer = state.viewer(conversation, reader, now);
        let ended_streams = ended_streams(state, viewer.as_deref(), records);
        let watched_from = viewer.as_ref().and_then(Viewer::watched_from);
        let upkeep = state.conversation(conversation).and_then(|row| row.upkeep.clone());
        let (Some(upkeep), Some(member)) = (upkeep, &viewer) else {
            return ChangeSet { ended_streams, watched_from, ..ChangeSet::default() };
        };
        let messages = records.iter().filter(|record| record.head.kind.is_countable()).map(|record| record.head.seq);
        let mut messages: Vec<SeqId> = messages.filter(|seq| upkeep.may_have_changed(*seq)).collect();
        messages.sort_unstable();
        let pages = messages.chunk_by(|one, next| ChangesRow::page_of(*one) == ChangesRow::page_of(*next));
        let changed = pages.flat_map(|page| {
            let row = state.changes(conversation, ChangesRow::page_of(page[0]));
            page.iter().filter_map(move |seq| row?.get(*seq))
        });
        let messages = changed
            .map(|changed| {
                VisibleChanges::load_message_changes_for_reader(state, conversation, (reader, member), changed)
            })
            .collect();
        ChangeSet { messages, upkeep: Some(upkeep), ended_streams, watched_from }
    }

    /// Replaces each message's content with its newest edit, and returns each message's edit and reaction details.
    /// Edits can make a page of messages much larger than when it was selected, so the page is truncated after
    /// `bytes_max` bytes.
    pub async fn fold(
        self,
        source: &impl RecordSource,
        conversation: ConversationId,
        records: &mut Vec<Record>,
        bytes_max: usize,
    ) -> sequencer::Result<BTreeMap<SeqId, Changes>> {
        let (mut changes, mut fitting, mut bytes) = (BTreeMap::new(), 0, 0);
        for record in records.iter_mut() {
            if bytes >= bytes_max {
                break;
            }
            if self.ended_streams.contains(&record.head.seq) {
                mark_interrupted(record);
            }
            if let Some(seen) = self.changes_for_message(record) {
                let said = seen.apply_changes_to_message(source, conversation, record).await?;
                if said != Changes::default() {
                    changes.insert(record.head.seq, said);
                }
            }
            close_unless_open(record, self.upkeep.as_deref());
            bytes += record.body.len();
            fitting += 1;
        }
        records.truncate(fitting);
        if let Some(first) = self.watched_from {
            strip_what_precedes_opening(records, first);
        }
        Ok(changes)
    }

    /// Returns the edits and reactions of a message, unless the message has been removed.
    fn changes_for_message(&self, record: &Record) -> Option<&VisibleChanges> {
        let at = self.messages.binary_search_by_key(&record.head.seq, |seen| seen.seq).ok()?;
        (record.head.body != BodyPlace::Removed).then(|| &self.messages[at])
    }
}

impl VisibleChanges {
    fn load_message_changes_for_reader(
        state: &StateView<'_>,
        conversation: ConversationId,
        (reader, member): (UserId, &Viewer<'_>),
        changed: &Changed,
    ) -> VisibleChanges {
        let edits = edits_seen_by(member, changed);
        let mut reactions = Vec::new();
        let is_current = member.is_active() && member.watched_from().is_none_or(|first| changed.seq >= first);
        if is_current && changed.counts().next().is_some() {
            let part = state.reactors(conversation, changed.seq, ReactorsRow::part_of(reader));
            let own = part.and_then(|row| row.get(reader));
            let places = changed.reactions.iter().enumerate().filter(|(_, reaction)| reaction.count > 0);
            reactions.extend(places.map(|(place, reaction)| ReactionCount {
                text: reaction.text.clone(),
                count: reaction.count,
                is_own: own.is_some_and(|own| own.has(place)),
            }));
        }
        VisibleChanges { seq: changed.seq, edits, reactions }
    }

    /// Replaces the message's content with that of its newest edit, and returns its edit and reaction details.
    async fn apply_changes_to_message(
        &self,
        source: &impl RecordSource,
        conversation: ConversationId,
        message: &mut Record,
    ) -> sequencer::Result<Changes> {
        let edited_at = match self.edits.last() {
            Some(edit) => apply_edit(source, conversation, *edit, message).await?,
            None => TimeMs(0),
        };
        Ok(Changes { edits: self.edits.len() as u32, edited_at, reactions: self.reactions.clone() })
    }
}

/// The edits of a message that apply for a reader who can see that message, in ascending order.
pub(crate) fn edits_seen_by(viewer: &Viewer<'_>, changed: &Changed) -> Vec<SeqId> {
    changed.edits.iter().copied().filter(|edit| viewer.sees_edit(*edit)).collect()
}

/// Replaces a message's content with the content of an edit record, and returns the edit's time. If the edit's content
/// was removed, the message's content is removed too.
async fn apply_edit(
    source: &impl RecordSource,
    conversation: ConversationId,
    edit: SeqId,
    message: &mut Record,
) -> sequencer::Result<TimeMs> {
    let found = source.records(conversation, edit, edit, 1, usize::MAX).await?.pop();
    let Some(found) = found else { return Ok(TimeMs(0)) };
    match EditBody::decode(&found.body).filter(|_| found.head.body != BodyPlace::Removed) {
        Some(EditBody { kind, content, .. }) => {
            message.head.kind = kind;
            message.body = found.body.slice_ref(content);
        }
        None => {
            message.head.body = BodyPlace::Removed;
            message.body = bytes::Bytes::new();
        }
    }
    Ok(found.head.time)
}

/// Strips the content from edit and reaction records whose target message the reader cannot see.
pub(crate) fn strip_changes_to_hidden_messages(records: &mut [Record], visible: &VisibleRecords) {
    for record in records {
        let changed = changed_by(record.head.kind, &record.body);
        if changed.is_some_and(|seq| !visible.holds(seq)) {
            strip_content(record);
        }
    }
}

/// Strips what a watcher's records, which begin at `first`, say about earlier messages. A former member has seen some of
/// those, but not what became of them.
fn strip_what_precedes_opening(records: &mut [Record], first: SeqId) {
    for record in records.iter_mut().filter(|record| record.head.seq >= first) {
        let is_reaction = record.head.kind == RecordKind::REACTED;
        if is_reaction && changed_by(record.head.kind, &record.body).is_some_and(|seq| seq < first) {
            strip_content(record);
        }
    }
}

/// Strips the content from one edit or reaction record whose target message the reader cannot see.
pub(crate) fn strip_content(record: &mut Record) {
    record.body = without_content(record.head.kind, &record.body);
    record.head.body = BodyPlace::Removed;
}
