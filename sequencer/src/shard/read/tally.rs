//! Per-sender message counts and mentions ("tallies") for unread counts. Each page of records is counted once and cached for all
//! readers.
//!
//! Invariants: a page of records is cached only once it is full and so cannot grow. Its cached counts are no longer
//! used once any of its messages is recalled, is erased or expires. The cache is bounded in bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::{ConversationId, LogIndex, SeqId, TimeMs, UserId};
use logstore::{BodyPlace, RecordHead, RecordKind};
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::shard::{Record, Shard};
use crate::state::{EditBody, MentionsRow, StateView};
use crate::{Result, ShardScale};

/// Message counts are cached in pages of this many records. When a range of records is counted, only the partial pages
/// at its two ends bypass the cache.
const PAGE_RECORDS: u64 = MentionsRow::PAGE_RECORDS;
/// The most mentions that are cached for one page. A page with more would crowd out the others.
const CACHED_MENTIONS_MAX: usize = PAGE_RECORDS as usize;
/// Size of each shard's cache of per-sender message counts. It covers two million records of 1:1 conversations, or a
/// quarter of a million records of groups with sixty active senders.
const CACHE_BYTES: u64 = 1 << 20;
/// Maximum bytes of message bodies read per batch.
const READ_BATCH_BYTES: usize = 1 << 20;

/// One shard's cache of per-sender message counts for each page of records, used for unread counts.
pub(crate) struct SenderCountCache {
    pages: Cache<PageKey, Arc<SenderCounts>, SenderCountsWeigher>,
    /// An upper bound on the index of the last log entry that erased a message. No entry after this index has erased
    /// one.
    erased_at: AtomicU64,
}

/// The cache key of one page (range) of a conversation's records. A recall within the page, and any erasure, changes
/// the key.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct PageKey {
    conversation: ConversationId,
    first: SeqId,
    erased_at: LogIndex,
    /// The number of recalled messages in the page.
    recalled: u64,
}

/// Per-sender counts of the countable records (those that count as unread) in a range.
#[derive(Default)]
struct SenderCounts {
    /// Each sender's number of records, not counting removed ones. Sorted by sender.
    sent: Box<[(UserId, u64)]>,
    removed: u64,
    /// The earliest expiry time among the records included in these counts.
    until: Option<TimeMs>,
    /// `None` if there are too many to cache.
    mentions: Option<Box<[Mention]>>,
}

/// A mention in one version of a message. Whether that is still its current version is in the shard's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Mention {
    pub message: SeqId,
    /// The record with the mention: the message itself, or an edit of it.
    pub version: SeqId,
    pub sender: UserId,
    /// The mentioned user, or [`MentionsRow::EVERYONE`].
    user: UserId,
}

impl Mention {
    /// The mentions in a message or an edit.
    pub fn all_in(Record { head, body }: &Record) -> impl Iterator<Item = Mention> + use<> {
        let (message, users) = match (head.kind == RecordKind::EDIT).then(|| EditBody::decode(body)).flatten() {
            Some(edit) => (edit.seq, MentionsRow::mentioned_by(edit.kind, edit.content)),
            None => (head.seq, MentionsRow::mentioned_by(head.kind, body)),
        };
        let (version, sender) = (head.seq, head.sender);
        users.into_iter().map(move |user| Mention { message, version, sender, user })
    }

    /// Whether another user mentions `reader` here.
    pub fn is_for(&self, reader: UserId) -> bool {
        self.sender != reader && (self.user == reader || self.user == MentionsRow::EVERYONE)
    }
}

impl Shard {
    /// Counts the countable records (those that count as unread) from `first` to `last` that `reader` sent or that were
    /// removed. Every record in the range must be applied and not trimmed.
    pub async fn own_or_removed(
        &self,
        conversation: ConversationId,
        (first, last): (SeqId, SeqId),
        reader: UserId,
    ) -> Result<u64> {
        let tallies = self.core.sender_count_cache();
        let pages = self.look(|state, _| pages_of(state, conversation, (first, last), tallies.erased_at())).await?;
        let (mut count, now) = (0, self.now());
        for (page, upto) in pages {
            let tally = self.page_sender_counts(page, upto, now).await?;
            count += tally.removed + tally.count_sent_by_user(reader);
        }
        Ok(count)
    }

    /// Returns the mentions of `reader` in a page of a conversation, oldest first. The page must be full.
    #[doc(hidden)]
    pub async fn mentions_in_page(
        &self,
        conversation: ConversationId,
        page: u64,
        reader: UserId,
    ) -> Result<Vec<Mention>> {
        let (first, last) = (SeqId(page * PAGE_RECORDS + 1), SeqId((page + 1) * PAGE_RECORDS));
        let erased_at = self.core.sender_count_cache().erased_at();
        let recalled = self.look(|state, _| state.count_recalled(conversation, first, last)).await?;
        let tally =
            self.page_sender_counts(PageKey { conversation, first, erased_at, recalled }, last, self.now()).await?;
        let is_for_reader = |mention: &Mention| mention.is_for(reader);
        Ok(match &tally.mentions {
            Some(cached) => cached.iter().copied().filter(is_for_reader).collect(),
            None => self.read_page(conversation, first, last).await?.1.into_iter().filter(is_for_reader).collect(),
        })
    }

