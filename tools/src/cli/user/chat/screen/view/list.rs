//! The conversation list: each conversation's title, time, newest message and unread count.

use gateway::client::Conversation;
use ratatui_core::layout::Rect;
use ratatui_core::style::Style;
use ratatui_core::terminal::Frame;
use ratatui_core::text::{Line, Span};
use ratatui_widgets::block::Block;
use ratatui_widgets::borders::Borders;

use super::super::app::{App, Entry};
use super::super::message::format_list_time;
use super::super::style::{ACCENT, ATTENTION, MUTED, STRONG};
use super::parts::{draw_header, draw_lines, left_right_row, paginate};
use crate::common::time::now_ms;

/// The highest unread count that is shown exactly.
const UNREAD_SHOWN_MAX: u64 = 99;

/// Draws the page of the list that contains the open conversation.
pub fn draw(frame: &mut Frame<'_>, area: Rect, app: &mut App) {
    let block = Block::new().borders(Borders::RIGHT).border_style(MUTED);
    let inner = block.inner(area);
    frame.render_widget(block, area);
    let name = app.user.as_ref().map_or("Skein", |user| user.name.as_str());
    let open = app.open_index();
    let position = open.map(|index| format!("{}/{}", index + 1, app.entries.len())).unwrap_or_default();
    let body = draw_header(frame, inner, Span::styled(name, STRONG), Span::styled(position, MUTED));
    for (index, entry_area) in paginate(body, app.entries.len(), open.unwrap_or(0)) {
        let entry = &app.entries[index];
        let draft = app.drafts.get(&entry.state.conversation).filter(|_| open != Some(index));
        draw_lines(frame, entry_area, build_rows(entry, draft, open == Some(index), body.width.into()));
        app.entry_areas.push((entry_area, entry.state.conversation));
    }
}

/// Whether the user has muted the conversation.
pub fn is_muted(state: &Conversation) -> bool {
    state.marks.muted_until.0 > now_ms()
}

fn build_rows(entry: &Entry, draft: Option<&String>, is_open: bool, width: usize) -> [Line<'static>; 2] {
    let state = &entry.state;
    let title_style = match state.unread {
        _ if is_open => ACCENT,
        _ if !state.active || state.marks.archived || is_muted(state) => MUTED,
        0 => Style::new(),
        _ => STRONG,
    };
    let title = format!("{}{}", if state.marks.pinned { "↑ " } else { "" }, entry.title);
    let preview = draft.map_or_else(|| entry.preview.clone(), |draft| format!("draft: {draft}"));
    let time = Span::styled(format_list_time(state.last_time), MUTED);
    [
        left_right_row(is_open, Span::styled(title, title_style), time, width),
        left_right_row(is_open, Span::styled(format!(" {preview}"), MUTED), build_badge(state), width),
    ]
}

fn build_badge(state: &Conversation) -> Span<'static> {
    let count = match state.unread {
        0 if state.marks.unread => "•".to_owned(),
        0 => return Span::raw(""),
        unread if unread > UNREAD_SHOWN_MAX => format!("{UNREAD_SHOWN_MAX}+"),
        unread => unread.to_string(),
    };
    match state.mentions {
        0 => Span::styled(format!("({count})"), if is_muted(state) { MUTED } else { ACCENT }),
        _ => Span::styled(format!("@({count})"), STRONG.patch(ATTENTION)),
    }
}
