//! Writes a segment file sequentially, and buffers the index, filter and table sections that are appended after the
//! data blocks.
//!
//! Invariants: data is written in chunks of bounded size, and the rate-limiting callback is called before each chunk. A
//! buffered section that exceeds its memory limit spills to a temporary file. Temporary files end in `.tmp`.

use std::sync::Arc;

use super::footer::SectionExtent;
use super::format::Section;
use crate::Result;
use crate::io::{Context, DataFile, Disk, read_full};

/// The size of each write: large enough to justify a system call, and small enough for pacing to spread the writes.
const WRITE_CHUNK_BYTES: usize = 256 << 10;

/// The callback that limits the rate of segment writes. It receives the number of bytes about to be written, and may
/// block to slow the writer down.
pub type Pace<'a> = dyn FnMut(u64) + 'a;

/// A guard for a temporary file. It removes the file on drop, unless the file was renamed.
pub(super) struct TempFileGuard {
    disk: Arc<dyn Disk>,
    pub(super) path: String,
    is_renamed: bool,
}

impl TempFileGuard {
    /// Creates the file, replacing any leftover of the same name.
    fn create(disk: &Arc<dyn Disk>, path: &str) -> Result<(Arc<dyn DataFile>, TempFileGuard)> {
        let create = || match disk.create(path) {
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                disk.remove(path)?;
                disk.create(path)
            }
            created => created,
        };
        let file = create().context("create", path)?;
        Ok((file, TempFileGuard { disk: disk.clone(), path: path.to_owned(), is_renamed: false }))
    }

    /// Gives the file its final name.
    pub(super) fn rename(mut self, to: &str) -> Result<()> {
        self.disk.rename(&self.path, to).context("rename", &self.path)?;
        self.is_renamed = true;
        Ok(())
    }
}

impl Drop for TempFileGuard {
    fn drop(&mut self) {
        if !self.is_renamed
            && let Err(error) = self.disk.remove(&self.path)
        {
            tracing::debug!(
                path = self.path,
                %error,
                "cannot remove a temporary file; it will be removed at the next start"
            );
        }
    }
}

/// A file that is being written sequentially.
pub(super) struct SequentialFileWriter<'a> {
    file: Arc<dyn DataFile>,
    name: TempFileGuard,
    buffer: Vec<u8>,
    flushed: u64,
    synced: u64,
    sync_bytes: u64,
    pace: &'a mut Pace<'a>,
}

impl<'a> SequentialFileWriter<'a> {
    /// Creates a file at `path`, replacing any leftover of the same name. It is synced every `sync_bytes`.
    pub(super) fn create(
        disk: &Arc<dyn Disk>,
        path: &str,
        sync_bytes: u64,
        pace: &'a mut Pace<'a>,
    ) -> Result<SequentialFileWriter<'a>> {
        let (file, name) = TempFileGuard::create(disk, path)?;
        let buffer = Vec::with_capacity(WRITE_CHUNK_BYTES);
        Ok(SequentialFileWriter { file, name, buffer, flushed: 0, synced: 0, sync_bytes, pace })
    }

    /// The file offset at which the next byte will be written.
    pub(super) fn offset(&self) -> u64 {
        self.flushed + self.buffer.len() as u64
    }

    pub(super) fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(WRITE_CHUNK_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
            if self.buffer.len() == WRITE_CHUNK_BYTES {
                self.flush()?;
            }
        }
        Ok(())
    }

    /// Flushes the buffer and syncs the file. Returns its length and the handle for renaming it.
    pub(super) fn finish(mut self) -> Result<(u64, TempFileGuard)> {
        self.flush()?;
        self.file.sync_data().context("sync", &self.name.path)?;
        Ok((self.flushed, self.name))
    }

    fn flush(&mut self) -> Result<()> {
        (self.pace)(self.buffer.len() as u64);
        self.file.write_at(&self.buffer, self.flushed).context("write", &self.name.path)?;
        self.flushed += self.buffer.len() as u64;
        self.buffer.clear();
        // Sync incrementally, so that the final sync is not one large burst that competes with the journal.
        if self.flushed - self.synced >= self.sync_bytes {
            self.file.sync_data().context("sync", &self.name.path)?;
            self.synced = self.flushed;
        }
        Ok(())
    }
}

