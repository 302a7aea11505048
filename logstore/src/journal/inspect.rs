//! Offline inspection of a journal that no node has open: lists its files and blocks and verifies them.
//!
//! Invariants:
//!
//! - Nothing is written, renamed or removed.
//! - The recovery code itself distinguishes a torn write from corruption, so an inspection reaches the same verdict as
//!   a startup.
//! - Only one buffered chunk of a file is in memory at a time. A replay also keeps the entry locations, as a running
//!   node does.

use std::collections::BTreeMap;

use crate::id::{LogId, ShardId};
use crate::io::{Context, Disk};
use crate::{Error, Result};

use super::block::{BLOCK_HEADER_BYTES, BlockHeader, BlockKind};
use super::file::{self, DIRECTORY, FIRST_BLOCK_OFFSET, FileName};
use super::frame::{FrameHeader, FrameKind, Frames};
use super::recovery::{
    OpenedFile, QuarantinedFile, check_no_file_is_missing, corruption, open_journal_file, replay_all,
};
use super::scan::{JournalScan, ScanResult};
use super::{EntryKind, ShardLog};

/// A journal opened for inspection.
pub struct JournalInspection {
    files: Vec<JournalFile>,
    /// The journal files that contain blocks, oldest first.
    used: Vec<OpenedFile>,
    aside: Vec<QuarantinedFile>,
    damaged: Vec<Error>,
}

/// A file in the journal directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalFile {
    /// The file's path, relative to the data directory.
    pub path: String,
    /// The file's number, or `None` if its name has no valid number.
    pub number: Option<u32>,
    /// The file's length in bytes.
    pub bytes: u64,
    /// The file's role in the journal.
    pub role: JournalFileRole,
    /// A recycled file gets a new number, but may still contain old data. This is the lowest earlier file number whose
    /// data may remain in it, or 0 if none.
    pub remains: u32,
}

/// The role of a file in the journal directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalFileRole {
    /// The journal file has been written to: it contains blocks.
    Used,
    /// The file is prepared but not yet in use.
    Ready,
    /// The journal file was still being prepared for use when the process stopped. It is removed at startup.
    Preparing,
    /// The file has unreadable entries. Its readable entries were copied to a newer file. It is kept for repair until
    /// the unreadable entries are purged from the log.
    SetAside,
    /// The file's header is corrupt.
    Damaged,
    /// The file does not belong to the journal.
    Foreign,
}

/// A journal block whose checksums are valid.
pub struct JournalBlock<'a> {
    head: BlockHeader,
    body: &'a [u8],
}

/// One frame (a header and its payload) within a journal block.
#[derive(Clone, Copy, Debug)]
pub struct JournalFrame<'a> {
    /// The frame's byte offset in the file.
    pub offset: u64,
    /// The frame's type: "entry", "copy", "vote", "committed", "truncate", "purge", "first" or "tombstone".
    pub kind: &'static str,
    /// The kind of entry, if the frame is an entry or a copy of one.
    pub entry: Option<EntryKind>,
    /// The shard that the frame belongs to.
    pub shard: ShardId,
    /// The log id of the entry in this frame or, for a marker frame such as a commit or truncation, the log id that it
    /// refers to. `None` for a Raft vote, and for a marker without an id.
    pub id: Option<LogId>,
    /// The payload, which this crate does not interpret.
    pub payload: &'a [u8],
}

/// The result of replaying all journal files.
#[derive(Clone, Debug)]
pub struct JournalReplay {
    /// The state of each shard's log after the journal has been replayed. Deleted replicas are not listed.
    pub shards: BTreeMap<ShardId, ShardLog>,
    /// The partly written block at the end of the journal, if a write was interrupted.
    pub torn: Option<TornBlock>,
}

/// A final block whose write was interrupted. It was never acknowledged as durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornBlock {
    /// The file, relative to the data directory.
    pub path: String,
    /// The offset of the block in the file.
    pub offset: u64,
    /// The length in bytes that the block would have had if its write had completed.
    pub bytes: u32,
}

impl JournalInspection {
    /// Reads the headers of all files. Fails only if the directory cannot be read; see [`JournalInspection::damaged`].
    pub fn open(disk: &dyn Disk) -> Result<JournalInspection> {
        let mut inspection =
            JournalInspection { files: Vec::new(), used: Vec::new(), aside: Vec::new(), damaged: Vec::new() };
        for name in disk.list(DIRECTORY).context("list", DIRECTORY)? {
            inspection.inspect_file(disk, &name)?;
        }
        inspection
            .files
            .sort_by(|a, b| (a.number.is_none(), a.number, &a.path).cmp(&(b.number.is_none(), b.number, &b.path)));
        inspection.used.sort_by_key(|candidate| candidate.ready.head.number);
        Ok(inspection)
    }

    /// All files in the directory, numbered files first.
    pub fn files(&self) -> &[JournalFile] {
        &self.files
    }

    /// The errors found in file headers.
    pub fn damaged(&self) -> &[Error] {
        &self.damaged
    }

    /// Consumes the inspection and returns the errors found in file headers.
    pub fn into_damaged(self) -> Vec<Error> {
        self.damaged
    }

