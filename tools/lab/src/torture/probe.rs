//! Probe clients: two clients that write to every shard as soon as a fault takes effect, so that recovery
//! time measures the nodes and not the random load.
//!
//! Without probe clients, a shard could go 17 s without a write, for example if its only conversation is a 1:1 whose
//! two clients are both connected to the paused node.
//!
//! Invariant: the probe clients stay connected to two different nodes, if the cluster has two. These are in different
//! zones, so only a fault of all nodes hits both. If clients fail over, these two do too, but never to the same one of
//! three or more processes.

use logstore::id::ConversationId;
use tokio::sync::watch;

/// Number of probe clients, which write to every shard after each fault. They belong to the first users of the run.
pub const PROBES: usize = 2;

/// The extra state of a probe client, which writes to every shard after each fault.
pub struct ProbeClientState {
    /// Zero-based index of the only node that the probe client connects to.
    pub at: usize,
    /// One conversation on each shard. The probe client is always a member of these.
    pub of_shards: Vec<ConversationId>,
    /// Signalled when a fault takes effect.
    pub faults: watch::Receiver<()>,
}

/// Waits for the next fault and returns the conversations to probe. Returns `None` at once if the client is not a probe
/// client.
pub async fn next_probe(probe: &mut Option<ProbeClientState>) -> Option<Vec<ConversationId>> {
    let probe = probe.as_mut()?;
    probe.faults.changed().await.ok()?;
    Some(probe.of_shards.clone())
}
