//! Integration tests of shards on real journals, and of clusters.
//!
//! All integration tests share one binary, because compiling and linking a second binary takes longer than running its
//! tests.

#![allow(clippy::unwrap_used)]

mod cluster;
mod maintenance;
mod restore;
mod shard;
mod store;
mod world;
