//! The editable input line that the chat client shows below the scrolling messages when it runs in line mode (not full
//! screen).
//!
//! Invariant: the caller hides the prompt before printing anything, so that output never mixes with the typed text.

use std::fmt::Write as _;
use std::io;

use terminput::{Event, KeyCode};

use super::super::editor::Editor;
use super::super::keys::NONE;
use super::super::terminal::{self, RawTerminal, TerminalFeatures, is_control_key};

const MARKER: &str = "> ";
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// A text input line at the bottom of a terminal in which other output scrolls.
pub struct Prompt {
    terminal: RawTerminal,
    editor: Editor,
    /// The number of the prompt's rows above the cursor. `None` while the prompt is hidden.
    rows_above_cursor: Option<usize>,
}

impl Prompt {
    /// Puts the terminal in raw mode. The prompt appears when a line is requested.
    pub fn open() -> io::Result<Prompt> {
        Ok(Prompt {
            terminal: RawTerminal::open(TerminalFeatures::LINE)?,
            editor: Editor::default(),
            rows_above_cursor: None,
        })
    }

    /// Lets the user edit until they press Enter. Returns `None` after Ctrl-D in an empty line. Cancel safe.
    pub async fn next_line(&mut self) -> io::Result<Option<String>> {
        loop {
            if !self.terminal.has_queued_event() {
                self.draw()?;
            }
            let Some(event) = self.terminal.next_event().await else { return Ok(None) };
            let is_empty = self.editor.text().is_empty();
            match event {
                Event::Key(key) if (key.modifiers, key.code) == (NONE, KeyCode::Enter) && !is_empty => {
                    return self.submit().map(Some);
                }
                _ if is_control_key(&event, 'd') && is_empty => return Ok(None),
                _ => self.handle(&event)?,
            }
        }
    }

    /// Erases the prompt and leaves the cursor where the prompt began.
    pub fn hide(&mut self) -> io::Result<()> {
        terminal::write(&self.take_erase_sequence())
    }

    fn handle(&mut self, event: &Event) -> io::Result<()> {
        if is_control_key(event, 'z') {
            self.hide()?;
            self.terminal.suspend()?;
        } else if is_control_key(event, 'l') {
            self.rows_above_cursor = None;
            terminal::write(CLEAR_SCREEN)?;
        } else if let Err(too_long) = self.editor.handle(event) {
            self.hide()?;
            eprintln!("skein: {too_long}");
        }
        Ok(())
    }

    /// Empties the editor and returns its text. A copy of the text stays on the screen.
    fn submit(&mut self) -> io::Result<String> {
        let mut rows = self.editor.lay_out(text_width(), usize::MAX).rows;
        rows.pop_if(|row| row.is_empty());
        terminal::write(&format!("{}{}\n", self.take_erase_sequence(), join_rows(&rows)))?;
        Ok(self.editor.submit())
    }

    fn draw(&mut self) -> io::Result<()> {
        let layout = self.editor.lay_out(text_width(), terminal::size().1.into());
        let rows_below_cursor = layout.rows.len() - 1 - layout.cursor_row;
        let mut output = self.take_erase_sequence() + &join_rows(&layout.rows) + &cursor_up(rows_below_cursor);
        let _ = write!(output, "\r\x1b[{}C", MARKER.len() + layout.cursor_column);
        self.rows_above_cursor = Some(layout.cursor_row);
        terminal::write(&output)
    }

    /// Marks the prompt as hidden, and returns the escape sequence that erases it.
    fn take_erase_sequence(&mut self) -> String {
        self.rows_above_cursor.take().map(|rows| format!("\r{}\x1b[J", cursor_up(rows))).unwrap_or_default()
    }
}

impl Drop for Prompt {
    fn drop(&mut self) {
        // Ignore the error: it means that the terminal is gone.
        let _ = self.hide();
    }
}

/// Returns the number of terminal columns available for text. The last column stays empty, so that the terminal never
/// wraps a row.
fn text_width() -> usize {
    usize::from(terminal::size().0).saturating_sub(MARKER.len() + 1)
}

fn join_rows(rows: &[String]) -> String {
    format!("{MARKER}{}", rows.join("\n  "))
}

fn cursor_up(rows: usize) -> String {
    if rows == 0 { String::new() } else { format!("\x1b[{rows}A") }
}
