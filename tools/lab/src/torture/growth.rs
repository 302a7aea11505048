//! The faults that split shards: one at a time, or all of them while the cluster doubles its nodes.
//!
//! Invariant: shards are split in the order of their ids, so split `k` is that of shard `k`. The shards at the end of a
//! run are therefore known from its plan.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::ensure;
use gateway::client::ShardPlacement;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::sync::OwnedMutexGuard;
use tokio::time::sleep;

use super::fault::FaultKind;
use super::history::Replica;
use super::inject::{Injector, with_cluster};
use super::node::Node;
use super::plan::{Injection, random_duration};

/// The most shards that a run may have. The probe clients write to each of them after every fault.
pub const SHARDS_MAX: u16 = 64;
/// The factor by which `grow` multiplies the shards. With four, children are split too.
const GROWTH_FACTOR: u16 = 4;
/// Maximum delay between requesting a split and cancelling it. It is about as long as a small split takes, so that
/// either may win.
const CANCEL_DELAY_MAX: Duration = Duration::from_millis(600);

/// Drops the faults that would exceed [`SHARDS_MAX`], and any second `grow`. Returns the number of splits that the
/// remaining faults make.
pub fn limit_splits(plan: &mut Vec<Injection>, founders: u16) -> u16 {
    let (mut shards, mut has_grown) = (founders, false);
    plan.retain(|injection| {
        let after = match injection.kind {
            FaultKind::Split => shards + 1,
            FaultKind::Grow if std::mem::replace(&mut has_grown, true) => return false,
            FaultKind::Grow => shards * GROWTH_FACTOR,
            _ => shards,
        };
        if after <= SHARDS_MAX {
            shards = after;
        }
        after == shards
    });
    shards - founders
}

impl Injector {
    /// Splits the oldest shard. One time in three, first requests the split and tries to cancel it.
    pub(super) async fn split_shard(
        &self,
        node: Replica,
        process: OwnedMutexGuard<()>,
        chance: &mut SmallRng,
    ) -> anyhow::Result<()> {
        drop(process);
        let shard = self.splits_made.load(Ordering::Relaxed);
        let request = format!("split {shard}");
        if chance.random_ratio(1, 3) {
            self.retry(|| self.run_cluster_command(&request)).await?;
            sleep(random_duration(chance, Duration::ZERO, CANCEL_DELAY_MAX)).await;
            self.retry(|| self.run_cluster_command("split --all --cancel")).await?;
            self.wait_for_placement(node, ShardPlacement::is_settled).await?;
        }
        self.retry(|| self.run_cluster_command(&request)).await?;
        self.wait_for_splits(node, shard + 1).await
    }

    /// Starts as many new nodes as the run began with, and gives them their share of four times as many shards.
    pub(super) async fn grow(
        &self,
        node: Replica,
        process: OwnedMutexGuard<()>,
        chance: &mut SmallRng,
    ) -> anyhow::Result<()> {
        drop(process);
        let spec = with_cluster(&self.cluster, |cluster| Ok(cluster.spec())).await?;
        for index in 0..spec.nodes {
            with_cluster(&self.cluster, move |cluster| cluster.start_added_node(index)).await?;
            self.retry(|| self.with_added_node(index, |node| node.ensure_ready())).await?;
        }
        let shards = (spec.shards + self.splits_made.load(Ordering::Relaxed)) * GROWTH_FACTOR;
        let request = format!("rebalance --split --shards {shards}");
        self.retry(|| self.run_cluster_command(&request)).await?;
        self.wait_for_splits(node, shards - spec.shards).await?;
        for index in 0..spec.nodes {
            if self.wait_for_time_to_kill(chance).await {
                self.with_added_node(index, Node::restart).await?;
                self.retry(|| self.with_added_node(index, |node| node.ensure_ready())).await?;
            }
        }
        self.wait_for_placement(node, |now| now.is_settled() && now.nodes.iter().all(|node| node.replicas > 0)).await
    }

    /// Waits until the run has made `total` splits. Each gets the time limit of one step.
    async fn wait_for_splits(&self, node: Replica, total: u16) -> anyhow::Result<()> {
        for shard in self.splits_made.swap(total, Ordering::Relaxed)..total {
            let is_split = |now: &ShardPlacement| {
                now.splits.get(usize::from(shard)).is_some_and(|split| split.shard.0 == shard && split.is_done())
            };
            self.wait_for_placement(node, is_split).await?;
        }
        Ok(())
    }

    async fn wait_for_placement(
        &self,
        node: Replica,
        is_reached: impl Fn(&ShardPlacement) -> bool,
    ) -> anyhow::Result<()> {
        let is_reached = &is_reached;
        self.retry(|| async move {
            let placement = self.ask_node(node, |connection, _| async move { connection.placement().await }).await?;
            ensure!(is_reached(&placement), "the shards have not finished splitting or moving: {placement:?}");
            Ok(())
        })
        .await
    }

    async fn with_added_node(&self, index: u16, act: fn(&mut Node) -> anyhow::Result<()>) -> anyhow::Result<()> {
        with_cluster(&self.cluster, move |cluster| act(cluster.added_node(index)?)).await
    }
}
