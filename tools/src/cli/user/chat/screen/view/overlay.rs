//! The overlays: a picker with its query and choices, or a page of text.

use ratatui_core::layout::{Constraint, Layout, Margin, Rect};
use ratatui_core::terminal::Frame;
use ratatui_core::text::{Line, Span};

use super::super::overlay::{Overlay, Picker, PickerKind, TextPage};
use super::super::style::{ACCENT, MUTED, STRONG};
use super::parts::{
    EDITOR_MARGIN_CELLS, draw_editor, draw_header, draw_lines, draw_placeholder, left_right_row, paginate,
};
use crate::cli::user::chat::text::wrap;

/// Draws an overlay.
pub fn draw(frame: &mut Frame<'_>, area: Rect, overlay: &mut Overlay) {
    match overlay {
        Overlay::Picker(picker) => draw_picker(frame, area, picker),
        Overlay::Page(page) => draw_page(frame, area, page),
    }
}

fn draw_picker(frame: &mut Frame<'_>, area: Rect, picker: &Picker) {
    let (title, placeholder) = match picker.kind {
        PickerKind::Conversations => ("Go to", "Type the name of a user"),
        PickerKind::Messages if picker.query.text().is_empty() => ("Search", "Type the words to find"),
        PickerKind::Messages => ("Search", "No stored message matches"),
    };
    let count = picker.choices.len();
    let position = if count == 0 { String::new() } else { format!("{}/{count}", picker.selected + 1) };
    let body = draw_header(frame, area, Span::styled(title, STRONG), Span::styled(position, MUTED));
    let [query_area, choices_area] = Layout::vertical([Constraint::Length(2), Constraint::Fill(1)]).areas(body);
    draw_editor(frame, query_area, picker.query.lay_out((area.width - EDITOR_MARGIN_CELLS).into(), 1), true);
    if count == 0 {
        draw_placeholder(frame, choices_area, placeholder);
    }
    for (index, choice_area) in paginate(choices_area, count, picker.selected) {
        let (choice, is_selected, width) = (&picker.choices[index], index == picker.selected, usize::from(area.width));
        let heading = Span::styled(choice.heading.as_str(), if is_selected { ACCENT } else { STRONG });
        let rows = [
            left_right_row(is_selected, heading, Span::styled(choice.note.as_str(), MUTED), width),
            left_right_row(is_selected, Span::raw(format!("  {}", choice.detail)), Span::raw(""), width),
        ];
        draw_lines(frame, choice_area, rows);
    }
}

fn draw_page(frame: &mut Frame<'_>, area: Rect, page: &mut TextPage) {
    let rows = wrap(&page.lines.join("\n"), usize::from(area.width - 2));
    let hidden_rows = rows.len().saturating_sub(area.height.saturating_sub(2).into());
    page.scrolled_rows = page.scrolled_rows.min(hidden_rows);
    let note = if page.scrolled_rows < hidden_rows { "↓ more" } else { "" };
    let body = draw_header(frame, area, Span::styled(page.title.as_str(), STRONG), Span::styled(note, MUTED));
    draw_lines(frame, body.inner(Margin::new(1, 0)), rows.into_iter().skip(page.scrolled_rows).map(Line::raw));
}
