//! `skein bench send`: end-to-end message throughput and latency, with every message checked.
//!
//! Half of the connections are senders, and run in this process. The other half are receivers, and run in a second
//! process that checks every message for order, loss and duplicates. See benches/README.md for the method and results.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args as ClapArgs;

use crate::bench::baselines::{BaselineFile, loopback_round_trip_us};
use crate::bench::cpu::{CpuSecondsByThread, StealTime};
use crate::bench::machine::Machine;
use crate::bench::target::{Target, TargetArgs};
use crate::bench::verdict::Verdict;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{Format, GlobalOptions, print_speeds};
use crate::harness::disk_syncs;
use crate::harness::local::{LocalCluster, LocalNode};
use crate::harness::metrics_page::MetricsPage;
use crate::load::endpoint::Endpoint;
use plan::Window;
use receiver::ReceiverReport;
pub use report::Report;
use report::{Baselines, CpuReport, JournalReport, WebSocketReport};
use sender::{LoadParameters, Senders};
pub use traffic::SendersAndReceivers;
use webhook::{WebhookCounts, WebhookReceiver, WebhookReport};

mod backfill;
mod due_queue;
pub mod plan;
mod receipt_turns;
mod receiver;
mod report;
pub mod sender;
pub mod setup;
mod single;
mod traffic;
mod webhook;

pub use receiver::run as run_receiver;

/// Frames in flight per connection when sending at the maximum rate (closed loop). A message takes several times longer
/// in a cluster than on one node, so with only 4 frames the nodes would sit idle waiting for the clients.
const CLOSED_LOOP_FRAMES_IN_FLIGHT: usize = 8;
/// Frames in flight per connection when sending at a fixed rate (open loop). A higher limit would only measure queueing
/// delay.
const OPEN_LOOP_FRAMES_IN_FLIGHT: usize = 64;

/// The processing stages whose CPU time is read from the server's metrics. Per-thread CPU time cannot measure them,
/// because they share their threads with other work.
const CPU_METERED_STAGES: [&str; 3] = ["apply", "seal", "merge"];

/// Default interval in milliseconds at which a receiver sends delivered and read receipts.
const RECEIPT_INTERVAL_MS: u64 = 100;

/// Parameters of an open-loop load: messages are sent at a fixed rate, however fast the server answers.
#[derive(Clone, Debug)]
pub struct OpenLoopParams {
    /// Number of connections; half send and half receive.
    pub connections: usize,
    /// Messages per frame.
    pub batch: usize,
    /// Messages per second across all connections.
    pub rate: f64,
    /// Seconds to measure.
    pub seconds: f64,
    /// Seconds of warm-up load.
    pub warmup: f64,
    /// Number of two-member conversations.
    pub conversations: usize,
    /// The chat file from which the texts of messages are taken.
    pub texts: Option<PathBuf>,
}

/// Arguments of `skein bench send`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench send --connections 16 --batch 64 --rate max --seconds 5
  skein bench send --connections 50 --batch 1 --rate 50000 --texts chat.jsonl.gz -o json
  skein bench send --nodes 3 --connections 24 --batch 64
  skein bench send --server 127.0.0.1:7400 --data-dir ./skein-data --rate 10000

