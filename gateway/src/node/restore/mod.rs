//! Founds a cluster from a backup. The nodes meet as the founders of any cluster do, and each restores only the shards
//! that it will hold.
//!
//! ```text
//! first node    admits the others --> restores its share --> hears from all, compares --> node.toml --> runs
//! other nodes   get their ids ------> restore their share --> report until the first node runs -------> node.toml
//! ```
//!
//! Invariants:
//!
//! - No node has an identity before every founder has synced its share, and the replicas of each shard are equal. Until
//!   then its directory is marked as unfinished, so a half-restored cluster cannot serve.
//! - A founder with other keys, another backup or other options is refused before it copies anything.
//! - The same command continues after a kill at any moment. The history id and the placement stay the same.

mod roll_call;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use logstore::id::{HistoryId, MediaId, NodeId, ShardId};
use logstore::io::volume;
use sequencer::cluster::FoundingPlacement;
use sequencer::restore::access::KeptAccess;
use sequencer::{FounderPolicy, JoinRequest, Joined, Level, PeerTls, Register, ShardTable};
use tokio::time::sleep;

use self::roll_call::{RollCall, Terms};
use super::bootstrap::{self, FOUNDING_FILE, own_address};
use super::certificates::Certificates;
use super::checks::check;
use super::cluster_file::{Bootstrap, ClusterFile};
use super::data_dir::{Identity, io, known_identity, new_restored_history, owner_of_this_process, write_synced};
use super::error::StartError;
use super::join_request::{JOIN_RETRY_INTERVAL, JoinClient};
use super::new_data_dir::NewDataDir;
use super::{keys, space};
use crate::config::{Config, MemoryPlan};
use crate::edge::http::Readiness;

/// Records the command that restored a directory, so that a restart with the same command is not refused.
const RECEIPT_FILE: &str = "skein.restored";
const RECEIPT_BYTES_MAX: u64 = 64 << 10;
const SAME_OPTIONS: &str =
    "the nodes of a restore need the same backup, keys and release, and the same --save, --at, --shards and --trial";

/// A hash of the contents of each restored replica.
pub type ShardDigests = BTreeMap<ShardId, String>;
/// Durably writes a share's segments, journal and media files, continuing an interrupted call. It may block.
pub type WriteShare = dyn Fn(&Share) -> Result<ShardDigests, String> + Send + Sync;
type Founders = (Register, Option<FoundingPlacement>);

/// The data with which a cluster is founded.
pub struct Backup {
    /// The location and the options, as the operator gave them.
    pub request: String,
    /// One line that names everything on which the restored data depends.
    pub description: String,
    pub history: HistoryId,
    pub is_trial: bool,
    pub kept: KeptAccess,
    pub level: Level,
    /// The shards of the new cluster.
    pub table: ShardTable,
    pub write_share: Arc<WriteShare>,
}

/// How a node takes part in a restore.
#[derive(Clone, Copy)]
pub enum Role {
    /// It is the first of `nodes` founders.
    First { nodes: u16, replicas: Option<u8> },
    /// It joins through the configured addresses.
    Joining,
}

/// The part of a backup that one node restores.
pub struct Share {
    /// The new history id.
    pub history: HistoryId,
    pub node: NodeId,
    /// This node's shards, each with all its voters.
    pub shards: BTreeMap<ShardId, Vec<NodeId>>,
    founders: Vec<NodeId>,
}

impl Share {
    /// The share of a node that restores everything.
    pub fn whole(history: HistoryId, node: NodeId, table: &ShardTable) -> Share {
        Share { history, node, shards: table.live().map(|shard| (shard, vec![node])).collect(), founders: vec![node] }
    }

    fn of(node: NodeId, (register, placement): &Founders, table: &ShardTable) -> Share {
        let founders: Vec<NodeId> = register.nodes.iter().map(|one| one.node).collect();
        let placed = placement.as_ref().map(|placement| placement.voters_by_id(table)).unwrap_or_default();
        let shards = table.live().map(|shard| (shard, placed.get(usize::from(shard.0)).unwrap_or(&founders).clone()));
        let shards = shards.filter(|(_, voters)| voters.contains(&node)).collect();
        Share { history: register.cluster, node, shards, founders }
    }

