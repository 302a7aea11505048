//! Turns records into readable text, and into the screen rows of the message history.
//!
//! Invariants: [`ChatTextFormatter`] returns users' text as it is, and [`RowWriter`] makes it printable. Content is indented,
//! so a message cannot imitate another sender's heading.

use chrono::{DateTime, Datelike, Local};
use gateway::client::{Changes, Conversation, ConversationName, Extras, Quote, Record};
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use ratatui_core::style::Style;
use ratatui_core::text::{Line, Span};
use skein_client::store::{QueuedMessage, Store, StoreError};

use super::style::{self, ACCENT, ATTENTION, ERROR, MUTED, SELECTION_MARK};
use crate::cli::user::chat::text::{measure, truncate, wrap};
use crate::cli::user::record::{RecordRow, UserNameCache, stream_label};

/// Messages from one sender share a heading if they are sent within this time of the heading's first message.
const SHARED_HEADING_WINDOW_MS: u64 = 5 * 60 * 1000;
/// The width to which the description of an attachment or of custom content is shortened.
const DESCRIPTION_CELLS_MAX: usize = 200;
/// The maximum number of bytes of a message that are needed to summarize it in one screen row.
const SUMMARY_BYTES_MAX: usize = 1024;
/// The cells to the left of a message's content: the selection mark and an indent.
const MARGIN_CELLS: usize = 3;
/// The words for a quoted message or a root whose text is not known.
pub const EARLIER_MESSAGE: &str = "(an earlier message)";

/// Describes users, conversations and records in words. It caches names, so replace it when the store changes.
pub struct ChatTextFormatter {
    store: Store,
    names: UserNameCache,
}

impl ChatTextFormatter {
    /// Creates a `ChatTextFormatter` that reads from `store`, with an empty cache of user names.
    pub fn new(store: Store) -> ChatTextFormatter {
        ChatTextFormatter { store, names: UserNameCache::default() }
    }

    /// Returns the name that a sender has in a conversation.
    pub fn name(&mut self, conversation: ConversationId, user: UserId) -> Result<String, StoreError> {
        if user == UserId(0) {
            return Ok("system".into());
        }
        if let Some(nickname) = self.store.nickname(conversation, user)? {
            return Ok(nickname);
        }
        self.names.load_missing([user], |user| self.store.display_name(user))?;
        Ok(self.names.of(user))
    }

    /// Returns a conversation's title.
    pub fn title(&self, conversation: &Conversation) -> Result<String, StoreError> {
        let title = self.store.title(conversation)?;
        Ok(match title {
            _ if is_system_log(conversation.conversation) => "Notifications".into(),
            title if title.is_empty() => "(unnamed group)".into(),
            title => title,
        })
    }

    /// Returns a record's text, or a description of what else it contains.
    pub fn content(&mut self, record: &Record) -> Result<String, StoreError> {
        if let Some(text) = record.text() {
            return Ok(text.into());
        }
        self.names.load_missing(UserNameCache::users_in(record), |user| self.store.display_name(user))?;
        let unchanged = Record { changes: Changes::default(), ..record.clone() };
        let description = RecordRow::new(&unchanged, &self.names).display_text();
        let is_opaque =
            record.kind != RecordKind::MERGED && record.group.is_none() && !is_system_log(record.conversation);
        Ok(if is_opaque { truncate(&description, DESCRIPTION_CELLS_MAX) } else { description })
    }

    /// Like `content`, for a place that shows no labels: a list, a quote or a search result.
    pub fn marked_content(&mut self, record: &Record) -> Result<String, StoreError> {
        let content = self.content(record)?;
        Ok(
            match record
                .stream_state()
                .filter(|state| *state == skein_client::StreamState::Interrupted)
                .and_then(stream_label)
            {
                Some(label) => format!("{label} {content}"),
                None => content,
            },
        )
    }

