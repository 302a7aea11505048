//! The on-disk directory of uploaded files.
//!
//! ```text
//!  incoming/000a5f…e1-3f…   upload in progress ──synced, renamed──▶ kept/e1/000a5f…e1
//!      │         ▲
//! interrupted  resumed
//!      ▼         │
//!  incoming/000a5f…e1       truncated to the bytes received
//! ```
//!
//! Invariants:
//!
//! - A file in the `kept/` subdirectory is complete and durable, and has the declared size and hash.
//! - File names are built only from numbers, never from text that a client supplied.
//! - An upload that was in progress when the process died is deleted at the next start, because its received length is
//!   unknown.
//! - An interrupted upload stays on disk until it is resumed, or until its media id is discarded as abandoned.
//!
//! Every function here may block.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fanout::{Code, RequestError};
use logstore::id::MediaId;
use logstore::io::{DataFile, Disk};
use ring::digest::{Context, SHA256};

use super::call::{CHUNK_BYTES, RETRY_AFTER};
use super::upload_lock::{UploadGuard, UploadLocks};

const INCOMING_DIR: &str = "incoming";
const COMPLETED_DIR: &str = "kept";

/// The media directory.
pub(crate) struct MediaDirectory {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// Number of bytes that uploads must leave free on the file system, so that the message log can still be written.
    keep_free: u64,
    /// Counter that makes this process's upload file names unique.
    begun: AtomicU64,
    pub(crate) locks: UploadLocks,
}

/// The reason an upload failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UploadError {
    /// The size of the uploaded data differs from the size that was declared for the upload.
    #[error("the upload has the wrong size: received {came} bytes, but {announced} were declared")]
    Size {
        /// Bytes received so far.
        came: u64,
        /// The declared size.
        announced: u64,
    },
    /// The offset at which the client wants to resume is beyond the bytes received so far.
    #[error("cannot resume the upload at that offset: only {there} bytes have been received")]
    Gap {
        /// Number of bytes of the upload that are already on disk.
        there: u64,
    },
    /// The uploaded content does not match the hash that was declared for it.
    #[error("the content does not match the declared hash")]
    Hash,
    /// There is not enough disk space.
    #[error("not enough disk space for the upload")]
    NoRoom,
    /// The disk failed.
    #[error("the disk failed: {0}")]
    Disk(io::Error),
}

impl From<io::Error> for UploadError {
    fn from(error: io::Error) -> UploadError {
        if error.kind() == io::ErrorKind::StorageFull { UploadError::NoRoom } else { UploadError::Disk(error) }
    }
}

impl From<UploadError> for RequestError {
    fn from(why: UploadError) -> RequestError {
        let message = why.to_string();
        match why {
            UploadError::Size { came, announced } if came > announced => RequestError::new(Code::TooLong, message),
            UploadError::Size { .. } | UploadError::Hash => RequestError::new(Code::BadBody, message),
            UploadError::Gap { .. } => RequestError::new(Code::BadRange, message),
            UploadError::NoRoom => RequestError::later(Code::NoSpace, message, RETRY_AFTER),
            UploadError::Disk(error) => {
                tracing::error!(%error, "I/O error in the media directory");
                RequestError::new(Code::Internal, "internal server error")
            }
        }
    }
}

impl MediaDirectory {
    /// Opens the directory, creating it if necessary.
    pub(crate) fn open(root: &Path, keep_free: u64) -> io::Result<MediaDirectory> {
        logstore::io::private::create_dir_all(root)?;
        let disk = logstore::io::real(root);
        disk.create_dir(INCOMING_DIR)?;
        disk.create_dir(COMPLETED_DIR)?;
        for name in disk.list(INCOMING_DIR)?.iter().filter(|name| name.contains('-')) {
            disk.remove(&format!("{INCOMING_DIR}/{name}"))?;
        }
        Ok(MediaDirectory {
            disk,
            root: root.to_owned(),
            keep_free,
            begun: AtomicU64::new(0),
            locks: UploadLocks::default(),
        })
    }

