//! The two who try every shard as soon as a fault holds, so that a recovery is the time of the nodes and not that of chance.
//!
//! Without them a shard may have a single 1:1, both of whose clients wait at the node that is stopped: nobody tries it for 17 s.
//!
//! What always holds: they stay at two different nodes, if there are so many, and a fault hits one node or all.

use logstore::id::ConversationId;
use tokio::sync::watch;

/// How many: the first of the people.
pub const WITNESSES: usize = 2;

/// What one of them does besides what everybody does.
pub struct Witness {
    /// The only node it connects to, from 0.
    pub at: usize,
    /// A conversation of every shard, which it never leaves.
    pub of_shards: Vec<ConversationId>,
    /// Changes when a fault holds.
    pub faults: watch::Receiver<()>,
}

/// Where to send now, when there is a new fault; never for who is no witness.
pub async fn called(witness: &mut Option<Witness>) -> Option<Vec<ConversationId>> {
    let witness = witness.as_mut()?;
    witness.faults.changed().await.ok()?;
    Some(witness.of_shards.clone())
}
