//! Node composition: the only place where all components are wired together.
//!
//! Startup order: lock → identity → keys → ports → journal → shards → services → live delivery (`Tails`) → gateway. A
//! graceful shutdown runs in reverse order.
//!
//! [`Node`] runs the core role, with or without a gateway, and [`GatewayNode`] runs a gateway alone. [`data_dir`],
//! [`new_data_dir`], [`cluster_file`] and [`cluster_ca`] manage a node's files. Each private module sets up one part.
//!
//! Invariants:
//!
//! - Nothing is read or written until the data directory is locked.
//! - No client is accepted until every acknowledged message has been recovered.
//! - On shutdown, the data directory's lock is released last.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use fanout::hook::Hooks;
use fanout::push::{self, PushOptions};
use fanout::service::Services;
use fanout::tail::Tails;
use futures::future::{BoxFuture, OptionFuture, join};
use logstore::id::NodeId;
use logstore::io::Written;
use logstore::{Executor, Journal, JournalOptions};
use sequencer::{Clock, NodeLevel, Sequencer, SequencerOptions, Startup, SystemClock};
use tokio::task::JoinHandle;

use self::certificates::Certificates;
use self::checks::{
    check, inconsistent_cluster_files_error, require_matching_dev_mode, require_matching_history_id,
    require_matching_segments,
};
use self::credentials::Credentials;
use self::data_dir::{DataDir, HeldDataDir, Identity, owner_of_this_process};
use self::http_server::HttpServer;
use self::keys::NodeKeys;
use self::port::BoundPort;
use self::providers::open_issuers;
use self::reload::CoreReloadTargets;
use self::status::StatusSource;
use self::webhooks::WebhookClients;
use crate::auth::{RegistrationPolicy, Verifier};
use crate::backend::combined::{CombinedCore, NodeLinks};
use crate::backend::handlers::cluster::serve_peers;
use crate::backend::handlers::{
    ClusterPresence, maintain_watches, publish_presence_changes, save_last_seen_at_shutdown,
    save_last_seen_periodically,
};
use crate::backend::link::LinkServer;
use crate::backend::local::about::NodeInfo;
use crate::backend::local::{LocalCore, auditor, call_access, last_backup};
use crate::backend::settings::Settings;
use crate::config::{Config, MemoryPlan, RoleName};
use crate::edge::http::StatusPage;
use crate::edge::session::Gateway;

mod before_send;
mod bootstrap;
mod certificate_names;
mod certificates;
mod checks;
pub mod cluster_ca;
pub mod cluster_file;
mod credentials;
pub mod data_dir;
mod error;
mod fitness;
mod http_server;
mod ipconf;
mod join_request;
mod keys;
mod level;
mod lost_majority;
mod media;
mod membership;
mod memory;
pub mod new_data_dir;
mod peer_address;
mod placement_file;
mod port;
mod probe;
mod providers;
mod recovery_mode;
mod reload;
#[doc(hidden)]
pub mod restore;
mod seed;
mod settings;
mod space;
mod splits_file;
mod standalone_gateway;
mod status;
mod stored_shards;
mod trial;
mod validity;
mod warnings;
mod webhooks;
mod wiped_member;

#[doc(hidden)]
pub use crate::edge::http::observe_waiting;
pub use bootstrap::{found_cluster, found_placed_cluster};
pub use error::StartError;
pub use keys::{ConfiguredFilesReport, check_files, create_dev_keys, create_keys, inspect_files};
pub use lost_majority::Survivor;
#[doc(hidden)]
pub use lost_majority::{ClusterRecovery, wait_for_recovery};
pub use membership::{convert_to_cluster, is_removed_directory};
pub use peer_address::peer_address_mismatch;
pub use providers::{open_provider, open_providers};
pub use reload::{Reloader, is_read_once};
pub use seed::{DEMO_ACCOUNTS, DEMO_GROUP};
pub use standalone_gateway::GatewayNode;
pub use stored_shards::memory_plan_for_data_dir;
pub use validity::CertificateReport;

