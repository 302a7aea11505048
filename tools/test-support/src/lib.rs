//! Helpers that the tests of all crates share. This crate depends on no other crate of the workspace.
//!
//! | To | Use |
//! |---|---|
//! | poll for a condition or a value | [`wait_for`], or [`wait_for_blocking`] outside a runtime |
//! | await an event that must come | [`within_timeout`] |
//! | bound any other wait, such as `recv_timeout` or a socket read | [`TIMEOUT`] |
//! | choose an address before its server starts, or one that refuses connections | [`reserve_port`] |
//! | test a timeout without waiting for it | `#[tokio::test(start_paused = true)]`, or [`with_paused_clock`] |
//! | skip a test that needs a missing program | [`has_programs`] |
//! | open hundreds of sockets | [`raise_open_file_limit`] |
//! | issue TLS certificates | [`Authority`] |

#![allow(clippy::unwrap_used)]

mod authority;
mod clock;
mod open_files;
mod ports;
mod programs;
mod wait;

pub use authority::Authority;
pub use clock::with_paused_clock;
pub use open_files::raise_open_file_limit;
pub use ports::{ReservedPort, reserve_port, reserve_port_range};
pub use programs::has_programs;
pub use wait::{Observation, TIMEOUT, wait_for, wait_for_blocking, within_timeout};
