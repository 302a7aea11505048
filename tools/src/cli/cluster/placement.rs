//! `skein cluster placement`, `set-replicas`, `rebalance` and `move`: which nodes hold and lead the shards.
//!
//! The cluster moves replicas by itself. Interrupting a command that waits does not stop the moves.

use std::time::{Duration, Instant};

use clap::Args as ClapArgs;
use gateway::client::{Connection, NodeShare, PlacementAction, ShardPlacement};
use logstore::id::{NodeId, ShardId};
use serde::Serialize;

use super::change::{OUTAGE_TIMEOUT, ObstacleNotice, POLL_INTERVAL, retry_while_unavailable};
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::progress::Progress;

/// How long a command waits for the leaders to follow, once the replicas are in place. A leader that an operator chose
/// with `skein cluster transfer` never does.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(30);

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

impl From<RebalanceArgs> for Request {
    fn from(RebalanceArgs { cancel, options }: RebalanceArgs) -> Request {
        Request { action: if cancel { PlacementAction::CancelMoves } else { PlacementAction::Rebalance }, options }
    }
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
    if action == PlacementAction::SetReplicas(1) {
        eprintln!("skein: warning: this leaves one copy of each shard: if a disk fails, its shards are lost");
    }
    if options.dry_run {
        eprintln!("skein: dry run: nothing was changed");
    } else if options.wait {
        placement = wait(connection, placement, &options.admin, globals).await?;
    } else if placement.shards_moving > 0 {
        eprintln!("skein: the moves have started; `skein cluster placement` shows their progress");
    }
    print(&placement, printer)
}

/// Polls until the replicas have moved, and then for a limited time until the leaders have. Reconnects if the connection
/// ends, as it does when its token expires.
async fn wait(
    mut connection: Connection,
    mut placement: ShardPlacement,
    admin: &AdminArgs,
    globals: &GlobalOptions,
) -> Result<ShardPlacement, Failure> {
    let moves = placement.shards_moving;
    let bar = Progress::begin("moving shards", moves.into());
    let (mut answered, mut last_moving) = (Instant::now(), Instant::now());
    let mut notice = ObstacleNotice::default();
    while placement.shards_moving > 0 || (placement.leaders_to_move > 0 && last_moving.elapsed() < LEADERS_TIMEOUT) {
        if placement.shards_moving > 0 {
            last_moving = Instant::now();
        }
        notice.show(placement.waiting_for.as_deref());
        tokio::time::sleep(POLL_INTERVAL).await;
        match connection.placement().await {
            Ok(latest) => (placement, answered) = (latest, Instant::now()),
            Err(error) if answered.elapsed() > OUTAGE_TIMEOUT => {
                return Err(anyhow::Error::from(error).context("stopped waiting, but the moves continue").into());
            }
            Err(_) => connection = connect(admin, globals).await.map_or(connection, |(new, _)| new),
        }
        bar.set(moves.saturating_sub(placement.shards_moving).into());
    }
    Ok(placement)
}

fn print(placement: &ShardPlacement, printer: &mut Printer) -> Outcome {
    printer.list(&placement.nodes.iter().map(ShareRow::from).collect::<Vec<_>>())?;
    let ShardPlacement { shards, shards_moving, replicas_to_copy, leaders_to_move, .. } = placement;
    let replicas = placement.replicas.map_or_else(|| "all".to_owned(), |count| count.to_string());
    eprintln!(
        "skein: shards: {shards}; replicas of each: {replicas}; shards to move: {shards_moving}; replicas to copy: \
         {replicas_to_copy}; leaders to move: {leaders_to_move}"
    );
    ObstacleNotice::default().show(placement.waiting_for.as_deref());
    Ok(())
}