/// The exit code after a failed disk write or sync. The process exits because it can no longer assume that its
/// in-memory state is on disk.
pub const EXIT_DISK_FAILED: i32 = 70;

/// A running node.
pub struct Node {
    config: Config,
    identity: Identity,
    client_addr: SocketAddr,
    http_addr: SocketAddr,
    components: Arc<StorageAndDelivery>,
    http_server: HttpServer,
    /// The accept loop, if the process has the gateway role.
    accepting: Option<JoinHandle<()>>,
    reloader: Reloader,
    // Declared last: fields are dropped in order, and the lock must outlive everything else.
    lock: DirectoryLock,
}

/// The kind of lock that a node holds on its data directory.
enum DirectoryLock {
    /// An exclusive lock.
    Exclusive(DataDir),
    /// A shared lock on the data directory, held by a node that only reads it.
    Shared(#[expect(dead_code, reason = "held until it is dropped")] HeldDataDir),
}

/// A node that is partway through startup: everything is set up except its shards.
struct PreparedNode {
    config: Config,
    identity: Identity,
    plan: MemoryPlan,
    level: NodeLevel,
    lock: DirectoryLock,
    keys: NodeKeys,
    certificates: Arc<Certificates>,
    /// The port for client connections. `None` unless the process has the gateway role.
    client_port: Option<BoundPort>,
    /// The port for standalone gateways, if enabled.
    gateways_port: Option<BoundPort>,
    client_addr: SocketAddr,
    http_addr: SocketAddr,
    status: Arc<StatusSource>,
    http_server: HttpServer,
    clock: Arc<dyn Clock>,
}

/// The parts of a node that store and deliver messages.
struct StorageAndDelivery {
    journal: Journal,
    /// Counters of the bytes that this node has written to its data files since it started.
    written: Arc<Written>,
    sequencer: Arc<Sequencer>,
    services: Arc<Services>,
    tails: Arc<Tails>,
    gateway: Arc<Gateway>,
    /// The server that accepts connections from standalone gateways, if enabled.
    gateways: Option<LinkServer>,
    /// The deliveries to this node's gateway, and to other nodes.
    links: NodeLinks,
    /// The request backend, which `gateway` keeps alive.
    backend: Weak<LocalCore>,
}

impl Node {
    /// Starts a node. Returns once the node is accepting clients.
    pub async fn start(config: Config) -> Result<Node, StartError> {
        Node::start_boxed(config).await
    }

    /// Returns the startup future boxed, because the body of an `async fn` is compiled again in every crate that awaits
    /// it, together with every task it spawns. For this function, that would be the whole server.
    #[inline(never)]
    fn start_boxed(config: Config) -> BoxFuture<'static, Result<Node, StartError>> {
        Box::pin(Node::open(config))
    }

