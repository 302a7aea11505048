//! A read-only view of the real disk.
//!
//! Invariants: files are opened read-only, so the operating system itself refuses writes. Names and directories are
//! never changed. It works on a file system that is mounted read-only.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{RealDisk, RealFile};
use super::mapped::MappedFile;
use super::{DataFile, Disk, SEGMENT_FILE_SUFFIX};

/// A directory of the file system, opened for reading only.
pub(super) struct ReadOnlyDisk {
    root: PathBuf,
    real: RealDisk,
    maps_segments: bool,
}

impl ReadOnlyDisk {
    /// Creates a read-only disk whose paths are relative to `root`.
    pub(super) fn new(root: &Path) -> ReadOnlyDisk {
        ReadOnlyDisk { root: root.to_owned(), real: RealDisk::new(root), maps_segments: false }
    }

    /// Makes the disk map sealed segments into memory.
    pub(super) fn with_mapped_segments(self) -> ReadOnlyDisk {
        ReadOnlyDisk { maps_segments: true, ..self }
    }
}

impl Disk for ReadOnlyDisk {
    fn create_dir(&self, _dir: &str) -> io::Result<()> {
        read_only_error()
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.real.list(dir)
    }

    fn list_dirs(&self, dir: &str) -> io::Result<Vec<String>> {
        self.real.list_dirs(dir)
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DataFile>> {
        let file = File::open(self.root.join(path))?;
        // Mapping fails on some file systems, and beyond the limit on a process's mappings. Ordinary reads still work.
        if self.maps_segments
            && path.ends_with(SEGMENT_FILE_SUFFIX)
            && let Ok(mapped) = MappedFile::of_sealed_segment(&file)
        {
            return Ok(Arc::new(mapped));
        }
        Ok(Arc::new(RealFile { file }))
    }

    fn create(&self, _path: &str) -> io::Result<Arc<dyn DataFile>> {
        read_only_error()
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        read_only_error()
    }

    fn remove(&self, _path: &str) -> io::Result<()> {
        read_only_error()
    }

    fn sync_dir(&self, _dir: &str) -> io::Result<()> {
        read_only_error()
    }
}

pub(super) fn read_only_error<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "the directory is open read-only"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_only_disk_refuses_changes() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("journal")).unwrap();
        std::fs::write(root.path().join("journal/a"), b"bytes").unwrap();
        let disk = ReadOnlyDisk::new(root.path());
        assert_eq!(
            (disk.list("journal").unwrap(), disk.list_dirs("").unwrap()),
            (vec!["a".into()], vec!["journal".into()])
        );
        let (file, mut buffer) = (disk.open("journal/a").unwrap(), [0; 5]);
        assert_eq!((file.read_at(&mut buffer, 0).unwrap(), &buffer), (5, b"bytes"));
        assert!(file.write_at(b"x", 0).is_err() && file.set_len(0).is_err() && file.allocate(9).is_err());
        assert!(disk.create("b").is_err() && disk.create_dir("d").is_err() && disk.sync_dir("journal").is_err());
        assert!(disk.remove("journal/a").is_err() && disk.rename("journal/a", "b").is_err());
        assert_eq!(std::fs::read(root.path().join("journal/a")).unwrap(), b"bytes");
    }
}
