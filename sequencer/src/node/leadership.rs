//! The reasons for which a node avoids leading shards.

use super::Sequencer;

impl Sequencer {
    /// Adds or removes a reason for which this node avoids leadership, such as a slow disk. While there is any, the node
    /// hands over the shards that it leads, and leads a shard only if no other node can.
    pub fn avoid_leadership(&self, reason: &'static str, applies: bool) {
        self.running.lock().replicas.avoid_leadership(reason, applies);
    }

    /// The reasons for which this node currently avoids leadership.
    pub fn leadership_vetoes(&self) -> Vec<&'static str> {
        self.running.lock().replicas.leadership_vetoes()
    }
}
