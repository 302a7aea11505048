//! The last resort after a cluster has lost its majority: founds a new cluster from the replicas that have survived.
//!
//! ```text
//! recovery.toml --> logs sealed, new history --> old journal and map removed --> new journal, cluster.toml, node.toml
//!       '------------------------------- removed last ---------------------------------------------------------'
//! ```
//!
//! `waiting` and `coordinator` do this on several nodes, and `one_node` on one.
//!
//! Invariants:
//!
//! - The new cluster has a new history id, so it refuses the old nodes and they refuse it.
//! - No node serves while `recovery.toml` exists. That file fixes every decision, so an interrupted recovery continues
//!   where it stopped.
//! - The old journal is removed only after all its entries are in segments.

mod coordinator;
mod directory;
mod one_node;
mod peers;
mod waiting;

pub use coordinator::ClusterRecovery;
pub(super) use directory::require_no_unfinished_recovery;
pub use one_node::Survivor;
pub use waiting::wait_for_recovery;
