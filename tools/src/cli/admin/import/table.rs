//! Reads accounts from CSV, as spreadsheets save it: with commas, semicolons, tabs or `|`, and perhaps a title.
//!
//! Invariants: the header row determines the delimiter and the columns. A cell that belongs to no column is an error,
//! and is never silently dropped.

use anyhow::{Context, anyhow, bail, ensure};
use gateway::wire::proto::ImportUser;
use skein_input::table::{Cell, CsvRows, Header, Layout};

use super::entry::{AccountEntry, push};

pub(super) const COLUMN_TITLES: &str = "name, password_phc, external_id, issuer and subject";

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

/// Whether a row has the heading of the account name column.
pub(super) fn is_header(header: &Header) -> bool {
    let titles = trimmed_cells(&header.titles);
    let known: Vec<Column> = titles.iter().filter_map(|title| Column::from_title(title)).collect();
    // `|` also separates the parts of a title, such as "Staff | Name". A title does not begin with it.
    let begins_with_phrase = || header.titles[0].text.ends_with(' ') && Column::from_title(&titles[0]).is_none();
    let is_title = header.delimiter() == b'|' && !titles[0].is_empty() && (known.len() < 2 || begins_with_phrase());
    !is_title && known.contains(&Column::Name)
}

/// Reads the rows below the header row.
pub(super) fn read(header: &Header, mut rows: CsvRows<'_, impl Layout>) -> anyhow::Result<Vec<AccountEntry>> {
    let titles = trimmed_cells(&header.titles);
    let columns = columns(&titles).with_context(|| format!("line {}", header.line))?;
    let mut entries = Vec::new();
    while let Some(row) = rows.next_row()? {
        // With another delimiter, a row of dashes is an account's name.
        if header.delimiter() == b'|' {
            row.refuse_rule()?;
        }
        let line = row.line;
        let cells = trimmed_cells(&row.cells.map_err(|cause| anyhow!("line {line}: {cause}"))?);
        if cells == titles {
            // A repeated header row is normal when CSV files have been concatenated. But with a single column it could
            // also be an account name, so reject it as ambiguous.
            ensure!(cells.len() > 1, "line {line}: repeats the header row; remove it");
        } else if cells.iter().any(|cell| !cell.is_empty()) {
            push(&mut entries, line, account_from_cells(&columns, cells).with_context(|| format!("line {line}"))?)?;
        }
    }
    Ok(entries)
}

/// Returns the field that each column holds, or `None` for a column without a title.
fn columns(titles: &[String]) -> anyhow::Result<Vec<Option<Column>>> {
    let mut columns = Vec::new();
    for title in titles {
        let column = Column::from_title(title);
        ensure!(
            column.is_some() || title.is_empty(),
            "unknown column {title:?}; remove it, or rename it to one of {COLUMN_TITLES}"
        );
        ensure!(column.is_none() || !columns.contains(&column), "column {title:?} is given twice");
        columns.push(column);
    }
    Ok(columns)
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

/// The cells without the spaces around them.
fn trimmed_cells(cells: &[Cell]) -> Vec<String> {
    let tidy = |cell: &str| {
        // The reader recognizes a quote after a space only if the header row has such spaces too.
        let quoted = cell.trim().strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        quoted.filter(|_| cell.starts_with(' ')).unwrap_or(cell).trim().to_owned()
    };
    cells.iter().map(|cell| tidy(&cell.text)).collect()
}
