//! The log store's error type.

mod input;

pub use input::InputError;

use crate::id::{ConversationId, LogIndex, SeqId, ShardId};
use crate::segment_id::{Section, SegmentId};

/// An error from the log store.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The operating system refused a file operation.
    #[error("{operation} {path}: {source}")]
    Io {
        /// The operation: "open", "read", "write", "sync", ...
        operation: &'static str,
        /// The file, relative to the data directory.
        path: String,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// Journal data that is known to have been synced fails verification. This is corruption and not an interrupted
    /// write, so recovery never truncates it away.
    #[error(
        "corruption in {path} at offset {offset}: {what} (shards and entries affected: {affected}); this is \
             not a torn tail and is never truncated; repair: {repair}"
    )]
    Rot {
        /// The file, relative to the data directory.
        path: String,
        /// Byte offset of the bad block.
        offset: u64,
        /// The check that failed.
        what: String,
        /// The shards and log index ranges stored in the corrupt block, as far as the adjacent blocks show.
        affected: String,
        /// Instructions for repairing the corruption.
        repair: String,
    },
    /// A file has a format version that this program does not support.
    #[error("{path} has format version {found}; this program reads up to {known}: use a newer skein")]
    NewerFormat {
        /// The file.
        path: String,
        /// The file's format version.
        found: u32,
        /// The newest format version that this program can read.
        known: u32,
    },
    /// A file's content does not match its name.
    #[error("{path} is not the kind of file its name indicates: {what}")]
    NotOurs {
        /// The file.
        path: String,
        /// A description of the problem.
        what: String,
    },
    /// The requested entries are not in the journal.
    #[error("shard {shard}: entry {index} is not in the journal")]
    NoSuchEntry {
        /// The shard.
        shard: ShardId,
        /// The log index of the first missing entry.
        index: LogIndex,
    },
    /// Part of a segment is corrupt. The rest of the file is unaffected.
    #[error(
        "corruption in {path} at offset {offset} ({section}): {what} (shard {shard}, entries after {after} \
             up to {upto}); nothing was changed; repair: copy the same segment from a peer or a \
             backup"
    )]
    SegmentRot {
        /// The file, relative to the data directory.
        path: String,
        /// Byte offset of the corrupt data.
        offset: u64,
        /// The part of the segment file's layout that contains the corrupt data.
        section: Section,
        /// The check that failed.
        what: String,
        /// The shard whose log the file holds.
        shard: ShardId,
        /// The log index just before the segment's first entry.
        after: LogIndex,
        /// The index of the segment's last log entry.
        upto: LogIndex,
    },
    /// A segment that a manifest lists is missing.
    #[error(
        "{path} is missing: {manifest} lists it as segment {segment} of shard {shard}; nothing was changed; \
             repair: copy it from a peer or a backup"
    )]
    MissingSegment {
        /// The path of the missing segment.
        path: String,
        /// The path of the manifest that lists the missing segment.
        manifest: String,
        /// The shard.
        shard: ShardId,
        /// The missing segment's id.
        segment: SegmentId,
    },
    /// A shard has segments, but no manifest that lists them.
    #[error(
        "{path} is missing, and shard {shard} has {segments} segments; nothing was changed; \
             repair: copy it from a peer or a backup"
    )]
    MissingManifest {
        /// The path of the missing manifest.
        path: String,
        /// The shard.
        shard: ShardId,
        /// The number of segment files in the shard's directory.
        segments: usize,
    },
    /// A manifest is corrupt or inconsistent.
    #[error(
        "corruption in {path} (manifest of shard {shard}): {what}; nothing was changed; repair: copy it from \
             a peer or a backup"
    )]
    ManifestRot {
        /// The file, relative to the data directory.
        path: String,
        /// The shard.
        shard: ShardId,
        /// A description of the problem.
        what: String,
    },
    /// A segment or manifest file is not the one that should be at its path.
    #[error("{path} is not the expected file: its {what} is {found}, expected {expected}; nothing was changed")]
    Misplaced {
        /// The file.
        path: String,
        /// The field that differs: "shard", "identity", "log range", ...
        what: &'static str,
        /// The actual value.
        found: String,
        /// The expected value.
        expected: String,
    },
    /// The requested records may be in a segment that was skipped because it is unreadable.
    #[error("records {first} to {last} of {conversation} may be in an unreadable segment: {left_out}")]
    LeftOut {
        /// The conversation.
        conversation: ConversationId,
        /// The seq_id of the first record in the range.
        first: SeqId,
        /// The seq_id of the last record in the range.
        last: SeqId,
        /// Why the segment cannot be read.
        left_out: String,
    },
    /// A merge plan does not match the existing segments.
    #[error("cannot merge ({plan}): {what}")]
    BadPlan {
        /// A description of the merge plan.
        plan: String,
        /// How the merge plan differs from the existing segments.
        what: String,
    },
    /// The input is not valid for a segment. At most a temporary file was written.
    #[error("cannot seal the log into a segment, because the input is invalid: {0}")]
    Input(#[from] InputError),
    /// The caller-provided data source failed while it was being read or written to a segment.
    #[error("{0}")]
    Source(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The caller cancelled the work.
    #[error("the operation was cancelled")]
    Cancelled,
    /// Invalid journal options.
    #[error("journal: {0}")]
    BadOptions(String),
    /// The journal has stopped after a failed write or sync; nothing more is accepted.
    #[error("the journal has stopped: {0}")]
    Stopped(String),
}

impl Error {
    /// The path of the file that is unreadable or corrupt, if this error is about such a file.
    pub fn damaged_file(&self) -> Option<&str> {
        match self {
            Error::Io { path, .. }
            | Error::Rot { path, .. }
            | Error::SegmentRot { path, .. }
            | Error::ManifestRot { path, .. }
            | Error::MissingSegment { path, .. }
            | Error::MissingManifest { path, .. }
            | Error::Misplaced { path, .. }
            | Error::NotOurs { path, .. }
            | Error::NewerFormat { path, .. } => self.is_damage().then_some(path.as_str()),
            _ => None,
        }
    }

    /// Whether this error means that one file is unreadable or corrupt. Other files may be intact.
    pub fn is_damage(&self) -> bool {
        match self {
            Error::Io { operation, .. } => matches!(*operation, "open" | "measure" | "read" | "map"),
            Error::Rot { .. }
            | Error::SegmentRot { .. }
            | Error::ManifestRot { .. }
            | Error::MissingSegment { .. }
            | Error::MissingManifest { .. }
            | Error::Misplaced { .. }
            | Error::NotOurs { .. }
            | Error::NewerFormat { .. }
            | Error::LeftOut { .. } => true,
            _ => false,
        }
    }
}

/// A result whose error type is the log store's [`Error`](enum@Error).
pub type Result<T> = std::result::Result<T, Error>;
