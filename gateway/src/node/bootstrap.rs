//! How a node gets its id. The first node creates the cluster, and each other node asks to join: the first node while
//! the cluster is being created, and any node once it runs.
//!
//! ```text
//! DATA/founding.toml    on the first node: like cluster.toml, with the initial node count and the nodes admitted so far
//! DATA/placement.toml   on every founder of a cluster with a replica count: that count, and the zones of the founders
//! DATA/joining.toml     on each other node: the key that gets it the same node id on every retry
//! ```
//!
//! Invariants:
//!
//! - A node id is persisted before it is returned to anyone.
//! - No node of a new cluster starts serving until all its nodes have been assigned their ids.
//! - `node.toml` is written last, so an interrupted bootstrap resumes where it stopped.
//! - `founding.toml` and `joining.toml` stay until the shards have opened. Only with `founding.toml` may the sole founder
//!   of a cluster start with an empty journal.
//! - A refused join request changes nothing.
//! - A first node gives up its new cluster if one that runs at `cluster.join` admits it. So the same commands can start it
//!   for the first time and after the loss of its disk.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{HistoryId, NodeId};
use sequencer::cluster::{FoundingPlacement, PLACED_NODES_MAX};
use sequencer::{FounderPolicy, FoundingServer, JoinRequest, Joined, Level, PeerTls, Register, request_join_in_zone};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::certificates::Certificates;
use super::checks::check;
use super::cluster_file::{Bootstrap, ClusterFile, NODES_MAX};
use super::data_dir::{DataDir, DataDirError, has_journal, io, owner_of_this_process, write_synced};
use super::error::StartError;
use super::http_server::HttpServer;
use super::join_request::{JOIN_RETRY_INTERVAL, JoinClient};
use super::keys;
use super::membership::ClusterMemberSetup;
use super::placement_file;
use super::port::BoundPort;
use super::status::StatusSource;
use crate::config::{Config, MemoryPlan};
use crate::edge::http::{Readiness, StatusPage};

pub(super) const FOUNDING_FILE: &str = "founding.toml";
const JOINING_FILE: &str = "joining.toml";
/// How long a joining node waits for the cluster to be reachable. The operator should have started the first node by
/// then.
pub(super) const CLUSTER_UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The contents of `joining.toml`, which identifies a node while it is joining a cluster.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct JoinProgressFile {
    key: String,
    /// The cluster's history id, known once a node id has been assigned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
}

/// Begins bootstrapping a cluster of `wanted` nodes, and sets up the configured data directory for the cluster's first
/// node. Every node will hold every shard.
pub fn found_cluster(config: &Config, wanted: u16, now: &str) -> Result<ClusterFile, StartError> {
    prepare_first_node(config, wanted, None, now)
}

/// Like [`found_cluster`], for a cluster in which each shard lives on `replicas` of the nodes, in distinct zones.
pub fn found_placed_cluster(config: &Config, wanted: u16, replicas: u8, now: &str) -> Result<ClusterFile, StartError> {
    prepare_first_node(config, wanted, Some(replicas), now)
}

/// Checks the size of a new cluster. If it has a replica count, returns its placement with only the first node.
pub(super) fn first_placement(
    config: &Config,
    wanted: u16,
    replicas: Option<u8>,
) -> Result<Option<FoundingPlacement>, StartError> {
    let Some(replicas) = replicas else {
        if (1..=NODES_MAX).contains(&usize::from(wanted)) {
            return Ok(None);
        }
        return Err(StartError::new(
            format!("a cluster must have 1 to {NODES_MAX} nodes, not {wanted}"),
            "use --nodes 3, for example, or --replicas 3 for a larger cluster",
        ));
    };
    if !(1..=PLACED_NODES_MAX).contains(&usize::from(wanted)) {
        return Err(StartError::new(
            format!("a cluster with a replica count must have 1 to {PLACED_NODES_MAX} nodes, not {wanted}"),
            "use --nodes 6, for example",
        ));
    }
    let own_zone = vec![(NodeId(1), config.cluster.zone.clone())];
    FoundingPlacement::awaiting(replicas, own_zone, usize::from(wanted) - 1)
        .map(Some)
        .map_err(|why| StartError::new(why.to_string(), "nothing was changed: use --nodes 6 --replicas 3, for example"))
}

