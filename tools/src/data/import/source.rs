//! Opens and verifies the input of an import, which is then read several times.
//!
//! Invariants: a regular UTF-8 file is used in place. Anything else is read once, and copied to a temporary file while
//! it is verified, so that the copy stops at the first bad line.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;

use anyhow::Context;
use skein_input::Text;

use super::{BUFFER_BYTES, progress_reader};
use crate::common::exit::Failure;
use crate::common::progress::Progress;
use crate::data::backup::{catalog::Catalog, store::Store};
use crate::data::jsonl::read::BadLine;
use crate::data::jsonl::verify::{VerifiedExportSummary, verify};
use crate::data::jsonl::{self, ExportScope};

/// Maximum size of the temporary file to which an import's input is copied.
const COPY_BYTES_MAX: u64 = 1 << 40;

/// Verifies the input, and returns it as a seekable file of JSON lines together with a summary of its contents.
pub(super) fn verify_and_open_jsonl_input(path: &Path) -> Result<(File, VerifiedExportSummary), Failure> {
    let opened = if path == Path::new("-") {
        copy_and_verify(io::stdin().lock())
    } else if path.is_dir() {
        verify_in_place(convert_backup_to_jsonl(path)?)
    } else {
        verify_file(File::open(path).with_context(|| format!("cannot read {}", path.display()))?)
    };
    let opened = opened.map_err(|error| match error.downcast_ref() {
        Some(BadLine { line: 1, .. }) => anyhow::anyhow!("{error}; for another system's history, add --from plain"),
        _ => error,
    });
    Ok(opened.with_context(|| path.display().to_string())?)
}

fn verify_file(mut file: File) -> anyhow::Result<(File, VerifiedExportSummary)> {
    if !file.metadata()?.is_file() {
        return copy_and_verify(file);
    }
    let is_converted = Text::new(&file, u64::MAX)?.is_converted();
    file.rewind()?;
    if is_converted { copy_and_verify(file) } else { verify_in_place(file) }
}

fn verify_in_place(file: File) -> anyhow::Result<(File, VerifiedExportSummary)> {
    let progress = Progress::begin("verified", file.metadata()?.len());
    let verified = verify(progress_reader(&file, &progress), &mut || ())?;
    Ok((file, verified))
}

fn copy_and_verify(input: impl Read) -> anyhow::Result<(File, VerifiedExportSummary)> {
    let copy = temporary_file()?;
    let tee = TeeReader { input: Text::new(input, COPY_BYTES_MAX)?, copy: &copy };
    let verified = verify(BufReader::with_capacity(BUFFER_BYTES, tee), &mut || ())?;
    Ok((copy, verified))
}

/// Writes the newest backup of a directory as JSON lines.
fn convert_backup_to_jsonl(path: &Path) -> Result<File, Failure> {
    let mut file = temporary_file()?;
    let store = Store::at(path);
    let catalog = Catalog::load(&store)?;
    let save = catalog.choose(None).with_context(|| store.to_string())?;
    catalog.warn_about_other_clusters(save);
    let sets = store.sets(save)?;
    jsonl::write(&sets, &ExportScope::All, &mut BufWriter::new(&mut file), &mut || ())?;
    jsonl::warn_about_left_out(&sets)?;
    file.rewind()?;
    Ok(file)
}

pub(super) fn temporary_file() -> anyhow::Result<File> {
    tempfile::tempfile().context("cannot create a temporary file")
}

/// A reader that also writes everything it reads to a temporary copy.
pub(super) struct TeeReader<'a, R> {
    pub input: R,
    pub copy: &'a File,
}

impl<R: Read> Read for TeeReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        let not_written = |error| io::Error::other(format!("cannot write a temporary copy of the input: {error}"));
        self.copy.write_all(&buffer[..read]).map_err(not_written)?;
        Ok(read)
    }
}
