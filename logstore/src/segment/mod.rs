//! Segments: immutable, sorted, self-contained files that hold the data moved out of the journal.
//!
//! A segment covers one range of one shard's log. It holds the records of that range, sorted by (hash bucket,
//! conversation, seq). It also holds the state rows that changed in that range, with their values at the end of the
//! range. A segment is written once, sequentially ([`SegmentBuilder`]), and read by conversation or in a full scan
//! ([`Segment`]). It is identified by the hash of its content: two replicas' files may differ in their bytes, but never
//! in their content.
//!
//! Invariants:
//!
//! - No part of a file is trusted before it is verified.
//! - A part of a file that fails verification is reported as corruption, and the other parts stay readable.
//! - Files are never memory-mapped.

mod block;
mod builder;
mod cache;
mod delta;
mod delta_section;
mod directory;
mod filter;
mod footer;
pub(crate) mod format;
#[doc(hidden)]
pub mod fuzz;
mod heads_section;
mod identity;
mod index;
mod info;
mod input;
mod items;
mod output;
mod page;
mod paged;
mod quarantine;
mod reader;
mod record;
mod record_section;
mod records;
mod table;
mod varint;
mod verify;

pub use builder::{NewSegment, Previous, SegmentBuilder, build};
/// The former name of [`CacheStats`].
#[doc(hidden)]
pub use cache::CacheStats as CacheFigures;
pub use cache::{BlockCache, CacheStats};
pub use delta::{DeltaRow, KEY_BYTES_MAX, VALUE_BYTES_MAX};
pub use directory::{DirectoryRow, HeadRow};
#[doc(hidden)]
pub use filter::IdFilter;
pub use footer::Counts;
pub use format::{Identity, Level, Section, SegmentId, Span, file_name, shard_dir};
pub use heads_section::CarriedHeads;
pub use info::{BuildOptions, SegmentInfo};
pub use input::InputError;
pub use items::{DeltaRows, Items};
pub use output::Pace;
pub(crate) use page::PageBuilder;
pub use page::{Page, PageEnd, PageRequest};
pub use quarantine::Quarantine;
pub use reader::Segment;
pub use record::{BODY_BYTES_MAX, Item, SealedBody, SealedRecord, TrimmedRange};
