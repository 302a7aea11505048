//! `skein dev cluster`: runs a cluster on this machine, one process for each node and gateway, until it is stopped.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args as ClapArgs;
use gateway::node::{DEMO_ACCOUNTS, is_removed_directory};

use super::control::ControlPort;
use super::supervisor::Supervisor;
use super::table;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::GlobalOptions;
use crate::harness::interrupt::{EXIT_INTERRUPTED, is_interrupted, on_each_interrupt};
use crate::harness::nodes::{ClusterChild, ClusterSpec, GatewayChild, enable_cluster_tls, place_gateways, prepare};
use crate::harness::ports::{BASE_PORT_MAX, PortAllocation};

/// How often the processes and the control port are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Arguments of `skein dev cluster`.
#[derive(ClapArgs)]
#[command(after_help = "\
Examples:
  skein dev cluster -n 3 --data-dir ./cluster
  skein dev cluster -n 3 --data-dir ./cluster -o json
  skein dev cluster -n 3 --gateways 2 --base-port 8400 --data-dir ./cluster
  skein dev cluster -n 6 --replicas 3 --shards 24 --data-dir ./cluster

Every shard has a replica on each node, or with --replicas on that many of them; the nodes are then divided
among as many zones. An acknowledged message is synced on a majority of its shard's replicas. While the
cluster runs, `skein dev stop`, `skein dev kill` and `skein dev start` act on one of its processes. Ctrl-C
stops all of them, and the same command starts them again on the same data. Nodes use TLS between them, with a
certificate authority in DIR/ca, unless --plain is given.

Node 1 listens on the base port for clients, and on the next three for HTTP, other nodes and gateways. Each
further node adds 10. Gateways start 100 above the base port. The ports for other nodes are fixed when the
cluster is created.")]
pub struct Args {
    /// Number of nodes, from 1 to 9; without --replicas an odd number
    #[arg(short = 'n', long, value_name = "N", default_value_t = 3)]
    nodes: u16,
    /// Number of nodes that hold each shard in a new cluster: 3 or 5 [default: all]
    #[arg(long, value_name = "N")]
    replicas: Option<u8>,
    /// Number of standalone gateways, whose clients stay connected when a node fails
    #[arg(long, value_name = "N", default_value_t = 0)]
    gateways: u16,
    /// Number of shards in a new cluster [default: one for every two worker threads of each node, at least 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=4096))]
    shards: Option<u16>,
    /// Directory for the nodes' data
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// First port of the cluster; fails if any port is in use [default: 7400, and ports in use are replaced by free
    /// ones]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=i64::from(BASE_PORT_MAX)))]
    base_port: Option<u16>,
    /// Memory budget of each node [default: that of `process.memory`]
    #[arg(long, value_name = "SIZE", value_parser = skein_input::parse_size)]
    memory: Option<u64>,
    /// Keep search indexes, as with `search.enabled`
    #[arg(long)]
    search: bool,
    /// Disable TLS between nodes
    #[arg(long)]
    plain: bool,
    /// Stop as soon as the nodes are ready, to test that they start
    #[arg(long, hide = true)]
    exit: bool,
}

/// Maximum number of standalone gateways.
const GATEWAYS_MAX: u16 = 9;

/// Runs the command.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    check_size(args)?;
    if args.gateways > GATEWAYS_MAX {
        return Err(Failure::Usage(format!("--gateways can be at most {GATEWAYS_MAX}")));
    }
    exit_on_second_interrupt()?;
    let (nodes, gateways) = prepare_processes(args)?;
    let hints = suggested_commands(args, &nodes, &gateways);
    let mut supervisor = Supervisor::start(nodes, gateways)?;
    let control = ControlPort::open(&args.data_dir)?;
    table::print(&supervisor.rows(), globals.output)?;
    eprintln!("{hints}");
    while !is_interrupted() && !args.exit {
        supervisor.reap()?;
        control.answer_pending_request(|request| supervisor.handle(request));
        std::thread::sleep(POLL_INTERVAL);
    }
    drop(control);
    eprintln!("skein: stopping the nodes");
    Ok(supervisor.stop_all()?)
}

fn check_size(args: &Args) -> Outcome {
    let (nodes, is_in_range) = (args.nodes, (1..=9).contains(&args.nodes));
    let spec = ClusterSpec { replicas: args.replicas, ..ClusterSpec::dev(nodes) };
    let why = match args.replicas {
        None if !is_in_range || nodes.is_multiple_of(2) => {
            format!("--nodes {nodes}: must be an odd number from 1 to 9, usually 3; an even number needs --replicas")
        }
        Some(_) if !is_in_range => format!("--nodes {nodes}: must be from 1 to 9"),
        _ => return spec.placement().map(drop).map_err(|why| Failure::Usage(format!("--replicas: {why}"))),
    };
    Err(Failure::Usage(why))
}

/// Creates or finds the directories, keys and ports of all processes.
fn prepare_processes(args: &Args) -> anyhow::Result<(Vec<ClusterChild>, Vec<GatewayChild>)> {
    let ports = args.base_port.map_or(PortAllocation::Default, PortAllocation::From);
    let dev = ClusterSpec::dev(args.nodes);
    let mut nodes = prepare(
        &args.data_dir,
        ClusterSpec { shards: args.shards.unwrap_or(dev.shards), replicas: args.replicas, ports, ..dev },
    )?;
    if let Some(bytes) = args.memory {
        nodes.iter_mut().for_each(|node| node.replace_setting("process.memory", bytes.to_string()));
    }
    if args.search {
        nodes.iter_mut().for_each(|node| node.replace_setting("search.enabled", "true".into()));
    }
    let mut gateways = place_gateways(&args.data_dir, &mut nodes, args.gateways, ports)?;
    if !args.plain {
        enable_cluster_tls(&args.data_dir, &mut nodes, &mut gateways)?;
    }
    nodes.retain(|node| !is_removed_directory(&node.data_dir));
    anyhow::ensure!(!nodes.is_empty(), "all nodes in {} have been removed from their cluster", args.data_dir.display());
    Ok((nodes, gateways))
}

fn suggested_commands(args: &Args, children: &[ClusterChild], gateways: &[GatewayChild]) -> String {
    let ((name, password), (peer, _)) = (DEMO_ACCOUNTS[0], DEMO_ACCOUNTS[1]);
    let server = gateways.first().map_or(children[0].listen, |gateway| gateway.listen);
    [
        "skein: the nodes are running; Ctrl-C stops them all. In another terminal:".to_owned(),
        format!("  echo {password} | skein --server {server} login {name} --password-stdin"),
        format!("  skein --server {server} send --to {peer} 'hello'"),
        format!("  skein --server {} history --with {peer}", children[children.len() - 1].listen),
        format!("  skein --server {server} health --data-dir {}", args.data_dir.display()),
        format!("  skein dev kill node-{} --data-dir {}", children[children.len() - 1].node, args.data_dir.display()),
    ]
    .join("\n")
}

/// Listens for interrupts, of which the second ends the process immediately.
fn exit_on_second_interrupt() -> std::io::Result<()> {
    let mut is_second = false;
    on_each_interrupt(move || {
        if std::mem::replace(&mut is_second, true) {
            std::process::exit(EXIT_INTERRUPTED);
        }
    })
}