    /// Counts the messages of each sender in one page (a fixed-size range of a conversation's records), up to the
    /// seq_id `last`.
    async fn page_sender_counts(&self, page: PageKey, last: SeqId, now: TimeMs) -> Result<Arc<SenderCounts>> {
        let (pages, is_whole) = (&self.core.sender_count_cache().pages, last.next().0 - page.first.0 == PAGE_RECORDS);
        if is_whole && let Some(kept) = pages.get(&page).filter(|kept| kept.until.is_none_or(|until| now < until)) {
            return Ok(kept);
        }
        let (heads, mentions) = self.read_page(page.conversation, page.first, last).await?;
        let mentions = (mentions.len() <= CACHED_MENTIONS_MAX).then(|| mentions.into_boxed_slice());
        let tally = Arc::new(SenderCounts { mentions, ..SenderCounts::from_headers(&heads) });
        if is_whole {
            pages.insert(page, tally.clone());
            // Yield explicitly: reading a page that the journal has cached never yields, and a range may have hundreds
            // of pages.
            crate::runtime::yield_now().await;
        }
        Ok(tally)
    }

    async fn read_page(
        &self,
        conversation: ConversationId,
        mut first: SeqId,
        last: SeqId,
    ) -> Result<(Vec<RecordHead>, Vec<Mention>)> {
        let (mut heads, mut mentions) = (Vec::new(), Vec::new());
        while first <= last {
            let records = self.history(conversation, first, last, PAGE_RECORDS as usize, READ_BATCH_BYTES).await?;
            first = records.last().map_or(last, |read| read.head.seq).next();
            heads.extend(records.iter().map(|record| record.head));
            mentions.extend(records.iter().flat_map(Mention::all_in));
        }
        Ok((heads, mentions))
    }
}

impl SenderCountCache {
    /// Creates an empty cache. Scaling takes it to at most a quarter of the shard's row cache, whose size follows the
    /// memory budget.
    pub(crate) fn new(scale: ShardScale, row_cache_bytes: usize) -> SenderCountCache {
        let bytes = (row_cache_bytes as u64 / 4).clamp(CACHE_BYTES, scale.apply_u64(CACHE_BYTES));
        SenderCountCache { pages: Cache::with_weighter(1024, bytes, SenderCountsWeigher), erased_at: AtomicU64::new(0) }
    }

    /// Invalidates the message counts that were cached before log entry `index`. Call it when that entry may have
    /// erased messages.
    pub(crate) fn invalidate_for_erasure(&self, index: LogIndex) {
        self.erased_at.fetch_max(index.0, Ordering::AcqRel);
    }

    fn erased_at(&self) -> LogIndex {
        LogIndex(self.erased_at.load(Ordering::Acquire))
    }
}

impl SenderCounts {
    fn from_headers(heads: &[RecordHead]) -> SenderCounts {
        let (mut tally, mut sent) = (SenderCounts::default(), BTreeMap::new());
        for head in heads.iter().filter(|head| head.kind.is_countable()) {
            if head.body == BodyPlace::Removed {
                tally.removed += 1;
                continue;
            }
            *sent.entry(head.sender).or_default() += 1;
            if head.expires > TimeMs(0) {
                tally.until = Some(tally.until.map_or(head.expires, |until| until.min(head.expires)));
            }
        }
        SenderCounts { sent: sent.into_iter().collect(), ..tally }
    }

    fn count_sent_by_user(&self, user: UserId) -> u64 {
        self.sent.binary_search_by_key(&user, |(sender, _)| *sender).map_or(0, |at| self.sent[at].1)
    }
}

/// Splits a range of records into pages. Returns the key and the last seq_id of each.
fn pages_of(
    state: &StateView<'_>,
    conversation: ConversationId,
    (mut first, last): (SeqId, SeqId),
    erased_at: LogIndex,
) -> Vec<(PageKey, SeqId)> {
    let mut pages = Vec::new();
    while first <= last {
        let upto = last.min(SeqId(first.0.next_multiple_of(PAGE_RECORDS)));
        let recalled = state.count_recalled(conversation, first, upto);
        pages.push((PageKey { conversation, first, erased_at, recalled }, upto));
        first = upto.next();
    }
    pages
}

#[derive(Clone)]
struct SenderCountsWeigher;

impl Weighter<PageKey, Arc<SenderCounts>> for SenderCountsWeigher {
    fn weight(&self, _: &PageKey, tally: &Arc<SenderCounts>) -> u64 {
        let mentions = tally.mentions.as_deref().map_or(0, size_of_val);
        (size_of::<(PageKey, SenderCounts)>() + size_of_val(&*tally.sent) + mentions) as u64
    }
}
