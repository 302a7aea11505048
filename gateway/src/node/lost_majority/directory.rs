//! What a recovery changes in a data directory, apart from the segments.

use std::fs::File;
use std::path::{Path, PathBuf};

use logstore::id::{NodeId, ShardId};
use logstore::io::{private, volume};
use sequencer::restore::bootstrap::{self, Planted};
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::node::bootstrap::{remove_bootstrap_files, remove_if_exists};
use crate::node::checks::require_matching_dev_mode;
use crate::node::data_dir::{DataDirError, Identity, io, write_synced};
use crate::node::error::{StartError, from_sequencer};

pub(super) const RECOVERY_FILE: &str = "recovery.toml";
/// Far above what the plan of the largest cluster needs.
const RECOVERY_FILE_BYTES_MAX: u64 = 64 << 20;

/// The contents of `recovery.toml`.
#[derive(Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub(super) enum RecoveryFile {
    OneNode {
        history: String,
        key: String,
        /// The data directories of the other survivors.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        with: Vec<PathBuf>,
    },
    InPlace {
        /// The plan and the stage, in base64.
        progress: String,
    },
}

impl RecoveryFile {
    pub(super) fn read(dir: &Path) -> Result<Option<RecoveryFile>, StartError> {
        let path = dir.join(RECOVERY_FILE);
        let text = match skein_input::read_file(&path, RECOVERY_FILE_BYTES_MAX) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(io("read", &path))?,
        };
        toml::from_str(&text).map(Some).map_err(|_| RecoveryFile::invalid(dir))
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), StartError> {
        let path = dir.join(RECOVERY_FILE);
        let body = toml::to_string(self).expect("the contents of recovery.toml serialize to TOML");
        let text = format!("# `skein cluster recover` has not finished: run it again. Do not edit or remove.\n{body}");
        Ok(write_synced(&path, text.as_bytes()).map_err(io("write", &path))?)
    }

    pub(super) fn remove(dir: &Path) -> Result<(), StartError> {
        remove_if_exists(&dir.join(RECOVERY_FILE))?;
        Ok(sync_dir(dir)?)
    }

    pub(super) fn invalid(dir: &Path) -> StartError {
        let what = format!("cannot parse {}", dir.join(RECOVERY_FILE).display());
        StartError::new(what, "recover from a copy of the directory, or restore a backup")
    }

    /// The error for any use of `dir` but to continue this recovery.
    pub(super) fn unfinished(&self, dir: &Path) -> StartError {
        let remedy = match self {
            RecoveryFile::OneNode { .. } => "run `skein cluster recover` again",
            RecoveryFile::InPlace { .. } => {
                "start the node with --recover, and run `skein cluster recover --nodes` again"
            }
        };
        StartError::new(format!("the recovery of {} from a lost majority was interrupted", dir.display()), remedy)
    }
}

/// Fails if the data directory's recovery from a lost majority of nodes was interrupted.
pub(in crate::node) fn require_no_unfinished_recovery(dir: &Path) -> Result<(), StartError> {
    RecoveryFile::read(dir)?.map_or(Ok(()), |file| Err(file.unfinished(dir)))
}

pub(super) fn require_cluster_node(config: &Config, identity: &Identity) -> Result<(), StartError> {
    require_matching_dev_mode(config, identity)?;
    if identity.key.is_none() {
        let what = format!("{} belongs to a standalone node, which needs no majority", config.data_dir.display());
        return Err(StartError::new(what, "start it with: skein server"));
    }
    Ok(())
}

/// Removes the state stores and search indexes, which may hold erased text. They are rebuilt from the segments.
pub(super) fn remove_state_stores(dir: &Path) -> Result<(), StartError> {
    clear(&dir.join("store"))?;
    clear(&dir.join(sequencer::SearchFilesLease::DIRECTORY))?;
    Ok(sync_dir(dir)?)
}

/// Removes the old journal and cluster map, and creates a journal in which the logs start after `shards`.
pub(super) fn replace_journal(config: &Config, node: NodeId, shards: &[Planted]) -> Result<(), StartError> {
    let dir = config.data_dir.as_path();
    let (segments, journal) = (dir.join("segments"), dir.join("journal"));
    remove_state_stores(dir)?;
    remove_bootstrap_files(dir)?;
    clear(&journal)?;
    clear(&dir.join(logstore::segment::shard_dir(ShardId::META)))?;
    for path in [&segments, &journal, dir] {
        private::create_dir_all(path).map_err(io("create", path))?;
        sync_dir(path)?;
    }
    let options = logstore::JournalOptions { salt_seed: rand::random(), ..config.journal_options() };
    bootstrap::plant(&logstore::io::real(dir), options, node, shards).map_err(|error| from_sequencer(error, dir))
}

fn clear(path: &Path) -> Result<(), DataDirError> {
    volume::clear(path).map_err(io("remove", path))
}

fn sync_dir(dir: &Path) -> Result<(), DataDirError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io("sync", dir))
}
