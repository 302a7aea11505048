//! Quick tests of the real binary: its commands, on one node and on three.
//!
//! They need no other program to be installed. A test that starts many processes, loads a node or waits long belongs in
//! `tests/long`. Tests run side by side, so none may assume that it runs alone.

#![allow(clippy::unwrap_used)]

#[path = "../support/mod.rs"]
pub mod support;

mod avatars;
mod backup;
mod backup_damage;
mod backup_media;
mod backup_prune;
mod bans;
mod bots;
mod call;
mod cluster_backup;
mod conversation_settings;
mod diagnostics;
mod environment;
mod export;
mod export_media;
mod external_login;
mod extra_and_pins;
mod input_encodings;
mod ipconf;
mod live_import;
mod log;
mod media_upkeep;
mod module_cycles;
mod plan;
mod removal;
mod reports;
mod restored_access;
mod rooms;
mod server;
mod sessions;
mod shard_access;
mod tls;
mod unoptimized;
mod user_commands;
mod versions;
mod web_client;
mod webhook_updates;
