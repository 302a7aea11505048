//! Read-only recovery: opens the intact part of a corrupt journal, for a node that will write nothing.
//!
//! Invariants: nothing is modified. Each shard's entries are a prefix of its original log, exactly as they were
//! appended. A shard's log normally ends where a corrupt region begins. It continues after that region only in these
//! cases:
//!
//! - The shard's first entry after the region has the next index and the same Raft term as its last intact entry.
//!   Nothing can have been lost between them, because a leader never withdraws an entry during its own term.
//! - A checkpoint shows that none of the shard's entries were lost in the corrupt region.
//! - A purge frame (the journal's record that a shard's oldest entries were dropped) shows that segment files hold all
//!   entries up to the purged index.
//! - A tombstone shows that the shard's replica was deleted, so none of its entries are needed.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::{Condvar, Mutex};

use crate::id::{LogId, LogIndex, ShardId};
use crate::io::{Context, Disk};
use crate::{Error, Result};

use super::block::{BLOCK_HEADER_BYTES, BlockHeader, BlockKind};
use super::file::{self, DIRECTORY, FIRST_BLOCK_OFFSET, FileName};
use super::frame::{FrameHeader, FrameKind, Frames};
use super::index::EntryIndex;
use super::position::{BLOCK_ALIGNMENT, JournalPosition};
use super::recovery::{OpenedFile, QuarantinedFile, corrupt_block_error, corruption, open_file_for_salvage};
use super::replay::{Replay, ReplayedShard, bad_frame};
use super::reserve::JournalFiles;
use super::scan::{JournalScan, ScanResult};
use super::state::{ShardState, SharedJournalState, State};
use super::wakeup::Wakeup;
use super::{Journal, JournalOptions, WriterGuard};

/// The corruption found in a journal.
#[derive(Debug, Default)]
pub struct JournalDamage {
    /// The errors found, file by file.
    pub found: Vec<Error>,
    /// For each shard that lost, or may have lost, later log entries to the corruption: the index of its last intact
    /// entry.
    pub ends: BTreeMap<ShardId, LogIndex>,
}

/// Opens a journal read-only, however corrupt it is.
pub(super) fn open(disk: Arc<dyn Disk>, mut options: JournalOptions) -> Result<(Journal, JournalDamage)> {
    options.validate()?;
    let mut salvage = SalvageState::default();
    let used = salvage.open_readable_files(&*disk)?;
    salvage.replay(&used);
    let SalvageState { found, replay, trust, aside, .. } = salvage;
    let mut damage = JournalDamage { found, ends: BTreeMap::new() };
    let mut states = HashMap::with_capacity(replay.shards.len());
    let mut aside = aside.into_iter();
    for (id, replayed) in replay.shards {
        let (state, is_whole) = finish_shard(replayed);
        if !is_whole {
            let what = format!("shard {id} after entry {}", state.last.map_or(LogIndex(0), |last| last.index));
            damage.found.extend(aside.by_ref().map(|aside| aside.corruption(&what)));
        }
        let is_doubted = trust.get(&id).is_some_and(|trust| *trust != LogContinuity::Whole);
        if !is_whole || (is_doubted && state.tombstone.is_none()) {
            damage.ends.insert(id, state.last.map_or(LogIndex(0), |last| last.index));
        }
        states.insert(id, state);
    }
    let files = JournalFiles {
        used: used.into_iter().map(|used| (used.ready.head.number, used.ready)).collect(),
        ..JournalFiles::default()
    };
    let mut state = State::new(states, files, options.block_bytes_max);
    state.stopped = Some("the journal is read-only because parts of it are damaged".to_owned());
    let shared = Arc::new(SharedJournalState {
        disk,
        options,
        journal: 0,
        state: Mutex::new(state),
        work: Wakeup::default(),
        syncs: Mutex::default(),
        synced_bytes: 0.into(),
        files_changed: Condvar::new(),
        on_fatal: Box::new(|_| {}),
    });
    let writer = Arc::new(WriterGuard::without_thread(shared.clone()));
    Ok((Journal { shared, writer }, damage))
}

/// The state of a journal replay that continues past corrupt blocks, to recover what is intact.
#[derive(Default)]
struct SalvageState {
    found: Vec<Error>,
    replay: Replay,
    trust: HashMap<ShardId, LogContinuity>,
    aside: Vec<QuarantinedFile>,
    /// Whether the checkpoint block of the oldest journal file has been read. That block records the state of each
    /// shard's log at the start of the file.
    has_begun: bool,
}

/// Whether a shard's next journal frames can be trusted to follow on from the entries recovered so far, with no gap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LogContinuity {
    #[default]
    Whole,
    /// The shard's log may have lost entries that came after its last known entry.
    Doubted,
    /// Some of the shard's entries were lost, so its recovered log ends before them.
    Cut,
}

