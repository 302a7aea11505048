//! Layout of a backup directory, or of a prefix in an S3 bucket: segment files, which are named by their identity and shared between backups, and one
//! small metadata file per backup.
//!
//! ```text
//! PATH/segments/00003/0000000001-0000000016.L1.3f2a9c0b11d4e587.segment     as in a data directory
//! PATH/saves/0000000002.save                                               a backup's segments and last indexes
//! PATH/entries/0000000002/00003.entries                                    shard 3's entries since the previous backup
//! PATH/saves/0000000002.media, PATH/media/                                 media files: see the module `media`
//! PATH/saves/0000000002.export                                             empty: save 2 is a native export
//! PATH/saves/0000000002.started, PATH/saves/*.lease                        in a bucket: see the module `lock`
//!
//! save:  a line of JSON, then "blake3 " and the 64 hex digits of that line's BLAKE3, newline included
//! ```
//!
//! Invariants: a backup's metadata file gets its final name only once every file it lists is present, verified and
//! synced. A file with its final name is replaced only if it is damaged. An interrupted backup therefore cannot harm
//! another backup. It may leave files behind, but no backup refers to them.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use logstore::SegmentSet;
use logstore::id::ShardId;
use logstore::io::{DataFile, Disk, private, volume};
use logstore::segment::BlockCache;

use super::bucket::{self, Bucket};
use super::metadata::{Save, SavedShard};

/// Size limit for a backup file; far above what any number of shards and segments needs.
const BACKUP_FILE_BYTES_MAX: u64 = 256 << 20;
/// The size of the cache of segment file blocks. Scans bypass this cache.
const BLOCK_CACHE_BYTES: u64 = 8 << 20;
/// Subdirectory for the metadata file of each backup.
pub(super) const BACKUP_METADATA_DIR: &str = "saves";
/// Subdirectory for the files of log entries that point-in-time restore replays.
pub(super) const LOG_ENTRIES_DIR: &str = "entries";
/// Suffix of a backup file.
const BACKUP_FILE_SUFFIX: &str = ".save";
/// Suffix of the empty object that reserves a backup's number in a bucket.
pub(super) const RESERVATION_SUFFIX: &str = ".started";

pub(super) const DAMAGE_REMEDY: &str = "`skein backup save --verify all` repairs the files that the server still has, and \
    `skein backup status --deep` shows the backups that are intact, for --save N";

/// A directory or a bucket of backups. Its methods take paths relative to it.
#[derive(Clone)]
pub struct Store {
    /// The backup directory or, for a bucket, a temporary directory for the files that are about to be uploaded.
    root: PathBuf,
    bucket: Option<Bucket>,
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

    /// Like [`Store::disk`], but a bad sector is an error there, instead of a signal that ends the process.
    pub(super) fn unmapped_disk(&self) -> Arc<dyn Disk> {
        if self.bucket.is_some() { self.disk() } else { logstore::io::read_only(&self.root) }
    }

    /// Opens a file for reading.
    pub fn read(&self, path: &str) -> io::Result<StoredFile> {
        StoredFile::open(&*self.disk(), path)
    }

