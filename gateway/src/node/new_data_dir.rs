//! A data directory being built by an import or a restore. No node starts on it until it is complete.
//!
//! Invariants:
//!
//! - Only an empty directory, or one left by an interrupted import or restore, is accepted. Keys, mounted secrets and
//!   unused volumes do not count as contents, and are left alone. The directory is locked as a node would lock it.
//! - A marker file flags the directory as incomplete from the start, and a node refuses to use a directory with that
//!   marker.
//! - The node's identity file is written last, after everything else is synced.

use super::data_dir::{
    DataDir, DataDirError, Identity, LOCK_FILE, NODE_FILE, Owner, UNFINISHED_MARKER_FILE, io, write_synced,
};
use std::path::{Path, PathBuf};

use logstore::id::{HistoryId, NodeId};
use logstore::io::volume;
use sequencer::{Level, sealed_level};

pub use super::data_dir::new_history;

const UNFINISHED_MARKER_TEXT: &str =
    "An import or a restore into this directory was interrupted: run it again, or remove the directory.\n";
/// The subdirectories that an import or a restore creates.
const CREATED_DIRS: [&str; 4] = ["journal", "segments", "store", "search"];
/// The files of a restore onto a cluster that would mislead a later attempt. Other data needs another key, or a
/// cluster that has compared the earlier data would accept it.
const CREATED_FILES: [&str; 3] = ["founding.toml", "joining.toml", "cluster.toml"];
const MARKER_BYTES_MAX: u64 = 64 << 10;

/// A data directory under construction.
#[derive(Debug)]
pub struct NewDataDir {
    dir: DataDir,
}

impl NewDataDir {
    /// Locks a directory, creating it if necessary, and removes the remains of an interrupted import or restore.
    pub fn begin(path: &Path, owner: &Owner) -> Result<NewDataDir, DataDirError> {
        let new = NewDataDir::lock(path, owner)?;
        new.start_over("")?;
        Ok(new)
    }

    /// Like [`NewDataDir::begin`], but keeps the contents.
    pub(super) fn lock(path: &Path, owner: &Owner) -> Result<NewDataDir, DataDirError> {
        // Check the contents before locking, so that no lock file is created in an unrelated directory.
        let found = volume::contents(path).map_err(io("list", path))?;
        let is_ours =
            found.iter().any(|name| name == UNFINISHED_MARKER_FILE) && !found.iter().any(|name| name == NODE_FILE);
        if !is_ours && let Some(found) = found.into_iter().find(|name| !is_allowed_in_empty_directory(path, name)) {
            return Err(DataDirError::NotEmpty { path: path.into(), found });
        }
        Ok(NewDataDir { dir: DataDir::lock(path, owner)? })
    }

    /// What an interrupted attempt was building, if it can be continued.
    pub(super) fn purpose(&self) -> Option<String> {
        let text = skein_input::read_file(&self.marker_path(), MARKER_BYTES_MAX).ok()?;
        text.strip_prefix(UNFINISHED_MARKER_TEXT).filter(|purpose| !purpose.is_empty()).map(str::to_owned)
    }

    /// Removes what an earlier attempt has left, and marks the directory as being built for `purpose`.
    pub(super) fn start_over(&self, purpose: &str) -> Result<(), DataDirError> {
        self.mark("")?;
        for made in CREATED_FILES.map(|name| self.path().join(name)).iter().filter(|made| made.exists()) {
            std::fs::remove_file(made).map_err(io("remove", made))?;
        }
        for made in CREATED_DIRS.map(|name| self.path().join(name)) {
            volume::clear(&made).map_err(io("remove", &made))?;
        }
        let journal = self.path().join("journal");
        logstore::io::private::create_dir_all(&journal).map_err(io("create", &journal))?;
        self.mark(purpose)
    }

    /// Undoes [`NewDataDir::start_over`], if nothing has been written since.
    pub(super) fn abandon(&self) -> Result<(), DataDirError> {
        let (journal, mark) = (self.path().join("journal"), self.marker_path());
        volume::clear(&journal).map_err(io("remove", &journal))?;
        std::fs::remove_file(&mark).map_err(io("remove", &mark))
    }

    /// Writes the marker, and syncs the directory.
    fn mark(&self, purpose: &str) -> Result<(), DataDirError> {
        let path = self.marker_path();
        write_synced(&path, format!("{UNFINISHED_MARKER_TEXT}{purpose}").as_bytes()).map_err(io("write", &path))
    }