/// A shard's replay state, and whether its next frames can be trusted to continue its log.
struct SalvagedShard<'a> {
    replayed: &'a mut ReplayedShard,
    trust: &'a mut LogContinuity,
}

impl SalvageState {
    /// The files whose header can be read, oldest first.
    fn open_readable_files(&mut self, disk: &dyn Disk) -> Result<Vec<OpenedFile>> {
        let mut used = Vec::new();
        for name in disk.list(DIRECTORY).context("list", DIRECTORY)? {
            let number = match file::parse_name(&name) {
                FileName::File(number) => number,
                FileName::Aside(number) => {
                    self.aside.push(QuarantinedFile::locate_corruption(disk, number)?);
                    continue;
                }
                FileName::Preparing | FileName::Foreign => continue,
            };
            match open_file_for_salvage(disk, number) {
                Ok(candidate) => used.extend(candidate.before.is_some().then_some(candidate)),
                Err(error) => self.found.push(error),
            }
        }
        used.sort_by_key(|candidate| candidate.ready.head.number);
        Ok(self.reject_foreign_files(used))
    }

    /// Keeps only the files that belong to this journal, and reports the files that carry another journal's id.
    fn reject_foreign_files(&mut self, used: Vec<OpenedFile>) -> Vec<OpenedFile> {
        let mut counts = BTreeMap::<u64, usize>::new();
        used.iter().for_each(|file| *counts.entry(file.ready.head.journal).or_default() += 1);
        let ours =
            counts.iter().filter(|(journal, _)| **journal != 0).max_by_key(|(_, files)| **files).map(|(id, _)| *id);
        let is_ours = |file: &OpenedFile| file.ready.head.journal == 0 || Some(file.ready.head.journal) == ours;
        let (kept, foreign): (Vec<_>, Vec<_>) = used.into_iter().partition(is_ours);
        let other = |file: OpenedFile| file::path(file.ready.head.number);
        let what = || "the file belongs to another journal".to_owned();
        self.found.extend(foreign.into_iter().map(|file| Error::NotOurs { path: other(file), what: what() }));
        kept
    }

    fn replay(&mut self, used: &[OpenedFile]) {
        for (place, candidate) in used.iter().enumerate() {
            let before = place.checked_sub(1).map(|before| used[before].ready.head.number);
            let named = candidate.before.map(|before| before.file);
            if before.is_some() && named != before {
                let what = format!("the preceding file, {}, is missing", named.unwrap_or(0));
                self.record_corruption(corruption(
                    candidate.ready.head.number,
                    0,
                    &what,
                    "those stored only in that file",
                ));
            }
            let next = used.get(place + 1).and_then(|next| next.before);
            let end = next.filter(|next| next.file == candidate.ready.head.number).map(|next| u64::from(next.offset));
            let is_newest = place + 1 == used.len();
            if let Err(error) =
                self.replay_file(&mut JournalScan::new(candidate.ready.head, &*candidate.ready.file), end, is_newest)
            {
                self.record_corruption(error);
            }
        }
    }

    /// Records a corruption error. From now on, a shard's frames are accepted only if they provably continue its log.
    fn record_corruption(&mut self, error: Error) {
        self.found.push(error);
        self.trust
            .values_mut()
            .filter(|trust| **trust == LogContinuity::Whole)
            .for_each(|trust| *trust = LogContinuity::Doubted);
    }

    fn replay_file(&mut self, scan: &mut JournalScan<'_>, end: Option<u64>, is_newest: bool) -> Result<()> {
        let (number, file_bytes) = (scan.head.number, scan.head.file_bytes);
        let (mut offset, mut proven) = (FIRST_BLOCK_OFFSET, 0);
        while end.is_none_or(|end| offset < end) {
            if let ScanResult::Block(head, body) = scan.at(offset)? {
                if head.durable_upto.file == number {
                    proven = proven.max(u64::from(head.durable_upto.offset));
                }
                if head.kind == BlockKind::Proof {
                    break;
                }
                self.replay_block(&head, number, offset, body);
                offset += head.stride();
                continue;
            }
            let next = scan
                .next_block_header(offset + BLOCK_ALIGNMENT, end.unwrap_or(file_bytes))?
                .map(|head| u64::from(head.position.offset));
            if next.is_none() && end.is_none() && (offset >= proven || !is_newest) {
                return Ok(());
            }
            let error = corrupt_block_error(scan, &self.replay, offset, end.unwrap_or(file_bytes))?;
            self.record_corruption(error);
            match next {
                Some(next) => offset = next,
                None => return Ok(()),
            }
        }
        Ok(())
    }

