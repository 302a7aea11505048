//! The `skein server` command, which runs a node.

use std::net::SocketAddr;

use clap::Args as ClapArgs;
use gateway::config::{Config, MemoryPlan, RoleName};
use gateway::node::restore::{self, Backup, Role};
use gateway::node::{DEMO_ACCOUNTS, DEMO_GROUP, GatewayNode, Node, StartError, peer_address_mismatch};
use tokio::runtime::{Builder, Runtime};

use self::huge_pages::DeferredHugePages;
use self::reload::SighupListener;
use self::web_client::WEB_FILES;
use crate::cli::config::{SourceArgs, environment};
use crate::common::exit::{Failure, Outcome};
use crate::common::signals::ShutdownSignals;
use crate::common::{open_files, optimization};
use crate::data::backup::founder::RestoreArgs;

mod huge_pages;
mod log_throttle;
mod logging;
mod reload;
mod systemd;
#[cfg(feature = "otlp")]
mod traces;
mod web_client;

/// Arguments of `skein server`.
#[derive(ClapArgs)]
#[command(after_help = "\
Examples:
  skein server --dev                                     # a development node, with data in ./skein-data
  skein server --dev --data-dir /tmp/skein --listen 127.0.0.1:0 --http 127.0.0.1:0
  skein config print > skein.toml                        # every key, with its default and meaning
  skein config init-keys --data-dir /var/lib/skein
  skein server --config skein.toml                       # a production node
  skein server --config skein.toml --join 10.0.0.1:7402  # join the cluster of that node
  skein server --config skein.toml --read-around-damage  # read-only recovery of corrupt data
  skein server --dev --set core.listen=127.0.0.1:7403    # also accept standalone gateways
  # Restore a backup onto six nodes: the first, and each of the others
  skein server --config skein.toml --restore s3://backups/skein --nodes 6 --replicas 3
  skein server --config skein.toml --restore s3://backups/skein --join 10.0.0.1:7402
  # A standalone gateway:
  skein server --roles gateway --core 127.0.0.1:7403 --listen 127.0.0.1:7500 --http 127.0.0.1:7501

--dev creates keys in the data directory, adds three demo accounts with published passwords and a group, and
uses smaller files and caches. It listens only on loopback addresses, and still fsyncs every write.

On SIGTERM or SIGINT the node asks clients to reconnect, finishes requests in progress and exits with code 0.
A second signal stops it immediately. On SIGHUP it reloads its certificates, its keys and log.level.
A node that is removed from its cluster deletes its replicas and exits with code 0.

Exit codes: 1 the node cannot start (the message gives the cause and the fix), 70 a write or fsync failed
while running.")]
pub struct Args {
    #[command(flatten)]
    sources: SourceArgs,
    /// Address of a cluster node to join through, if the data directory has not joined yet; may be repeated
    #[arg(long, value_name = "ADDR")]
    join: Vec<String>,
    #[command(flatten)]
    restore: RestoreArgs,
    /// After a lost majority: wait for `skein cluster recover --nodes`, and then start
    #[arg(long, conflicts_with_all = ["restore", "read_around_damage"])]
    recover: bool,
    /// Read-only recovery: serve the intact parts of a corrupt data directory without changing it
    #[arg(long)]
    read_around_damage: bool,
    /// Exit when the parent process, which has this id, does (Linux only)
    #[arg(long, value_name = "PID", hide = true)]
    exit_with_parent: Option<u32>,
    /// Inject a deliberate bug, to test that `skein torture` detects it
    #[cfg(feature = "plants")]
    #[arg(long, value_name = "NAME", hide = true)]
    plant: Option<logstore::plants::Plant>,
}

