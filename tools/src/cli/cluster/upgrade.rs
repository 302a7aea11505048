//! `skein cluster upgrade`: raises the format level of a cluster or a single node.

use anyhow::anyhow;
use clap::Args as ClapArgs;
use fanout::Code;
use gateway::client::{Error, Upgrade};
use logstore::id::NodeId;
use serde::Serialize;

use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::{Format, GlobalOptions, Printer};

/// Arguments of `skein cluster upgrade`.
#[derive(ClapArgs)]
pub struct Args {
    /// Skip a node that is down; it can rejoin only with the new build. May be repeated
    #[arg(long, value_name = "NODE")]
    without: Vec<u64>,
    /// Check every node and report what would happen, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// The result of the upgrade, for JSON output.
#[derive(Serialize)]
struct UpgradeSummary<'a> {
    from_level: u16,
    to_level: u16,
    /// Whether this run raised the data format level.
    upgraded: bool,
    adds: &'a [String],
    obstacles: &'a [String],
}

/// Sends the request to one node, which checks and upgrades all nodes.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let (connection, server) = connect(&args.admin, globals).await?;
    let without: Vec<_> = args.without.into_iter().map(NodeId).collect();
    let upgrade = connection
        .upgrade_cluster(&without, args.dry_run)
        .await
        .map_err(|error| explain_upgrade_error(error, &server))?;
    let Upgrade { from, to, adds, obstacles, .. } = &upgrade;
    if printer.format() == Format::Json {
        let upgraded = from < to && obstacles.is_empty() && !args.dry_run;
        let summary = UpgradeSummary { from_level: from.0, to_level: to.0, upgraded, adds, obstacles };
        printer.line(&serde_json::to_string(&summary)?)?;
    } else if obstacles.is_empty() {
        printer.line(&upgrade_summary_line(&upgrade, args.dry_run))?;
        adds.iter().try_for_each(|what| printer.line(&format!("  {what}")))?;
    }
    printer.flush()?;
    if !obstacles.is_empty() {
        return Err(Failure::Refused(anyhow!(
            "not upgraded to format level {to}, nothing was changed: {}",
            obstacles.join("; ")
        )));
    }
    Ok(())
}

fn upgrade_summary_line(Upgrade { from, to, .. }: &Upgrade, dry_run: bool) -> String {
    match (from < to, dry_run) {
        (false, _) => format!("already at level {to}, the newest that the server supports"),
        (true, true) => format!("ready to upgrade from level {from} to level {to} (dry run, nothing was changed):"),
        (true, false) => format!("upgraded from level {from} to level {to}:"),
    }
}

fn explain_upgrade_error(error: Error, server: &str) -> Failure {
    match &error {
        Error::Refused(refusal) if refusal.code() == Some(Code::UnknownOperation) => Failure::Refused(anyhow!(
            "not upgraded, nothing was changed: the server at {server}, or the core node that it forwards \
                 to, runs an older build; restart it with this build"
        )),
        Error::Closed { .. } | Error::Timeout { .. } => {
            anyhow::Error::from(error).context("the upgrade may have begun: run it again").into()
        }
        _ => error.into(),
    }
}
