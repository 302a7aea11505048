//! Encodings of the messages between nodes, one file per call. They use the field readers and writers of
//! [`crate::codec`].
//!
//! Invariant: decoding never panics on any input, and checks each length before allocating.

pub(super) mod acknowledged;
pub(super) mod catch_up;
pub(super) mod clean_shards;
mod forward;
pub mod fuzz;
pub(super) mod hold;
pub(crate) mod join;
pub(crate) mod maintenance;
pub(super) mod peers;
pub(super) mod proposals;
pub(crate) mod query;
pub(super) mod raft;
pub(super) mod replication;

pub(crate) use forward::{Forwarded, ForwardedAnswer};