fn prepare_first_node(
    config: &Config,
    wanted: u16,
    replicas: Option<u8>,
    now: &str,
) -> Result<ClusterFile, StartError> {
    check(config)?;
    let placement = first_placement(config, wanted, replicas)?;
    let address = own_address(config)?;
    if let Some(tls) = crate::edge::tls::peer_tls(&config.cluster.tls)? {
        tls.check_own(NodeId(1)).map_err(|error| super::error::from_sequencer(error, &config.data_dir))?;
    }
    keys::shared_keys_fingerprint(config)?;
    let lock = DataDir::lock(&config.data_dir, &owner_of_this_process(config.listen, now))?;
    let path = config.data_dir.join(FOUNDING_FILE);
    require_unused_directory(&lock)?;
    if path.exists() || config.data_dir.join(JOINING_FILE).exists() {
        return Err(StartError::new(
            format!("{} belongs to a cluster that is still being bootstrapped", config.data_dir.display()),
            "start the node in this directory with: skein server",
        ));
    }
    let plan = ClusterFile::plan(config.shards_for_new_cluster(wanted), &[address]);
    write_founding_files(&config.data_dir, &plan, Bootstrap { wanted, level: Level::NEWEST }, placement.as_ref())?;
    Ok(plan)
}

/// Stores the founders that the first node has admitted so far.
pub(super) fn write_founding_files(
    dir: &Path,
    plan: &ClusterFile,
    bootstrap: Bootstrap,
    placement: Option<&FoundingPlacement>,
) -> Result<(), DataDirError> {
    placement.map_or(Ok(()), |placement| plan.write_placement(dir, placement))?;
    let path = dir.join(FOUNDING_FILE);
    write_synced(&path, plan.to_toml(Some(bootstrap)).as_bytes()).map_err(io("write", &path))
}

/// Returns the cluster that a data directory belongs to, waiting until all of the cluster's nodes have ids. Returns
/// `None` for a standalone node.
pub(super) async fn wait_for_cluster_of_data_dir(
    config: &Config,
    lock: &DataDir,
    certificates: &Certificates,
    now: &str,
) -> Result<Option<ClusterMemberSetup>, StartError> {
    let peer_tls = certificates.peer_tls_config();
    let tls = peer_tls.as_ref();
    let (dir, file) = (lock.path(), ClusterFile::read(lock.path())?);
    if lock.known_identity()?.is_some() {
        if file.is_none() && !config.cluster.join.is_empty() {
            require_unused_directory(lock)?;
        }
        if file.is_none() {
            remove_bootstrap_files(dir)?;
        }
        return Ok(file.map(ClusterMemberSetup::of));
    }
    let (founding, is_joining) =
        (ClusterFile::read_bootstrap_file(&dir.join(FOUNDING_FILE))?, dir.join(JOINING_FILE).exists());
    let (joined, key) = match founding {
        Some((plan, founding)) => {
            let what = format!("all {} nodes to join the new cluster; start the others with --join", founding.wanted);
            serve_http_during(config, certificates, what, |_| admit_nodes(config, plan, founding, tls)).await?
        }
        None if !config.cluster.join.is_empty() => {
            require_unused_directory(lock)?;
            let what = format!("the cluster at {} to admit this node", config.cluster.join.join(", "));
            let step = |readiness| join(config, dir, tls, readiness, CLUSTER_UNREACHABLE_TIMEOUT);
            serve_http_during(config, certificates, what, step).await?
        }
        None if is_joining => {
            return Err(StartError::new(
                format!("{} has not finished joining a cluster", dir.display()),
                "pass the address of one of that cluster's nodes again: --join ADDR",
            ));
        }
        None => {
            if let Some(tls) = peer_tls.filter(|_| file.is_none() && !has_journal(dir)) {
                super::wiped_member::require_no_sign_of_cluster(config, tls).await?;
            }
            return Ok(file.map(ClusterMemberSetup::of));
        }
    };
    let (member, node, level) = match joined {
        Joined::Running(admission) => (ClusterMemberSetup::admitted(dir, &admission)?, admission.node, admission.level),
        Joined::Founding(register) => founder_setup(register, key)?,
        Joined::FoundingPlaced(register, placement) => {
            let (member, node, level) = founder_setup(register, key)?;
            member.file.write_placement(dir, &placement)?;
            (member, node, level)
        }
        _ => {
            return Err(StartError::new(
                "the cluster sent an unexpected kind of answer to the join request",
                "report this as a bug",
            ));
        }
    };
    member.file.init_locked_directory(lock, node, level, config.dev, now)?;
    Ok(Some(member))
}

