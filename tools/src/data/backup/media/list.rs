//! The list of the media files that one backup holds.
//!
//! ```text
//! media 1                the version of this format
//! SHA256 SIZE            one line for each file
//! end FILES MISSING      the number of those lines, and of the files that could not be fetched
//! ```

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};

use anyhow::{Context, anyhow, ensure};
use logstore::io::private;

use super::MediaStats;
use super::content::Content;
use crate::data::backup::store::{Store, media_list_path, sync_dir};

const VERSION: &str = "1";
const LINE_BYTES_MAX: u64 = 128;

/// A list that is being written. It counts only once its backup's metadata file exists.
pub(super) struct ListWriter {
    out: BufWriter<File>,
    path: String,
}

impl ListWriter {
    pub(super) fn create(store: &Store, save: u64) -> anyhow::Result<ListWriter> {
        let path = media_list_path(save);
        let draft = store.staging_dir().join(&path).with_extension("tmp");
        let file = private::create_dir_all(&draft.with_file_name("")).and_then(|()| private::create(&draft));
        let file = file.and_then(|mut file| writeln!(file, "media {VERSION}").map(|()| file));
        Ok(ListWriter { out: BufWriter::new(file.with_context(|| format!("cannot write {}", draft.display()))?), path })
    }

    pub(super) fn add(&mut self, content: &Content) -> anyhow::Result<()> {
        writeln!(self.out, "{} {}", content.sha256, content.size).with_context(|| format!("cannot write {}", self.path))
    }

    pub(super) fn finish(mut self, store: &Store, stats: MediaStats) -> anyhow::Result<()> {
        let staged = store.staging_dir().join(&self.path);
        let written = writeln!(self.out, "end {} {}", stats.media_files, stats.missing_media_files)
            .and_then(|()| self.out.flush())
            .and_then(|()| self.out.get_ref().sync_all())
            .and_then(|()| fs::rename(staged.with_extension("tmp"), &staged));
        written.with_context(|| format!("cannot write {}", staged.display()))?;
        sync_dir(store.staging_dir())?;
        sync_dir(&staged.with_file_name(""))?;
        store.publish(&self.path)
    }
}

/// Removes the list that an interrupted or deleted backup with this number has left.
pub(in crate::data::backup) fn remove(store: &Store, save: u64) -> anyhow::Result<()> {
    crate::data::backup::fetch::remove_if_exists(&store.staging_dir().join(media_list_path(save)))
}

/// Visits the listed files, and returns the number of missing ones. `None` if the backup has no list.
pub(super) fn read(
    store: &Store,
    save: u64,
    mut visit: impl FnMut(Content) -> anyhow::Result<()>,
) -> anyhow::Result<Option<u64>> {
    let path = media_list_path(save);
    let mut file = match store.read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => BufReader::new(opened.with_context(|| format!("cannot read {store}/{path}"))?),
    };
    let damaged = || anyhow!("{store}/{path} is damaged or truncated");
    let mut next_line = || {
        let mut line = String::new();
        file.by_ref().take(LINE_BYTES_MAX).read_line(&mut line).with_context(damaged)?;
        line.strip_suffix('\n').map(str::to_owned).ok_or_else(damaged)
    };
    let first = next_line()?;
    let version = first.strip_prefix("media ").ok_or_else(damaged)?;
    ensure!(version == VERSION, "{store}/{path} has format {version}: this version supports format {VERSION}");
    let mut count = 0u64;
    loop {
        let line = next_line()?;
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["end", files, missing] if files.parse() == Ok(count) => {
                return missing.parse().map(Some).map_err(|_| damaged());
            }
            [sha256, size] if sha256.len() == 64 && sha256.bytes().all(|digit| digit.is_ascii_hexdigit()) => {
                visit(Content { sha256: sha256.to_owned(), size: size.parse().map_err(|_| damaged())? })?;
            }
            _ => return Err(damaged()),
        }
        count += 1;
    }
}
