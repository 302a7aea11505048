//! Layout of a backup directory, or of a prefix in an S3 bucket: segment files, which are named by their identity and shared between backups, and one
//! small metadata file per backup.
//!
//! ```text
//! PATH/segments/00003/0000000001-0000000016.L1.3f2a9c0b11d4e587.segment     as in a data directory
//! PATH/saves/0000000002.save                                               a backup's segments and last indexes
//! PATH/entries/0000000002/00003.entries                                    shard 3's entries since the previous backup
//! PATH/saves/0000000002.media, PATH/media/                                 media files: see the module `media`
//! PATH/saves/0000000002.started                                            in a bucket: reserves the backup's number
//!
//! save:  a line of JSON, then "blake3 " and the 64 hex digits of that line's BLAKE3, newline included
//! ```
//!
//! Invariants: a backup's metadata file gets its final name only once every file it lists is present, verified and
//! synced. A file with its final name is never written again. An interrupted backup therefore cannot harm another
//! backup. It may leave files of log entries behind, but no backup refers to them.

use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use logstore::SegmentSet;
use logstore::id::ShardId;
use logstore::io::{DataFile, Disk, private, volume};
use logstore::segment::BlockCache;
use sequencer::Level;
use serde::Deserialize;

use super::bucket::{self, Bucket};
use super::metadata::{Save, SavedShard, format_version_for_level};

/// The newest backup format version that this code can read.
const BACKUP_FORMAT_VERSION: u32 = format_version_for_level(Level::NEWEST);
/// Size limit for a backup file; far above what any number of shards and segments needs.
const BACKUP_FILE_BYTES_MAX: u64 = 256 << 20;
/// The size of the cache of segment file blocks. Scans bypass this cache.
const BLOCK_CACHE_BYTES: u64 = 8 << 20;
/// Subdirectory for the metadata file of each backup.
const BACKUP_METADATA_DIR: &str = "saves";
/// Subdirectory for the files of log entries that point-in-time restore replays.
const LOG_ENTRIES_DIR: &str = "entries";
/// Suffix of a backup file.
const BACKUP_FILE_SUFFIX: &str = ".save";
/// Suffix of the empty object that reserves a backup's number in a bucket.
const RESERVATION_SUFFIX: &str = ".started";

/// A directory or a bucket of backups. Its methods take paths relative to it.
#[derive(Clone)]
pub struct Store {
    /// The backup directory or, for a bucket, a temporary directory for the files that are about to be uploaded.
    root: PathBuf,
    bucket: Option<Bucket>,
}

/// A reservation of the next backup number. While it is held, no concurrent backup uses the same files.
pub struct Reservation {
    /// The number of the new backup.
    pub number: u64,
    _directory_lock: Option<File>,
}

/// A sequential reader of one file in a store.
pub struct StoredFile {
    file: Arc<dyn DataFile>,
    offset: u64,
}

impl Store {
    /// Creates a handle for the backup directory `root`, which need not exist yet.
    pub fn at(root: &Path) -> Store {
        Store { root: root.to_owned(), bucket: None }
    }

    /// Creates a handle for a backup directory, or for an `s3://BUCKET/PREFIX` URL. Contacts no server.
    pub fn open(location: &Path) -> anyhow::Result<Store> {
        let Some(url) = bucket::as_url(location) else { return Ok(Store::at(location)) };
        let bucket = Bucket::open(url)?;
        Ok(Store { root: bucket.staging_dir().to_owned(), bucket: Some(bucket) })
    }

    pub(super) fn bucket(&self) -> Option<&Bucket> {
        self.bucket.as_ref()
    }

    /// Returns the local directory in which new files are written, before [`Store::publish`] adds them to the store.
    pub fn staging_dir(&self) -> &Path {
        &self.root
    }

    /// Moves a complete, synced file from the staging directory to the backup store. Does nothing if the store is a
    /// local directory, because the file is then already in place.
    pub fn publish(&self, path: &str) -> anyhow::Result<()> {
        let Some(bucket) = &self.bucket else { return Ok(()) };
        let staged = self.root.join(path);
        bucket.upload(path, &staged).with_context(|| format!("cannot write {self}/{path}"))?;
        fs::remove_file(&staged).with_context(|| format!("cannot remove {}", staged.display()))
    }

    /// Returns a read-only `Disk` through which the files of the backup store can be read.
    pub fn disk(&self) -> Arc<dyn Disk> {
        match &self.bucket {
            Some(bucket) => Arc::new(bucket.clone()),
            None => logstore::io::read_only_mapped(&self.root),
        }
    }

    /// Opens a file for reading.
    pub fn read(&self, path: &str) -> io::Result<StoredFile> {
        StoredFile::open(&*self.disk(), path)
    }