    /// Starts an upload with this size and hash, or resumes one at offset `from`.
    pub(crate) fn begin_upload(
        &self,
        guard: UploadGuard,
        size: u64,
        hash: [u8; 32],
        from: u64,
    ) -> Result<PartialUpload, UploadError> {
        if self.free_bytes() < self.keep_free.saturating_add(size.saturating_sub(from)) {
            return Err(UploadError::NoRoom);
        }
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        let path = format!("{INCOMING_DIR}/{}-{number:x}", media_file_name(guard.media));
        let file = if from == 0 { self.create(guard.media, &path)? } else { self.reopen(guard.media, &path, from)? };
        let (disk, seen) = (self.disk.clone(), Context::new(&SHA256));
        let mut incoming =
            PartialUpload { disk, guard, path, file, size, hash, came: from, seen, is_unfit: false, is_kept: false };
        // The hash must also cover the bytes that were uploaded earlier.
        incoming.seen = incoming.received().digest()?;
        // Preallocate, so that concurrent uploads see the space as taken. `fallocate` refuses a length of 0.
        if size > 0 {
            incoming.file.allocate(size)?;
        }
        Ok(incoming)
    }

    /// Creates the file for a fresh upload, discarding any earlier partial one.
    fn create(&self, media: MediaId, path: &str) -> io::Result<Arc<dyn DataFile>> {
        self.remove_interrupted(media)?;
        self.disk.create(path)
    }

    fn reopen(&self, media: MediaId, path: &str, from: u64) -> Result<Arc<dyn DataFile>, UploadError> {
        let there = self.received_bytes(media)?;
        if from > there {
            return Err(UploadError::Gap { there });
        }
        self.disk.rename(&partial_path(media), path)?;
        Ok(self.disk.open(path)?)
    }

    /// Returns how many bytes of an interrupted upload are already on disk.
    pub(crate) fn received_bytes(&self, media: MediaId) -> io::Result<u64> {
        match self.disk.open(&partial_path(media)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            file => file?.len(),
        }
    }

    /// Opens a completed upload, if there is one.
    pub(crate) fn find(&self, media: MediaId) -> io::Result<Option<StoredFile>> {
        match self.disk.open(&stored_path(media)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => {
                let file = file?;
                Ok(Some(StoredFile { len: file.len()?, file }))
            }
        }
    }

    /// Lists up to `count` complete files, in the order of [`list_position`] and from the position `from` on. Also
    /// returns the position of the next one.
    pub(crate) fn page(&self, from: u64, count: usize) -> io::Result<(Vec<MediaId>, Option<u64>)> {
        let names = self.disk.list_dirs(COMPLETED_DIR)?;
        let mut subdirectories: Vec<u8> = names.iter().filter_map(|name| u8::from_str_radix(name, 16).ok()).collect();
        subdirectories.sort_unstable();
        let mut page = Vec::new();
        for last in subdirectories.into_iter().filter(|last| *last >= from.to_be_bytes()[0]) {
            page.extend(self.list(last)?.into_iter().filter(|media| list_position(*media) >= from));
            if page.len() > count {
                break;
            }
        }
        page.sort_unstable_by_key(|media| list_position(*media));
        let next = page.get(count).copied().map(list_position);
        page.truncate(count);
        Ok((page, next))
    }

    /// Lists the complete files whose ids end in the byte `last`.
    pub(crate) fn list(&self, last: u8) -> io::Result<Vec<MediaId>> {
        self.list_ids(&subdirectory(MediaId(last.into())))
    }

    pub(crate) fn list_interrupted(&self) -> io::Result<Vec<MediaId>> {
        self.list_ids(INCOMING_DIR)
    }

    fn list_ids(&self, dir: &str) -> io::Result<Vec<MediaId>> {
        Ok(self.disk.list(dir)?.iter().filter_map(|name| u64::from_str_radix(name, 16).ok()).map(MediaId).collect())
    }

    pub(crate) fn path_of(&self, media: MediaId) -> PathBuf {
        self.root.join(stored_path(media))
    }