    async fn open(config: Config) -> Result<Node, StartError> {
        check(&config)?;
        let now = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
        let lock = DataDir::lock(&config.data_dir, &owner_of_this_process(config.listen, &now))?;
        lost_majority::require_no_unfinished_recovery(&config.data_dir)?;
        membership::refuse_removed_directory(&config.data_dir)?;
        wiped_member::refuse_marked_directory(&config.data_dir)?;
        // Check the dev mode setting and the key files before creating the node's identity, so that nothing is created
        // for a node that will not start.
        match lock.known_identity()? {
            Some(identity) => require_matching_dev_mode(&config, &identity)?,
            None => {
                lock.require_finished()?;
                space::require_disk_space_for_new_node(&MemoryPlan::of(&config).effective())?;
            }
        }
        checks::warn_if_exposed(&config);
        // Open the push providers and token issuers now, so that invalid credentials are reported at startup and not at
        // the first push notification.
        drop((open_providers(&config)?, open_issuers(&config, Arc::new(SystemClock))?));
        let (keys, certificates) =
            (keys::open(&config)?, Certificates::load(&config.tls, &config.cluster.tls)?.start_expiry_monitor());
        let cluster = bootstrap::wait_for_cluster_of_data_dir(&config, &lock, &certificates, &now).await?;
        let identity = match (&cluster, lock.known_identity()?) {
            (Some(_), None) => {
                return Err(inconsistent_cluster_files_error(
                    &config,
                    "the directory has cluster.toml but no node.toml",
                ));
            }
            _ => lock.identity(config.dev, &now)?,
        };
        if cluster.is_none() && identity.key.is_some() {
            return Err(inconsistent_cluster_files_error(
                &config,
                "the node belongs to a cluster, but cluster.toml is missing",
            ));
        }
        // A joining node has only now learned its number of shards.
        let plan = stored_shards::load_memory_plan(config).await?;
        let config = plan.effective();
        let mut ready = PreparedNode::new(config, &plan, identity, DirectoryLock::Exclusive(lock), keys, certificates)?;
        if let DirectoryLock::Exclusive(lock) = &mut ready.lock {
            lock.set_owner(&owner_of_this_process(ready.client_addr, &now))?;
        }
        let written = Arc::new(Written::default());
        let (journal, sequencer) = match cluster {
            Some(member) => ready.open_member(member, &written).await?,
            None => ready.open_standalone(&written).await?,
        };
        require_matching_history_id(sequencer.history(), &ready.identity, &ready.config.data_dir)?;
        sequencer.limit_memory(plan.shard_memory_budget());
        sequencer.limit_entries(ready.config.entries_per_second());
        let scrub_interval = Some(ready.config.sequencer.scrub_interval.0).filter(|interval| !interval.is_zero());
        sequencer.schedule_scrubs(scrub_interval, ready.config.sequencer.scrub_bytes_per_second.0);
        level::reconcile_format_levels(&ready.level, &sequencer).await?;
        ready.serve(journal, written, sequencer).await
    }

    /// The address that clients connect to. For a node without the gateway role, the address that standalone gateways
    /// connect to.
    pub fn client_addr(&self) -> SocketAddr {
        self.client_addr
    }

    /// The address for standalone gateways, if enabled.
    pub fn gateways_addr(&self) -> Option<SocketAddr> {
        self.components.gateways.as_ref().and_then(LinkServer::address)
    }

    /// The address of the HTTP port, for health checks and metrics.
    pub fn http_addr(&self) -> SocketAddr {
        self.http_addr
    }

    /// The address of the admin listener, if `admin_listen` is set.
    pub fn admin_addr(&self) -> Option<SocketAddr> {
        self.http_server.admin_addr
    }

    /// The address of the metrics listener, if `metrics_listen` is set.
    #[doc(hidden)]
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        self.http_server.metrics_addr
    }

    /// The node's data directory.
    pub fn data_dir(&self) -> &Path {
        &self.config.data_dir
    }

    /// The path of the admin key.
    pub fn admin_key_file(&self) -> PathBuf {
        self.config.admin_key_file()
    }

    /// The cluster's history id, which changes when the cluster is restored from a backup.
    pub fn history(&self) -> logstore::id::HistoryId {
        self.identity.history
    }

    /// The services, for making user and admin requests without a connection.
    pub fn services(&self) -> &Arc<Services> {
        &self.components.services
    }

    /// The shards, for in-process inspection.
    pub fn sequencer(&self) -> &Arc<Sequencer> {
        &self.components.sequencer
    }

    /// The handle that replaces the node's certificates and keys.
    pub fn reloader(&self) -> Reloader {
        self.reloader.clone()
    }

    /// Shuts down gracefully: asks clients to reconnect elsewhere, finishes requests in flight, and stops. All
    /// acknowledged writes are already synced to disk.
    pub async fn drain(self) {
        drop(self.stop().await);
    }

    /// Shuts down like [`Node::drain`], and returns the lock on the data directory.
    async fn stop(self) -> DirectoryLock {
        let Node { components, http_server, accepting, lock, .. } = self;
        let drain_others = |limit| OptionFuture::from(components.gateways.as_ref().map(|others| others.drain(limit)));
        let drained = http_server.drain(|limit| join(components.gateway.drain(limit), drain_others(limit)));
        join(Box::pin(save_last_seen_at_shutdown(&components.backend)), drained).await;
        components.links.stop_serving();
        auditor::store_summaries(&components.backend).await;
        components.services.receipts.flush().await;
        components.tails.shutdown().await;
        components.sequencer.shutdown().await;
        if let Some(accepting) = accepting {
            accepting.abort();
        }
        let journal = components.journal.clone();
        if tokio::task::spawn_blocking(move || journal.close()).await.is_err() {
            tracing::error!("closing the journal panicked");
        }
        http_server.close().await;
        lock
    }
}

