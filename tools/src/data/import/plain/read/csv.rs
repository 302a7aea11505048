//! Reads CSV as databases and spreadsheets write it.
//!
//! The `csv` crate does not fit here. It accepts misplaced and unclosed quotes, which would silently change or swallow
//! messages, and it does not tell `NULL` from `"NULL"`.
//!
//! Invariants: the header row determines the delimiter. Every row has a cell for each named column, and no other
//! content. A line break in a cell is read as `\n`, however the file was saved.

use super::{Cells, ROW_BYTES_MAX, Source, Value, Visitor, normalize_name};

/// Number of lines that are searched for the header row.
pub(super) const HEADER_LINES_MAX: usize = 20;
pub(super) const NO_HEADER: &str = "line 1: expected JSON objects, or CSV whose header row has the columns \
    conversation, sender and text, or the column type";
/// Size beyond which a cell cannot be the name of a field.
const NAME_BYTES_MAX: usize = 20;
const DELIMITERS: [u8; 4] = *b"|\t;,";
/// A row is the header if it has two of these names. A header that lacks a column is thus still recognized.
const COMMON_NAMES: [&str; 11] = [
    "type",
    "id",
    "conversation",
    "conversation_id",
    "sender",
    "sender_id",
    "text",
    "user",
    "user_id",
    "message",
    "message_id",
];

/// The header row.
pub(super) struct Header {
    dialect: Dialect,
    names: Vec<String>,
}

#[derive(Clone, Copy)]
struct Dialect {
    delimiter: u8,
    /// Whether a space follows each delimiter.
    is_padded: bool,
}

impl Header {
    /// Parses a line if it is a header row.
    pub fn recognize(line: &[u8]) -> Option<Header> {
        DELIMITERS.into_iter().find_map(|delimiter| {
            let is_padded = line.split(|byte| *byte == delimiter).skip(1).all(|cell| cell.starts_with(b" "));
            let dialect = Dialect { delimiter, is_padded };
            let mut row = RowParser::new(dialect);
            row.add_line(line);
            let names: Vec<String> = row.finish().ok()?.iter().map(name_of).collect();
            let common = names.iter().filter(|name| COMMON_NAMES.contains(&name.as_str())).count();
            (common >= 2 || (common == 1 && names.iter().any(|name| name == "name" || name == "username")))
                .then_some(Header { dialect, names })
        })
    }

    /// Whether a row is the header of a further query's output. It needs more common names than the first header,
    /// because a sender named "user" may well write "text".
    fn is_replaced_by(&self, cells: &[Value]) -> bool {
        let short = cells.iter().filter(|cell| text_of(cell).len() <= NAME_BYTES_MAX);
        let names: Vec<String> = short.map(name_of).collect();
        let has = |wanted: &str| names.iter().any(|name| name.strip_suffix("_id").unwrap_or(name) == wanted);
        let names_messages = has("sender") && has("text") && (has("conversation") || has("recipient"));
        let type_cell = self.names.iter().position(|name| name == "type").and_then(|at| cells.get(at));
        let begins_with_type =
            name_of(&cells[0]) == "type" && ["id", "message", "conversation", "friend", "blocked"].into_iter().any(has);
        names_messages || begins_with_type || type_cell.is_some_and(|cell| name_of(cell) == "type")
    }

    fn name_cells(&self, cells: Vec<Value>) -> Cells {
        if let Some(missing) = self.names.iter().skip(cells.len()).find(|name| !name.is_empty()) {
            return Err(format!(
                "the row ends before the column {missing}; put text with line breaks in double quotes"
            ));
        }
        let mut named = Vec::with_capacity(cells.len());
        for (at, cell) in cells.into_iter().enumerate() {
            match self.names.get(at) {
                Some(name) if !name.is_empty() => named.push((name.clone(), cell)),
                _ if is_blank(&cell) => {}
                // pandas and R write row numbers in a first column without a name.
                _ if at == 0 => named.push(("(first column)".into(), cell)),
                _ => {
                    return Err(format!("cell {} has no column; put text with the delimiter in double quotes", at + 1));
                }
            }
        }
        Ok(named)
    }
}