/// Returns the setup, the id and the format level of the founder whose data directory has `key`.
pub(super) fn founder_setup(register: Register, key: u128) -> Result<(ClusterMemberSetup, NodeId, Level), StartError> {
    let missing = || StartError::new("the cluster's node list does not include this node", "report this as a bug");
    let node = register.node(key).ok_or_else(missing)?;
    let Register { cluster, shards, nodes, level, .. } = register;
    Ok((ClusterMemberSetup::of(ClusterFile { cluster, shards, nodes }), node, level))
}

/// Serves the HTTP port (health and status) while the bootstrap future `step` runs, which lasts until the operator has
/// started the last node.
pub(super) async fn serve_http_during<T, F: Future<Output = Result<T, StartError>>>(
    config: &Config,
    certificates: &Certificates,
    what: String,
    step: impl FnOnce(Arc<Readiness>) -> F,
) -> Result<T, StartError> {
    let source = StatusSource::without_identity(config, &MemoryPlan::of(config), config.listen);
    let status = Arc::new(move |query| StatusPage::Node(source.status(query)));
    let http_server = HttpServer::open(config, certificates, status)?;
    http_server.readiness.wait_for(what);
    let outcome = step(http_server.readiness.clone()).await;
    http_server.close().await;
    outcome
}

/// Runs on the cluster's first node: assigns node ids until all other nodes have joined, or a running cluster admits it.
async fn admit_nodes(
    config: &Config,
    plan: ClusterFile,
    bootstrap: Bootstrap,
    tls: Option<&PeerTls>,
) -> Result<(Joined, u128), StartError> {
    let (address, common) = (own_address(config)?, keys::shared_keys_fingerprint(config)?);
    let (server, key) = start_founding_server(config, plan, bootstrap, FounderPolicy::SameKeys(common.clone()), tls)?;
    let joined = tokio::select! {
        biased;
        founders = server.founders() => match founders {
            (register, Some(placement)) => Joined::FoundingPlaced(register, placement),
            (register, None) => Joined::Founding(register),
        },
        joined = until_admitted_by_running_cluster(config, JoinRequest { key, address, common }, tls) => joined,
    };
    server.stop().await;
    if let Joined::Running(admission) = &joined {
        tracing::info!("the cluster exists already, so this node joins it");
        write_joining_file(&config.data_dir, key, Some(admission.cluster))?;
        remove_if_exists(&config.data_dir.join(FOUNDING_FILE))?;
    }
    Ok((joined, key))
}

/// Ignores every other answer, because the nodes of a new cluster are not there yet.
async fn until_admitted_by_running_cluster(config: &Config, request: JoinRequest, tls: Option<&PeerTls>) -> Joined {
    loop {
        for address in config.cluster.join.iter().filter(|address| **address != request.address) {
            let answer = request_join_in_zone(address, &request, &config.cluster.zone, None, tls).await;
            if let Ok(joined @ Joined::Running(_)) = answer {
                return joined;
            }
        }
        sleep(JOIN_RETRY_INTERVAL).await;
    }
}

