//! The older references of a file that is attached to more messages than its row lists, such as a sticker.
//!
//! ```text
//!   a send finds the row full ──▶ PageOut ──▶ pages 0, 1, ... ──▶ PageIn ◀── the sweep finds no live reference in the row
//! ```
//!
//! Invariants: a file with pages is never deleted. One page is in memory at a time. A page may list messages that are
//! gone, which is harmless, because access is decided by reading the message.

use logstore::id::{ConversationId, MediaId, TimeMs, UserId};
use sequencer::state::{MediaPage, MediaRow};
use sequencer::{Level, MediaStep};

use super::{Media, no_such_media, stored_media_row};
use crate::RequestError;

/// Maximum number of a file's pages that one sweep releases.
const SWEPT_PAGES_MAX: usize = 64;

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
        let shard = self.core.sequencer.handle_of_media(media);
        for page in (0..row.pages).rev() {
            let MediaPage { mut messages } =
                shard.look(|state| state.media_page(media, page).cloned()).await?.unwrap_or_default();
            messages.retain(|(conversation, _)| by.is_none_or(|by| by == *conversation));
            let older = MediaRow { messages, ..MediaRow::default() };
            if Box::pin(self.can_read_listed_message(user, media, &older, by)).await? {
                return Ok(true);
            }
        }
        Ok(false)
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