    /// Returns the summary of a record that is shown in `user`'s conversation list.
    pub fn summarize(&mut self, record: &Record, user: UserId) -> Result<String, StoreError> {
        let mut content = self.marked_content(record)?;
        content.truncate(content.floor_char_boundary(SUMMARY_BYTES_MAX));
        Ok(match record.sender {
            _ if record.membership.is_some() || is_system_log(record.conversation) => content,
            sender if sender == user => format!("you: {content}"),
            _ if is_direct(record.conversation) => content,
            sender => format!("{}: {content}", self.name(record.conversation, sender)?),
        })
    }
}

/// Formats consecutive chat records as screen rows of a given width.
pub struct RowWriter<'a> {
    store: &'a Store,
    describer: &'a mut ChatTextFormatter,
    user: UserId,
    width: usize,
    rows: Vec<(SeqId, Line<'static>)>,
    /// The seq_id of the record whose screen rows are being rendered.
    seq: SeqId,
    is_selected: bool,
    /// The time of the previous record.
    previous_time: Option<TimeMs>,
    /// The sender and time shown in the last message heading. `None` if a divider or an announcement was written after
    /// that heading.
    heading: Option<(UserId, TimeMs)>,
}

impl<'a> RowWriter<'a> {
    /// Creates a writer that renders the chat history, as `user` sees it, into screen rows.
    pub fn new(store: &'a Store, describer: &'a mut ChatTextFormatter, user: UserId, width: u16) -> RowWriter<'a> {
        RowWriter {
            store,
            describer,
            user,
            width: width.into(),
            rows: Vec::new(),
            seq: SeqId(0),
            is_selected: false,
            previous_time: None,
            heading: None,
        }
    }

    /// Whether the record is a message that the user sent and has not recalled.
    pub fn is_own_message(&self, record: &Record) -> bool {
        record.sender == self.user && !is_announcement(record) && !record.removed
    }

    /// Writes a dimmed horizontal line across the message history, with a label in its middle.
    pub fn write_divider(&mut self, label: &str) {
        self.write_styled_divider(label, MUTED);
    }

    /// Writes the divider rows that precede a record.
    pub fn begin_record(&mut self, record: &Record, is_first_unread: bool) {
        self.seq = record.seq_id;
        let time = to_local(record.sent_at);
        let previous = self.previous_time.replace(record.sent_at);
        if previous.is_none_or(|previous| to_local(previous).date_naive() != time.date_naive()) {
            self.write_divider(&time.format("%a %-d %b %Y").to_string());
        }
        if is_first_unread {
            self.write_styled_divider("new messages", ATTENTION);
        }
    }

    /// Writes a record. With `shows_receipt`, it is followed by its delivery and read status.
    pub fn write_record(&mut self, record: &Record, is_selected: bool, shows_receipt: bool) -> Result<(), StoreError> {
        self.is_selected = is_selected;
        if is_announcement(record) {
            self.write_announcement(record)?;
        } else {
            self.write_message(record)?;
        }
        if shows_receipt {
            let receipt = self.describe_receipt(record)?;
            self.append_label(&receipt, MUTED);
        }
        self.write_reactions(record);
        self.is_selected = false;
        Ok(())
    }

    /// Renders the screen rows of a message that is still in the send queue.
    pub fn write_queued(&mut self, queued: &QueuedMessage) -> Result<(), StoreError> {
        self.write_heading(queued.message.conversation, self.user, queued.queued_at)?;
        self.write_context(queued.message.conversation, &queued.message.extras, queued.thread)?;
        self.write_text(&String::from_utf8_lossy(&queued.message.content), MUTED);
        match &queued.refusal {
            Some(_) if queued.is_lost() && queued.edit_of.is_some() => {
                self.write_text("✗ edit lost when the server was restored (/retry or /discard)", ERROR)
            }
            Some(_) if queued.is_lost() => {
                self.write_text("✗ not sent: lost when the server was restored (/retry, /unsend or /discard)", ERROR)
            }
            Some(refusal) => self.write_text(&format!("✗ not sent: {refusal} (/retry, /unsend or /discard)"), ERROR),
            None => self.append_label("(queued)", ATTENTION),
        }
        Ok(())
    }

    /// Returns the rendered screen rows, each with the seq_id of the record that it shows.
    pub fn finish(self) -> Vec<(SeqId, Line<'static>)> {
        self.rows
    }

    fn write_announcement(&mut self, record: &Record) -> Result<(), StoreError> {
        self.heading = None;
        let content = self.describer.content(record)?;
        let text = match record.group {
            Some(_) => format!("• {}: {content}", self.describer.name(record.conversation, record.sender)?),
            None => format!("• {content}"),
        };
        self.write_text(&text, if record.kind == RecordKind::SIGNAL { Style::new() } else { MUTED });
        Ok(())
    }

    fn write_message(&mut self, record: &Record) -> Result<(), StoreError> {
        self.write_heading(record.conversation, record.sender, record.sent_at)?;
        let thread = self.store.thread_root(record.conversation, record.seq_id)?;
        self.write_context(record.conversation, &record.extras, thread)?;
        let content = self.describer.content(record)?;
        let style = match record.sender != self.user && record.extras.calls(self.user) {
            _ if record.removed => MUTED,
            true => ATTENTION,
            false => Style::new(),
        };
        self.write_text(&content, style);
        if let Some(label) = record.stream_state().and_then(stream_label) {
            self.append_label(label, ATTENTION);
        } else if record.is_edited() {
            self.append_label("(edited)", MUTED);
        }
        match self.store.thread_summary(record.conversation, record.seq_id)?.map(|thread| thread.count) {
            Some(1) => self.append_label("(1 reply)", ACCENT),
            Some(count) => self.append_label(&format!("({count} replies)"), ACCENT),
            None => {}
        }
        Ok(())
    }

    fn write_heading(&mut self, conversation: ConversationId, sender: UserId, time: TimeMs) -> Result<(), StoreError> {
        if self
            .heading
            .is_some_and(|(last, since)| last == sender && time.0.abs_diff(since.0) < SHARED_HEADING_WINDOW_MS)
        {
            return Ok(());
        }
        self.heading = Some((sender, time));
        let clock = to_local(time).format("  %H:%M").to_string();
        let name = truncate(&self.describer.name(conversation, sender)?, self.width.saturating_sub(clock.len() + 1));
        let style = if sender == self.user { ACCENT } else { style::for_sender(sender) };
        self.write_row(vec![Span::styled(name, style), Span::styled(clock, MUTED)]);
        Ok(())
    }

    /// Writes the root of a message's thread, and the message that it quotes if that is another.
    fn write_context(
        &mut self,
        conversation: ConversationId,
        extras: &Extras,
        thread: Option<SeqId>,
    ) -> Result<(), StoreError> {
        if let Some(root) = thread {
            self.write_quote(conversation, "↳ in the thread of", &Quote { seq_id: root.0, ..Quote::default() })?;
        }
        let quote = extras.reply_to.as_ref().filter(|quote| Some(SeqId(quote.seq_id)) != thread);
        quote.map_or(Ok(()), |quote| self.write_quote(conversation, "┌", quote))
    }

    /// Writes the message that a reply quotes. The stored original is preferred, because an encrypted reply has no
    /// quoted text.
    fn write_quote(&mut self, conversation: ConversationId, mark: &str, quote: &Quote) -> Result<(), StoreError> {
        let text = match self.store.message(conversation, SeqId(quote.seq_id))? {
            Some(quoted) => {
                format!(
                    "{}: {}",
                    self.describer.name(conversation, quoted.sender)?,
                    self.describer.marked_content(&quoted)?
                )
            }
            None if quote.preview.is_empty() => EARLIER_MESSAGE.into(),
            None => quote.preview.clone(),
        };
        self.write_indented(Span::styled(truncate(&format!("{mark} {text}"), self.content_width()), MUTED));
        Ok(())
    }

    fn write_reactions(&mut self, record: &Record) {
        if !record.changes.reactions.is_empty() {
            self.write_row(vec![Span::raw(" ")]);
        }
        for reaction in &record.changes.reactions {
            let (text, count) = (&reaction.text, reaction.count);
            match reaction.is_own {
                true => self.append_label(&format!("[{text} {count}]"), ACCENT),
                false => self.append_label(&format!("{text} {count}"), Style::new()),
            }
        }
    }

    fn describe_receipt(&self, record: &Record) -> Result<String, StoreError> {
        let receipts = self.store.receipts(record.conversation)?;
        Ok(match receipts.iter().filter(|receipt| receipt.read >= record.seq_id).count() {
            0 if receipts.iter().any(|receipt| receipt.delivered >= record.seq_id) => "✓ delivered".into(),
            0 => "✓ sent".into(),
            _ if is_direct(record.conversation) => "✓ read".into(),
            readers => format!("✓ read by {readers}"),
        })
    }

    fn write_styled_divider(&mut self, label: &str, style: Style) {
        self.heading = None;
        let width = self.width.saturating_sub(2);
        let label = truncate(&format!(" {label} "), width);
        self.write_row(vec![Span::styled(format!("{label:─^width$}"), style)]);
    }

    /// Writes text, wrapped into screen rows. Even an empty text takes up one row.
    fn write_text(&mut self, text: &str, style: Style) {
        let mut rows = wrap(text, self.content_width());
        rows.resize(rows.len().max(1), String::new());
        rows.into_iter().for_each(|row| self.write_indented(Span::styled(row, style)));
    }

    /// Adds a short label to the last row or, if it does not fit there, in a new row.
    fn append_label(&mut self, label: &str, style: Style) {
        let label = truncate(label, self.content_width());
        let room = self.width.saturating_sub(measure(&label));
        match self.rows.last_mut().filter(|(_, line)| line.width() < room) {
            Some((_, line)) => line.spans.extend([Span::raw(" "), Span::styled(label, style)]),
            None => self.write_indented(Span::styled(label, style)),
        }
    }

    fn write_indented(&mut self, span: Span<'static>) {
        self.write_row(vec![Span::raw("  "), span]);
    }

    fn write_row(&mut self, mut spans: Vec<Span<'static>>) {
        spans.insert(0, if self.is_selected { Span::styled(SELECTION_MARK, ACCENT) } else { Span::raw(" ") });
        self.rows.push((self.seq, Line::from(spans)));
    }

    fn content_width(&self) -> usize {
        self.width.saturating_sub(MARGIN_CELLS + 1)
    }
}

