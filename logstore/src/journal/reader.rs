//! Reads journal entries. Cached entries come from memory; the others are read with `pread`, many per call, and
//! verified.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::id::{LogIndex, ShardId};
use crate::io::{Context, DataFile, read_full};
use crate::{Error, Result};

use super::Entry;
use super::file;
use super::frame::{FRAME_HEADER_BYTES, FrameHeader, FrameKind, frame_len};
use super::index::Location;
use super::position::JournalPosition;
use super::recovery::corruption;
use super::state::{SharedJournalState, State};

/// The maximum size of one read, including other shards' frames in between.
const READ_BYTES_MAX: u32 = 1 << 20;
/// The largest gap between two requested journal frames that are still fetched with a single read. Copying this many
/// bytes takes about as long as another read call.
const COALESCED_READ_GAP_BYTES_MAX: u32 = 8 << 10;

/// Reads a shard's entries from the start of `range`, up to about `bytes_max` bytes but at least one entry.
pub(crate) fn read(
    shared: &SharedJournalState,
    shard: ShardId,
    range: Range<LogIndex>,
    bytes_max: usize,
) -> Result<Vec<Entry>> {
    if range.is_empty() {
        return Ok(Vec::new());
    }
    let plan = ReadPlan::for_range(&shared.state.lock(), shard, range, bytes_max)?;
    let mut entries = Vec::with_capacity(plan.places.len() + plan.cached.len());
    for places in plan.places.chunk_by(|before, after| before.1.file == after.1.file) {
        let number = places[0].1.file;
        let (_, file) = plan
            .files
            .iter()
            .find(|(held, _)| *held == number)
            .expect("the read plan must hold every file that it reads");
        read_located_entries(&**file, shard, places, &mut entries)?;
    }
    entries.extend(plan.cached);
    Ok(entries)
}

/// Reads the entries at `places`, all in one file, and appends them to `entries`.
pub(crate) fn read_located_entries(
    file: &dyn DataFile,
    shard: ShardId,
    places: &[LocatedEntry],
    entries: &mut Vec<Entry>,
) -> Result<()> {
    split_into_reads(places).try_for_each(|run| read_contiguous_entries(file, shard, run, entries))
}

/// The entries to read and the files that hold them. The plan is made under the journal's lock and executed without it.
/// A file is not recycled while a plan refers to it.
struct ReadPlan {
    places: Vec<(LogIndex, JournalPosition, Location)>,
    files: Vec<(u32, Arc<dyn DataFile>)>,
    cached: Vec<Entry>,
}

impl ReadPlan {
    fn for_range(state: &State, shard: ShardId, range: Range<LogIndex>, bytes_max: usize) -> Result<ReadPlan> {
        let first = range.start;
        let missing = || Error::NoSuchEntry { shard, index: first };
        let index = &state.shards.get(&shard).ok_or_else(missing)?.index;
        let end = range.end.min(index.range().end);
        let cached_from = state.cache.first(shard).map_or(end, |cached| cached.min(end));
        let mut plan = ReadPlan { places: Vec::new(), files: Vec::new(), cached: Vec::new() };
        let (mut next, mut bytes) = (first, 0);
        while next < cached_from {
            let location = *index.get(next).ok_or_else(missing)?;
            if let Some(error) = state.lost(shard, next) {
                return if plan.places.is_empty() { Err(error) } else { Ok(plan) };
            }
            bytes += location.len as usize;
            if bytes > bytes_max && !plan.places.is_empty() {
                return Ok(plan);
            }
            plan.add(state, next, location);
            next = next.next();
        }
        if next < end && (bytes < bytes_max || plan.places.is_empty()) {
            plan.cached = state.cache.get(shard, next..end, bytes_max - bytes.min(bytes_max)).ok_or_else(missing)?;
        }
        if plan.places.is_empty() && plan.cached.is_empty() { Err(missing()) } else { Ok(plan) }
    }

    fn add(&mut self, state: &State, index: LogIndex, location: Location) {
        let position =
            location.position().expect("an entry that is not cached must already be synced to a journal file");
        if self.files.iter().all(|(number, _)| *number != position.file) {
            let file = state
                .files
                .used
                .get(&position.file)
                .expect("a journal file with unpurged entries must be in the list of used files");
            self.files.push((position.file, file.file.clone()));
        }
        self.places.push((index, position, location));
    }
}

/// An entry's log index, its position in the journal (file and offset), and its `Location`, which adds its term and
/// length.
pub(crate) type LocatedEntry = (LogIndex, JournalPosition, Location);

/// Splits the locations of entries in one file into runs that can each be read with one call. An entry that was copied
/// from an older file may be stored after the entries that follow it in the log.
fn split_into_reads(places: &[LocatedEntry]) -> impl Iterator<Item = &[LocatedEntry]> {
    let mut rest = places;
    std::iter::from_fn(move || {
        let first = rest.first()?.1;
        let near = |pair: &[LocatedEntry]| {
            let (before, after) = (&pair[0], &pair[1]);
            let end = before.1.offset + frame_len(before.2.len as usize) as u32;
            after.1.offset >= end
                && after.1.offset - end <= COALESCED_READ_GAP_BYTES_MAX
                && after.1.offset + frame_len(after.2.len as usize) as u32 - first.offset <= READ_BYTES_MAX
        };
        let len = 1 + rest.windows(2).take_while(|pair| near(pair)).count();
        let (run, left) = rest.split_at(len);
        rest = left;
        Some(run)
    })
}

fn read_contiguous_entries(
    file: &dyn DataFile,
    shard: ShardId,
    run: &[LocatedEntry],
    entries: &mut Vec<Entry>,
) -> Result<()> {
    let (start, last) = (run[0].1, run[run.len() - 1]);
    let len = (last.1.offset - start.offset) as usize + FRAME_HEADER_BYTES + last.2.len as usize;
    let mut bytes = BytesMut::zeroed(len);
    let filled = read_full(file, &mut bytes, u64::from(start.offset)).context("read", &file::path(start.file))?;
    bytes.truncate(filled);
    let bytes = bytes.freeze();
    let payload_bytes: usize = run.iter().map(|(_, _, location)| location.len as usize).sum();
    for (index, position, location) in run {
        let begin = ((position.offset - start.offset) as usize).min(bytes.len());
        let mut entry = decode_expected_entry(&bytes.slice(begin..), shard, *index, location)
            .ok_or_else(|| corrupt_entry(shard, *index, *position))?;
        if payload_bytes < len / 2 {
            // The buffer holds mostly other shards' frames. Copy the payload, because a slice would keep them all in
            // memory.
            entry.payload = Bytes::copy_from_slice(&entry.payload);
        }
        entries.push(entry);
    }
    Ok(())
}

/// Returns `None` if the frame does not verify or is not the expected entry.
fn decode_expected_entry(bytes: &Bytes, shard: ShardId, index: LogIndex, location: &Location) -> Option<Entry> {
    let (head, payload) = FrameHeader::decode_verified(bytes).ok()?;
    let expected = head.kind == FrameKind::Entry
        && head.shard == shard
        && head.id.index == index
        && head.id.term == location.term
        && head.len == location.len;
    let kind = head.entry_kind().filter(|_| expected)?;
    Some(Entry { id: head.id, kind, payload: bytes.slice_ref(payload) })
}

fn corrupt_entry(shard: ShardId, index: LogIndex, at: JournalPosition) -> Error {
    let what = "a previously synced entry fails verification";
    corruption(at.file, u64::from(at.offset), what, &format!("shard {shard} entry {index}"))
}
