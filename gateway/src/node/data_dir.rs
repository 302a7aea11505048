//! A node's data directory: its lock, and the identity of the node.
//!
//! ```text
//! DATA/skein.lock       locked while a node runs; names the process
//! DATA/node.toml        format version, level, node id, history id; only an upgrade changes it
//! DATA/cluster.toml     in a cluster: the list of its nodes
//! DATA/keys/*.pem       see auth/
//! DATA/journal/         see logstore
//! ```
//!
//! Invariants: nothing else in the directory is touched before the lock is held. A directory with a newer format is
//! never touched at all.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Seek, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use logstore::id::{HistoryId, NodeId};
use logstore::io::private;
use sequencer::Level;
use sequencer::restore::access::KeptAccess;
use serde::{Deserialize, Serialize};

/// The newest data directory format that this program supports.
pub const FORMAT: u32 = format_for_level(Level::NEWEST);
/// The data directory format of a single node at format level 1. Earlier releases support it too.
const FORMAT_SINGLE_NODE: u32 = 1;

/// Returns the data directory's format number for a cluster format level. Each level gets its own number, because older
/// releases check that number first, and refuse a directory whose number they do not know.
const fn format_for_level(level: Level) -> u32 {
    level.0 as u32 + 1
}

pub(crate) const LOCK_FILE: &str = "skein.lock";
pub(crate) const NODE_FILE: &str = "node.toml";
/// The name of the file that marks a data directory whose import or restore has not finished.
pub(crate) const UNFINISHED_MARKER_FILE: &str = "skein.unfinished";
/// Maximum size of the lock file and of `node.toml`. Both have only a few lines, so a larger file was not written by
/// Skein.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// An exclusively locked data directory. Dropping it releases the lock.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    lock: File,
}

/// A data directory under a shared lock, for reading. Dropping it releases the lock.
#[derive(Debug)]
pub struct HeldDataDir {
    identity: Identity,
    lock: Option<File>,
}

/// Closing the file is not enough: a child that another thread is starting shares the lock until it executes its program.
impl Drop for DataDir {
    fn drop(&mut self) {
        let _ = self.lock.unlock();
    }
}

impl Drop for HeldDataDir {
    fn drop(&mut self) {
        let _ = self.lock.as_ref().map(File::unlock);
    }
}

/// The identity of the node that owns a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The node's id.
    pub node: NodeId,
    /// The cluster's history id, which identifies the timeline of its data. A restore starts a new timeline.
    pub history: HistoryId,
    /// Whether the data directory was created by `--dev`, and so holds accounts with published passwords.
    pub dev: bool,
    /// Human-readable creation time.
    pub created: String,
    /// If the data was restored from a backup, the history id of the cluster that the backup came from.
    pub restored_from: Option<HistoryId>,
    /// Cluster members only: a key by which peers distinguish this directory from another with the same node id.
    pub key: Option<u128>,
    /// The version of the stored data formats. A build that supports only lower levels refuses to open the directory.
    pub level: Level,
}

/// The process that holds a data directory, as recorded in its lock file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Process id.
    pub pid: u32,
    /// The address of the process's client port.
    pub listen: String,
    /// The process's start time.
    pub started: String,
}

/// The reason a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// An I/O operation failed.
    #[error("cannot {operation} {path}: {source}")]
    Io {
        /// The operation that failed, such as "create" or "write".
        operation: &'static str,
        /// The file or directory on which the operation failed.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Another node has locked the directory.
    #[error("data directory {path} is in use by {}", owner.as_ref().map_or_else(|| "another process".into(), Owner::describe))]
    InUse {
        /// The path of the locked data directory.
        path: PathBuf,
        /// The process that holds the lock, if the lock file could be read.
        owner: Option<Owner>,
    },
    /// The directory was created by a newer version.
    #[error(
        "data directory {path} has format {found} in its {NODE_FILE}, but this version supports formats up \
             to {FORMAT}"
    )]
    NewerFormat {
        /// The path of the data directory.
        path: PathBuf,
        /// The data format version that `node.toml` specifies.
        found: u32,
    },
    /// `node.toml` is invalid.
    #[error("{path} is not a valid node identity file: {why}")]
    BadIdentity {
        /// The path of the invalid `node.toml`.
        path: PathBuf,
        /// Why the file is invalid.
        why: String,
    },
    /// The directory is not a node's data directory.
    #[error("{path} is not a node's data directory: it has no {NODE_FILE}")]
    NotANodes {
        /// The path of the directory that has no `node.toml`.
        path: PathBuf,
    },
    /// The operation needs an empty directory, but this one is not empty.
    #[error("{path} is not empty: it holds {found}")]
    NotEmpty {
        /// The path of the directory that is not empty.
        path: PathBuf,
        /// The name of one of the files or subdirectories that the directory contains.
        found: String,
    },
    /// An import or restore into the directory did not finish.
    #[error("{path} is incomplete: an import or a restore into it was interrupted")]
    Unfinished {
        /// The path of the incomplete data directory.
        path: PathBuf,
    },
    /// The data directory holds data, but not the file that identifies the node (`node.toml`).
    #[error("data directory {path} has a journal but no {NODE_FILE}")]
    NoIdentity {
        /// The path of the data directory.
        path: PathBuf,
    },
}

