//! The line editor of both chat modes, with the keys of readline. It does no I/O.
//!
//! Invariants: the cursor moves by grapheme clusters, so an emoji or an accented letter is never split. The text and
//! the history are bounded.

use std::collections::VecDeque;
use std::ops::Range;

use terminput::{ALT, CTRL, Event, KeyCode, KeyEvent, SHIFT};
use unicode_segmentation::UnicodeSegmentation;

use super::keys::NONE;
use super::text::{make_printable, measure};

/// Maximum length of the text. The server's default limit for a message is lower.
pub const TEXT_BYTES_MAX: usize = 64 << 10;
/// How many previously submitted texts the editor keeps for recall with the Up key.
const HISTORY_ENTRIES_MAX: usize = 200;

/// Text that is being typed.
#[derive(Debug, Default)]
pub struct Editor {
    text: String,
    /// The cursor's position, as a byte offset into `text`.
    cursor: usize,
    /// The text that was cut last, for Ctrl-Y.
    cut: String,
    /// Submitted texts, newest first.
    history: VecDeque<String>,
    /// While the user browses their input history: the index of the entry that is shown, and the unsubmitted text that
    /// the entry replaced.
    recalled: Option<(usize, String)>,
}

/// An insertion was refused because the text would be too long.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("not inserted: the text would be longer than {TEXT_BYTES_MAX} bytes")]
pub struct TextTooLong;

/// An editor's text, broken into printable rows.
#[derive(Debug, PartialEq, Eq)]
pub struct EditorRows {
    /// The visible rows. There is at least one.
    pub rows: Vec<String>,
    /// The index in `rows` of the cursor's row.
    pub cursor_row: usize,
    /// The number of cells to the left of the cursor.
    pub cursor_column: usize,
}

impl Editor {
    /// Returns the text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Replaces the text, and returns the previous text. The cursor moves to the end.
    pub fn replace(&mut self, text: String) -> String {
        self.recalled = None;
        self.cursor = text.len();
        std::mem::replace(&mut self.text, text)
    }

    /// Empties the editor, adds its text to the history and returns the text.
    pub fn submit(&mut self) -> String {
        let text = self.replace(String::new());
        if !text.is_empty() && self.history.front() != Some(&text) {
            self.history.push_front(text.clone());
            self.history.truncate(HISTORY_ENTRIES_MAX);
        }
        text
    }

    /// Applies a key or a paste. Events that do not edit text are ignored.
    pub fn handle(&mut self, event: &Event) -> Result<(), TextTooLong> {
        match event {
            Event::Key(key) => self.handle_key(*key),
            // Terminals send the line breaks of a paste as carriage returns.
            Event::Paste(text) => self.insert(&text.replace("\r\n", "\n").replace('\r', "\n")),
            _ => Ok(()),
        }
    }

    /// Breaks the text into rows of `width` cells, and returns at most `height` rows that include the cursor.
    pub fn lay_out(&self, width: usize, height: usize) -> EditorRows {
        let (mut rows, mut row, mut used) = (Vec::new(), String::new(), 0);
        let (mut cursor_row, mut cursor_column) = (0, 0);
        // The appended newline ends the last row, and gives the cursor a cell at the end of the text.
        for (at, grapheme) in self.text.grapheme_indices(true).chain([(self.text.len(), "\n")]) {
            let is_newline = grapheme.ends_with('\n');
            let shown = if is_newline { String::new() } else { make_printable(grapheme) };
            let cells = measure(&shown);
            if used > 0 && used + cells.max(1) > width {
                rows.push(std::mem::take(&mut row));
                used = 0;
            }
            if at <= self.cursor {
                (cursor_row, cursor_column) = (rows.len(), used);
            }
            row.push_str(&shown);
            used += cells;
            if is_newline {
                rows.push(std::mem::take(&mut row));
                used = 0;
            }
        }
        let height = height.max(1);
        let first = (cursor_row + 1).saturating_sub(height);
        let rows = rows.into_iter().skip(first).take(height).collect();
        EditorRows { rows, cursor_row: cursor_row - first, cursor_column }
    }

