//! Journal recovery: finds the valid files, replays the frames of every shard and locates the position where writing
//! resumes.
//!
//! Invariant: recovery truncates an interrupted final write, but never truncates corrupt data. A block's header is
//! written only after everything before it is synced. So data is known to have been durable in two cases. One is that a
//! readable block header follows it, written since the file was last recycled. The other is that some block records a
//! later position as durable. Such data is corrupt if it no longer verifies. Only a bad block with no header after it
//! can be an interrupted write, and such a block was never acknowledged.

use std::collections::BTreeMap;

use hashbrown::HashMap;

use crate::id::ShardId;
use crate::io::{Context, Disk, read_full};
use crate::{Error, Result};

use super::block::{BLOCK_HEADER_BYTES, BlockHeader, BlockKind};
use super::file::{self, DIRECTORY, FIRST_BLOCK_OFFSET, FileHeader, FileName};
use super::position::{BLOCK_ALIGNMENT, JournalPosition};
use super::replay::{BadBlockContext, Replay};
use super::reserve::{JournalFiles, ReadyFile, remove_leftovers};
use super::scan::{JournalScan, ScanResult};
use super::state::ShardState;

pub(crate) const REPAIR_ADVICE: &str = "restore this node's data directory from a copy or a backup";
/// An upper bound on the size of a checkpoint block. A checkpoint of 4,096 shards takes 0.8 MB.
const CHECKPOINT_BYTES_MAX: u64 = 1 << 20;

/// The state recovered from a journal's files.
pub(crate) struct RecoveredJournal {
    pub shards: HashMap<ShardId, ShardState>,
    pub files: JournalFiles,
    /// The position at which writing resumes, or `None` if no file has blocks.
    pub tail: Option<ResumePoint>,
    /// The journal id in the file headers, if any of them has one.
    pub journal: Option<u64>,
}

/// The position in the journal at which writing resumes after recovery.
pub(crate) struct ResumePoint {
    /// The newest file.
    pub file: ReadyFile,
    /// The offset of the file's last block, the only one that might not be synced.
    pub last_block: u32,
    /// The file offset at which the next journal block will be written.
    pub offset: u32,
}

/// A file in the journal directory whose header verifies.
pub(super) struct OpenedFile {
    pub(super) ready: ReadyFile,
    /// The position at which the previous journal file ends, as recorded in this file's checkpoint block. `None` if
    /// this file has no blocks.
    pub(super) before: Option<JournalPosition>,
}

/// A callback for each replayed block.
pub(super) type BlockVisitor<'a> = &'a mut dyn FnMut(&BlockHeader, &[u8]) -> Result<()>;

/// Where the blocks of a file end.
struct FileEnd {
    last_block: u64,
    offset: u64,
    /// The length of the partly written (torn) block at `offset`, if there is one.
    torn: Option<u32>,
}

/// Reads everything under `journal/`. The only change it makes is to remove leftover files.
pub(crate) fn recover(disk: &dyn Disk, file_bytes: u64) -> Result<RecoveredJournal> {
    let (candidates, aside) = open_journal_files(disk)?;
    let journal = check_journal_id(&candidates)?;
    let next_number = candidates.last().map_or(1, |last| last.ready.head.number + 1);
    let (used, ready): (Vec<_>, Vec<_>) = candidates.into_iter().partition(|file| file.before.is_some());
    check_no_file_is_missing(&used)?;
    let (replay, tail, torn) = replay_all(&used, &mut |_, _| Ok(()))?;
    if let (Some(tail), Some(bytes)) = (&tail, torn) {
        let (path, offset) = (file::path(tail.file.head.number), tail.offset);
        tracing::warn!(path, offset, bytes, "truncated a torn write; it was never acknowledged");
    }
    let mut files = JournalFiles { next_number, ..JournalFiles::default() };
    files.used = used.into_iter().map(|used| (used.ready.head.number, used.ready)).collect();
    files.peak = files.used.len();
    let newest = files.used.last_key_value().map_or(0, |(number, _)| *number);
    for candidate in ready {
        keep_or_remove_empty_file(disk, &mut files, candidate.ready, file_bytes, newest)?;
    }
    let shards = replay.finish(&aside)?;
    // Remove the corrupt files that were kept for repair. They are no longer needed, because the entries that only they
    // held have been purged.
    remove_leftovers(disk, &aside.iter().map(QuarantinedFile::path).collect::<Vec<_>>())?;
    Ok(RecoveredJournal { shards, files, tail, journal })
}

