//! Applies redactions: clears an erased user's text from state rows, and writes redaction notes, which tell compaction
//! what to drop from segments.
//!
//! Invariant: a row's redaction note and the row's current version are written to the same segment. The note makes
//! compaction drop every older version of the row, so the row would be lost if the current version were not there.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{LogIndex, SeqId, UserId};
use xxhash_rust::xxh3::xxh3_64;

use crate::row::{
    ChangesRow, ConversationRow, Friendship, GroupExtra, Key, KeyLogRow, MemberRow, Profile, ReactorsRow,
    RedactionTarget, ReportRow, SYSTEM_USER, UserRow,
};
use crate::state::ShardState;
use crate::state::engine::row::Row;
use crate::{Effect, Outcome, Redaction};

/// The redactions (orders for compaction to drop erased text) applied since the last `Seal` command, each with its log
/// index. They are not part of the shard's state, and are read only to write the next segment.
pub(in crate::state) type UnsealedRedactions = BTreeMap<RedactionTarget, LogIndex>;

impl ShardState {
    pub(in crate::state) fn redact(&mut self, step: Redaction, index: LogIndex) -> Outcome {
        let notes = match step {
            Redaction::Record { conversation, seq, part } => vec![RedactionTarget::Record(conversation, seq, part)],
            Redaction::Searched { user, upto } => vec![RedactionTarget::Searched(user, upto)],
            Redaction::Changes { conversation, seq, last } => {
                let last = last.min(self.conversation(conversation).map_or(seq, |row| row.last_seq));
                let row = self.forget_changes(conversation, seq).map(RedactionTarget::Row);
                row.into_iter().chain([RedactionTarget::Changes(conversation, seq, last)]).collect()
            }
            Redaction::FormerName { group, user, name } => {
                Vec::from_iter(self.replace_former_name(group, user, name).map(RedactionTarget::Row))
            }
            Redaction::SentGreeting { from, to } => {
                Vec::from_iter(self.clear_sent_greeting(from, to, index).map(RedactionTarget::Row))
            }
            Redaction::Row { user, key: key @ Key::OutboxPage(to, _), .. } => {
                // Modifying an outbox (the queue of messages for another shard) makes the next segment store all of its
                // pages again.
                let waiting = self.outboxes.get_mut(&to).into_iter().flat_map(|row| &mut row.effects);
                waiting
                    .filter(|effect| greeting_author(effect) == Some(user))
                    .for_each(|one| clear_greeting(Arc::make_mut(one)));
                vec![RedactionTarget::Row(key)]
            }
            Redaction::Row { user, key, texts } => {
                let rows = redacted_rows(user, &key, &texts, index, |key| self.tables.copy_from_memory(key)?);
                rows.into_iter().map(|(key, row)| RedactionTarget::Row(self.put_redacted_row(key, row))).collect()
            }
        };
        self.redactions.extend(notes.into_iter().map(|note| (note, index)));
        self.force_next_segment_write();
        Outcome::Done
    }

    /// Returns the key of the row that it has written.
    fn clear_sent_greeting(&mut self, from: UserId, to: UserId, index: LogIndex) -> Option<Key> {
        let row = self.account_mut(from).ok()?;
        let contact = row.person.as_mut().and_then(|person| Arc::make_mut(person).contacts.get_mut(&to));
        if let Some(contact) = contact.filter(|contact| contact.friendship == Friendship::Asked) {
            (contact.greeting, contact.changed_at) = (String::new(), index);
        }
        Some(Key::User(from))
    }

    /// Stores a redacted state row, even if its value is unchanged, so that the next segment file includes it. Returns
    /// the row's key.
    fn put_redacted_row(&mut self, key: Key, row: Row) -> Key {
        self.tables.insert(key.clone(), row);
        key
    }
}

/// Returns the rows to write when a [`Redaction::Row`] in log entry `index` removes an erased user's text from the row
/// at `key`. Returns none if that row does not exist. `get` is called to read that row and, if it is a `ReactorsRow`,
/// also the message's `ChangesRow`.
#[doc(hidden)]
pub fn redacted_rows(
    user: UserId,
    key: &Key,
    texts: &[u64],
    index: LogIndex,
    mut get: impl FnMut(&Key) -> Option<Row>,
) -> Vec<(Key, Row)> {
    let Some(mut row) = get(key) else { return Vec::new() };
    let is_theirs = |text: &str| !text.is_empty() && texts.contains(&text_hash(text));
    let mut rows = Vec::new();
    match (key, &mut row) {
        (_, Row::Changes(row)) => clear_unused_reactions(row),
        // The system is never erased, although it can be the author of a text.
        _ if user == SYSTEM_USER => {}
        (_, Row::Conversation(row)) => redact_user_from_conversation(row, user, is_theirs),
        (Key::Member(_, member), Row::Member(row)) => redact_member_row(row, *member == user, is_theirs, index),
        (_, Row::Ban(row)) => row.clear_reason_by(user),
        (Key::User(of), Row::User(row)) if *of == user => clear_personal_data_in_user_row(row, index),
        (_, Row::User(row)) => clear_friend_request_from(row, user, index),
        (Key::Reactors(conversation, seq, _), Row::Reactors(reactors)) => {
            let key = Key::changes(*conversation, *seq);
            if let Some(Row::Changes(mut changes)) = get(&key) {
                remove_reactions_of(reactors, &mut changes, *seq, user);
                rows.push((key, Row::Changes(changes)));
            }
        }
        (_, Row::Thread(row)) => {
            row.replies.retain(|reply| reply.sender != user || texts.iter().all(|upto| reply.index.0 > *upto));
        }
        (_, Row::KeyLog(row)) if matches!(&*row, KeyLogRow::Piece { upload, .. } if texts.contains(upload)) => {
            *row = KeyLogRow::Empty;
        }
        (_, Row::Media(row)) if row.owner == user => Arc::make_mut(&mut row.about).name.clear(),
        (_, Row::Reports(ReportRow::Report(report))) => Arc::make_mut(report).erase(|author, _| author == user),
        (_, Row::OutboxPage(effects)) => {
            effects.iter_mut().filter(|effect| greeting_author(effect) == Some(user)).for_each(clear_greeting);
        }
        _ => {}
    }
    rows.push((key.clone(), row));
    rows
}