The exit code is 5 if a message was lost, duplicated, altered or out of order.")]
pub struct Args {
    /// Number of connections; half send and half receive
    #[arg(long, default_value_t = 16)]
    connections: usize,
    /// Messages per frame
    #[arg(long, default_value_t = 64)]
    batch: usize,
    /// Total messages per second (open loop), or "max" for a closed loop
    #[arg(long, default_value = "max")]
    rate: String,
    /// Seconds to measure
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Seconds of warm-up load
    #[arg(long, default_value_t = 1.0)]
    warmup: f64,
    /// Number of two-member conversations
    #[arg(long, default_value_t = 1000)]
    conversations: usize,
    /// Take message texts from this chat file instead of generating 200-byte texts
    #[arg(long, value_name = "FILE")]
    texts: Option<PathBuf>,
    /// Number of nodes to start; the connections are spread across them
    #[arg(long, default_value_t = 1, value_name = "N")]
    nodes: u16,
    /// Frames in flight per connection [default: 8 closed loop, 64 open loop]
    #[arg(long)]
    window: Option<usize>,
    /// Milliseconds between a receiver's receipts; 0 sends none
    #[arg(long, default_value_t = RECEIPT_INTERVAL_MS)]
    receipts_ms: u64,
    /// Repeat the load over WebSocket, and compare the throughput. The repetition gets new nodes
    #[arg(long)]
    with_websocket: bool,
    /// Also send every message to a webhook that answers at once
    #[arg(long)]
    webhook: bool,
    /// Start the nodes from this skein binary [default: the running one]
    #[arg(long, value_name = "FILE")]
    server_binary: Option<PathBuf>,
    /// Skip the measurements of the disk, the loopback network and a lone send
    #[arg(long)]
    no_baselines: bool,
    #[arg(skip)]
    even_spread: bool,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs the benchmark.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    let load = args.load_parameters()?;
    if (args.webhook || args.server_binary.is_some()) && args.target.names_running_server(globals) {
        return Err(Failure::Usage(
            "--webhook and --server-binary cannot be used with a server that is already running".into(),
        ));
    }
    let binary = args.server_binary.as_ref().map(std::path::absolute).transpose()?;
    let nodes = TargetArgs { binary, ..args.target.clone() };
    let measure_once = |load: LoadParameters| -> Result<Report, Failure> {
        let target = Target::open(&nodes, globals, args.nodes, &[])?;
        if args.with_websocket && target.http.is_empty() {
            return Err(Failure::Usage("--with-websocket needs the server's HTTP address: --http ADDR".into()));
        }
        measure_send_load(args, load, &target)
    };
    let mut report = measure_once(load)?;
    if args.with_websocket {
        report.websocket =
            Some(WebSocketReport::compare(measure_once(LoadParameters { websocket: true, ..load })?, &report));
    }
    print_send_report(&report, globals.output)?;
    if report.is_clean() {
        Ok(())
    } else {
        Err(Failure::Mismatch("the delivery checker found faults (see the results)".into()))
    }
}

/// Runs the send benchmark against a local node, and returns the report without printing it.
pub fn measure_on_local_node(args: &Args, globals: &GlobalOptions, node: &LocalNode) -> Result<Report, Failure> {
    measure_send_load(args, args.load_parameters()?, &Target::of(globals, node))
}

/// Like `measure_on_local_node`, but runs the send benchmark against a cluster on this machine.
pub fn measure_on_cluster(args: &Args, globals: &GlobalOptions, cluster: &LocalCluster) -> Result<Report, Failure> {
    measure_send_load(args, args.load_parameters()?, &Target::of_all(globals, cluster))
}

impl Args {
    /// Returns the arguments for a maximum-rate (closed-loop) load with 64 messages per frame and the default receipt
    /// interval.
    pub fn closed_loop(connections: usize, seconds: f64, conversations: usize) -> Args {
        let of = OpenLoopParams { connections, batch: 64, rate: 0.0, seconds, warmup: 1.0, conversations, texts: None };
        Args { rate: "max".into(), ..Args::open_loop(of) }
    }

    /// Returns the arguments for a fixed-rate (open-loop) load with the default in-flight limit and receipt interval.
    pub fn open_loop(of: OpenLoopParams) -> Args {
        let OpenLoopParams { connections, batch, rate, seconds, warmup, conversations, texts } = of;
        Args {
            connections,
            batch,
            rate: rate.to_string(),
            seconds,
            warmup,
            conversations,
            texts,
            nodes: 1,
            window: None,
            receipts_ms: RECEIPT_INTERVAL_MS,
            with_websocket: false,
            webhook: false,
            server_binary: None,
            no_baselines: false,
            even_spread: false,
            target: TargetArgs::default(),
        }
    }

    /// Gives all conversations the same share of the messages.
    pub fn with_even_spread(self) -> Args {
        Args { even_spread: true, ..self }
    }

    /// Sets the milliseconds between a receiver's receipts.
    pub fn with_receipt_interval(self, receipts_ms: u64) -> Args {
        Args { receipts_ms, ..self }
    }

    /// Fails if the arguments describe no valid load.
    pub fn check(&self) -> Result<(), Failure> {
        self.load_parameters().map(drop)
    }

