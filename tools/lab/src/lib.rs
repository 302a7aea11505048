//! Commands that try out, measure and test a server.
//!
//! [`demo`] and [`dev`] run local nodes. [`replay`], [`bench`](mod@bench) and [`torture`] put them under load and check
//! the results. They start their processes with [`harness`] and generate load with [`load`]. [`sizing`] extrapolates
//! measured costs to large clusters.

pub mod bench;
pub mod demo;
pub mod dev;
pub mod harness;
pub mod load;
mod platform;
pub mod replay;
pub mod sizing;
pub mod torture;
