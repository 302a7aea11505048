//! Parses the lines of an export and reports errors by line number.
//!
//! Invariants: an overlong line is refused once it reaches the size limit, which bounds memory. A line that is not
//! canonical is refused, because it would not be exported again as the same bytes. Line endings, blank lines and a byte
//! order mark do not affect the hash, which is computed over the lines as they were exported.

use std::io::BufRead;

use super::line::Line;

/// Maximum length of a line: enough for a 16 MiB body with every byte escaped, plus the other fields.
const LINE_BYTES_MAX: usize = 100 << 20;

/// An error in the input, with its line number.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct BadLine {
    /// Line number, starting at 1.
    pub line: u64,
    /// Description of the error.
    pub what: String,
}

/// Reads an export file. It parses each line and adds the line to a running hash.
pub struct Lines<R> {
    input: skein_input::Lines<R>,
    /// The current line in its canonical form, as an export writes it, including the newline.
    canonical: Vec<u8>,
    hasher: blake3::Hasher,
}

impl<R: BufRead> Lines<R> {
    /// Starts reading at the input's current position, which counts as line 1.
    pub fn new(input: R) -> Lines<R> {
        let input = skein_input::Lines::data(input, LINE_BYTES_MAX);
        Lines { input, canonical: Vec::new(), hasher: blake3::Hasher::new() }
    }

    /// The next line; `None` at the end of the input.
    pub fn next_line(&mut self) -> Result<Option<Line>, BadLine> {
        self.hasher.update(&std::mem::take(&mut self.canonical));
        if !self.input.advance().map_err(|error| self.bad(error.to_string()))? {
            return Ok(None);
        }
        let bytes = self.input.line().trim_ascii();
        let line: Line = serde_json::from_slice(bytes).map_err(|error| match self.input.is_terminated() {
            false if error.is_eof() => self.bad("the line is cut off".into()),
            _ => self.bad(describe_json_error(&error)),
        })?;
        self.canonical = line.to_bytes();
        if self.canonical.trim_ascii_end() != bytes {
            return Err(self.bad("the line is not in the canonical form that an export writes".into()));
        }
        Ok(Some(line))
    }

    /// Returns the byte offset of the current line.
    pub fn offset(&self) -> u64 {
        self.input.offset()
    }

    /// Returns the BLAKE3 hash of all lines before the current one.
    pub fn hash_of_previous_lines(&self) -> blake3::Hash {
        self.hasher.finalize()
    }

    /// Creates an error that reports the problem `what` in the export line that was read last.
    pub fn bad(&self, what: String) -> BadLine {
        BadLine { line: self.input.number(), what }
    }
}

/// Formats a JSON error without its line number, which the caller supplies.
fn describe_json_error(error: &serde_json::Error) -> String {
    let words = error.to_string();
    let words = words.split(" at line ").next().unwrap_or_default();
    format!("not a valid export line: {words} (column {})", error.column())
}
