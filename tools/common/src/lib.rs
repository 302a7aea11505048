//! Code that all commands share: global options and output, exit codes, saved profiles and connecting to a server.

// Only the `skein` binary uses this crate.
#![doc(hidden)]
#![allow(missing_docs)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

// Declared first, because its macros are visible only in the modules declared after it.
#[macro_use]
mod macros;

pub mod admin;
pub mod args;
pub mod connect;
pub mod exit;
pub mod ids;
pub mod log_escape;
mod log_writer;
pub mod mime;
pub mod open_files;
pub mod optimization;
pub mod output;
pub mod profile;
pub mod progress;
pub mod runtime;
pub mod signals;
pub mod stdin;
pub mod stdio;
pub mod time;
pub mod variables;
