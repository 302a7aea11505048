//! Splits a file of JSON or CSV into rows of named values. The format is recognized from the content.
//!
//! Invariants: the input is read once, and only one row is in memory. A malformed row is reported with the line on
//! which it begins, and reading goes on after it.

use std::io::{self, Read};

use anyhow::Context;
use skein_input::{Lines, Text};

mod csv;
mod json;

/// Maximum size of a file after decompression.
const FILE_BYTES_MAX: u64 = 1 << 40;
/// Maximum size of a line, and of a row that spans lines.
const ROW_BYTES_MAX: usize = 16 << 20;

/// The content of a CSV cell or a JSON field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Null,
    /// A string, number or boolean.
    Text(String),
    /// A CSV cell without quotes, which may be a database's spelling of NULL.
    Bare(String),
    List(Vec<Value>),
    /// A value that no field accepts, with the reason.
    Unusable(&'static str),
}

/// The values of a row by their normalized names, or the reason why the row is malformed.
pub type Cells = Result<Vec<(String, Value)>, String>;

/// The receiver of each row and its line number.
type Visitor<'a> = &'a mut dyn FnMut(u64, Cells) -> anyhow::Result<()>;

/// Passes every row to `visit`, and returns the number of lines skipped above the first row or the header.
pub fn read_rows(input: impl Read, visit: Visitor<'_>) -> anyhow::Result<usize> {
    let mut source = Source(Lines::data(Text::new(input, FILE_BYTES_MAX)?, ROW_BYTES_MAX));
    let mut skipped = Vec::new();
    while skipped.len() < csv::HEADER_LINES_MAX {
        if !source.advance()? {
            anyhow::ensure!(skipped.is_empty(), csv::NO_HEADER);
            return Ok(0);
        }
        if json::begins(source.line()) {
            // A line above JSON is not a title, but probably a damaged row.
            skipped.into_iter().try_for_each(|line| visit(line, Err(json::NOT_AN_OBJECT.into())))?;
            return json::read(&mut source, visit).map(|()| 0);
        }
        if let Some(header) = csv::Header::recognize(source.line()) {
            return csv::read(&mut source, header, visit).map(|()| skipped.len());
        }
        skipped.push(source.number());
    }
    anyhow::bail!(csv::NO_HEADER)
}

/// Returns a column's name in snake case, so that `Sent At` and `sentAt` both mean `sent_at`.
fn normalize_name(name: String) -> String {
    if name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'_')) {
        return name;
    }
    let (mut normal, mut previous) = (String::new(), ' ');
    for next in name.trim().chars() {
        if next.is_ascii_uppercase() && previous.is_ascii_lowercase() {
            normal.push('_');
        }
        normal.push(if next.is_whitespace() || next == '-' { '_' } else { next.to_ascii_lowercase() });
        previous = next;
    }
    normal
}

/// The lines of a file, whose errors name the line.
struct Source<'a>(Lines<Text<'a>>);

impl Source<'_> {
    /// Moves to the next line that is neither blank nor a Markdown code fence.
    fn advance(&mut self) -> anyhow::Result<bool> {
        loop {
            let advanced = self.0.advance();
            let is_fence = matches!(self.line(), b"```" | b"```csv" | b"```tsv" | b"```json" | b"```jsonl");
            if !is_fence || advanced.is_err() {
                return self.located(advanced);
            }
        }
    }

    /// Moves to the next line, whatever it holds.
    fn advance_within_cell(&mut self) -> anyhow::Result<bool> {
        let advanced = self.0.advance_keeping_blank();
        self.located(advanced)
    }

    fn located(&self, advanced: io::Result<bool>) -> anyhow::Result<bool> {
        advanced.with_context(|| format!("line {}", self.number()))
    }

    fn line(&self) -> &[u8] {
        self.0.line()
    }

    fn number(&self) -> u64 {
        self.0.number()
    }
}