/// Returns the id of the journal that the files belong to. Fails if a file's journal id differs from that of the
/// majority.
fn check_journal_id(candidates: &[OpenedFile]) -> Result<Option<u64>> {
    let mut files = BTreeMap::<u64, Vec<u32>>::new();
    for head in candidates.iter().map(|candidate| candidate.ready.head).filter(|head| head.journal != 0) {
        files.entry(head.journal).or_default().push(head.number);
    }
    let ours = files.iter().max_by_key(|(_, numbers)| numbers.len()).map(|(journal, _)| *journal);
    match files.iter().find(|(journal, _)| Some(**journal) != ours) {
        Some((_, foreign)) => {
            Err(Error::NotOurs { path: file::path(foreign[0]), what: "the file belongs to another journal".to_owned() })
        }
        None => Ok(ours),
    }
}

/// Lists the files that hold blocks, are ready for writing or were set aside as corrupt. Removes the leftovers of an
/// interrupted file preparation.
fn open_journal_files(disk: &dyn Disk) -> Result<(Vec<OpenedFile>, Vec<QuarantinedFile>)> {
    let (mut found, mut aside, mut leftovers) = (Vec::new(), Vec::new(), Vec::new());
    for name in disk.list(DIRECTORY).context("list", DIRECTORY)? {
        match file::parse_name(&name) {
            FileName::File(number) => found.push(open_journal_file(disk, number)?),
            FileName::Preparing => leftovers.push(format!("{DIRECTORY}/{name}")),
            FileName::Aside(number) => aside.push(QuarantinedFile::locate_corruption(disk, number)?),
            FileName::Foreign => tracing::warn!(name, "ignoring an unknown file in the journal directory"),
        }
    }
    remove_leftovers(disk, &leftovers)?;
    found.sort_by_key(|candidate| candidate.ready.head.number);
    Ok((found, aside))
}

/// Opens a journal file. A file gets its final name only after its header is synced, so an invalid header cannot be an
/// interrupted write. It means corruption, and an unknown amount of data may have been lost.
pub(super) fn open_journal_file(disk: &dyn Disk, number: u32) -> Result<OpenedFile> {
    let ready = open_with_header(disk, number)?;
    let before = read_previous_file_end(&mut JournalScan::new(ready.head, &*ready.file))?;
    Ok(OpenedFile { ready, before })
}

/// Like `open_journal_file`, for reading a damaged journal: a file with a corrupt checkpoint is treated as having an
/// unknown predecessor.
pub(super) fn open_file_for_salvage(disk: &dyn Disk, number: u32) -> Result<OpenedFile> {
    let ready = open_with_header(disk, number)?;
    let before = match read_previous_file_end(&mut JournalScan::new(ready.head, &*ready.file)) {
        Err(Error::Rot { .. }) => Some(JournalPosition::default()),
        before => before?,
    };
    Ok(OpenedFile { ready, before })
}

fn open_with_header(disk: &dyn Disk, number: u32) -> Result<ReadyFile> {
    open_with_header_at(disk, number, file::path(number))
}

fn open_with_header_at(disk: &dyn Disk, number: u32, path: String) -> Result<ReadyFile> {
    let file = disk.open(&path).context("open", &path)?;
    let mut bytes = vec![0; FIRST_BLOCK_OFFSET as usize];
    let filled = read_full(&*file, &mut bytes, 0).context("read", &path)?;
    let head = match FileHeader::decode(&bytes[..filled], &path)? {
        Some(head) if head.number == number && head.file_bytes <= u64::from(u32::MAX) => head,
        Some(head) => {
            return Err(Error::NotOurs {
                path,
                what: format!("the file's header has a different file number, {}", head.number),
            });
        }
        None => {
            return Err(corruption(number, 0, "the file's header has a checksum mismatch", "all those in this file"));
        }
    };
    Ok(ReadyFile { head, file })
}

