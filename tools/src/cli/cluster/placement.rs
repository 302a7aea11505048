//! `skein cluster placement`, `set-replicas`, `rebalance` and `move`: which nodes hold and lead the shards.
//!
//! The cluster moves replicas by itself. Interrupting a command that waits does not stop the moves.

use anyhow::anyhow;
use clap::Args as ClapArgs;
use gateway::client::{NodeShare, PlacementAction, ShardPlacement, SplitAction};
use logstore::id::{NodeId, ShardId};
use serde::Serialize;

use super::change::{ObstacleNotice, retry_while_unavailable};
use super::status;
use super::watch::{PlacementWatch, first_obstacle};
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, Row, escape_controls};

/// Arguments of `skein cluster placement`.
#[derive(ClapArgs)]
pub struct ShowArgs {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Arguments of `skein cluster rebalance`.
#[derive(ClapArgs)]
pub struct RebalanceArgs {
    /// Take back all moves that have not finished, also those of `skein cluster move`
    #[arg(long)]
    cancel: bool,
    /// First split shards, if the nodes have outgrown them. A cluster without a replica count gets a count of 3
    #[arg(long, conflicts_with = "cancel")]
    split: bool,
    /// With --split: the number of shards to reach [default: doubled until the nodes have enough]
    #[arg(long, value_name = "N", requires = "split", value_parser = clap::value_parser!(u16).range(1..=4096))]
    shards: Option<u16>,
    #[command(flatten)]
    options: MoveOptions,
}

/// The arguments of all commands that move replicas.
#[derive(ClapArgs)]
struct MoveOptions {
    /// Show the plan, without changing anything
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Show the progress, and return when the replicas and leaders have moved
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Arguments of `skein cluster set-replicas`.
#[derive(ClapArgs)]
pub struct SetReplicasArgs {
    /// Number of nodes that hold each shard: 3 or 5
    #[arg(value_name = "N")]
    replicas: u32,
    #[command(flatten)]
    options: MoveOptions,
}

/// Arguments of `skein cluster move`.
#[derive(ClapArgs)]
pub struct MoveArgs {
    /// The shard
    #[arg(long, value_name = "SHARD")]
    shard: u16,
    /// The node that gives up its replica
    #[arg(long, value_name = "NODE")]
    from: u64,
    /// The node that gets a replica
    #[arg(long, value_name = "NODE")]
    to: u64,
    #[command(flatten)]
    options: MoveOptions,
}

/// A change of the placement that was requested on the command line.
pub struct Request {
    action: PlacementAction,
    options: MoveOptions,
}

impl From<SetReplicasArgs> for Request {
    fn from(args: SetReplicasArgs) -> Request {
        Request { action: PlacementAction::SetReplicas(args.replicas), options: args.options }
    }
}

impl From<MoveArgs> for Request {
    fn from(MoveArgs { shard, from, to, options }: MoveArgs) -> Request {
        Request { action: PlacementAction::Move { shard: ShardId(shard), from: NodeId(from), to: NodeId(to) }, options }
    }
}

/// Output row for one node's share of the shards.
#[derive(Serialize)]
struct ShareRow {
    node: u64,
    zone: String,
    state: String,
    replicas: u32,
    planned_replicas: u32,
    leaders: u32,
    planned_leaders: u32,
    messages_per_second: u64,
}

impl Row for ShareRow {
    const COLUMNS: &'static [&'static str] = &["node", "zone", "state", "replicas", "leaders", "messages/s"];

