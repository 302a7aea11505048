//! Startup errors, each with a suggested remedy.

use std::io::ErrorKind;
use std::path::Path;

use super::data_dir::DataDirError;
use crate::auth::KeyError;
use crate::edge::tls::TlsError;

/// A startup error: one line that includes the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{what}; {remedy}")]
pub struct StartError {
    /// A description of what prevented startup.
    pub what: String,
    /// The suggested fix.
    pub remedy: String,
}

impl StartError {
    pub(super) fn new(what: impl Into<String>, remedy: impl Into<String>) -> StartError {
        StartError { what: what.into(), remedy: remedy.into() }
    }
}

impl From<DataDirError> for StartError {
    fn from(error: DataDirError) -> StartError {
        let remedy = match &error {
            DataDirError::Io { source, path, .. } => io_remedy(source, path),
            DataDirError::InUse { .. } => "stop that node first, or use another --data-dir".into(),
            DataDirError::NewerFormat { .. } => {
                "start the node with the newer skein version that wrote this data".into()
            }
            DataDirError::BadIdentity { .. } => "restore node.toml from a copy, or use another data directory".into(),
            DataDirError::NotANodes { .. } => "set --data-dir to a node's data directory".into(),
            DataDirError::NotEmpty { .. } => "use a --data-dir that is empty or does not exist".into(),
            DataDirError::Unfinished { .. } => "run the import or restore again, or remove the directory".into(),
            DataDirError::NoIdentity { path } => {
                format!("restore node.toml from a copy, or remove {} to discard its messages", path.display())
            }
        };
        StartError::new(error.to_string(), remedy)
    }
}

impl From<KeyError> for StartError {
    fn from(error: KeyError) -> StartError {
        let remedy = match &error {
            KeyError::Missing { .. } => "create keys with: skein config init-keys --data-dir DIR".into(),
            KeyError::Io { source, path, .. } => io_remedy(source, path),
            KeyError::Exposed { path, .. } => {
                format!("run: chmod 600 {} (in Kubernetes, mount it with defaultMode: 0440)", path.display())
            }
            KeyError::NotAKey { .. } => {
                "restore the key from a copy, or remove the file and run: skein config init-keys --data-dir DIR".into()
            }
        };
        StartError::new(error.to_string(), remedy)
    }
}

impl From<TlsError> for StartError {
    fn from(error: TlsError) -> StartError {
        StartError::new(error.to_string(), "correct tls.cert and tls.key, or cluster.tls")
    }
}

pub(super) fn from_logstore(error: logstore::Error, data_dir: &Path) -> StartError {
    let remedy = match &error {
        logstore::Error::Io { source, .. } => io_remedy(source, data_dir),
        logstore::Error::Rot { .. } | logstore::Error::SegmentRot { .. } => corruption_remedy(data_dir),
        logstore::Error::NewerFormat { .. } => {
            "start the node with the newer skein version that wrote this data".into()
        }
        logstore::Error::MissingSegment { .. }
        | logstore::Error::MissingManifest { .. }
        | logstore::Error::Misplaced { .. }
        | logstore::Error::ManifestRot { .. }
        | logstore::Error::NotOurs { .. } => {
            format!("restore that file from a copy; {}", corruption_remedy(data_dir))
        }
        _ => format!("inspect the contents of {}", data_dir.join("journal").display()),
    };
    StartError::new(error.to_string(), remedy)
}

pub(super) fn from_sequencer(error: sequencer::Error, data_dir: &Path) -> StartError {
    match error {
        sequencer::Error::Log(error) => from_logstore(error, data_dir),
        sequencer::Error::Apart { .. } => StartError::new(
            error.to_string(),
            "nothing was changed: restore journal/ and segments/ from the same copy of the data directory",
        ),
        sequencer::Error::Certificate { .. } => StartError::new(
            error.to_string(),
            "set cluster.tls to the files that skein cluster ca issue created for this node; nothing was changed",
        ),
        sequencer::Error::NotOneOfThem { .. } => StartError::new(
            error.to_string(),
            "nothing was changed: check the addresses and certificates of both nodes",
        ),
        sequencer::Error::Removed { node } => {
            removed_node_error(format!("node {node} was removed from its cluster"), data_dir)
        }
        sequencer::Error::Twin { .. } => StartError::new(
            error.to_string(),
            "nothing was changed: to replace the other node with this one, stop the other node first",
        ),
        other => StartError::new(
            other.to_string(),
            "start again; if the error persists, see the log above for what a shard is waiting for",
        ),
    }
}

/// The error for a node that is started after its removal from the cluster.
pub(super) fn removed_node_error(what: String, data_dir: &Path) -> StartError {
    let dir = data_dir.display();
    StartError::new(
        what,
        format!("delete {dir}; to use this machine again, join with an empty directory as a new node"),
    )
}

/// Returns the advice shown to the operator when the data directory is corrupt.
fn corruption_remedy(data_dir: &Path) -> String {
    let dir = data_dir.display();
    format!(
        "run skein log verify --data-dir {dir} to list the damage, then restore the directory from a copy or a \
         backup; until then, skein server --read-around-damage serves the intact data read-only"
    )
}

pub(super) fn from_demo_data_error(fault: fanout::RequestError) -> StartError {
    let remedy = match fault.code {
        fanout::Code::NoSpace => "free some space on that disk, then start again",
        _ => "start again; if the error persists, use another --data-dir",
    };
    StartError::new(format!("cannot create the demo accounts: {fault}"), remedy)
}

fn io_remedy(error: &std::io::Error, path: &Path) -> String {
    let path = path.display();
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free some space on that disk, then start again".into(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            format!("give this user write access to {path}, or use another --data-dir")
        }
        _ => "fix that error, or use another --data-dir".into(),
    }
}
