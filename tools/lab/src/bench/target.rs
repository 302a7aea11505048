//! The server under load: either an existing one, or one started for the run and stopped after it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args as ClapArgs;
use gateway::config::{Sources, load};

use crate::common::admin::AdminArgs;
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::harness::child::get;
use crate::harness::local::{LocalCluster, LocalNode};
use crate::load::endpoint::Endpoint;

/// The `--shards` option.
#[derive(ClapArgs, Clone, Copy, Debug, Default)]
pub struct ShardsArg {
    /// Number of shards on the nodes that the benchmark starts [default: as for any new node or cluster]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=4096))]
    shards: Option<u16>,
}

/// Options that select the server.
#[derive(ClapArgs, Clone, Debug, Default)]
pub struct TargetArgs {
    /// Extra configuration setting for the nodes that the benchmark starts
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub settings: Vec<String>,
    /// Shard count of the nodes that the benchmark starts
    #[command(flatten)]
    pub shards: ShardsArg,
    /// HTTP address of the server given with --server, for its journal metrics
    #[arg(long, value_name = "ADDR", value_parser = skein_input::parse_address)]
    pub http: Option<SocketAddr>,
    /// Admin key of an existing server
    #[command(flatten)]
    pub admin: AdminArgs,
    /// The binary from which the nodes are started, if it is not the running one.
    #[arg(skip)]
    pub binary: Option<PathBuf>,
}

/// The server under load.
pub struct Target {
    /// The server's address and connection options.
    pub globals: GlobalOptions,
    /// Location of the server's admin key.
    pub admin: AdminArgs,
    /// Client addresses of the nodes started for the run. Empty for an existing server, whose address is in `globals`.
    pub listen: Vec<SocketAddr>,
    /// The server's HTTP addresses, from which metrics are scraped.
    pub http: Vec<SocketAddr>,
    /// The server's process ids, if they are known.
    pub pids: Vec<u32>,
    /// The directory in which baseline measurements write their files. It is on the server's disk if the server runs on
    /// this machine.
    pub dir: PathBuf,
    _own: Option<OwnedProcesses>,
}

