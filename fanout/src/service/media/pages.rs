//! The older references of a file that is attached to more messages than its row lists, such as a sticker.
//!
//! ```text
//!   a send finds the row full ──▶ PageOut ──▶ pages 0, 1, ... ──▶ PageIn ◀── the sweep finds no live reference in the row
//! ```
//!
//! Invariants: a file with pages is never deleted. One page is in memory at a time. A page may list messages that are
//! gone, which is harmless, because access is decided by reading the message. A search goes on until it has its
//! answer. Long searches take turns, so together they get a fixed share of the node, and one that outlasts its request
//! is continued by a retry.

use std::ops::Range;
use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use logstore::id::{ConversationId, MediaId, TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::state::{Erasure, MediaPage, MediaRow, SYSTEM_USER};
use sequencer::{Level, MediaStep};
use tokio::sync::Semaphore;

use super::{Media, no_such_media, stored_media_row};
use crate::{RequestError, yield_now};

/// Maximum number of a file's pages that one sweep releases.
const SWEPT_PAGES_MAX: usize = 64;
/// A search counts as long once it has read this many pages.
const SHORT_SEARCH_PAGES: usize = 8;
/// Maximum number of pages that all long searches of a node read at once.
const LONG_SEARCH_READS_MAX: usize = 2;
/// Maximum number of unfinished searches that a node remembers.
const SEARCHES_MAX: usize = 4096;
/// How long an unfinished search waits for its retry. After that it starts again, because the user may have gained access
/// to a message that it has passed.
const SEARCH_KEPT: Duration = Duration::from_secs(60);

/// The user, the file and the conversation of a search.
type SearchKey = (UserId, MediaId, Option<ConversationId>);

/// The long searches of a node.
pub(super) struct LongSearches {
    /// For each unfinished search, the pages that it has read in vain, and when it read the last of them.
    progress: Mutex<HashMap<SearchKey, (Range<u32>, Instant)>>,
    reads: Semaphore,
}

impl LongSearches {
    pub(super) fn new() -> LongSearches {
        LongSearches { progress: Mutex::default(), reads: Semaphore::new(LONG_SEARCH_READS_MAX) }
    }

    /// The pages that need no search, of a file that now has `pages` of them.
    fn searched(&self, key: &SearchKey, pages: u32) -> Range<u32> {
        match self.progress.lock().get(key) {
            Some((searched, at)) if at.elapsed() < SEARCH_KEPT => searched.start.min(pages)..searched.end.min(pages),
            _ => pages..pages,
        }
    }

    fn remember(&self, key: SearchKey, searched: Range<u32>) {
        let mut progress = self.progress.lock();
        if progress.len() >= SEARCHES_MAX {
            progress.clear();
        }
        progress.insert(key, (searched, Instant::now()));
    }

    fn forget(&self, key: &SearchKey) {
        self.progress.lock().remove(key);
    }
}

/// The state of one request's search through a file's pages.
struct Search {
    user: UserId,
    media: MediaId,
    /// The only conversations whose messages can give access. `None` if any can.
    conversations: Option<HashSet<ConversationId>>,
    /// The number of pages that the file has.
    pages: u32,
    searched: Range<u32>,
}

impl Search {
    /// Takes the next page: first those that were added since the search began, and then older and older ones.
    fn next_page(&mut self) -> Option<u32> {
        let Range { start, end } = self.searched;
        let page = if end < self.pages { end } else { start.checked_sub(1)? };
        self.searched = start.min(page)..end.max(page + 1);
        Some(page)
    }
}

impl Media {
    /// Whether the user can read any message that refers to the media, in the conversation `by` if one is given. The
    /// newest messages are tried first.
    pub(super) async fn can_read_any_message_with_media(
        &self,
        user: UserId,
        media: MediaId,
        row: &MediaRow,
        by: Option<ConversationId>,
    ) -> Result<bool, RequestError> {
        if self.can_read_listed_message(user, media, row, by).await? {
            return Ok(true);
        }
        if row.pages == 0 {
            return Ok(false);
        }
        let is_found = Box::pin(self.search_pages((user, media, by), row.pages)).await?;
        self.searches.forget(&(user, media, by));
        Ok(is_found)
    }

    async fn search_pages(&self, key: SearchKey, pages: u32) -> Result<bool, RequestError> {
        let (user, media, by) = key;
        let (conversations, searched) = (by.map(|by| HashSet::from_iter([by])), self.searches.searched(&key, pages));
        let mut search = Search { user, media, conversations, pages, searched };
        for _ in 0..SHORT_SEARCH_PAGES {
            let Some(page) = search.next_page() else { return Ok(false) };
            if self.can_read_message_in_page(&search, page).await? {
                return Ok(true);
            }
        }
        if by.is_none() && user != SYSTEM_USER {
            // The list only saves lookups, so the search goes on without it if a shard is unreachable.
            search.conversations = self.core.conversations_of(user).await.ok();
        }
        while let Some(page) = search.next_page() {
            let _permit = self.searches.reads.acquire().await;
            if self.can_read_message_in_page(&search, page).await? {
                return Ok(true);
            }
            self.searches.remember(key, search.searched.clone());
            yield_now().await;
        }
        Ok(false)
    }

    async fn can_read_message_in_page(&self, search: &Search, page: u32) -> Result<bool, RequestError> {
        let (user, media) = (search.user, search.media);
        let shard = self.core.sequencer.owner_of_media(media);
        let MediaPage { mut messages } =
            shard.look(|state| state.media_page(media, page).cloned()).await?.unwrap_or_default();
        if let Some(conversations) = &search.conversations {
            messages.retain(|(conversation, _)| conversations.contains(conversation));
        }
        let older = MediaRow { messages, ..MediaRow::default() };
        self.can_read_listed_message(user, media, &older, None).await
    }

    /// Makes room in a file's row by moving its sent messages to a page. Does nothing below format level 8.
    pub(super) async fn make_room_for_reference(&self, media: MediaId) -> Result<(), RequestError> {
        let shard = self.core.sequencer.owner_of_media(media);
        let row =
            shard.read_linearizable(|state| (state.level() >= Level::EIGHTH).then_some(state.media(media)?.pages));
        let Some(page) = row.await? else { return Ok(()) };
        self.execute_media_command(MediaStep::PageOut { media, page }).await
    }

    /// While none of the messages in a file's row refers to it any more, replaces them with the last page. Returns the
    /// resulting row. `confirmed` is the shard's confirmed time.
    pub(super) async fn release_stale_pages(
        &self,
        media: MediaId,
        mut row: MediaRow,
        confirmed: TimeMs,
        erasure: Option<Erasure>,
    ) -> Result<MediaRow, RequestError> {
        for _ in 0..SWEPT_PAGES_MAX {
            let Some(page) = row.pages.checked_sub(1) else { break };
            let messages = self.find_stale_references(media, &row, confirmed, erasure).await?;
            if messages.len() < row.messages.len() {
                break;
            }
            self.execute_media_command(MediaStep::Release { media, messages, idle_before: TimeMs(0) }).await?;
            self.execute_media_command(MediaStep::PageIn { media, page }).await?;
            row = stored_media_row(&self.core, media).await?.ok_or_else(no_such_media)?;
        }
        Ok(row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_search_continues_with_the_new_pages_and_then_the_older_ones() {
        let (searches, key) = (LongSearches::new(), (UserId(1), MediaId(2), None));
        let remaining = |pages| {
            let searched = searches.searched(&key, pages);
            let mut search = Search { user: key.0, media: key.1, conversations: None, pages, searched };
            Vec::from_iter(std::iter::from_fn(|| search.next_page()))
        };
        searches.remember(key, 2..5);
        assert_eq!(remaining(7), [5, 6, 1, 0]);
        assert_eq!(remaining(1), [0]);
        searches.forget(&key);
        assert_eq!(remaining(3), [2, 1, 0]);
    }
}