/// Runs `skein server`.
pub fn run(mut args: Args) -> Outcome {
    args.exit_with_parent.map_or(Ok(()), exit_with_parent)?;
    if !args.join.is_empty() {
        args.sources.set.push(("cluster.join".into(), args.join.join(",")));
    }
    // A standalone gateway stores nothing, so it needs neither `--dev` nor a configuration file.
    let is_alone = args.sources.core.is_some() || args.sources.roles.as_deref() == Some("gateway");
    if !args.sources.dev && args.sources.config.is_none() && !is_alone {
        return Err(Failure::Usage(
            "no configuration given: use skein server --dev, or skein server --config skein.toml (skein config print \
             shows an example)"
                .into(),
        ));
    }
    let config = Config { web_files: &*WEB_FILES, ..args.sources.load()? };
    #[cfg(feature = "plants")]
    args.plant.into_iter().for_each(logstore::plants::plant);
    let level = logging::start(&config)?;
    environment().1.iter().for_each(|warning| tracing::warn!("{warning}"));
    config.value_warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    // Tests run many nodes on saturated CPUs, where a low-priority hash takes seconds. The name lacks the `SKEIN_`
    // prefix, so that it is not taken for a setting, and so that the nodes of a local cluster inherit it.
    if std::env::var_os("TEST_SKEIN_NORMAL_PRIORITY").is_some() {
        fanout::hash_passwords_at_normal_priority();
    }
    // A standalone gateway never resumes them, because it has no large tables that would benefit.
    let huge_pages = DeferredHugePages::new(MemoryPlan::of(&config).effective().process.huge_pages);
    gateway::node::observe_waiting(systemd::report_waiting);
    open_files::grow_descriptor_table(config.limits.connections);
    let runtime = build_runtime(config.process.workers)?;
    crate::allocator::return_free_memory(runtime.handle().clone());
    if let Some((role, backup)) = args.restore.open(&config)?
        && let Err(failure) = runtime.block_on(restore_until_signal(&config, role, &backup))
    {
        // Do not wait for the thread that copies. The same command continues its work.
        runtime.shutdown_background();
        return Err(failure);
    }
    let start = match (args.recover, args.read_around_damage) {
        (true, _) => Start::AfterRecovery,
        (_, true) => Start::AroundDamage,
        _ => Start::Normal,
    };
    runtime.block_on(async {
        let hangups = SighupListener::listen(args.sources, config.clone(), level)?;
        match config.has_role(RoleName::Core) {
            true => serve(config, start, hangups, huge_pages).await,
            false if args.recover => Err(Failure::Usage("a standalone gateway has no data to --recover".into())),
            false => serve_standalone_gateway(config, hangups).await,
        }
    })?;
    // Any remaining tasks belong to connections that did not close in time.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    Ok(())
}

/// Has the kernel kill this process when its parent ends.
fn exit_with_parent(parent: u32) -> anyhow::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    // The parent may have ended before the signal was set.
    anyhow::ensure!(std::os::unix::process::parent_id() == parent, "process {parent} is not this process's parent");
    Ok(())
}

/// Builds a tokio runtime with `workers` threads, or one per CPU core if `workers` is 0. A single worker runs tasks
/// strictly in turn, which improves batching.
fn build_runtime(workers: u16) -> std::io::Result<Runtime> {
    /// How many tasks a busy worker runs before it polls sockets and timers, and resumes the tasks that have yielded.
    /// A proposer yields to let its batch fill, and tokio's default of 61 is less than one task for each shard.
    const EVENT_INTERVAL: u32 = 512;

    let mut builder = if workers == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    if workers > 1 {
        builder.worker_threads(workers.into());
    }
    builder.event_interval(EVENT_INTERVAL);
    builder.on_thread_park(crate::allocator::collect_if_due);
    builder.thread_keep_alive(crate::allocator::IDLE_THREADS_END_AFTER).enable_all().build()
}

async fn restore_until_signal(config: &Config, role: Role, backup: &Backup) -> Outcome {
    let mut signals = ShutdownSignals::listen()?;
    tokio::select! {
        restored = restore::run(config, role, backup) => Ok(restored?),
        () = signals.recv() => Err(Failure::Interrupted),
    }
}

