//! Draws a frame.
//!
//! ```text
//! ┌ list ─────┬ conversation ──┐
//! │           │ title          │    An overlay replaces both panes.
//! │           │ history        │    A narrow terminal has no list.
//! │           │ editor         │
//! ├ notice ───┴────────────────┤
//! └ status bar ────────────────┘
//! ```
//!
//! Invariant: every text that a user or the server chose passes through `truncate`, `wrap` or the editor's layout,
//! which make it printable.

use ratatui_core::layout::{Constraint, Layout};
use ratatui_core::terminal::Frame;
use ratatui_core::text::{Line, Span};
use skein_client::store::StoreError;

use super::app::{App, Mode, Status};
use super::overlay::Overlay;
use super::style::{ATTENTION, ERROR, MUTED, SUCCESS};
use crate::cli::user::chat::text::{measure, wrap};
use parts::{draw_lines, left_right_row};

mod conversation;
mod list;
mod overlay;
mod parts;

/// The minimum terminal width, in columns, at which the chat is usable.
const COLUMNS_MIN: u16 = 20;
const ROWS_MIN: u16 = 8;
/// The minimum terminal width, in columns, at which the conversation list is shown.
const LIST_COLUMNS_MIN: u16 = 64;
/// Maximum height of a notice on the chat screen, in terminal rows.
const NOTICE_ROWS_MAX: usize = 3;

/// Draws the whole screen.
pub fn draw(frame: &mut Frame<'_>, app: &mut App) -> Result<(), StoreError> {
    let area = frame.area();
    app.refresh()?;
    app.entry_areas.clear();
    if area.width < COLUMNS_MIN || area.height < ROWS_MIN {
        draw_lines(frame, area, wrap("The window is too small", area.width.into()).into_iter().map(Line::raw));
        return Ok(());
    }
    let notice = build_notice(app, area.width.into());
    let heights = [Constraint::Fill(1), Constraint::Length(notice.len() as u16), Constraint::Length(1)];
    let [body, notice_area, status_area] = Layout::vertical(heights).areas(area);
    if let Some(overlay) = &mut app.overlay {
        overlay::draw(frame, body, overlay);
    } else if area.width < LIST_COLUMNS_MIN {
        conversation::draw(frame, body, app, false)?;
    } else {
        let widths = [Constraint::Length((area.width / 3).min(36)), Constraint::Fill(1)];
        let [list_area, conversation_area] = Layout::horizontal(widths).areas(body);
        list::draw(frame, list_area, app);
        conversation::draw(frame, conversation_area, app, true)?;
    }
    draw_lines(frame, notice_area, notice);
    frame.render_widget(build_status_bar(app, area.width.into()), status_area);
    Ok(())
}

fn build_notice(app: &App, width: usize) -> Vec<Line<'static>> {
    let (text, style) = match (&app.notice, &app.status) {
        (Some(notice), _) => (&notice.text, if notice.is_error { ERROR } else { SUCCESS }),
        (None, Status::Stopped(reason)) => (reason, ERROR),
        (None, _) => return Vec::new(),
    };
    let rows = wrap(text, width - 2).into_iter().take(NOTICE_ROWS_MAX);
    rows.map(|row| Line::styled(format!(" {row}"), style)).collect()
}

fn build_status_bar(app: &App, width: usize) -> Line<'static> {
    let (state, style) = match app.status {
        Status::Connecting => ("○ connecting", ATTENTION),
        Status::Online => ("● online", SUCCESS),
        Status::Offline(_) => ("○ offline", ATTENTION),
        Status::Stopped(_) => ("✗ disconnected", ERROR),
    };
    let mut text = state.to_owned();
    for (count, label) in [(app.unsent_count, "queued"), (app.refused_count, "not sent")] {
        if count > 0 {
            text = format!("{text} · {count} {label}");
        }
    }
    let fits = |hint: &&str| measure(&text) + measure(hint) + 4 <= width;
    let hint = key_hints_longest_first(app).iter().copied().find(fits).unwrap_or_default();
    if let Status::Offline(reason) = &app.status {
        text = format!("{text} · {reason}");
    }
    left_right_row(false, Span::styled(text, style), Span::styled(hint, MUTED), width)
}

/// Returns hints about the keyboard shortcuts that apply now, in several versions from longest to shortest.
fn key_hints_longest_first(app: &App) -> &'static [&'static str] {
    match (&app.overlay, &app.mode) {
        (Some(Overlay::Picker(_)), _) => &["↑↓ choose  Enter open  Esc close", "Esc close"],
        (Some(Overlay::Page(_)), _) => &["↑↓ scroll  Esc close", "Esc close"],
        (None, Mode::Compose) if matches!(app.status, Status::Offline(_)) => &["F1 help"],
        (None, Mode::Compose) => &["Tab next  ^T go to  ^F search  ^S select  F1 help", "^T go to  F1 help", "F1 help"],
        (None, Mode::Select) => {
            &["↑↓ move  r reply  t thread  e edit  + react  d recall  Esc back", "r t e + d  Esc back"]
        }
        (None, Mode::ConfirmRecall(_)) => &["y recall  n keep"],
        (None, _) => &["Enter send  Esc cancel", "Esc cancel"],
    }
}
