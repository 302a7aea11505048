//! `skein cluster scrub`: makes every node verify its stored files now.

use std::time::Duration;

use clap::Args as ClapArgs;
use gateway::client::NodeReport;
use logstore::id::NodeId;
use serde::Serialize;

use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};

/// The interval between requests for the scrub's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `skein cluster scrub`.
#[derive(ClapArgs)]
pub struct Args {
    /// Wait until every node has checked its files and has tried to repair them
    #[arg(long)]
    wait: bool,
    /// Accept the loss of the media files that no node has, so that scrubs and backups no longer report them
    #[arg(long)]
    give_up_media: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Output row for a node.
#[derive(Serialize)]
struct ScrubRow {
    node: u64,
    finished: bool,
    checked_files: u32,
    corrupt_files: u32,
    unrepaired_segments: u32,
    unrepaired_media_files: u32,
    /// The reason why the node is not running a scrub (a check of all stored files), or why its progress is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
}

impl Row for ScrubRow {
    const COLUMNS: &'static [&'static str] = &["node", "scrub", "files checked", "corrupt", "not repaired"];

    fn cells(&self) -> Vec<String> {
        let state = match &self.failure {
            Some(failure) => format!("FAILED ({failure})"),
            None if self.finished => "finished".into(),
            None => "running".into(),
        };
        let unrepaired = self.unrepaired_segments.saturating_add(self.unrepaired_media_files);
        let counts = [self.checked_files, self.corrupt_files, unrepaired].map(|count| count.to_string());
        [self.node.to_string(), state].into_iter().chain(counts).collect()
    }
}

/// Starts the scrub, and prints each node's progress or result.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let not_started = connect(&args.admin, globals).await?.0.start_scrub(args.give_up_media).await?;
    loop {
        // Open a new connection, because the node may restart before the scrub ends.
        let (reports, _) = connect(&args.admin, globals).await?.0.look_at_cluster().await?;
        let rows: Vec<ScrubRow> = reports.into_iter().map(|report| scrub_row(report, &not_started)).collect();
        if !args.wait || rows.iter().all(|row| row.finished || row.failure.is_some()) {
            printer.list(&rows)?;
            return verdict(&rows, args.wait);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn scrub_row(report: NodeReport, not_started: &[(NodeId, String)]) -> ScrubRow {
    let refusal = not_started.iter().find(|(node, _)| *node == report.node).map(|(_, why)| why.clone());
    let (failure, health) = (refusal.or(report.unreachable), report.health);
    ScrubRow {
        node: report.node.0,
        finished: failure.is_none() && !health.is_scrubbing && health.corrupt_segments == health.unrepaired_segments,
        checked_files: health.scrubbed_files,
        corrupt_files: health.scrub_findings,
        unrepaired_segments: health.unrepaired_segments,
        unrepaired_media_files: health.unrepaired_media_files,
        failure,
    }
}

fn verdict(rows: &[ScrubRow], has_waited: bool) -> Result<(), Failure> {
    if has_waited && rows.iter().any(|row| row.unrepaired_segments > 0) {
        return Err(Failure::Mismatch(
            "some corrupt segments are not repaired; `skein cluster status` says why".into(),
        ));
    }
    if let Some(row) = rows.iter().find(|row| has_waited && row.unrepaired_media_files > 0) {
        let node = row.node;
        return Err(Failure::Mismatch(format!(
            "some media files have no intact copy; the log of node {node} names them; --give-up-media accepts the loss \
             of those that no node has"
        )));
    }
    match rows.iter().find(|row| row.failure.is_some()) {
        Some(row) => Err(Failure::Refused(anyhow::anyhow!("node {} was not scrubbed", row.node))),
        None => Ok(()),
    }
}
