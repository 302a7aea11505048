//! Streamed messages, on real processes.

mod endings;
mod faults;
mod pieces;
pub mod support;
