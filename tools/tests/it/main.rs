//! Tests of the real binary: every command, killed nodes, and the files they leave.
//!
//! These tests share one test binary, so that their waiting overlaps. None may assume that it runs alone.

#![allow(clippy::unwrap_used)]

mod abuse;
mod attach_cost;
mod audit;
mod avatars;
mod backend_api;
mod backend_users;
mod backup;
mod backup_manual;
mod backup_media;
mod bad_files;
mod bans;
mod bench;
mod bootstrap;
mod bots;
mod call;
mod chat;
mod cluster_backup;
mod cluster_restore;
mod conversation_settings;
#[cfg(target_os = "linux")]
mod demo;
mod dev_cluster;
mod diagnostics;
mod environment;
mod erasure_cluster;
mod erasure_coverage;
mod export;
mod external_login;
mod extra_and_pins;
mod format_v1;
mod frozen_node;
mod full_disk;
mod input_encodings;
mod installation;
mod ipconf;
mod json_output;
mod live_import;
mod live_import_interrupted;
mod load_balancer;
mod log;
mod log_compaction;
mod logs;
mod lost_majority;
mod membership;
mod memory;
mod minority;
mod module_cycles;
mod open_files;
mod overload;
mod paged;
mod permissions;
mod placed_admin;
mod plan;
mod point_in_time;
mod readiness;
mod recovery_mode;
mod released_data;
mod reload;
mod removal;
mod repair;
mod replay_survives_kill;
mod reports;
mod reshard;
mod server;
mod sessions;
mod shard_access;
mod split;
mod standalone_gateways;
mod streams;
mod support;
mod tls;
mod torture;
mod torture_plants;
mod tutorial;
mod unoptimized;
mod upgrade;
mod user_commands;
mod versions;
mod web_client;
mod webhooks;
#[cfg(target_os = "linux")]
mod wrong_clock;
