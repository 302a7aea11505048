//! Rejoining: a cluster node whose journal is corrupt or missing joins again under its own id, and copies the shards
//! from its peers. It proves its identity with its key. It then gets a new key and a new generation number, which
//! distinguishes its new replicas from the lost ones.
//!
//! ```text
//! 1. rejoining.toml    stores the old and the new key, so that a retry gets the same answer
//! 2. the admission     the cluster admits the node, only while the other nodes have a quorum
//! 3. damaged/          receives the old journal/, segments/ and store/
//! 4. peers.toml, cluster.toml, and finally node.toml with the new key are written
//! ```
//!
//! Invariants: no replica is touched before the admission. A rejoin that is interrupted before `node.toml` is written
//! resumes at the next start, and so does one that got no answer.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use logstore::io::{private, volume};
use sequencer::{Admission, ClusterNode, JoinRequest, Joined, Level, PeerList};
use serde::{Deserialize, Serialize};

use super::{CachedPeers, ClusterMemberSetup, Hex, REPLICA_DIRS, read_toml, write_toml};
use crate::node::bootstrap::{CLUSTER_UNREACHABLE_TIMEOUT, own_address, remove_if_exists};
use crate::node::data_dir::{Identity, io, write_identity};
use crate::node::error::StartError;
use crate::node::join_request::{JoinClient, JoinFailure};
use crate::node::{PreparedNode, keys, level, peer_address};

const REJOINING_FILE: &str = "rejoining.toml";
/// The directory that holds a rejoining node's old, damaged replicas until its new replicas have caught up.
pub(super) const DAMAGED_DIR: &str = "damaged";

/// How a node's replicas became unusable.
#[derive(Clone, Copy)]
pub(super) enum ReplicaLossCause {
    /// The journal is corrupt.
    Corrupt,
    /// The journal holds no replica of any shard.
    Missing,
}

/// The contents of `rejoining.toml`, the file that a node keeps while it rejoins its cluster after losing its replicas.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct RejoinFile {
    former_key: Hex,
    key: Hex,
}

impl ReplicaLossCause {
    /// How long to wait for the cluster to admit this node again. If its journal is corrupt, the node gives up after a
    /// timeout, because the operator may have to repair the journal instead. If its journal is missing, the node has no
    /// alternative to rejoining, so it waits forever.
    fn readmission_timeout(self) -> Duration {
        match self {
            ReplicaLossCause::Corrupt => CLUSTER_UNREACHABLE_TIMEOUT,
            ReplicaLossCause::Missing => Duration::MAX,
        }
    }
}

impl PreparedNode {
    /// Rejoins the cluster to get new replicas in place of those that this node has lost. Fails with `cause` if no peer
    /// can supply them.
    pub(super) async fn rejoin(
        &mut self,
        member: &ClusterMemberSetup,
        loss: ReplicaLossCause,
        cause: StartError,
    ) -> Result<ClusterMemberSetup, StartError> {
        let can_rejoin = self.identity.level >= Level::FIFTH && !self.peer_addresses(member)?.is_empty();
        let Some(former_key) = self.identity.key.filter(|_| can_rejoin) else { return Err(cause) };
        tracing::error!("{}; asking the cluster for new replicas", cause.what);
        let rejoining = RejoinFile { former_key: Hex(former_key), key: Hex(rand::random()) };
        let (client, path) = (self.join_client(member, rejoining)?, self.config.data_dir.join(REJOINING_FILE));
        write_toml(&path, "Identifies this node while it asks for new replicas.", &rejoining)
            .map_err(io("write", &path))?;
        let joined = request_first_readmission(&client, loss.readmission_timeout(), &path, cause).await?;
        self.finish_rejoin(member, rejoining, &self.own_admission(member, joined)?)
    }

    /// Resumes rejoining the cluster, if an earlier process started to rejoin and did not finish.
    pub(super) async fn resume_rejoin(
        &mut self,
        member: &ClusterMemberSetup,
    ) -> Result<Option<ClusterMemberSetup>, StartError> {
        let path = self.config.data_dir.join(REJOINING_FILE);
        match read_toml::<RejoinFile>(&path)? {
            Some(rejoining) if Some(rejoining.former_key.0) == self.identity.key => {
                // Keep the `REJOINING_FILE` after a failure. An earlier run of this node may already have been admitted
                // to the cluster with the key in that file.
                let remedy = format!("start again, or remove {} to use the old replicas", path.display());
                let joined = self
                    .join_client(member, rejoining)?
                    .retry_until_admitted_or_refused(ReplicaLossCause::Corrupt.readmission_timeout())
                    .await;
                let joined = joined.map_err(|failure| StartError::new(StartError::from(failure).what, remedy))?;
                let admission = self.own_admission(member, joined)?;
                self.finish_rejoin(member, rejoining, &admission).map(Some)
            }
            Some(_) => remove_if_exists(&path).map(|()| None),
            None => Ok(None),
        }
    }

    fn finish_rejoin(
        &mut self,
        member: &ClusterMemberSetup,
        rejoining: RejoinFile,
        admission: &Admission,
    ) -> Result<ClusterMemberSetup, StartError> {
        let dir = self.config.data_dir.clone();
        move_replicas_to_damaged_dir(&dir)?;
        // Keep the addresses in `cluster.toml`, because they may be proxies that only this node uses.
        let mut file = member.file.clone();
        file.nodes.iter_mut().filter(|one| one.node == admission.node).for_each(|own| own.key = rejoining.key.0);
        let member = ClusterMemberSetup { file, ..ClusterMemberSetup::admitted(&dir, admission)? };
        member.file.write(&dir)?;
        let level = self.level.get().max(admission.level);
        self.identity = Identity { key: Some(rejoining.key.0), level, ..self.identity.clone() };
        write_identity(&dir, &self.identity)?;
        self.level = level::directory_level_handle(&dir, &self.identity);
        remove_if_exists(&dir.join(REJOINING_FILE))?;
        Ok(member)
    }

