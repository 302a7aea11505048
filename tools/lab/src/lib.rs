//! Commands that try out, measure and test a server.
//!
//! [`demo`] and [`dev`] run local nodes. [`replay`], [`bench`](mod@bench) and [`torture`] put them under load and check
//! the results. They start their processes with `harness` and generate load with `load`. [`sizing`] extrapolates
//! measured costs to large clusters.

// Only the `skein` binary uses this crate.
#![doc(hidden)]
#![allow(missing_docs)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

// Its print macros replace the standard ones.
#[macro_use]
extern crate skein_cli_common as common;

pub mod bench;
pub mod demo;
pub mod dev;
pub mod harness;
mod load;
mod platform;
pub mod replay;
pub mod sizing;
pub mod torture;
