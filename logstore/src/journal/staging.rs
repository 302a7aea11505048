//! Staging: under a backlog, writes the next block, except for its first page, while the block before it is synced.
//!
//! Invariants:
//!
//! - The first page holds the block's header, and the writer adds it only after the sync has returned. Recovery finds
//!   blocks by their headers alone, so until then a staged block is unused space, like the old data in a recycled file.
//! - At most one block is staged. It is the next block of the active file, and nothing overtakes it.
//! - A staged block holds only appends and committed ids. Whether an old file is still needed depends on the removals
//!   in the queue and on the copies that are synced, so neither may wait here.
//!
//! ```text
//!  writer thread   | page 1 of N |         sync N         | page 1 of N+1 |        sync N+1        |
//!  staging thread                | CRC, rest of N+1 |                     | CRC, rest of N+2 |
//! ```
//!
//! A stepped writer has no staging thread, and makes the same write itself before the sync.

use std::io::IoSlice;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use crate::io::{Context, Part, Parts};
use crate::{Error, Result};

use super::JournalOptions;
use super::batch::Batch;
use super::block::{BlockBuilder, BlockKind};
use super::frame::frame_len;
use super::output::write_to_file;
use super::pacer::LARGE_BLOCK_BYTES;
use super::position::{BLOCK_ALIGNMENT, JournalPosition};
use super::reserve::ReadyFile;
use super::state::State;

const PAGE_BYTES: usize = BLOCK_ALIGNMENT as usize;
// A staged block has something to write after its first page.
const _: () = assert!(LARGE_BLOCK_BYTES as usize > PAGE_BYTES);

/// Stages one block at a time.
pub(super) struct Stager {
    /// The staged operations, or an empty batch. Its frames are with the job from `start` until `wait`.
    pub batch: Batch,
    progress: Progress,
    thread: Option<StagingThread>,
}

/// The part of a staged block that is not written yet.
pub(super) struct FirstPage(pub Vec<u8>);

enum Progress {
    Idle,
    OnThread,
    Finished(Box<Outcome>),
}

/// A block to stage, and its place.
struct Job {
    block: BlockBuilder,
    file: ReadyFile,
    at: JournalPosition,
}

struct Outcome {
    block: BlockBuilder,
    written: Result<FirstPage>,
}

impl Stager {
    /// Creates a stager that writes on its caller's thread.
    pub fn new() -> Stager {
        Stager { batch: Batch::new(), progress: Progress::Idle, thread: None }
    }

    /// Starts the staging thread, which makes all further writes.
    pub fn spawn_thread(&mut self) -> Result<()> {
        self.thread = Some(StagingThread::spawn()?);
        Ok(())
    }

    /// Begins to stage `batch` at `offset` of `file`.
    pub fn start(&mut self, file: &ReadyFile, offset: u32) {
        let block = std::mem::replace(&mut self.batch.block, BlockBuilder::new());
        let job = Job { block, file: file.clone(), at: JournalPosition { file: file.head.number, offset } };
        self.progress = match &self.thread {
            Some(thread) => {
                // If the thread has panicked, `wait` reports it.
                let _ = thread.jobs.send(job);
                Progress::OnThread
            }
            None => Progress::Finished(Box::new(job.run())),
        };
    }

    /// Waits for the write that `start` began, if there is one.
    pub fn wait(&mut self) -> Result<Option<FirstPage>> {
        let Outcome { block, written } = match std::mem::replace(&mut self.progress, Progress::Idle) {
            Progress::Idle => return Ok(None),
            Progress::Finished(outcome) => *outcome,
            Progress::OnThread => (self.thread.as_ref().and_then(|thread| thread.outcomes.recv().ok()))
                .ok_or_else(|| Error::Stopped("the staging thread panicked".to_owned()))?,
        };
        self.batch.block = block;
        written.map(Some)
    }
}

impl Drop for Stager {
    fn drop(&mut self) {
        if let Some(StagingThread { jobs, handle, .. }) = self.thread.take() {
            drop(jobs);
            // A panic has already been reported by `wait`.
            let _ = handle.join();
        }
    }
}

/// Whether the next batch should be staged, with `room` bytes left for it in the active file. Only a full batch is, so
/// staging never makes blocks smaller or syncs more frequent.
pub(super) fn should_stage(state: &State, options: &JournalOptions, room: u64) -> bool {
    state.queue.full_batch_bytes().is_some_and(|bytes| {
        let fits = (bytes + state.uncommitted.len() * frame_len(0)) as u64 <= room;
        bytes >= LARGE_BLOCK_BYTES as usize && fits && !state.next_file && state.file_to_copy(options).is_none()
    })
}

impl Job {
    fn run(mut self) -> Outcome {
        let written = self.write_after_first_page();
        Outcome { block: self.block, written }
    }

    fn write_after_first_page(&mut self) -> Result<FirstPage> {
        let mut slices = &mut self.block.finish(BlockKind::Commit, self.at, self.at, self.file.head.salt)[..];
        let first_page = slices.iter().flat_map(|slice| slice.iter().copied()).take(PAGE_BYTES).collect();
        IoSlice::advance_slices(&mut slices, PAGE_BYTES);
        write_to_file(&self.file, slices, self.at.offset + PAGE_BYTES as u32, Parts::all(Part::JournalBlocks))?;
        Ok(FirstPage(first_page))
    }
}

/// A thread that runs jobs until `jobs` is dropped. The executor cannot do this: it may delay a job or drop it.
struct StagingThread {
    jobs: SyncSender<Job>,
    outcomes: Receiver<Outcome>,
    handle: JoinHandle<()>,
}

impl StagingThread {
    fn spawn() -> Result<StagingThread> {
        let ((jobs, queued), (finished, outcomes)) = (sync_channel::<Job>(1), sync_channel(1));
        let run = move || queued.into_iter().for_each(|job| drop(finished.send(job.run())));
        let thread = std::thread::Builder::new().name("journal-staging".to_owned());
        let handle = thread.spawn(run).context("start", "the journal's staging thread")?;
        Ok(StagingThread { jobs, outcomes, handle })
    }
}