/// Starts assigning node ids. Also returns the key of this node, which is the cluster's first.
pub(super) fn start_founding_server(
    config: &Config,
    plan: ClusterFile,
    Bootstrap { wanted, level }: Bootstrap,
    policy: FounderPolicy,
    tls: Option<&PeerTls>,
) -> Result<(FoundingServer, u128), StartError> {
    let first = plan.nodes.first().cloned();
    let first = first.ok_or_else(|| StartError::new("founding.toml lists no nodes", "bootstrap the cluster again"))?;
    let register = Register { cluster: plan.cluster, shards: plan.shards, wanted, nodes: plan.nodes, level };
    let dir = config.data_dir.clone();
    let placement =
        placement_file::read(&dir, register.cluster, usize::from(wanted).saturating_sub(register.nodes.len()))?;
    let keep = move |register: &Register, placement: Option<&FoundingPlacement>| {
        let Register { cluster, shards, wanted, nodes, level } = register.clone();
        write_founding_files(&dir, &ClusterFile { cluster, shards, nodes }, Bootstrap { wanted, level }, placement)
            .map_err(std::io::Error::other)
    };
    let listener = BoundPort::bind(config.cluster.listen, "cluster.listen")?.listen()?;
    let server =
        FoundingServer::start(listener, (register, placement), first.node, policy, tls.cloned(), Box::new(keep));
    Ok((server.map_err(|error| super::error::from_sequencer(error, &config.data_dir))?, first.key))
}

/// Runs on a joining node: asks to join and, if the cluster is new, waits until every node has an id. If this node is
/// not assigned an id, its data directory is left unchanged.
async fn join(
    config: &Config,
    dir: &Path,
    tls: Option<&PeerTls>,
    readiness: Arc<Readiness>,
    patience: Duration,
) -> Result<(Joined, u128), StartError> {
    let (address, common) = (own_address(config)?, keys::shared_keys_fingerprint(config)?);
    let (key, mut cluster) = load_or_create_join_key(dir)?;
    let (addresses, request) = (config.cluster.join.clone(), JoinRequest { key, address, common });
    let client = JoinClient {
        addresses,
        request,
        zone: config.cluster.zone.clone(),
        former_key: None,
        tls: tls.cloned(),
        readiness,
    };
    let joined = request_join_until_all_joined(&client, dir, &mut cluster, patience).await;
    if joined.is_err() && cluster.is_none() {
        remove_bootstrap_files(dir)?;
    }
    Ok((joined?, key))
}

async fn request_join_until_all_joined(
    client: &JoinClient,
    dir: &Path,
    cluster: &mut Option<HistoryId>,
    patience: Duration,
) -> Result<Joined, StartError> {
    let (key, mut there) = (client.request.key, 0);
    loop {
        let joined = client.retry_until_admitted_or_refused(patience).await?;
        let register = match &joined {
            Joined::Founding(register) | Joined::FoundingPlaced(register, _) => register,
            Joined::Running(admission) => {
                record_or_check_admitting_cluster(dir, key, cluster, admission.cluster)?;
                return Ok(joined);
            }
            _ => return Ok(joined),
        };
        record_or_check_admitting_cluster(dir, key, cluster, register.cluster)?;
        if register.is_complete() {
            return Ok(joined);
        }
        client.readiness.wait_for(format!("all {} nodes to join the new cluster", register.wanted));
        if register.nodes.len() != there {
            there = register.nodes.len();
            let node = register.node(key).map_or(0, |node| node.0);
            tracing::info!(
                node,
                there,
                wanted = register.wanted,
                "admitted to the cluster; waiting for the other nodes"
            );
        }
        sleep(JOIN_RETRY_INTERVAL).await;
    }
}

/// The address at which other nodes reach this one. A wildcard listen address cannot be used.
pub(super) fn own_address(config: &Config) -> Result<String, StartError> {
    let listen = config.cluster.listen;
    if config.cluster.address.is_empty() && (listen.ip().is_unspecified() || listen.port() == 0) {
        let what = format!("cluster.listen is {listen}, which other nodes cannot connect to");
        return Err(StartError::new(what, "set cluster.address to HOST:PORT"));
    }
    Ok(config.cluster_address())
}