    pub(crate) fn remove_interrupted(&self, media: MediaId) -> io::Result<()> {
        self.remove_if_exists(&partial_path(media)).map(drop)
    }

    /// Deletes a file if it exists. Readers that have it open can continue.
    pub(crate) fn remove(&self, media: MediaId) -> io::Result<()> {
        self.remove_interrupted(media)?;
        if self.remove_if_exists(&stored_path(media))? { self.disk.sync_dir(&subdirectory(media)) } else { Ok(()) }
    }

    /// Removes a file if it exists, and returns whether it did.
    fn remove_if_exists(&self, path: &str) -> io::Result<bool> {
        match self.disk.remove(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            removed => removed.map(|()| true),
        }
    }

    /// Returns the free disk space, or `u64::MAX` if the file system does not report it.
    fn free_bytes(&self) -> u64 {
        let disk = rustix::fs::statvfs(&self.root);
        disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }
}

/// An upload in progress. Dropping it marks the upload as interrupted.
pub(crate) struct PartialUpload {
    disk: Arc<dyn Disk>,
    /// The upload's lock. Released only after all file operations are done.
    guard: UploadGuard,
    path: String,
    file: Arc<dyn DataFile>,
    size: u64,
    hash: [u8; 32],
    came: u64,
    seen: Context,
    /// Whether the upload cannot be resumed, as when the data failed to match the declared size or hash.
    is_unfit: bool,
    is_kept: bool,
}

impl PartialUpload {
    /// Appends bytes. Data beyond the declared size is refused before it is written.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), UploadError> {
        let came = self.came + bytes.len() as u64;
        if came > self.size {
            return Err(self.mark_invalid(UploadError::Size { came, announced: self.size }));
        }
        self.file.write_at(bytes, self.came)?;
        self.seen.update(bytes);
        self.came = came;
        Ok(())
    }

    /// The bytes that have been written so far.
    pub(crate) fn received(&self) -> StoredFile {
        StoredFile { file: self.file.clone(), len: self.came }
    }

    /// Has the received part deleted after an interruption, because nobody will resume.
    pub(crate) fn without_resuming(mut self) -> PartialUpload {
        self.is_unfit = true;
        self
    }

    /// Verifies the uploaded file's size and hash, and moves the file to its final location, `stored_path`.
    pub(crate) fn finish(mut self) -> Result<(), UploadError> {
        let media = self.guard.media;
        if self.came != self.size {
            let (came, announced) = (self.came, self.size);
            return Err(self.mark_invalid(UploadError::Size { came, announced }));
        }
        if self.seen.clone().finish().as_ref() != self.hash {
            return Err(self.mark_invalid(UploadError::Hash));
        }
        self.file.sync_data()?;
        self.disk.create_dir(&subdirectory(media))?;
        self.disk.rename(&self.path, &stored_path(media))?;
        self.is_kept = true;
        Ok(self.disk.sync_dir(&subdirectory(media))?)
    }

    fn mark_invalid(&mut self, why: UploadError) -> UploadError {
        self.is_unfit = true;
        why
    }

    /// Truncates the preallocated space, so that the file's length is the number of bytes received.
    fn truncate_to_received(&self) -> io::Result<()> {
        self.file.set_len(self.came)?;
        self.disk.rename(&self.path, &partial_path(self.guard.media))
    }
}

impl Drop for PartialUpload {
    fn drop(&mut self) {
        let left = match () {
            () if self.is_kept => Ok(()),
            () if self.is_unfit || self.came == 0 => self.disk.remove(&self.path),
            () => self.truncate_to_received(),
        };
        if let Err(error) = left {
            tracing::warn!(
                %error,
                path = self.path,
                "cannot clean up a partial upload; it will be removed at the next start"
            );
        }
    }
}

/// A file that was uploaded, or the part of it that has arrived.
#[derive(Clone)]
pub(crate) struct StoredFile {
    file: Arc<dyn DataFile>,
    /// The file's size in bytes.
    pub(crate) len: u64,
}

