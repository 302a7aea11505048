//! Prints a segment: header and footer, sections, records and state rows.

use std::sync::Arc;

use logstore::segment::{Item, Segment, TrimmedRange};

use super::{ShowOptions, manifest, state};
use crate::common::exit::Failure;
use crate::common::output::Printer;
use crate::common::time::log_time;
use crate::data::log::item::ItemRow;
use crate::data::log::offline::OfflineDataDir;

/// Prints a segment, limiting its records to the selected log indexes.
pub fn show(offline: &OfflineDataDir, path: &str, part: &ShowOptions, printer: &mut Printer) -> Result<(), Failure> {
    let segment = Arc::new(Segment::open(&offline.disk, path, &offline.cache)?);
    printer.row(&manifest::segment(segment.info()))?;
    for (section, offset, bytes) in segment.sections() {
        let fact = ItemRow::new("section", path).with("section", section.to_string());
        printer.row(&fact.with("offset", offset).with("bytes", bytes))?;
    }
    for item in segment.items() {
        let item = item?;
        if part.contains(item.index().0) {
            printer.row(&item_row(path, &item, part.hex))?;
        }
    }
    for row in segment.delta_rows() {
        let row = row?;
        printer.row(&state::row(path, &row.key, row.value.as_deref(), part.hex))?;
    }
    Ok(())
}

/// Builds the output row for a record or a trimmed range.
fn item_row(path: &str, item: &Item, hex: bool) -> ItemRow {
    match item {
        Item::Record(record) => ItemRow::record(path, record, hex),
        Item::Trimmed(range) => trimmed_range_row(path, range),
    }
}

fn trimmed_range_row(path: &str, range: &TrimmedRange) -> ItemRow {
    ItemRow::new("trimmed", path)
        .with("conversation", range.conversation.to_string())
        .with("first_seq", range.first.0)
        .with("last_seq", range.last.0)
        .with("countable", range.ordinal.0 - range.ordinal_before.0)
        .with("sent_at", log_time(range.time))
        .with("index", range.index.0)
}
