//! The reserve of ready files, which are created, zero-filled and synced (or recycled) before they are needed.
//!
//! Invariants:
//!
//! - At most one background job at a time prepares spare journal files.
//! - Files are used in order of their numbers, and are renamed or removed oldest first, even after failures. Removing a
//!   newer file before an older one would leave a gap in the file numbers, and recovery rejects such a gap.
//! - A file gets its final name only after its header, contents and directory entries are synced.
//! - [`JournalFiles::has_room`] returns false while the reserve is short of a file that could not be created. Disk space is
//!   therefore allocated before any write is accepted, and the journal writer never encounters a full disk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use crate::io::{Context, DataFile, Disk, Part, Parts};
use crate::{Error, Result};

use super::file::{self, DIRECTORY, FIRST_BLOCK_OFFSET, FileHeader};
use super::pacer::time_for_zeros;
use super::position::JournalPosition;
use super::recovery;
use super::state::SharedJournalState;

/// Zeros are written in chunks of this size, so that shutdown need not wait for a whole file.
const ZERO_CHUNK_BYTES: usize = 256 << 10;
/// A file being zeroed is synced after this many chunks, so that the writer's syncs do not queue behind one long sync.
const ZERO_CHUNKS_PER_SYNC: u64 = 4;

/// The number of new files that the journal must start, without reaching its recorded peak number of files in use,
/// before it lowers that peak by one.
const NEW_FILES_PER_PEAK_DECREMENT: u32 = 32;

/// The journal's files.
#[derive(Default)]
pub(crate) struct JournalFiles {
    /// The journal files that contain written blocks, by file number.
    pub used: BTreeMap<u32, ReadyFile>,
    /// Files that are ready to be written, in order.
    pub ready: VecDeque<ReadyFile>,
    /// Journal files that are no longer needed and are waiting to be recycled or removed, oldest first.
    pub retired: VecDeque<RetiredFile>,
    /// Journal files whose only remaining needed entries are unreadable. They are renamed and kept, so that they can be
    /// repaired.
    pub aside: Vec<RetiredFile>,
    /// The file number to give to the next journal file that is prepared for writing.
    pub next_number: u32,
    /// The error of the last attempt to prepare a file. Cleared when an attempt succeeds.
    pub failure: Option<String>,
    /// Set while `failure` is a lack of file descriptors.
    pub shortage: Option<crate::DescriptorShortage>,
    /// Whether an fsync of the journal's directory has failed after a change to it. That fsync is retried before any
    /// other step.
    pub unsynced_names: bool,
    /// Whether a background job that prepares journal files for later use is running.
    pub preparing: bool,
    /// Whether recycled journal files must be overwritten with zeros before reuse.
    pub zeroes: bool,
    /// For the journal file that is currently being recycled or removed: the lowest file number whose data may still be
    /// in it. 0 if there is none.
    pub in_hand: u32,
    /// The highest number of journal files that were recently in use at the same time.
    pub peak: usize,
    /// The number of journal files started since the number of files in use last reached `peak`, or since `peak` was
    /// last lowered.
    pub begun_below_peak: u32,
}

/// A file that is no longer needed but has not yet been renamed or removed.
pub(crate) struct RetiredFile {
    number: u32,
    /// A recycled file may still hold data written under its earlier file numbers. This is the lowest such number, or 0
    /// if there is none.
    oldest_life: u32,
    file: Arc<dyn DataFile>,
    way: RetiredFileAction,
}

/// The action to take on a file that is no longer needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetiredFileAction {
    /// Recycle or remove the file.
    Away,
    /// Keep the journal file under another name instead of reusing it, because it has unreadable entries.
    Aside,
    /// Keep the file as it is: it is corrupt, and has already been renamed so that it can be repaired.
    IsAside,
}

impl RetiredFile {
    fn from_ready_file(ready: ReadyFile, way: RetiredFileAction) -> RetiredFile {
        RetiredFile { number: ready.head.number, oldest_life: ready.head.oldest_life(), file: ready.file, way }
    }

    fn path(&self) -> String {
        if self.way == RetiredFileAction::IsAside {
            file::quarantined_file_path(self.number)
        } else {
            file::path(self.number)
        }
    }
}

/// A file that is ready to be written.
#[derive(Clone)]
pub(crate) struct ReadyFile {
    pub head: FileHeader,
    pub file: Arc<dyn DataFile>,
}