/// Reads the rows below the header.
pub(super) fn read(source: &mut Source<'_>, mut header: Header, visit: Visitor<'_>) -> anyhow::Result<()> {
    while source.advance()? {
        let line = source.number();
        match read_row(source, header.dialect)? {
            Ok(cells) if cells.iter().all(is_blank) => {}
            Ok(cells) if cells.iter().all(is_rule) => {
                anyhow::bail!("line {line}: this is a table drawn for reading; export it as CSV")
            }
            Ok(cells) if header.is_replaced_by(&cells) => header.names = cells.iter().map(name_of).collect(),
            cells => {
                let with_extent = |cause| match source.number() {
                    last if last > line => format!("{cause} (the row runs to line {last})"),
                    _ => cause,
                };
                visit(line, cells.and_then(|cells| header.name_cells(cells)).map_err(with_extent))?;
            }
        }
    }
    Ok(())
}

/// Reads the row that begins on the current line. Fails if it never ends, because the rows after it cannot be found.
fn read_row(source: &mut Source<'_>, dialect: Dialect) -> anyhow::Result<Result<Vec<Value>, String>> {
    let (mut row, first, mut bytes) = (RowParser::new(dialect), source.number(), 0);
    loop {
        row.add_line(source.line());
        bytes += source.line().len() + 1;
        if row.state != State::Quoted {
            return Ok(row.finish());
        }
        let goes_on = bytes <= ROW_BYTES_MAX && source.advance_within_cell()?;
        anyhow::ensure!(goes_on, "line {first}: a double quote is not closed");
    }
}

fn text_of(cell: &Value) -> &str {
    match cell {
        Value::Text(text) | Value::Bare(text) => text,
        _ => "",
    }
}

fn name_of(cell: &Value) -> String {
    normalize_name(text_of(cell).to_owned())
}

/// Whether a cell is part of the rule below the header of a Markdown or terminal table, whose texts are padded.
fn is_rule(cell: &Value) -> bool {
    is_blank(cell) || (text_of(cell).contains("---") && text_of(cell).bytes().all(|byte| b"-+: ".contains(&byte)))
}

fn is_blank(cell: &Value) -> bool {
    text_of(cell).trim().is_empty()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    AfterDelimiter,
    Start,
    Bare,
    Quoted,
    /// After a quote within quotes, which either ends the cell or is doubled.
    AfterQuote,
    /// In the spaces after a quoted cell.
    Closed,
}

/// A parser of one row of RFC 4180.
struct RowParser {
    dialect: Dialect,
    state: State,
    cell: Vec<u8>,
    cells: Vec<Value>,
    error: Option<&'static str>,
}

impl RowParser {
    fn new(dialect: Dialect) -> RowParser {
        RowParser { dialect, state: State::Start, cell: Vec::new(), cells: Vec::new(), error: None }
    }

    fn add_line(&mut self, line: &[u8]) {
        if self.state == State::Quoted {
            self.cell.push(b'\n');
        }
        for byte in line {
            self.state = self.next_state(*byte);
        }
    }

    fn next_state(&mut self, byte: u8) -> State {
        match (self.state, byte) {
            (State::Quoted, b'"') => State::AfterQuote,
            (State::Quoted, _) | (State::AfterQuote, b'"') => self.push(byte, State::Quoted),
            _ if byte == self.dialect.delimiter => self.end_cell(),
            (State::AfterDelimiter, b' ') if self.dialect.is_padded => State::Start,
            (State::AfterDelimiter | State::Start, b'"') => State::Quoted,
            (State::AfterQuote | State::Closed, b' ') => State::Closed,
            (State::AfterQuote | State::Closed, _) => {
                self.error = Some("text follows a closing quote; write a double quote within quotes as \"\"");
                State::Bare
            }
            _ => self.push(byte, State::Bare),
        }
    }

    fn push(&mut self, byte: u8, next: State) -> State {
        self.cell.push(byte);
        next
    }

    fn end_cell(&mut self) -> State {
        match String::from_utf8(std::mem::take(&mut self.cell)) {
            Ok(text) if matches!(self.state, State::AfterQuote | State::Closed) => self.cells.push(Value::Text(text)),
            Ok(text) => self.cells.push(Value::Bare(text)),
            Err(_) => self.error = Some("not UTF-8; save the text as UTF-8"),
        }
        State::AfterDelimiter
    }

    fn finish(mut self) -> Result<Vec<Value>, String> {
        self.end_cell();
        self.error.map_or(Ok(self.cells), |cause| Err(cause.into()))
    }
}
