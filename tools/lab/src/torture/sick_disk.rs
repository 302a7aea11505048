//! The faults that make a node's disk slow or full.
//!
//! The node must report the problem and give up its leaderships, and must report that it is healthy once the fault is
//! over. While faults overlap, only the recovery is checked, because the other nodes may be unable to take over.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::history::Replica;
use super::inject::Injector;
use super::node::Node;

const SLOW_DISK_GAUGE: &str = "skein_node_unhealthy{reason=\"slow_disk\"}";
const FULL_DISK_GAUGE: &str = "skein_node_unhealthy{reason=\"full_disk\"}";

impl Injector {
    /// Delays each of a node's fsync calls, and keeps doing so for at least the duration `lasts`.
    pub(super) async fn slow_down_disk(&self, replica: Replica, lasts: Duration) -> anyhow::Result<()> {
        self.with_node(replica, Node::delay_syncs).await?;
        self.sustain_disk_fault(replica, lasts, SLOW_DISK_GAUGE, |_| Ok(())).await?;
        self.with_node(replica, Node::detach_strace).await?;
        self.retry(|| self.with_node(replica, |node| node.ensure_gauge(SLOW_DISK_GAUGE, 0.0))).await
    }

    /// Fills a node's disk, and keeps it full for at least the duration `lasts`.
    pub(super) async fn fill_disk(&self, replica: Replica, lasts: Duration) -> anyhow::Result<()> {
        self.sustain_disk_fault(replica, lasts, FULL_DISK_GAUGE, |node| node.disk_image()?.fill()).await?;
        self.with_node(replica, |node| node.disk_image()?.free()).await?;
        self.retry(|| self.with_node(replica, |node| node.ensure_gauge(FULL_DISK_GAUGE, 0.0))).await
    }

    /// Keeps a disk fault active by calling the callback `renew` repeatedly. Returns once the duration `lasts` has
    /// passed and the node has reacted to the fault, which means that it has set the metric named `gauge` and stopped
    /// leading its shards.
    async fn sustain_disk_fault(
        &self,
        replica: Replica,
        lasts: Duration,
        gauge: &'static str,
        renew: fn(&Node) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (end, is_checked) = (Instant::now() + lasts, !self.may_overlap);
        let has_reacted = move |node: &mut Node| {
            renew(node)?;
            ensure!(Instant::now() >= end, "the disk fault has not reached its planned end yet");
            if is_checked {
                node.ensure_gauge(gauge, 1.0)?;
                let led = node.led_shards()?;
                ensure!(led.is_empty(), "the node still leads the shards {led:?}");
            }
            Ok(())
        };
        self.retry(|| self.with_node(replica, has_reacted)).await
    }
}