impl JournalFiles {
    /// Whether the journal has space for more appends. It does unless preparing a new file has failed and fewer than
    /// `reserve` prepared files are left.
    pub fn has_room(&self, reserve: usize) -> bool {
        self.failure.is_none() || self.ready.len() >= reserve
    }

    /// Records that the prepared journal file `ready` is now in use.
    pub fn begin(&mut self, ready: ReadyFile) {
        self.used.insert(ready.head.number, ready);
        self.begun_below_peak += 1;
        if self.used.len() >= self.peak {
            (self.peak, self.begun_below_peak) = (self.used.len(), 0);
        } else if self.begun_below_peak == NEW_FILES_PER_PEAK_DECREMENT {
            (self.peak, self.begun_below_peak) = (self.peak - 1, 0);
        }
    }

    /// Releases for recycling all files whose number is less than `needed`. Corrupt files, whose numbers are listed in
    /// `rotten`, are kept for repair rather than overwritten.
    pub fn retire_before(&mut self, needed: u32, rotten: &BTreeSet<u32>) {
        let needed = self.used.split_off(&needed);
        let gone = std::mem::replace(&mut self.used, needed);
        let way = |number| if rotten.contains(&number) { RetiredFileAction::Aside } else { RetiredFileAction::Away };
        self.retired.extend(gone.into_iter().map(|(number, ready)| RetiredFile::from_ready_file(ready, way(number))));
        self.retired.extend(self.aside.extract_if(.., |aside| !rotten.contains(&aside.number)));
    }

    /// Builds the error for corruption at a position in the journal, using the affected file's current name.
    pub fn corruption_at(&self, at: JournalPosition, what: &str, affected: &str) -> Error {
        let is_aside = self.aside.iter().any(|aside| aside.number == at.file);
        let path = if is_aside { file::quarantined_file_path(at.file) } else { file::path(at.file) };
        recovery::corruption_in_file(path, u64::from(at.offset), what, affected)
    }

    /// The lowest journal file number whose data may still be on disk. This includes old data left in files that were
    /// recycled under a new number.
    pub fn oldest_life(&self) -> u32 {
        let used = self.used.values().map(|used| used.head.oldest_life());
        let ready = self.ready.iter().map(|ready| ready.head.remains);
        let retired = self.retired.iter().chain(&self.aside);
        let lives = used.chain(ready).chain(retired.map(|retired| retired.oldest_life)).chain([self.in_hand]);
        lives.filter(|life| *life != 0).min().unwrap_or(self.next_number)
    }

    /// Whether preparing spare journal files must be retried later, either because it failed or because a file that
    /// must be zeroed is still being read.
    pub fn wants_retry(&self, reserve: usize) -> bool {
        self.failure.is_some() || (self.zeroes && !self.preparing && !self.is_complete(reserve))
    }

    /// Whether at least `reserve` journal files are ready for writing, and no file still needs to be prepared, recycled
    /// or removed.
    fn is_complete(&self, reserve: usize) -> bool {
        let clean = !self.zeroes || self.ready.iter().all(|ready| ready.head.remains == 0);
        self.ready.len() >= reserve && self.retired.is_empty() && !self.unsynced_names && clean
    }

    /// The maximum number of journal files kept ready for future writes. Up to this number, files that are no longer
    /// needed are recycled as ready files. Keeping them helps because shards flush their entries to segments at about
    /// the same time. That frees many files at once, which will be needed again before the next flush. If recycled
    /// files must be overwritten with zeros, only those that are certain to be needed are kept.
    fn spare_files_max(&self, reserve: usize) -> usize {
        if self.zeroes { reserve } else { reserve + reserve.max(self.peak.saturating_sub(self.used.len())) }
    }

    /// Returns the next action needed to have `reserve` files ready and no unneeded files left. Recycling is preferred:
    /// it costs two syncs, whereas creating a file means writing all of it. Unneeded files must not remain, because
    /// startup would read them.
    fn next_step(&mut self, reserve: usize) -> Option<PrepareStep> {
        let step = self.choose_prepare_step(reserve);
        self.in_hand = match &step {
            Some(PrepareStep::Recycle { old, .. } | PrepareStep::Remove { old } | PrepareStep::SetAside { old }) => {
                old.oldest_life
            }
            _ => 0,
        };
        step
    }