/// Returns the position at which the previous journal file ends. It is recorded in the scanned file's first block, the
/// checkpoint. An invalid checkpoint is corruption if other blocks follow it. If none follow, the file has not been
/// used yet, and the result is `None`.
fn read_previous_file_end(scan: &mut JournalScan<'_>) -> Result<Option<JournalPosition>> {
    if let ScanResult::Block(head, _) = scan.at(FIRST_BLOCK_OFFSET)?
        && head.kind == BlockKind::Checkpoint
    {
        return Ok(Some(head.durable_upto));
    }
    let upto = FIRST_BLOCK_OFFSET + CHECKPOINT_BYTES_MAX + BLOCK_ALIGNMENT;
    match scan.next_block_header(FIRST_BLOCK_OFFSET + BLOCK_ALIGNMENT, upto)? {
        None => Ok(None),
        Some(_) => {
            Err(corruption(scan.head.number, FIRST_BLOCK_OFFSET, "the checkpoint block is unreadable", "unknown"))
        }
    }
}

/// Checks that no journal file is missing: the predecessor that each file records must be the file before it in `used`.
/// Only the oldest file may have a predecessor that has been recycled.
pub(super) fn check_no_file_is_missing(used: &[OpenedFile]) -> Result<()> {
    for pair in used.windows(2) {
        let (expected, found) = (pair[1].before.map(|before| before.file), pair[0].ready.head.number);
        if expected != Some(found) {
            let what = format!("the preceding file, {}, is missing", expected.unwrap_or(0));
            return Err(corruption(pair[1].ready.head.number, 0, &what, "unknown"));
        }
    }
    Ok(())
}

/// Replays all journal files. If the final block was only partly written (a torn write), the result includes that
/// block's length.
pub(super) fn replay_all(
    used: &[OpenedFile],
    visit: BlockVisitor<'_>,
) -> Result<(Replay, Option<ResumePoint>, Option<u32>)> {
    let (mut replay, mut tail, mut torn) = (Replay::default(), None, None);
    for (place, candidate) in used.iter().enumerate() {
        let end = used.get(place + 1).and_then(|next| next.before).map(|before| u64::from(before.offset));
        let mut scan = JournalScan::new(candidate.ready.head, &*candidate.ready.file);
        let found = replay_file(&mut scan, &mut replay, end, visit)?;
        let (last_block, offset) = (found.last_block as u32, found.offset as u32);
        tail = Some(ResumePoint { file: candidate.ready.clone(), last_block, offset });
        torn = found.torn;
    }
    Ok((replay, tail, torn))
}

/// Replays one file up to `end`. The newest file is replayed up to its last valid block, which may be followed by a
/// torn write.
fn replay_file(
    scan: &mut JournalScan<'_>,
    replay: &mut Replay,
    end: Option<u64>,
    visit: BlockVisitor<'_>,
) -> Result<FileEnd> {
    let (number, mut last_block, mut offset, mut proven) =
        (scan.head.number, FIRST_BLOCK_OFFSET, FIRST_BLOCK_OFFSET, 0);
    while end.is_none_or(|end| offset < end) {
        let ScanResult::Block(head, body) = scan.at(offset)? else { break };
        visit(&head, body)?;
        proven = proven.max(durable_offset_in_file(head.durable_upto, number));
        if head.kind == BlockKind::Proof {
            break;
        }
        let at = JournalPosition { file: number, offset: (offset + BLOCK_HEADER_BYTES as u64) as u32 };
        replay.block(head.kind, at, body).map_err(|bad| corruption(number, offset, &bad.what, &bad.affected))?;
        (last_block, offset) = (offset, offset + head.stride());
    }
    let torn = match end {
        Some(end) if offset == end => None,
        Some(end) => return Err(corrupt_block_error(scan, replay, offset, end)?),
        None => check_end_of_newest_file(scan, replay, offset, proven)?,
    };
    Ok(FileEnd { last_block, offset, torn })
}

