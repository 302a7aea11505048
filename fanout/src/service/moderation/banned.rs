//! Removes the recent activity of users who have been banned from a group, and of their bots.
//!
//! Invariants:
//!
//! - Each message is removed by an ordinary recall, which the state machine authorizes.
//! - The items to remove depend only on when each user was banned and left, not on when the request arrives. So
//!   repeating a request that was interrupted, or that reached its limit, finishes the same work.

use std::collections::{BTreeMap, BTreeSet};

use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use logstore::{BodyPlace, RecordKind};
use sequencer::Record;
use sequencer::state::{EditBody, ReactedBody, ReportSubject, SYSTEM_USER, StateView};
use skein_model::{ContentField, FIXED_LIMITS, ReportKind};

use super::content::{group_edit, text_set_by, texts_in_conversation, texts_of_group};
use super::{ContentPlace, Moderation};
use crate::read::pages::find_first_record_since;
use crate::scheduling::concurrent::try_concurrently;
use crate::service::Removals;
use crate::service::group::server_request_id;
use crate::{Code, RequestError};

/// The longest period whose messages a ban can remove: a week.
const SECONDS_MAX: u64 = FIXED_LIMITS.ban_remove_seconds as u64;
/// Maximum number of records that are searched, counted back from the users' removal from the group.
const SEARCHED_RECORDS_MAX: u64 = FIXED_LIMITS.ban_searched_records as u64;
/// Maximum number of items that one request removes.
const ITEMS_MAX: usize = FIXED_LIMITS.ban_removed_messages;
/// In a large group, the record of a reaction can follow the ban, by up to this many records.
const LATE_RECORDS_MAX: u64 = 10_000;
/// The size of one read of the search.
const RECORDS_PER_READ: usize = 1024;
const BYTES_PER_READ: usize = 1 << 20;

/// The result of removing banned users' messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(hidden)]
pub struct RemovedMessages {
    /// The number of messages that this request recalled.
    pub count: u32,
    /// Whether items remain because the request reached its limit.
    pub has_more: bool,
    /// Whether the period has more records than are searched.
    pub is_partly_searched: bool,
}

/// Whose activity is to be removed.
#[derive(Default)]
struct Wanted {
    /// For each banned former member or their bot, the time of the oldest item to remove.
    since: BTreeMap<UserId, TimeMs>,
    /// The last record that can show any of it.
    last: SeqId,
}

/// The state of one request.
struct Cleanup<'a> {
    moderation: Moderation<'a>,
    actor: UserId,
    group: ConversationId,
    wanted: Wanted,
    /// How many more items the request may remove.
    room: usize,
    removed: RemovedMessages,
}

impl Wanted {
    /// `users` pairs each account with the user whose ban covers it.
    fn of(state: &StateView<'_>, group: ConversationId, users: &[(UserId, UserId)], seconds: u64) -> Wanted {
        let mut wanted = Wanted::default();
        for &(user, banned) in users {
            let row = state.conversation(group);
            // A watcher's messages can lie anywhere before the ban.
            let was_room = row.filter(|row| row.room().is_some()).map(|row| row.last_seq);
            let end = was_room.or_else(|| state.member(group, user)?.intervals.last()?.end);
            if let Some((ban, end)) = state.ban(group, banned, state.time()).zip(end) {
                wanted.since.insert(user, TimeMs(ban.since.0.saturating_sub(seconds * 1000)));
                wanted.last = wanted.last.max(SeqId(end.0 + LATE_RECORDS_MAX));
            }
        }
        wanted.last = wanted.last.min(state.conversation(group).map_or(SeqId(0), |row| row.last_seq));
        wanted
    }

    fn includes(&self, Record { head, .. }: &Record) -> bool {
        head.body != BodyPlace::Removed && self.since.get(&head.sender).is_some_and(|since| head.time >= *since)
    }
}

impl Removals {
    /// Checks the length of the period whose messages a ban is to remove.
    #[doc(hidden)]
    pub fn check_removal_period(seconds: u64) -> Result<(), RequestError> {
        if seconds <= SECONDS_MAX {
            return Ok(());
        }
        Err(RequestError::new(Code::BadField, format!("remove_seconds: at most {SECONDS_MAX}")))
    }
}

impl Moderation<'_> {
    /// Removes what these users and their bots did in the `seconds` before their ban, oldest first. Users who are not
    /// banned are skipped.
    pub async fn remove_activity_of_banned(
        self,
        actor: UserId,
        group: ConversationId,
        users: &[UserId],
        seconds: u64,
    ) -> Result<RemovedMessages, RequestError> {
        Removals::check_removal_period(seconds)?;
        let bots = self.services.groups.bots_of(users).await?.into_iter().map(|owned| (owned.bot, owned.owner));
        let users: Vec<_> = users.iter().map(|user| (*user, *user)).chain(bots).collect();
        let shard = self.core.shard_of(group);
        let wanted = shard.read_linearizable(|state| Wanted::of(state, group, &users, seconds)).await?;
        let (last, mut removed) = (wanted.last, RemovedMessages::default());
        let Some(since) = wanted.since.values().min() else { return Ok(removed) };
        let first = find_first_record_since(&shard, group, (SeqId(1), last), *since).await?;
        let mut from = first.max(SeqId(last.0.saturating_sub(SEARCHED_RECORDS_MAX)));
        removed.is_partly_searched = from > first;
        let mut cleanup = Cleanup { moderation: self, actor, group, wanted, room: ITEMS_MAX, removed };
        while from <= last && !cleanup.removed.has_more {
            let records = shard.history(group, from, last, RECORDS_PER_READ, BYTES_PER_READ).await?;
            let Some(newest) = records.last() else { break };
            from = newest.head.seq.next();
            cleanup.recall_messages(&records).await?;
            cleanup.remove_reactions(&records).await?;
            cleanup.remove_texts(&records).await?;
        }
        Ok(cleanup.removed)
    }
}