    fn replay_block(&mut self, head: &BlockHeader, number: u32, offset: u64, body: &[u8]) {
        let begins = head.kind == BlockKind::Checkpoint && !self.has_begun;
        self.has_begun = true;
        let is_behind_damage = !self.found.is_empty() && !begins;
        for frame in Frames::new(body) {
            let (at, frame, payload) = match frame {
                Ok(frame) => frame,
                Err(bad) => return self.record_corruption(corruption(number, offset, &bad_frame(bad).what, "unknown")),
            };
            let at = JournalPosition { file: number, offset: (offset as usize + BLOCK_HEADER_BYTES + at) as u32 };
            let trust = self.trust.entry(frame.shard).or_insert_with(|| initial_continuity(is_behind_damage, &frame));
            let mut shard = SalvagedShard { replayed: self.replay.shards.entry(frame.shard).or_default(), trust };
            match (head.kind, frame.kind) {
                (BlockKind::Checkpoint, FrameKind::Truncate) if begins => {
                    shard.replayed.set_last_log_id_before_oldest_file(frame.marker_log_id())
                }
                (BlockKind::Checkpoint, FrameKind::Truncate) => shard.compare_with_checkpoint(frame.marker_log_id()),
                _ => shard.frame(&frame, payload, at),
            }
        }
    }
}

/// Decides whether a shard's log is complete up to the first frame found for it. If that frame comes after a corrupt
/// part of the journal, the shard's earlier entries count as lost, unless the frame holds entry 1.
fn initial_continuity(is_behind_damage: bool, frame: &FrameHeader) -> LogContinuity {
    let is_first = frame.kind == FrameKind::Entry && frame.id.index == LogIndex(1);
    if is_behind_damage && !is_first { LogContinuity::Cut } else { LogContinuity::Whole }
}

impl SalvagedShard<'_> {
    /// Marks the recovered log as incomplete unless it ends at `stated`, the last log id that a checkpoint recorded. A
    /// log that is already marked incomplete stays so.
    fn compare_with_checkpoint(&mut self, stated: Option<LogId>) {
        *self.trust = match *self.trust {
            LogContinuity::Cut => LogContinuity::Cut,
            _ if stated == self.replayed.marks.last => LogContinuity::Whole,
            _ => LogContinuity::Cut,
        };
    }

    fn frame(&mut self, head: &FrameHeader, payload: &[u8], at: JournalPosition) {
        let last = self.replayed.marks.last;
        match head.kind {
            FrameKind::Entry if head.copy => {
                // An error here means that this copied entry matches no known log entry, because the original was lost
                // to corruption. The error is therefore ignored.
                let _ = self.replayed.copy(head, at);
            }
            FrameKind::Entry => self.entry(head, last, at),
            FrameKind::Purge => {
                let reaches_over = last.is_none_or(|last| last.index <= head.id.index);
                let _ = self.replayed.frame(head, payload, at);
                if reaches_over {
                    *self.trust = LogContinuity::Whole;
                }
            }
            FrameKind::Truncate => {
                let is_ours = head.marker_log_id().is_some_and(|to| self.replayed.term_of(to.index) == Some(to.term));
                let _ = self.replayed.frame(head, payload, at);
                if *self.trust == LogContinuity::Doubted && is_ours {
                    *self.trust = LogContinuity::Whole;
                }
            }
            FrameKind::Tombstone => {
                let _ = self.replayed.frame(head, payload, at);
                *self.trust = LogContinuity::Whole;
            }
            FrameKind::Vote | FrameKind::Committed | FrameKind::First => {
                let _ = self.replayed.frame(head, payload, at);
            }
        }
    }

    fn entry(&mut self, head: &FrameHeader, last: Option<LogId>, at: JournalPosition) {
        let follows = last.is_some_and(|last| last.index.next() == head.id.index && last.term == head.id.term);
        match *self.trust {
            LogContinuity::Cut => return,
            LogContinuity::Doubted if !follows => {
                *self.trust = LogContinuity::Cut;
                return;
            }
            LogContinuity::Doubted | LogContinuity::Whole => *self.trust = LogContinuity::Whole,
        }
        if self.replayed.entry(head, at).is_err() {
            *self.trust = LogContinuity::Cut;
        }
    }
}

/// Returns a shard's intact state, and whether the shard still has all the entries that it wrote before the oldest
/// remaining journal file.
fn finish_shard(mut replayed: ReplayedShard) -> (ShardState, bool) {
    let gone = replayed.before_oldest.first_missing_range();
    if let Some(gone) = &gone {
        let last = gone.start().checked_sub(1).map(|last| LogId { index: LogIndex(last), ..LogId::default() });
        replayed.before_oldest.truncate_from(LogIndex(*gone.start()));
        replayed.index = EntryIndex::default();
        replayed.marks.last = last;
    }
    (replayed.into_state(), gone.is_none())
}
