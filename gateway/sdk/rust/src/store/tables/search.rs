//! Full-text search, on SQLite's FTS5.
//!
//! FTS5 splits text at spaces and punctuation, so it would index a Chinese sentence as one word, and its trigram
//! tokenizer cannot find the most common words, which have two characters. This module therefore makes each character
//! of such scripts a token, and searches for a word as a phrase of adjacent tokens:
//!
//! ```text
//! message   Meet在北京，好吗     tokens   meet 在 北 京 <end> 好 吗 <end>
//! query     mee 北京             match    "mee"* "北 京"
//! ```
//!
//! Invariant: only letters and digits of a query reach FTS5, so no query is a syntax error.

use skein_ids::ConversationId;
use unicode_normalization::UnicodeNormalization;

use super::codec::decode_record;
use super::{Store, StoreError, Tables};
use crate::Record;

/// A separator token, added after each run of single-character tokens (such as Chinese text). It keeps a phrase from
/// matching across punctuation. It is a Unicode private-use character, because FTS5 indexes those and no query can
/// contain one.
const PHRASE_BOUNDARY_MARKER: char = '\u{e000}';
/// Maximum number of characters of a search query that are used.
const QUERY_CHARS_MAX: usize = 256;

impl Store {
    /// Returns at most `limit` stored messages that contain every word of `query`, newest first. `within` limits the
    /// search to one conversation.
    ///
    /// A query word matches any word that begins with it, regardless of case, character width and accents. In Chinese,
    /// Japanese, Korean and Thai it matches anywhere in the text. Punctuation and emoji are ignored. For a non-text
    /// message, the preview is searched.
    pub fn search(&self, query: &str, within: Option<ConversationId>, limit: u32) -> Result<Vec<Record>, StoreError> {
        let expression = build_match_expression(query);
        if expression.is_empty() {
            return Ok(Vec::new());
        }
        let sql = "SELECT wire FROM search JOIN messages ON messages.id = search.rowid \
                   WHERE search MATCH ?1 AND ifnull(conversation = ?2, 1) AND ifnull(expires_at > ?3, 1) \
                   ORDER BY sent_at DESC, seq_id DESC LIMIT ?4";
        let within = within.map(ConversationId::to_bytes);
        self.read(|tables| tables.query_all(sql, (expression, within, tables.now.0, limit), decode_record))
    }
}

impl Tables<'_> {
    /// Replaces the index entry of the message whose row has the id `id`.
    pub(super) fn index_message(&self, id: i64, message: &Record) -> Result<(), StoreError> {
        self.execute("DELETE FROM search WHERE rowid = ?1", (id,))?;
        let tokens = build_index_tokens(message.text().unwrap_or(&message.extras.preview));
        if tokens.is_empty() {
            return Ok(());
        }
        self.execute("INSERT INTO search (rowid, tokens) VALUES (?1, ?2)", (id, tokens))
    }
}

/// A sequence of consecutive letters and digits in a text, as split up for search.
enum TextRun {
    /// One word in a writing system that separates words with spaces, such as Latin.
    Word(String),
    /// Text in a script that does not separate words with spaces. It is searched by character, so a space is inserted
    /// between its characters.
    Characters(String),
}

fn build_index_tokens(text: &str) -> String {
    let tokens = split_into_runs(text.chars()).into_iter().map(|run| match run {
        TextRun::Word(word) => word,
        TextRun::Characters(characters) => format!("{characters} {PHRASE_BOUNDARY_MARKER}"),
    });
    tokens.collect::<Vec<_>>().join(" ")
}

fn build_match_expression(query: &str) -> String {
    let phrases = split_into_runs(query.chars().take(QUERY_CHARS_MAX)).into_iter().map(|run| match run {
        TextRun::Word(word) => format!("\"{word}\"*"),
        TextRun::Characters(characters) => format!("\"{characters}\""),
    });
    phrases.collect::<Vec<_>>().join(" ")
}

fn split_into_runs(text: impl Iterator<Item = char>) -> Vec<TextRun> {
    let mut runs = Vec::new();
    let mut is_in_run = false;
    for character in text.nfkc() {
        match (runs.last_mut().filter(|_| is_in_run), is_searched_by_character(character)) {
            _ if !character.is_alphanumeric() => {}
            (Some(TextRun::Word(word)), false) => word.push(character),
            (Some(TextRun::Characters(characters)), true) => characters.extend([' ', character]),
            (_, false) => runs.push(TextRun::Word(character.into())),
            (_, true) => runs.push(TextRun::Characters(character.into())),
        }
        is_in_run = character.is_alphanumeric();
    }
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
