//! Selects the stretch of a conversation's stored history, or of one of its threads, that a timeline shows.
//!
//! A window begins as the newest page. Once it is moved, it keeps its first message while new ones arrive, so that
//! nothing disappears under a user who has scrolled up.

use skein_client::store::{Page, Store, StoreError};
use skein_client::{ConversationId, Record, SeqId};

/// Maximum number of stored messages in a snapshot, all of which cross the boundary after each change.
const WINDOW_MESSAGES_MAX: u32 = 500;

#[derive(Clone, Copy)]
pub(crate) struct Window {
    pub conversation: ConversationId,
    /// If set, the window has only this root and its replies.
    pub thread: Option<SeqId>,
    pub page_size: u32,
    /// The position at which the window begins. `None` selects the newest page.
    first: Option<SeqId>,
}

/// The records in a window.
pub(super) struct Stretch {
    pub records: Vec<Record>,
    pub has_older: bool,
    pub has_newer: bool,
}

impl Window {
    /// The largest page. A window holds more than two, so a move keeps the messages that the user is looking at.
    pub(crate) const PAGE_SIZE_MAX: u32 = 200;

    pub(crate) fn newest(conversation: ConversationId, page_size: u32) -> Window {
        Window { conversation, thread: None, page_size, first: None }
    }

    pub(crate) fn in_thread(self, root: SeqId) -> Window {
        Window { thread: Some(root), ..self }
    }

    /// Returns to the newest page.
    pub(crate) fn at_end(self) -> Window {
        Window { first: None, ..self }
    }

    /// Whether the server may have messages for this window that precede the stored history.
    pub(crate) fn has_older_on_server(self, store: &Store) -> Result<bool, StoreError> {
        match self.thread {
            Some(root) => store.has_older_in_thread(self.conversation, root),
            None => store.has_older(self.conversation),
        }
    }

    /// Moves the window's beginning back by a page. Returns `None` if the store has nothing older.
    pub(crate) fn older(self, store: &Store) -> Result<Option<Window>, StoreError> {
        let Some(first) = self.first_shown(store)? else { return Ok(None) };
        let page = self.messages(store, Page::Before(first), self.page_size)?;
        Ok(page.first().map(|record| self.beginning_at(record.seq_id)))
    }

    /// Moves the window forward by a page, unless it has the newest message.
    pub(crate) fn newer(self, store: &Store) -> Result<Window, StoreError> {
        let Stretch { records, has_newer, .. } = self.read(store)?;
        let first = records.get(self.page_size as usize).filter(|_| has_newer);
        Ok(first.map_or(self, |record| self.beginning_at(record.seq_id)))
    }

    /// Makes the window begin half a page before a message.
    pub(crate) fn around(self, store: &Store, seq: SeqId) -> Result<Window, StoreError> {
        let before = self.messages(store, Page::Before(seq), self.page_size / 2)?;
        Ok(self.beginning_at(before.first().map_or(seq, |record| record.seq_id)))
    }

    /// Fixes the window's beginning where it is now.
    pub(crate) fn anchored(self, store: &Store) -> Result<Window, StoreError> {
        Ok(Window { first: self.first_shown(store)?, ..self })
    }

    pub(super) fn read(self, store: &Store) -> Result<Stretch, StoreError> {
        let mut records = match self.first {
            None => self.messages(store, Page::Newest, self.page_size)?,
            Some(first) => self.messages(store, page_from(first), WINDOW_MESSAGES_MAX + 1)?,
        };
        let has_newer = records.len() > WINDOW_MESSAGES_MAX as usize;
        records.truncate(WINDOW_MESSAGES_MAX as usize);
        let has_stored_older = match records.first() {
            Some(first) => !self.messages(store, Page::Before(first.seq_id), 1)?.is_empty(),
            // The window's messages are gone, as after a restore.
            None if self.first.is_some() => return self.at_end().read(store),
            None => false,
        };
        Ok(Stretch { records, has_older: has_stored_older || self.has_older_on_server(store)?, has_newer })
    }

    fn messages(self, store: &Store, page: Page, limit: u32) -> Result<Vec<Record>, StoreError> {
        match self.thread {
            Some(root) => store.thread(self.conversation, root, page, limit),
            None => store.messages(self.conversation, page, limit),
        }
    }

    fn first_shown(self, store: &Store) -> Result<Option<SeqId>, StoreError> {
        Ok(self.read(store)?.records.first().map(|record| record.seq_id))
    }

    fn beginning_at(self, first: SeqId) -> Window {
        Window { first: Some(first), ..self }
    }
}

fn page_from(first: SeqId) -> Page {
    Page::After(SeqId(first.0.saturating_sub(1)))
}

#[cfg(test)]
mod tests {
    use skein_client::Event;

    use super::*;
    use crate::samples::{BOB, chat, store_with, text};

    #[test]
    fn a_window_follows_the_newest_page_until_it_is_moved_and_never_outgrows_its_limit() {
        let store = store_with((1..=600).map(|seq| text(chat(), seq, BOB)));
        let show = |window: Window| {
            let Stretch { records, has_older, has_newer } = window.read(&store).unwrap();
            (records[0].seq_id.0, records[records.len() - 1].seq_id.0, has_older, has_newer)
        };
        let newest = Window::newest(chat(), 200);
        let older = newest.older(&store).unwrap().unwrap();
        store.apply(&[Event::Record(text(chat(), 601, BOB))]).unwrap();
        assert_eq!([show(newest), show(older)], [(402, 601, true, false), (201, 601, true, false)]);

        let oldest = older.older(&store).unwrap().unwrap();
        assert_eq!(show(oldest), (1, 500, false, true));
        assert!(oldest.older(&store).unwrap().is_none());
        assert_eq!(show(oldest.newer(&store).unwrap()), show(older));
        assert_eq!(show(newest.around(&store, SeqId(150)).unwrap()), (50, 549, true, true));
        assert_eq!(show(newest.beginning_at(SeqId(900))), show(newest));
    }
}