impl Owner {
    fn describe(&self) -> String {
        format!("skein pid {} (listening on {}, since {})", self.pid, self.listen, self.started)
    }
}

/// The on-disk form of `node.toml`.
#[derive(Serialize, Deserialize)]
struct NodeFile {
    format: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    level: Option<u16>,
    node: u64,
    history: String,
    dev: bool,
    created: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restored_from: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
}

impl HeldDataDir {
    /// Takes a shared lock on a node's directory, so that no node can start in it. Changes nothing.
    pub fn hold(path: &Path) -> Result<HeldDataDir, DataDirError> {
        let lock = acquire_shared_lock(path)?;
        let identity = known_identity(path)?.ok_or_else(|| DataDirError::NotANodes { path: path.into() })?;
        Ok(HeldDataDir { identity, lock })
    }

    /// The identity of the node that owns the directory.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }
}

impl DataDir {
    /// Creates the directory if need be, and locks it.
    pub fn lock(path: &Path, owner: &Owner) -> Result<DataDir, DataDirError> {
        private::create_dir_all(path).map_err(io("create", path))?;
        let lock_path = path.join(LOCK_FILE);
        let mut options = OpenOptions::new();
        let lock = private::open(options.read(true).write(true).create(true).truncate(false), &lock_path);
        let lock = lock.map_err(io("write", &lock_path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(DataDirError::InUse { path: path.into(), owner: read_toml(&lock).ok() });
            }
            Err(TryLockError::Error(error)) => return Err(io("lock", &lock_path)(error)),
        }
        let mut dir = DataDir { path: path.into(), lock };
        dir.set_owner(owner)?;
        Ok(dir)
    }

    /// Records in the lock file which process holds the directory.
    pub fn set_owner(&mut self, owner: &Owner) -> Result<(), DataDirError> {
        let text = toml::to_string(owner).expect("an Owner serializes to TOML");
        self.overwrite_lock_file(text.as_bytes()).map_err(io("write", &self.path.join(LOCK_FILE)))
    }

    /// Returns the node's identity, creating it on first use.
    pub fn identity(&self, dev: bool, now: &str) -> Result<Identity, DataDirError> {
        match self.known_identity()? {
            Some(identity) => Ok(identity),
            None => self.create_identity(dev, now),
        }
    }

    /// Returns the node's identity, if the directory has one.
    pub fn known_identity(&self) -> Result<Option<Identity>, DataDirError> {
        known_identity(&self.path)
    }

    /// The path of the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn overwrite_lock_file(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.lock.set_len(0)?;
        self.lock.rewind()?;
        self.lock.write_all(bytes)?;
        self.lock.flush()
    }

    /// Fails if an import or a restore into the directory has begun, and has not finished.
    pub(super) fn require_finished(&self) -> Result<(), DataDirError> {
        match self.path.join(UNFINISHED_MARKER_FILE).exists() {
            true => Err(DataDirError::Unfinished { path: self.path.clone() }),
            false => Ok(()),
        }
    }

    fn create_identity(&self, dev: bool, now: &str) -> Result<Identity, DataDirError> {
        self.require_finished()?;
        if has_journal(&self.path) {
            return Err(DataDirError::NoIdentity { path: self.path.clone() });
        }
        // The first node of a cluster has id 1. Its data starts from scratch, so generate a new random history id.
        let history = new_history();
        let identity = Identity {
            node: NodeId(1),
            history,
            dev,
            created: now.into(),
            restored_from: None,
            key: None,
            level: Level::NEWEST,
        };
        self.write_identity(&identity)?;
        Ok(identity)
    }

    /// Writes the node's identity to the directory.
    pub(crate) fn write_identity(&self, identity: &Identity) -> Result<(), DataDirError> {
        write_identity(&self.path, identity)
    }
}

