//! Splits texts and queries into the units that a search compares. The server and the client library share this code, so
//! that a query finds the same words in both.
//!
//! Invariant: a run holds only letters, digits and marks, so it is never syntax for a search engine.

mod fold;

use std::ops::Range;

use unicode_normalization::char::is_combining_mark;

/// Consecutive letters, digits and marks of a text, without case, accents and character width. The ranges are their
/// bytes in the original text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TextRun {
    /// One word of a script that separates words with spaces, such as Latin.
    Word(String, Range<usize>),
    /// Text in a script that does not, such as Chinese, with a range for each character.
    Characters(Vec<char>, Vec<Range<usize>>),
}

impl TextRun {
    /// Returns the ranges of this run that match a run of a query. A word matches as a whole if it begins with the
    /// query's word. Characters match anywhere.
    pub fn find(&self, query: &TextRun) -> Vec<Range<usize>> {
        match (self, query) {
            (TextRun::Word(word, bytes), TextRun::Word(start, _)) if word.starts_with(start) => vec![bytes.clone()],
            (TextRun::Characters(characters, bytes), TextRun::Characters(wanted, _)) => {
                let found = characters.windows(wanted.len()).enumerate().filter(|(_, window)| window == wanted);
                found.map(|(first, _)| bytes[first].start..bytes[first + wanted.len() - 1].end).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Folds a text, and splits it at spaces, punctuation and emoji.
pub fn split_into_runs(text: &str) -> Vec<TextRun> {
    let (mut runs, mut is_in_run) = (Vec::new(), false);
    fold::for_each_folded(text, |character, source| {
        let is_mark = is_combining_mark(character);
        let is_kept = if is_mark { is_in_run } else { character.is_alphanumeric() };
        match (runs.last_mut().filter(|_| is_in_run), is_searched_by_character(character)) {
            _ if !is_kept => {}
            (Some(TextRun::Word(word, bytes)), by_character) if is_mark || !by_character => {
                word.push(character);
                bytes.end = source.end;
            }
            (Some(TextRun::Characters(characters, bytes)), by_character) if is_mark || by_character => {
                characters.push(character);
                bytes.push(source);
            }
            (_, false) => runs.push(TextRun::Word(character.into(), source)),
            (_, true) => runs.push(TextRun::Characters(vec![character], vec![source])),
        }
        is_in_run = is_kept;
    });
    runs
}

/// Whether text is searched character by character in this character's writing system, because that system does not
/// separate all words with spaces.
fn is_searched_by_character(character: char) -> bool {
    matches!(character,
        '\u{0e00}'..='\u{0eff}'         // Thai, Lao
        | '\u{1000}'..='\u{109f}'       // Myanmar
        | '\u{1780}'..='\u{17ff}'       // Khmer
        | '\u{3005}'..='\u{9fff}'       // Kana, Bopomofo, Han
        | '\u{ac00}'..='\u{d7af}'       // Hangul
        | '\u{f900}'..='\u{faff}'       // Han compatibility forms
        | '\u{20000}'..='\u{3ffff}'     // Rare Han
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_match_is_a_range_of_the_original_text() {
        let text = "🙂 Cafe\u{301}在北京，京都のｶﾞｲﾄﾞ, STRAßE";
        let cases = [("caf", "Cafe\u{301}"), ("京", "京|京"), ("北京", "北京"), ("ガイ", "ｶﾞｲ"), ("strass", "STRAßE")];
        for (query, expected) in cases.into_iter().chain([("京京", ""), ("afe", "")]) {
            let query = &split_into_runs(query)[0];
            let ranges = split_into_runs(text).into_iter().flat_map(|run| run.find(query));
            assert_eq!(ranges.map(|bytes| &text[bytes]).collect::<Vec<_>>().join("|"), expected);
        }
    }
}