    /// Creates the backup store if it does not exist, and reserves the next backup number.
    pub fn reserve(&self) -> anyhow::Result<Reservation> {
        if let Some(bucket) = &self.bucket {
            return Ok(Reservation { number: self.reserve_in_bucket(bucket)?, _directory_lock: None });
        }
        self.create()?;
        let lock = self.lock()?;
        crate::common::output::warn_if_exposed(&self.root);
        let newest = parse_backup_numbers(&self.metadata_file_names()?, BACKUP_FILE_SUFFIX).max();
        Ok(Reservation { number: newest.unwrap_or(0) + 1, _directory_lock: Some(lock) })
    }

    /// Reserves a backup number in an S3 bucket. A bucket offers no lock that is released when the holder's process
    /// exits. So each attempt takes a number that is never used again, and concurrent backups share only segment files,
    /// which are uploaded atomically.
    fn reserve_in_bucket(&self, bucket: &Bucket) -> anyhow::Result<u64> {
        let names = self.metadata_file_names()?;
        if names.is_empty() && !(bucket.list("")?.is_empty() && bucket.list_dirs("")?.is_empty()) {
            bail!("{self} is neither empty nor a backup directory");
        }
        let taken =
            parse_backup_numbers(&names, BACKUP_FILE_SUFFIX).chain(parse_backup_numbers(&names, RESERVATION_SUFFIX));
        let number = taken.max().unwrap_or(0) + 1;
        let path = format!("{BACKUP_METADATA_DIR}/{number:010}{RESERVATION_SUFFIX}");
        match bucket.create_empty(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                bail!("another backup into {self} is running; wait for it to finish")
            }
            created => created.map(|()| number).with_context(|| format!("cannot write {self}/{path}")),
        }
    }

    fn metadata_file_names(&self) -> anyhow::Result<Vec<String>> {
        self.disk().list(BACKUP_METADATA_DIR).with_context(|| format!("cannot list {self}/{BACKUP_METADATA_DIR}"))
    }

    /// Creates the directory if needed. Refuses a non-empty directory that is not a backup directory.
    fn create(&self) -> anyhow::Result<()> {
        let saves = self.root.join(BACKUP_METADATA_DIR);
        if !saves.is_dir() && volume::contents(&self.root).is_ok_and(|names| !names.is_empty()) {
            bail!("{} is neither empty nor a backup directory", self.root.display());
        }
        private::create_dir_all(&saves).with_context(|| format!("cannot create {}", saves.display()))?;
        sync_dir(&self.root)
    }

    /// Locks the directory against other backups and exports until the returned file is dropped. Two concurrent backups
    /// would pick the same backup number and the same temporary files.
    fn lock(&self) -> anyhow::Result<File> {
        let saves = self.root.join(BACKUP_METADATA_DIR);
        let dir = File::open(&saves).with_context(|| format!("cannot open {}", saves.display()))?;
        match dir.try_lock() {
            Err(TryLockError::WouldBlock) => {
                bail!("another backup into {} is running; wait for it to finish", self.root.display())
            }
            // Continue without the lock if locking is unsupported, as on some network file systems: an unlocked backup
            // is better than no backup.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(dir),
        }
    }

    /// Loads all backups, oldest first. A corrupt backup file causes an error that names it.
    pub fn saves(&self) -> anyhow::Result<Vec<Save>> {
        let names = self.metadata_file_names()?;
        if names.is_empty() && !self.root.join(BACKUP_METADATA_DIR).is_dir() {
            bail!("{self} holds no backups");
        }
        let mut numbers: Vec<u64> = parse_backup_numbers(&names, BACKUP_FILE_SUFFIX).collect();
        numbers.sort_unstable();
        numbers.into_iter().map(|number| self.load_backup(number)).collect()
    }

    /// Adds a backup durably. Every file it lists must already be present and synced.
    pub fn put(&self, save: &Save) -> anyhow::Result<()> {
        let (dir, path) = (self.root.join(BACKUP_METADATA_DIR), self.root.join(backup_file_path(save.save)));
        private::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let draft = path.with_extension("tmp");
        let mut line = serde_json::to_vec(save)?;
        line.push(b'\n');
        let mut file = private::create(&draft).with_context(|| format!("cannot write {}", draft.display()))?;
        file.write_all(&line)?;
        writeln!(file, "blake3 {}", blake3::hash(&line).to_hex())?;
        file.sync_all()?;
        fs::rename(&draft, &path)?;
        sync_dir(&dir)?;
        self.publish(&backup_file_path(save.save))
    }

    /// Removes all backups of a directory except `kept`, and the files that only the removed backups use. Returns the number of
    /// segment files removed.
    pub fn keep_only(&self, kept: &Save) -> anyhow::Result<usize> {
        for save in self.saves()?.into_iter().filter(|save| save.save != kept.save) {
            fs::remove_file(self.root.join(backup_file_path(save.save)))?;
            super::media::remove_list(self, save.save)?;
        }
        sync_dir(&self.root.join(BACKUP_METADATA_DIR))?;
        remove_dir(&self.root.join(LOG_ENTRIES_DIR))?;
        let listed: Vec<PathBuf> = kept.files()?.into_iter().map(|path| self.root.join(path)).collect();
        let mut removed = 0;
        let segments = self.root.join("segments");
        for shard in volume::contents(&segments)? {
            for file in fs::read_dir(segments.join(shard))? {
                let path = file?.path();
                if !listed.contains(&path) {
                    fs::remove_file(path)?;
                    removed += 1;
                }
            }
        }
        Ok(removed)
    }

    /// Opens the segments of every shard of a backup, checking each segment against the shard's manifest.
    pub fn sets(&self, save: &Save) -> anyhow::Result<Vec<Arc<SegmentSet>>> {
        let (disk, cache) = (self.disk(), Arc::new(BlockCache::new(BLOCK_CACHE_BYTES)));
        let open = |shard: &SavedShard| Ok(Arc::new(SegmentSet::of(&disk, shard.manifest()?, &cache)?));
        save.shards.iter().map(open).collect()
    }

    /// Returns the directory for the files that hold a new backup's log entries.
    pub fn entries_dir(&self, save: u64) -> PathBuf {
        self.root.join(LOG_ENTRIES_DIR).join(format!("{save:010}"))
    }

    /// Removes the saved log entries of a backup that was not completed.
    pub fn remove_entries(&self, save: u64) -> anyhow::Result<()> {
        remove_dir(&self.entries_dir(save))
    }

    fn load_backup(&self, number: u64) -> anyhow::Result<Save> {
        let path = backup_file_path(number);
        let bytes = self.read(&path).and_then(read_bounded).with_context(|| format!("cannot read {self}/{path}"))?;
        let wrong = |what: &str| anyhow!("{self}/{path}: {what}");
        let end = bytes.iter().position(|byte| *byte == b'\n').ok_or_else(|| wrong("the file is truncated"))? + 1;
        let format: FormatVersionField =
            serde_json::from_slice(&bytes[..end]).map_err(|_| wrong("the file is not a backup file"))?;
        if format.backup > BACKUP_FORMAT_VERSION {
            return Err(wrong(&format!(
                "the backup has format {}: this version supports format {BACKUP_FORMAT_VERSION}",
                format.backup
            )));
        }
        if bytes[end..] != *format!("blake3 {}\n", blake3::hash(&bytes[..end]).to_hex()).as_bytes() {
            return Err(wrong("the file fails verification (damaged or truncated)"));
        }
        let save: Save = serde_json::from_slice(&bytes[..end]).map_err(|error| wrong(&error.to_string()))?;
        if save.save != number {
            return Err(wrong(&format!("the file contains backup {}, which does not match its file name", save.save)));
        }
        if save.since.is_some_and(|since| since >= number) {
            return Err(wrong("the file is invalid: it names a later backup as its predecessor"));
        }
        Ok(save)
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.bucket {
            Some(bucket) => f.write_str(bucket.url()),
            None => write!(f, "{}", self.root.display()),
        }
    }
}

