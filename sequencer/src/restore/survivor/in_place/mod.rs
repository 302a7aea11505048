//! Recovers a cluster on its own nodes. Each node runs a [`Participant`], and one [`Recovery`] directs them.
//!
//! ```text
//! stage      reached when
//! Planned    the operator has confirmed the plan
//! Sealed     each shard's newest log is in segments, on the node that had it, and all splits are finished
//! Switched   the new history has begun, and erasures, inboxes, names and accounts agree
//! Installed  every voter has copied the segments that it lacked, and is a founder of the new cluster
//! ```
//!
//! Invariants:
//!
//! - No replica changes until every node has stored the plan. A node with a stored plan does not serve.
//! - A stage is stored on every node before work on the next begins, so the highest stored stage says where to resume.
//! - No node is released until all have stored `Installed`.
//! - At every stage, each replica is a valid state of its shard. So if a node is lost, a new plan can start from them.
//! - A node obeys only the coordinator that claimed it last.

mod coordinator;
mod messages;
mod participant;
mod plan;

pub use coordinator::{Proposal, Recovery};
pub use messages::{Description, Link, Network};
pub use participant::{Host, Participant};
pub use plan::{Member, Plan};

pub use crate::rpc::recovery::RecoveryPort;