    fn load_parameters(&self) -> Result<LoadParameters, Failure> {
        let usage = |what: &str| Err(Failure::Usage(what.into()));
        if self.connections < 2 || self.batch == 0 || self.window == Some(0) {
            return usage("--connections must be at least 2, and --batch and --window at least 1");
        }
        if self.conversations < self.connections / 2 {
            return usage(
                "--conversations must be at least half of --connections: every sending connection needs a \
                 conversation",
            );
        }
        if !(self.seconds.is_finite() && self.seconds > 0.0 && self.warmup.is_finite() && self.warmup >= 0.0) {
            return usage("--seconds must be above 0, and --warmup must not be negative");
        }
        let rate = match self.rate.as_str() {
            "max" => None,
            number => match number.parse::<f64>() {
                Ok(rate) if rate.is_finite() && rate > 0.0 => Some(rate),
                _ => return usage("--rate must be a number above 0, or max"),
            },
        };
        let window_frames = self.window.unwrap_or(if rate.is_some() {
            OPEN_LOOP_FRAMES_IN_FLIGHT
        } else {
            CLOSED_LOOP_FRAMES_IN_FLIGHT
        });
        Ok(LoadParameters { batch: self.batch, rate, window_frames, websocket: false, even_spread: self.even_spread })
    }
}

/// A sample of CPU times and metrics at the start or end of the measurement window.
struct CpuAndMetricsSample {
    /// The server's CPU time, or `None` if its process ids are unknown.
    server: Option<CpuSecondsByThread>,
    sender: CpuSecondsByThread,
    receiver: CpuSecondsByThread,
    stolen: StealTime,
    page: MetricsPage,
    webhook: Option<WebhookCounts>,
}

fn measure_send_load(args: &Args, load: LoadParameters, target: &Target) -> Result<Report, Failure> {
    let baseline_file = (!args.no_baselines).then(|| BaselineFile::create(&target.dir)).transpose()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    eprintln!("bench: opening {} conversations", args.conversations);
    let participants =
        runtime.block_on(setup::prepare(&target.admin, &target.globals, args.connections, args.conversations))?;
    drop(runtime);
    let servers = target.servers(&participants.server);

    let mut floors =
        baseline_file.as_ref().map(|file| measure_baselines(file, &servers[0], &participants)).transpose()?;

    let webhook = args.webhook.then(|| WebhookReceiver::subscribe(target)).transpose()?;
    let http: Vec<_> = target.http.iter().copied().map(Endpoint::from).collect();
    let mut traffic =
        SendersAndReceivers::open(args, load, &participants, if load.websocket { &http } else { &servers })?;
    let window = Window::after(args.warmup, args.seconds);
    eprintln!("bench: {} s of load after {} s of warm-up", args.seconds, args.warmup);
    let mut edges = Vec::with_capacity(2);
    let receiver = traffic.receiver();
    let received = traffic.run(window, || edges.push(sample_cpu_and_metrics(target, receiver, webhook.as_ref())))?;
    let senders = &traffic.senders;

    let journal = journal_report(&edges, window, senders.counts().acked_in_window);
    if let (Some(floors), Some(file), Some(journal)) = (&mut floors, &baseline_file, &journal) {
        let block_sync = file.measure(journal.block_bytes as usize)?;
        floors.group_commit_ratio = journal.sync_us.map(|sync_us| sync_us * block_sync.blocks_per_s / 1e6);
        floors.block_sync = Some(block_sync);
    }
    let report = build_report(args, servers.len(), load, window, senders, &received, &edges, journal, floors);
    Ok(Report { shards: target.shards(), ..report })
}

fn sample_cpu_and_metrics(target: &Target, receiver: u32, webhook: Option<&WebhookReceiver>) -> CpuAndMetricsSample {
    CpuAndMetricsSample {
        server: (!target.pids.is_empty()).then(|| CpuSecondsByThread::of_all(&target.pids)),
        sender: CpuSecondsByThread::of(std::process::id()),
        receiver: CpuSecondsByThread::of(receiver),
        stolen: StealTime::now(),
        webhook: webhook.map(WebhookReceiver::counts),
        page: MetricsPage::of_all(&target.http),
    }
}

