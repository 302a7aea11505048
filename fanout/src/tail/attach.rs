//! Builds the response to a subscription: the log index at which live delivery starts (the fence), and the changes that
//! the device missed up to that index.
//!
//! Invariant: the conversation summaries, the subscriber set and the log index `as_of` all come from the same applied
//! state, under the shard's read lock. Records that are read after the lock is released are at or below that index and
//! are immutable.

use std::cmp::Reverse;
use std::hint::black_box;
use std::sync::Arc;

use logstore::id::{Bucket, ConversationId, ConversationName, LogIndex, SeqId, ShardId, UserId};
use logstore::{Records, SegmentSet};
use parking_lot::Mutex;
use sequencer::state::{ConversationRow, MemberRow, StateView, Upkeep};
use sequencer::{Record, Sequencer, Shard, ShardTable};

use super::hub::{Generation, Hub};
use super::{Attachment, Subscription};
use crate::RequestError;
use crate::read::blocks::BlockedUsers;
use crate::read::changes::strip_changes_to_hidden_messages;
use crate::read::newest::SortTimeSearch;
use crate::read::pages::{ReadBudget, RecordSource, read_newest_records};
use crate::read::quotes::fill_quotes;
use crate::read::summary;
use crate::read::summary::ConversationSummary;
use crate::read::summary::SummaryWithoutUnreadCounts;
use crate::read::unread::{UnreadCounts, UnreadSpan};
use crate::read::unwritten::is_shown;
use crate::read::visibility::VisibleRecords;
use crate::yield_now;

/// The most bytes of missed message bodies returned to a subscribing connection by all shards combined, equal to four
/// full client frames. Beyond it, conversation summaries are sent without records, and the client fetches what it wants
/// to show. Each shard's share is proportional to the number of hash buckets it owns.
const BACKLOG_BYTES_MAX: usize = 4 << 20;
/// The smallest share of one shard, which is its share in a cluster of 64 shards. In a larger cluster, a user has
/// conversations on only a few of the shards.
const SHARD_BACKLOG_BYTES_MIN: usize = BACKLOG_BYTES_MAX / 64;
/// The number of rows and records read between yields, about 0.1 ms of work. Reads from memory would not yield
/// otherwise.
const READS_PER_YIELD: usize = 64;
/// The number of conversations to prefetch between two yields to the async runtime, before a subscription takes its
/// snapshot of the shard. Prefetching this many takes about 0.1 ms.
const PREFETCHES_PER_YIELD: usize = 32;

/// A snapshot of a shard's state, taken when a connection's subscription to that shard took effect.
pub(super) struct SubscriptionSnapshot {
    announcement: Subscription,
    shard: ShardId,
    as_of: LogIndex,
    /// The changed conversations, newest first. Their unread counts are not filled in yet.
    rows: Vec<ConversationSummary>,
    /// The details of each item of `rows`.
    rest: Vec<RowDetails>,
    /// The conversations whose `last_time` is only an upper bound, so that the exact time must still be looked up. Each
    /// is paired with its index in `rows`.
    searches: Vec<(usize, SortTimeSearch)>,
    /// The user's shards, if this shard lists them in the place index.
    places: Option<Vec<ShardId>>,
    sealed: Arc<SegmentSet>,
    /// The maximum number of missed records to send per conversation. The newest records are chosen.
    backlog_records: u64,
    /// The byte limit for the missed records of all conversations together.
    backlog_bytes: usize,
    /// The number of times that the shard's subscriptions had been reset when this subscription was made. The
    /// subscription ends when that count changes.
    pub generation: Generation,
}

/// The state of a changed conversation that its summary does not hold.
struct RowDetails {
    visible: VisibleRecords,
    unread: UnreadSpan,
    /// The records that the device missed, if it wants message bodies.
    missed: Option<Backlog>,
    changed_at: LogIndex,
}

impl SubscriptionSnapshot {
    /// Adds the connection to the shard's subscribers, and captures the changes that it has missed since its sync
    /// cursor. If some of the required state is not in memory, does nothing and returns `None`.
    pub fn set(
        shard: ShardId,
        table: &ShardTable,
        state: &StateView<'_>,
        held: &Records,
        hub: &Mutex<Hub>,
        announcement: Subscription,
        backlog_records: u64,
    ) -> Option<SubscriptionSnapshot> {
        let Subscription { user, cursor, .. } = announcement;
        let members = state.conversations_of(user);
        let changed = changed_conversations_newest_first(state, user, &members, cursor);
        let (mut rows, mut rest) = (Vec::with_capacity(changed.len()), Vec::with_capacity(changed.len()));
        let mut searches = Vec::new();
        for (id, member) in changed {
            let Some(SummaryWithoutUnreadCounts { summary, visible, unread, .. }) =
                summary::build_summary(shard, state, id, user, member)
            else {
                continue;
            };
            let Some(row) = state.conversation(id) else { continue };
            searches.extend(SortTimeSearch::of(id, row, member, held).map(|search| (rows.len(), search)));
            rows.push(summary);
            let missed = announcement.bodies.then(|| Backlog::from_log_cursor(held, (id, row), member, cursor));
            rest.push(RowDetails { visible, unread, missed, changed_at: summary::last_visible_change(row, member) });
        }
        let places = state.indexed_shards_in(user, table);
        if !state.is_complete() {
            return None;
        }
        let subscribers = members.iter().filter_map(|(id, member)| current_group_membership(*id, member));
        let generation = hub.lock().announce(announcement.listener(), user, subscribers);
        let (as_of, sealed) = (state.applied(), held.sealed().clone());
        let backlog_bytes =
            (BACKLOG_BYTES_MAX / Bucket::COUNT * state.buckets_owned() as usize).max(SHARD_BACKLOG_BYTES_MIN);
        Some(SubscriptionSnapshot {
            announcement,
            shard,
            as_of,
            rows,
            rest,
            searches,
            places,
            sealed,
            backlog_records,
            backlog_bytes,
            generation,
        })
    }