    fn handle_key(&mut self, key: KeyEvent) -> Result<(), TextTooLong> {
        use KeyCode::{Backspace, Char, Delete, Down, End, Enter, Home, Left, Right, Up};
        let cursor = self.cursor;
        match (key.modifiers, key.code) {
            (NONE | SHIFT, Char(c)) => return self.insert(c.encode_utf8(&mut [0; 4])),
            (ALT | SHIFT, Enter) => return self.insert("\n"),
            (CTRL, Char('y')) => return self.insert(&self.cut.clone()),
            (NONE, Left) | (CTRL, Char('b')) => self.cursor = self.previous_grapheme(),
            (NONE, Right) | (CTRL, Char('f')) => self.cursor = self.next_grapheme(),
            (CTRL | ALT, Left) | (ALT, Char('b')) => self.cursor = self.previous_word(),
            (CTRL | ALT, Right) | (ALT, Char('f')) => self.cursor = self.next_word(),
            (NONE, Home) | (CTRL, Char('a')) => self.cursor = self.line_around(cursor).start,
            (NONE, End) | (CTRL, Char('e')) => self.cursor = self.line_around(cursor).end,
            (NONE, Up) => self.move_up(),
            (NONE, Down) => self.move_down(),
            (NONE | SHIFT, Backspace) | (CTRL, Char('h')) => self.delete(self.previous_grapheme()..cursor),
            (NONE, Delete) | (CTRL, Char('d')) => self.delete(cursor..self.next_grapheme()),
            (ALT, Backspace) | (CTRL, Char('w')) => self.cut(self.previous_word()..cursor),
            (ALT, Char('d')) => self.cut(cursor..self.next_word()),
            (CTRL, Char('u')) => self.cut(self.line_around(cursor).start..cursor),
            (CTRL, Char('k')) => self.cut(cursor..self.line_around(cursor).end),
            _ => {}
        }
        Ok(())
    }

    /// Inserts text at the cursor, without its control characters other than newlines and tabs.
    fn insert(&mut self, text: &str) -> Result<(), TextTooLong> {
        let text = text.replace(|c: char| c.is_control() && !matches!(c, '\n' | '\t'), "");
        if self.text.len() + text.len() > TEXT_BYTES_MAX {
            return Err(TextTooLong);
        }
        self.text.insert_str(self.cursor, &text);
        self.cursor += text.len();
        Ok(())
    }

    fn delete(&mut self, range: Range<usize>) {
        self.cursor = range.start;
        self.text.replace_range(range, "");
    }

    fn cut(&mut self, range: Range<usize>) {
        if !range.is_empty() {
            self.cut = self.text[range.clone()].to_owned();
            self.delete(range);
        }
    }

    /// Moves the cursor to the previous line. If the cursor is on the first line, shows the next older entry of the
    /// input history instead.
    fn move_up(&mut self) {
        match self.line_around(self.cursor).start.checked_sub(1) {
            Some(above) => self.move_to_line(self.line_around(above)),
            None => self.recall(self.recalled.as_ref().map_or(0, |(index, _)| index + 1)),
        }
    }

    /// Moves the cursor to the next line. On the last line, it instead loads the next newer entry of the input history
    /// or, after the newest, the text that the user has not yet submitted.
    fn move_down(&mut self) {
        let end = self.line_around(self.cursor).end;
        if end < self.text.len() {
            return self.move_to_line(self.line_around(end + 1));
        }
        match self.recalled.clone() {
            Some((0, unsubmitted)) => drop(self.replace(unsubmitted)),
            Some((index, _)) => self.recall(index - 1),
            None => {}
        }
    }

    fn recall(&mut self, index: usize) {
        let Some(entry) = self.history.get(index).cloned() else { return };
        let unsubmitted = self.recalled.take().map(|(_, unsubmitted)| unsubmitted);
        let replaced = self.replace(entry);
        self.recalled = Some((index, unsubmitted.unwrap_or(replaced)));
    }

    /// Moves the cursor to `line`, keeping its column if the line is long enough.
    fn move_to_line(&mut self, line: Range<usize>) {
        let column = measure(&self.text[self.line_around(self.cursor).start..self.cursor]);
        let mut used = 0;
        let at_column = self.text[line.clone()].grapheme_indices(true).find(|(_, grapheme)| {
            used += measure(grapheme);
            used > column
        });
        self.cursor = at_column.map_or(line.end, |(at, _)| line.start + at);
    }

    /// Returns the range of the line that contains the byte offset `at`, without its newline.
    fn line_around(&self, at: usize) -> Range<usize> {
        let start = self.text[..at].rfind('\n').map_or(0, |newline| newline + 1);
        start..self.text[at..].find('\n').map_or(self.text.len(), |newline| at + newline)
    }

