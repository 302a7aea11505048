//! `skein server --recover`: a node that serves only the requests of a recovery, until that releases it.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::id::NodeId;
use logstore::io::volume;
use parking_lot::Mutex;
use sequencer::restore::bootstrap::Planted;
use sequencer::restore::survivor::in_place::{Description, Host, Member, Participant, Plan};
use sequencer::{ClusterNode, Level};
use tokio::sync::oneshot;

use super::directory::{RecoveryFile, remove_state_stores, replace_journal, require_cluster_node};
use super::peers::{known_nodes, recovery_port};
use crate::config::{Config, MemoryPlan};
use crate::node::bootstrap::{own_address, require_unused_directory, serve_http_during};
use crate::node::certificates::Certificates;
use crate::node::checks::check;
use crate::node::cluster_file::ClusterFile;
use crate::node::data_dir::{DataDir, DataDirError, Identity, known_identity, owner_of_this_process, write_identity};
use crate::node::error::{StartError, from_sequencer};
use crate::node::port::BoundPort;
use crate::node::{keys, membership, placement_file, space};

/// Takes part in a recovery from a lost majority, with the configured data directory, which may be empty. Returns once
/// the directory belongs to the recovered cluster, and the node can start.
#[doc(hidden)]
#[inline(never)]
pub fn wait_for_recovery(config: &Config) -> BoxFuture<'_, Result<(), StartError>> {
    Box::pin(async move {
        check(config)?;
        own_address(config)?;
        keys::open_existing(config)?;
        let (dir, certificates) = (&config.data_dir, Certificates::load(&config.tls, &config.cluster.tls)?);
        let (release, released) = oneshot::channel();
        let (host, stored) = WaitingDirectory::open(config, &certificates, release)?;
        let port = recovery_port(config, tokio::runtime::Handle::current())?;
        let participant =
            Participant::new(logstore::io::real(dir), Box::new(host), Arc::new(port.clone()), stored.as_deref())
                .map_err(|_| RecoveryFile::invalid(dir))?;
        let listener = BoundPort::bind(config.cluster.listen, "cluster.listen")?.listen()?;
        let serving =
            port.serve(listener, Arc::new(move |request| participant.answer(request)), released.map(drop).boxed());
        let failed = |error| StartError::new(format!("cannot serve cluster.listen: {error}"), "start the node again");
        let what = "`skein cluster recover --nodes` to finish".to_owned();
        serve_http_during(config, &certificates, what, |_| async { serving.await.map_err(failed) }).await
    })
}

struct WaitingDirectory {
    config: Config,
    now: String,
    certified_node: Option<NodeId>,
    /// The directory's lock, and the signal that ends the wait. `None` once the node is released.
    held: Mutex<Option<(DataDir, oneshot::Sender<()>)>>,
}

impl WaitingDirectory {
    /// Locks and checks the directory. Also returns the progress of an interrupted recovery.
    fn open(
        config: &Config,
        certificates: &Certificates,
        release: oneshot::Sender<()>,
    ) -> Result<(WaitingDirectory, Option<Vec<u8>>), StartError> {
        let now = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
        let (dir, config) = (&config.data_dir, MemoryPlan::of(config).effective());
        let lock = DataDir::lock(dir, &owner_of_this_process(config.listen, &now))?;
        membership::refuse_removed_directory(dir)?;
        let stored = stored_progress(dir)?;
        let identity = lock.known_identity()?;
        match &identity {
            Some(identity) => require_cluster_node(&config, identity)?,
            None if stored.is_some() => {}
            // Such as an unfinished restore, whose files the recovery would delete.
            None if volume::contents(&dir.join("segments")).is_ok_and(|shards| !shards.is_empty()) => {
                return Err(DataDirError::NotEmpty { path: dir.clone(), found: "segments".into() }.into());
            }
            None => require_unused_directory(&lock).and_then(|()| space::require_disk_space_for_new_node(&config))?,
        }
        let certified_node = certificates.peer_tls_config().map(|tls| {
            let node = identity.map(|identity| identity.node).or_else(|| tls.certified_node()).unwrap_or(NodeId(1));
            tls.check_own(node).map(|()| node).map_err(|error| from_sequencer(error, dir))
        });
        let (certified_node, held) = (certified_node.transpose()?, Mutex::new(Some((lock, release))));
        Ok((WaitingDirectory { config, now, certified_node, held }, stored))
    }

