//! `skein cluster drain`, `remove`, `replace` and `cancel`: changes to the nodes of a running cluster.
//!
//! The cluster carries out a change by itself. Interrupting a command that waits does not stop the change.

use std::time::{Duration, Instant};

use anyhow::anyhow;
use clap::Args as ClapArgs;
use fanout::Code;
use gateway::client::{Connection, Error, NodeAction, NodeChange, NodeMedia};
use logstore::id::NodeId;
use serde::Serialize;

use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{GlobalOptions, Printer, Row, escape_controls};
use crate::common::progress::Progress;

/// How often a command polls for the progress of the membership change that it is waiting for.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a command that waits tolerates a server that does not answer. A node restarts well within this time.
pub(super) const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a request is retried while the shard that stores the cluster map has no leader, as happens just after an
/// upgrade.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `skein cluster cancel`. The other commands that change the cluster's nodes take them too.
#[derive(ClapArgs)]
pub struct NodeArgs {
    /// The node's id, as `skein cluster status` lists it
    #[arg(value_name = "NODE")]
    node: u64,
    /// Check that the change would be accepted, without changing anything
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Show the progress, and return when the change is complete
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Arguments of `skein cluster drain`.
#[derive(ClapArgs)]
pub struct DrainArgs {
    /// Cancel the change and return the node to service, like `skein cluster cancel`
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    target: NodeArgs,
}

/// Arguments of `skein cluster remove`.
#[derive(ClapArgs)]
pub struct RemoveArgs {
    /// Do not wait until the media files are copied, and accept the loss of those that only this node has
    #[arg(long, conflicts_with = "cancel")]
    give_up_media: bool,
    #[command(flatten)]
    drain: DrainArgs,
}

/// Arguments of `skein cluster replace`.
#[derive(ClapArgs)]
pub struct ReplaceArgs {
    /// The replacement, if it has joined already [default: the next node that joins]
    #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "cancel")]
    with: Option<u64>,
    #[command(flatten)]
    remove: RemoveArgs,
}

/// A cluster membership change that was requested on the command line.
pub struct Request {
    action: NodeAction,
    target: NodeArgs,
}

impl NodeArgs {
    /// Builds the request that cancels the change in progress on the node and returns the node to service.
    pub fn cancel(self) -> Request {
        Request { action: NodeAction::Cancel, target: self }
    }
}

impl DrainArgs {
    /// Builds the request to drain the node, which moves its leaderships and clients to other nodes.
    pub fn drain(self) -> Request {
        self.into_action_or_cancel_request(NodeAction::Drain)
    }

    fn into_action_or_cancel_request(self, action: NodeAction) -> Request {
        if self.cancel { self.target.cancel() } else { Request { action, target: self.target } }
    }
}

impl RemoveArgs {
    /// The request to remove the node.
    pub fn remove(self) -> Request {
        let action = NodeAction::Remove(self.media());
        self.drain.into_action_or_cancel_request(action)
    }

    fn media(&self) -> NodeMedia {
        if self.give_up_media { NodeMedia::GiveUp } else { NodeMedia::Replicate }
    }
}

impl ReplaceArgs {
    /// Builds the request to replace the node.
    pub fn replace(self) -> Request {
        let action = NodeAction::Replace(self.with.map(NodeId), self.remove.media());
        self.remove.drain.into_action_or_cancel_request(action)
    }
}

/// Output row for a node's state and the progress of its membership change, such as joining or being removed.
#[derive(Serialize)]
pub(super) struct ChangeRow {
    node: u64,
    pub(super) state: String,
    stage: String,
    finished: bool,
    shards_done: u32,
    shards: u32,
    voters: Vec<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) waiting_for: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

impl Row for ChangeRow {
    const COLUMNS: &'static [&'static str] = &["node", "state", "stage", "shards done", "planned voters"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.node.to_string(),
            self.state.clone(),
            self.stage.clone(),
            format!("{} of {}", self.shards_done, self.shards),
            self.voters.iter().map(u64::to_string).collect::<Vec<_>>().join(", "),
        ]
    }
}

impl From<&NodeChange> for ChangeRow {
    fn from(change: &NodeChange) -> ChangeRow {
        ChangeRow {
            node: change.node.0,
            state: change.state.clone(),
            stage: change.stage.clone(),
            finished: change.is_finished,
            shards_done: change.shards_done,
            shards: change.shards,
            voters: change.voters.iter().map(|node| node.0).collect(),
            waiting_for: change.waiting_for.clone(),
            warning: change.warning.clone(),
        }
    }
}