    fn choose_prepare_step(&mut self, reserve: usize) -> Option<PrepareStep> {
        if self.unsynced_names {
            Some(PrepareStep::SyncNames)
        } else if self.retired.front().is_some_and(|oldest| oldest.way == RetiredFileAction::Aside) {
            self.retired.pop_front().map(|old| PrepareStep::SetAside { old })
        } else if self.ready.len() < reserve {
            let retired = self.take_oldest_unused_retired_file();
            let number = allocate_file_number(self);
            Some(match retired {
                Some(old) => PrepareStep::Recycle { number, old },
                None => PrepareStep::Create { number },
            })
        } else if !self.retired.is_empty() {
            let old = self.take_oldest_unused_retired_file()?;
            let is_needed = self.ready.len() < self.spare_files_max(reserve);
            Some(if is_needed {
                PrepareStep::Recycle { number: allocate_file_number(self), old }
            } else {
                PrepareStep::Remove { old }
            })
        } else if self.zeroes {
            self.take_unzeroed_file().map(|old| PrepareStep::Recycle { number: allocate_file_number(self), old })
        } else {
            None
        }
    }

    /// Removes and returns a recycled journal file that is ready for reuse but has not been zeroed, and so still holds
    /// its old data.
    fn take_unzeroed_file(&mut self) -> Option<RetiredFile> {
        let place = self.ready.iter().position(|ready| ready.head.remains != 0)?;
        let ReadyFile { head, file } = self.ready.remove(place)?;
        Some(RetiredFile { number: head.number, oldest_life: head.remains, file, way: RetiredFileAction::Away })
    }

    /// Removes and returns the oldest file that is no longer needed, provided that it has no readers.
    fn take_oldest_unused_retired_file(&mut self) -> Option<RetiredFile> {
        let oldest = self.retired.front()?;
        if Arc::strong_count(&oldest.file) > 1 {
            return None;
        }
        self.retired.pop_front()
    }

    fn record_failure(&mut self, failed: FailedStep) {
        if self.failure.is_none() {
            tracing::error!(error = %failed.error, "cannot create another journal file");
        }
        self.failure = Some(failed.error.to_string());
        self.shortage = crate::DescriptorShortage::behind(&failed.error);
        self.in_hand = 0;
        self.unsynced_names |= failed.unsynced_names;
        if let Some(kept) = failed.kept {
            self.retired.push_front(kept);
        }
    }
}

/// Starts a job that prepares spare journal files (the reserve). Does nothing if such a job is already running or no
/// file needs preparing.
pub(crate) fn start_preparing_spare_files(shared: &Arc<SharedJournalState>) {
    {
        let mut state = shared.state.lock();
        let reserve = shared.options.reserve_files;
        if state.files.preparing || state.running().is_err() {
            return;
        }
        if state.files.is_complete(reserve) {
            (state.files.failure, state.files.shortage) = (None, None);
            return;
        }
        state.files.preparing = true;
    }
    let job = PrepareFilesJob { shared: shared.clone(), ended: false };
    shared.options.executor.run(Box::new(move || job.run()));
}

/// Prepares one journal file on the caller's thread. Used on first startup, and when no spare files are left.
pub(crate) fn prepare_file_blocking(shared: &SharedJournalState, number: u32) -> Result<ReadyFile> {
    create_zeroed_file(shared, number, || Ok(()))
}

/// A job that prepares spare journal files. It clears the `preparing` flag however it ends, even if it is dropped
/// without running, so that nobody waits for it forever.
struct PrepareFilesJob {
    shared: Arc<SharedJournalState>,
    ended: bool,
}

/// One action of the job that prepares journal files, such as creating, recycling or removing a file.
enum PrepareStep {
    Create { number: u32 },
    Recycle { number: u32, old: RetiredFile },
    Remove { old: RetiredFile },
    SetAside { old: RetiredFile },
    SyncNames,
}

/// A failed step in preparing a journal file, and the cleanup that the failure requires.
struct FailedStep {
    error: Box<Error>,
    /// The journal file that this action failed to rename or remove.
    kept: Option<RetiredFile>,
    unsynced_names: bool,
}

impl From<Error> for FailedStep {
    fn from(error: Error) -> FailedStep {
        FailedStep { error: Box::new(error), kept: None, unsynced_names: false }
    }
}

impl PrepareFilesJob {
    fn run(mut self) {
        while let Some(step) = self.next() {
            let result = step.run(&self.shared);
            let files = &mut self.shared.state.lock().files;
            match result {
                Ok(ready) => {
                    (files.failure, files.shortage, files.in_hand) = (None, None, 0);
                    files.ready.extend(ready);
                }
                Err(failed) => return files.record_failure(failed),
            }
            self.shared.files_changed.notify_all();
            self.shared.work.wake();
        }
    }

