//! Tests of the journal and segments through the public API.
//!
//! The integration tests share one binary, because compiling and linking a second binary takes longer than running its
//! tests.

#![allow(clippy::unwrap_used)]

mod commit_pause;
mod crash;
mod damage;
mod faults;
mod inspect;
mod journal;
mod segment;
mod staging;
mod stepped;
mod support;
mod tombstone;
mod written;