impl PreparedNode {
    /// Binds the node's ports and starts the HTTP server, so that `/healthz` responds during the rest of startup.
    fn new(
        config: Config,
        plan: &MemoryPlan,
        identity: Identity,
        lock: DirectoryLock,
        keys: NodeKeys,
        certificates: Arc<Certificates>,
    ) -> Result<PreparedNode, StartError> {
        let is_gateway = config.has_role(RoleName::Gateway);
        let client_port = is_gateway.then(|| BoundPort::bind(config.listen, "listen")).transpose()?;
        let gateways_port = config.core.listen.map(|listen| BoundPort::bind(listen, "core.listen")).transpose()?;
        let client_addr = client_port.as_ref().or(gateways_port.as_ref()).map_or(config.listen, |port| port.addr);
        memory::log_and_export_memory_budget(plan);
        let status = Arc::new(StatusSource::new(&config, plan, &identity, client_addr));
        let asked = status.clone();
        let http_server =
            HttpServer::open(&config, &certificates, Arc::new(move |query| StatusPage::Node(asked.status(query))))?;
        let http_addr = http_server.addr;
        let clock = Arc::new(SystemClock);
        Ok(PreparedNode {
            plan: plan.clone(),
            level: level::directory_level_handle(&config.data_dir, &identity),
            config,
            identity,
            lock,
            keys,
            certificates,
            client_port,
            gateways_port,
            client_addr,
            http_addr,
            status,
            http_server,
            clock,
        })
    }

    /// Opens the journal and the shards of a node that is not in a cluster.
    async fn open_standalone(&self, written: &Arc<Written>) -> Result<(Journal, Arc<Sequencer>), StartError> {
        let (config, startup) = (&self.config, Startup::default());
        require_matching_segments(config, &self.identity).await?;
        self.http_server.readiness.wait_for("the journal to be recovered");
        let journal = recover_journal(config, written.clone()).await?;
        let journal = journal.map_err(|error| error::from_logstore(error, &config.data_dir))?;
        let progress = startup.clone();
        self.http_server.readiness.set_wait_reason_source(move || progress.waiting_for());
        let (options, from) = (sequencer_options(config, &self.identity), self.identity.restored_from);
        let opened =
            Sequencer::open_restored_reporting(options, from, journal.clone(), self.clock.clone(), &startup).await;
        Ok((journal, opened.map_err(|error| error::from_sequencer(error, &config.data_dir))?))
    }