/// The temporary file that holds the part of a buffered section that did not fit in memory.
struct SpillFile {
    file: Arc<dyn DataFile>,
    name: TempFileGuard,
    bytes: u64,
}

/// A buffer for an index, filter or table section that grows while the data blocks are written. It spills to a
/// temporary file when it gets large.
pub(super) struct Spool {
    disk: Arc<dyn Disk>,
    path: String,
    section: Section,
    memory: Vec<u8>,
    memory_max: usize,
    spilled: Option<SpillFile>,
    crc: crc32fast::Hasher,
    /// The number of items in the buffer: table rows, index entries or Bloom filter lines. The caller keeps this count
    /// up to date.
    pub(super) count: u64,
}

impl Spool {
    /// Creates an empty buffer for one section of the segment file at `path`. `seed` is the segment's CRC seed.
    pub(super) fn new(disk: &Arc<dyn Disk>, path: &str, section: Section, seed: u64, memory_max: usize) -> Spool {
        let path = path.strip_suffix(super::format::TEMP_FILE_SUFFIX).unwrap_or(path);
        let path = format!("{path}.{}{}", section.to_string().replace(' ', "-"), super::format::TEMP_FILE_SUFFIX);
        let memory = Vec::new();
        let crc = section_crc(section, seed);
        Spool { disk: disk.clone(), path, section, memory, memory_max, spilled: None, crc, count: 0 }
    }

    /// The number of bytes added so far.
    pub(super) fn len(&self) -> u64 {
        self.spilled.as_ref().map_or(0, |spilled| spilled.bytes) + self.memory.len() as u64
    }

    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<()> {
        self.crc.update(bytes);
        self.memory.extend_from_slice(bytes);
        if self.memory.len() > self.memory_max { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> Result<()> {
        let spilled = match &mut self.spilled {
            Some(spilled) => spilled,
            none => {
                let (file, name) = TempFileGuard::create(&self.disk, &self.path)?;
                none.insert(SpillFile { file, name, bytes: 0 })
            }
        };
        spilled.file.write_at(&self.memory, spilled.bytes).context("write", &self.path)?;
        spilled.bytes += self.memory.len() as u64;
        self.memory.clear();
        Ok(())
    }

    /// Appends this buffered section to the segment file, and returns its location.
    pub(super) fn finish(self, out: &mut SequentialFileWriter<'_>) -> Result<SectionExtent> {
        let (offset, len) = (out.offset(), self.len());
        if let Some(spilled) = &self.spilled {
            spilled.copy_to(out)?;
        }
        out.write(&self.memory)?;
        Ok(SectionExtent { section: self.section, offset, len, count: self.count, crc: self.crc.finalize() })
    }
}

impl SpillFile {
    fn copy_to(&self, out: &mut SequentialFileWriter<'_>) -> Result<()> {
        let mut piece = vec![0; WRITE_CHUNK_BYTES];
        let mut at = 0;
        while at < self.bytes {
            let want = (self.bytes - at).min(WRITE_CHUNK_BYTES as u64) as usize;
            let read = read_full(&*self.file, &mut piece[..want], at).context("read", &self.name.path)?;
            if read < want {
                return Err(std::io::ErrorKind::UnexpectedEof.into()).context("read", &self.name.path);
            }
            out.write(&piece[..want])?;
            at += want as u64;
        }
        Ok(())
    }
}

/// The initial state of a section's CRC. It depends on the section's type and on the segment's `seed`, so the CRC check
/// fails for bytes from another section or another segment.
pub(super) fn section_crc(section: Section, seed: u64) -> crc32fast::Hasher {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&seed.to_le_bytes());
    crc.update(&[section as u8]);
    crc
}