async fn serve(config: Config, start: Start, hangups: SighupListener, huge_pages: DeferredHugePages) -> Outcome {
    let mut signals = ShutdownSignals::listen()?;
    let node = tokio::select! {
        node = start_node(config.clone(), start) => node?,
        // Exit at once on a signal. No connection has been accepted yet, so there is nothing to drain.
        () = signals.recv() => return Ok(()),
    };
    huge_pages.resume();
    tokio::spawn(hangups.serve(node.reloader()));
    let describe = if start == Start::AroundDamage { read_only_start_message } else { start_message };
    print_start_message(&describe(&node, &config), &config);
    systemd::report_ready();
    let is_removed = tokio::select! {
        () = signals.recv() => false,
        () = node.until_removed() => true,
        // Do not drain: nothing more may be acknowledged.
        refusal = node.until_expected_by_cluster() => return Err(refusal.into()),
    };
    systemd::report_stopping();
    if is_removed {
        node.leave().await?;
        tracing::info!("stopped: this node has been removed from the cluster, and has deleted its replicas");
        return Ok(());
    }
    log_draining(&config);
    tokio::select! {
        () = node.drain() => tracing::info!("stopped"),
        () = signals.recv() => return Err(Failure::Interrupted),
    }
    Ok(())
}

/// Runs a standalone gateway.
async fn serve_standalone_gateway(config: Config, hangups: SighupListener) -> Result<(), Failure> {
    let mut signals = ShutdownSignals::listen()?;
    let cores = config.gateway.describe_cores();
    tracing::info!(cores, "starting a standalone gateway; it accepts clients once a core node answers");
    let gateway = tokio::select! {
        gateway = GatewayNode::start(config.clone()) => gateway?,
        () = signals.recv() => return Ok(()),
    };
    tokio::spawn(hangups.serve(gateway.reloader()));
    print_start_message(&gateway_start_message(&gateway, &config, &cores), &config);
    systemd::report_ready();
    signals.recv().await;
    systemd::report_stopping();
    log_draining(&config);
    tokio::select! {
        () = gateway.drain() => tracing::info!("stopped"),
        () = signals.recv() => return Err(Failure::Interrupted),
    }
    Ok(())
}

fn log_draining(config: &Config) {
    let delay = config.drain_delay;
    let first = if delay.0.is_zero() { String::new() } else { format!("serving for another {delay}, then ") };
    tracing::info!("draining: {first}refusing new connections and finishing requests in progress");
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    Normal,
    AroundDamage,
    AfterRecovery,
}

async fn start_node(config: Config, start: Start) -> Result<Node, StartError> {
    if start == Start::AfterRecovery {
        gateway::node::wait_for_recovery(&config).await?;
    }
    if start == Start::AroundDamage { Node::start_around_damage(config).await } else { Node::start(config).await }
}

/// Prints a startup message. A production server first warns if it is not optimized, whatever the log level.
fn print_start_message(message: &str, config: &Config) {
    if !config.dev {
        optimization::warn();
    }
    eprintln!("{message}");
}

/// Builds the startup message: addresses, durability, relaxed dev settings and suggested commands.
fn start_message(node: &Node, config: &Config) -> String {
    let data = std::path::absolute(node.data_dir()).unwrap_or_else(|_| node.data_dir().to_path_buf());
    let tls = if config.has_tls() { "TLS 1.3" } else { "plain TCP" };
    let clients = match config.has_role(RoleName::Gateway) {
        true => format!("  clients     {} ({tls})", node.client_addr()),
        false => format!("  gateways    {}: this core node accepts only gateways, not clients", node.client_addr()),
    };
    let mut lines = vec![
        format!("skein {} is ready{}", env!("CARGO_PKG_VERSION"), if config.dev { ", for development" } else { "" }),
        clients,
        describe_http_listeners(config, node.http_addr(), node.admin_addr(), node.metrics_addr()),
        format!("  data        {}", data.display()),
        "  durability  every acknowledged message is fsynced".into(),
    ];
    if config.serves_web_client() {
        lines.push(format!("  web client  {}://{}/", config.http_scheme(), node.http_addr()));
    }
    if let Some(gateways) = node.gateways_addr().filter(|_| config.has_role(RoleName::Gateway)) {
        lines.push(format!("  gateways    {gateways}: skein server --roles gateway --core {gateways}"));
    }
    if config.dev {
        let tls = if config.has_tls() { "loopback only" } else { "loopback only, no TLS" };
        let names = DEMO_ACCOUNTS.map(|(name, _)| name).join(", ");
        let passwords = DEMO_ACCOUNTS.map(|(_, password)| password).join(", ");
        lines.push(format!("  relaxed     keys generated in {}", data.join("keys").display()));
        lines.push(format!("              demo accounts {names}; passwords {passwords}; group {DEMO_GROUP:?}"));
        lines.push(format!("              {tls}"));
    }
    lines.extend(peer_address_mismatch(config).map(|mismatch| format!("  WARNING     {mismatch}")));
    lines.extend(suggested_commands(node, config).into_iter().map(|line| format!("  {line}")));
    lines.join("\n")
}

