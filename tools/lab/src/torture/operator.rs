//! What an operator does during a procedure: runs `skein cluster` commands, and waits for their effects.
//!
//! Invariant: the cluster's mutex is never held while waiting, because a step may complete only after another fault is
//! healed. Every step is repeated until it succeeds, for the same reason.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use gateway::client::{Connection, Error, NodeChange};
use logstore::id::NodeId;
use rand::seq::IndexedRandom;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;
use super::history::Replica;
use super::inject::{Injector, with_cluster};
use super::node::Node;
use crate::common::admin::{AdminArgs, connect};
use crate::common::output::GlobalOptions;

/// Timeout for one step of a procedure. A drain alone may take 30 s, and overlapping faults delay it further.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// Delay between two attempts at a step.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Timeout for a node's report on its own state.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

impl Injector {
    /// Runs `act` on the cluster's node that `replica` identifies.
    pub(super) async fn with_node<T: Send + 'static>(
        &self,
        replica: Replica,
        act: impl FnOnce(&mut Node) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        with_cluster(&self.cluster, move |cluster| act(cluster.node(replica)?)).await
    }

    /// Repeats `attempt` until it succeeds. Fails at once if a process exits unexpectedly.
    pub(super) async fn retry<T, F: Future<Output = anyhow::Result<T>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            match attempt().await {
                Err(_) if Instant::now() < deadline => {}
                outcome => return outcome.with_context(|| format!("gave up after {} s", STEP_TIMEOUT.as_secs())),
            }
            with_cluster(&self.cluster, Cluster::ensure_all_running).await?;
            sleep(RETRY_DELAY).await;
        }
    }

    /// Runs `skein cluster VERB NODE OPTIONS` once, against a random node.
    pub(super) async fn run_command(&self, verb: &str, node: NodeId, options: &[&str]) -> anyhow::Result<()> {
        self.run_cluster_command(&format!("{verb} {node} {}", options.join(" "))).await
    }

    /// Runs `skein cluster` once with these space-separated arguments, against a random node.
    pub(super) async fn run_cluster_command(&self, arguments: &str) -> anyhow::Result<()> {
        let (servers, dir) = with_cluster(&self.cluster, |cluster| Ok((cluster.listen(), cluster.data_dir()))).await?;
        let server = *servers.choose(&mut rand::rng()).context("the cluster has no nodes")?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("cluster").args(arguments.split_whitespace());
        command.args(["--server", &server.to_string(), "--data-dir"]).arg(dir);
        let output = command.kill_on_drop(true).output().await.context("cannot run skein")?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`skein cluster {}` failed: {}", arguments.trim(), complaint.trim());
        Ok(())
    }

    /// Asks a node which state the cluster map records for that node.
    pub(super) async fn query_node_membership_state(&self, replica: Replica) -> anyhow::Result<NodeChange> {
        self.ask_node(replica, |connection, id| async move { connection.node_change(id).await }).await
    }

    /// Makes one request as the administrator. `request` gets a connection to the node, and the node's id.
    pub(super) async fn ask_node<T, F: Future<Output = Result<T, Error>>>(
        &self,
        replica: Replica,
        request: impl FnOnce(Connection, NodeId) -> F,
    ) -> anyhow::Result<T> {
        let (id, server) = self.with_node(replica, |node| Ok((node.id(), node.listen()))).await?;
        let data_dir = with_cluster(&self.cluster, |cluster| Ok(cluster.data_dir())).await?;
        let asked = async {
            let admin = AdminArgs { data_dir: Some(data_dir), admin_key: None };
            let connected = connect(&admin, &GlobalOptions::default().with_local_server(server)).await;
            let (connection, _) = connected.map_err(|_| anyhow!("cannot connect to node {id}"))?;
            Ok(request(connection, id).await?)
        };
        timeout(REPORT_TIMEOUT, asked).await.with_context(|| format!("node {id} does not answer"))?
    }

    /// Waits until the state that a node reports for itself satisfies `is_reached`.
    pub(super) async fn wait_for_node_report(
        &self,
        replica: Replica,
        is_reached: impl Fn(&NodeChange) -> bool,
    ) -> anyhow::Result<()> {
        let is_reached = &is_reached;
        self.retry(|| async move {
            let report = self.query_node_membership_state(replica).await?;
            ensure!(is_reached(&report), "the membership change has not reached the expected stage: {report:?}");
            Ok(())
        })
        .await
    }

    /// Waits until a node accepts clients.
    pub(super) async fn wait_until_node_ready(&self, replica: Replica) -> anyhow::Result<()> {
        self.retry(|| self.with_node(replica, |node| node.ensure_ready())).await
    }
}