    /// The path of the data directory being built.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Completes the data directory by writing the node's identity. Call this once everything else is written and
    /// synced. A restored directory gets a new history id (the id of its data's timeline), and records the history id
    /// that it was restored from. It keeps the storage format level of its segments. Any other directory gets the
    /// newest level.
    pub fn finish(self, dev: bool, now: &str, restored_from: Option<HistoryId>) -> Result<Identity, DataDirError> {
        let history = new_history();
        let level = restored_from.map_or(Level::NEWEST, |_| sealed_level(&logstore::io::read_only(self.path())));
        let identity = Identity { node: NodeId(1), history, dev, created: now.into(), restored_from, key: None, level };
        self.finish_as(identity)
    }

    /// Completes the new data directory as `finish` does, but writes the given node identity, because the data in the
    /// directory already refers to that identity.
    pub fn finish_as(self, identity: Identity) -> Result<Identity, DataDirError> {
        self.dir.write_identity(&identity)?;
        // Once the node's identity file exists, the marker file that flags the data directory as incomplete no longer
        // means anything.
        let mark = self.marker_path();
        std::fs::remove_file(&mark).map_err(io("remove", &mark))?;
        Ok(identity)
    }

    fn marker_path(&self) -> PathBuf {
        self.dir.path().join(UNFINISHED_MARKER_FILE)
    }
}

/// Whether the entry `name` may exist in a directory that still counts as empty, such as keys or an unused volume.
fn is_allowed_in_empty_directory(dir: &Path, name: &str) -> bool {
    let path = dir.join(name);
    let is_secret = volume::is_projected(&path) && !CREATED_DIRS.contains(&name);
    let is_draft = name.strip_suffix(".new") == Some(UNFINISHED_MARKER_FILE);
    name == LOCK_FILE || is_draft || (name == "keys" && path.is_dir()) || is_secret || volume::is_unused(&path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::data_dir::owner_of_this_process;

    fn owner() -> Owner {
        owner_of_this_process(([127, 0, 0, 1], 7400).into(), "2026-11-23T12:00:00Z")
    }

    #[test]
    fn no_node_starts_on_a_directory_until_it_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new");
        let new = NewDataDir::begin(&path, &owner()).unwrap();
        std::fs::create_dir(path.join("segments")).unwrap();
        assert!(matches!(DataDir::lock(&path, &owner()), Err(DataDirError::InUse { .. })));
        drop(new);
        let node = DataDir::lock(&path, &owner()).unwrap();
        assert!(matches!(node.identity(false, "now"), Err(DataDirError::Unfinished { .. })));
        drop(node);
        let again = NewDataDir::begin(&path, &owner()).unwrap();
        assert!(!path.join("segments").exists(), "an interrupted attempt leaves nothing to the next");
        let identity = again.finish(false, "now", Some(HistoryId(7))).unwrap();
        let node = DataDir::lock(&path, &owner()).unwrap();
        assert_eq!(node.known_identity().unwrap(), Some(identity));
        drop(node);
        assert!(matches!(NewDataDir::begin(&path, &owner()), Err(DataDirError::NotEmpty { .. })));
    }

    #[test]
    fn keys_secrets_and_unused_volumes_are_accepted_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        let kept = ["lost+found", "keys", "journal/lost+found", "media/lost+found", "tls/..2026_11_23"];
        kept.iter().for_each(|name| std::fs::create_dir_all(dir.path().join(name)).unwrap());
        std::os::unix::fs::symlink("..2026_11_23", dir.path().join("tls/..data")).unwrap();
        std::os::unix::fs::symlink("..data/tls.key", dir.path().join("tls/tls.key")).unwrap();
        std::fs::write(dir.path().join("journal/1"), "entries").unwrap();
        let refused = NewDataDir::begin(dir.path(), &owner()).unwrap_err();
        assert!(refused.to_string().ends_with("it holds journal"), "{refused}");
        std::fs::remove_file(dir.path().join("journal/1")).unwrap();
        NewDataDir::begin(dir.path(), &owner()).unwrap().finish(false, "now", None).unwrap();
        assert!(kept.iter().all(|name| dir.path().join(name).is_dir()));
    }

    #[test]
    fn a_non_empty_directory_is_left_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("letter.txt"), "dear").unwrap();
        let refused = NewDataDir::begin(dir.path(), &owner()).unwrap_err();
        assert!(refused.to_string().contains("letter.txt"), "{refused}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