/// Processes started for the run, which end with it.
enum OwnedProcesses {
    Node(#[expect(dead_code, reason = "held only to keep the node running until it is dropped")] LocalNode),
    Cluster(#[expect(dead_code, reason = "held only to keep the cluster running until it is dropped")] LocalCluster),
}

impl Target {
    /// Uses the server given in the options, or else starts `nodes` nodes in a temporary directory. The user's settings
    /// override `settings`.
    pub fn open(
        args: &TargetArgs,
        globals: &GlobalOptions,
        nodes: u16,
        settings: &[String],
    ) -> Result<Target, Failure> {
        let (globals, admin) = (globals.clone(), args.admin.clone());
        if args.names_running_server(&globals) {
            if nodes > 1 || !args.all_settings().is_empty() {
                eprintln!("bench: --nodes, --shards and --set have no effect on a server that is already running");
            }
            let pids = admin.data_dir.as_deref().and_then(data_dir_owner_pid).into_iter().collect();
            let dir = admin.data_dir.clone().unwrap_or_else(std::env::temp_dir);
            let http = args.http.into_iter().collect();
            return Ok(Target { globals, admin, listen: Vec::new(), http, pids, dir, _own: None });
        }
        if globals.tls || globals.ca.is_some() {
            eprintln!("bench: --tls and --ca have no effect without --server: the nodes of this run use plain TCP");
        }
        let (settings, binary) = (args.arguments(settings), args.binary.as_deref());
        if nodes > 1 {
            let cluster = LocalCluster::start_binary(binary, nodes, args.shard_count(nodes)?, &settings)?;
            let target = Target::of_all(&globals, &cluster);
            return Ok(Target { _own: Some(OwnedProcesses::Cluster(cluster)), ..target });
        }
        let node = LocalNode::start_binary(binary, None, None, None, &[], &settings)?;
        let target = Target::of(&globals, &node);
        Ok(Target { _own: Some(OwnedProcesses::Node(node)), ..target })
    }

    /// Makes a local node the target of the benchmark, without taking ownership of the node.
    pub fn of(globals: &GlobalOptions, node: &LocalNode) -> Target {
        Target {
            globals: globals.with_local_server(node.listen),
            admin: AdminArgs { data_dir: Some(node.data_dir.clone()), admin_key: None },
            listen: vec![node.listen],
            http: vec![node.http],
            pids: vec![node.pid],
            dir: node.data_dir.clone(),
            _own: None,
        }
    }

    /// Creates a benchmark target that refers to a local cluster, without taking ownership of the cluster.
    pub fn of_all(globals: &GlobalOptions, cluster: &LocalCluster) -> Target {
        let nodes = &cluster.nodes;
        Target {
            globals: globals.with_local_server(nodes[0].listen),
            admin: AdminArgs { data_dir: Some(cluster.data_dir.clone()), admin_key: None },
            listen: nodes.iter().map(|node| node.listen).collect(),
            http: nodes.iter().map(|node| node.http).collect(),
            pids: nodes.iter().chain(&cluster.gateways).map(|node| node.pid).collect(),
            dir: cluster.data_dir.clone(),
            _own: None,
        }
    }

    /// The number of shards that the server reports, if its HTTP address is known.
    pub fn shards(&self) -> Option<usize> {
        let status: serde_json::Value = serde_json::from_str(&get(*self.http.first()?, "/status").ok()?.body).ok()?;
        Some(status["shards"].as_array()?.len())
    }

    /// Returns the addresses that clients connect to.
    pub fn servers(&self, named: &Endpoint) -> Vec<Endpoint> {
        if self.listen.is_empty() { vec![named.clone()] } else { self.listen.iter().map(|&one| one.into()).collect() }
    }
}

impl TargetArgs {
    /// Returns the options of a benchmark that always starts its own nodes.
    pub fn for_own_nodes(settings: &[String], shards: ShardsArg) -> TargetArgs {
        TargetArgs { settings: settings.to_vec(), shards, ..TargetArgs::default() }
    }

    /// Whether the benchmark uses a server that is already running, instead of starting its own.
    pub fn names_running_server(&self, globals: &GlobalOptions) -> bool {
        globals.server.is_some() || self.admin.is_given()
    }

    /// The settings from the command line, including the one that `--shards` stands for.
    fn all_settings(&self) -> Vec<String> {
        self.settings.iter().cloned().chain(self.shards.shards.map(|shards| format!("shards={shards}"))).collect()
    }

    /// Builds the `--set` arguments for the nodes that the benchmark starts. The settings from the user's command line
    /// come after `settings`, so they take precedence.
    pub fn arguments(&self, settings: &[String]) -> Vec<String> {
        settings.iter().cloned().chain(self.all_settings()).flat_map(|one| ["--set".to_owned(), one]).collect()
    }

    /// The number of shards to create a cluster with. Its nodes take that number from `cluster.toml`, so passing
    /// `--set shards=N` on to them is not enough.
    pub fn shard_count(&self, nodes: u16) -> Result<u16, Failure> {
        let settings = self.all_settings();
        let given = settings.iter().filter_map(|setting| setting.split_once('='));
        let given = given.filter(|(key, _)| ["shards", "process.workers"].contains(&key.trim()));
        let mut flags = vec![("process.workers".to_owned(), LocalCluster::workers_per_node(nodes)?.to_string())];
        flags.extend(given.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())));
        Ok(load(&Sources { dev: true, flags, ..Sources::default() })?.shards_for_new_cluster(nodes))
    }
}

/// Returns the id of the process that has locked `data_dir`, read from the directory's lock file.
fn data_dir_owner_pid(data_dir: &Path) -> Option<u32> {
    let lock = std::fs::read_to_string(data_dir.join("skein.lock")).ok()?;
    let line = lock.lines().find_map(|line| line.strip_prefix("pid"))?;
    line.trim_start_matches([' ', '=']).trim().parse().ok()
}
