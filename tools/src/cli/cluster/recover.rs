//! `skein cluster recover`: the last resort after a cluster has lost the majority of its nodes for good.
//!
//! Invariant: nothing is changed until the operator has seen what may be lost, and has typed the confirmation.

use std::path::PathBuf;
use std::time::SystemTime;

use anyhow::anyhow;
use clap::Args as ClapArgs;
use gateway::config::Config;
use gateway::node::{ClusterRecovery, Survivor};
use logstore::id::{NodeId, TimeMs};
use sequencer::restore::access::KeptAccess;
use sequencer::restore::survivor::in_place::{Plan, Proposal};
use sequencer::restore::survivor::{LogEnd, SurvivorReport};
use serde::Serialize;

use crate::cli::config::SourceArgs;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{Printer, Row, escape_controls};
use crate::common::runtime::block_on;
use crate::common::stdin::TypedLines;
use crate::common::time::log_time;
use crate::data::kept_access::{self, KeptAccessArgs};

/// Arguments of `skein cluster recover`.
#[derive(ClapArgs)]
pub struct Args {
    /// Cluster addresses of all nodes of the recovered cluster, each running `skein server --recover`
    ///
    /// Name every survivor, and empty nodes in place of lost ones. Without this option, the configured node becomes a
    /// cluster of one, and must be stopped.
    #[arg(long, value_name = "ADDR,...", value_delimiter = ',', conflicts_with = "with")]
    nodes: Vec<String>,
    /// Replace the plan of an interrupted recovery, because one of its nodes is lost
    #[arg(long, requires = "nodes")]
    start_over: bool,
    /// Show where each shard's log ends and what may be lost, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// To recover onto one node: the data directory of another surviving node, or a copy of it; may be repeated
    ///
    /// The newest replica of each shard is used. This is required if a node has only some of the shards. The directory
    /// is not changed.
    #[arg(long, value_name = "DIR")]
    with: Vec<PathBuf>,
    #[command(flatten)]
    access: KeptAccessArgs,
    #[command(flatten)]
    sources: SourceArgs,
}

/// Output row for the end of one shard's log.
#[derive(Serialize)]
struct LogRow {
    shard: u16,
    term: u64,
    index: u64,
    log_time_ms: u64,
    voters: Vec<u64>,
    /// The surviving node that has this log.
    node: u64,
    /// Whether a majority of the voters has survived, so that the shard loses nothing.
    has_majority: bool,
    new_voters: Vec<u64>,
}

impl Row for LogRow {
    const COLUMNS: &'static [&'static str] =
        &["shard", "term", "index", "last entry", "voters", "node", "majority", "new voters"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.shard.to_string(),
            self.term.to_string(),
            self.index.to_string(),
            log_time(TimeMs(self.log_time_ms)),
            join(&self.voters),
            self.node.to_string(),
            if self.has_majority { "kept" } else { "lost" }.to_owned(),
            join(&self.new_voters),
        ]
    }
}

impl LogRow {
    fn new(log: &LogEnd, new_voters: &[NodeId]) -> LogRow {
        let node = log.taken_from.unwrap_or(new_voters[0]).0;
        let mut new_voters: Vec<u64> = new_voters.iter().map(|node| node.0).collect();
        new_voters.sort_unstable();
        let voters = log.voters.iter().map(|node| node.0).collect();
        LogRow {
            shard: log.shard.0,
            term: log.last.term.0,
            index: log.last.index.0,
            log_time_ms: log.time.0,
            voters,
            node,
            has_majority: log.has_majority,
            new_voters,
        }
    }
}

/// Runs `skein cluster recover`.
pub fn run(args: Args, printer: &mut Printer) -> Outcome {
    let config = args.sources.load()?;
    if args.nodes.is_empty() { onto_one_node(&args, &config, printer) } else { in_place(&args, &config, printer) }
}