/// Checks that whatever follows the last valid block of the newest file is only an unfinished write, and not durable
/// data that became corrupt. Returns the length of the partly written block, if any.
fn check_end_of_newest_file(
    scan: &mut JournalScan<'_>,
    replay: &Replay,
    offset: u64,
    proven: u64,
) -> Result<Option<u32>> {
    let file_bytes = scan.head.file_bytes;
    let later = scan.next_block_header(offset + BLOCK_ALIGNMENT, file_bytes)?;
    let proven = proven.max(later.map_or(0, |head| u64::from(head.position.offset)));
    if offset < proven {
        return Err(corrupt_block_error(scan, replay, offset, file_bytes)?);
    }
    Ok(match scan.at(offset)? {
        ScanResult::BadBody(head, _) => Some(head.len),
        ScanResult::Block(..) | ScanResult::Nothing => None,
    })
}

/// Builds the error for the bad block at `offset`. The affected entries are inferred from its intact frames and from
/// the blocks after it.
pub(super) fn corrupt_block_error(
    scan: &mut JournalScan<'_>,
    replay: &Replay,
    offset: u64,
    upto: u64,
) -> Result<Error> {
    let mut neighbours = BadBlockContext::default();
    if let ScanResult::BadBody(_, body) = scan.at(offset)? {
        neighbours.inside(body);
    }
    let mut next = scan.next_block_header(offset + BLOCK_ALIGNMENT, upto)?;
    while let Some(head) = next {
        let at = u64::from(head.position.offset);
        if let ScanResult::Block(_, body) = scan.at(at)? {
            neighbours.after(body);
        }
        next = scan.next_block_header(at + head.stride(), upto)?;
    }
    let affected = replay.describe_affected_entries(&neighbours);
    Ok(corruption(scan.head.number, offset, "a previously synced block fails verification", &affected))
}

fn durable_offset_in_file(upto: JournalPosition, number: u32) -> u64 {
    if upto.file == number { u64::from(upto.offset) } else { 0 }
}

/// Keeps an empty file for later use. Removes the file instead if it has the wrong size or is older than the newest
/// used file.
fn keep_or_remove_empty_file(
    disk: &dyn Disk,
    files: &mut JournalFiles,
    ready: ReadyFile,
    file_bytes: u64,
    newest: u32,
) -> Result<()> {
    let path = file::path(ready.head.number);
    let len = ready.file.len().context("measure", &path)?;
    if ready.head.file_bytes != file_bytes || len != file_bytes || ready.head.number < newest {
        return remove_leftovers(disk, &[path]);
    }
    files.ready.push_back(ready);
    Ok(())
}

/// A journal file that was renamed and kept, instead of being recycled, because it has unreadable entries.
pub(super) struct QuarantinedFile {
    number: u32,
    /// The offset of the first block that fails verification.
    offset: u64,
}

impl QuarantinedFile {
    /// Finds the offset at which a quarantined journal file is corrupt. Unlike a regular journal file, it need not have
    /// a valid header.
    pub(super) fn locate_corruption(disk: &dyn Disk, number: u32) -> Result<QuarantinedFile> {
        let Ok(ready) = open_with_header_at(disk, number, file::quarantined_file_path(number)) else {
            return Ok(QuarantinedFile { number, offset: 0 });
        };
        let (mut scan, mut offset) = (JournalScan::new(ready.head, &*ready.file), FIRST_BLOCK_OFFSET);
        while let ScanResult::Block(head, _) = scan.at(offset)? {
            offset += head.stride();
        }
        Ok(QuarantinedFile { number, offset })
    }

    pub(super) fn path(&self) -> String {
        file::quarantined_file_path(self.number)
    }

    /// Builds the corruption error that reports the unreadable entries of this file.
    pub(super) fn corruption(&self, affected: &str) -> Error {
        let what = "durable entries could not be read while being copied forward; the file was set aside";
        corruption_in_file(self.path(), self.offset, what, affected)
    }
}

pub(crate) fn corruption(number: u32, offset: u64, what: &str, affected: &str) -> Error {
    corruption_in_file(file::path(number), offset, what, affected)
}

pub(crate) fn corruption_in_file(path: String, offset: u64, what: &str, affected: &str) -> Error {
    Error::Rot { path, offset, what: what.to_owned(), affected: affected.to_owned(), repair: REPAIR_ADVICE.to_owned() }
}
