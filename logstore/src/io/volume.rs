//! Recognizes what file systems and container platforms put into a mounted directory.
//!
//! Invariant: directory entries created by the file system or platform do not belong to Skein. They never make a
//! directory count as used, and are never removed.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::process::{getegid, geteuid, getgroups};

/// Names of the directory entries created by `mkfs`, snapshots, desktop environments, and tools that cannot track an
/// empty directory.
const SYSTEM_CREATED_FILE_NAMES: [&str; 13] = [
    "lost+found",
    ".snapshot",
    ".snapshots",
    ".zfs",
    "aquota.user",
    "aquota.group",
    "System Volume Information",
    ".DS_Store",
    ".fseventsd",
    ".Spotlight-V100",
    ".Trashes",
    ".keep",
    ".gitkeep",
];
/// The link through which Kubernetes updates a mounted Secret or ConfigMap.
const KUBERNETES_DATA_LINK: &str = "..data";
const SET_GROUP_ID: u32 = 0o2000;

/// Whether a directory entry was created by the file system or the platform. The entries that Kubernetes creates have
/// names that start with two dots.
pub fn is_system_name(name: impl AsRef<OsStr>) -> bool {
    name.as_ref().to_str().is_some_and(|name| SYSTEM_CREATED_FILE_NAMES.contains(&name) || name.starts_with(".."))
}

/// Lists a directory's entries sorted by name, except those created by the file system or the platform. Returns an
/// empty list if the directory does not exist.
pub fn contents(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<String>>>()?;
    names.retain(|name| !is_system_name(name));
    names.sort();
    Ok(names)
}

/// Whether `dir` is a mounted Kubernetes Secret or ConfigMap.
pub fn is_projected(dir: &Path) -> bool {
    dir.join(KUBERNETES_DATA_LINK).is_symlink()
}

/// Whether `dir` is a mount point that contains no data yet.
pub fn is_unused(dir: &Path) -> bool {
    is_mount_point(dir) && contents(dir).is_ok_and(|names| names.is_empty())
}

/// Removes a directory with everything in it. The root of a volume is emptied instead.
pub fn clear(dir: &Path) -> io::Result<()> {
    if !is_mount_point(dir) {
        return match fs::remove_dir_all(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
    }
    let remove = |path: &Path| if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    contents(dir)?.iter().try_for_each(|name| remove(&dir.join(name)))
}

fn is_mount_point(dir: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|about| about.dev()).ok();
    dir.join("lost+found").is_dir() || (dir.is_dir() && device(dir) != dir.parent().and_then(device))
}

/// Returns the permission bits of a key or secret file, opened from `path`, if they give other users access to it.
///
/// Group access does not count as exposure if this process is in the file's group and the file looks like a secret
/// mounted by a container platform. That means one of these holds: the file is read-only, another user owns it, or its
/// directory has the set-group-ID bit (as with Kubernetes' `fsGroup`).
pub fn insecure_permissions(file: &File, path: &Path) -> io::Result<Option<u32>> {
    let about = file.metadata()?;
    let mode = about.mode() & 0o777;
    let is_private = mode & 0o077 == 0 || (mode & 0o007 == 0 && is_shared_by_platform(&about, path));
    Ok((!is_private).then_some(mode))
}

fn is_shared_by_platform(file: &Metadata, path: &Path) -> bool {
    let is_read_only = file.mode() & 0o222 == 0;
    let is_provided = file.uid() != geteuid().as_raw() && file.mode() & 0o020 == 0;
    let dir = fs::canonicalize(path).ok().and_then(|path| fs::metadata(path.parent()?).ok());
    let is_group_volume = dir.is_some_and(|dir| dir.mode() & SET_GROUP_ID != 0 && dir.gid() == file.gid());
    process_belongs_to_group(file.gid()) && (is_read_only || is_provided || is_group_volume)
}

fn process_belongs_to_group(group: u32) -> bool {
    getgroups().unwrap_or_default().into_iter().chain([getegid()]).any(|own| own.as_raw() == group)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn chmod(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_volume_is_emptied_and_keeps_its_system_entries() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, plain) = (dir.path().join("volume"), dir.path().join("plain"));
        fs::create_dir_all(volume.join("lost+found")).unwrap();
        fs::create_dir(&plain).unwrap();
        assert!(is_unused(&volume) && !is_unused(&plain));
        fs::create_dir(volume.join("7")).unwrap();
        fs::write(volume.join(".hidden"), "").unwrap();
        assert_eq!(contents(&volume).unwrap(), [".hidden", "7"]);
        assert!(!is_unused(&volume));
        [&volume, &plain, &plain].into_iter().for_each(|dir| clear(dir).unwrap());
        assert!(is_unused(&volume) && !plain.exists());
    }

    #[test]
    fn group_access_is_accepted_only_as_platforms_grant_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let file = File::create(&path).unwrap();
        for (dir_mode, mode, is_exposed) in [
            (0o700, 0o600, false),
            (0o700, 0o440, false),
            (0o700, 0o640, true),
            (0o700, 0o660, true),
            (0o700, 0o444, true),
            (0o2770, 0o660, false),
            (0o2770, 0o664, true),
        ] {
            chmod(dir.path(), dir_mode);
            chmod(&path, mode);
            assert_eq!(
                insecure_permissions(&file, &path).unwrap(),
                is_exposed.then_some(mode),
                "{dir_mode:o} {mode:o}"
            );
        }
    }
}
