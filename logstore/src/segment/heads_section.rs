//! Writes the heads table (each conversation's newest record) of a merged segment, by updating the previous heads table
//! with the conversations in this segment.
//!
//! Invariants: rows are sorted, with one per conversation. If this segment has records of a conversation, its row
//! replaces the one from the previous table.

use std::iter::Peekable;

use super::directory::HeadRow;
use super::footer::SectionExtent;
use super::format::key;
use super::output::SequentialFileWriter;
use super::table::TableWriter;
use crate::Result;

/// An iterator that yields, for each conversation, its newest record in the segments before the one being built. Sorted
/// by hash bucket, then by conversation.
pub type CarriedHeads<'a> = Box<dyn Iterator<Item = Result<HeadRow>> + 'a>;

pub(super) struct HeadsSection<'a> {
    carried: Peekable<CarriedHeads<'a>>,
    table: TableWriter,
}

impl<'a> HeadsSection<'a> {
    pub(super) fn new(carried: CarriedHeads<'a>, table: TableWriter) -> HeadsSection<'a> {
        HeadsSection { carried: carried.peekable(), table }
    }

    /// Adds the row for a conversation's newest record in this segment. First writes the rows inherited from older
    /// segments that sort before it.
    pub(super) fn push(&mut self, row: &HeadRow) -> Result<()> {
        while let Some(older) = self.next_inherited_row(Some(row))? {
            if older.conversation != row.conversation {
                self.write_row(&older)?;
            }
        }
        self.write_row(row)
    }

    /// Adds the remaining rows inherited from older segments, and writes the heads table (each conversation's newest
    /// record) to the file. Returns the table's location and its row count.
    pub(super) fn finish(mut self, out: &mut SequentialFileWriter<'_>) -> Result<([SectionExtent; 2], u64)> {
        while let Some(older) = self.next_inherited_row(None)? {
            self.write_row(&older)?;
        }
        let rows = self.table.rows.count;
        Ok(([self.table.rows.finish(out)?, self.table.restarts.finish(out)?], rows))
    }

    /// Returns the next row inherited from older segments. Returns `None` if that row's conversation sorts after the
    /// conversation of `upto`.
    fn next_inherited_row(&mut self, upto: Option<&HeadRow>) -> Result<Option<HeadRow>> {
        let upto = upto.map(|row| key(row.conversation));
        let is_next = |row: &Result<HeadRow>| match (row, upto) {
            (Ok(row), Some(upto)) => key(row.conversation) <= upto,
            _ => true,
        };
        self.carried.next_if(is_next).transpose()
    }

    fn write_row(&mut self, row: &HeadRow) -> Result<()> {
        self.table.push(row.conversation, |out| row.encode(out))
    }
}
