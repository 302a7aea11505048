//! Sizes and limits of a journal.
//!
//! Invariant: with valid options, any frame that the journal accepts fits in one journal file, alongside the headers
//! and the checkpoint at the start of the file.

use std::time::Duration;

use super::executor::Executor;
use super::position::BLOCK_ALIGNMENT;
use crate::{Error, Result};

/// Sizes and limits of a journal.
#[derive(Clone, Debug)]
pub struct JournalOptions {
    /// Size of one journal file: a multiple of 4 KiB, from 64 KiB to below 4 GiB.
    pub file_bytes: u64,
    /// Maximum bytes in one block (one group commit), unless a single append is larger.
    pub block_bytes_max: usize,
    /// The number of preallocated files kept ready to follow the file being written.
    pub reserve_files: usize,
    /// The maximum number of journal files in use. Above it, the entries that are still needed are copied from the
    /// oldest file to the newest. The lowest valid setting is 1, which is just the file being written.
    pub held_files_max: usize,
    /// Bytes of recent entries kept in memory, in total across all shards.
    pub tail_cache_bytes: usize,
    /// The maximum number of bytes that may be queued for the journal's writer.
    pub queue_bytes_max: usize,
    /// The shortest pause of the writer's thread after it has synced a small block, so that the next block collects more
    /// operations. This trades latency for fewer syncs and fewer bytes written. A stepped writer does not pause.
    pub commit_pause: Duration,
    /// After this much idle time, the journal's writer appends an empty block, called a proof block. Its presence
    /// proves that the last acknowledged block before it was synced.
    pub proof_after: Duration,
    /// Whether recycled files are zeroed before they are used again: see
    /// [`Journal::zero_recycled`](super::Journal::zero_recycled).
    pub zero_recycled: bool,
    /// A random seed for file salts, which the caller obtains from the operating system.
    pub salt_seed: u64,
    /// The executor that runs the jobs which prepare journal files for later use.
    pub executor: Executor,
}

impl Default for JournalOptions {
    fn default() -> Self {
        JournalOptions {
            file_bytes: 256 << 20,
            block_bytes_max: 1 << 20,
            reserve_files: 2,
            held_files_max: 8,
            tail_cache_bytes: 256 << 20,
            queue_bytes_max: 64 << 20,
            commit_pause: Duration::ZERO,
            proof_after: Duration::from_secs(1),
            zero_recycled: false,
            salt_seed: 0,
            executor: Executor::inline(),
        }
    }
}

impl JournalOptions {
    /// Checks that the journal file size is one that the format supports. Also caps the block size, so that a file has
    /// room for a checkpoint as well.
    pub(super) fn validate(&mut self) -> Result<()> {
        let possible = (64 << 10)..=u64::from(u32::MAX);
        if !possible.contains(&self.file_bytes) || !self.file_bytes.is_multiple_of(BLOCK_ALIGNMENT) {
            let what = format!(
                "invalid file size of {} bytes: it must be a multiple of 4096 from 64 KiB to 4 GiB",
                self.file_bytes
            );
            return Err(Error::BadOptions(what));
        }
        self.block_bytes_max = self.block_bytes_max.min(self.frame_bytes_max());
        Ok(())
    }

    /// The size of the parts into which a large append is split, so that blocks stay close to their size limit.
    pub(super) fn part_bytes(&self) -> usize {
        self.block_bytes_max.min(256 << 10)
    }

    /// The maximum size of a frame. It is half a journal file, which leaves the other half for headers and the file's
    /// checkpoint block.
    pub(super) fn frame_bytes_max(&self) -> usize {
        self.file_bytes as usize / 2
    }
}
