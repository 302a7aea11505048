//! The JSON lines export format for conversations and accounts, which is independent of the source cluster.
//!
//! [`line`](mod@line) defines the kinds of line. One module per kind converts it to and from state rows or records:
//! [`account`], [`conversation`] with `settings`, `member`, `ban`, `keys`, [`changes`], [`report`], [`erased`], [`record`] and [`file`](mod@file). [`value`] encodes
//! ids and bytes. [`write`](fn@write) generates the lines from sealed shards, [`read`] parses them one by one, and [`verify`]
//! checks that they are consistent. See `docs/format.md`.
//!
//! Invariants: the lines depend only on the content, not on shards, nodes, log positions or the time of the export.
//! Importing and exporting again yields the same bytes.

pub mod account;
mod ban;
pub mod changes;
pub mod conversation;
pub mod erased;
mod expired;
pub mod file;
mod inventory;
mod keys;
mod left_out;
pub mod line;
mod member;
pub mod paged;
pub mod read;
pub mod record;
pub mod removed;
pub mod report;
pub mod service_key;
mod settings;
pub mod value;
pub mod verify;
mod write;

pub use left_out::warn_about_left_out;
pub use write::{ExportScope, ExportTotals, find_row, scan_state_table, write};
