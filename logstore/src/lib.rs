//! The storage layer of Skein. It understands record headers, but not record bodies, users or peers.
//!
//! - [`Journal`] is the write-ahead log that all shards of a node share. It makes entries durable by group commit, on
//!   the only thread that this crate spawns.
//! - [`Records`] indexes one shard's records: [`Unsealed`] covers the recent records that are only in the journal, and
//!   a [`SegmentSet`] covers the older records in segment files.
//! - [`segment`] writes and reads the immutable files that a [`Manifest`] lists, and [`merge`] compacts them.
//! - [`io`] is the disk interface. It has a real implementation and a fault-injecting implementation.
//!
//! ```
//! use std::sync::mpsc;
//!
//! use logstore::id::{LogId, LogIndex, NodeId, ShardId, Term};
//! use logstore::{Entry, EntryKind, Journal, JournalOptions};
//!
//! let directory = tempfile::tempdir()?;
//! let on_fatal = Box::new(|error: &logstore::Error| eprintln!("the journal has stopped: {error}"));
//! let options = JournalOptions {
//!     file_bytes: 64 << 10,
//!     block_bytes_max: 16 << 10,
//!     queue_bytes_max: 32 << 10,
//!     ..JournalOptions::default()
//! };
//! let journal = Journal::open(logstore::io::real(directory.path()), options, on_fatal)?;
//!
//! let id = LogId { term: Term(1), leader: NodeId(1), index: LogIndex(1) };
//! let entry = Entry { id, kind: EntryKind::Normal, payload: "hello".into() };
//! let (done, durable) = mpsc::channel();
//! journal.append(ShardId(1), vec![entry.clone()], Box::new(move |result| drop(done.send(result))));
//! durable.recv()??;
//!
//! assert_eq!(journal.read(ShardId(1), LogIndex(1)..LogIndex(2), usize::MAX)?, [entry]);
//! journal.close();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod compat;
mod descriptors;
pub mod entries;
mod error;
pub mod id;
pub mod io;
mod journal;
mod lifetime;
mod manifest;
pub mod merge;
#[cfg(feature = "plants")]
pub mod plants;
mod record;
mod records;
mod scan;
pub mod segment;
mod segment_id;
mod segment_set;
mod unsealed;

#[doc(hidden)]
pub use compat::*;
#[doc(hidden)]
pub use descriptors::DescriptorShortage;
pub use error::{Error, Result};
#[doc(hidden)]
pub use journal::fuzz as journal_fuzz;
pub use journal::{
    Completion, Entry, EntryKind, Executor, Journal, JournalBlock, JournalDamage, JournalFile, JournalFileRole,
    JournalFrame, JournalInspection, JournalMemory, JournalOptions, JournalReplay, JournalUsage, Refused, ShardLog,
    SteppedWriter, SyncTotals, TornBlock, Vote, WriterNext,
};
pub use lifetime::Lifetime;
pub use manifest::{CHECKPOINT_STATE_BYTES_MAX, Checkpoint, Manifest};
pub use record::{BodyPlace, RecordHead, RecordKind};
pub use records::Records;
pub use scan::{ItemScan, Rows, items_of, rows_of};
pub use segment_set::{Arriving, ConversationSegment, SegmentSet};
pub use unsealed::{Slot, Unsealed};