    /// Lists the numbers of the backups, in ascending order.
    pub(super) fn numbers(&self) -> anyhow::Result<Vec<u64>> {
        let names = self.metadata_file_names()?;
        if names.is_empty() && !self.root.join(BACKUP_METADATA_DIR).is_dir() {
            bail!("{self} holds no backups");
        }
        let numbers = names.iter().filter_map(|name| name.strip_suffix(BACKUP_FILE_SUFFIX)?.parse().ok());
        let mut numbers: Vec<u64> = numbers.collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    pub(super) fn metadata_file_names(&self) -> anyhow::Result<Vec<String>> {
        self.disk().list(BACKUP_METADATA_DIR).with_context(|| format!("cannot list {self}/{BACKUP_METADATA_DIR}"))
    }

    /// Creates the directory if needed. Refuses a non-empty directory that is not a backup directory.
    pub(super) fn create(&self) -> anyhow::Result<()> {
        let saves = self.root.join(BACKUP_METADATA_DIR);
        if !saves.is_dir() && volume::contents(&self.root).is_ok_and(|names| !names.is_empty()) {
            bail!("{} is neither empty nor a backup directory", self.root.display());
        }
        private::create_dir_all(&saves).with_context(|| format!("cannot create {}", saves.display()))?;
        sync_dir(&self.root)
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

    /// Whether a save is a native export, which the next one may replace.
    pub(super) fn is_export(&self, save: u64) -> bool {
        self.root.join(export_marker_path(save)).is_file()
    }

    /// Durably records whether the save that is about to be added is a native export. An interrupted export may have
    /// left its marker under the same number. A bucket holds no exports.
    pub(super) fn set_is_export(&self, save: u64, is_export: bool) -> anyhow::Result<()> {
        if self.is_export(save) == is_export {
            return Ok(());
        }
        let marker = self.root.join(export_marker_path(save));
        let changed = if is_export { private::create(&marker).map(drop) } else { fs::remove_file(&marker) };
        changed.with_context(|| format!("cannot write {}", marker.display()))?;
        self.sync(BACKUP_METADATA_DIR)
    }

    /// Lists the files directly in a directory, by name and size.
    pub(super) fn files(&self, dir: &str) -> anyhow::Result<Vec<(String, u64)>> {
        let files = match &self.bucket {
            Some(bucket) => bucket.objects(dir).map(|objects| {
                objects.iter().filter_map(|object| Some((object.location.filename()?.into(), object.size))).collect()
            }),
            None => self.disk().list(dir).map(|names| {
                let size = |name: &str| Some(self.root.join(dir).join(name).metadata().ok()?.len());
                names.into_iter().filter_map(|name| size(&name).map(|size| (name, size))).collect()
            }),
        };
        files.with_context(|| format!("cannot list {self}/{dir}"))
    }

    /// Removes a file, if it exists.
    pub(super) fn remove(&self, path: &str) -> anyhow::Result<()> {
        match &self.bucket {
            Some(bucket) => bucket.delete(path).with_context(|| format!("cannot remove {self}/{path}")),
            None => super::fetch::remove_if_exists(&self.root.join(path)),
        }
    }

    /// Makes the removals from a directory durable.
    pub(super) fn sync(&self, dir: &str) -> anyhow::Result<()> {
        if self.bucket.is_some() { Ok(()) } else { sync_dir(&self.root.join(dir)) }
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

    /// Reads a backup's metadata file. `None` if a prune has just removed it.
    pub(super) fn read_metadata(&self, number: u64) -> anyhow::Result<Option<Vec<u8>>> {
        let path = backup_file_path(number);
        let read = self.read(&path).and_then(|file| {
            let mut bytes = Vec::new();
            file.take(BACKUP_FILE_BYTES_MAX).read_to_end(&mut bytes).map(|_| bytes)
        });
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).with_context(|| format!("cannot read {self}/{path}")),
        }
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

pub(super) fn backup_file_path(number: u64) -> String {
    format!("{BACKUP_METADATA_DIR}/{number:010}{BACKUP_FILE_SUFFIX}")
}

fn export_marker_path(save: u64) -> String {
    format!("{BACKUP_METADATA_DIR}/{save:010}.export")
}

/// The number of the backup to which a file in `saves/`, or a directory in `entries/`, belongs.
pub(super) fn number_of(name: &str) -> Option<u64> {
    let (number, suffix) = name.split_once('.').unwrap_or((name, ""));
    number.parse().ok().filter(|_| ["", "save", "media", "export", "started", "tmp"].contains(&suffix))
}

/// Whether a failure to read from a store means that a file is corrupt or missing, and not that the store is out of reach,
/// closed to this user, or written by a newer release.
pub(super) fn is_damage(error: &anyhow::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    error.chain().all(|cause| match cause.downcast_ref::<io::Error>() {
        Some(error) => {
            matches!(error.kind(), NotFound | InvalidData | UnexpectedEof)
                || error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
        }
        None => !matches!(cause.downcast_ref(), Some(logstore::Error::NewerFormat { .. })),
    })
}

/// Adds the remedy to a failure to read a backup, if that is damage.
pub(super) fn with_remedy(error: anyhow::Error, save: u64) -> anyhow::Error {
    match is_damage(&error) {
        true => anyhow::anyhow!("backup {save} is damaged: {error:#}; {DAMAGE_REMEDY}"),
        false => error,
    }
}

fn remove_dir(dir: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", dir.display()))
        }
        _ => Ok(()),
    }
}

/// Fsyncs a directory, making its file names durable.
pub fn sync_dir(dir: &Path) -> anyhow::Result<()> {
    let synced = File::open(dir).and_then(|dir| dir.sync_all());
    synced.with_context(|| format!("cannot sync {}", dir.display()))
}