    fn next(&mut self) -> Option<PrepareStep> {
        let mut state = self.shared.state.lock();
        let step =
            if state.running().is_ok() { state.files.next_step(self.shared.options.reserve_files) } else { None };
        if step.is_none() {
            // Clear the flag without releasing the lock under which no work was found. Then any later request for work
            // sees the cleared flag and starts another job.
            state.files.preparing = false;
            self.ended = true;
            self.shared.files_changed.notify_all();
        }
        step
    }
}

impl Drop for PrepareFilesJob {
    fn drop(&mut self) {
        if !self.ended {
            self.shared.state.lock().files.preparing = false;
            self.shared.files_changed.notify_all();
        }
    }
}

pub(crate) fn allocate_file_number(files: &mut JournalFiles) -> u32 {
    files.next_number += 1;
    files.next_number - 1
}

impl PrepareStep {
    fn run(self, shared: &SharedJournalState) -> std::result::Result<Option<ReadyFile>, FailedStep> {
        match self {
            PrepareStep::Create { number } => Ok(create_zeroed_file(shared, number, pace_zeros(shared)).map(Some)?),
            PrepareStep::Recycle { number, old } => match old.file.len().context("measure", &old.path()) {
                Ok(len) if len == shared.options.file_bytes => recycle(shared, number, old).map(Some),
                Ok(_) => remove_retired_file(shared, old).map(|()| None),
                Err(error) => Err(FailedStep { kept: Some(old), ..error.into() }),
            },
            PrepareStep::Remove { old } => remove_retired_file(shared, old).map(|()| None),
            PrepareStep::SetAside { old } => quarantine_corrupt_file(shared, old).map(|()| None),
            PrepareStep::SyncNames => {
                sync_directory(shared)?;
                shared.state.lock().files.unsynced_names = false;
                Ok(None)
            }
        }
    }
}

fn remove_retired_file(shared: &SharedJournalState, old: RetiredFile) -> std::result::Result<(), FailedStep> {
    rename_or_remove_retired_file(old, "remove", |path| shared.disk.remove(path))?;
    sync_directory(shared)
}

/// Renames a corrupt file so that it is kept for repair. The new name is recorded in memory before the directory is
/// synced; after a crash, recovery finds the file under either name.
fn quarantine_corrupt_file(shared: &SharedJournalState, old: RetiredFile) -> std::result::Result<(), FailedStep> {
    let (number, oldest_life, to) = (old.number, old.oldest_life, file::quarantined_file_path(old.number));
    let file = rename_or_remove_retired_file(old, "rename", |path| shared.disk.rename(path, &to))?;
    tracing::error!(path = to, "set aside a journal file with unreadable entries");
    shared.state.lock().files.aside.push(RetiredFile { number, oldest_life, file, way: RetiredFileAction::IsAside });
    sync_directory(shared)
}

/// Recycles a file by renaming it for reuse. The rename is made durable before the file is overwritten. So a file that
/// still has its old name after a crash also has its old contents.
fn recycle(shared: &SharedJournalState, number: u32, old: RetiredFile) -> std::result::Result<ReadyFile, FailedStep> {
    let to = file::in_preparation_file_path(number);
    let (oldest_life, zeroes) = (old.oldest_life, shared.state.lock().files.zeroes);
    let file = rename_or_remove_retired_file(old, "rename", |path| shared.disk.rename(path, &to))?;
    let made = sync_directory(shared).and_then(|()| {
        if zeroes {
            write_zeros(shared, &*file, &to, || shared.state.lock().running())?;
        }
        Ok(finalize_file(shared, number, file, if zeroes { 0 } else { oldest_life })?)
    });
    made.inspect_err(|_| remove_partly_prepared_file(shared, number))
}

/// Renames or removes a file that is no longer needed. On error the file stays queued, so that it is retried before any
/// newer file, unless it no longer exists.
fn rename_or_remove_retired_file(
    old: RetiredFile,
    operation: &'static str,
    change: impl FnOnce(&str) -> io::Result<()>,
) -> std::result::Result<Arc<dyn DataFile>, FailedStep> {
    let path = old.path();
    match change(&path) {
        Ok(()) => Ok(old.file),
        Err(source) => {
            let kept = (source.kind() != io::ErrorKind::NotFound).then_some(old);
            Err(FailedStep { kept, ..Error::Io { operation, path, source }.into() })
        }
    }
}