/// Formats a time for a list: the time of day if it is today, and otherwise the date. Time 0 gives an empty string.
pub fn format_list_time(time: TimeMs) -> String {
    let (local, now) = (to_local(time), Local::now());
    let format = match time {
        TimeMs(0) => "",
        _ if local.date_naive() == now.date_naive() => "%H:%M",
        _ if local.year() == now.year() => "%-d %b",
        _ => "%Y-%m-%d",
    };
    local.format(format).to_string()
}

fn to_local(time: TimeMs) -> DateTime<Local> {
    DateTime::from_timestamp_millis(time.0.cast_signed()).unwrap_or_default().with_timezone(&Local)
}

/// Whether the record is a notification or announces a change of the conversation, rather than being a message.
fn is_announcement(record: &Record) -> bool {
    record.membership.is_some() || record.group.is_some() || is_system_log(record.conversation)
}

/// Whether the conversation is the user's system log, which holds their notifications.
pub fn is_system_log(conversation: ConversationId) -> bool {
    matches!(conversation.name(), Some(ConversationName::System(_)))
}

/// Whether the conversation is a group.
pub fn is_group(conversation: ConversationId) -> bool {
    matches!(conversation.name(), Some(ConversationName::Group(_)))
}

fn is_direct(conversation: ConversationId) -> bool {
    matches!(conversation.name(), Some(ConversationName::Direct(..)))
}
