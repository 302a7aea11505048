//! Lists and counts the replies in a thread, as one reader sees them.
//!
//! Invariants:
//!
//! - No count is stored. Counts and pages apply the same rule to the same index, so they agree whatever was removed.
//! - Only state rows are read, and a bounded number of them, however long the conversation is.

use std::collections::BTreeMap;

use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use logstore::{BodyPlace, Lifetime};
use sequencer::BucketOwner;
use sequencer::state::{SYSTEM_USER, StateView, ThreadReply, ThreadRow, Upkeep, Viewer};
use skein_model::FIXED_LIMITS;

use crate::read::pages::{RecordSource, record_at};
use crate::read::visibility::VisibleRecords;

/// The number of replies that one count or page examines. They take 400 KiB of rows.
const EXAMINED_REPLIES: usize = FIXED_LIMITS.thread_counted_replies;
/// The number of replies whose senders are notified of the next one. Each decision about a notification reads them.
const NOTIFIED_REPLIES: usize = FIXED_LIMITS.thread_notified_replies;

/// The replies in a thread that one reader sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct ThreadSummary {
    pub count: usize,
    pub newest: Option<ThreadReply>,
    /// The newest record of the conversation that the summary takes into account.
    pub as_of: SeqId,
    /// When the first of the counted replies expires.
    pub expires: Option<TimeMs>,
}

/// The visible replies in a part of a thread.
#[derive(Default)]
pub(crate) struct Replies<'a> {
    /// In the requested order.
    pub found: Vec<&'a ThreadReply>,
    /// Where to go on, if not all of the requested range was examined.
    pub next_from: Option<SeqId>,
}

/// One reader's view of a conversation's threads.
pub(crate) struct ThreadReader<'v, 'a> {
    state: &'v StateView<'a>,
    conversation: ConversationId,
    user: UserId,
    member: Viewer<'a>,
    upkeep: Option<&'a Upkeep>,
    /// The records that are in the reader's ranges, including those that they have hidden.
    pub visible: VisibleRecords,
    pub as_of: SeqId,
    now: TimeMs,
}

impl<'v, 'a> ThreadReader<'v, 'a> {
    /// Returns `None` if the user can see nothing of the conversation.
    pub fn new(state: &'v StateView<'a>, conversation: ConversationId, user: UserId, now: TimeMs) -> Option<Self> {
        let (row, member) = state.conversation(conversation).zip(state.viewer(conversation, user, now))?;
        let visible = VisibleRecords::of(&member, row.last_seq).from(row.floor().before);
        let as_of = VisibleRecords::newest_known_seq(&member, row.last_seq);
        Some(ThreadReader { state, conversation, user, member, upkeep: row.upkeep.as_deref(), visible, as_of, now })
    }

    pub fn summary(&self, root: SeqId) -> ThreadSummary {
        let found = self.replies(root, &self.visible, true).found;
        let expires = found.iter().filter_map(|reply| self.expiry_of(reply)).min();
        ThreadSummary { count: found.len(), newest: found.first().map(|reply| **reply), as_of: self.as_of, expires }
    }

