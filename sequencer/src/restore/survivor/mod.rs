//! Recovery from a lost majority: turns the replicas of surviving nodes into the shards of a new history (data
//! timeline).
//!
//! ```text
//! newest replica of each shard --> its whole log in segments --> splits, erasures, inboxes --> new history --> names
//! ```
//!
//! | Module | Purpose |
//! |---|---|
//! | `survey`, `report` | The choice of replicas, and the dry run |
//! | `shards`, `names` | The repairs across shards, as a series of steps |
//! | `step`, `local`, `replicas`, `files` | Those steps, and how they run on a data directory |
//! | `in_place`, `one_node` | Recovery of each shard where it is, or of all shards on one node |
//!
//! Invariants:
//!
//! - Every readable entry is applied, even if the node does not know it to be committed, because a lost node may have
//!   acknowledged it to a client.
//! - The journals are only read. They are no longer needed once the new history has begun.

mod files;
#[doc(hidden)]
pub mod in_place;
mod local;
mod names;
mod one_node;
mod replicas;
mod report;
mod shards;
mod step;
mod survey;
#[cfg(test)]
mod tests;

pub use one_node::{inspect, inspect_with, recover, recover_with};
#[doc(hidden)]
pub use one_node::{inspect_node, reconcile_names};
pub use report::{LogEnd, SurvivorReport};
