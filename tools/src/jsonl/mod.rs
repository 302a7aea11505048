//! Conversations and accounts as JSON lines: one form, whatever the cluster they come from.
//!
//! [`line`](mod@line) says what a line is, and one file for each kind how it stands for rows of state or records: [`account`],
//! [`conversation`] with `settings`, `member`, [`changes`], [`record`]; [`value`] how ids and bytes are written.
//! [`write`](fn@write) makes all lines from sealed shards, [`read`] takes them in one by one, and [`verify`] says whether they make
//! sense together. Drawn in `docs/format.md`.
//!
//! What always holds: the lines are a function of what is in them, not of shards, nodes, log positions or the moment they were made
//! in; what was imported is exported as the same bytes.

pub mod account;
pub mod changes;
pub mod conversation;
mod expired;
pub mod line;
mod member;
pub mod read;
pub mod record;
pub mod removed;
mod settings;
pub mod value;
pub mod verify;
mod write;

pub use write::{Selection, Written, write};
