//! Memory-mapped reading of sealed segment files, for offline scans. This is the binary's only `unsafe` code.
//!
//! Invariants:
//!
//! - Only sealed segments are mapped. Skein never writes to or truncates such a file: it only links, renames and
//!   removes it, and none of these affects a mapping.
//! - No reference into a mapping leaves this module. A read copies its bytes, and the caller checks the copy's CRC.
//! - A server never maps a file, because an I/O error in a mapping ends the process (decision 0006).

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::time::Duration;

use memmap2::Mmap;

use super::DataFile;
use super::read_only::read_only_error;

/// A sealed segment file that is mapped into memory. It holds no file descriptor.
pub(super) struct MappedFile(Mmap);

impl MappedFile {
    /// Maps a sealed segment file.
    pub(super) fn of_sealed_segment(file: &File) -> io::Result<MappedFile> {
        // SAFETY: the file must not change while it is mapped, and a sealed segment is immutable (see the invariants).
        unsafe { Mmap::map(file) }.map(MappedFile)
    }
}

impl DataFile for MappedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.0.get(offset..)).unwrap_or_default();
        let len = buffer.len().min(rest.len());
        buffer[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn write_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        read_only_error()
    }

    fn sync_data(&self) -> io::Result<Duration> {
        read_only_error()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        read_only_error()
    }

    fn allocate(&self, _len: u64) -> io::Result<()> {
        read_only_error()
    }
}

#[cfg(test)]
mod tests {
    use crate::io::{read_only, read_only_mapped};

    #[test]
    fn a_mapped_segment_reads_like_a_file_and_refuses_changes() {
        let root = tempfile::tempdir().unwrap();
        for (name, len) in [("empty.segment", 0), ("pages.segment", 10_000)] {
            std::fs::write(root.path().join(name), (0..len).map(|at| at as u8).collect::<Vec<_>>()).unwrap();
            let [plain, mapped] = [read_only, read_only_mapped].map(|disk| disk(root.path()).open(name).unwrap());
            assert_eq!(mapped.len().unwrap(), len);
            for offset in [0, 1, 4095, 9_950, 10_000, 1 << 40] {
                let [expected, actual] = [&plain, &mapped].map(|file| {
                    let mut buffer = [0; 100];
                    (file.read_at(&mut buffer, offset).unwrap(), buffer)
                });
                assert_eq!(actual, expected, "{name} at {offset}");
            }
            assert!(mapped.write_at(b"x", 0).is_err() && mapped.set_len(0).is_err() && mapped.allocate(9).is_err());
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn only_sealed_segments_are_mapped() {
        let root = tempfile::tempdir().unwrap();
        for (name, is_mapped) in [("1.segment", true), ("1.segment.tmp", false), ("1.journal", false)] {
            let path = root.path().join(name);
            std::fs::write(&path, b"bytes").unwrap();
            let _open = read_only_mapped(root.path()).open(name).unwrap();
            let mappings = std::fs::read_to_string("/proc/self/maps").unwrap();
            assert_eq!(mappings.contains(path.to_str().unwrap()), is_mapped, "{name}");
        }
    }
}
