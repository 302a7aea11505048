//! Tests of the client library against a node in this process. The scenarios in `gateway/sdk/conformance` add nodes
//! that are killed, paused and restored.

#![allow(clippy::unwrap_used)]

mod absence;
mod calls;
mod damage;
mod dishonest_server;
mod encryption;
mod files;
mod harness;
mod lifecycle;
mod names;
mod network;
mod old_disk;
#[path = "../../../../tests/it/placement.rs"]
mod placement;
mod renewal;
mod rooms;
mod search;
mod sign_out;
mod store_file;
mod stream_bot;
mod streams;
mod sync;
mod threads;

/// The allocator of the `skein` binary. Some versions of glibc do not reuse the aligned 19 MiB of a password hash.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
