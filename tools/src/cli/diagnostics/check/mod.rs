//! `skein check`: whether this machine and its configuration are fit to run a node.
//!
//! Invariant: every check gives at least one [`Finding`]. A check that cannot be made is reported as skipped, never as
//! passed.

mod cluster;
mod disk;
mod network;
mod settings;

use anyhow::anyhow;
use clap::Args as ClapArgs;
use serde::Serialize;

use super::local_node::LocalNode;
use crate::cli::config::SourceArgs;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::runtime::block_on;

/// Arguments of `skein check`.
#[derive(ClapArgs)]
#[command(after_help = "\
Examples:
  skein check --config skein.toml
  skein check --config skein.toml --strict -o json

Run it on the node's machine, as the node's user. It exits with 1 if a check fails.")]
pub struct Args {
    #[command(flatten)]
    sources: SourceArgs,
    /// Exit with 1 after a warning too
    #[arg(long)]
    strict: bool,
}

/// One result of a check.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Finding {
    pub(super) check: &'static str,
    pub(super) result: Verdict,
    pub(super) detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Ok,
    Skipped,
    /// The node can run, but has a problem that degrades it.
    Warning,
    /// The check found a problem that prevents the node from starting, or that makes it lose data or availability.
    Failed,
}

/// The checks whose details may quote a setting or the contents of a file.
pub(super) const CHECKS_THAT_QUOTE_SETTINGS: [&str; 2] = [settings::CONFIGURATION, settings::FILES];

impl Finding {
    fn new(check: &'static str, result: Verdict, detail: impl Into<String>) -> Finding {
        Finding { check, result, detail: detail.into() }
    }
}

impl Row for Finding {
    const COLUMNS: &'static [&'static str] = &["check", "result", "detail"];

    fn cells(&self) -> Vec<String> {
        let result = match self.result {
            Verdict::Ok => "ok",
            Verdict::Skipped => "skipped",
            Verdict::Warning => "warning",
            Verdict::Failed => "FAILED",
        };
        vec![self.check.into(), result.into(), self.detail.clone()]
    }
}

/// Runs `skein check`.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    let config = args.sources.load()?;
    let findings = check_everything(&block_on(async { Ok(LocalNode::inspect_local_node(config).await?) })?);
    Printer::new(globals).list(&findings)?;
    let counts = |result: Verdict| result == Verdict::Failed || (args.strict && result == Verdict::Warning);
    let mut failed: Vec<&str> = findings.iter().filter(|found| counts(found.result)).map(|found| found.check).collect();
    failed.dedup();
    if failed.is_empty() { Ok(()) } else { Err(Failure::Failed(anyhow!("these checks failed: {}", failed.join(", ")))) }
}

/// Runs all checks.
pub(super) fn check_everything(node: &LocalNode) -> Vec<Finding> {
    let mut findings = settings::check_configuration(&node.config);
    findings.extend(settings::check_files_and_certificates(&node.config));
    findings.push(network::check_open_files(&node.config));
    findings.extend(network::check_ports(node));
    findings.extend(network::check_advertised_addresses(&node.config));
    findings.extend(disk::check_disk(node));
    findings.push(cluster::check_clock(node));
    findings.push(cluster::check_versions(node));
    findings
}