fn in_place(args: &Args, config: &Config, printer: &mut Printer) -> Outcome {
    let addresses: Vec<String> = args.nodes.iter().map(|address| address.trim().to_owned()).collect();
    let has_port = |address: &str| address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if let Some(address) = addresses.iter().find(|address| !has_port(address)) {
        return Err(Failure::Usage(format!("--nodes takes addresses such as 10.0.0.1:7402, not {address:?}")));
    }
    let recovery = ClusterRecovery::connect(config, &addresses, args.start_over)?;
    if let Some(plan) = recovery.interrupted() {
        if args.dry_run {
            return Err(anyhow!("the recovery of these nodes has begun; to continue it, leave out --dry-run").into());
        }
        eprintln!("skein: continuing the interrupted recovery");
        return carry_out(&recovery, plan);
    }
    let proposal = recovery.propose(args.access.kept())?;
    let Proposal { plan, report, is_needed, .. } = &proposal;
    printer.list(&report.logs.iter().map(|log| LogRow::new(log, plan.voters_of(log.shard))).collect::<Vec<_>>())?;
    if !is_needed {
        eprintln!(
            "skein: nothing to recover: these nodes have a majority of every shard; restart them without --recover"
        );
        return Ok(());
    }
    eprintln!("{}", describe_proposal(&proposal));
    ClusterRecovery::listening_peers(&proposal).for_each(|(node, address)| warn_of_running_node(*node, address));
    if args.dry_run {
        return Ok(());
    }
    block_on(require_confirmation(&plan.survivors()))?;
    carry_out(&recovery, plan)
}

fn carry_out(recovery: &ClusterRecovery, plan: &Plan) -> Outcome {
    recovery.carry_out(plan, &|stage| eprintln!("skein: {stage}"))?;
    eprintln!(
        "skein: recovered as cluster {:032x}, whose nodes are now starting; leave out --recover at their next start",
        plan.history.0
    );
    kept_access::report(KeptAccess::between(plan.former_history, plan.history));
    Ok(())
}

fn onto_one_node(args: &Args, config: &Config, printer: &mut Printer) -> Outcome {
    let mut survivor = Survivor::open(config)?;
    let node = survivor.identity().node;
    if survivor.is_interrupted() {
        if args.dry_run {
            return Err(anyhow!("the recovery of node {node} was interrupted; run it again without --dry-run").into());
        }
        eprintln!("skein: continuing the interrupted recovery of node {node}");
        return recover(survivor, args.access.kept());
    }
    args.with.iter().try_for_each(|dir| survivor.add_directory(dir))?;
    let report = survivor.inspect()?;
    printer.list(&report.logs.iter().map(|log| LogRow::new(log, &[node])).collect::<Vec<_>>())?;
    let is_own_alone = |log: &LogEnd| log.taken_from.is_none() && log.voters.iter().eq([&node]);
    if report.damage.is_empty() && report.logs.iter().all(is_own_alone) {
        eprintln!("skein: nothing to recover: node {node} is the only voter of every shard; start it");
        return Ok(());
    }
    eprintln!("{}", describe_consequences(node, &report));
    survivor.listening_peers()?.iter().for_each(|peer| warn_of_running_node(peer.node, &peer.address));
    if args.dry_run {
        return Ok(());
    }
    block_on(require_confirmation(&[node]))?;
    recover(survivor, args.access.kept())
}

fn recover(survivor: Survivor, kept: KeptAccess) -> Outcome {
    let former = survivor.identity().history;
    let cluster = survivor.recover(kept, &humantime::format_rfc3339_seconds(SystemTime::now()).to_string())?;
    let (history, own) = (cluster.cluster.0, &cluster.nodes[0]);
    eprintln!(
        "skein: node {} is now the only node of cluster {history:032x}; next, start it, and each other node on an \
         empty data directory with --join {}",
        own.node, own.address
    );
    kept_access::report(KeptAccess::between(former, cluster.cluster));
    Ok(())
}