    /// The node that gets a media file. Fibonacci hashing spreads the files evenly, whatever their ids have in common.
    pub fn media_holder(&self, media: MediaId) -> NodeId {
        let hash = u128::from(media.0.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        self.founders[((hash * self.founders.len() as u128) >> 64) as usize]
    }
}

/// Returns the time at which `dir` was restored, if that was done with the same [`Backup::request`].
pub fn finished_at(dir: &Path, request: &str) -> Result<Option<String>, StartError> {
    let stored = skein_input::read_file(&dir.join(RECEIPT_FILE), RECEIPT_BYTES_MAX).ok();
    let restored = known_identity(dir)?.filter(|identity| stored == Some(receipt(identity.history, request)));
    Ok(restored.map(|identity| identity.created))
}

fn receipt(history: HistoryId, request: &str) -> String {
    format!("{:032x} {request}\n", history.0)
}

/// Restores this node's share of `backup`. Returns once all founders have done so, and the node can start.
#[inline(never)]
pub fn run<'a>(config: &'a Config, role: Role, backup: &'a Backup) -> BoxFuture<'a, Result<(), StartError>> {
    Box::pin(async move {
        check(config)?;
        own_address(config)?;
        let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let dir = NewDataDir::lock(&config.data_dir, &owner_of_this_process(config.listen, &now))?;
        keys::open(config)?;
        let certificates = Certificates::load(&config.tls, &config.cluster.tls)?;
        let terms = Terms { keys: keys::shared_keys_fingerprint(config)?, backup: backup.description.clone() };
        let (tls, what) = (certificates.peer_tls_config(), "the other nodes; start them with --restore and --join");
        let restore = |readiness| Founder { config, backup, dir, terms, tls, readiness, now }.restore(role);
        bootstrap::serve_http_during(config, &certificates, what.into(), restore).await
    })
}

/// A node that is being restored.
struct Founder<'a> {
    config: &'a Config,
    backup: &'a Backup,
    dir: NewDataDir,
    terms: Terms,
    tls: Option<PeerTls>,
    readiness: Arc<Readiness>,
    now: String,
}

