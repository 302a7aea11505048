//! The faults of a cluster whose shards each have a replica in every zone: the loss of a zone, and the move of a replica.
//!
//! Invariant: a zone belongs to a position (`n1`, `n2`, ...), so a node that replaces another is in the same zone.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rustix::process::Signal;
use tokio::sync::OwnedMutexGuard;
use tokio::time::sleep;

use super::cluster::Cluster;
use super::fault::FaultKind;
use super::history::Replica;
use super::inject::{Injector, restart_and_wait_until_ready, with_cluster};
use super::node::Node;

/// The move of one shard's replica between two nodes of a zone.
#[derive(Clone, Copy)]
struct Move {
    shard: u16,
    from: Replica,
    to: Replica,
}

impl Injector {
    /// Kills or pauses the nodes of a zone together, and brings them back after `lasts`. Returns the time at which all
    /// of them had stopped.
    pub(super) async fn lose_zone(
        &self,
        kind: FaultKind,
        zone: &[Replica],
        lasts: Duration,
    ) -> anyhow::Result<Instant> {
        let nodes = zone.to_vec();
        let stopped = with_cluster(&self.cluster, move |cluster| stop_together(cluster, kind, &nodes)).await?;
        self.recorder.notify_fault_active();
        sleep(lasts).await;
        let bring_back = |&node: &Replica| async move {
            match kind {
                FaultKind::KillZone => restart_and_wait_until_ready(node, FaultKind::Kill, &self.cluster).await,
                _ => self.with_node(node, Node::resume).await,
            }
        };
        try_join_all(zone.iter().map(bring_back)).await?;
        Ok(stopped)
    }

    /// Moves a replica between a node and another node of its zone, and waits until the old replica is closed.
    pub(super) async fn move_replica(
        &self,
        node: Replica,
        process: OwnedMutexGuard<()>,
        chance: &mut SmallRng,
    ) -> anyhow::Result<()> {
        drop(process);
        let chosen = self.choose_move(node, chance).await?;
        // If a request succeeded but its response was lost, repeating it is refused. So a move is judged by where the
        // replica is, and the command's error matters only while the new replica is missing.
        self.retry(|| async move {
            let requested = self.request_move(chosen).await;
            if requested.is_err() && self.holds(chosen.to, chosen.shard).await? { Ok(()) } else { requested }
        })
        .await?;
        if self.wait_for_time_to_kill(chance).await {
            let victim = if chance.random_bool(0.5) { chosen.from } else { chosen.to };
            let _process = self.lock_process(victim).await;
            self.with_node(victim, Node::restart).await?;
            self.wait_until_node_ready(victim).await?;
        }
        self.retry(|| async move {
            let Move { shard, from, to } = chosen;
            ensure!(self.holds(to, shard).await?, "{} has no replica of shard {shard} yet", to.name());
            ensure!(!self.holds(from, shard).await?, "{} still has its replica of shard {shard}", from.name());
            Ok(())
        })
        .await
    }

    /// Chooses a replica of `node`, and another node of its zone. If `node` has no replica, it becomes the destination.
    async fn choose_move(&self, node: Replica, chance: &mut SmallRng) -> anyhow::Result<Move> {
        let mut zone = with_cluster(&self.cluster, move |cluster| Ok(cluster.zone_mates(node))).await?;
        zone.retain(|other| *other != node);
        let other = *zone.choose(chance).context("the node is the only one in its zone")?;
        for (from, to) in [(node, other), (other, node)] {
            let shards = self.retry(|| self.with_node(from, |node| node.held_shards())).await?;
            if let Some(&shard) = shards.choose(chance) {
                return Ok(Move { shard, from, to });
            }
        }
        anyhow::bail!("neither {} nor {} has a replica", node.name(), other.name())
    }

    async fn request_move(&self, Move { shard, from, to }: Move) -> anyhow::Result<()> {
        let (from, to) = (self.id_at(from).await?, self.id_at(to).await?);
        self.run_cluster_command(&format!("move --shard {shard} --from {from} --to {to}")).await
    }

    async fn holds(&self, node: Replica, shard: u16) -> anyhow::Result<bool> {
        Ok(self.with_node(node, |node| node.held_shards()).await?.contains(&shard))
    }
}

/// Kills or pauses several nodes, and returns the time at which all had stopped.
fn stop_together(cluster: &mut Cluster, kind: FaultKind, nodes: &[Replica]) -> anyhow::Result<Instant> {
    cluster.ensure_all_running()?;
    // All nodes get the signal before any is waited for, so that they stop at nearly the same time.
    let signal = if kind == FaultKind::KillZone { Signal::KILL } else { Signal::STOP };
    nodes.iter().try_for_each(|node| cluster.node(*node)?.signal(signal))?;
    for node in nodes {
        match kind {
            FaultKind::KillZone => cluster.node(*node)?.kill(),
            _ => cluster.node(*node)?.pause()?,
        }
    }
    Ok(Instant::now())
}
