//! `skein cluster split`: replaces shards with two new shards each.
//!
//! The cluster carries out a split by itself. Interrupting a command that waits does not stop the split.

use anyhow::anyhow;
use clap::Args as ClapArgs;
use gateway::client::{ShardPlacement, ShardSplit, SplitAction};
use logstore::id::ShardId;
use serde::Serialize;

use super::change::{ObstacleNotice, retry_while_unavailable};
use super::watch::{PlacementWatch, first_obstacle};
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, Row};

/// The stage that is shown for a split that the cluster no longer lists.
const CANCELLED: &str = "cancelled";

/// Arguments of `skein cluster split`.
#[derive(ClapArgs)]
pub struct Args {
    /// The shard's id, as `skein cluster status` lists it
    #[arg(value_name = "SHARD", required_unless_present = "all")]
    shard: Option<u16>,
    /// Split every shard, which doubles their number
    #[arg(long, conflicts_with = "shard")]
    all: bool,
    /// Cancel the split, unless the new shards have taken over already
    #[arg(long)]
    cancel: bool,
    /// Check the request and show the plan, without changing anything
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Show the progress, and return when the splits have ended
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Output row for a split.
#[derive(Default, Serialize)]
pub(super) struct SplitRow {
    shard: u16,
    children: Vec<u16>,
    stage: String,
    replicas_ready: u32,
    replicas: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) waiting_for: Option<String>,
}

impl Row for SplitRow {
    const COLUMNS: &'static [&'static str] = &["shard", "splits into", "stage", "replicas ready"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.shard.to_string(),
            self.children.iter().map(u16::to_string).collect::<Vec<_>>().join(", "),
            self.stage.clone(),
            if self.replicas == 0 { String::new() } else { format!("{} of {}", self.replicas_ready, self.replicas) },
        ]
    }
}

impl From<&ShardSplit> for SplitRow {
    fn from(split: &ShardSplit) -> SplitRow {
        SplitRow {
            shard: split.shard.0,
            children: split.children.iter().map(|child| child.0).collect(),
            stage: split.stage.clone(),
            replicas_ready: split.replicas_ready,
            replicas: split.replicas,
            waiting_for: split.waiting_for.clone(),
        }
    }
}

/// Starts or cancels the splits and, if requested, waits until they have ended.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Outcome {
    let (connection, _) = connect(&args.admin, globals).await?;
    // The request names its shards, so that repeating it does not split their children too.
    let shards = args.select(&retry_while_unavailable(|| connection.placement()).await?)?;
    let action =
        if args.cancel { SplitAction::Cancel(args.shard.map(ShardId)) } else { SplitAction::Shards(shards.clone()) };
    let mut placement = retry_while_unavailable(|| connection.split_shards(action.clone(), args.dry_run)).await?;
    let count_left =
        |now: &ShardPlacement| now.unfinished_splits().filter(|split| shards.contains(&split.shard)).count();
    if args.dry_run {
        eprintln!("skein: dry run: nothing was changed");
    } else if args.wait {
        let mut watch = PlacementWatch::new(placement, connection, &args.admin, globals);
        watch.until_split(count_left).await?;
        placement = watch.latest;
    } else if count_left(&placement) > 0 {
        eprintln!("skein: the request is recorded; `skein cluster status` shows its progress");
        ObstacleNotice::default().show(first_obstacle(&placement));
    }
    let rows: Vec<SplitRow> = shards.iter().map(|shard| row_of(*shard, &placement)).collect();
    printer.list(&rows)?;
    args.check_outcome(&rows)
}

impl Args {
    /// The shards that the command concerns.
    fn select(&self, placement: &ShardPlacement) -> Result<Vec<ShardId>, Failure> {
        let splitting: Vec<ShardId> = placement.unfinished_splits().map(|split| split.shard).collect();
        match self.shard {
            Some(shard) => Ok(vec![ShardId(shard)]),
            None if self.cancel => Ok(splitting),
            None if splitting.is_empty() => Ok(placement.live_shards.clone()),
            None => Err(Failure::Refused(anyhow!(
                "splits are in progress: wait for them with `skein cluster status --wait`, or cancel them"
            ))),
        }
    }

    /// Fails if a split has ended in the other way than was requested.
    fn check_outcome(&self, rows: &[SplitRow]) -> Outcome {
        let (unwanted, what) = match (self.cancel, self.all) {
            (false, _) => (CANCELLED, "was cancelled before it was complete"),
            (true, false) => ("done", "was complete before it could be cancelled"),
            (true, true) => return Ok(()),
        };
        let row = rows.iter().find(|row| row.stage == unwanted);
        row.map_or(Ok(()), |row| Err(Failure::Refused(anyhow!("the split of shard {} {what}", row.shard))))
    }
}

fn row_of(shard: ShardId, placement: &ShardPlacement) -> SplitRow {
    let cancelled = || SplitRow { shard: shard.0, stage: CANCELLED.into(), ..SplitRow::default() };
    placement.splits.iter().find(|split| split.shard == shard).map_or_else(cancelled, SplitRow::from)
}