/// Writes `node.toml` in a directory that the caller has locked. At format level 1, the file is byte-identical to the
/// one that the first release wrote.
pub(crate) fn write_identity(dir: &Path, identity: &Identity) -> Result<(), DataDirError> {
    let hex = |history: HistoryId| format!("{:032x}", history.0);
    let level = Some(identity.level).filter(|level| *level > Level::FIRST);
    let file = NodeFile {
        format: if identity.key.is_some() || level.is_some() {
            format_for_level(identity.level)
        } else {
            FORMAT_SINGLE_NODE
        },
        level: level.map(|level| level.0),
        node: identity.node.0,
        history: hex(identity.history),
        dev: identity.dev,
        created: identity.created.clone(),
        restored_from: identity.restored_from.map(hex),
        key: identity.key.map(|key| format!("{key:032x}")),
    };
    let body = toml::to_string(&file).expect("a NodeFile serializes to TOML");
    let written = if level.is_some() { "Only an upgrade changes it" } else { "Written once" };
    let text = format!("# The identity of this node. {written}. Do not edit.\n{body}");
    let path = dir.join(NODE_FILE);
    write_synced(&path, text.as_bytes()).map_err(io("write", &path))
}

/// Whether a node has stored a journal in the directory. An unused volume mounted at `journal/` does not count.
pub(super) fn has_journal(dir: &Path) -> bool {
    let journal = dir.join("journal");
    journal.exists() && !logstore::io::volume::is_unused(&journal)
}

/// Reads the node identity that is stored in the data directory `dir`, if there is one.
pub(super) fn known_identity(dir: &Path) -> Result<Option<Identity>, DataDirError> {
    let path = dir.join(NODE_FILE);
    match File::open(&path) {
        Ok(file) => read_identity(dir, &path, &file).map(Some),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io("open", &path)(error)),
    }
}

fn read_identity(dir: &Path, path: &Path, file: &File) -> Result<Identity, DataDirError> {
    let bad = |why: String| DataDirError::BadIdentity { path: path.into(), why };
    let table: toml::Table = read_toml(file).map_err(|error| bad(error.to_string()))?;
    // Check the format version first, because the other keys of a newer file may have a different meaning.
    let format = table
        .get("format")
        .and_then(toml::Value::as_integer)
        .ok_or_else(|| bad("the file has no format version".into()))?;
    let format = u32::try_from(format).map_err(|_| bad(format!("format {format} is out of range")))?;
    if format > FORMAT {
        return Err(DataDirError::NewerFormat { path: dir.into(), found: format });
    }
    let file: NodeFile = table.try_into().map_err(|error: toml::de::Error| bad(error.message().to_owned()))?;
    let number = |text: &str| {
        u128::from_str_radix(text, 16).map_err(|_| bad("the history id is not a hexadecimal number".into()))
    };
    let history = number(&file.history)?;
    if file.node == 0 || history == 0 {
        return Err(bad("the node id and the history id must not be 0".into()));
    }
    let level = file.level.map_or(Level::FIRST, Level);
    if format.max(format_for_level(Level::FIRST)) != format_for_level(level) {
        return Err(bad(format!("data directory format {format} does not match format level {level}")));
    }
    let restored_from = file.restored_from.as_deref().map(number).transpose()?.map(HistoryId);
    let key = file.key.as_deref().map(number).transpose()?;
    let (node, history) = (NodeId(file.node), HistoryId(history));
    Ok(Identity { node, history, dev: file.dev, created: file.created, restored_from, key, level })
}

/// Takes a shared lock on a directory's lock file. Returns `None` if there is no such file, meaning no node has ever
/// run there.
fn acquire_shared_lock(dir: &Path) -> Result<Option<File>, DataDirError> {
    let path = dir.join(LOCK_FILE);
    let lock = match File::open(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        lock => lock.map_err(io("open", &path))?,
    };
    match lock.try_lock_shared() {
        Ok(()) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Err(DataDirError::InUse { path: dir.into(), owner: read_toml(&lock).ok() }),
        Err(TryLockError::Error(error)) => Err(io("lock", &path)(error)),
    }
}

