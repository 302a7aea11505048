//! Offline operations on a data directory, which run before a node starts on it. The import and restore commands are
//! built from these operations.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`bootstrap`] | Writes new shards with initial content |
//! | [`point_in_time`] | Replays a backup's log up to a target time |
//! | [`erasure`] | Repeats later erasures on restored segments |
//! | `reshard` | Writes the data of a backup as a different number of shards |
//! | [`causality`] | Checks that the restored shards' outboxes and inboxes match, and repairs them if not |
//! | [`new_history`] | Gives restored shards their voters and a new history id |
//! | [`access`] | Ends the sessions, tokens and keys that a restore brings back |
//! | [`survivor`] | Recovers from a lost majority, using the replicas of the surviving nodes |
//!
//! All of these operations block on file I/O, so none may run on an async worker.

pub mod access;
pub mod bootstrap;
pub mod causality;
pub mod erasure;
pub(crate) mod inspect;
pub mod new_history;
pub mod point_in_time;
#[doc(hidden)]
pub mod reshard;
pub mod survivor;

#[doc(hidden)]
pub use inspect::{sealed_metadata_of, sealed_table};

pub use crate::node::stored_cluster_map;