    fn join_client(&self, member: &ClusterMemberSetup, rejoining: RejoinFile) -> Result<JoinClient, StartError> {
        let own = self.known_peers(member)?.nodes.into_iter().find(|one| one.node == self.identity.node);
        let address = peer_address::new_address(&self.config).or(own.map(|own| own.address));
        let address = address.map_or_else(|| own_address(&self.config), Ok)?;
        Ok(JoinClient {
            addresses: self.peer_addresses(member)?,
            request: JoinRequest {
                key: rejoining.key.0,
                address,
                common: keys::shared_keys_fingerprint(&self.config)?,
            },
            zone: self.config.cluster.zone.clone(),
            former_key: Some(rejoining.former_key.0),
            tls: self.certificates.peer_tls_config(),
            readiness: self.http_server.readiness.clone(),
        })
    }

    /// Checks that the response to a join request admits this node, under its existing id, to the cluster that it
    /// already belongs to.
    fn own_admission(&self, member: &ClusterMemberSetup, joined: Joined) -> Result<Admission, StartError> {
        match joined {
            Joined::Running(admission)
                if (admission.cluster, admission.node) == (member.file.cluster, self.identity.node) =>
            {
                Ok(admission)
            }
            _ => Err(StartError::new(
                "a peer's address belongs to a node of another cluster",
                "set --join to a running node of this cluster",
            )),
        }
    }

    /// The addresses of the other nodes that this node knows, and those given with `--join`.
    fn peer_addresses(&self, member: &ClusterMemberSetup) -> Result<Vec<String>, StartError> {
        let peers = self.known_peers(member)?;
        let address = |peer: &ClusterNode| {
            let seed =
                member.file.nodes.iter().find(|seed| seed.node == peer.node && !peers.moved.contains(&seed.node));
            seed.unwrap_or(peer).address.clone()
        };
        let others = peers.nodes.iter().filter(|peer| peer.node != self.identity.node).map(address);
        let mut addresses: Vec<String> = others.collect();
        let given: Vec<_> = self.config.cluster.join.iter().filter(|one| !addresses.contains(one)).cloned().collect();
        addresses.extend(given);
        Ok(addresses)
    }

    /// The newest list of the cluster's nodes that this node has stored.
    fn known_peers(&self, member: &ClusterMemberSetup) -> Result<PeerList, StartError> {
        let cached = CachedPeers::read(&self.config.data_dir, member.file.cluster)?;
        Ok(cached.map_or_else(|| PeerList::new(0, member.file.nodes.clone(), Vec::new()), |cached| cached.list))
    }
}

/// Asks the cluster to readmit this node with new replicas, using the new key in `key_file`. That file is deleted only
/// if the cluster refuses. After a timeout it is kept, because the cluster may have recorded the key and would then
/// accept no other.
async fn request_first_readmission(
    client: &JoinClient,
    patience: Duration,
    key_file: &Path,
    cause: StartError,
) -> Result<Joined, StartError> {
    let (failure, remedy) = match client.retry_until_admitted_or_refused(patience).await {
        Ok(joined) => return Ok(joined),
        Err(JoinFailure::Refused(failure)) => {
            remove_if_exists(key_file)?;
            (failure, cause.remedy)
        }
        Err(JoinFailure::TimedOut(failure)) => (
            failure,
            format!("start again to repeat the request, or remove {} and {}", key_file.display(), cause.remedy),
        ),
    };
    Err(StartError::new(format!("{}; the cluster has not supplied new replicas: {}", cause.what, failure.what), remedy))
}

/// Moves the replicas into [`DAMAGED_DIR`]. A directory that is a mount point cannot be moved, and is emptied instead.
fn move_replicas_to_damaged_dir(dir: &Path) -> Result<(), StartError> {
    let damaged = dir.join(DAMAGED_DIR);
    private::create_dir_all(&damaged).map_err(io("create", &damaged))?;
    for name in REPLICA_DIRS.into_iter().filter(|name| dir.join(name).exists()) {
        let (from, to) = (dir.join(name), damaged.join(name));
        volume::clear(&to).map_err(io("remove", &to))?;
        match std::fs::rename(&from, &to) {
            Err(error) if matches!(error.kind(), ErrorKind::ResourceBusy | ErrorKind::CrossesDevices) => {
                volume::clear(&from).map_err(io("empty", &from))?;
            }
            moved => moved.map_err(io("move", &from))?,
        }
    }
    tracing::warn!(path = %damaged.display(), "the old replicas are set aside until the new ones have caught up");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::edge::http::Readiness;

    #[tokio::test]
    async fn the_new_key_is_kept_if_the_answer_to_a_rejoin_is_lost() {
        let peer = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = peer.local_addr().unwrap().to_string();
        tokio::spawn(async move { while peer.accept().await.is_ok() {} });
        let client = JoinClient {
            addresses: vec![address.clone()],
            request: JoinRequest { key: 2, address, common: String::new() },
            zone: String::new(),
            former_key: Some(1),
            tls: None,
            readiness: Arc::new(Readiness::starting()),
        };
        let key_file = tempfile::NamedTempFile::new().unwrap();
        let cause = StartError::new("the journal is corrupt", "repair it");
        let failed = request_first_readmission(&client, Duration::ZERO, key_file.path(), cause).await;
        assert!(failed.is_err_and(|error| error.remedy.contains("start again")));
        assert!(key_file.path().exists());
    }
}