    /// Excludes the mentions by blocked users from the unread counts, if the user's account can be read.
    pub async fn exclude_blocked_mentions(&mut self, sequencer: &Sequencer) {
        if self.rest.iter().any(|details| details.unread.countable > 0)
            && let Some(blocks) = BlockedUsers::load(sequencer, self.announcement.user).await
        {
            self.rest.iter_mut().for_each(|details| details.unread.ignore_mentions_by(&blocks));
        }
    }

    /// Reads the missed records and computes the unread counts. A conversation affected by corruption is returned
    /// without records; the client gets the error when it reads that conversation's history.
    pub async fn read(mut self, source: &impl RecordSource) -> Result<Attachment, RequestError> {
        self.resolve_times_and_sort(source).await;
        let mut attachment = Attachment {
            shard: self.shard,
            as_of: self.as_of,
            rows: self.rows,
            changed_at: self.rest.iter().map(|details| details.changed_at).collect(),
            records: Vec::new(),
            places: self.places,
        };
        let Subscription { user, cursor, .. } = self.announcement;
        let mut budget = ReadBudget { records: usize::MAX, bytes: self.backlog_bytes };
        let mut in_this_turn = attachment.rows.len();
        for (summary, RowDetails { visible, unread, missed, .. }) in attachment.rows.iter_mut().zip(self.rest) {
            if in_this_turn >= READS_PER_YIELD {
                in_this_turn = 0;
                yield_now().await;
            }
            let (id, below) = (summary.conversation, (&*self.sealed, cursor, self.backlog_records));
            let read = read_missed_records(source, (id, &visible), missed, below, &mut budget).await;
            let mut records = match read {
                Err(error) if error.is_damage() => {
                    tracing::error!(%error, "cannot read a conversation's records; attaching without them (the client is subscribed, \
                         but does not get these missed records)");
                    Vec::new()
                }
                read => read?,
            };
            UnreadCounts { messages: summary.unread, mentions: summary.mentions } =
                match unread.count_from_known_records(user, &records) {
                    Some(unread) => unread,
                    None => unread.count(user, id, source).await,
                };
            in_this_turn += 1 + records.len();
            records.retain(|record| record.head.index > cursor);
            fill_quotes(source, user, &mut records).await?;
            attachment.records.extend(records);
        }
        Ok(attachment)
    }

    /// Sets each conversation's `last_time` to the time that the conversation list shows, and sorts the conversations
    /// again if any time has changed.
    async fn resolve_times_and_sort(&mut self, source: &impl RecordSource) {
        let mut has_changed = false;
        for (done, &(at, search)) in self.searches.iter().enumerate() {
            if let Some(time) = search.run(source).await {
                has_changed |= std::mem::replace(&mut self.rows[at].last_time, time) != time;
            }
            if (done + 1).is_multiple_of(READS_PER_YIELD) {
                yield_now().await;
            }
        }
        if has_changed {
            let mut rows: Vec<_> = self.rows.drain(..).zip(self.rest.drain(..)).collect();
            rows.sort_by_cached_key(|(row, _)| Reverse((row.last_time, row.conversation)));
            (self.rows, self.rest) = rows.into_iter().unzip();
        }
    }
}

/// Warms the CPU cache with the state rows that a subscription's snapshot is about to read, yielding between chunks.
/// The snapshot reads them all at once while it blocks the shard's state machine, and would otherwise spend most of
/// that time on cache misses.
pub(super) async fn prefetch_subscription_state(
    shard: &Shard,
    Subscription { user, cursor, bodies, .. }: Subscription,
) {
    let places = shard.look_in_memory(|state, _| state.places_of(user)).unwrap_or_default();
    for some in places.as_chunks::<PREFETCHES_PER_YIELD>().0 {
        shard.look_in_memory(|state, held| {
            for &id in some {
                let news =
                    state.member(id, user).and_then(|member| conversation_if_changed(state, id, user, member, cursor));
                black_box(news.filter(|_| bodies).map(|_| held.first_above(id, cursor)));
            }
        });
        yield_now().await;
    }
}

