//! The facade over openraft: log storage, networking, elections and catch-up.
//!
//! A [`group`] replicates one shard. It reaches the shard through [`application`], and other nodes through
//! [`transport`]. One [`ticker`] per node drives the heartbeats and elections of all groups. The first election
//! after a [`restart`] of most voters does not wait for it.
//!
//! Raft knows replicas by their [`replica_id`], and a [`change`] of membership adds, promotes and removes them.
//!
//! Invariant: openraft's entry `i` is [`LogIndex`](logstore::id::LogIndex) `i + 1`, because openraft counts from 0 and
//! Skein reserves 0 for "before the first entry". The conversion is in [`types`] and nowhere else.

pub(crate) mod acknowledged;
pub(crate) mod application;
pub(crate) mod catch_up;
pub(crate) mod change;
pub(crate) mod checkpoint;
mod child;
pub(crate) mod clock;
pub(crate) mod commit_notices;
pub(crate) mod group;
mod leader_policy;
mod learner;
pub(crate) mod log_store;
pub(crate) mod lost_entries;
pub(crate) mod membership;
pub(crate) mod moves;
pub(crate) mod network;
mod preferred_leader;
mod progress;
mod receive;
pub(crate) mod replica_id;
pub(crate) mod restart;
pub(crate) mod state_machine;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod ticker;
mod transfer;
pub(crate) mod transport;
pub(crate) mod types;
pub(crate) mod witness;