/// Starts the membership change and, if requested, waits until it completes.
pub async fn run(request: Request, globals: &GlobalOptions, printer: &mut Printer) -> Outcome {
    let (connection, _) = connect(&request.target.admin, globals).await?;
    let accepted = request.start(&connection).await?;
    accepted.warning.iter().for_each(|warning| eprintln!("skein: warning: {}", escape_controls(warning)));
    if request.target.dry_run {
        eprintln!("skein: dry run: the change would be accepted, and nothing was changed");
    } else if !request.target.wait && !accepted.is_finished {
        eprintln!("skein: the change has started; `skein cluster status` shows its progress");
    }
    if !request.target.wait {
        ObstacleNotice::default().show(accepted.waiting_for.as_deref());
        return printer.one(&ChangeRow::from(&accepted));
    }
    let last = request.wait(connection, &accepted, globals).await?;
    printer.one(&ChangeRow::from(&last))?;
    if !has_reached_goal(request.action, &accepted, &last) {
        return Err(Failure::Refused(anyhow!(
            "the membership change for node {} was cancelled before it was complete",
            last.node
        )));
    }
    Ok(())
}

impl Request {
    async fn start(&self, connection: &Connection) -> Result<NodeChange, Failure> {
        retry_while_unavailable(|| connection.change_node(NodeId(self.target.node), self.action, self.target.dry_run))
            .await
    }

    /// Polls until the change is complete. Reconnects if the connection ends, as it does when its node stops.
    async fn wait(
        &self,
        mut connection: Connection,
        accepted: &NodeChange,
        globals: &GlobalOptions,
    ) -> Result<NodeChange, Failure> {
        let bar = Progress::begin("", accepted.shards.into());
        let (mut answered, mut stage, mut notice) = (Instant::now(), String::new(), ObstacleNotice::default());
        loop {
            match connection.node_change(accepted.node).await {
                // Keep polling, because the server that answered may not have applied the requested cluster change yet.
                Ok(change) if change.map_version < accepted.map_version && change.state != "removed" => {}
                Ok(change) if change.is_finished => return Ok(change),
                Ok(change) => {
                    answered = Instant::now();
                    if stage != change.stage {
                        bar.announce(format!("node {}: {}", change.node, escape_controls(&change.stage)));
                        stage = change.stage;
                    }
                    notice.show(change.waiting_for.as_deref());
                    bar.set(change.shards_done.into());
                }
                Err(error) if answered.elapsed() > OUTAGE_TIMEOUT => {
                    return Err(anyhow::Error::from(error).context("stopped waiting, but the change continues").into());
                }
                Err(_) => connection = connect(&self.target.admin, globals).await.map_or(connection, |(new, _)| new),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Tells the operator what a change waits for, once for each obstacle.
#[derive(Default)]
pub(super) struct ObstacleNotice(String);

impl ObstacleNotice {
    pub(super) fn show(&mut self, obstacle: Option<&str>) {
        if let Some(obstacle) = obstacle.filter(|obstacle| *obstacle != self.0) {
            eprintln!("skein: waiting for {}", escape_controls(obstacle));
            obstacle.clone_into(&mut self.0);
        }
    }
}

/// Sends a request, and repeats it for a limited time while the shard that stores the cluster map has no leader.
pub(super) async fn retry_while_unavailable<T, F>(request: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Error>>,
{
    let began = Instant::now();
    loop {
        let answer = request().await;
        let is_unavailable = matches!(&answer, Err(Error::Refused(why)) if why.code() == Some(Code::Unavailable));
        if !is_unavailable || began.elapsed() > ELECTION_TIMEOUT {
            return Ok(answer?);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether a finished node change (a drain, removal or replacement) achieved what was requested. If not, somebody has
/// cancelled it.
fn has_reached_goal(action: NodeAction, accepted: &NodeChange, last: &NodeChange) -> bool {
    let has_new_disk = last.generation > accepted.generation || accepted.state == "joining";
    match action {
        NodeAction::Drain => last.state != "active",
        NodeAction::Remove(_) => last.state == "removed",
        NodeAction::Replace(..) => last.state == "removed" || has_new_disk,
        _ => true,
    }
}
