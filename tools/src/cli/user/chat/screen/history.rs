//! The visible part of a conversation: its scroll position, its selection and its rows.
//!
//! Invariants: only the records near the screen are read, so a long history costs no more than a short one. The
//! position refers to a message, so it stays put when messages arrive, older ones are loaded or the screen is resized.

use gateway::client::Record;
use logstore::id::{ConversationId, SeqId, UserId};
use ratatui_core::layout::Size;
use ratatui_core::text::Line;
use skein_client::store::{Page, Store, StoreError};

use super::message::{ChatTextFormatter, RowWriter};

/// The number of rows that stay visible when the history scrolls by a page.
const PAGE_OVERLAP_ROWS: u16 = 2;
/// After a jump to a search result, the number of rows shown below the result's first row.
const JUMP_CONTEXT_ROWS: isize = 5;

/// A view of one conversation's history.
pub struct History {
    pub conversation: ConversationId,
    /// The history row shown at the bottom of the screen. With `None`, the view stays at the end of the history.
    anchor: Option<RecordRowPosition>,
    /// The number of rows to scroll down the next time the screen is laid out.
    pending_scroll: isize,
    selected: Option<SeqId>,
    /// Whether the history must scroll to the selected message the next time the screen is laid out.
    reveals_selection: bool,
    /// The user's read position when they opened the conversation, if it had unread messages.
    unread_after: Option<SeqId>,
    size: Size,
    is_outdated: bool,
    visible: Vec<Row>,
    needs_older: bool,
}

/// A position in the message history: one screen row of one record.
#[derive(Clone, Copy)]
struct RecordRowPosition {
    seq: SeqId,
    row: usize,
}

/// One screen row of the chat history.
pub struct Row {
    /// The seq_id of the record that this screen row displays. Rows that display queued (unsent) messages use the
    /// seq_id of the newest record.
    pub seq: SeqId,
    pub line: Line<'static>,
}

/// The locally stored records just before and after a position in the conversation's history.
struct RecordWindow {
    records: Vec<Record>,
    includes_oldest: bool,
    includes_newest: bool,
}

impl History {
    /// Creates a view of the end of a conversation.
    pub fn new(conversation: ConversationId, unread_after: Option<SeqId>) -> History {
        History {
            conversation,
            anchor: None,
            pending_scroll: 0,
            selected: None,
            reveals_selection: false,
            unread_after,
            size: Size::ZERO,
            is_outdated: true,
            visible: Vec::new(),
            needs_older: false,
        }
    }

    /// Discards the cached history, so that the messages are read from the local store again when the screen is next
    /// laid out.
    pub fn invalidate(&mut self) {
        self.is_outdated = true;
    }

    /// Scrolls down or, if `rows` is negative, up.
    pub fn scroll_rows(&mut self, rows: isize) {
        self.pending_scroll += rows;
        self.invalidate();
    }

    /// Scrolls down by `pages` pages, or up if `pages` is negative.
    pub fn scroll_pages(&mut self, pages: isize) {
        let page_rows = self.size.height.saturating_sub(PAGE_OVERLAP_ROWS).max(1);
        self.scroll_rows(pages * usize::from(page_rows).cast_signed());
    }

    /// Scrolls to the newest message, and keeps scrolling as new messages arrive.
    pub fn scroll_to_end(&mut self) {
        (self.anchor, self.pending_scroll, self.reveals_selection) = (None, 0, false);
        self.invalidate();
    }

    /// Selects a message and scrolls to it.
    pub fn jump_to(&mut self, seq: SeqId) {
        (self.anchor, self.pending_scroll) = (Some(RecordRowPosition { seq, row: 0 }), JUMP_CONTEXT_ROWS);
        self.select(Some(seq));
    }

    /// Selects the previous record if `step` is negative, and otherwise the next. If nothing is selected, selection
    /// starts at the bottom of the screen. Moving past the newest record clears the selection.
    pub fn move_selection(&mut self, store: &Store, step: isize) -> Result<(), StoreError> {
        let page = match self.selected {
            Some(seq) if step < 0 => Page::Before(seq),
            Some(seq) => Page::After(seq),
            None => self.anchor.map_or(Page::Newest, |anchor| Page::Before(anchor.seq.next())),
        };
        let neighbor = store.messages(self.conversation, page, 1)?.pop().map(|record| record.seq_id);
        self.select(if step < 0 { neighbor.or(self.selected) } else { neighbor });
        Ok(())
    }

    /// Ends the selection.
    pub fn clear_selection(&mut self) {
        self.select(None);
    }

    /// Removes the divider line that is drawn above the messages that were unread when the conversation was opened.
    pub fn clear_unread_mark(&mut self) {
        self.unread_after = None;
        self.invalidate();
    }

