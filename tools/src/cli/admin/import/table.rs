//! Reads accounts from CSV, as spreadsheets save it: with commas, semicolons or tabs, and perhaps a title.
//!
//! Invariants: the header row determines the delimiter and the columns. A cell that belongs to no column is an error,
//! and is never silently dropped.

use anyhow::{Context, bail, ensure};
use csv::{Reader, ReaderBuilder, StringRecord};
use gateway::wire::proto::ImportUser;

use super::entry::{AccountEntry, push};

const DELIMITERS: [u8; 3] = *b"\t;,";
/// How many lines are searched for the header row.
const HEADER_LINES_MAX: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Column {
    Name,
    PasswordPhc,
    Issuer,
    Subject,
    ExternalId,
}

impl Column {
    fn from_title(title: &str) -> Option<Column> {
        match title.to_lowercase().replace([' ', '_', '-'], "").as_str() {
            "name" | "username" => Some(Column::Name),
            "passwordphc" => Some(Column::PasswordPhc),
            "issuer" => Some(Column::Issuer),
            "subject" => Some(Column::Subject),
            "externalid" => Some(Column::ExternalId),
            _ => None,
        }
    }
}

/// Reads the rows below the header row. Lines must end with `\n`.
pub(super) fn read(text: &str) -> anyhow::Result<Vec<AccountEntry>> {
    let header = Header::find_header_row(text).with_context(|| {
        format!(
            "expected JSON, or CSV that has a header row with a `name` column in its first {HEADER_LINES_MAX} lines"
        )
    })?;
    let columns = header.columns().with_context(|| format!("line {}", header.line))?;
    let body = text.splitn(header.line + 1, '\n').nth(header.line).unwrap_or_default();
    let mut entries = Vec::new();
    for record in csv_reader(body, header.delimiter).into_records() {
        let record = record?;
        let (line, cells) = (header.line as u64 + line_number_of(&record, body), trimmed_cells(&record));
        if cells == header.titles {
            // A repeated header row is normal when CSV files have been concatenated. But with a single column it could
            // also be an account name, so reject it as ambiguous.
            ensure!(cells.len() > 1, "line {line}: repeats the header row; remove it");
        } else if cells.iter().any(|cell| !cell.is_empty()) {
            push(&mut entries, line, account_from_cells(&columns, cells).with_context(|| format!("line {line}"))?)?;
        }
    }
    Ok(entries)
}

struct Header {
    line: usize,
    delimiter: u8,
    titles: Vec<String>,
}

impl Header {
    /// Finds the header row, which is the first row that contains the heading of the account name column.
    fn find_header_row(text: &str) -> Option<Header> {
        text.lines().take(HEADER_LINES_MAX).zip(1..).find_map(|(row, line)| {
            let split = |delimiter| {
                let titles = trimmed_cells(&csv_reader(row, delimiter).into_records().next()?.ok()?);
                let has_name = titles.iter().any(|title| Column::from_title(title) == Some(Column::Name));
                has_name.then_some(Header { line, delimiter, titles })
            };
            // On a tie `max_by_key` picks the last delimiter, the comma, so a file with a single column is read as
            // comma-separated.
            DELIMITERS.into_iter().filter_map(split).max_by_key(|header| header.titles.len())
        })
    }

    /// Returns the field that each column holds, or `None` for a column without a title.
    fn columns(&self) -> anyhow::Result<Vec<Option<Column>>> {
        let mut columns = Vec::new();
        for title in &self.titles {
            let column = Column::from_title(title);
            ensure!(
                column.is_some() || title.is_empty(),
                "unknown column {title:?}; remove it, or rename it to one of name, password_phc, external_id, issuer and \
                 subject"
            );
            ensure!(column.is_none() || !columns.contains(&column), "column {title:?} is given twice");
            columns.push(column);
        }
        Ok(columns)
    }
}

fn account_from_cells(columns: &[Option<Column>], cells: Vec<String>) -> anyhow::Result<ImportUser> {
    let mut account = ImportUser::default();
    for (at, cell) in cells.into_iter().enumerate() {
        ensure!(!cell.contains('\n'), "a quote is not closed on this line");
        match columns.get(at).copied().flatten() {
            Some(Column::Name) => account.name = cell,
            Some(Column::PasswordPhc) => account.password_phc = cell,
            Some(Column::Issuer) => account.issuer = cell,
            Some(Column::Subject) => account.subject = cell,
            Some(Column::ExternalId) => account.external_id = cell,
            None if cell.is_empty() => {}
            None => bail!("cell {} has no column; put a value that contains the delimiter in double quotes", at + 1),
        }
    }
    for (column, cell) in
        [("name", &account.name), ("subject", &account.subject), ("external_id", &account.external_id)]
    {
        ensure!(
            !is_scientific_notation(cell),
            "the {column} {cell:?} was rounded by a spreadsheet; format that column as text"
        );
    }
    Ok(account)
}

/// Whether a cell is a number in scientific notation, which is how spreadsheets save long ids.
fn is_scientific_notation(cell: &str) -> bool {
    cell.contains("E+") && cell.replace(',', ".").parse::<f64>().is_ok()
}

fn csv_reader(text: &str, delimiter: u8) -> Reader<&[u8]> {
    ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes())
}

/// The cells without the spaces around them.
fn trimmed_cells(record: &StringRecord) -> Vec<String> {
    let tidy = |cell: &str| {
        // Strip the quotes here, because the CSV parser does not recognize a quote that follows a space.
        let quoted = cell.trim().strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        quoted.filter(|_| cell.starts_with(' ')).unwrap_or(cell).trim().to_owned()
    };
    record.iter().map(tidy).collect()
}

/// Returns the number of the line in `text` on which a CSV record begins. The parser's own position cannot be used
/// directly, because it points at any empty lines before the record.
fn line_number_of(record: &StringRecord, text: &str) -> u64 {
    record.position().map_or(0, |position| {
        let empty_lines = text.as_bytes()[position.byte() as usize..].iter().take_while(|byte| **byte == b'\n');
        position.line() + empty_lines.count() as u64
    })
}
