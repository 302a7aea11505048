//! Drawing helpers that several panes share.

use ratatui_core::layout::{Margin, Rect};
use ratatui_core::terminal::Frame;
use ratatui_core::text::{Line, Span};
use ratatui_widgets::block::Block;
use ratatui_widgets::borders::Borders;

use super::super::style::{ACCENT, MUTED, SELECTION_MARK};
use crate::cli::user::chat::editor::EditorRows;
use crate::cli::user::chat::text::{measure, truncate};

/// The number of terminal columns that an editor uses beside its text: for the prompt on the left, and for a margin on
/// the right.
pub const EDITOR_MARGIN_CELLS: u16 = 4;
const PROMPT: &str = " > ";

/// Draws one line in each row of `area`, as far as the lines fit.
pub fn draw_lines<'a>(frame: &mut Frame<'_>, area: Rect, lines: impl IntoIterator<Item = Line<'a>>) {
    for (row, line) in area.rows().zip(lines) {
        frame.render_widget(line, row);
    }
}

/// Draws a pane's title and a rule below it. Returns the area below the rule.
pub fn draw_header(frame: &mut Frame<'_>, area: Rect, title: Span<'_>, note: Span<'_>) -> Rect {
    let height = area.height.min(2);
    frame.render_widget(Block::new().borders(Borders::BOTTOM).border_style(MUTED), Rect { height, ..area });
    draw_lines(frame, area, [left_right_row(false, title, note, area.width.into())]);
    Rect { y: area.y + height, height: area.height - height, ..area }
}

/// Draws a placeholder sentence in an area that has no content to show.
pub fn draw_placeholder(frame: &mut Frame<'_>, area: Rect, text: &str) {
    let area = area.inner(Margin::new(1, area.height.saturating_sub(1) / 2));
    draw_lines(frame, area, [Line::styled(truncate(text, area.width.into()), MUTED).centered()]);
}

/// Draws an editor's rows after a prompt, and the cursor if `has_cursor` is set.
pub fn draw_editor(frame: &mut Frame<'_>, area: Rect, layout: EditorRows, has_cursor: bool) {
    if has_cursor && !area.is_empty() {
        let column = (PROMPT.len() + layout.cursor_column) as u16;
        frame.set_cursor_position((area.x + column, area.y + layout.cursor_row as u16));
    }
    let lines = layout.rows.into_iter().enumerate().map(|(index, row)| {
        let prompt = if index == 0 { PROMPT } else { "   " };
        Line::from(vec![Span::styled(prompt, if has_cursor { ACCENT } else { MUTED }), Span::raw(row)])
    });
    draw_lines(frame, area, lines);
}

/// Returns a row of `width` cells with a text at each end. The left text is shortened first.
pub fn left_right_row(is_selected: bool, left: Span<'_>, right: Span<'_>, width: usize) -> Line<'static> {
    let inner_width = width.saturating_sub(2);
    let right_text = truncate(&right.content, inner_width);
    let room = inner_width.saturating_sub(measure(&right_text));
    let left_text = truncate(&left.content, room.saturating_sub(usize::from(!right_text.is_empty())));
    let gap = " ".repeat(room.saturating_sub(measure(&left_text)));
    Line::from(vec![
        if is_selected { Span::styled(SELECTION_MARK, ACCENT) } else { Span::raw(" ") },
        Span::styled(left_text, left.style),
        Span::raw(gap),
        Span::styled(right_text, right.style),
    ])
}

/// Divides `area` among the items of a list, two rows each. Returns the index and the area of each item on the page
/// that contains the item `selected`.
pub fn paginate(area: Rect, count: usize, selected: usize) -> impl Iterator<Item = (usize, Rect)> {
    let slots = area.height / 2;
    let first = selected - selected % usize::from(slots.max(1));
    (first..count).zip((0..slots).map(move |slot| Rect { y: area.y + slot * 2, height: 2, ..area }))
}