impl StoredFile {
    pub(super) fn open(disk: &dyn Disk, path: &str) -> io::Result<StoredFile> {
        Ok(StoredFile { file: disk.open(path)?, offset: 0 })
    }

    /// Returns the file's size in bytes.
    pub fn size(&self) -> io::Result<u64> {
        self.file.len()
    }
}

impl Read for StoredFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

/// Returns the path, within a store, of one shard's entries file.
pub fn entries_path(save: u64, shard: ShardId) -> String {
    format!("{LOG_ENTRIES_DIR}/{save:010}/{:05}.entries", shard.0)
}

/// Returns the path, within a store, of the list of a backup's media files.
pub fn media_list_path(save: u64) -> String {
    format!("{BACKUP_METADATA_DIR}/{save:010}.media")
}

fn backup_file_path(number: u64) -> String {
    format!("{BACKUP_METADATA_DIR}/{number:010}{BACKUP_FILE_SUFFIX}")
}

/// Parses the backup numbers from the file names that end in `suffix`.
fn parse_backup_numbers(names: &[String], suffix: &str) -> impl Iterator<Item = u64> {
    names.iter().filter_map(move |name| name.strip_suffix(suffix)?.parse().ok())
}

/// The format version, which is parsed before the rest of a backup file.
#[derive(Deserialize)]
struct FormatVersionField {
    backup: u32,
}

fn remove_dir(dir: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", dir.display()))
        }
        _ => Ok(()),
    }
}

fn read_bounded(mut file: StoredFile) -> io::Result<Vec<u8>> {
    if file.size()? > BACKUP_FILE_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is too large to be a backup file"));
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Fsyncs a directory, making its file names durable.
pub fn sync_dir(dir: &Path) -> anyhow::Result<()> {
    let synced = File::open(dir).and_then(|dir| dir.sync_all());
    synced.with_context(|| format!("cannot sync {}", dir.display()))
}
