//! The faults that change the cluster's nodes.
//!
//! A run with such faults has one machine more than it has nodes. A new node starts on that spare machine and takes over
//! the position (`n1`, `n2`, ...) of the node that leaves, whose machine then becomes the spare one.
//!
//! Invariant: each fault ends with as many active nodes as the run began with, and with no change in progress.

use std::time::Duration;

use gateway::client::NodeChange;
use logstore::id::NodeId;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::sync::OwnedMutexGuard;
use tokio::time::sleep;

use super::history::Replica;
use super::inject::{Injector, with_cluster};
use super::node::Node;
use super::plan::random_duration;

/// Maximum delay between the start of a node's join or removal and killing that node. A join or removal takes a few
/// seconds.
const KILL_DELAY_MAX: Duration = Duration::from_secs(3);

impl Injector {
    /// Requests that a node be replaced, and then lets a new node join as its replacement.
    pub(super) async fn replace_node(
        &self,
        replica: Replica,
        process: OwnedMutexGuard<()>,
        chance: &mut SmallRng,
    ) -> anyhow::Result<()> {
        let leaver = self.id_at(replica).await?;
        self.retry(|| self.take_out("replace", leaver)).await?;
        self.start_replacement_node(replica, chance).await?;
        drop(process);
        self.wait_for_removed_node_exit(chance).await?;
        self.wait_for_node_report(replica, is_settled).await
    }

    /// Adds a new node, waits until it is a voter, and then removes an old node.
    pub(super) async fn add_and_remove_node(
        &self,
        replica: Replica,
        process: OwnedMutexGuard<()>,
        chance: &mut SmallRng,
    ) -> anyhow::Result<()> {
        let leaver = self.id_at(replica).await?;
        self.start_replacement_node(replica, chance).await?;
        drop(process);
        self.wait_for_node_report(replica, is_settled).await?;
        self.retry(|| self.take_out("remove", leaver)).await?;
        self.wait_for_removed_node_exit(chance).await?;
        self.wait_for_node_report(replica, is_settled).await
    }

    /// Drains a node, and returns it to service after `lasts`.
    pub(super) async fn drain_node_then_return_to_service(
        &self,
        replica: Replica,
        process: OwnedMutexGuard<()>,
        lasts: Duration,
    ) -> anyhow::Result<()> {
        let node = self.id_at(replica).await?;
        self.retry(|| self.run_command("drain", node, &[])).await?;
        drop(process);
        self.wait_for_node_report(replica, |report| report.state == "drained").await?;
        sleep(lasts).await;
        // If a cancellation succeeded but its response was lost, repeating it is refused. So judge success by the
        // node's state, not by the command's result.
        self.retry(|| async move {
            let cancelled = self.run_command("cancel", node, &[]).await;
            if is_settled(&self.query_node_membership_state(replica).await?) { Ok(()) } else { cancelled }
        })
        .await?;
        self.wait_for_node_report(replica, is_settled).await?;
        self.wait_until_node_ready(replica).await
    }

    /// Deletes a node's data directory, and lets the node join again under its id.
    pub(super) async fn replace_lost_disk(&self, replica: Replica, chance: &mut SmallRng) -> anyhow::Result<()> {
        let before = self.retry(|| self.query_node_membership_state(replica)).await?;
        self.with_node(replica, Node::wipe).await?;
        self.retry(|| self.take_out("replace", before.node)).await?;
        with_cluster(&self.cluster, move |cluster| cluster.start_joining(replica, before.node)).await?;
        self.wait_until_rejoined(replica, before.generation, chance).await
    }

    /// Kills a node, and starts it with another address for its peers.
    pub(super) async fn move_to_new_address(&self, replica: Replica) -> anyhow::Result<()> {
        self.with_node(replica, Node::restart_on_new_port).await?;
        self.wait_until_node_ready(replica).await
    }

    /// Waits until a node that has lost its replicas has rejoined the cluster and is a voter again. `generation` is the
    /// generation number of the lost replicas; the new ones have a higher number.
    pub(super) async fn wait_until_rejoined(
        &self,
        replica: Replica,
        generation: u32,
        chance: &mut SmallRng,
    ) -> anyhow::Result<()> {
        if self.wait_for_time_to_kill(chance).await {
            self.with_node(replica, Node::restart).await?;
        }
        self.wait_until_node_ready(replica).await?;
        self.wait_for_node_report(replica, |report| report.generation > generation && is_settled(report)).await
    }

    /// Runs `skein cluster remove` or `replace`. Releases before 0.5.0 do not replicate files, and must give them up.
    async fn take_out(&self, verb: &str, node: NodeId) -> anyhow::Result<()> {
        let gives_up = with_cluster(&self.cluster, |cluster| Ok(cluster.has_other_binary())).await?;
        self.run_command(verb, node, if gives_up { &["--give-up-media"] } else { &[] }).await
    }

    /// Starts a new node to replace the one at position `replica` in the test cluster. Once the new node is ready,
    /// redirects the old node's clients to it.
    async fn start_replacement_node(&self, replica: Replica, chance: &mut SmallRng) -> anyhow::Result<()> {
        with_cluster(&self.cluster, move |cluster| cluster.start_successor(replica)).await?;
        if self.wait_for_time_to_kill(chance).await {
            self.with_node(replica, Node::restart).await?;
        }
        self.wait_until_node_ready(replica).await?;
        with_cluster(&self.cluster, move |cluster| cluster.redirect_clients(replica)).await
    }

    /// Waits until the node on the spare machine has exited by itself, and checks that it has deleted its replicas.
    async fn wait_for_removed_node_exit(&self, chance: &mut SmallRng) -> anyhow::Result<()> {
        let is_restarted = self.wait_for_time_to_kill(chance).await;
        if is_restarted {
            with_cluster(&self.cluster, |cluster| cluster.spare()?.restart()).await?;
        }
        let status = self.retry(|| with_cluster(&self.cluster, |cluster| cluster.spare()?.exit_status())).await?;
        // If the node was restarted, accept a failure status too, because a node that starts after its removal refuses
        // to run.
        let has_exited_properly = status.success() || is_restarted;
        with_cluster(&self.cluster, move |cluster| cluster.spare()?.ensure_has_left(has_exited_properly)).await
    }

    /// Decides whether to kill a node that is joining, leaving or moving a replica. If so, waits a random time first.
    pub(super) async fn wait_for_time_to_kill(&self, chance: &mut SmallRng) -> bool {
        let kills = self.kills_changing_nodes && chance.random_bool(0.5);
        if kills {
            sleep(random_duration(chance, Duration::ZERO, KILL_DELAY_MAX)).await;
        }
        kills
    }

    /// Returns the id of the node at a position.
    pub(super) async fn id_at(&self, replica: Replica) -> anyhow::Result<NodeId> {
        self.with_node(replica, |node| Ok(node.id())).await
    }
}

/// Whether a node is in service, and every shard's Raft membership matches the plan in the cluster map.
pub(super) fn is_settled(report: &NodeChange) -> bool {
    report.state == "active" && report.is_finished && report.shards_done == report.shards
}
