//! The manifest: one small file per shard that lists the shard's segment files and records the last log entry stored in
//! them.
//!
//! ```text
//!  0            8         12     16           20
//!  +------------+---------+------+------------+------------------------------------------------+
//!  | "SKEINMAN" | version | crc  | body bytes | body                                           |
//!  | 8 B        | u32 = 2 | u32  | u32        |                                                |
//!  +------------+---------+------+------------+------------------------------------------------+
//!     crc covers magic, version, body bytes and body
//!
//! body:     shard u16 | store mark u64 | carried u64 (not in version 1) | has checkpoint u8 | index u64 | term u64 | leader u64 | state bytes u32 | state
//!           | segments u32 | a segment ...
//! segment:  first u64 | last u64 | level u8 | after u64 | upto u64 | identity 32 B | file bytes u64 | log time u64
//!           | first time u64 | last time u64 | counts 13 x u64
//! ```
//!
//! Invariants:
//!
//! - The segments cover consecutive log entries and consecutive seals (flushes of the journal to a segment), without
//!   gaps.
//! - The checkpoint is at the last `Seal` entry, the log entry that ends the newest segment.
//! - The file is replaced atomically (write a temporary file, sync, rename, sync the directory), so a crash leaves
//!   either the old or the new version.

use bytes::Bytes;

use crate::id::{LogId, LogIndex, NodeId, SegmentOrdinal, ShardId, Term, TimeMs};
use crate::io::{Context, Disk, read_full};
use crate::segment::{Counts, Identity, Level, SegmentInfo, Span, shard_dir};
use crate::{Error, Result};

const MAGIC: &[u8; 8] = b"SKEINMAN";
const VERSION: u32 = 2;
/// The oldest manifest version that can be read. It lacks the `carried` field (the log index of the last completed
/// merge request).
const VERSION_MIN: u32 = 1;
const HEADER_BYTES: usize = 20;
/// The maximum size of a manifest file. It is enough for about 80,000 segments, far more than remain after merging.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The maximum size of [`Checkpoint::state`], the bytes that the sequencer stores with a checkpoint.
pub const CHECKPOINT_STATE_BYTES_MAX: usize = 64 << 10;

/// The point up to which a shard's log is stored in segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The id of the last log entry stored in a durable segment file. That entry is the `Seal` command that caused the
    /// file to be written.
    pub seal: LogId,
    /// Opaque state that the sequencer needs in order to restart from this checkpoint (memberships, ids).
    pub state: Bytes,
}

/// The list of a shard's segment files, and the point up to which they store the shard's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    shard: ShardId,
    segments: Vec<SegmentInfo>,
    checkpoint: Option<Checkpoint>,
    store_mark: SegmentOrdinal,
    carried: LogIndex,
}

impl Manifest {
    /// Creates the manifest of a shard that has no segments yet.
    pub fn empty(shard: ShardId) -> Manifest {
        Manifest { shard, segments: Vec::new(), checkpoint: None, store_mark: SegmentOrdinal(0), carried: LogIndex(0) }
    }

    /// The shard that this manifest describes.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// The shard's segments, oldest first.
    pub fn segments(&self) -> &[SegmentInfo] {
        &self.segments
    }

    /// The point up to which the log is stored in segments; `None` if there are no segments yet.
    pub fn checkpoint(&self) -> Option<&Checkpoint> {
        self.checkpoint.as_ref()
    }

    /// Seals (flushes to a segment file) are numbered. Returns the number of the last one whose state rows are known to
    /// be in the on-disk state store, or 0 if there is none.
    pub fn store_mark(&self) -> SegmentOrdinal {
        self.store_mark
    }

    /// The index of the log entry that requested the last completed segment merge or rewrite. Merges and rewrites are
    /// performed in log order.
    pub fn carried(&self) -> LogIndex {
        self.carried
    }

    /// The number of the last seal (flush of the journal to a segment); 0 if there is none.
    pub fn last(&self) -> SegmentOrdinal {
        self.segments.last().map_or(SegmentOrdinal(0), |info| info.span.last)
    }

    /// Returns the position in [`Manifest::segments`] of the segment that holds the data first written as segment
    /// number `ordinal`. That segment may be the result of a merge.
    pub fn position(&self, ordinal: SegmentOrdinal) -> Option<usize> {
        let place = self.segments.partition_point(|info| info.span.last < ordinal);
        self.segments.get(place).filter(|info| info.span.contains(ordinal)).map(|_| place)
    }

    /// Returns the manifest with a segment appended, which makes the log durable up to `checkpoint`.
    pub fn sealed(&self, info: SegmentInfo, checkpoint: Checkpoint) -> Result<Manifest> {
        let mut next = self.clone();
        next.segments.push(info);
        next.checkpoint = Some(checkpoint);
        next.validate()
    }