pub(crate) fn io<'a>(operation: &'static str, path: &'a Path) -> impl FnOnce(std::io::Error) -> DataDirError + 'a {
    move |source| DataDirError::Io { operation, path: path.into(), source }
}

fn read_toml<T: serde::de::DeserializeOwned>(file: &File) -> std::io::Result<T> {
    let text = skein_input::read_text(file, FILE_BYTES_MAX)?;
    toml::from_str(&text).map_err(|error| std::io::Error::other(error.message().to_owned()))
}

/// Writes a file atomically and durably: it appears under its name only when complete, and survives power loss.
pub(crate) fn write_synced(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut draft = path.as_os_str().to_owned();
    draft.push(".new");
    let draft = PathBuf::from(draft);
    let mut file = private::create(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&draft, path)?;
    let dir = path.parent().unwrap_or(Path::new("."));
    File::open(dir)?.sync_all()
}

/// Builds the lock file contents that identify this process, as written before its actual port is known.
pub fn owner_of_this_process(listen: SocketAddr, now: &str) -> Owner {
    Owner { pid: std::process::id(), listen: listen.to_string(), started: now.into() }
}

/// Generates a unique history id.
pub fn new_history() -> HistoryId {
    HistoryId(uuid::Uuid::now_v7().as_u128())
}

/// Generates the history id of a cluster that is restored from `former`, and keeps `kept`. That of a trial is a UUID of
/// version 8 instead of 7, so every node that joins it and every backup of it has the mark.
#[doc(hidden)]
pub fn new_restored_history(former: HistoryId, kept: KeptAccess, is_trial: bool) -> HistoryId {
    let history = kept.mark(new_history(), former);
    if is_trial {
        HistoryId(uuid::Builder::from_u128(history.0).with_version(uuid::Version::Custom).as_uuid().as_u128())
    } else {
        history
    }
}