    /// Visits the blocks of one file, stopping at the first block that fails verification. Returns the offset at which
    /// it stopped, or `None` if the file has no blocks. Use [`JournalInspection::replay`] to learn whether that offset
    /// is the normal end, a partly written block or corruption.
    pub fn walk(&self, number: u32, visit: &mut dyn FnMut(JournalBlock<'_>)) -> Result<Option<u64>> {
        let Some(used) = self.used.iter().find(|used| used.ready.head.number == number) else { return Ok(None) };
        let (mut scan, mut offset) = (JournalScan::new(used.ready.head, &*used.ready.file), FIRST_BLOCK_OFFSET);
        while let ScanResult::Block(head, body) = scan.at(offset)? {
            visit(JournalBlock { head, body });
            if head.kind == BlockKind::Proof {
                break;
            }
            offset += head.stride();
        }
        Ok(Some(offset))
    }

    /// Replays all files as a startup does, and also verifies each frame. Corruption is returned as an error that names
    /// the file and offset.
    pub fn replay(&self, visit: &mut dyn FnMut(&JournalBlock<'_>)) -> Result<JournalReplay> {
        check_no_file_is_missing(&self.used)?;
        let (replay, tail, torn) = replay_all(&self.used, &mut |head, body| {
            let block = JournalBlock { head: *head, body };
            block.verify_frames()?;
            visit(&block);
            Ok(())
        })?;
        let torn = tail.zip(torn).map(|(tail, bytes)| TornBlock {
            path: file::path(tail.file.head.number),
            offset: u64::from(tail.offset),
            bytes,
        });
        let live = replay.finish(&self.aside)?.into_iter().filter(|(_, state)| state.tombstone.is_none());
        let shards = live.map(|(shard, state)| (shard, state.log())).collect();
        Ok(JournalReplay { shards, torn })
    }

    fn inspect_file(&mut self, disk: &dyn Disk, name: &str) -> Result<()> {
        let path = format!("{DIRECTORY}/{name}");
        let bytes = disk.open(&path).and_then(|file| file.len()).context("open", &path)?;
        let mut found = JournalFile { path, number: None, bytes, role: JournalFileRole::Foreign, remains: 0 };
        match file::parse_name(name) {
            FileName::Foreign => {}
            FileName::Preparing => found.role = JournalFileRole::Preparing,
            FileName::Aside(number) => {
                (found.number, found.role) = (Some(number), JournalFileRole::SetAside);
                self.aside.push(QuarantinedFile::locate_corruption(disk, number)?);
            }
            FileName::File(number) => {
                found.number = Some(number);
                self.inspect_contents(disk, number, &mut found);
            }
        }
        self.files.push(found);
        Ok(())
    }

    fn inspect_contents(&mut self, disk: &dyn Disk, number: u32, found: &mut JournalFile) {
        match open_journal_file(disk, number) {
            Ok(candidate) => {
                found.remains = candidate.ready.head.remains;
                found.role = if candidate.before.is_some() { JournalFileRole::Used } else { JournalFileRole::Ready };
                self.used.extend(candidate.before.is_some().then_some(candidate));
            }
            Err(error) => {
                found.role = JournalFileRole::Damaged;
                self.damaged.push(error);
            }
        }
    }
}

impl<'a> JournalBlock<'a> {
    /// The number of the file that contains the block.
    pub fn file(&self) -> u32 {
        self.head.position.file
    }

    /// The block's byte offset in its file.
    pub fn offset(&self) -> u64 {
        u64::from(self.head.position.offset)
    }

    /// The size of the block's header and frames, in bytes.
    pub fn bytes(&self) -> u32 {
        self.head.len
    }

    /// The block's type: "commit", "checkpoint" or "proof" (an empty block which records that the previous block was
    /// synced).
    pub fn kind(&self) -> &'static str {
        match self.head.kind {
            BlockKind::Commit => "commit",
            BlockKind::Checkpoint => "checkpoint",
            BlockKind::Proof => "proof",
        }
    }

    /// The number of frames in the block, according to the block's header.
    pub fn frame_count(&self) -> u32 {
        self.head.frames
    }

    /// A journal position, as (file number, offset). Everything before it had been synced to disk when this block was
    /// built.
    pub fn durable_upto(&self) -> (u32, u32) {
        (self.head.durable_upto.file, self.head.durable_upto.offset)
    }

    /// The block's frames, up to the first that cannot be decoded.
    pub fn frames(&self) -> impl Iterator<Item = JournalFrame<'a>> + use<'a> {
        let begin = self.offset() + BLOCK_HEADER_BYTES as u64;
        Frames::new(self.body)
            .map_while(|frame| frame.ok())
            .map(move |(offset, head, payload)| describe_frame(begin + offset as u64, &head, payload))
    }

    /// Verifies each frame's own CRC. The block's CRC already covers the frames, but a frame keeps its own CRC when it
    /// is copied, so that must be correct too.
    fn verify_frames(&self) -> Result<()> {
        for (offset, head, _) in Frames::new(self.body).map_while(|frame| frame.ok()) {
            if FrameHeader::decode_verified(&self.body[offset..]).is_err() {
                let at = self.offset() + (BLOCK_HEADER_BYTES + offset) as u64;
                let affected = format!("shard {} entry {}", head.shard, head.id.index);
                return Err(corruption(self.file(), at, "a frame has a checksum mismatch", &affected));
            }
        }
        Ok(())
    }
}

fn describe_frame<'a>(offset: u64, head: &FrameHeader, payload: &'a [u8]) -> JournalFrame<'a> {
    let is_entry = head.kind == FrameKind::Entry;
    let kind = match head.kind {
        FrameKind::Entry if head.copy => "copy",
        FrameKind::Entry => "entry",
        FrameKind::Vote => "vote",
        FrameKind::Committed => "committed",
        FrameKind::Truncate => "truncate",
        FrameKind::Purge => "purge",
        FrameKind::First => "first",
        FrameKind::Tombstone => "tombstone",
    };
    let id = if is_entry { Some(head.id) } else { head.marker_log_id() };
    let entry = head.entry_kind().filter(|_| is_entry);
    JournalFrame { offset, kind, entry, shard: head.shard, id, payload }
}