    /// Returns the replies among the records `wanted`.
    pub fn replies(&self, root: SeqId, wanted: &VisibleRecords, newest_first: bool) -> Replies<'a> {
        self.examine(root, wanted, newest_first, EXAMINED_REPLIES)
    }

    /// Examines at least `count` replies, if there are as many.
    fn examine(&self, root: SeqId, wanted: &VisibleRecords, newest_first: bool, count: usize) -> Replies<'a> {
        let Some((newest, (first, last))) = self.newest_page(root).zip(wanted.ends()) else {
            return Replies::default();
        };
        // Pages are counted from 0 here, and the newest comes last. The first one that is read may have few replies.
        let (ends, further) = (&newest.page_ends, count.div_ceil(ThreadRow::PAGE_REPLIES));
        let [low, high] = [first, last].map(|seq| ends.partition_point(|end| *end < seq));
        let (pages, next_from) = match newest_first {
            _ if high - low <= further => (low..=high, None),
            true => (high - further..=high, Some(ends[high - further - 1])),
            false => (low..=low + further, Some(ends[low + further].next())),
        };
        let page = |at: usize| match at == ends.len() {
            true => Some(newest),
            false => self.state.thread_page(self.conversation, root, at as u32 + 1),
        };
        let replies = pages.filter_map(page).flat_map(|page| &page.replies);
        let mut found: Vec<_> = replies.filter(|reply| wanted.holds(reply.seq) && !self.is_gone(reply)).collect();
        if newest_first {
            found.reverse();
        }
        Replies { found, next_from }
    }

    fn newest_page(&self, root: SeqId) -> Option<&'a ThreadRow> {
        self.upkeep.filter(|upkeep| upkeep.may_have_replies(root))?;
        self.state.thread_page(self.conversation, root, ThreadRow::NEWEST)
    }

    /// Whether a reply was recalled, is being erased, has expired or is hidden by the reader.
    fn is_gone(&self, reply: &ThreadReply) -> bool {
        self.state.has_removed(self.conversation, reply.seq)
            || self.state.erasures().has_removed(reply.sender, reply.index)
            || self.expiry_of(reply).is_some_and(|expiry| expiry <= self.now)
            || self.is_hidden(reply.seq)
    }

    fn is_hidden(&self, seq: SeqId) -> bool {
        let is_in_page = || !self.state.paged_hidden(self.conversation, self.user, seq, seq).is_empty();
        self.member.hidden().binary_search(&seq).is_ok() || (self.member.paged_hidden().is_some() && is_in_page())
    }

    fn expiry_of(&self, reply: &ThreadReply) -> Option<TimeMs> {
        Some(Lifetime::end_at(&self.upkeep?.lifetimes, reply.seq, reply.time)).filter(|end| *end != TimeMs(0))
    }
}

/// Returns the summaries of those `messages` to which the reader sees a reply.
pub(crate) async fn summaries(
    shard: BucketOwner<'_>,
    (conversation, user): (ConversationId, UserId),
    messages: &[SeqId],
) -> sequencer::Result<BTreeMap<SeqId, ThreadSummary>> {
    let now = shard.now();
    let of_short_threads = |state: &StateView<'_>| {
        let reader = ThreadReader::new(state, conversation, user, now)?;
        let of = |root: &SeqId| {
            Some((*root, reader.newest_page(*root)?.page_ends.is_empty().then(|| reader.summary(*root))))
        };
        Some(messages.iter().filter_map(of).collect::<Vec<_>>())
    };
    let mut summaries = BTreeMap::new();
    for (root, short) in shard.look(of_short_threads).await?.unwrap_or_default() {
        // A thread of several pages gets a read of its own, so that no read holds the shard's lock for long.
        let summary = match short {
            Some(summary) => summary,
            None => summary(shard, (conversation, user), root).await?,
        };
        summaries.extend((summary.count > 0).then_some((root, summary)));
    }
    Ok(summaries)
}

pub(crate) async fn summary(
    shard: BucketOwner<'_>,
    (conversation, user): (ConversationId, UserId),
    root: SeqId,
) -> sequencer::Result<ThreadSummary> {
    let now = shard.now();
    let of = |state: &StateView<'_>| Some(ThreadReader::new(state, conversation, user, now)?.summary(root));
    Ok(shard.look(of).await?.unwrap_or_default())
}

/// Returns the senders of the replies to `root` that precede the reply `seq` and still exist. Some may be repeated.
pub(crate) fn earlier_repliers(
    state: &StateView<'_>,
    conversation: ConversationId,
    (root, seq): (SeqId, SeqId),
    now: TimeMs,
) -> Vec<u64> {
    let Some(reader) = ThreadReader::new(state, conversation, SYSTEM_USER, now) else { return Vec::new() };
    let earlier = reader.visible.within(root, SeqId(seq.0.saturating_sub(1)));
    let found = reader.examine(root, &earlier, true, NOTIFIED_REPLIES).found;
    found.into_iter().take(NOTIFIED_REPLIES).map(|reply| reply.sender.0).collect()
}

/// Returns the sender of a root that still exists. A root that cannot be read does not hold back anyone's notification.
pub(crate) async fn root_sender(source: &impl RecordSource, conversation: ConversationId, root: SeqId) -> Option<u64> {
    let head = record_at(source, conversation, root).await.ok()??.head;
    (head.body != BodyPlace::Removed).then_some(head.sender.0)
}

#[cfg(test)]
mod tests;
