//! `skein log compact`: asks a running node to perform the segment merges and rewrites that are due, and waits for
//! them.

use std::time::{Duration, Instant};

use clap::Args as ClapArgs;
use gateway::client::CompactPlan;
use serde::Serialize;

use crate::common::admin::{self, AdminArgs};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};

/// Interval between polls for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `skein log compact`.
#[derive(ClapArgs)]
pub struct Args {
    /// Only print the compaction plans that are due
    #[arg(long)]
    dry_run: bool,
    /// Maximum time to wait for compaction
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = crate::common::args::duration)]
    timeout: Duration,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Output row for a compaction plan.
#[derive(Serialize)]
struct CompactionPlanRow {
    shard: u16,
    first_seal: u64,
    last_seal: u64,
    inputs: u64,
    level: u32,
    file_bytes: u64,
    drops_upto_seal: u64,
    asked: bool,
}

impl Row for CompactionPlanRow {
    const COLUMNS: &'static [&'static str] =
        &["shard", "seals", "segments", "level", "file bytes", "drops up to seal", "in progress"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.shard.to_string(),
            format!("{}-{}", self.first_seal, self.last_seal),
            self.inputs.to_string(),
            self.level.to_string(),
            self.file_bytes.to_string(),
            if self.drops_upto_seal == 0 { "-".into() } else { self.drops_upto_seal.to_string() },
            if self.asked { "yes" } else { "no" }.into(),
        ]
    }
}

/// Prints the compactions that are due. Unless this is a dry run, starts them and waits for them to finish.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let connected = admin::connect(&args.admin, globals).await;
    let (connection, _) = connected.map_err(|failure| match failure {
        Failure::Unreachable(why) => Failure::Unreachable(anyhow::anyhow!(
            "{why:#}; compaction is requested through the log, so the node must be running: skein server --data-dir D"
        )),
        other => other,
    })?;
    let mut plans = connection.compact(!args.dry_run).await?;
    printer.list(&plans.iter().map(plan_row).collect::<Vec<_>>())?;
    printer.flush()?;
    if args.dry_run {
        return Ok(());
    }
    let until = Instant::now() + args.timeout;
    while !plans.is_empty() {
        if Instant::now() >= until {
            return Err(Failure::Failed(anyhow::anyhow!(
                "{} compactions have not finished yet; they continue in the background",
                plans.len()
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        // Request compaction again, because the output of one compaction may be the input of another.
        plans = connection.compact(true).await?;
    }
    Ok(())
}

fn plan_row(plan: &CompactPlan) -> CompactionPlanRow {
    CompactionPlanRow {
        shard: plan.shard.0,
        first_seal: plan.first_seal,
        last_seal: plan.last_seal,
        inputs: plan.inputs,
        level: plan.level,
        file_bytes: plan.file_bytes,
        drops_upto_seal: plan.drops_upto_seal,
        asked: plan.asked,
    }
}
