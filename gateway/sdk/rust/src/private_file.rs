//! Creates files that only their owner can read, and files that get their name only once they are complete.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

/// The extension of a [`PartFile`].
pub(crate) const PART_EXTENSION: &str = "part";

/// The temporary name of a file that is being written. Dropping it deletes the file.
pub(crate) struct PartFile {
    path: PathBuf,
}

impl PartFile {
    /// Creates an empty file in `directory`.
    pub(crate) fn create_in(directory: &Path) -> io::Result<(PartFile, File)> {
        // The name is not derived from the final name, which may already be as long as the file system allows.
        let path = directory.join(format!(".skein-{}.{PART_EXTENSION}", Uuid::now_v7().simple()));
        let file = create_new(&path)?;
        Ok((PartFile { path }, file))
    }

    /// Gives the file its final name.
    pub(crate) fn rename(self, to: &Path) -> io::Result<()> {
        fs::rename(&self.path, to)
    }
}

#[cfg(feature = "encryption")]
impl PartFile {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        // This fails after a rename, and otherwise there is no caller to tell.
        let _ = fs::remove_file(&self.path);
    }
}

/// Creates a file for reading and writing, on Unix with access for its owner only. Fails if the file exists.
pub(crate) fn create_new(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.open(path)?;
    // The umask may have removed some of the owner's bits. A file system without permissions refuses this.
    #[cfg(unix)]
    let _ = file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600));
    Ok(file)
}