    fn description(&self) -> Result<Description, StartError> {
        let (config, dir) = (&self.config, &self.config.data_dir);
        let free_bytes = space::available_bytes(dir);
        let empty = Description {
            node: self.certified_node,
            address: own_address(config)?,
            zone: config.cluster.zone.clone(),
            free_bytes: free_bytes.saturating_sub(space::journal_bytes(config)),
            ..Description::default()
        };
        let Some(Identity { node, history, level, .. }) = known_identity(dir)? else { return Ok(empty) };
        Ok(Description {
            node: Some(node),
            history: Some(history),
            level: level.0,
            free_bytes,
            founding_replicas: placement_file::read(dir, history, 0)?.map(|placement| placement.replicas),
            peers: known_nodes(dir, history)?.into_iter().map(|peer| (peer.node, peer.address)).collect(),
            ..empty
        })
    }

    fn become_founder(&self, plan: &Plan, own: &Member, shards: &[Planted]) -> Result<(), StartError> {
        let dir = &self.config.data_dir;
        replace_journal(&self.config, own.node, shards)?;
        let listed =
            |member: &Member| ClusterNode { node: member.node, address: member.address.clone(), key: member.key };
        let nodes = plan.members.iter().map(listed).collect();
        let file = ClusterFile { cluster: plan.history, shards: plan.table.founders(), nodes };
        plan.placement().map_or(Ok(()), |placement| file.write_placement(dir, &placement))?;
        file.write_table(dir, &plan.table)?;
        file.write(dir)?;
        let identity = Identity {
            node: own.node,
            history: plan.history,
            dev: self.config.dev,
            created: known_identity(dir)?.map_or_else(|| self.now.clone(), |old| old.created),
            restored_from: Some(plan.former_history),
            key: Some(own.key),
            level: Level(plan.level),
        };
        Ok(write_identity(dir, &identity)?)
    }

    /// Runs `change`, unless the directory is no longer locked.
    fn while_held(&self, change: impl FnOnce() -> Result<(), StartError>) -> sequencer::Result<()> {
        match &*self.held.lock() {
            Some(_) => change().map_err(to_coordinator),
            None => Err(to_coordinator("the node has finished its recovery")),
        }
    }
}

impl Host for WaitingDirectory {
    fn describe(&self) -> sequencer::Result<Description> {
        self.description().map_err(to_coordinator)
    }

    fn store(&self, progress: &[u8]) -> sequencer::Result<()> {
        let (file, dir) = (RecoveryFile::InPlace { progress: STANDARD.encode(progress) }, &self.config.data_dir);
        self.while_held(|| file.write(dir).and_then(|()| remove_state_stores(dir)))
    }

    fn install(&self, plan: &Plan, node: NodeId, shards: &[Planted]) -> sequencer::Result<()> {
        let own = plan.member(node)?;
        self.while_held(|| self.become_founder(plan, own, shards))
    }

    fn release(&self) -> sequencer::Result<()> {
        self.while_held(|| RecoveryFile::remove(&self.config.data_dir))?;
        // The lock is dropped first, and then the sender, which ends the wait.
        *self.held.lock() = None;
        Ok(())
    }
}

fn stored_progress(dir: &std::path::Path) -> Result<Option<Vec<u8>>, StartError> {
    match RecoveryFile::read(dir)? {
        Some(RecoveryFile::InPlace { progress }) => {
            STANDARD.decode(progress).map(Some).map_err(|_| RecoveryFile::invalid(dir))
        }
        Some(other) => Err(other.unfinished(dir)),
        None => Ok(None),
    }
}

fn to_coordinator(error: impl ToString) -> sequencer::Error {
    sequencer::Error::Recovery { what: error.to_string() }
}
