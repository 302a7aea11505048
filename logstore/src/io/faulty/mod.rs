//! An in-memory disk with fault injection for tests: lost and torn writes, bit flips, errors, a full disk, short reads
//! and delayed syncs.
//!
//! Invariants: the same calls with the same faults produce the same bytes. There is no global state, no clock, and no
//! randomness beyond the given seeds. A crash keeps exactly what was synced, plus the unsynced part that [`Survives`]
//! selects.

mod state;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{DataFile, Disk};

use state::{DirectoryEntryChange, DiskState, File, FileChange, InjectedFailure, Rng};

/// A kind of operation that can be made to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Opening a file.
    Open,
    /// Creating a file.
    Create,
    /// Listing a directory.
    List,
    /// Renaming a file.
    Rename,
    /// Removing a file.
    Remove,
    /// Syncing a directory.
    SyncDir,
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Syncing a file.
    Sync,
    /// Allocating space.
    Allocate,
}

/// Selects which unsynced data survives a simulated crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survives {
    /// No unsynced data survives. File names revert to what they were at the last fsync of their directory.
    Nothing,
    /// All unsynced data survives the simulated crash, as it does when the process crashes but the machine keeps
    /// running.
    Everything,
    /// Only the first n unsynced bytes of each file survive, in write order, as if a write were torn there. All changes
    /// to file names survive.
    Prefix(usize),
    /// A random subset of the 512-byte sectors survives, along with the first few file name changes. The value is the
    /// random seed.
    Sectors(u64),
}

/// An in-memory disk with fault injection, for tests. Cheap to clone.
#[derive(Clone, Default)]
pub struct FaultyDisk {
    world: Arc<SharedState>,
}

#[derive(Default)]
struct SharedState {
    state: Mutex<DiskState>,
    /// Notified when a test makes a sync call block, and when it lets that call continue.
    turn: Condvar,
}

impl FaultyDisk {
    /// An empty disk without faults.
    pub fn new() -> FaultyDisk {
        FaultyDisk::default()
    }

    /// This disk as a `Disk` trait object.
    pub fn handle(&self) -> Arc<dyn Disk> {
        Arc::new(self.clone())
    }

    /// Makes the `nth` operation of this kind fail, counting from now (1 is the next one).
    pub fn fail(&self, operation: Operation, nth: u64, kind: io::ErrorKind) {
        self.lock_state().failures.push(InjectedFailure {
            operation,
            countdown: nth,
            always: false,
            kind,
            under: String::new(),
        });
    }

    /// Fails all operations of this kind on paths with the prefix `under`, until [`FaultyDisk::heal`].
    pub fn fail_under(&self, under: &str, operation: Operation, kind: io::ErrorKind) {
        let under = under.to_owned();
        self.lock_state().failures.push(InjectedFailure { operation, countdown: 1, always: true, kind, under });
    }

    /// Fails all operations of this kind until [`FaultyDisk::heal`].
    pub fn fail_always(&self, operation: Operation, kind: io::ErrorKind) {
        self.lock_state().failures.push(InjectedFailure {
            operation,
            countdown: 1,
            always: true,
            kind,
            under: String::new(),
        });
    }

    /// Removes all injected failures, the capacity limit and the limit on read size.
    pub fn heal(&self) {
        let mut state = self.lock_state();
        state.failures.clear();
        (state.capacity, state.read_bytes_max) = (None, None);
    }

    /// Limits the total size of all files.
    pub fn set_capacity(&self, bytes: u64) {
        self.lock_state().capacity = Some(bytes);
    }

    /// Limits every read from the simulated disk to `bytes_max` bytes, to test how callers handle short reads.
    pub fn shorten_reads(&self, bytes_max: usize) {
        self.lock_state().read_bytes_max = Some(bytes_max);
    }

    /// After this many more changes (writes, syncs, renames, ...), fails every operation as if the power were off.
    pub fn power_off_after(&self, steps: u64) {
        self.lock_state().power_steps = Some(steps);
    }