/// Returns the conversations that changed after the client's sync cursor, newest first. Sorting happens before the
/// conversations' summaries are built, because summaries are large.
fn changed_conversations_newest_first<'a>(
    state: &StateView<'_>,
    user: UserId,
    members: &[(ConversationId, &'a MemberRow)],
    cursor: LogIndex,
) -> Vec<(ConversationId, &'a MemberRow)> {
    let time = |&(id, member): &(ConversationId, &'a MemberRow)| {
        let conversation = conversation_if_changed(state, id, user, member, cursor)?;
        Some((summary::newest_visible_time(conversation, member), id, member))
    };
    let mut newest: Vec<_> = members.iter().filter_map(time).collect();
    newest.sort_unstable_by_key(|&(time, id, _)| Reverse((time, id)));
    newest.into_iter().map(|(_, id, member)| (id, member)).collect()
}

/// Returns the conversation if it has changed since the device's sync cursor in a way that is visible to the member.
pub(super) fn conversation_if_changed<'a>(
    state: &StateView<'a>,
    id: ConversationId,
    user: UserId,
    member: &MemberRow,
    cursor: LogIndex,
) -> Option<&'a ConversationRow> {
    state
        .conversation(id)
        .filter(|row| summary::last_visible_change(row, member) > cursor && is_shown(id, row, user, member))
}

/// If this is a group and the user is currently a member, returns the group and the seq_id from which they receive its
/// records.
pub(super) fn current_group_membership(id: ConversationId, member: &MemberRow) -> Option<(ConversationId, SeqId)> {
    let current = member.intervals.last().filter(|i| i.end.is_none() && is_group(id))?;
    Some((id, current.join.max(member.visible_from)))
}

/// Whether a conversation is a group. Only groups have subscriber lists.
pub(super) fn is_group(id: ConversationId) -> bool {
    matches!(id.name(), Some(ConversationName::Group(_)))
}

/// The records of a conversation that come after a device's cursor and have not been moved to segment files yet.
struct Backlog {
    first: Option<SeqId>,
    /// No earlier record is sent.
    floor: SeqId,
    /// Whether the records after the cursor may include older ones that have already been moved to segment files.
    also_sealed: bool,
}

impl Backlog {
    fn from_log_cursor(
        held: &Records,
        (conversation, row): (ConversationId, &ConversationRow),
        member: &MemberRow,
        cursor: LogIndex,
    ) -> Backlog {
        let first = held.first_above(conversation, cursor);
        let oldest = held.bounds(conversation).map(|(oldest, _)| oldest);
        let floor =
            row.upkeep.as_deref().and_then(|upkeep| rejoin_after_changed_message(member, upkeep)).unwrap_or_default();
        Backlog { first, floor, also_sealed: first == oldest && oldest != Some(SeqId(1)) }
    }

    /// Returns the ranges of missed records that a member may see. For records in segment files, a range may start
    /// slightly too early, so the caller must filter them by log index.
    async fn visible_ranges(
        &self,
        source: &impl RecordSource,
        (conversation, visible): (ConversationId, &VisibleRecords),
        sealed: &SegmentSet,
        cursor: LogIndex,
    ) -> sequencer::Result<VisibleRecords> {
        let in_segments = if self.also_sealed { sealed.first_above(conversation, cursor) } else { Ok(None) };
        let in_segments = match in_segments {
            Ok(first) => Ok(first),
            Err(error) => Box::pin(source.retry_first_above(conversation, cursor, error.into())).await,
        };
        let unreadable = |error: sequencer::Error| error.of_read(sealed.manifest().shard(), conversation);
        let first = in_segments.map_err(unreadable)?.or(self.first);
        Ok(first.map_or_else(VisibleRecords::default, |first| visible.from(first.max(self.floor))))
    }
}

/// Returns the member's last join, if they have been away and an earlier message may have been edited meanwhile. A
/// catch-up sends messages as they were sent, and cannot include that edit, so such messages are left to the history.
fn rejoin_after_changed_message(member: &MemberRow, upkeep: &Upkeep) -> Option<SeqId> {
    let [.., before, last] = &member.intervals[..] else { return None };
    let (first_changed, _) = upkeep.changed?;
    before.end.is_some_and(|left| first_changed < left).then_some(last.join)
}

/// Returns the newest records a member missed in a conversation, in ascending order.
async fn read_missed_records(
    source: &impl RecordSource,
    of: (ConversationId, &VisibleRecords),
    missed: Option<Backlog>,
    (sealed, cursor, most): (&SegmentSet, LogIndex, u64),
    budget: &mut ReadBudget,
) -> sequencer::Result<Vec<Record>> {
    let Some(missed) = missed else { return Ok(Vec::new()) };
    let backlog = missed.visible_ranges(source, of, sealed, cursor).await?.newest(most);
    let mut records = read_newest_records(source, of.0, &backlog, budget).await?;
    records.reverse();
    strip_changes_to_hidden_messages(&mut records, of.1);
    Ok(records)
}
