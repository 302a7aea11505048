//! Names the cells of CSV rows after their columns.
//!
//! Invariant: every row has a cell for each named column, and no other content.

use skein_input::table::{Cell, CsvRow, CsvRows, Header};

use super::{Cells, History, Value, Visitor, normalize_name};

/// Size beyond which a cell cannot be the name of a field.
const NAME_BYTES_MAX: usize = 20;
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

pub(super) fn is_header(header: &Header) -> bool {
    let Columns { names } = Columns::new(&header.titles);
    let common = names.iter().filter(|name| COMMON_NAMES.contains(&name.as_str())).count();
    common >= 2 || (common == 1 && names.iter().any(|name| name == "name" || name == "username"))
}

/// Reads the rows below the header.
pub(super) fn read(header: &Header, mut rows: CsvRows<'_, History>, visit: Visitor<'_>) -> anyhow::Result<()> {
    let mut columns = Columns::new(&header.titles);
    while let Some(row) = rows.next_row()? {
        row.refuse_rule()?;
        let CsvRow { line, last_line, cells, .. } = row;
        let with_extent =
            |cause| if last_line > line { format!("{cause} (the row runs to line {last_line})") } else { cause };
        match cells {
            Ok(cells) if columns.is_replaced_by(&cells) => columns = Columns::new(&cells),
            cells => visit(line, cells.and_then(|cells| columns.name_cells(cells)).map_err(with_extent))?,
        }
    }
    Ok(())
}

struct Columns {
    names: Vec<String>,
}

impl Columns {
    fn new(titles: &[Cell]) -> Columns {
        Columns { names: titles.iter().map(name_of).collect() }
    }

    /// Whether a row is the header of a further query's output. It needs more common names than the first header,
    /// because a sender named "user" may well write "text".
    fn is_replaced_by(&self, cells: &[Cell]) -> bool {
        let short = cells.iter().filter(|cell| cell.text.len() <= NAME_BYTES_MAX);
        let names: Vec<String> = short.map(name_of).collect();
        let has = |wanted: &str| names.iter().any(|name| name.strip_suffix("_id").unwrap_or(name) == wanted);
        let names_messages = has("sender") && has("text") && (has("conversation") || has("recipient"));
        let type_cell = self.names.iter().position(|name| name == "type").and_then(|at| cells.get(at));
        let begins_with_type =
            name_of(&cells[0]) == "type" && ["id", "message", "conversation", "friend", "blocked"].into_iter().any(has);
        names_messages || begins_with_type || type_cell.is_some_and(|cell| name_of(cell) == "type")
    }

    fn name_cells(&self, cells: Vec<Cell>) -> Cells {
        if let Some(missing) = self.names.iter().skip(cells.len()).find(|name| !name.is_empty()) {
            return Err(format!(
                "the row ends before the column {missing}; put text with line breaks in double quotes"
            ));
        }
        let mut named = Vec::with_capacity(cells.len());
        for (at, cell) in cells.into_iter().enumerate() {
            match self.names.get(at) {
                Some(name) if !name.is_empty() => named.push((name.clone(), value_of(cell))),
                _ if cell.is_blank() => {}
                // pandas and R write row numbers in a first column without a name.
                _ if at == 0 => named.push(("(first column)".into(), value_of(cell))),
                _ => {
                    return Err(format!("cell {} has no column; put text with the delimiter in double quotes", at + 1));
                }
            }
        }
        Ok(named)
    }
}

fn name_of(cell: &Cell) -> String {
    normalize_name(cell.text.clone())
}

fn value_of(cell: Cell) -> Value {
    if cell.is_quoted { Value::Text(cell.text) } else { Value::Bare(cell.text) }
}
