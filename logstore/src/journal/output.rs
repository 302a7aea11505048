//! Writes and syncs of a journal file. Errors name the file, and syncs are counted.

use std::io::IoSlice;

use crate::io::{DataFile, Parts};
use crate::{Error, Result};

use super::file;
use super::reserve::ReadyFile;
use super::state::SharedJournalState;

pub(super) fn write_to_file(to: &ReadyFile, slices: &mut [IoSlice<'_>], offset: u32, parts: Parts) -> Result<()> {
    to.file.write_vectored_as(slices, u64::from(offset), parts).map_err(|source| io_error("write", to, source))
}

fn io_error(operation: &'static str, on: &ReadyFile, source: std::io::Error) -> Error {
    Error::Io { operation, path: file::path(on.head.number), source }
}

/// Syncs a file, and updates the journal's statistics on the number and duration of syncs.
pub(super) fn sync_and_record_stats(shared: &SharedJournalState, to: &ReadyFile) -> Result<()> {
    shared.syncs.lock().started += 1;
    let took = sync_file(to)?;
    let mut syncs = shared.syncs.lock();
    syncs.finished += 1;
    syncs.time += took;
    Ok(())
}

pub(super) fn sync_file(to: &ReadyFile) -> Result<std::time::Duration> {
    let took = DataFile::sync_data(&*to.file).map_err(|source| io_error("sync", to, source))?;
    metrics::counter!("skein_journal_syncs_total").increment(1);
    metrics::histogram!("skein_journal_sync_seconds").record(took.as_secs_f64());
    Ok(took)
}
