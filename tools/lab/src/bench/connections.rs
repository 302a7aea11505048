//! `skein bench connections`: measures the cost of an idle connection.
//!
//! Every connection is subscribed to live delivery, belongs to a different user and sends heartbeats. Memory is
//! sampled after the node has released the buffers used for connecting.

use std::time::{Duration, SystemTime};

use clap::Args as ClapArgs;
use gateway::cluster_ca::{ClusterCa, NodeFiles};
use logstore::id::NodeId;
use serde::Serialize;

use super::cpu::CpuSecondsByThread;
use super::crowd::{ClientWorkerPool, CrowdPlan};
use super::memory::{least_squares_slope, resident_bytes};
use super::report::{MeasurementTarget, Printable, print_report};
use super::target::{ShardsArg, Target, TargetArgs};
use crate::common::exit::{Failure, Outcome};
use crate::common::open_files::connections_max;
use crate::common::output::GlobalOptions;
use crate::harness::local::LocalNode;
use crate::load::accounts;

/// Memory target for an idle connection without TLS. The next constant is the target with TLS.
const TARGET_PLAIN_CONNECTION_KIB: f64 = 10.0;
const TARGET_TLS_CONNECTION_KIB: f64 = 32.0;
/// Memory target for an idle WebSocket without TLS.
const TARGET_WEBSOCKET_CONNECTION_KIB: f64 = 12.0;
/// Target for the number of clients that are connected and caught up per second of server CPU time, with full TLS
/// handshakes.
const TARGET_TLS_ATTACHES_PER_CPU_S: f64 = 1000.0;
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Arguments of `skein bench connections`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench connections -o json
  skein bench connections --count 5000 --with-tls --with-websocket

Starts one node for each kind of connection. Takes --steps x --settle seconds, plus the time to connect.")]
pub struct Args {
    /// Number of connections [default: as many as the open file limit allows]
    #[arg(long)]
    count: Option<usize>,
    /// Number of memory samples taken while ramping up
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(2..=100))]
    steps: u64,
    /// Idle seconds before each memory sample; a node releases its buffers within 30 seconds
    #[arg(long, default_value_t = 32.0)]
    settle: f64,
    /// Also open the same number of TLS connections, to a second node
    #[arg(long)]
    with_tls: bool,
    /// Also open the same number of WebSockets, to another node
    #[arg(long)]
    with_websocket: bool,
    /// Extra configuration setting for the node
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    shards: ShardsArg,
}

/// Results of `skein bench connections`.
#[derive(Clone, Debug, Serialize)]
struct Report {
    connections: usize,
    /// Node memory per additional connection, in KiB.
    kib_each: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    kib_each_tls: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kib_each_websocket: Option<f64>,
    /// The number of clients that connect and catch up over TLS per second of CPU time, measured on the node that
    /// serves TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    attaches_per_cpu_s_tls: Option<f64>,
    /// Samples of memory use, as (number of connections, resident memory in bytes).
    resident: Vec<(u64, u64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resident_tls: Option<Vec<(u64, u64)>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resident_websocket: Option<Vec<(u64, u64)>>,
    gates: Vec<MeasurementTarget>,
}

/// Runs `skein bench connections`.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    let connections = args.count.unwrap_or_else(connections_max).max(args.steps as usize);
    let certificate = args.with_tls.then(create_certificate).transpose()?;
    let mut idle = vec![IdleNode::start(args, globals, connections, Transport::Tcp)?];
    if let Some(certificate) = &certificate {
        idle.push(IdleNode::start(args, globals, connections, Transport::Tls(certificate))?);
    }
    if args.with_websocket {
        idle.push(IdleNode::start(args, globals, connections, Transport::WebSocket)?);
    }
    ramp_up_and_sample_memory(args, connections, &mut idle)?;
    let resident_websocket = idle.pop_if(|_| args.with_websocket).map(|idle| idle.resident);
    let kib_each_websocket = resident_websocket.as_deref().map(|resident| least_squares_slope(resident) / 1024.0);
    let attaches_per_cpu_s_tls = idle.get(1).map(|tls| connections as f64 / tls.connecting_cpu_s);
    let mut resident = idle.into_iter().map(|idle| idle.resident);
    let (resident, resident_tls) = (resident.next().unwrap_or_default(), resident.next());
    let kib_each = least_squares_slope(&resident) / 1024.0;
    let kib_each_tls = resident_tls.as_deref().map(|resident| least_squares_slope(resident) / 1024.0);
    let mut gates = vec![MeasurementTarget::at_most("KiB a connection", kib_each, TARGET_PLAIN_CONNECTION_KIB)];
    gates.extend(
        kib_each_tls.map(|kib| MeasurementTarget::at_most("KiB a connection over TLS", kib, TARGET_TLS_CONNECTION_KIB)),
    );
    gates.extend(
        attaches_per_cpu_s_tls
            .map(|each| MeasurementTarget::at_least("attaches/s of CPU, TLS", each, TARGET_TLS_ATTACHES_PER_CPU_S)),
    );
    gates.extend(
        kib_each_websocket
            .map(|kib| MeasurementTarget::at_most("KiB a WebSocket", kib, TARGET_WEBSOCKET_CONNECTION_KIB)),
    );
    let report = Report {
        connections,
        kib_each,
        kib_each_tls,
        kib_each_websocket,
        attaches_per_cpu_s_tls,
        resident,
        resident_tls,
        resident_websocket,
        gates,
    };
    print_report(&report, globals.output)
}