/// Whether the cluster with this history id was restored with `--trial`.
#[doc(hidden)]
pub fn is_trial(history: HistoryId) -> bool {
    uuid::Uuid::from_u128(history.0).get_version() == Some(uuid::Version::Custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner() -> Owner {
        owner_of_this_process(([127, 0, 0, 1], 7400).into(), "2026-11-23T12:00:00Z")
    }

    #[test]
    fn locking_a_directory_in_use_fails_and_names_the_owning_process() {
        let dir = tempfile::tempdir().unwrap();
        let held = DataDir::lock(dir.path(), &owner()).unwrap();
        let refused = DataDir::lock(dir.path(), &owner()).unwrap_err();
        assert!(matches!(&refused, DataDirError::InUse { owner: Some(found), .. } if *found == owner()));
        let words = format!("is in use by skein pid {} (listening on 127.0.0.1:7400", std::process::id());
        assert!(refused.to_string().contains(&words), "{refused}");
        drop(held);
        DataDir::lock(dir.path(), &owner()).unwrap();
    }

    #[test]
    fn a_descriptor_that_a_child_inherits_does_not_prolong_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let node = DataDir::lock(dir.path(), &owner()).unwrap();
        node.identity(true, "now").unwrap();
        let _inherited = node.lock.try_clone().unwrap();
        drop(node);
        let reader = HeldDataDir::hold(dir.path()).unwrap();
        let _inherited = reader.lock.as_ref().unwrap().try_clone().unwrap();
        drop(reader);
        DataDir::lock(dir.path(), &owner()).unwrap();
    }

    #[test]
    fn readers_share_a_directory_and_change_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("nothing");
        assert!(matches!(HeldDataDir::hold(&missing), Err(DataDirError::NotANodes { .. })) && !missing.exists());
        let node = DataDir::lock(dir.path(), &owner()).unwrap();
        let identity = node.identity(true, "now").unwrap();
        let refused = HeldDataDir::hold(dir.path()).unwrap_err();
        assert!(matches!(&refused, DataDirError::InUse { owner: Some(found), .. } if *found == owner()), "{refused}");
        drop(node);
        let before = std::fs::read(dir.path().join(LOCK_FILE)).unwrap();
        let (one, other) = (HeldDataDir::hold(dir.path()).unwrap(), HeldDataDir::hold(dir.path()).unwrap());
        assert_eq!((one.identity(), other.identity()), (&identity, &identity));
        assert!(matches!(DataDir::lock(dir.path(), &owner()), Err(DataDirError::InUse { .. })));
        assert_eq!(std::fs::read(dir.path().join(LOCK_FILE)).unwrap(), before);
        drop((one, other));
        DataDir::lock(dir.path(), &owner()).unwrap();
    }

    #[test]
    fn a_new_directory_is_accessible_only_to_its_owner() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        let _held = DataDir::lock(&path, &owner()).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn a_stale_lock_file_does_not_prevent_locking() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(LOCK_FILE), "pid = 1\nlisten = \"x\"\nstarted = \"then\"\n".repeat(50)).unwrap();
        let held = DataDir::lock(dir.path(), &owner()).unwrap();
        assert_eq!(read_toml::<Owner>(&File::open(dir.path().join(LOCK_FILE)).unwrap()).unwrap(), owner());
        drop(held);
    }

    #[test]
    fn the_identity_is_created_once_and_persists() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::lock(dir.path(), &owner()).unwrap();
        let first = data.identity(true, "now").unwrap();
        assert_eq!(data.identity(false, "later").unwrap(), first);
        assert!(first.dev && first.node == NodeId(1) && first.history != HistoryId(0));
        let other = tempfile::tempdir().unwrap();
        let other = DataDir::lock(other.path(), &owner()).unwrap().identity(true, "now").unwrap();
        assert_ne!(other.history, first.history);
    }

    #[test]
    fn a_new_directory_has_the_newest_level_and_a_format_that_the_first_release_refuses() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::lock(dir.path(), &owner()).unwrap();
        let identity = data.identity(true, "now").unwrap();
        assert_eq!(identity.level, Level::NEWEST);
        for (level, key, head) in [
            (Level::FIRST, None, "format = 1\nnode = 1\n"),
            (Level::FIRST, Some(7), "format = 2\nnode = 1\n"),
            (Level::SECOND, None, "format = 3\nlevel = 2\nnode = 1\n"),
            (Level::SECOND, Some(7), "format = 3\nlevel = 2\nnode = 1\n"),
        ] {
            let identity = Identity { level, key, ..identity.clone() };
            data.write_identity(&identity).unwrap();
            assert!(std::fs::read_to_string(dir.path().join(NODE_FILE)).unwrap().contains(head), "{head}");
            assert_eq!(data.known_identity().unwrap(), Some(identity));
        }
    }

    #[test]
    fn a_newer_format_version_is_reported_regardless_of_the_other_keys() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(NODE_FILE), format!("format = {}\nnodes = [\"all new\"]\n", FORMAT + 1))
            .unwrap();
        let data = DataDir::lock(dir.path(), &owner()).unwrap();
        assert!(
            matches!(data.identity(false, "now"), Err(DataDirError::NewerFormat { found, .. }) if found == FORMAT + 1)
        );
    }

    #[test]
    fn a_damaged_identity_is_refused_and_left_alone() {
        for text in [
            "",
            "format = 1\n",
            "format = -1\n",
            "format = 1\nnode = 0\nhistory = \"1\"\ndev = true\ncreated = \"\"\n",
            "format = 1\nlevel = 2\nnode = 1\nhistory = \"1\"\ndev = true\ncreated = \"\"\n",
            "format = 3\nnode = 1\nhistory = \"1\"\ndev = true\ncreated = \"\"\n",
            "\u{0}",
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(NODE_FILE);
            std::fs::write(&path, text).unwrap();
            let data = DataDir::lock(dir.path(), &owner()).unwrap();
            assert!(matches!(data.identity(false, "now"), Err(DataDirError::BadIdentity { .. })), "{text:?}");
            assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
        }
    }

    #[test]
    fn no_identity_is_created_for_a_directory_that_already_has_a_journal() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("journal")).unwrap();
        let data = DataDir::lock(dir.path(), &owner()).unwrap();
        assert!(matches!(data.identity(false, "now"), Err(DataDirError::NoIdentity { .. })));
    }

    #[test]
    fn a_directory_that_cannot_be_created_is_reported() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let refused = DataDir::lock(&file.path().join("data"), &owner()).unwrap_err();
        assert!(matches!(refused, DataDirError::Io { operation: "create", .. }), "{refused}");
    }
}