    /// Returns a copy of the manifest in which the merged or rewritten segment `info` replaces the segments that cover
    /// the same part of the log.
    pub fn merged(&self, info: SegmentInfo) -> Result<Manifest> {
        let whole = |place: Option<usize>| {
            place.ok_or_else(|| self.corruption_error("the manifest does not list the merged segments"))
        };
        let (from, to) = (whole(self.position(info.span.first))?, whole(self.position(info.span.last))?);
        let mut next = self.clone();
        next.segments.splice(from..=to, [info]);
        next.validate()
    }

    /// Like the `merged` method, which records a finished segment merge, but also stores `asked_at`, the index of the
    /// log entry that requested the merge.
    pub fn merged_by(&self, info: SegmentInfo, asked_at: LogIndex) -> Result<Manifest> {
        let next = self.merged(info)?;
        Ok(Manifest { carried: self.carried.max(asked_at), ..next })
    }

    /// Returns the manifest that this shard will have after catching up with another replica, whose manifest is
    /// `other`. The result lists the local segments up to the last segment boundary that both manifests share, then the
    /// other replica's later segments. Keeping the local segments avoids fetching unmerged copies of data that is
    /// already merged here. If `other` is not ahead, nothing changes.
    pub fn brought_to(&self, other: &Manifest) -> Result<Manifest> {
        if other.last() <= self.last() {
            return Ok(self.clone());
        }
        let end = |span: &Span| (span.last, span.upto);
        let is_end = |info: &SegmentInfo| other.segments.iter().any(|theirs| end(&theirs.span) == end(&info.span));
        let kept = self.segments.iter().rposition(is_end).map_or(0, |place| place + 1);
        let last = self.segments[..kept].last().map_or(SegmentOrdinal(0), |info| info.span.last);
        let above = other.segments.iter().filter(|theirs| theirs.span.last > last);
        // Keep the earlier of the two replicas' merge positions, so that a merge runs again unless both have completed
        // it. Repeating a completed merge changes nothing.
        let carried = if kept == 0 { other.carried } else { self.carried.min(other.carried) };
        let segments = self.segments[..kept].iter().chain(above).cloned().collect();
        Manifest { segments, checkpoint: other.checkpoint.clone(), carried, ..self.clone() }.validate()
    }

    /// Returns a copy of the manifest with the sequencer's state in its checkpoint replaced by `state`, for example
    /// after a Raft membership change. The checkpoint's log position stays the same.
    pub fn with_checkpoint_state(&self, state: Bytes) -> Result<Manifest> {
        let mut next = self.clone();
        match &mut next.checkpoint {
            Some(checkpoint) => checkpoint.state = state,
            None => {
                return Err(self.corruption_error(
                    "the shard has no checkpoint, because nothing has been sealed yet (written to a segment file)",
                ));
            }
        }
        next.validate()
    }

    /// Returns the manifest of another shard, which has one copy of each of these segments and no state store yet.
    #[doc(hidden)]
    pub fn of_copies(&self, shard: ShardId, copies: Vec<SegmentInfo>) -> Result<Manifest> {
        if !self.segments.iter().map(|info| Span { shard, ..info.span }).eq(copies.iter().map(|info| info.span)) {
            return Err(self.corruption_error(&format!("the copies for shard {shard} do not match the segments")));
        }
        Manifest { shard, segments: copies, store_mark: SegmentOrdinal(0), ..self.clone() }.validate()
    }

    /// Returns a copy of the manifest with only its oldest `segments` segments. The copy describes a shorter log and
    /// must never be written to disk.
    pub(crate) fn first(&self, segments: usize) -> Manifest {
        let mut first = Manifest { segments: self.segments[..segments].to_vec(), ..self.clone() };
        first.checkpoint = first
            .segments
            .last()
            .map(|info| Checkpoint { seal: LogId { index: info.span.upto, ..LogId::default() }, state: Bytes::new() });
        first.store_mark = first.store_mark.min(first.last());
        first
    }

    /// Returns a copy of the manifest with a new `store_mark`. The mark is a segment number. It records that the state
    /// store (the on-disk B-tree of state rows) now holds the rows of all segments up to that number.
    pub fn absorbed(&self, store_mark: SegmentOrdinal) -> Result<Manifest> {
        Manifest { store_mark, ..self.clone() }.validate()
    }

    /// The path of a shard's manifest, relative to the data directory.
    pub fn path(shard: ShardId) -> String {
        format!("{}/MANIFEST", shard_dir(shard))
    }