impl Founder<'_> {
    async fn restore(self, role: Role) -> Result<(), StartError> {
        let (founders, key) = match role {
            Role::First { nodes, replicas } => self.lead(nodes, replicas).await?,
            Role::Joining => self.follow().await?,
        };
        self.finish(founders, key)
    }

    async fn lead(&self, nodes: u16, replicas: Option<u8>) -> Result<(Founders, u128), StartError> {
        let (plan, founding) = self.load_or_create_plan(nodes, replicas)?;
        let call = Arc::new(RollCall::new(self.terms.clone()));
        let asked = call.clone();
        let policy = FounderPolicy::HeldBack(Box::new(move |founders, request| asked.answer(founders, request)));
        let (server, key) = bootstrap::start_founding_server(self.config, plan, founding, policy, self.tls.as_ref())?;
        call.record_own(key, &self.write_share(&server.founders().await, key).await?);
        let founders = loop {
            let founders = server.founders().await;
            let Some(awaited) = call.awaited(&founders.0) else { break founders };
            self.readiness.wait_for(awaited);
            sleep(JOIN_RETRY_INTERVAL).await;
        };
        server.stop().await;
        let remedy = "run the same binary on every node, and restore into empty directories again";
        call.compare(&founders.0).map_err(|what| StartError::new(what, remedy))?;
        Ok((founders, key))
    }

    fn load_or_create_plan(&self, wanted: u16, replicas: Option<u8>) -> Result<(ClusterFile, Bootstrap), StartError> {
        let placement = bootstrap::first_placement(self.config, wanted, replicas)?;
        let replicas = replicas.map(|count| format!(" --replicas {count}")).unwrap_or_default();
        self.begin_or_continue(&format!("--nodes {wanted}{replicas}"))?;
        if let Some(stored) = ClusterFile::read_bootstrap_file(&self.dir.path().join(FOUNDING_FILE))? {
            return Ok(stored);
        }
        let mut plan = ClusterFile::plan(self.backup.table.founders(), &[own_address(self.config)?]);
        plan.cluster = new_restored_history(self.backup.history, self.backup.kept, self.backup.is_trial);
        let founding = Bootstrap { wanted, level: self.level(placement.as_ref()) };
        bootstrap::write_founding_files(self.dir.path(), &plan, founding, placement.as_ref())?;
        Ok((plan, founding))
    }

    async fn follow(&self) -> Result<(Founders, u128), StartError> {
        let is_first_attempt = self.dir.purpose().is_none();
        self.begin_or_continue("--join")?;
        let (key, _) = bootstrap::load_or_create_join_key(self.dir.path())?;
        let admitted = self.ask_for_founders(key, self.terms.application()).await;
        if admitted.is_err() && is_first_attempt {
            bootstrap::remove_bootstrap_files(self.dir.path())?;
            self.dir.abandon()?;
        }
        let digests = self.write_share(&admitted?, key).await?;
        let founders = self.ask_for_founders(key, self.terms.report(&digests)).await?;
        Ok((founders, key))
    }

    /// Repeats a join request until it is answered with all founders. The first node may be down for any time.
    async fn ask_for_founders(&self, key: u128, common: String) -> Result<Founders, StartError> {
        let client = JoinClient {
            addresses: self.config.cluster.join.clone(),
            request: JoinRequest { key, address: own_address(self.config)?, common },
            zone: self.config.cluster.zone.clone(),
            former_key: None,
            tls: self.tls.clone(),
            readiness: self.readiness.clone(),
        };
        loop {
            let founders = match client.retry_until_admitted_or_refused(Duration::MAX).await {
                Ok(Joined::Founding(register)) => (register, None),
                Ok(Joined::FoundingPlaced(register, placement)) => (register, Some(placement)),
                Ok(_) => return Err(StartError::new("--join names a cluster that already runs", SAME_OPTIONS)),
                Err(failure) => return Err(StartError::new(StartError::from(failure).what, SAME_OPTIONS)),
            };
            if founders.0.is_complete() {
                return Ok(founders);
            }
            self.readiness.wait_for(format!("all {} nodes to join the restore", founders.0.wanted));
            sleep(JOIN_RETRY_INTERVAL).await;
        }
    }

    /// Marks the directory as unfinished. A command with other options does not discard what has been copied.
    fn begin_or_continue(&self, role: &str) -> Result<(), StartError> {
        let (dir, purpose) = (self.dir.path(), format!("{}, with {role}", self.terms.backup));
        let has_data = volume::contents(&dir.join("segments")).is_ok_and(|shards| !shards.is_empty());
        match self.dir.purpose() {
            Some(begun) if begun == purpose => Ok(()),
            Some(begun) if has_data => Err(StartError::new(
                format!("{} holds an unfinished restore of {begun}, not of {purpose}", dir.display()),
                "repeat that restore's options, or remove everything but keys/ from the directory",
            )),
            _ => Ok(self.dir.start_over(&purpose)?),
        }
    }

    async fn write_share(&self, founders: &Founders, key: u128) -> Result<ShardDigests, StartError> {
        let (_, node, _) = bootstrap::founder_setup(founders.0.clone(), key)?;
        let (share, write) = (Share::of(node, founders, &self.backup.table), self.backup.write_share.clone());
        tracing::info!(node = node.0, shards = share.shards.len(), "restoring {}", self.terms.backup);
        self.readiness.wait_for(format!("this node's {} shards to be restored", share.shards.len()));
        let written = tokio::task::spawn_blocking(move || write(&share)).await;
        let written = written.unwrap_or_else(|panic| Err(panic.to_string()));
        let digests = written.map_err(|what| StartError::new(what, "fix that, and run the same command again"))?;
        space::require_disk_space_for_new_node(&MemoryPlan::of(self.config).effective())?;
        tracing::info!("this node's share is restored; waiting for the other nodes");
        Ok(digests)
    }

    fn finish(self, (register, placement): Founders, key: u128) -> Result<(), StartError> {
        let (member, node, _) = bootstrap::founder_setup(register, key)?;
        let (file, dir, level) = (member.file, self.dir.path(), self.level(placement.as_ref()));
        placement.map_or(Ok(()), |placement| file.write_placement(dir, &placement))?;
        file.write_table(dir, &self.backup.table)?;
        file.write(dir)?;
        let path = dir.join(RECEIPT_FILE);
        write_synced(&path, receipt(file.cluster, &self.backup.request).as_bytes()).map_err(io("write", &path))?;
        let (history, dev, restored_from) = (file.cluster, self.config.dev, Some(self.backup.history));
        self.dir.finish_as(Identity { node, history, dev, created: self.now, restored_from, key: Some(key), level })?;
        Ok(())
    }

    /// The new cluster keeps the backup's format level, unless a replica count needs a higher one.
    fn level(&self, placement: Option<&FoundingPlacement>) -> Level {
        placement.map_or(self.backup.level, |_| self.backup.level.max(Level::SIXTH))
    }
}
