//! The open conversation: its title, its history and the editor.

use logstore::id::UserId;
use ratatui_core::layout::{Constraint, Layout, Rect};
use ratatui_core::terminal::Frame;
use ratatui_core::text::Span;
use ratatui_widgets::block::Block;
use ratatui_widgets::borders::Borders;
use skein_client::store::StoreError;

use super::super::app::{App, Mode, Status};
use super::super::compose::DEFAULT_REACTION;
use super::super::history::History;
use super::super::message::is_group;
use super::super::style::{ATTENTION, MUTED, STRONG};
use super::list::is_muted;
use super::parts::{EDITOR_MARGIN_CELLS, draw_editor, draw_header, draw_lines, draw_placeholder};
use crate::cli::user::chat::text::truncate;
use crate::cli::user::expire::lifetime;

/// Draws the conversation pane. If the conversation list is hidden, the pane's header also shows the number of unread
/// messages in other conversations.
pub fn draw(frame: &mut Frame<'_>, area: Rect, app: &mut App, is_list_visible: bool) -> Result<(), StoreError> {
    let title = app.open_entry.as_ref().map_or("", |entry| entry.title.as_str());
    let note = match count_unread_elsewhere(app) {
        unread if unread > 0 && !is_list_visible => Span::styled(format!("{unread} elsewhere"), ATTENTION),
        _ => Span::styled(truncate(&describe_conversation(app), usize::from(area.width / 2)), MUTED),
    };
    let body = draw_header(frame, area, Span::styled(title, STRONG), note);
    let text_width = area.width.saturating_sub(EDITOR_MARGIN_CELLS);
    let editor = app.editor.lay_out(text_width.into(), usize::from(body.height / 3));
    let heights = [Constraint::Fill(1), Constraint::Length(1), Constraint::Length(editor.rows.len() as u16)];
    let [history_area, rule_area, editor_area] = Layout::vertical(heights).areas(body);
    draw_history(frame, history_area, app)?;
    let mut rule = Block::new().borders(Borders::TOP).border_style(MUTED);
    if let Some(label) = editor_mode_label(app)? {
        rule = rule.title(Span::styled(format!("─ {} ", truncate(&label, text_width.into())), ATTENTION));
    }
    frame.render_widget(rule, rule_area);
    draw_editor(frame, editor_area, editor, !matches!(app.mode, Mode::Select | Mode::ConfirmRecall(_)));
    Ok(())
}

fn draw_history(frame: &mut Frame<'_>, area: Rect, app: &mut App) -> Result<(), StoreError> {
    let user = app.user_id();
    let Some(history) = &mut app.history else {
        let text = match app.status {
            _ if !app.entries.is_empty() => "Press Tab to open a conversation",
            Status::Online => "Start a chat with /open NAME",
            _ => "No conversations are stored yet",
        };
        draw_placeholder(frame, area, text);
        return Ok(());
    };
    let rows = history.lay_out(&app.store, &mut app.describer, user, area.as_size())?;
    if rows.is_empty() {
        draw_placeholder(frame, area, "No messages yet");
    }
    let height = rows.len() as u16;
    draw_lines(frame, Rect { y: area.bottom() - height, height, ..area }, rows.iter().map(|row| row.line.clone()));
    Ok(())
}

fn count_unread_elsewhere(app: &App) -> u64 {
    let states = app.entries.iter().map(|entry| &entry.state);
    states
        .filter(|state| Some(state.conversation) != app.open_conversation_id() && !is_muted(state))
        .map(|state| state.unread)
        .sum()
}

fn describe_conversation(app: &App) -> String {
    let Some(state) = app.open_entry.as_ref().map(|entry| &entry.state) else { return String::new() };
    let members = match state.member_count {
        _ if !is_group(state.conversation) => None,
        _ if !state.active => Some("not a member".to_owned()),
        1 => Some("1 member".to_owned()),
        count => Some(format!("{count} members")),
    };
    let muted = is_muted(state).then(|| "muted".to_owned());
    let expiry = (state.lifetime_ms != 0).then(|| format!("disappears after {}", lifetime(state.lifetime_ms)));
    [members, muted, expiry].into_iter().flatten().collect::<Vec<_>>().join(" · ")
}

/// Returns the label above the editor, which says what Enter will do or that newer messages are out of view.
fn editor_mode_label(app: &mut App) -> Result<Option<String>, StoreError> {
    let unread = app.open_entry.as_ref().map_or(0, |entry| entry.state.unread);
    Ok(Some(match &app.mode {
        Mode::Reply(quote) => {
            let conversation = app.open_conversation_id().unwrap_or_default();
            format!("Reply to {}: {}", app.describer.name(conversation, UserId(quote.sender))?, quote.preview)
        }
        Mode::ReplyInThread(quote) => format!("Reply in the thread of: {}", quote.preview),
        Mode::Edit(_) => "Edit your message".into(),
        Mode::React(_) => format!("Type a reaction, or press Enter for {DEFAULT_REACTION}"),
        Mode::ConfirmRecall(_) => "Recall this message for everyone? (y/n)".into(),
        Mode::Compose | Mode::Select if !app.history.as_ref().is_some_and(History::is_scrolled) => return Ok(None),
        Mode::Compose | Mode::Select if unread > 0 => format!("↓ {unread} unread below"),
        Mode::Compose | Mode::Select => "↓ more below".into(),
    }))
}
