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
//! Messages and queries are folded and split by the same code as on the server. FTS5 only separates the result at its
//! spaces.
//!
//! Invariant: only letters, digits and marks of a query reach FTS5, so no query is a syntax error.

use rusqlite::Connection as Database;
use skein_ids::ConversationId;
use skein_model::search::{TextRun, split_into_runs};

use super::codec::decode_record;
use super::{Store, StoreError};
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
    /// A query word matches any word that begins with it, regardless of case, character width and accents in any
    /// script. Vowel signs that make another word, as in Hindi, must match. In Chinese, Japanese, Korean and Thai a
    /// word matches anywhere in the text. Punctuation and emoji are ignored. For a non-text message, the preview is
    /// searched.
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

/// Replaces the index entry of the message whose row has the id `id`.
pub(super) fn index_message(database: &Database, id: i64, message: &Record) -> Result<(), StoreError> {
    database.execute("DELETE FROM search WHERE rowid = ?1", (id,))?;
    let tokens = build_index_tokens(message.text().unwrap_or(&message.extras.preview));
    if !tokens.is_empty() {
        database.execute("INSERT INTO search (rowid, tokens) VALUES (?1, ?2)", (id, tokens))?;
    }
    Ok(())
}

/// Fills the index. A damaged message is left out, so that it does not keep the whole store from opening.
pub(super) fn index_all_messages(database: &Database) -> Result<(), StoreError> {
    let mut statement = database.prepare("SELECT wire, id FROM messages ORDER BY id")?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        if let Ok(message) = decode_record(row) {
            index_message(database, row.get(1)?, &message)?;
        }
    }
    Ok(())
}

fn build_index_tokens(text: &str) -> String {
    let tokens = split_into_runs(text).into_iter().map(|run| match run {
        TextRun::Word(word, _) => word,
        TextRun::Characters(characters, _) => format!("{} {PHRASE_BOUNDARY_MARKER}", with_spaces(&characters)),
    });
    tokens.collect::<Vec<_>>().join(" ")
}

fn build_match_expression(query: &str) -> String {
    let query: String = query.chars().take(QUERY_CHARS_MAX).collect();
    let phrases = split_into_runs(&query).into_iter().map(|run| match run {
        TextRun::Word(word, _) => format!("\"{word}\"*"),
        TextRun::Characters(characters, _) => format!("\"{}\"", with_spaces(&characters)),
    });
    phrases.collect::<Vec<_>>().join(" ")
}

fn with_spaces(characters: &[char]) -> String {
    characters.iter().flat_map(|&character| [' ', character]).skip(1).collect()
}
