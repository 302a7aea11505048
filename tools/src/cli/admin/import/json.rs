//! Reads accounts from JSON, given either as a sequence of objects or as an array of objects.
//!
//! Invariant: an error or warning about an account cites the line on which its JSON object begins.

use anyhow::{anyhow, ensure};
use gateway::wire::proto::ImportUser;
use serde::Deserialize;

use super::entry::{AccountEntry, push};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonAccount {
    name: String,
    password_phc: Option<String>,
    /// Together with `subject`, lets the user also sign in with this issuer's tokens.
    issuer: Option<String>,
    subject: Option<String>,
    external_id: Option<String>,
}

/// Reads JSON lines. An object may also span several lines.
pub(super) fn read_objects(text: &str) -> anyhow::Result<Vec<AccountEntry>> {
    let (mut cursor, mut entries) = (Cursor::new(text), Vec::new());
    while !cursor.rest.is_empty() {
        push(&mut entries, cursor.line, cursor.parse_account()?)?;
    }
    Ok(entries)
}

/// Reads an array of objects.
pub(super) fn read_array(text: &str) -> anyhow::Result<Vec<AccountEntry>> {
    let (mut cursor, mut entries) = (Cursor::new(text), Vec::new());
    cursor.skip('[');
    while !cursor.skip(']') {
        push(&mut entries, cursor.line, cursor.parse_account()?)?;
        ensure!(cursor.skip(',') || cursor.rest.starts_with(']'), "line {}: expected `,` or `]`", cursor.line);
    }
    ensure!(cursor.rest.is_empty(), "line {}: text after the end of the array", cursor.line);
    Ok(entries)
}

/// A read position in the JSON text. White space is always skipped, so it points at the next token.
struct Cursor<'a> {
    rest: &'a str,
    line: u64,
}

impl<'a> Cursor<'a> {
    fn new(text: &'a str) -> Cursor<'a> {
        let mut cursor = Cursor { rest: text, line: 1 };
        cursor.advance(0);
        cursor
    }

    fn parse_account(&mut self) -> anyhow::Result<ImportUser> {
        let line = self.line;
        let mut objects = serde_json::Deserializer::from_str(self.rest).into_iter::<JsonAccount>();
        let object = self.rest.starts_with('{').then(|| objects.next()).flatten();
        let object = object.ok_or_else(|| anyhow!("line {line}: expected an object such as {{\"name\": \"erin\"}}"))?;
        let object = object.map_err(|error| anyhow!("line {line}: {}", describe_json_error(&error)))?;
        self.advance(objects.byte_offset());
        Ok(ImportUser {
            name: object.name,
            password_phc: object.password_phc.unwrap_or_default(),
            issuer: object.issuer.unwrap_or_default(),
            subject: object.subject.unwrap_or_default(),
            external_id: object.external_id.unwrap_or_default(),
        })
    }

    /// Consumes the character `mark` if it comes next, and returns whether it did.
    fn skip(&mut self, mark: char) -> bool {
        let is_next = self.rest.starts_with(mark);
        if is_next {
            self.advance(mark.len_utf8());
        }
        is_next
    }

    fn advance(&mut self, bytes: usize) {
        let rest = self.rest[bytes..].trim_start();
        self.line += self.rest[..self.rest.len() - rest.len()].matches('\n').count() as u64;
        self.rest = rest;
    }
}

/// Formats a JSON error. Omits its position, which is relative to the object rather than the file, and any control
/// characters that came from the file.
fn describe_json_error(error: &serde_json::Error) -> String {
    let message = error.to_string();
    let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
    message.chars().take(200).map(|c| if c == '"' { c.to_string() } else { c.escape_debug().to_string() }).collect()
}