/// Builds the lines of a startup message that give the HTTP addresses.
fn describe_http_listeners(
    config: &Config,
    http: SocketAddr,
    admin: Option<SocketAddr>,
    metrics: Option<SocketAddr>,
) -> String {
    let public = format!("  http        {}://{http}  /healthz /readyz", config.http_scheme());
    let metrics = metrics.map(|addr| format!("\n  metrics     http://{addr}  /metrics")).unwrap_or_default();
    match admin {
        None => format!("{public} /metrics /status{metrics}"),
        Some(admin) => format!("{public}\n  admin       http://{admin}  /metrics /status{metrics}"),
    }
}

/// Builds the startup message of a standalone gateway.
fn gateway_start_message(gateway: &GatewayNode, config: &Config, cores: &str) -> String {
    let tls = if config.has_tls() { "TLS 1.3" } else { "plain TCP" };
    let server = gateway.client_addr();
    [
        format!("skein {} is ready, as a standalone gateway", env!("CARGO_PKG_VERSION")),
        format!("  clients     {server} ({tls})"),
        describe_http_listeners(config, gateway.http_addr(), gateway.admin_addr(), gateway.metrics_addr()),
        format!("  cores       {cores}: this gateway learns the others from them, uses one at a time and fails over"),
        "  data        none: this process is stateless and can be killed and restarted at any time".into(),
        format!("  next        skein --server {server} health"),
    ]
    .join("\n")
}

/// Builds the startup message of a node in read-only recovery mode.
fn read_only_start_message(node: &Node, config: &Config) -> String {
    let (scheme, http) = node.admin_addr().map_or((config.http_scheme(), node.http_addr()), |admin| ("http", admin));
    let data = node.data_dir().display();
    let shards = node.sequencer().local_replicas();
    let damaged = shards.iter().filter(|shard| shard.is_damaged()).count();
    [
        format!(
            "skein {} is in read-only recovery mode: NOTHING IS WRITTEN, and all write requests are refused",
            env!("CARGO_PKG_VERSION")
        ),
        format!("  clients     {}", node.client_addr()),
        format!("  http        {scheme}://{http}  /readyz and /status list the damaged data"),
        format!("  data        {data}: {damaged} of {} shards are damaged", shards.len()),
        format!("  next        skein log verify --data-dir {data}"),
    ]
    .join("\n")
}

fn suggested_commands(node: &Node, config: &Config) -> Vec<String> {
    if !config.has_role(RoleName::Gateway) {
        return vec![format!("next        skein server --roles gateway --core {}", node.client_addr())];
    }
    let mut server = match node.client_addr().to_string().as_str() {
        "127.0.0.1:7400" => String::new(),
        other => format!(" --server {other}"),
    };
    if config.has_tls() {
        server.push_str(&format!(" --ca {}", config.tls.cert.display()));
    }
    if !config.dev {
        return vec![format!("next        skein health{server} --admin-key {}", node.admin_key_file().display())];
    }
    let (name, password) = DEMO_ACCOUNTS[0];
    let peer = DEMO_ACCOUNTS[1].0;
    vec![
        format!("next        echo {password} | skein{server} login {name} --password-stdin"),
        format!("            skein{server} send --to {peer} 'hello'"),
    ]
}
