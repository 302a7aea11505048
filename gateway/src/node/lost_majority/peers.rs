//! How the nodes of a recovery find and trust each other.

use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

use logstore::id::HistoryId;
use sequencer::ClusterNode;
use sequencer::restore::survivor::in_place::RecoveryPort;
use tokio::runtime::Handle;

use crate::auth::KeyFile;
use crate::config::Config;
use crate::node::cluster_file::ClusterFile;
use crate::node::error::StartError;
use crate::node::membership::CachedPeers;

/// Timeout for the connection that tests whether another node still runs.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Only a process with the same token key and admin key can call the port, or be called through it.
pub(super) fn recovery_port(config: &Config, runtime: Handle) -> Result<RecoveryPort, StartError> {
    let keys = [*KeyFile::load(&config.token_key_file())?.secret(), *KeyFile::load(&config.admin_key_file())?.secret()];
    Ok(RecoveryPort::new(crate::edge::tls::peer_tls(&config.cluster.tls)?, keys.as_flattened(), runtime))
}

/// The nodes of a cluster, as the node in `dir` last saw them.
pub(super) fn known_nodes(dir: &Path, cluster: HistoryId) -> Result<Vec<ClusterNode>, StartError> {
    Ok(match CachedPeers::read(dir, cluster)? {
        Some(cached) => cached.list.nodes,
        None => ClusterFile::read(dir)?.map(|file| file.nodes).unwrap_or_default(),
    })
}

pub(super) fn is_listening(address: &str) -> bool {
    let mut resolved = address.to_socket_addrs().into_iter().flatten();
    resolved.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
}