    /// The number of changes (writes, syncs, renames, ...) made so far.
    pub fn steps(&self) -> u64 {
        self.lock_state().steps
    }

    /// The number of file syncs requested so far, including failed ones.
    pub fn syncs(&self) -> u64 {
        self.lock_state().syncs
    }

    /// Sets the duration that file syncs report as their elapsed time. The syncs still return immediately.
    pub fn report_sync_time(&self, time: Duration) {
        self.lock_state().sync_time = time;
    }

    /// Makes file syncs block from now on.
    pub fn hold_syncs(&self) {
        let mut state = self.lock_state();
        (state.holds_syncs, state.released_syncs) = (true, 0);
    }

    /// Releases the blocked syncs, and stops blocking new ones.
    pub fn release_syncs(&self) {
        self.lock_state().holds_syncs = false;
        self.world.turn.notify_all();
    }

    /// Lets one file sync proceed: the currently blocked sync, or else the next sync that is requested.
    pub fn release_one_sync(&self) {
        self.lock_state().released_syncs += 1;
        self.world.turn.notify_all();
    }

    /// Waits until a file sync is blocked. Returns `false` if that does not happen within the timeout `patience`.
    pub fn wait_for_held_sync(&self, patience: Duration) -> bool {
        let mut state = self.lock_state();
        while state.held_syncs == 0 {
            if self.world.turn.wait_for(&mut state, patience).timed_out() {
                return false;
            }
        }
        true
    }

    /// A copy of the disk as it would be after a crash at this moment. The copy has no injected faults.
    pub fn crash(&self, survives: Survives) -> FaultyDisk {
        let state = self.lock_state();
        let mut chance = Rng(if let Survives::Sectors(seed) = survives { seed } else { 0 });
        let names = state.file_names_after_crash(survives, &mut chance);
        let files = state.files.iter().map(|file| File::synced(file.after(survives, &mut chance))).collect();
        let after = DiskState { files, durable_names: names.clone(), names, ..DiskState::default() };
        FaultyDisk { world: Arc::new(SharedState { state: Mutex::new(after), turn: Condvar::new() }) }
    }

    /// A copy of the disk as it would be after a process crash without a power loss: all data is there, but unsynced
    /// data is still unsynced.
    pub fn clone_unsynced(&self) -> FaultyDisk {
        let state = self.lock_state();
        let after = DiskState {
            files: state.files.clone(),
            names: state.names.clone(),
            durable_names: state.durable_names.clone(),
            name_changes: state.name_changes.clone(),
            ..DiskState::default()
        };
        FaultyDisk { world: Arc::new(SharedState { state: Mutex::new(after), turn: Condvar::new() }) }
    }

    /// Returns the contents of a file, or no bytes if the file does not exist.
    pub fn bytes(&self, path: &str) -> Vec<u8> {
        let state = self.lock_state();
        state.names.get(path).map(|file| state.files[*file].now.clone()).unwrap_or_default()
    }

    /// Flips bits of one stored byte. Does nothing beyond the end of the file.
    pub fn flip(&self, path: &str, offset: usize, mask: u8) {
        self.damage(path, |bytes| bytes.get_mut(offset).into_iter().for_each(|byte| *byte ^= mask));
    }

    /// Applies an arbitrary change to a file's stored bytes.
    pub fn damage(&self, path: &str, change: impl Fn(&mut Vec<u8>)) {
        let mut state = self.lock_state();
        if let Some(file) = state.names.get(path).copied() {
            change(&mut state.files[file].now);
            change(&mut state.files[file].durable);
        }
    }

    fn lock_state(&self) -> MutexGuard<'_, DiskState> {
        self.world.state.lock()
    }
}

