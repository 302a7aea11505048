//! The real binary, as it is typed and as it serves: every command, nodes that are killed, and what they leave behind.
//!
//! One binary for all of it: each more would be compiled and linked anew, which takes longer than most of its tests. What has to be
//! alone on the machine is beside it.

#![allow(clippy::unwrap_used)]

mod backup;
mod bad_files;
mod bench;
mod bots;
mod by_hand;
mod call;
mod cluster_backup;
mod dev_cluster;
mod erasure_cluster;
mod erasure_places;
mod export;
mod external;
mod first_format;
mod founding;
mod full_disk;
mod house;
mod live_import;
mod live_import_interrupted;
mod log;
mod log_merged;
mod long_export;
mod memory;
mod minority;
mod permissions;
mod personal;
mod points;
mod read_around;
mod released_data;
mod removal;
mod roles;
mod search;
mod server;
mod three_nodes;
mod tls;
mod unready;
mod upgrade;
mod webhooks;
