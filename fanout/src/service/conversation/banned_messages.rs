//! Removes the recent messages of users who have been banned from a group.
//!
//! Invariants:
//!
//! - Each message is removed by an ordinary recall, which the state machine authorizes.
//! - The messages to remove depend only on when each user was banned and left, not on when the request arrives. So
//!   repeating a request that was interrupted, or that reached its limit, finishes the same work.

use std::collections::BTreeMap;

use logstore::BodyPlace;
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use sequencer::Record;
use sequencer::state::{SYSTEM_USER, StateView};
use skein_model::FIXED_LIMITS;

use super::removal::Removals;
use crate::read::pages::find_first_record_since;
use crate::scheduling::concurrent::try_concurrently;
use crate::service::group::server_request_id;
use crate::{Code, RequestError};

/// The longest period whose messages a ban can remove: a week.
const SECONDS_MAX: u64 = FIXED_LIMITS.ban_remove_seconds as u64;
/// Maximum number of records that are searched, counted back from the last of the users' removals from the group.
const SEARCHED_RECORDS_MAX: u64 = FIXED_LIMITS.ban_searched_records as u64;
/// Maximum number of messages that one request recalls.
const MESSAGES_MAX: usize = FIXED_LIMITS.ban_removed_messages;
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
    /// Whether messages remain because the request reached its limit.
    pub has_more: bool,
}

/// The messages to remove.
#[derive(Default)]
struct Wanted {
    /// For each banned former member, the time of the oldest message to remove.
    since: BTreeMap<UserId, TimeMs>,
    /// The last record that any of them could have sent.
    last: SeqId,
}

impl Wanted {
    fn of(state: &StateView<'_>, group: ConversationId, users: &[UserId], seconds: u64) -> Wanted {
        let mut wanted = Wanted::default();
        for &user in users {
            let end = state.member(group, user).and_then(|row| row.intervals.last()?.end);
            if let Some((ban, end)) = state.ban(group, user, state.time()).zip(end) {
                wanted.since.insert(user, TimeMs(ban.since.0.saturating_sub(seconds * 1000)));
                wanted.last = wanted.last.max(SeqId(end.0.saturating_sub(1)));
            }
        }
        wanted
    }

    fn includes(&self, Record { head, .. }: &Record) -> bool {
        let is_message = head.kind.is_countable() && head.body != BodyPlace::Removed;
        is_message && self.since.get(&head.sender).is_some_and(|since| head.time >= *since)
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

    /// Recalls the messages that these users sent in the `seconds` before their ban, oldest first. Users who are not
    /// banned are skipped.
    #[doc(hidden)]
    pub async fn recall_messages_of_banned(
        &self,
        actor: UserId,
        group: ConversationId,
        users: &[UserId],
        seconds: u64,
    ) -> Result<RemovedMessages, RequestError> {
        Removals::check_removal_period(seconds)?;
        let shard = self.core().shard_of(group);
        let wanted = shard.read_linearizable(|state| Wanted::of(state, group, users, seconds)).await?;
        let mut removed = RemovedMessages::default();
        let Some(since) = wanted.since.values().min() else { return Ok(removed) };
        let oldest = SeqId(wanted.last.0.saturating_sub(SEARCHED_RECORDS_MAX).max(1));
        let mut from = find_first_record_since(&shard, group, (oldest, wanted.last), *since).await?;
        while from <= wanted.last && !removed.has_more {
            let mut records = shard.history(group, from, wanted.last, RECORDS_PER_READ, BYTES_PER_READ).await?;
            let Some(last) = records.last() else { break };
            from = last.head.seq.next();
            records.retain(|record| wanted.includes(record));
            let room = MESSAGES_MAX - removed.count as usize;
            removed.has_more = records.len() > room;
            records.truncate(room);
            removed.count += self.recall_all(actor, &records).await?;
        }
        Ok(removed)
    }

    /// Recalls messages, several at a time. Returns how many were not removed already.
    async fn recall_all(&self, actor: UserId, messages: &[Record]) -> Result<u32, RequestError> {
        let by_operator = actor == SYSTEM_USER;
        let mut recalls = Vec::with_capacity(messages.len());
        for message in messages {
            let head = &message.head;
            let request = server_request_id(self.core().shard_of(head.conversation).now(), UserId(head.seq.0));
            recalls.push(self.recall_record(
                message,
                (if by_operator { head.sender } else { actor }, request),
                by_operator,
            ));
        }
        Ok(try_concurrently(recalls).await?.into_iter().filter(|seq| *seq != SeqId(0)).count() as u32)
    }
}