fn warn_of_running_node(node: NodeId, address: &str) {
    let address = escape_controls(address);
    eprintln!("WARNING: node {node} seems to be running at {address}. If a majority can still run, do not recover.");
}

fn describe_proposal(Proposal { plan, report, .. }: &Proposal) -> String {
    let mut lines = vec!["A recovery makes these nodes a new cluster. It cannot be undone.".to_owned()];
    lines.extend(plan.members.iter().map(|member| {
        let origin = if member.is_survivor { "survivor" } else { "empty" };
        format!("    node {} at {} ({origin})", member.node, escape_controls(&member.address))
    }));
    lines.push(describe_losses(plan.survivors()[0], report));
    lines.join("\n")
}

fn describe_consequences(node: NodeId, report: &SurvivorReport) -> String {
    let losses = describe_losses(node, report);
    format!("A recovery makes node {node} the only node of a new cluster. It cannot be undone.\n{losses}")
}

fn describe_losses(media_node: NodeId, report: &SurvivorReport) -> String {
    let (kept, lost): (Vec<&LogEnd>, Vec<&LogEnd>) = report.logs.iter().partition(|log| log.has_majority);
    let mut lines = Vec::new();
    if !kept.is_empty() {
        lines.push(format!(
            "- Shards that kept their majority ({} of {}) lose nothing.",
            kept.len(),
            report.logs.len()
        ));
    }
    lines.extend(lost.iter().map(|log| log.time).min().map(log_time).map(|oldest| {
        format!(
            "- On a shard that lost its majority, whatever was written after its last entry above (the earliest is from \
             {oldest}) is lost, even if it was acknowledged: messages, accounts, and also password changes, sign-outs, \
             blocks and erasures."
        )
    }));
    lines.push("- Every device must discard its local copy and sync again.".to_owned());
    lines.push("- All sessions, tokens and keys end, except with --keep-sessions or --keep-keys.".to_owned());
    lines.push(format!(
        "- No other node can return with its data. Media files in other nodes' directories are lost unless you copy \
         them to node {media_node}."
    ));
    lines.extend(describe_repairs(report));
    lines.join("\n")
}

fn describe_repairs(report: &SurvivorReport) -> Vec<String> {
    let mut lines = Vec::from_iter(report.logs.iter().filter_map(|log| {
        Some(format!("- Shard {} has no replica, and is split off shard {} again.", log.shard, log.ancestor?))
    }));
    if let count @ 1.. = report.skipped_at_splits {
        lines.push(format!("- Skipped: {count} updates for split shards, which may not have received them."));
    }
    lines.extend(
        report.damage.iter().map(|what| format!("- A log ends early at corruption: {}", escape_controls(what))),
    );
    lines.extend(report.unreadable.iter().map(|what| {
        format!("- A corrupt replica is not used, although it may be the newest: {}", escape_controls(what))
    }));
    lines.extend(
        report.corrupt_sources.iter().map(|what| {
            format!("- No intact replica is left, so some data stays unreadable: {}", escape_controls(what))
        }),
    );
    lines.extend(report.mismatches.iter().map(|mismatch| {
        format!("- Skipped, so that some registrations, friend requests or invitations stay half done: {mismatch}")
    }));
    lines
        .extend(report.erasures.iter().map(|user| format!("- The erasure of user {user} is repeated on every shard.")));
    lines
}

async fn require_confirmation(survivors: &[NodeId]) -> Result<(), Failure> {
    let phrase = format!("keep only {} {}", if survivors.len() == 1 { "node" } else { "nodes" }, join(survivors));
    eprintln!("Make sure that all other nodes are stopped for good. To continue, type: {phrase}");
    match TypedLines::of(std::io::stdin()).next_text().await? {
        Some(typed) if typed.trim() == phrase => Ok(()),
        _ => Err(anyhow!("the confirmation {phrase:?} was not typed; nothing was changed").into()),
    }
}

fn join(ids: &[impl ToString]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
