//! Commands that copy and inspect stored data.
//!
//! [`export`] and [`backup`] read a consistent snapshot from a running node. [`import`] and a restore turn such a
//! snapshot into a new data directory. [`jsonl`] is the portable export format, and [`log`] inspects the files of a
//! stopped node.

pub mod backup;
pub mod export;
pub mod import;
pub mod jsonl;
pub mod kept_access;
pub mod log;
