//! Creates files and directories that only their owner can access, and finds existing ones that are open to other
//! users.
//!
//! Invariants: a file created here has mode 0600 and a directory 0700, whatever the umask, and neither is ever more
//! open than that, not even briefly. An existing directory keeps its mode, because it belongs to the operator.

use std::collections::VecDeque;
use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use super::volume;

/// Unix permissions for files: read and write for the owner only.
pub const FILE_MODE: u32 = 0o600;
/// Unix permissions for directories: read, write and search for the owner only.
pub const DIR_MODE: u32 = 0o700;
/// The permission bits of the group and of everybody else.
const GROUP_AND_OTHER_BITS: u32 = 0o077;
/// Bounds the search for files that other users can access, because a media directory can hold millions of files.
const ENTRIES_CHECKED_MAX: usize = 10_000;

/// Creates a directory and its missing parents.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), create_dir_all)?;
    match DirBuilder::new().mode(DIR_MODE).create(path) {
        // Set the mode explicitly, because the umask may have removed some of the owner's permission bits.
        Ok(()) => set_mode(|mode| fs::set_permissions(path, mode), DIR_MODE),
        Err(_) if path.is_dir() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates a file for writing, or truncates an existing one, like [`File::create`].
pub fn create(path: &Path) -> io::Result<File> {
    open(OpenOptions::new().write(true).create(true).truncate(true), path)
}

/// Opens a file with `options` that may create it. A regular file that exists already is made private too.
pub fn open(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options.mode(FILE_MODE).open(path)?;
    make_file_private(&file)?;
    Ok(file)
}

/// Makes a regular file private. Leaves devices and pipes alone.
pub fn make_file_private(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.permissions().mode() & 0o777 == FILE_MODE {
        return Ok(());
    }
    set_mode(|mode| file.set_permissions(mode), FILE_MODE)
}

/// Sets the permission bits, ignoring a refusal by file systems that have no modes (FAT, some network mounts).
/// [`find_exposed`] reports the files on those file systems.
fn set_mode(set: impl FnOnce(Permissions) -> io::Result<()>, mode: u32) -> io::Result<()> {
    match set(Permissions::from_mode(mode)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) => Ok(()),
        result => result,
    }
}

/// A file or directory that other users have access to. Displays as a warning with the command that fixes it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exposed {
    /// The directory that was searched.
    pub root: PathBuf,
    /// The first entry found that other users can access: `root` itself or something below it.
    pub path: PathBuf,
    /// The permission bits of `path`.
    pub mode: u32,
}

/// Searches `root` breadth first for a file or directory that other users have permission to access. Skips unreadable
/// entries, symbolic links below `root`, and entries that the platform creates, such as `lost+found` and mounted
/// secrets.
pub fn find_exposed(root: &Path) -> Option<Exposed> {
    let mut queue = VecDeque::from([(root.to_owned(), fs::metadata(root).ok()?)]);
    let mut room = ENTRIES_CHECKED_MAX;
    while let Some((path, metadata)) = queue.pop_front() {
        let mode = metadata.permissions().mode() & 0o777;
        if mode & GROUP_AND_OTHER_BITS != 0 && !metadata.is_symlink() {
            return Some(Exposed { root: root.to_owned(), path, mode });
        }
        if metadata.is_dir() {
            for entry in fs::read_dir(&path).into_iter().flatten().flatten().take(room) {
                if !volume::is_system_name(entry.file_name()) && !volume::is_projected(&entry.path()) {
                    queue.extend(entry.metadata().map(|metadata| (entry.path(), metadata)));
                }
                room -= 1;
            }
        }
    }
    None
}

impl fmt::Display for Exposed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (path, root) = (self.path.display(), quote_for_shell(&self.root));
        write!(
            f,
            "{path} is accessible to other users (mode {:03o}); to fix this, run: chmod -R go-rwx {root}",
            self.mode
        )
    }
}

/// Formats the path as a single shell argument that works from any directory.
#[doc(hidden)]
pub fn quote_for_shell(path: &Path) -> String {
    let text = std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string();
    let is_plain = text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-".contains(letter));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    fn chmod(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn new_parents_and_reused_files_are_private_and_an_existing_directory_keeps_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        chmod(dir.path(), 0o755);
        let (outer, inner, file) = (dir.path().join("a"), dir.path().join("a/b"), dir.path().join("draft"));
        create_dir_all(&inner).unwrap();
        create_dir_all(dir.path()).unwrap();
        fs::write(&file, "left by a crash").unwrap();
        chmod(&file, 0o666);
        create(&file).unwrap();
        assert_eq!([dir.path(), &outer, &inner, &file].map(mode), [0o755, 0o700, 0o700, 0o600]);
        assert!(create_dir_all(&file).is_err() && create_dir_all(&file.join("below")).is_err());
    }

    #[test]
    fn the_command_in_the_warning_fixes_what_it_warns_about() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("ann's data");
        let file = root.join("journal/1");
        create_dir_all(&root.join("journal")).unwrap();
        create(&file).unwrap();
        std::os::unix::fs::symlink(&file, root.join("link")).unwrap();
        assert_eq!((find_exposed(&root), find_exposed(&root.join("missing"))), (None, None));
        chmod(&file, 0o640);
        let exposed = find_exposed(&root).unwrap();
        assert_eq!((&exposed.path, exposed.mode), (&file, 0o640));
        let warning = exposed.to_string();
        let command = warning.split_once("run: ").unwrap().1;
        assert!(std::process::Command::new("sh").args(["-c", command]).status().unwrap().success());
        assert_eq!(find_exposed(&root), None);
    }
}