/// Measures the baselines that do not depend on the results of the run.
fn measure_baselines(
    file: &BaselineFile,
    server: &Endpoint,
    participants: &setup::Participants,
) -> Result<Baselines, Failure> {
    eprintln!("bench: measuring the machine's baseline");
    let (machine, page_sync, loopback_us) = (Machine::measure(), file.measure(1)?, loopback_round_trip_us()?);
    let lone_send_us =
        single::measure_single_send_latency(server, &participants.lone.0, &participants.lone.1)?.p50 * 1e3;
    Ok(Baselines {
        machine,
        lone_send_ratio: lone_send_us / (loopback_us + page_sync.p50_us),
        group_commit_ratio: None,
        page_sync,
        block_sync: None,
        loopback_us,
        lone_send_us,
    })
}

fn journal_report(edges: &[CpuAndMetricsSample], window: Window, messages: u64) -> Option<JournalReport> {
    let [before, after] = edges else { return None };
    let grew = |name: &str| after.page.since(&before.page, name);
    let syncs = grew("skein_journal_syncs_total").filter(|syncs| *syncs > 0.0)?;
    Some(JournalReport {
        syncs_per_s: syncs / window.seconds(),
        block_bytes: grew("skein_journal_bytes_total")? / syncs,
        messages_per_sync: messages as f64 / syncs,
        sync_us: grew("skein_journal_sync_seconds_sum").map(|seconds| seconds * 1e6 / syncs),
        syncs: disk_syncs::of_journals(&before.page, &after.page),
    })
}

fn webhook_report(edges: &[CpuAndMetricsSample], window: Window) -> Option<WebhookReport> {
    let [before, after] = edges else { return None };
    Some(after.webhook?.rates_since(before.webhook?, window.seconds()))
}

#[allow(clippy::too_many_arguments)]
fn build_report(
    args: &Args,
    nodes: usize,
    load: LoadParameters,
    window: Window,
    senders: &Senders,
    received: &ReceiverReport,
    edges: &[CpuAndMetricsSample],
    journal: Option<JournalReport>,
    floors: Option<Baselines>,
) -> Report {
    let (counts, findings) = (senders.counts(), received.findings);
    Report {
        nodes,
        shards: None,
        websocket: None,
        connections: args.connections,
        batch: load.batch,
        rate: load.rate,
        conversations: args.conversations,
        seconds: window.seconds(),
        sent: counts.sent,
        acked: counts.acked,
        received: findings.received,
        verdict: Verdict::of(&findings, counts),
        first_refusal: counts.first_refusal.clone(),
        sends_per_s: counts.acked_in_window as f64 / window.seconds(),
        deliveries_per_s: received.received_in_window as f64 / window.seconds(),
        send_to_durable_ms: senders.send_to_durable().percentiles(),
        send_to_receive_ms: received.send_to_receive,
        cpu: cpu_report(edges, counts.acked_in_window),
        journal,
        webhook: webhook_report(edges, window),
        floors,
    }
}

fn cpu_report(edges: &[CpuAndMetricsSample], messages: u64) -> CpuReport {
    let [before, after] = edges else { return CpuReport::default() };
    let each = |cpu: CpuSecondsByThread| if messages == 0 { 0.0 } else { cpu.seconds() * 1e6 / messages as f64 };
    let server = after.server.as_ref().zip(before.server.as_ref()).map(|(after, before)| after.since(before));
    CpuReport {
        server_us_per_msg: server.clone().map(each),
        sender_us_per_msg: each(after.sender.since(&before.sender)),
        receiver_us_per_msg: each(after.receiver.since(&before.receiver)),
        server_threads_us_per_msg: server.map(|cpu| cpu.micros_per_message(messages)).unwrap_or_default(),
        server_stages_us_per_msg: stage_cpu_us_per_message(before, after, messages),
        stolen: after.stolen.share_since(before.stolen),
    }
}

fn stage_cpu_us_per_message(
    before: &CpuAndMetricsSample,
    after: &CpuAndMetricsSample,
    messages: u64,
) -> BTreeMap<&'static str, f64> {
    let us_each = |stage: &'static str| {
        let counter = format!("skein_stage_cpu_nanoseconds_total{{stage=\"{stage}\"}}");
        Some((stage, after.page.since(&before.page, &counter)? / 1e3 / messages.max(1) as f64))
    };
    CPU_METERED_STAGES.into_iter().filter_map(us_each).collect()
}

fn print_send_report(report: &Report, format: Format) -> Outcome {
    print_speeds(report, &report.table(), format)
}