fn sync_directory(shared: &SharedJournalState) -> std::result::Result<(), FailedStep> {
    let synced = shared.disk.sync_dir(DIRECTORY).context("sync", DIRECTORY);
    synced.map_err(|error| FailedStep { unsynced_names: true, ..error.into() })
}

/// Removes an unfinished file, ignoring errors: the next startup removes it anyway.
fn remove_partly_prepared_file(shared: &SharedJournalState, number: u32) {
    let _ = shared.disk.remove(&file::in_preparation_file_path(number));
}

/// Returns the pause between two syncs of a new file, which fails once the journal stops. A writer that is idle, or
/// waits for this file, causes no pause.
fn pace_zeros(shared: &SharedJournalState) -> impl FnMut() -> io::Result<()> {
    let synced_bytes = || shared.synced_bytes.load(Ordering::Relaxed);
    let (mut sample, mut resumed) = ((Instant::now(), synced_bytes()), Instant::now());
    move || {
        let (since, before) = std::mem::replace(&mut sample, (Instant::now(), synced_bytes()));
        let due = time_for_zeros(ZERO_CHUNKS_PER_SYNC * ZERO_CHUNK_BYTES as u64, sample.1 - before, sample.0 - since);
        std::thread::sleep(due.saturating_sub(resumed.elapsed()));
        resumed = Instant::now();
        shared.state.lock().running()
    }
}

/// Creates a zero-filled file. Stops early if `go_on` returns an error.
fn create_zeroed_file(
    shared: &SharedJournalState,
    number: u32,
    go_on: impl FnMut() -> io::Result<()>,
) -> Result<ReadyFile> {
    let path = file::in_preparation_file_path(number);
    let file = shared.disk.create(&path).context("create", &path)?;
    let made = write_zeros(shared, &*file, &path, go_on).and_then(|()| finalize_file(shared, number, file, 0));
    made.inspect_err(|_| remove_partly_prepared_file(shared, number))
}

fn write_zeros(
    shared: &SharedJournalState,
    file: &dyn DataFile,
    path: &str,
    mut go_on: impl FnMut() -> io::Result<()>,
) -> Result<()> {
    let file_bytes = shared.options.file_bytes;
    file.allocate(file_bytes).context("allocate space for", path)?;
    let zeros = vec![0; ZERO_CHUNK_BYTES];
    let mut offset = FIRST_BLOCK_OFFSET;
    while offset < file_bytes {
        let step = (file_bytes - offset).min(ZERO_CHUNK_BYTES as u64);
        file.write_as(&zeros[..step as usize], offset, Parts::all(Part::JournalZeros)).context("write", path)?;
        offset += step;
        // Yield, because the writer may be waiting for this CPU core.
        std::thread::yield_now();
        if (offset / ZERO_CHUNK_BYTES as u64).is_multiple_of(ZERO_CHUNKS_PER_SYNC) {
            file.sync_data().context("sync", path)?;
            go_on().context("finish", path)?;
        }
    }
    Ok(())
}

/// Finishes preparing a journal file: writes its header, syncs it, and renames it to its final name.
fn finalize_file(shared: &SharedJournalState, number: u32, file: Arc<dyn DataFile>, remains: u32) -> Result<ReadyFile> {
    let (from, to) = (file::in_preparation_file_path(number), file::path(number));
    let salt = file::salt(shared.options.salt_seed, number);
    let head = FileHeader { salt, number, remains, file_bytes: shared.options.file_bytes, journal: shared.journal };
    file.write_as(&head.encode(), 0, Parts::all(Part::JournalCheckpoints)).context("write", &from)?;
    file.sync_data().context("sync", &from)?;
    shared.disk.rename(&from, &to).context("rename", &from)?;
    shared.disk.sync_dir(DIRECTORY).context("sync", DIRECTORY)?;
    Ok(ReadyFile { head, file })
}

/// Removes the files left by an interrupted file preparation.
pub(crate) fn remove_leftovers(disk: &dyn Disk, paths: &[String]) -> Result<()> {
    for path in paths {
        disk.remove(path).context("remove", path)?;
    }
    match paths {
        [] => Ok(()),
        _ => disk.sync_dir(DIRECTORY).context("sync", DIRECTORY),
    }
}

impl From<&Error> for io::Error {
    fn from(error: &Error) -> io::Error {
        let kind = match error {
            Error::Io { source, .. } => source.kind(),
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, error.to_string())
    }
}