/// The transport that the clients use to connect to a node.
#[derive(Clone, Copy)]
enum Transport<'a> {
    Tcp,
    Tls(&'a Certificate),
    WebSocket,
}

/// A TLS certificate for this machine, and the CA that issued it. Their files are deleted together with their
/// directory.
struct Certificate {
    files: NodeFiles,
    _dir: tempfile::TempDir,
}

fn create_certificate() -> anyhow::Result<Certificate> {
    let (dir, now) = (tempfile::tempdir()?, SystemTime::now());
    let ca = ClusterCa::create(&dir.path().join("ca"), now)?;
    let hosts = ["127.0.0.1".to_owned()];
    let files = ca.issue(NodeId(1), &hosts, CERTIFICATE_LIFETIME, now, &dir.path().join("node"))?;
    Ok(Certificate { files, _dir: dir })
}

/// A node and its idle clients.
struct IdleNode {
    // The simulated clients. Declared first so that they are dropped before the node; otherwise they would count the
    // node's exit as a fault.
    crowd: ClientWorkerPool,
    node: LocalNode,
    /// Memory samples taken while ramping up, as (connections, resident bytes).
    resident: Vec<(u64, u64)>,
    /// The node's CPU time while clients were connecting.
    connecting_cpu_s: f64,
}

impl IdleNode {
    /// Starts the node and prepares its clients, without connecting them.
    fn start(
        args: &Args,
        globals: &GlobalOptions,
        members: usize,
        transport: Transport<'_>,
    ) -> Result<IdleNode, Failure> {
        let tls = if let Transport::Tls(certificate) = transport { Some(certificate) } else { None };
        let mut settings = Vec::new();
        if let Some(Certificate { files, .. }) = tls {
            settings.push(format!("tls.cert={}", files.cert.display()));
            settings.push(format!("tls.key={}", files.key.display()));
        }
        let asked = TargetArgs::for_own_nodes(&args.settings, args.shards);
        let node = LocalNode::start_with(None, None, None, &[], &asked.arguments(&settings))?;
        let mut target = Target::of(globals, &node);
        target.globals.ca = tls.map(|tls| tls.files.ca.clone());
        let names: Vec<String> = (1..=members).map(|n| format!("bench-idle-{n}")).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (server, members) = runtime.block_on(accounts::prepare(&target.admin, &target.globals, &names))?;
        let websocket = matches!(transport, Transport::WebSocket);
        let servers = vec![if websocket { node.http.into() } else { server }];
        let crowd = ClientWorkerPool::start(&CrowdPlan { servers, members, websocket, ..CrowdPlan::default() }, 1)?;
        Ok(IdleNode { crowd, node, resident: Vec::new(), connecting_cpu_s: 0.0 })
    }
}

/// Opens connections in steps, up to a total of `connections`, and samples memory use after each step. Waiting before
/// each sample takes most of the run time, so all nodes take each step together and share one wait per step.
fn ramp_up_and_sample_memory(args: &Args, connections: usize, idle: &mut [IdleNode]) -> Result<(), Failure> {
    for step in 1..=args.steps {
        let upto = connections * step as usize / args.steps as usize;
        for IdleNode { crowd, node, connecting_cpu_s, .. } in idle.iter_mut() {
            let before = CpuSecondsByThread::of(node.pid);
            crowd.connect(upto)?;
            *connecting_cpu_s += CpuSecondsByThread::of(node.pid).since(&before).seconds();
        }
        eprintln!("bench: {upto} connections{}", if idle.len() > 1 { " of each kind" } else { "" });
        std::thread::sleep(Duration::from_secs_f64(args.settle.clamp(0.0, 3600.0)));
        for IdleNode { node, resident, .. } in idle.iter_mut() {
            resident.extend(resident_bytes(node.pid).map(|bytes| (upto as u64, bytes)));
        }
    }
    Ok(())
}

impl Printable for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let words = |resident: &[(u64, u64)]| {
            let point = |(connections, bytes): &(u64, u64)| format!("{connections}: {} MiB", bytes >> 20);
            resident.iter().map(point).collect::<Vec<_>>().join(", ")
        };
        let mut rows = vec![("in memory", words(&self.resident))];
        rows.extend(self.resident_tls.as_deref().map(|resident| ("  over TLS", words(resident))));
        rows.extend(self.resident_websocket.as_deref().map(|resident| ("  over WebSocket", words(resident))));
        let each = self.attaches_per_cpu_s_tls.map(|each| format!("{each:.0} per CPU second"));
        rows.extend(each.map(|words| ("TLS and attach", words)));
        rows
    }

    fn gates(&self) -> &[MeasurementTarget] {
        &self.gates
    }

    /// Returns the number of errors, which is always 0: the benchmark aborts if a connection fails to subscribe to live
    /// delivery.
    fn faults(&self) -> u64 {
        0
    }
}
