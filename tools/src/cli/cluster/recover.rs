//! `skein cluster recover`: the last resort after a cluster has lost the majority of its nodes for good.
//!
//! Invariant: nothing is changed until the operator has seen what may be lost, and has typed the confirmation.

use std::path::PathBuf;
use std::time::SystemTime;

use anyhow::anyhow;
use clap::Args as ClapArgs;
use gateway::node::Survivor;
use logstore::id::{NodeId, TimeMs};
use sequencer::restore::survivor::{LogEnd, SurvivorReport};
use serde::Serialize;

use crate::cli::config::SourceArgs;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{Printer, Row, escape_controls};
use crate::common::runtime::block_on;
use crate::common::stdin::TypedLines;
use crate::common::time::log_time;

/// Arguments of `skein cluster recover`.
#[derive(ClapArgs)]
pub struct Args {
    /// Show where each shard's log ends and what may be lost, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Data directory of another surviving node, or a copy of it; may be repeated
    ///
    /// The newest replica of each shard is used. This is required if a node has only some of the shards. The directory
    /// is not changed.
    #[arg(long, value_name = "DIR")]
    with: Vec<PathBuf>,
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
}

impl Row for LogRow {
    const COLUMNS: &'static [&'static str] = &["shard", "term", "index", "last entry", "voters", "node"];

    fn cells(&self) -> Vec<String> {
        let voters = self.voters.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
        let time = log_time(TimeMs(self.log_time_ms));
        vec![self.shard.to_string(), self.term.to_string(), self.index.to_string(), time, voters, self.node.to_string()]
    }
}

impl LogRow {
    fn new(log: &LogEnd, recovered: NodeId) -> LogRow {
        let node = log.taken_from.unwrap_or(recovered).0;
        let voters = log.voters.iter().map(|node| node.0).collect();
        LogRow {
            shard: log.shard.0,
            term: log.last.term.0,
            index: log.last.index.0,
            log_time_ms: log.time.0,
            voters,
            node,
        }
    }
}

/// Runs `skein cluster recover`.
pub fn run(args: Args, printer: &mut Printer) -> Outcome {
    let mut survivor = Survivor::open(&args.sources.load()?)?;
    let node = survivor.identity().node;
    if survivor.is_interrupted() {
        if args.dry_run {
            return Err(anyhow!("the recovery of node {node} was interrupted; run it again without --dry-run").into());
        }
        eprintln!("skein: continuing the interrupted recovery of node {node}");
        return recover(survivor);
    }
    args.with.iter().try_for_each(|dir| survivor.add_directory(dir))?;
    let report = survivor.inspect()?;
    printer.list(&report.logs.iter().map(|log| LogRow::new(log, node)).collect::<Vec<_>>())?;
    let is_own_alone = |log: &LogEnd| log.taken_from.is_none() && log.voters.iter().eq([&node]);
    if report.damage.is_empty() && report.logs.iter().all(is_own_alone) {
        eprintln!("skein: nothing to recover: node {node} is the only voter of every shard; start it");
        return Ok(());
    }
    eprintln!("{}", describe_consequences(node, &report));
    for peer in survivor.listening_peers()? {
        let (node, address) = (peer.node, escape_controls(&peer.address));
        eprintln!(
            "WARNING: node {node} seems to be running at {address}. If a majority can still run, do not recover."
        );
    }
    if args.dry_run {
        return Ok(());
    }
    block_on(require_confirmation(node))?;
    recover(survivor)
}

fn recover(survivor: Survivor) -> Outcome {
    let cluster = survivor.recover(&humantime::format_rfc3339_seconds(SystemTime::now()).to_string())?;
    let (history, own) = (cluster.cluster.0, &cluster.nodes[0]);
    eprintln!(
        "skein: node {} is now the only node of cluster {history:032x}; next, start it, and each other node on an \
         empty data directory with --join {}",
        own.node, own.address
    );
    Ok(())
}

fn describe_consequences(node: NodeId, report: &SurvivorReport) -> String {
    let oldest = log_time(report.logs.iter().map(|log| log.time).min().unwrap_or_default());
    let mut lines = vec![
        format!("A recovery makes node {node} the only node of a new cluster. It cannot be undone."),
        format!(
            "- Whatever was written after a shard's last entry above (the earliest is from {oldest}) is lost, even if \
             it was acknowledged: messages, accounts, and also password changes, sign-outs, blocks and erasures."
        ),
        "- Every device must discard its local copy and sync again.".to_owned(),
        "- No other node can return with its data. Media files in other nodes' directories are lost unless you copy \
         them to this node."
            .to_owned(),
    ];
    lines.extend(
        report.damage.iter().map(|what| format!("- A log ends early at corruption: {}", escape_controls(what))),
    );
    lines.extend(report.unreadable.iter().map(|what| {
        format!("- A corrupt replica is not used, although it may be the newest: {}", escape_controls(what))
    }));
    lines.extend(report.mismatches.iter().map(|mismatch| {
        format!("- Skipped, so that some registrations, friend requests or invitations stay half done: {mismatch}")
    }));
    lines
        .extend(report.erasures.iter().map(|user| format!("- The erasure of user {user} is repeated on every shard.")));
    lines.join("\n")
}

async fn require_confirmation(node: NodeId) -> Result<(), Failure> {
    let phrase = format!("keep only node {node}");
    eprintln!("Make sure that all other nodes are stopped for good. To continue, type: {phrase}");
    match TypedLines::of(std::io::stdin()).next_text().await? {
        Some(typed) if typed.trim() == phrase => Ok(()),
        _ => Err(anyhow!("the confirmation {phrase:?} was not typed; nothing was changed").into()),
    }
}
