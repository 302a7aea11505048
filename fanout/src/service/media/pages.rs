//! The older references of a file that is attached to more messages than its row lists, such as a sticker.
//!
//! ```text
//!   a send finds the row full ──▶ PageOut ──▶ pages 0, 1, ... ──▶ PageIn ◀── the sweep finds no live reference in the row
//! ```
//!
//! Invariants: a file with pages is never deleted. One page is in memory at a time. A page may list messages that are
//! gone, which is harmless, because access is decided by reading the message. One request searches a bounded number of
//! pages, and a retry continues the search, so the bound costs nobody their access.

use std::ops::Range;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use logstore::id::{ConversationId, MediaId, TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::state::{MediaPage, MediaRow};
use sequencer::{Level, MediaStep};

use super::{Media, no_such_media, stored_media_row};
use crate::{Code, RequestError};

/// Maximum number of a file's pages that one sweep releases.
const SWEPT_PAGES_MAX: usize = 64;
/// Maximum number of a file's pages that one access check reads.
const SEARCHED_PAGES_MAX: usize = 32;
/// Maximum number of unfinished searches that a node remembers.
const SEARCHES_MAX: usize = 4096;
/// How long an unfinished search waits for its retry. After that it starts again, because the user may have gained access
/// to a message that it has passed.
const SEARCH_KEPT: Duration = Duration::from_secs(60);
const SEARCH_RETRY_AFTER: Duration = Duration::from_millis(50);

/// Who searches for which file, and in which conversation.
type SearchKey = (UserId, MediaId, Option<ConversationId>);

/// The access checks that reached their limit, each with the pages that it has searched in vain and when it stopped.
#[derive(Default)]
pub(super) struct UnfinishedSearches(Mutex<HashMap<SearchKey, (Range<u32>, Instant)>>);

impl UnfinishedSearches {
    /// The pages that need no search, of a file that now has `pages` of them.
    fn searched(&self, key: &SearchKey, pages: u32) -> Range<u32> {
        match self.0.lock().get(key) {
            Some((searched, at)) if at.elapsed() < SEARCH_KEPT => searched.start.min(pages)..searched.end.min(pages),
            _ => pages..pages,
        }
    }

    fn remember(&self, key: SearchKey, searched: Range<u32>) {
        let mut searches = self.0.lock();
        if searches.len() >= SEARCHES_MAX {
            searches.clear();
        }
        searches.insert(key, (searched, Instant::now()));
    }

    fn forget(&self, key: &SearchKey) {
        self.0.lock().remove(key);
    }
}

impl Media {
    /// Whether the user can read any message that refers to the media, in the conversation `by` if one is given. The
    /// newest messages are tried first. Fails with `busy` if the answer needs another request.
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
        Box::pin(self.search_pages((user, media, by), row.pages)).await
    }

    /// Searches the pages that were added since the search began, and then older and older ones.
    async fn search_pages(&self, key: SearchKey, pages: u32) -> Result<bool, RequestError> {
        let mut searched = self.searches.searched(&key, pages);
        for _ in 0..SEARCHED_PAGES_MAX {
            let page = if searched.end < pages { searched.end } else { searched.start.saturating_sub(1) };
            searched = searched.start.min(page)..searched.end.max(page + 1);
            let is_found = self.can_read_message_in_page(key, page).await?;
            if is_found || searched == (0..pages) {
                self.searches.forget(&key);
                return Ok(is_found);
            }
        }
        self.searches.remember(key, searched);
        let message = "this file is attached to very many messages; retry to continue checking your access";
        Err(RequestError::later(Code::Busy, message, SEARCH_RETRY_AFTER))
    }

    async fn can_read_message_in_page(&self, (user, media, by): SearchKey, page: u32) -> Result<bool, RequestError> {
        let shard = self.core.sequencer.handle_of_media(media);
        let MediaPage { mut messages } =
            shard.look(|state| state.media_page(media, page).cloned()).await?.unwrap_or_default();
        messages.retain(|(conversation, _)| by.is_none_or(|by| by == *conversation));
        let older = MediaRow { messages, ..MediaRow::default() };
        self.can_read_listed_message(user, media, &older, by).await
    }

    /// Makes room in a file's row by moving its sent messages to a page. Does nothing below format level 8.
    pub(super) async fn make_room_for_reference(&self, media: MediaId) -> Result<(), RequestError> {
        let shard = self.core.sequencer.handle_of_media(media);
        let row =
            shard.read_linearizable(|state| Some(state.media(media)?.pages).filter(|_| state.level() >= Level::EIGHTH));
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
    ) -> Result<MediaRow, RequestError> {
        for _ in 0..SWEPT_PAGES_MAX {
            let Some(page) = row.pages.checked_sub(1) else { break };
            let messages = self.find_stale_references(media, &row, confirmed).await?;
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
