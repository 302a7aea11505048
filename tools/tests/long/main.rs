//! Long tests of the real binary: clusters, faults, load, released data and the procedures of the manual.
//!
//! A plain `cargo test` leaves them out; `cargo test -p tools --test long` runs them. Tests run side by side, so none may
//! assume that it runs alone.

#![allow(clippy::unwrap_used)]

#[path = "../support/mod.rs"]
pub mod support;

mod abuse;
mod attach_cost;
mod audit;
mod avatars;
mod backend_api;
mod backend_users;
mod backup_manual;
mod bad_files;
mod bench;
mod bench_room;
mod bootstrap;
mod calls;
mod certificates;
mod chat;
mod cluster_restore;
#[cfg(target_os = "linux")]
mod cluster_settings;
mod demo;
mod dev_cluster;
mod encryption;
mod erasure_cluster;
mod erasure_coverage;
mod format_v1;
mod frozen_node;
mod full_disk;
mod installation;
#[cfg(target_os = "linux")]
mod interrupted_commands;
mod json_output;
mod live_import_interrupted;
mod load_balancer;
mod log_compaction;
mod logs;
mod lost_majority;
mod membership;
mod memory;
mod minority;
mod object_stores;
mod open_files;
mod overload;
mod paged;
mod permissions;
mod placed_admin;
mod plain_format;
mod point_in_time;
mod readiness;
mod recovery_mode;
mod released_data;
mod reload;
mod removed_text;
mod repair;
mod replay_survives_kill;
mod reshard;
mod rooms;
mod search;
mod split;
mod standalone_gateways;
mod streams;
mod threads;
mod top_up;
mod torture;
mod torture_plants;
mod trial;
mod tutorial;
mod upgrade;
mod webhooks;
#[cfg(target_os = "linux")]
mod wrong_clock;