    /// Reads a shard's manifest; `None` if there is no such file.
    pub fn load(disk: &dyn Disk, shard: ShardId) -> Result<Option<Manifest>> {
        let path = Manifest::path(shard);
        let file = match disk.open(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            file => file.context("open", &path)?,
        };
        let file_bytes = file.len().context("measure", &path)?;
        if file_bytes > FILE_BYTES_MAX {
            return Err(foreign_file_error(&path, "the file is too large to be a manifest"));
        }
        let mut bytes = vec![0; file_bytes as usize];
        let read = read_full(&*file, &mut bytes, 0).context("read", &path)?;
        Manifest::decode(&path, shard, &bytes[..read]).map(Some)
    }

    /// Encodes the manifest as the contents of its file.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode()
    }

    /// The inverse of [`Manifest::to_bytes`]. `path` is used only in error messages.
    pub fn from_bytes(path: &str, shard: ShardId, bytes: &[u8]) -> Result<Manifest> {
        Manifest::decode(path, shard, bytes)
    }

    /// Durably replaces the stored manifest with this one.
    pub fn store(&self, disk: &dyn Disk) -> Result<()> {
        let (dir, path) = (shard_dir(self.shard), Manifest::path(self.shard));
        let draft = format!("{path}.tmp");
        disk.create_dir(&dir).context("create", &dir)?;
        match disk.remove(&draft) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error).context("remove", &draft),
            _ => {}
        }
        let file = disk.create(&draft).context("create", &draft)?;
        file.write_at(&self.encode(), 0).context("write", &draft)?;
        file.sync_data().context("sync", &draft)?;
        disk.rename(&draft, &path).context("rename", &draft)?;
        disk.sync_dir(&dir).context("sync", &dir)
    }

    fn corruption_error(&self, what: &str) -> Error {
        Error::ManifestRot { path: Manifest::path(self.shard), shard: self.shard, what: what.to_owned() }
    }

    /// Validates the manifest and returns it unchanged.
    fn validate(self) -> Result<Manifest> {
        for info in &self.segments {
            let span = info.span;
            if span.shard != self.shard {
                let (found, expected) = (span.shard.to_string(), self.shard.to_string());
                return Err(Error::Misplaced { path: info.path(), what: "shard", found, expected });
            }
            if span.first.0 == 0 || span.last < span.first || span.upto < span.after {
                return Err(self.corruption_error(&format!("segment {} has an invalid range", info.id())));
            }
        }
        for pair in self.segments.windows(2) {
            let (a, b) = (&pair[0].span, &pair[1].span);
            if a.last.0.checked_add(1) != Some(b.first.0) || a.upto != b.after {
                let (a, b) = (pair[0].id(), pair[1].id());
                return Err(self.corruption_error(&format!("segments {a} and {b} are not consecutive")));
            }
        }
        let upto = self.segments.last().map(|info| info.span.upto);
        if upto != self.checkpoint.as_ref().map(|checkpoint| checkpoint.seal.index) {
            return Err(self.corruption_error("the checkpoint does not match the end of the last segment"));
        }
        if self.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.state.len() > CHECKPOINT_STATE_BYTES_MAX) {
            return Err(self.corruption_error("the checkpoint is too large"));
        }
        if self.store_mark > self.last() {
            return Err(self.corruption_error(
                "the state store's position is ahead of the last seal (the end of the newest segment)",
            ));
        }
        Ok(self)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&[0; 8]);
        out.extend_from_slice(&self.shard.0.to_le_bytes());
        put_u64s(&mut out, [self.store_mark.0, self.carried.0]);
        self.encode_checkpoint(&mut out);
        out.extend_from_slice(&(self.segments.len() as u32).to_le_bytes());
        self.segments.iter().for_each(|info| encode_segment(info, &mut out));
        let body = (out.len() - HEADER_BYTES) as u32;
        out[16..20].copy_from_slice(&body.to_le_bytes());
        let crc = manifest_crc(&out);
        out[12..16].copy_from_slice(&crc.to_le_bytes());
        out
    }

    fn encode_checkpoint(&self, out: &mut Vec<u8>) {
        out.push(u8::from(self.checkpoint.is_some()));
        let seal = self.checkpoint.as_ref().map(|checkpoint| checkpoint.seal).unwrap_or_default();
        put_u64s(out, [seal.index.0, seal.term.0, seal.leader.0]);
        let state = self.checkpoint.as_ref().map(|checkpoint| &checkpoint.state[..]).unwrap_or_default();
        out.extend_from_slice(&(state.len() as u32).to_le_bytes());
        out.extend_from_slice(state);
    }

    fn decode(path: &str, shard: ShardId, bytes: &[u8]) -> Result<Manifest> {
        let corruption = |what: &str| Error::ManifestRot { path: path.to_owned(), shard, what: what.to_owned() };
        if bytes.is_empty() {
            return Err(foreign_file_error(path, "the file is empty"));
        }
        if !bytes.starts_with(MAGIC) {
            return Err(foreign_file_error(path, "the file does not begin with a manifest header"));
        }
        let head = bytes.get(..HEADER_BYTES).ok_or_else(|| corruption("the file is truncated"))?;
        let number = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        if number(8) > VERSION {
            return Err(Error::NewerFormat { path: path.to_owned(), found: number(8), known: VERSION });
        }
        if number(16) as usize != bytes.len() - HEADER_BYTES || manifest_crc(bytes) != number(12) {
            return Err(corruption("checksum mismatch (the file is corrupt or truncated)"));
        }
        let mut reader = ManifestDecoder { rest: &bytes[HEADER_BYTES..], version: number(8) };
        let manifest = reader.read_manifest().filter(|_| reader.rest.is_empty() && number(8) >= VERSION_MIN);
        let manifest =
            manifest.ok_or_else(|| corruption("the checksum is valid, but the content cannot be decoded"))?;
        if manifest.shard != shard {
            let (found, expected) = (manifest.shard.to_string(), shard.to_string());
            return Err(Error::Misplaced { path: path.to_owned(), what: "shard", found, expected });
        }
        manifest.validate()
    }
}