    /// Builds the layers above the shards and starts accepting clients.
    async fn serve(
        self,
        journal: Journal,
        written: Arc<Written>,
        sequencer: Arc<Sequencer>,
    ) -> Result<Node, StartError> {
        let credentials = Credentials::default();
        let core = self.core(&sequencer, &credentials)?;
        serve_peers(&core);
        serve_backup_uploads(&self.config, &sequencer);
        tokio::spawn(publish_presence_changes(Arc::downgrade(&core)));
        tokio::spawn(maintain_watches(Arc::downgrade(&core)));
        self.http_server.spawn_until_closed(save_last_seen_periodically(Arc::downgrade(&core)));
        let backend = Arc::downgrade(&core);
        tokio::spawn(auditor::store_summaries_periodically(backend.clone()));
        // A trial has old members, and may be configured with the real cluster's LiveKit.
        if !data_dir::is_trial(sequencer.history()) {
            tokio::spawn(call_access::check_participants_periodically(backend.clone()));
        }
        start_push(&self.config, &core, &credentials)?;
        self.http_server.spawn_until_closed(last_backup::export_time(Arc::downgrade(&sequencer)));
        let PreparedNode {
            config,
            identity,
            lock,
            keys,
            certificates,
            client_port,
            gateways_port,
            client_addr,
            http_addr,
            status,
            http_server,
            ..
        } = self;
        let (tokens, tls) = (keys.tokens.clone(), certificates.client_port_tls());
        let (services, tails) = (core.services.clone(), core.tails.clone());
        let log_level = core.settings.log_level.subscribe();
        settings::follow(&core);
        let (gateway, links) = start_gateway(&config, &core, tokens, &http_server);
        ipconf::start_ipconf_on_core_node(&config, client_addr, &http_server, &gateway, &core);
        let gateways = match gateways_port {
            Some(port) => Some(LinkServer::serve(port.listen()?, certificates.peer_tls_config(), core, identity.node)),
            None => None,
        };
        let components = Arc::new(StorageAndDelivery {
            journal,
            written,
            sequencer,
            services,
            tails,
            gateway,
            gateways,
            links,
            backend,
        });
        status.running(&components);
        let shards = Arc::downgrade(&components.sequencer);
        http_server.readiness.set_wait_reason_source(move || {
            let shards = shards.upgrade()?;
            shards.waiting_for().or_else(|| shards.replicas_waiting_for())
        });
        membership::announce_to_gateways(&components, &identity).await;
        // Only one node of a cluster needs to create the demo accounts. That takes every shard, so it serves meanwhile.
        let seeds = config.dev && !components.sequencer.is_read_only() && identity.node == NodeId(1);
        if seeds && identity.key.is_none() {
            seed::seed(&components.services, false).await.map_err(error::from_demo_data_error)?;
        }
        let listener = client_port.map(BoundPort::listen).transpose()?;
        let accepting = listener.map(|listener| tokio::spawn(components.gateway.clone().serve(listener, tls)));
        if accepting.is_some() {
            http_server.calls.set_gateway(&components.gateway);
        }
        if seeds
            && identity.key.is_some()
            && let Err(fault) = seed::seed(&components.services, true).await
        {
            accepting.iter().for_each(JoinHandle::abort);
            return Err(error::from_demo_data_error(fault));
        }
        http_server
            .readiness
            .serve(probe::readiness_probes(components.sequencer.clone(), identity.node), "shards cannot commit")
            .await;
        let member = identity.key.map(|_| identity.node);
        let core = Some(CoreReloadTargets { keys, credentials, member, components: Arc::downgrade(&components) });
        let reloader = Reloader { certificates, core, log_level };
        let node =
            Node { config, identity, client_addr, http_addr, components, http_server, accepting, reloader, lock };
        membership::follow_cluster_map(&node);
        Ok(node)
    }