/// Rejects a data directory that already contains data or a node identity.
pub(super) fn require_unused_directory(lock: &DataDir) -> Result<(), StartError> {
    let dir = lock.path();
    let what = match lock.known_identity()? {
        Some(_) if ClusterFile::read(dir)?.is_some() => "belongs to a cluster node",
        Some(_) => "belongs to a standalone node",
        None if has_journal(dir) => return Err(DataDirError::NoIdentity { path: dir.into() }.into()),
        None => return Ok(lock.require_finished()?),
    };
    Err(StartError::new(format!("{} already {what}", dir.display()), "use an empty --data-dir (it may contain keys/)"))
}

/// Returns the key that identifies this data directory in join requests, generating it on first use.
pub(super) fn load_or_create_join_key(dir: &Path) -> Result<(u128, Option<HistoryId>), StartError> {
    let path = dir.join(JOINING_FILE);
    let text = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let key = rand::random();
            write_joining_file(dir, key, None)?;
            return Ok((key, None));
        }
        text => text.map_err(io("read", &path))?,
    };
    let number = |text: &str| u128::from_str_radix(text, 16).ok();
    let joining: Option<JoinProgressFile> = toml::from_str(&text).ok();
    let known = joining.and_then(|joining| {
        let cluster = joining.cluster.map(|cluster| number(&cluster).map(HistoryId));
        Some((number(&joining.key)?, cluster.map_or(Some(None), |cluster| cluster.map(Some))?))
    });
    known.ok_or_else(|| StartError::new(format!("cannot parse {}", path.display()), "use an empty --data-dir"))
}

/// Records which cluster first admitted this node, and fails if a different cluster responds later.
fn record_or_check_admitting_cluster(
    dir: &Path,
    key: u128,
    known: &mut Option<HistoryId>,
    cluster: HistoryId,
) -> Result<(), StartError> {
    match *known {
        Some(known) if known == cluster => Ok(()),
        Some(known) => Err(StartError::new(
            format!(
                "--join names a node of cluster {:032x}, but this node was admitted to cluster {:032x}",
                cluster.0, known.0
            ),
            "set --join to a node of the cluster that admitted this node, or use an empty --data-dir",
        )),
        None => {
            *known = Some(cluster);
            write_joining_file(dir, key, Some(cluster))
        }
    }
}

fn write_joining_file(dir: &Path, key: u128, cluster: Option<HistoryId>) -> Result<(), StartError> {
    let (path, hex) = (dir.join(JOINING_FILE), |number: u128| format!("{number:032x}"));
    let joining = JoinProgressFile { key: hex(key), cluster: cluster.map(|cluster| hex(cluster.0)) };
    let body = toml::to_string(&joining).expect("the contents of joining.toml serialize to TOML");
    let text = format!("# Identifies this node while it joins a cluster. Removed once it has joined.\n{body}");
    Ok(write_synced(&path, text.as_bytes()).map_err(io("write", &path))?)
}

/// Whether the data directory belongs to the first node of a new cluster, and that node has not opened its shards yet.
pub(super) fn is_founding(dir: &Path) -> bool {
    dir.join(FOUNDING_FILE).exists()
}

/// Removes `founding.toml` and `joining.toml`, which are obsolete once the node's shards have opened.
pub(super) fn remove_bootstrap_files(dir: &Path) -> Result<(), StartError> {
    [FOUNDING_FILE, JOINING_FILE].into_iter().try_for_each(|name| remove_if_exists(&dir.join(name)))
}

pub(super) fn remove_if_exists(path: &Path) -> Result<(), StartError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(io("remove", path)(error).into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use skein_test_support::reserve_port;

    use super::*;

    #[tokio::test]
    async fn a_failed_join_names_the_addresses_and_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        keys::create_dev_keys(dir.path()).unwrap();
        let names = || -> Vec<_> { dir.path().read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect() };
        let before = names();
        let closed = reserve_port().to_string();
        let mut config = Config { data_dir: dir.path().into(), ..Config::dev() };
        config.cluster.listen = ([127, 0, 0, 1], 7512).into();
        config.cluster.join = vec![closed.clone()];
        let refused = join(&config, dir.path(), None, Arc::new(Readiness::starting()), Duration::ZERO).await;
        let refused = refused.err().unwrap().to_string();
        assert!(refused.contains("no node of the cluster is reachable") && refused.contains(&closed), "{refused}");
        assert_eq!(names(), before);
    }
}