impl Cleanup<'_> {
    /// Keeps the items for which the request still has room.
    fn admit<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        self.removed.has_more |= items.len() > self.room;
        items.truncate(self.room);
        self.room -= items.len();
        items
    }

    /// Recalls the messages that `records` send or edit, several at a time.
    async fn recall_messages(&mut self, records: &[Record]) -> Result<(), RequestError> {
        let (shard, mut messages) = (self.moderation.core.shard_of(self.group), BTreeMap::new());
        for record in records.iter().filter(|record| self.wanted.includes(record)) {
            if record.head.kind.is_countable() {
                messages.insert(record.head.seq, record.clone());
            } else if let Some(seq) = edited_by(record).filter(|seq| !messages.contains_key(seq)) {
                let found = shard.history(self.group, seq, seq, 1, usize::MAX).await?.pop();
                let shown = found.filter(|found| found.head.seq == seq && found.head.body != BodyPlace::Removed);
                messages.extend(shown.map(|message| (seq, message)));
            }
        }
        messages.retain(|_, message| !message.head.has_expired(shard.now()));
        let messages = self.admit(messages.into_values().collect());
        let (by_operator, mut recalls) = (self.actor == SYSTEM_USER, Vec::new());
        for message in &messages {
            let actor = if by_operator { message.head.sender } else { self.actor };
            let request = server_request_id(shard.now(), UserId(message.head.seq.0));
            recalls.push(self.moderation.services.removals.recall_record(message, (actor, request), by_operator));
        }
        self.removed.count +=
            try_concurrently(recalls).await?.into_iter().filter(|seq| *seq != SeqId(0)).count() as u32;
        Ok(())
    }

    /// Removes the users' reactions from each message whose reactions `records` change. In a large group, one record
    /// sums up the changes of several users, so it does not say who made them.
    async fn remove_reactions(&mut self, records: &[Record]) -> Result<(), RequestError> {
        let reacted = records.iter().filter(|record| record.head.kind == RecordKind::REACTED);
        let messages: BTreeSet<SeqId> =
            reacted.filter_map(|record| Some(ReactedBody::decode(&record.body)?.seq)).collect();
        let (conversation, mut places) = (self.group, Vec::new());
        for (seq, user) in
            messages.iter().flat_map(|seq| self.wanted.since.keys().map(|user| (*seq, *user))).collect::<Vec<_>>()
        {
            let subject = ReportSubject { kind: ReportKind::User, user, conversation, seq };
            let texts = self.moderation.core.shard_of(conversation).look(|state| texts_in_conversation(state, subject));
            for (_, reaction) in texts.await?.into_iter().filter(|(field, _)| *field == ContentField::Reaction) {
                places.push(ContentPlace { conversation, seq, user, recipient: UserId(0), reaction });
            }
        }
        for place in places {
            if self.room == 0 {
                self.removed.has_more = true;
                break;
            }
            match self.moderation.remove_reaction(place).await {
                Ok(()) => self.room -= 1,
                failed => ignore_gone(failed)?,
            }
        }
        Ok(())
    }

    /// Hides the records in which the users set a text, and empties the fields that still show it.
    async fn remove_texts(&mut self, records: &[Record]) -> Result<(), RequestError> {
        let edits = records.iter().filter(|record| self.wanted.includes(record));
        let edits =
            edits.filter_map(|record| Some((record.head.seq, group_edit(record).filter(super::removal::sets_text)?)));
        let (conversation, edits) = (self.group, edits.collect());
        for (seq, edit) in self.admit(edits) {
            let user = edit.users().first().copied().unwrap_or_default();
            let subject = ReportSubject { kind: ReportKind::User, user, conversation, seq: SeqId(0) };
            let current = |state: &StateView<'_>| {
                [texts_of_group(state, conversation), texts_in_conversation(state, subject)].concat()
            };
            for (field, text) in self.moderation.core.shard_of(conversation).read_linearizable(current).await? {
                if !text.is_empty() && text_set_by(&edit, field, user) == Some(&text) {
                    let place = ContentPlace { conversation, seq, user, recipient: UserId(0), reaction: String::new() };
                    self.moderation.remove(field, place).await?;
                }
            }
            ignore_gone(self.moderation.remove_record(conversation, seq).await)?;
        }
        Ok(())
    }
}

/// The message that a record edits.
fn edited_by(record: &Record) -> Option<SeqId> {
    EditBody::decode(&record.body).filter(|_| record.head.kind == RecordKind::EDIT).map(|edit| edit.seq)
}

/// A message that has been trimmed or has expired needs no cleanup.
fn ignore_gone(result: Result<(), RequestError>) -> Result<(), RequestError> {
    result.or_else(|fault| if fault.code == Code::BadRange { Ok(()) } else { Err(fault) })
}
