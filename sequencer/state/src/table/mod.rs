//! In-memory tables for state rows. They know nothing about what the rows mean.
//!
//! A [`Table`] (module `overlay`) is a stack of layers. At the bottom is a cache of rows read from disk (`row_cache`).
//! Above it are the changed rows, in one layer per generation (the log entries between two flushes to a segment file).
//! Each layer is a hash map that grows in small steps (`sharded`). The module `weigh` estimates the rows' memory, and
//! `cpu_prefetch` loads rows into the CPU cache before they are read.

mod cpu_prefetch;
mod overlay;
mod row_cache;
mod sharded;
mod weigh;

pub use cpu_prefetch::prefetch_lines;
pub(crate) use cpu_prefetch::{PrefetchTarget, prefetch_line, prefetch_value};
pub use overlay::Table;
pub(crate) use overlay::partitions_to_merge_per_entry;
pub(crate) use sharded::{Sharded, partition_of_hash};
pub use weigh::Weigh;
