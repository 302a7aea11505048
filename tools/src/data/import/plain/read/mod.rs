//! Turns the rows of a file of JSON or CSV into named values.
//!
//! Invariant: a malformed row is reported with the line on which it begins, and reading goes on after it.

use std::io::Read;

use skein_input::table::{Header, Layout, Table};

mod csv;
mod json;

const NO_HEADER: &str = "line 1: expected JSON objects, or CSV whose header row has the columns \
    conversation, sender and text, or the column type";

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
    match Table::<History>::open(input)? {
        Table::Empty => Ok(0),
        Table::Json(rows) => rows.read(&mut |line, row| visit(line, row.map(|json::Object(cells)| cells))).map(|()| 0),
        Table::Csv(header, rows) => csv::read(&header, rows, visit).map(|()| header.skipped_lines),
        Table::Unrecognized => anyhow::bail!(NO_HEADER),
    }
}

/// The layout of another system's history.
struct History;

impl Layout for History {
    const FILE_BYTES_MAX: u64 = 1 << 40;
    const LINE_BYTES_MAX: usize = 16 << 20;
    const IS_ONE_DOCUMENT: bool = false;
    const NOT_AN_OBJECT: &str = "expected a JSON object";

    fn choose_header(mut readings: impl Iterator<Item = Header>) -> Option<Header> {
        readings.find(csv::is_header)
    }

    /// Any other line that begins with backticks may be a message.
    fn is_fence(line: &[u8]) -> bool {
        matches!(line, b"```" | b"```csv" | b"```tsv" | b"```json" | b"```jsonl")
    }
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