impl StoredFile {
    pub(crate) fn sha256(&self) -> io::Result<Vec<u8>> {
        Ok(self.digest()?.finish().as_ref().to_vec())
    }

    fn digest(&self) -> io::Result<Context> {
        let mut digest = Context::new(&SHA256);
        for offset in (0..self.len).step_by(CHUNK_BYTES) {
            digest.update(&self.read(offset, CHUNK_BYTES)?);
        }
        Ok(digest)
    }

    /// Reads up to `bytes_max` bytes at offset `from`. The result is short only at the end of the file.
    pub(crate) fn read(&self, from: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; bytes_max.min(self.len.saturating_sub(from) as usize)];
        let mut filled = 0;
        while filled < bytes.len() {
            match self.file.read_at(&mut bytes[filled..], from + filled as u64) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(bytes)
    }
}

/// A file's position in a listing, which is ordered by subdirectory first.
pub(crate) fn list_position(media: MediaId) -> u64 {
    media.0.rotate_right(8)
}

fn media_file_name(media: MediaId) -> String {
    format!("{:016x}", media.0)
}

/// The path of an interrupted upload.
fn partial_path(media: MediaId) -> String {
    format!("{INCOMING_DIR}/{}", media_file_name(media))
}

/// The subdirectory that holds a media file. Files are spread over 256 subdirectories, so that no directory grows
/// large.
fn subdirectory(media: MediaId) -> String {
    format!("{COMPLETED_DIR}/{:02x}", media.0 as u8)
}