    /// Returns the selected record.
    pub fn selected(&self) -> Option<SeqId> {
        self.selected
    }

    /// Whether the history is scrolled away from its end.
    pub fn is_scrolled(&self) -> bool {
        self.anchor.is_some()
    }

    /// Returns the newest stored record, if the end of the history was visible when the screen was last laid out.
    pub fn newest_shown(&self) -> Option<SeqId> {
        self.visible.last().filter(|_| !self.is_scrolled()).map(|row| row.seq)
    }

    /// Whether the view came close to the oldest stored record when the screen was last laid out, and the server has
    /// older records.
    pub fn needs_older(&self) -> bool {
        self.needs_older
    }

    /// Returns the screen rows to show in an area of this size, top first. Returns fewer rows than fit if the message
    /// history is short.
    pub fn lay_out(
        &mut self,
        store: &Store,
        describer: &mut ChatTextFormatter,
        user: UserId,
        size: Size,
    ) -> Result<&[Row], StoreError> {
        if std::mem::take(&mut self.is_outdated) || size != self.size {
            self.size = size;
            let window = self.read_window(store)?;
            self.needs_older = window.includes_oldest && store.has_older(self.conversation)?;
            let rows = self.write_rows(store, RowWriter::new(store, describer, user, size.width), &window)?;
            self.scroll_and_keep_visible_rows(rows, window.includes_newest);
        }
        Ok(&self.visible)
    }

    fn select(&mut self, seq: Option<SeqId>) {
        (self.selected, self.reveals_selection) = (seq, seq.is_some());
        self.invalidate();
    }

    /// Reads enough records to fill the screen once the pending scroll has been applied. Each record takes at least one
    /// screen row.
    fn read_window(&self, store: &Store) -> Result<RecordWindow, StoreError> {
        let reach = usize::from(self.size.height) + self.pending_scroll.unsigned_abs() + 2;
        let read = |page| store.messages(self.conversation, page, u32::try_from(reach).unwrap_or(u32::MAX));
        let center = self.selected.filter(|_| self.reveals_selection).or(self.anchor.map(|anchor| anchor.seq));
        let (mut records, newer) = match center {
            Some(seq) => (read(Page::Before(seq.next()))?, read(Page::After(seq))?),
            None => (read(Page::Newest)?, Vec::new()),
        };
        let (includes_oldest, includes_newest) = (records.len() < reach, newer.len() < reach);
        records.extend(newer);
        Ok(RecordWindow { records, includes_oldest, includes_newest })
    }

    fn write_rows(
        &self,
        store: &Store,
        mut writer: RowWriter<'_>,
        window: &RecordWindow,
    ) -> Result<Vec<Row>, StoreError> {
        let records = &window.records;
        let first_unread = self.unread_after.and_then(|read| records.iter().find(|record| record.seq_id > read));
        let last_own = records.iter().rfind(|record| window.includes_newest && writer.is_own_message(record));
        if self.needs_older {
            writer.write_divider("earlier messages are on the server");
        }
        let first_after_gap = store.first_after_gap(self.conversation)?;
        for record in records {
            let is_same = |other: Option<&Record>| other.is_some_and(|other| other.seq_id == record.seq_id);
            writer.begin_record(record, is_same(first_unread));
            if first_after_gap == Some(record.seq_id) {
                writer.write_divider("the server cannot read some messages yet");
            }
            writer.write_record(record, self.selected == Some(record.seq_id), is_same(last_own))?;
        }
        if window.includes_newest {
            store.queued(Some(self.conversation))?.iter().try_for_each(|queued| writer.write_queued(queued))?;
        }
        Ok(writer.finish().into_iter().map(|(seq, line)| Row { seq, line }).collect())
    }

    /// Applies the pending scroll, and keeps the rows that are then on the screen.
    fn scroll_and_keep_visible_rows(&mut self, mut rows: Vec<Row>, includes_newest: bool) {
        let height = usize::from(self.size.height);
        let first_row_of = |seq: SeqId| rows.partition_point(|row| row.seq < seq);
        let end = self.anchor.map_or(rows.len(), |anchor| first_row_of(anchor.seq) + anchor.row + 1);
        let mut end = end.saturating_add_signed(std::mem::take(&mut self.pending_scroll));
        if let (true, Some(seq)) = (std::mem::take(&mut self.reveals_selection), self.selected) {
            end = end.max(first_row_of(seq.next())).min(first_row_of(seq) + height);
        }
        let end = end.max(height).min(rows.len());
        let bottom = rows[..end].last().filter(|_| end < rows.len() || !includes_newest);
        self.anchor = bottom.map(|row| RecordRowPosition { seq: row.seq, row: end - 1 - first_row_of(row.seq) });
        self.visible = rows.drain(end.saturating_sub(height)..end).collect();
    }
}
