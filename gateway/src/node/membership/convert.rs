//! Turns a standalone node into the only node of a cluster, which other nodes can then join.
//!
//! Invariants: the log and the history id do not change, so no device has to sync again. `cluster.toml` is written
//! first, and then the node's key is added to `node.toml`. A node that has only one of the two does not start. An
//! interrupted conversion can be repeated.

use sequencer::{ClusterNode, Level};

use crate::config::Config;
use crate::node::bootstrap::own_address;
use crate::node::checks::{check, require_matching_dev_mode};
use crate::node::cluster_file::ClusterFile;
use crate::node::data_dir::{DataDir, DataDirError, Identity, known_identity, owner_of_this_process};
use crate::node::error::{StartError, from_logstore, from_sequencer};
use crate::node::keys;
use crate::node::stored_shards::standalone_table;

/// Makes the stopped standalone node in the configured data directory a cluster of one node, with all its data. Changes
/// nothing if this was done before.
pub fn convert_to_cluster(config: &Config, now: &str) -> Result<ClusterFile, StartError> {
    check(config)?;
    let (dir, address) = (&config.data_dir, own_address(config)?);
    let not_a_node = || DataDirError::NotANodes { path: dir.clone() };
    // Check that this is a node's directory before locking it, because locking would create the directory if its path
    // were mistyped.
    known_identity(dir)?.ok_or_else(not_a_node)?;
    let lock = DataDir::lock(dir, &owner_of_this_process(config.listen, now))?;
    let identity = lock.known_identity()?.ok_or_else(not_a_node)?;
    if identity.key.is_some() {
        return cluster_file_of_prior_conversion(config, &identity);
    }
    require_convertible(config, &identity)?;
    let table = standalone_table(config).map_err(|error| from_logstore(error, dir))?;
    let own = ClusterNode { node: identity.node, address, key: rand::random() };
    let identity = Identity { key: Some(own.key), ..identity };
    let file = ClusterFile { cluster: identity.history, shards: table.founders(), nodes: vec![own] };
    file.write_table(dir, &table)?;
    file.write(dir)?;
    lock.write_identity(&identity)?;
    Ok(file)
}

/// Returns the cluster file that an earlier conversion of this standalone node wrote. Fails if the node became part of
/// a cluster in any other way.
fn cluster_file_of_prior_conversion(config: &Config, identity: &Identity) -> Result<ClusterFile, StartError> {
    let file = ClusterFile::read(&config.data_dir)?;
    file.filter(|file| file.nodes.len() == 1 && file.peering(identity).is_ok()).ok_or_else(|| {
        StartError::new(
            format!("{} already belongs to node {} of a cluster", config.data_dir.display(), identity.node),
            "nothing was changed: to add a node to that cluster, start the new node with --join",
        )
    })
}

fn require_convertible(config: &Config, identity: &Identity) -> Result<(), StartError> {
    require_matching_dev_mode(config, identity)?;
    if identity.level < Level::FIFTH {
        let (level, needed) = (identity.level, Level::FIFTH);
        return Err(StartError::new(
            format!("the data is at format level {level}, but other nodes can join only from level {needed} on"),
            "nothing was changed: start the node, run `skein cluster upgrade`, stop it, and repeat this command",
        ));
    }
    if let Some(tls) = crate::edge::tls::peer_tls(&config.cluster.tls)? {
        tls.check_own(identity.node).map_err(|error| from_sequencer(error, &config.data_dir))?;
    }
    keys::shared_keys_fingerprint(config).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str = "2026-12-27T09:00:00Z";

    /// Creates the identity and keys of a standalone node at the given format level.
    fn standalone_node(level: Level) -> (tempfile::TempDir, Config, Identity) {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config { data_dir: dir.path().into(), ..Config::dev() };
        config.cluster.listen = ([127, 0, 0, 1], 7512).into();
        keys::create_dev_keys(dir.path()).unwrap();
        let lock = DataDir::lock(dir.path(), &owner_of_this_process(config.listen, NOW)).unwrap();
        let identity = Identity { level, ..lock.identity(true, NOW).unwrap() };
        lock.write_identity(&identity).unwrap();
        (dir, config, identity)
    }

    #[test]
    fn a_conversion_keeps_the_history_id_and_can_be_repeated_after_an_interruption() {
        let (dir, config, standalone) = standalone_node(Level::NEWEST);
        convert_to_cluster(&config, NOW).unwrap();
        crate::node::data_dir::write_identity(dir.path(), &standalone).unwrap();
        let file = convert_to_cluster(&config, NOW).unwrap();
        assert_eq!(convert_to_cluster(&config, NOW).unwrap(), file);
        let member = known_identity(dir.path()).unwrap().unwrap();
        assert_eq!(file.peering(&member).unwrap().cluster, standalone.history);
    }

    #[test]
    fn data_at_an_older_level_and_a_missing_directory_are_refused() {
        let (dir, config, standalone) = standalone_node(Level::FIRST);
        let refused = convert_to_cluster(&config, NOW).unwrap_err().to_string();
        assert!(refused.contains("skein cluster upgrade"), "{refused}");
        assert_eq!(known_identity(dir.path()).unwrap(), Some(standalone));
        assert_eq!(ClusterFile::read(dir.path()).unwrap(), None);
        let missing = Config { data_dir: dir.path().join("missing"), ..config };
        assert!(convert_to_cluster(&missing, NOW).is_err() && !missing.data_dir.exists());
    }
}