/// The path of a complete file, relative to the media directory.
pub fn stored_path(media: MediaId) -> String {
    format!("{}/{}", subdirectory(media), media_file_name(media))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use futures::FutureExt;
    use ring::digest::digest;

    use super::*;

    const MEDIA: MediaId = MediaId(0x0102_0304_0506_0708);

    fn hash(bytes: &[u8]) -> [u8; 32] {
        digest(&SHA256, bytes).as_ref().try_into().unwrap()
    }

    fn begin_upload(directory: &MediaDirectory, size: u64, from: u64) -> Result<PartialUpload, UploadError> {
        let guard = directory.locks.acquire(MEDIA).now_or_never().expect("nobody else is there");
        directory.begin_upload(guard, size, hash(b"a duck"), from)
    }

    fn count_files(root: &Path) -> usize {
        let shelves = std::fs::read_dir(root.join(COMPLETED_DIR)).unwrap();
        let kept: usize =
            shelves.map(|subdirectory| std::fs::read_dir(subdirectory.unwrap().path()).unwrap().count()).sum();
        kept + std::fs::read_dir(root.join(INCOMING_DIR)).unwrap().count()
    }

    #[test]
    fn only_an_upload_with_the_declared_size_and_hash_is_stored() {
        let root = tempfile::tempdir().unwrap();
        let directory = MediaDirectory::open(root.path(), 0).unwrap();
        let begin = |size| begin_upload(&directory, size, 0).unwrap();
        let mut short = begin(6);
        short.append(b"a d").unwrap();
        assert!(matches!(short.finish(), Err(UploadError::Size { came: 3, announced: 6 })));
        let mut long = begin(6);
        long.append(b"a duc").unwrap();
        assert!(matches!(long.append(b"ks"), Err(UploadError::Size { came: 7, .. })));
        drop(long);
        let mut other = begin(6);
        other.append(b"a swan").unwrap();
        assert!(matches!(other.finish(), Err(UploadError::Hash)));
        assert_eq!((count_files(root.path()), directory.find(MEDIA).unwrap().is_none()), (0, true));

        let mut duck = begin(6);
        duck.append(b"a ").unwrap();
        assert!(directory.find(MEDIA).unwrap().is_none(), "half of it is nothing");
        duck.append(b"duck").unwrap();
        duck.finish().unwrap();
        let found = directory.find(MEDIA).unwrap().unwrap();
        assert_eq!((found.len, found.read(2, 100).unwrap()), (6, b"duck".to_vec()));
        directory.remove(MEDIA).unwrap();
        directory.remove(MEDIA).unwrap();
        assert_eq!(found.read(0, 1).unwrap(), b"a", "whoever reads it goes on");
        assert!(directory.find(MEDIA).unwrap().is_none());
    }

    #[test]
    fn an_interrupted_upload_resumes_from_any_received_byte() {
        let root = tempfile::tempdir().unwrap();
        let directory = MediaDirectory::open(root.path(), 0).unwrap();
        let mut half = begin_upload(&directory, 6, 0).unwrap();
        half.append(b"a dog").unwrap();
        drop(half);
        assert_eq!((directory.received_bytes(MEDIA).unwrap(), count_files(root.path())), (5, 1));
        drop(directory);
        let directory = MediaDirectory::open(root.path(), 0).unwrap();
        assert!(matches!(begin_upload(&directory, 6, 6), Err(UploadError::Gap { there: 5 })));
        let mut rest = begin_upload(&directory, 6, 3).unwrap();
        rest.append(b"uck").unwrap();
        rest.finish().unwrap();
        assert_eq!(directory.find(MEDIA).unwrap().unwrap().read(0, 9).unwrap(), b"a duck");
        assert_eq!(count_files(root.path()), 1);
    }

    #[test]
    fn a_partial_upload_is_deleted_once_it_is_invalid_or_abandoned() {
        let root = tempfile::tempdir().unwrap();
        let directory = MediaDirectory::open(root.path(), 0).unwrap();
        let partial_path = || begin_upload(&directory, 6, 0).unwrap().append(b"a dog").unwrap();
        partial_path();
        let mut rest = begin_upload(&directory, 6, 5).unwrap();
        rest.append(b"s").unwrap();
        assert!(matches!(rest.finish(), Err(UploadError::Hash)));
        assert_eq!(count_files(root.path()), 0);
        partial_path();
        directory.remove(MEDIA).unwrap();
        assert_eq!(count_files(root.path()), 0);
    }

    #[test]
    fn startup_removes_partial_uploads_left_by_a_crash() {
        let root = tempfile::tempdir().unwrap();
        let directory = MediaDirectory::open(root.path(), 0).unwrap();
        let mut half = begin_upload(&directory, 6, 0).unwrap();
        half.append(b"a d").unwrap();
        std::mem::forget(half);
        assert_eq!(count_files(root.path()), 1);
        drop(MediaDirectory::open(root.path(), 0).unwrap());
        assert_eq!(count_files(root.path()), 0);
    }

    #[test]
    fn pages_list_every_file_once() {
        let root = tempfile::tempdir().unwrap();
        let directory = MediaDirectory::open(root.path(), 0).unwrap();
        let files = [0x100, 0x201, 0x301, 0x401, 0x1ff].map(MediaId);
        for media in files.into_iter().rev() {
            let guard = directory.locks.acquire(media).now_or_never().unwrap();
            directory.begin_upload(guard, 0, hash(b""), 0).unwrap().finish().unwrap();
        }
        for count in 1..=6 {
            let (mut listed, mut next) = (Vec::new(), Some(0));
            while let Some(from) = next {
                let (page, after) = directory.page(from, count).unwrap();
                assert!((1..=count).contains(&page.len()));
                listed.extend(page);
                next = after;
            }
            assert_eq!(listed, files);
        }
    }

    #[test]
    fn uploads_leave_disk_space_for_the_log() {
        let root = tempfile::tempdir().unwrap();
        let directory = MediaDirectory::open(root.path(), u64::MAX).unwrap();
        assert!(matches!(begin_upload(&directory, 1, 0), Err(UploadError::NoRoom)));
        assert_eq!(count_files(root.path()), 0);
        let directory = MediaDirectory::open(root.path(), 0).unwrap();
        let begun = begin_upload(&directory, 4 << 20, 0).unwrap();
        let taken = std::fs::metadata(root.path().join(&begun.path)).unwrap().blocks() * 512;
        assert!(taken >= 4 << 20, "what is on its way has its room already");
    }
}
