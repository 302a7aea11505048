//! Journal space usage: how much the files hold, which shards keep old files in use, and when purged data is physically
//! gone.
//!
//! Invariant: a recycled file gets a new, higher number, so file numbers give the order of writing.

use std::time::Duration;

use super::{Journal, reserve};
use crate::id::{LogIndex, ShardId};

/// The space usage of a journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalUsage {
    /// The number of files that hold blocks, including the file being written.
    pub files: usize,
    /// The number of journal files that are prepared and ready to be written.
    pub files_ready: usize,
    /// The size of each journal file in bytes.
    pub file_bytes: u64,
    /// Total size, in bytes, of the journal frames of all entries that have not been purged from the log.
    pub live_bytes: u64,
    /// Bytes of frames copied from old journal files to newer ones since startup.
    pub copied_bytes: u64,
}

/// Statistics on the disk syncs that the journal writer has made since the journal was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SyncTotals {
    /// The number of journal fsyncs that have been started.
    pub started: u64,
    /// The number of the journal's disk syncs that have succeeded.
    pub finished: u64,
    /// The time that the successful syncs took.
    pub time: Duration,
}

impl Journal {
    /// How many syncs the writer has made, and how long they took.
    pub fn sync_totals(&self) -> SyncTotals {
        *self.shared.syncs.lock()
    }

    /// Whether the journal has more than `held_files_max` files and this shard's entries keep the oldest file from
    /// being recycled.
    pub fn is_held_back_by(&self, shard: ShardId) -> bool {
        let state = self.shared.state.lock();
        let Some(oldest) = state.files.used.keys().next() else { return false };
        let is_pinned = || state.shards.get(&shard).is_some_and(|shard| shard.index.is_in(*oldest));
        state.files.used.len() > self.shared.options.held_files_max && is_pinned()
    }

    /// The index of the shard's last entry that lies outside the newest `held_files_max - 1` journal files. A shard may
    /// keep entries that it no longer needs itself, but must purge them up to this index. Otherwise the journal would
    /// have to copy them to a newer file.
    pub fn without_place(&self, shard: ShardId) -> Option<LogIndex> {
        let state = self.shared.state.lock();
        let kept_files = self.shared.options.held_files_max.saturating_sub(1).max(1);
        let oldest_kept = *state.files.used.keys().rev().nth(kept_files - 1)?;
        state.shards.get(&shard)?.index.last_before_file(oldest_kept)
    }

    /// The shards whose entries must be moved to segments and purged before the oldest file can be recycled. Empty if
    /// the journal has only one file.
    pub fn oldest_file_pinned_by(&self) -> Vec<ShardId> {
        let state = self.shared.state.lock();
        let Some(oldest) = state.files.used.keys().next().filter(|_| state.files.used.len() > 1) else {
            return Vec::new();
        };
        let pins = state.shards.iter().filter(|(_, shard)| shard.index.is_in(*oldest));
        let mut shards: Vec<_> = pins.map(|(id, _)| *id).collect();
        shards.sort_unstable();
        shards
    }

    /// Turns zeroing of recycled files on or off. While it is on, a reused file keeps no data from its previous use.
    /// Files that are already prepared for reuse and hold such data are zeroed too. Zeroing costs as much as creating
    /// new files, so enable it only while an erasure is in progress.
    pub fn zero_recycled(&self, zero: bool) {
        self.shared.state.lock().files.zeroes = zero;
        reserve::start_preparing_spare_files(&self.shared);
    }

    /// Whether recycled files are zeroed before reuse, which is the case while user data is being erased.
    pub fn zeroes_recycled(&self) -> bool {
        self.shared.state.lock().files.zeroes
    }

    /// The number of the journal file being written. Any entry that is purged now is stored in this file or in one with
    /// a lower number.
    pub fn newest_file(&self) -> u32 {
        self.shared.state.lock().files.used.last_key_value().map_or(0, |(number, _)| *number)
    }

    /// The number of the oldest journal file whose data may still be on disk, even as leftovers in a recycled file.
    /// Purged data is physically gone from the journal once this number exceeds the value that [`Journal::newest_file`]
    /// had at the time of the purge.
    pub fn oldest_trace(&self) -> u32 {
        self.shared.state.lock().files.oldest_life()
    }

    /// Makes the journal's writer switch to a new file as soon as one is ready, so that the purged entries in the
    /// current file can be erased from disk.
    pub fn begin_next_file(&self) {
        self.shared.state.lock().next_file = true;
        self.shared.work.wake();
    }

    /// The journal's space usage.
    pub fn usage(&self) -> JournalUsage {
        let state = self.shared.state.lock();
        JournalUsage {
            files: state.files.used.len(),
            files_ready: state.files.ready.len(),
            file_bytes: self.shared.options.file_bytes,
            live_bytes: state.live_bytes(),
            copied_bytes: state.copies.copied_bytes,
        }
    }
}
