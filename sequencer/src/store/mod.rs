//! Reads state rows from a shard's files when those rows are not in memory.
//!
//! [`SealedRows`] looks a row up in the newest segments, and then in the on-disk B-tree of [`cache`]. [`Prefetch`]
//! loads the rows that a log entry needs while the entry is being committed, so that applying it never reads a file.

pub mod cache;
pub(crate) mod causality;
pub(crate) mod delta;
#[doc(hidden)]
pub mod filter;
mod sealed;
#[doc(hidden)]
pub mod staging;

pub use crate::state::engine::prefetch::{LoadJob, Loaded, Prefetch};
pub use crate::state::engine::row::Row;
pub use crate::state::engine::source::{NothingSealed, Scanned, StateSource};
/// The former name of [`prefetch_lines`].
#[doc(hidden)]
pub use crate::table::prefetch_lines as ask_for_lines;
pub use crate::table::{Table, Weigh, prefetch_lines};
pub use sealed::{RawScanned, SealedRows};