    /// Builds the in-process request backend (`LocalCore`) on top of the shards, and starts its background tasks.
    fn core(&self, sequencer: &Arc<Sequencer>, credentials: &Credentials) -> Result<Arc<LocalCore>, StartError> {
        let (config, node, http_addr) = (&self.config, self.identity.node, self.http_addr);
        // Use the cluster's clock, not this machine's, because the time from this clock is sent to clients.
        let clock = sequencer.clock();
        let limits = Arc::new(config.limits.clone());
        let hashing_bytes = MemoryPlan::of(config).password_hashing_bytes();
        let services = Arc::new(Services::with_hashing_memory(sequencer.clone(), limits.clone(), hashing_bytes));
        let tails = Tails::start(sequencer.clone(), limits);
        let settings = Settings::new(config, services.limits().clone());
        services.find_devices_in(tails.clone());
        services.streams.push_pieces_to(&tails);
        services.calls.serve(config.calls.timeouts(), &tails);
        self.keys.tokens.follow_history(sequencer.history());
        let is_trial = data_dir::is_trial(sequencer.history());
        if is_trial {
            tracing::warn!("{}", trial::NOTICE);
        } else if let Some(before) = before_send::open(config, clock.clone(), credentials)? {
            services.ask_first(before);
        }
        let mut files = None;
        if !sequencer.is_read_only() {
            services.retain_by(config.retention.policy());
            start_search(config, &services)?;
            let key = self.keys.media_urls.clone();
            files = media::start_media_store(config, key, node, sequencer, &services, &self.http_server)?;
        }
        self.http_server.transfers.serve(files.clone().map(|files| files as _));
        let issuers = providers::issuers(config, clock.clone(), credentials)?;
        let about = NodeInfo::of(config, node, http_addr);
        if !sequencer.nodes().is_empty() {
            let files = files.as_ref().map(Arc::downgrade).unwrap_or_default();
            tokio::spawn(media::publish_metadata(about.clone(), Arc::downgrade(sequencer), files));
        }
        let mut webhooks = WebhookClients::open(config, clock.clone(), credentials)?;
        webhooks.is_trial = is_trial;
        let warnings = warnings::of_node(&self.certificates, &settings, files.as_ref(), is_trial);
        Ok(Arc::new(LocalCore {
            warnings,
            services,
            tails,
            sequencer: sequencer.clone(),
            tokens: self.keys.tokens.clone(),
            limits: settings.limits.clone(),
            settings,
            clock,
            registration: Arc::new(RegistrationPolicy::new(&config.auth)).into(),
            issuers,
            call_access: providers::call_access(config, credentials)?,
            deletion: config.auth.deletion,
            allows_encryption: config.encryption.allowed,
            dev: self.identity.dev,
            exports: Arc::default(),
            audit_samples: Default::default(),
            act_as_quotas: Default::default(),
            hooks: Hooks::start(sequencer.clone(), Arc::new(webhooks)),
            about,
            level: self.level.clone(),
            files,
            followers: Default::default(),
            directory: self.http_server.directory.clone(),
            ailment: Default::default(),
            count_connections: Default::default(),
        }))
    }
}

/// Starts the search indexes, or deletes them if search is off: erasures would not reach them.
fn start_search(config: &Config, services: &Services) -> Result<(), StartError> {
    let started = match config.search.enabled {
        true => services.search.start_indexing(config.data_dir.clone(), config.sequencer.drop_within.0),
        false => fanout::delete_search_indexes(&config.data_dir),
    };
    started.map_err(|error| {
        let dir = config.data_dir.join(sequencer::SearchFilesLease::DIRECTORY);
        StartError::new(format!("cannot use {}: {error}", dir.display()), "delete it; it holds only search indexes")
    })
}

/// Creates the node's gateway, and starts the deliveries to it. In a cluster, they may come from other nodes.
fn start_gateway(
    config: &Config,
    core: &Arc<LocalCore>,
    tokens: Arc<dyn Verifier>,
    http: &HttpServer,
) -> (Arc<Gateway>, NodeLinks) {
    let (combined, has_clients) = (CombinedCore::<Gateway>::new(core.clone()), config.has_role(RoleName::Gateway));
    let gateway = Gateway::new(combined.clone(), tokens, &core.settings, &http.limits, core.clock.clone());
    let links = combined.start(&gateway, has_clients);
    if !core.sequencer().nodes().is_empty() {
        fitness::watch_node(http, core.clone(), &gateway, has_clients.then_some(combined));
    }
    (gateway, links)
}

