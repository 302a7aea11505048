//! The work that `skein bench scale` counts, in the JSON form that `skein plan` reads.

use serde::{Deserialize, Serialize};

/// The work that one load caused in clusters of several sizes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Measurements {
    /// Whether the binary was optimized and had no debug assertions. If not, its CPU times are many times too high.
    pub release_build: bool,
    /// Replicas of each shard.
    pub replicas: u8,
    /// Number of shards, which is the same in every cluster.
    pub shards: u16,
    /// Messages per frame.
    pub batch: usize,
    /// Messages offered per second.
    pub rate: f64,
    /// Length of each message's text.
    pub message_bytes: usize,
    /// The clusters, from the smallest to the largest.
    pub clusters: Vec<ClusterWork>,
}

/// The work of one cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterWork {
    /// Messages acknowledged as durable.
    pub messages: u64,
    /// Time from the first send until every replica had applied every message.
    pub seconds: f64,
    /// Length of the period before the first send, in which the clients were connected and silent.
    pub idle_seconds: f64,
    /// The nodes, in the order of their ids.
    pub nodes: Vec<ProcessWork>,
    /// The standalone gateways. If there are none, the clients were connected to the nodes.
    pub gateways: Vec<ProcessWork>,
}

/// The work of one node or gateway.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ProcessWork {
    /// Number of replicas that the process held.
    pub shards: u64,
    /// Resident memory at the end of the load.
    pub resident_bytes: u64,
    /// The work during the load.
    pub load: Work,
    /// The work during the idle period.
    pub idle: Work,
}

/// The work of one process in some period.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Work {
    /// Messages that its replicas applied.
    pub messages_applied: u64,
    /// Bytes of log entries that it journaled, without headers, padding and durability markers.
    pub journal_entry_bytes: u64,
    /// Bytes that it sent to other nodes and gateways.
    pub peer_bytes_sent: u64,
    /// Bytes that it received from other nodes and gateways.
    pub peer_bytes_received: u64,
    /// RPC messages that it sent to other nodes and gateways.
    pub peer_messages_sent: u64,
    /// CPU time of all its threads.
    pub cpu_microseconds: u64,
}

/// Selects one counter of [`Work`].
pub type Counter = fn(&Work) -> u64;

impl ClusterWork {
    /// Returns the nodes, then the gateways.
    pub fn processes(&self) -> impl Iterator<Item = &ProcessWork> {
        self.nodes.iter().chain(&self.gateways)
    }

    /// Returns the sum of a counter over all processes during the load.
    pub fn total(&self, counter: Counter) -> f64 {
        self.processes().map(|process| counter(&process.load)).sum::<u64>() as f64
    }

    /// Returns the work of all processes during the load, divided by the number of messages.
    pub fn per_message(&self, counter: Counter) -> f64 {
        self.total(counter) / self.messages as f64
    }

    /// Returns the highest value of a counter on any node during the load.
    pub fn busiest_node(&self, counter: Counter) -> f64 {
        self.nodes.iter().map(|node| counter(&node.load)).max().unwrap_or(0) as f64
    }
}

impl Work {
    /// Returns the work done since the earlier sample `before`.
    pub fn since(&self, before: &Work) -> Work {
        let growth = |counter: Counter| counter(self).saturating_sub(counter(before));
        Work {
            messages_applied: growth(|work| work.messages_applied),
            journal_entry_bytes: growth(|work| work.journal_entry_bytes),
            peer_bytes_sent: growth(|work| work.peer_bytes_sent),
            peer_bytes_received: growth(|work| work.peer_bytes_received),
            peer_messages_sent: growth(|work| work.peer_messages_sent),
            cpu_microseconds: growth(|work| work.cpu_microseconds),
        }
    }
}