/// If the effect carries the greeting text of a friend request, returns the author of that text.
#[doc(hidden)]
pub fn greeting_author(effect: &Effect) -> Option<UserId> {
    match effect {
        Effect::Befriended(change) if !change.greeting.is_empty() => Some(change.by),
        _ => None,
    }
}

fn clear_greeting(effect: &mut Effect) {
    if let Effect::Befriended(change) = effect {
        change.greeting.clear();
    }
}

fn redact_user_from_conversation(row: &mut ConversationRow, user: UserId, is_theirs: impl Fn(&str) -> bool) {
    row.clear_draft(user);
    let Some(mut settings) = row.settings.as_deref().cloned() else { return };
    if is_theirs(&settings.announcement) {
        (settings.announcement, settings.announced, settings.confirmed) = Default::default();
    }
    for text in [&mut settings.description, &mut settings.avatar] {
        if is_theirs(text) {
            text.clear();
        }
    }
    if settings.extra.author() == Some(user) {
        settings.extra = GroupExtra::default();
    }
    row.set_settings(settings);
}

/// Removes an erased user's text from a member row. If it is their own row, clears the nickname, the
/// application-defined data and the draft. In another member's row, clears only the texts that the erased user set.
fn redact_member_row(row: &mut MemberRow, is_own: bool, is_theirs: impl Fn(&str) -> bool, index: LogIndex) {
    if is_own {
        row.clear_draft();
    }
    if is_own || is_theirs(row.nickname()) {
        row.update_member_group_data(|kept| kept.nickname.clear());
        row.changed_at = index;
    }
    if (is_own && !row.extra().is_empty()) || is_theirs(row.extra()) {
        row.update_member_group_data(|kept| kept.extra.clear());
        row.changed_at = index;
    }
}

fn clear_personal_data_in_user_row(row: &mut UserRow, index: LogIndex) {
    let Some(person) = row.person.as_mut().map(Arc::make_mut) else { return };
    person.profile = Profile::default();
    for contact in person.contacts.values_mut() {
        let before = contact.clone();
        (contact.remark, contact.tags) = Default::default();
        if contact.friendship == Friendship::Asked {
            contact.greeting.clear();
        }
        if *contact != before {
            contact.changed_at = index;
        }
    }
}

pub(in crate::state) fn clear_friend_request_from(row: &mut UserRow, user: UserId, index: LogIndex) {
    let contact = row.person.as_mut().and_then(|person| Arc::make_mut(person).contacts.get_mut(&user));
    if let Some(contact) = contact.filter(|contact| contact.friendship == Friendship::Invited) {
        contact.greeting.clear();
        contact.changed_at = index;
    }
}

fn remove_reactions_of(reactors: &mut ReactorsRow, changes: &mut ChangesRow, seq: SeqId, user: UserId) {
    let Some(reactor) = reactors.get(user).copied() else { return };
    reactors.reactors.retain(|other| other.user != user);
    let of_message = changes.messages.iter_mut().filter(|changed| changed.seq == seq);
    for (place, reaction) in of_message.flat_map(|changed| changed.reactions.iter_mut().enumerate()) {
        reaction.count = reaction.count.saturating_sub(u32::from(reactor.has(place)));
    }
    clear_unused_reactions(changes);
}

/// Clears the text of all reactions with a count of 0. Such text stays in the row until another reaction replaces it.
/// Its author is unknown, so it may be the erased user's.
fn clear_unused_reactions(changes: &mut ChangesRow) {
    let reactions = changes.messages.iter_mut().flat_map(|changed| &mut changed.reactions);
    reactions.filter(|reaction| reaction.count == 0).for_each(|reaction| reaction.text.clear());
}

/// Hashes a text, so that a redaction can identify the text without containing it.
#[doc(hidden)]
pub fn text_hash(text: &str) -> u64 {
    xxh3_64(text.as_bytes())
}
