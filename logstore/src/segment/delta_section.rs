//! Writes the changed state rows of a segment (its state delta): the blocks, their index and their Bloom filters.
//!
//! Invariants: a key is found with one block read. A block exceeds its size limit only if a single row does.

use std::sync::Arc;

use super::BuildOptions;
use super::block::{BlockKind, BlockWriter};
use super::delta::{DeltaBlockWriter, DeltaRow};
use super::filter;
use super::footer::{Counts, SectionExtent};
use super::format::{Section, Span};
use super::index::{BlockLocation, StateBlockIndexEntry};
use super::input;
use super::output::{SequentialFileWriter, Spool};
use crate::Result;
use crate::io::{Context, Disk};

pub(super) struct DeltaSection {
    seed: u64,
    block_bytes: usize,
    block: DeltaBlockWriter,
    envelope: BlockWriter,
    hashes: Vec<u64>,
    any: bool,
    index: Spool,
    restarts: Spool,
    filter: Spool,
}

impl DeltaSection {
    pub(super) fn new(disk: &Arc<dyn Disk>, path: &str, span: Span, options: &BuildOptions) -> Result<DeltaSection> {
        let spool = |section| Spool::new(disk, path, section, span.seed(), options.spool_bytes);
        Ok(DeltaSection {
            seed: span.seed(),
            block_bytes: options.delta_block_bytes,
            block: DeltaBlockWriter::default(),
            envelope: BlockWriter::new(options.zstd_level).context("create a compressor for", path)?,
            hashes: Vec::new(),
            any: false,
            index: spool(Section::DeltaIndex),
            restarts: spool(Section::DeltaRestarts),
            filter: spool(Section::DeltaFilter),
        })
    }

    /// Adds a state row. Its key must be greater than the key of the previous row.
    pub(super) fn push(
        &mut self,
        row: &DeltaRow,
        out: &mut SequentialFileWriter<'_>,
        counts: &mut Counts,
    ) -> Result<()> {
        input::check_row(row, self.any.then(|| self.block.last_key()))?;
        let row_bytes = row.key.len() + row.value.as_ref().map_or(0, |value| value.len());
        if self.block.rows > 0 && self.block.raw.len() + row_bytes > self.block_bytes {
            self.flush(out, counts)?;
        }
        self.block.push(row);
        self.hashes.push(filter::key_hash(&row.key));
        self.any = true;
        counts.delta_rows += 1;
        counts.tombstones += u64::from(row.value.is_none());
        Ok(())
    }

    /// Writes the current block unless it is empty.
    pub(super) fn flush(&mut self, out: &mut SequentialFileWriter<'_>, counts: &mut Counts) -> Result<()> {
        if self.block.rows == 0 {
            return Ok(());
        }
        let offset = out.offset();
        let bytes = self.envelope.encode_block(BlockKind::Delta, (self.seed, offset), &[], &self.block.raw);
        let bytes = bytes.context("compress", "a block")?;
        out.write(bytes)?;
        let place = BlockLocation { offset, bytes: bytes.len() as u32 };
        counts.delta_blocks += 1;
        counts.delta_raw_bytes += self.block.raw.len() as u64;
        self.add_block_to_index(place)?;
        self.block.clear();
        Ok(())
    }

    /// Writes the index of the state row blocks, the offsets of the index entries, and the Bloom filters.
    pub(super) fn finish(self, out: &mut SequentialFileWriter<'_>) -> Result<[SectionExtent; 3]> {
        Ok([self.index.finish(out)?, self.restarts.finish(out)?, self.filter.finish(out)?])
    }

    fn add_block_to_index(&mut self, place: BlockLocation) -> Result<()> {
        let filter_line = self.filter.count as u32;
        let entry =
            StateBlockIndexEntry { place, rows: self.block.rows, filter_line, first_key: &self.block.first_key };
        let mut bytes = Vec::new();
        entry.encode(&mut bytes);
        self.restarts.push(&self.index.len().to_le_bytes())?;
        self.index.push(&bytes)?;
        self.index.count += 1;
        self.restarts.count += 1;
        let lines = filter::build(&self.hashes);
        self.filter.count += (lines.len() / filter::BLOOM_FILTER_LINE_BYTES) as u64;
        self.hashes.clear();
        self.filter.push(&lines)
    }
}
