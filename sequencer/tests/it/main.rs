//! State and its rows, shards on real journals, and clusters of them, from outside.
//!
//! One binary for all of it: each more would be compiled and linked anew, which takes longer than its tests.

#![allow(clippy::unwrap_used)]

mod authority;
mod cluster;
mod cluster_clocks;
mod codec;
mod erased_again;
mod levels;
mod points;
mod shard_around;
mod shard_damage;
mod shard_erasing;
mod shard_faults;
mod shard_keeping;
mod shard_memory;
mod shard_merging;
mod shard_merging_crash;
mod shard_outbox;
mod shard_pipeline;
mod shard_redacting;
mod shard_sealing;
mod shard_sealing_crash;
mod shard_send;
mod shard_trouble;
mod state;
mod state_rows;
mod store_audit;
mod store_cache;
mod world;