/// Lets this node send its part of a backup straight to an object store.
fn serve_backup_uploads(config: &Config, sequencer: &Sequencer) {
    let uploads = Arc::new(fanout::PresignedUploads::new(config.webhook.plain_http_hosts.clone()));
    sequencer.upload_parts_with(Box::new(move |url, bytes| {
        let uploads = uploads.clone();
        Box::pin(async move { uploads.put(&url, bytes).await })
    }));
}

/// Starts push notifications for devices that are not connected.
fn start_push(config: &Config, core: &Arc<LocalCore>, credentials: &Credentials) -> Result<(), StartError> {
    let providers = providers::providers(config, credentials, data_dir::is_trial(core.sequencer.history()))?;
    let there = Arc::new(ClusterPresence(Arc::downgrade(core)));
    let (services, limits) = (core.services.clone(), Arc::new(config.limits.clone()));
    services.devices.wake_by(providers.clone());
    push::start(services, &core.sequencer, providers, there, limits, PushOptions::default());
    Ok(())
}

fn sequencer_options(config: &Config, identity: &Identity) -> SequencerOptions {
    let of = &config.sequencer;
    SequencerOptions {
        node: identity.node,
        shards: config.shards,
        history: identity.history,
        entry_bytes_max: of.entry_bytes_max.bytes(),
        entries_in_flight: of.entries_in_flight,
        queue_commands_max: of.queue_commands_max,
        queue_bytes_max: of.queue_bytes_max.bytes(),
        tail_bytes: of.tail_bytes.bytes(),
        seal_bytes: of.seal_bytes.0,
        seal_age: of.seal_age.0,
        unsealed_bytes_max: of.unsealed_bytes_max.0,
        seal_bytes_per_second: of.seal_bytes_per_second.0,
        keeps_sealed: config.journal.keep_for_backups,
        merge_inputs: of.merge_inputs,
        drop_within: of.drop_within.0,
        // Files stay in a store that is turned off.
        has_media: true,
        row_cache_bytes: of.row_cache_bytes.0,
        block_cache_bytes: of.block_cache_bytes.0,
    }
}

/// The configured journal options, plus a random salt and the threads on which files are prepared.
fn journal_options(config: &Config) -> JournalOptions {
    let runtime = tokio::runtime::Handle::current();
    JournalOptions {
        salt_seed: rand::random(),
        executor: Executor::new(move |job| drop(runtime.spawn_blocking(job))),
        ..config.journal_options()
    }
}

/// Recovers the journal on a blocking thread, because recovery reads every entry that has not yet been moved to segment
/// files. The outer error means that the recovery panicked.
async fn recover_journal(config: &Config, written: Arc<Written>) -> Result<logstore::Result<Journal>, StartError> {
    let (root, options) = (config.data_dir.clone(), journal_options(config));
    let opening = tokio::task::spawn_blocking(move || {
        let disk = logstore::io::counted(logstore::io::real(&root), written);
        Journal::open(disk, options, Box::new(stop_process))
    });
    opening
        .await
        .map_err(|panic| StartError::new(format!("opening the journal failed: {panic}"), "report this as a bug"))
}

/// Exits the process after a failed disk write or sync. The kernel may have dropped the unwritten data, so a successful
/// retry would not prove that the data is on disk.
fn stop_process(error: &logstore::Error) {
    tracing::error!(%error, "a disk write or sync failed; stopping the node without acknowledging pending writes");
    let words =
        format!("skein: stopped because a disk write or sync failed ({error}); check the disk, then start again\n");
    // stderr may be closed, never read, or on the disk that failed. Writing this message must not block the process
    // from exiting.
    let (written, is_written) = std::sync::mpsc::channel();
    let write = move || written.send(std::io::Write::write_all(&mut std::io::stderr(), words.as_bytes())).is_ok();
    drop(std::thread::Builder::new().spawn(write));
    let _ = is_written.recv_timeout(std::time::Duration::from_secs(1));
    std::process::exit(EXIT_DISK_FAILED);
}

#[cfg(test)]
mod tests;
