//! Integration tests of the state and its rows, of shards on real journals, and of clusters.
//!
//! All integration tests share one binary, because compiling and linking a second binary takes longer than running its
//! tests.

#![allow(clippy::unwrap_used)]

mod authority;
mod cluster;
mod codec;
mod maintenance;
mod restore;
mod shard;
mod state;
mod store;
mod world;
