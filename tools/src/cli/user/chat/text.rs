//! Fits text into terminal cells.
//!
//! Invariants: no function returns a character that a terminal acts on, and none splits a grapheme cluster.

use fanout::text::escape_value;
use unicode_segmentation::UnicodeSegmentation;
use unicode_width::UnicodeWidthStr;

/// Variation selector 16, which asks for the colored form of an emoji. Terminals disagree on whether it also makes the
/// character two cells wide, so it is not displayed.
const EMOJI_SELECTOR: char = '\u{fe0f}';

/// Returns `text` as it is displayed: tabs become spaces, and other control characters become visible escapes.
pub fn make_printable(text: &str) -> String {
    escape_value(&text.replace('\t', "    ")).replace(EMOJI_SELECTOR, "")
}

/// Returns the width of printable text in terminal columns.
pub fn measure(text: &str) -> usize {
    text.graphemes(true).map(UnicodeWidthStr::width).sum()
}

/// Returns `text` as one row of at most `width` cells. An ellipsis replaces the part that does not fit.
pub fn truncate(text: &str, width: usize) -> String {
    let text = make_printable(&text.replace("\r\n", " ").replace('\n', " "));
    let mut used = 0;
    let mut ellipsis_at = None;
    for (at, grapheme) in text.grapheme_indices(true) {
        if used < width {
            ellipsis_at = Some(at);
        }
        used += grapheme.width();
        if used > width {
            return ellipsis_at.map(|at| format!("{}…", &text[..at])).unwrap_or_default();
        }
    }
    text
}

/// Breaks `text` into rows of at most `width` cells. A row ends at a newline, after a space or next to a wide
/// character, and inside a word only if the word is longer than a row.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut rows = Vec::new();
    for line in text.lines() {
        let line = make_printable(line);
        let mut rest = line.as_str();
        loop {
            let (row, after) = rest.split_at(find_row_end(rest, width));
            rows.push(row.trim_end_matches(' ').to_owned());
            rest = after.trim_start_matches(' ');
            if rest.is_empty() {
                break;
            }
        }
    }
    rows
}

/// Returns the length in bytes of the first row of `line`. A row has at least one grapheme cluster.
fn find_row_end(line: &str, width: usize) -> usize {
    let (mut used, mut last_break, mut follows_break) = (0, 0, false);
    for (at, grapheme) in line.grapheme_indices(true) {
        let allows_break = grapheme == " " || grapheme.width() > 1;
        if (follows_break || allows_break) && !grapheme.starts_with(is_closing_punctuation) {
            last_break = at;
        }
        used += grapheme.width();
        if used > width && at > 0 {
            return if last_break > 0 { last_break } else { at };
        }
        follows_break = allows_break;
    }
    line.len()
}

/// Whether Chinese and Japanese typography forbids this character at the start of a row.
fn is_closing_punctuation(c: char) -> bool {
    "，。、！？：；）》」』】".contains(c)
}

#[cfg(test)]
mod tests {
    use fanout::text::is_terminal_control;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn rows_break_between_words_and_between_wide_characters() {
        assert_eq!(wrap("one two three", 7), ["one two", "three"]);
        assert_eq!(wrap("abcdefgh", 3), ["abc", "def", "gh"]);
        assert_eq!(wrap("你好世界", 5), ["你好", "世界"]);
        assert_eq!(wrap("你好，世界", 4), ["你", "好，", "世界"]);
        assert_eq!(wrap("a\r\n\n  b", 9), ["a", "", "  b"]);
    }

    #[test]
    fn truncation_counts_cells() {
        assert_eq!(truncate("你好世界", 8), "你好世界");
        assert_eq!(truncate("你好世界", 6), "你好…");
        assert_eq!(truncate("one\ntwo", 6), "one t…");
        assert_eq!(truncate("one", 0), "");
    }

    proptest! {
        #[test]
        fn any_text_fits_and_contains_no_control_character(
            text in "[a-c 你，🦆\u{301}\u{200d}\u{fe0f}\u{1b}\u{7}\u{9b}\u{202e}\t\r\n]{0,40}",
            width in 4..20_usize,
        ) {
            for row in wrap(&text, width).into_iter().chain([truncate(&text, width)]) {
                prop_assert!(measure(&row) <= width, "{:?}", row);
                prop_assert!(!row.contains(is_terminal_control), "{:?}", row);
            }
        }
    }
}