fn foreign_file_error(path: &str, what: &str) -> Error {
    Error::NotOurs { path: path.to_owned(), what: what.to_owned() }
}

/// The CRC of everything except the CRC field.
fn manifest_crc(bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..12]);
    hasher.update(&bytes[16..]);
    hasher.finalize()
}

fn put_u64s<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    numbers.iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
}

fn encode_segment(info: &SegmentInfo, out: &mut Vec<u8>) {
    put_u64s(out, [info.span.first.0, info.span.last.0]);
    out.push(info.span.level.0);
    put_u64s(out, [info.span.after.0, info.span.upto.0]);
    out.extend_from_slice(&info.identity.0);
    put_u64s(out, [info.file_bytes, info.log_time.0, info.first_time.0, info.last_time.0]);
    put_u64s(out, info.counts.to_counter_array());
}

/// Decodes the body of a manifest file after its checksum was verified. The methods return `None` if the body is
/// truncated or invalid.
struct ManifestDecoder<'a> {
    rest: &'a [u8],
    version: u32,
}

impl<'a> ManifestDecoder<'a> {
    fn read_bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest;
        Some(taken)
    }

    fn read_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.read_bytes(N)?.try_into().ok()
    }

    fn u32(&mut self) -> Option<u32> {
        self.read_array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.read_array().map(u64::from_le_bytes)
    }

    fn read_manifest(&mut self) -> Option<Manifest> {
        let shard = ShardId(u16::from_le_bytes(self.read_array()?));
        let store_mark = SegmentOrdinal(self.u64()?);
        let carried = LogIndex(if self.version > VERSION_MIN { self.u64()? } else { 0 });
        let checkpoint = self.checkpoint()?;
        let count = self.u32()?;
        // Do not preallocate from the segment count in the file, because a corrupt count could cause a huge allocation.
        let mut segments = Vec::new();
        for _ in 0..count {
            segments.push(self.read_segment_info(shard)?);
        }
        Some(Manifest { shard, segments, checkpoint, store_mark, carried })
    }

    fn checkpoint(&mut self) -> Option<Option<Checkpoint>> {
        let has_one = self.read_array::<1>()? == [1];
        let (index, term, leader) = (LogIndex(self.u64()?), Term(self.u64()?), NodeId(self.u64()?));
        let len = self.u32()? as usize;
        let state = Bytes::copy_from_slice(self.read_bytes(len)?);
        Some(has_one.then_some(Checkpoint { seal: LogId { term, leader, index }, state }))
    }

    fn read_segment_info(&mut self, shard: ShardId) -> Option<SegmentInfo> {
        let (first, last) = (SegmentOrdinal(self.u64()?), SegmentOrdinal(self.u64()?));
        let level = Level(self.read_array::<1>()?[0]);
        let (after, upto) = (LogIndex(self.u64()?), LogIndex(self.u64()?));
        let identity = Identity(self.read_array()?);
        let file_bytes = self.u64()?;
        let (log_time, first_time, last_time) = (TimeMs(self.u64()?), TimeMs(self.u64()?), TimeMs(self.u64()?));
        let mut numbers = [0; Counts::STORED_COUNTER_COUNT];
        for number in &mut numbers {
            *number = self.u64()?;
        }
        Some(SegmentInfo {
            span: Span { shard, first, last, level, after, upto },
            identity,
            file_bytes,
            counts: Counts::from_counter_array(numbers),
            log_time,
            first_time,
            last_time,
        })
    }
}