impl Disk for FaultyDisk {
    fn create_dir(&self, _dir: &str) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut state = self.lock_state();
        state.attempt(Operation::List, dir)?;
        let in_dir = |path: &String| Some(path_relative_to(path, dir)?.to_owned()).filter(|name| !name.contains('/'));
        Ok(state.names.keys().filter_map(in_dir).collect())
    }

    fn list_dirs(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut state = self.lock_state();
        state.attempt(Operation::List, dir)?;
        let in_dir = |path: &String| Some(path_relative_to(path, dir)?.split_once('/')?.0.to_owned());
        let mut names: Vec<_> = state.names.keys().filter_map(in_dir).collect();
        names.dedup();
        Ok(names)
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DataFile>> {
        let mut state = self.lock_state();
        state.attempt(Operation::Open, path)?;
        Ok(Arc::new(FaultyFile { file: state.find(path)?, world: self.world.clone() }))
    }

    fn create(&self, path: &str) -> io::Result<Arc<dyn DataFile>> {
        let mut state = self.lock_state();
        state.attempt(Operation::Create, path)?;
        if state.names.contains_key(path) {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file exists"));
        }
        let file = state.files.len();
        state.files.push(File::default());
        state.change_name(DirectoryEntryChange::New(path.to_owned(), file));
        Ok(Arc::new(FaultyFile { file, world: self.world.clone() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.lock_state();
        state.attempt(Operation::Rename, from)?;
        let file = state.find(from)?;
        state.change_name(DirectoryEntryChange::Moved(from.to_owned(), to.to_owned(), file));
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let mut state = self.lock_state();
        state.attempt(Operation::Remove, path)?;
        state.find(path)?;
        state.change_name(DirectoryEntryChange::Gone(path.to_owned()));
        Ok(())
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let mut state = self.lock_state();
        state.attempt(Operation::SyncDir, dir)?;
        state.durable_names = state.names.clone();
        state.name_changes.clear();
        Ok(())
    }
}

/// Returns `path` relative to `dir`, if it is inside that directory ("" is the root).
fn path_relative_to<'a>(path: &'a str, dir: &str) -> Option<&'a str> {
    if dir.is_empty() { Some(path) } else { path.strip_prefix(dir)?.strip_prefix('/') }
}

struct FaultyFile {
    world: Arc<SharedState>,
    file: usize,
}

impl DataFile for FaultyFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut state = self.world.state.lock();
        state.check_file_operation(Operation::Read, self.file)?;
        let bytes = &state.files[self.file].now;
        let rest = bytes.get(offset as usize..).unwrap_or_default();
        let len = rest.len().min(buffer.len()).min(state.read_bytes_max.unwrap_or(usize::MAX));
        buffer[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.world.state.lock();
        if let Err(error) = state.check_file_operation(Operation::Write, self.file) {
            // Write only half of the bytes: the `DataFile` trait allows a failed write to have written any part of its
            // data.
            state.files[self.file].change(FileChange::Bytes(offset as usize, bytes[..bytes.len() / 2].to_vec()));
            return Err(error);
        }
        state.grow(self.file, offset as usize + bytes.len())?;
        state.files[self.file].change(FileChange::Bytes(offset as usize, bytes.to_vec()));
        Ok(())
    }

    fn sync_data(&self) -> io::Result<Duration> {
        let mut state = self.world.state.lock();
        state.syncs += 1;
        if state.holds_syncs {
            state.held_syncs += 1;
            self.world.turn.notify_all();
            while state.holds_syncs && state.released_syncs == 0 {
                self.world.turn.wait(&mut state);
            }
            state.released_syncs = state.released_syncs.saturating_sub(1);
            state.held_syncs -= 1;
        }
        let is_off = state.power_steps == Some(0);
        let attempt = state.check_file_operation(Operation::Sync, self.file);
        let file = &mut state.files[self.file];
        match attempt {
            Ok(()) => {
                // Simulate the kernel: a sync writes only dirty data. Bytes whose earlier sync failed are no longer
                // marked dirty, so this sync does not write them either.
                for change in std::mem::take(&mut file.unsynced) {
                    change.apply(&mut file.durable);
                }
                Ok(state.sync_time)
            }
            // The power failed during the sync, so any part of the data may have reached the disk.
            Err(error) if is_off => Err(error),
            Err(error) => {
                // As on Linux, data whose write failed is now marked clean, so the next sync will succeed without
                // writing it.
                file.unsynced.clear();
                Err(error)
            }
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.world.state.lock().files[self.file].now.len() as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.world.state.lock();
        state.check_file_operation(Operation::Allocate, self.file)?;
        state.grow(self.file, len as usize)?;
        state.files[self.file].change(FileChange::Len(len as usize));
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let mut state = self.world.state.lock();
        state.check_file_operation(Operation::Allocate, self.file)?;
        state.grow(self.file, len as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_sample_file(disk: &FaultyDisk, unsynced: &[u8]) {
        let file = disk.create("d/a").unwrap();
        file.write_at(&[1; 1024], 0).unwrap();
        file.sync_data().unwrap();
        disk.sync_dir("d").unwrap();
        file.write_at(unsynced, 0).unwrap();
        disk.rename("d/a", "d/b").unwrap();
    }

    #[test]
    fn a_crash_keeps_synced_data_and_the_selected_unsynced_data() {
        let disk = FaultyDisk::new();
        write_sample_file(&disk, &[2; 1024]);
        assert_eq!(disk.crash(Survives::Nothing).bytes("d/a"), [1; 1024]);
        assert_eq!(disk.crash(Survives::Everything).bytes("d/b"), [2; 1024]);
        let torn = disk.crash(Survives::Prefix(700)).bytes("d/b");
        assert_eq!((&torn[..700], &torn[700..]), (&[2; 700][..], &[1; 324][..]));
        let outcomes: std::collections::BTreeSet<_> = (0..32)
            .map(|seed| {
                let after = disk.crash(Survives::Sectors(seed));
                let bytes = [after.bytes("d/a"), after.bytes("d/b")].concat();
                assert_eq!((bytes.len(), bytes[0], bytes[600]), (1024, bytes[511], bytes[1023]));
                (bytes[0], bytes[1023])
            })
            .collect();
        assert_eq!(outcomes.len(), 4, "each sector by itself: {outcomes:?}");
    }

    #[test]
    fn injected_failures_hit_the_chosen_operations() {
        let disk = FaultyDisk::new();
        disk.fail(Operation::Write, 2, io::ErrorKind::Other);
        let file = disk.create("d/a").unwrap();
        file.write_at(b"one", 0).unwrap();
        assert!(file.write_at(b"two", 0).is_err());
        file.write_at(b"three", 0).unwrap();
        disk.set_capacity(6);
        assert_eq!(file.write_at(b"seven b", 0).unwrap_err().kind(), io::ErrorKind::StorageFull);
        disk.heal();
        disk.power_off_after(1);
        file.write_at(b"last", 0).unwrap();
        assert!(file.sync_data().is_err());
        assert!(disk.list("d").is_err());
    }

    #[test]
    fn a_power_cut_during_a_sync_can_tear_its_bytes() {
        let disk = FaultyDisk::new();
        write_sample_file(&disk, &[2; 1024]);
        let file = disk.open("d/b").unwrap();
        disk.power_off_after(0);
        assert!(file.sync_data().is_err());
        assert_eq!(disk.crash(Survives::Prefix(512)).bytes("d/b"), [[2; 512], [1; 512]].concat());
    }

    #[test]
    fn a_failed_sync_loses_its_bytes_though_the_next_one_succeeds() {
        let disk = FaultyDisk::new();
        let file = disk.create("d/a").unwrap();
        disk.sync_dir("d").unwrap();
        file.write_at(b"lost", 0).unwrap();
        disk.fail(Operation::Sync, 1, io::ErrorKind::Other);
        assert!(file.sync_data().is_err());
        file.sync_data().unwrap();
        assert_eq!(disk.crash(Survives::Everything).bytes("d/a"), b"lost");
        assert_eq!(disk.crash(Survives::Nothing).bytes("d/a"), b"");
    }
}