    fn cells(&self) -> Vec<String> {
        let change =
            |now: u32, planned: u32| if now == planned { now.to_string() } else { format!("{now} -> {planned}") };
        vec![
            self.node.to_string(),
            self.zone.clone(),
            self.state.clone(),
            change(self.replicas, self.planned_replicas),
            change(self.leaders, self.planned_leaders),
            self.messages_per_second.to_string(),
        ]
    }
}

impl From<&NodeShare> for ShareRow {
    fn from(share: &NodeShare) -> ShareRow {
        ShareRow {
            node: share.node.0,
            zone: share.zone.clone(),
            state: share.state.clone(),
            replicas: share.replicas,
            planned_replicas: share.planned_replicas,
            leaders: share.leaders,
            planned_leaders: share.planned_leaders,
            messages_per_second: share.messages_per_second,
        }
    }
}

/// Runs `skein cluster placement`.
pub async fn show(args: ShowArgs, globals: &GlobalOptions, printer: &mut Printer) -> Outcome {
    let (connection, _) = connect(&args.admin, globals).await?;
    print(&retry_while_unavailable(|| connection.placement()).await?, printer)
}

/// Starts the change and, if requested, waits until it is complete.
pub async fn change(Request { action, options }: Request, globals: &GlobalOptions, printer: &mut Printer) -> Outcome {
    let (connection, _) = connect(&options.admin, globals).await?;
    let mut placement = retry_while_unavailable(|| connection.change_placement(action, options.dry_run)).await?;
    placement.notice.iter().for_each(|notice| eprintln!("skein: note: {}", escape_controls(notice)));
    if action == PlacementAction::SetReplicas(1) {
        eprintln!("skein: warning: this leaves one copy of each shard: if a disk fails, its shards are lost");
    }
    if options.dry_run {
        eprintln!("skein: dry run: nothing was changed");
    } else if options.wait {
        let mut watch = PlacementWatch::new(placement, connection, &options.admin, globals);
        watch.until_moved().await?;
        placement = watch.latest;
    } else if placement.shards_moving > 0 {
        eprintln!("skein: the moves have started; `skein cluster placement` shows their progress");
    }
    print(&placement, printer)
}

/// Runs `skein cluster rebalance`.
pub async fn rebalance(args: RebalanceArgs, globals: &GlobalOptions, printer: &mut Printer) -> Outcome {
    let RebalanceArgs { cancel, split, shards, options } = args;
    if split {
        return grow(shards, options, globals, printer).await;
    }
    let action = if cancel { PlacementAction::CancelMoves } else { PlacementAction::Rebalance };
    change(Request { action, options }, globals, printer).await
}

/// Asks the cluster to split its shards and then to rebalance, once the new nodes have joined.
async fn grow(shards: Option<u16>, options: MoveOptions, globals: &GlobalOptions, printer: &mut Printer) -> Outcome {
    let before = status::until_nodes_have_joined(&options.admin, globals).await?;
    let (connection, _) = connect(&options.admin, globals).await?;
    let mut placement =
        retry_while_unavailable(|| connection.split_shards(SplitAction::Grow(shards), options.dry_run)).await?;
    if let (None, Some(count)) = (before.replicas, placement.replicas) {
        eprintln!("skein: note: each shard will be on {count} nodes, instead of on every node");
    }
    if options.dry_run {
        eprintln!("skein: dry run: nothing was changed. The moves are planned once the splits have ended");
        return print(&placement, printer);
    }
    eprintln!("skein: the cluster now continues by itself; `skein cluster status` shows its progress");
    if options.wait {
        let planned = placement.splits.iter().filter(|split| split.stage != "cancelling").count();
        let mut watch = PlacementWatch::new(placement, connection, &options.admin, globals);
        watch.until_split(|now| now.unfinished_splits().count()).await?;
        if watch.latest.splits.len() < planned {
            return Err(Failure::Refused(anyhow!("the splits were cancelled before they were complete")));
        }
        watch.until_moved().await?;
        placement = watch.latest;
    }
    print(&placement, printer)
}

fn print(placement: &ShardPlacement, printer: &mut Printer) -> Outcome {
    printer.list(&placement.nodes.iter().map(ShareRow::from).collect::<Vec<_>>())?;
    let ShardPlacement { shards, shards_moving, replicas_to_copy, leaders_to_move, .. } = placement;
    let replicas = placement.replicas.map_or_else(|| "all".to_owned(), |count| count.to_string());
    eprintln!(
        "skein: shards: {shards}; replicas of each: {replicas}; shards to move: {shards_moving}; replicas to copy: \
         {replicas_to_copy}; leaders to move: {leaders_to_move}"
    );
    if let splits @ 1.. = placement.unfinished_splits().count() {
        eprintln!("skein: splits to make: {splits}");
    }
    ObstacleNotice::default().show(first_obstacle(placement));
    Ok(())
}