    fn previous_grapheme(&self) -> usize {
        self.text[..self.cursor].grapheme_indices(true).next_back().map_or(0, |(at, _)| at)
    }

    fn next_grapheme(&self) -> usize {
        self.cursor + self.text[self.cursor..].graphemes(true).next().map_or(0, str::len)
    }

    fn previous_word(&self) -> usize {
        let mut words = self.text[..self.cursor].split_word_bound_indices();
        words.rfind(|(_, word)| !word.trim().is_empty()).map_or(0, |(at, _)| at)
    }

    fn next_word(&self) -> usize {
        let mut words = self.text[self.cursor..].split_word_bound_indices();
        let word = words.find(|(_, word)| !word.trim().is_empty());
        word.map_or(self.text.len(), |(at, word)| self.cursor + at + word.len())
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::KeyDecoder;
    use super::*;

    /// Applies the bytes that a terminal would send, and returns the text with a `|` at the cursor.
    fn press(editor: &mut Editor, keys: &str) -> String {
        for event in KeyDecoder::default().decode(keys.as_bytes()) {
            editor.handle(&event).unwrap();
        }
        format!("{}|{}", &editor.text[..editor.cursor], &editor.text[editor.cursor..])
    }

    #[test]
    fn keys_move_and_delete_by_grapheme_cluster() {
        let editor = &mut Editor::default();
        assert_eq!(press(editor, "A你e\u{301}👩\u{200d}💻\x1b[D"), "A你e\u{301}|👩\u{200d}💻");
        assert_eq!(press(editor, "\x7f"), "A你|👩\u{200d}💻");
        assert_eq!(press(editor, "\x1b[3~"), "A你|");
        assert_eq!(press(editor, "\x1b[H\x1b[D\x7f\x1b[C好"), "A好|你");
        assert_eq!(press(editor, "\x05\x1b[C\x04"), "A好你|");
    }

    #[test]
    fn cut_text_can_be_inserted_again() {
        let editor = &mut Editor::default();
        assert_eq!(press(editor, "one two three \x17"), "one two |");
        assert_eq!(press(editor, "\x01\x19"), "three |one two ");
        assert_eq!(press(editor, "\x1bf\x0b"), "three one|");
        assert_eq!(press(editor, "\x1bb\x15"), "|one");
    }

    #[test]
    fn up_and_down_recall_history_and_keep_the_unsubmitted_text() {
        let editor = &mut Editor::default();
        for text in ["first", "second", "second"] {
            press(editor, text);
            assert_eq!(editor.submit(), text);
        }
        assert_eq!(press(editor, "draft\x1b[A"), "second|");
        assert_eq!(press(editor, "\x1b[A\x1b[A"), "first|");
        assert_eq!(press(editor, "\x1b[B"), "second|");
        assert_eq!(press(editor, "\x1b[B\x1b[B"), "draft|");
    }

    #[test]
    fn up_and_down_keep_the_column_in_text_of_several_lines() {
        let editor = &mut Editor::default();
        assert_eq!(press(editor, "你好世界\x1b\rabcd\x1b[A"), "你好|世界\nabcd");
        assert_eq!(press(editor, "\x1b[D\x1b[B"), "你好世界\nab|cd");
    }

    #[test]
    fn a_paste_keeps_its_lines_and_loses_its_control_characters() {
        let editor = &mut Editor::default();
        assert_eq!(press(editor, "\x1b[200~a\rb\r\n\x1b[2J\x07c\x1b[201~"), "a\nb\n[2Jc|");
        assert_eq!(editor.handle(&Event::Paste("x".repeat(TEXT_BYTES_MAX))), Err(TextTooLong));
        assert_eq!(editor.text(), "a\nb\n[2Jc");
    }

    #[test]
    fn rows_are_counted_in_cells_and_follow_the_cursor() {
        let editor = &mut Editor::default();
        press(editor, "a你好世界");
        let rows = |rows: &[&str]| rows.iter().map(|row| row.to_string()).collect::<Vec<_>>();
        let all = EditorRows { rows: rows(&["a你", "好世", "界"]), cursor_row: 2, cursor_column: 2 };
        assert_eq!(editor.lay_out(4, 9), all);
        assert_eq!(editor.lay_out(4, 1), EditorRows { rows: rows(&["界"]), cursor_row: 0, cursor_column: 2 });
        assert_eq!(
            editor.lay_out(9, 9),
            EditorRows { rows: rows(&["a你好世界", ""]), cursor_row: 1, cursor_column: 0 }
        );
    }
}
