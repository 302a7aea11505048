//! Open exports. Each pins the segments of one consistent snapshot, so their files remain while they are being copied.
//!
//! Invariants:
//!
//! - At most [`EXPORTS_MAX`] exports are open at a time.
//! - An export that is unused for [`EXPORT_IDLE_TIMEOUT`] is closed, and its segments are released.
//! - Only the files in an export's listing can be read.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fanout::{Code, RequestError};
use hashbrown::HashMap;
use logstore::Manifest;
use parking_lot::Mutex;
use sequencer::{ConsistentSnapshot, ShardFiles, UploadPart};
use tokio::time::Instant;

use skein_protocol::limits::EXPORTS_MAX;
/// Idle timeout of an export. It is longer than any pause that a running export command makes between requests.
const EXPORT_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The data exports that are open on a node.
pub struct Exports {
    idle: Duration,
    held: Mutex<HashMap<u64, Export>>,
}

impl Default for Exports {
    fn default() -> Exports {
        Exports { idle: EXPORT_IDLE_TIMEOUT, held: Mutex::default() }
    }
}

struct Export {
    used: Instant,
    /// The export's files, or the error that prevented them. `None` while the segment files are being written.
    content: Option<Result<Arc<Content>, RequestError>>,
}

/// The files of one snapshot.
pub struct Content {
    /// The segment files of each shard.
    pub shards: Vec<ShardFiles>,
    files: Vec<ExportedFile>,
    places: HashMap<String, usize>,
}

/// One of the files that make up an export (a snapshot of a node's data).
pub struct ExportedFile {
    /// The file's path within a data directory.
    pub path: String,
    /// The file's length in bytes.
    pub bytes: u64,
    source: ExportedFileSource,
}

enum ExportedFileSource {
    Manifest(Bytes),
    /// The segment at `position` in the manifest of the export's shard at `shard`.
    Segment {
        shard: usize,
        position: usize,
    },
}

impl Exports {
    /// Reserves an export id before the costly snapshot is taken.
    pub fn begin(self: &Arc<Self>) -> Result<u64, RequestError> {
        let mut held = self.held.lock();
        if held.len() >= EXPORTS_MAX {
            let what = format!(
                "{EXPORTS_MAX} exports are already open: close one, or wait until one has been idle for 5 minutes"
            );
            return Err(RequestError::later(Code::Busy, what, Duration::from_secs(10)));
        }
        let id = rand::random_range(1..u64::MAX);
        held.insert(id, Export { used: Instant::now(), content: None });
        drop(held);
        tokio::spawn(close_when_idle(Arc::downgrade(self), id));
        Ok(id)
    }

    /// Waits until the snapshot's segment files are written, then attaches them to the export with this `id` so that
    /// they can be read.
    pub async fn fill(&self, id: u64, cut: ConsistentSnapshot) {
        let content = cut.files().await.map(|shards| Arc::new(Content::new(shards))).map_err(RequestError::from);
        if let Some(export) = self.held.lock().get_mut(&id) {
            (export.used, export.content) = (Instant::now(), Some(content));
        }
    }

    /// Returns an export's content, or `None` while its segments are being written.
    pub fn content(&self, id: u64) -> Result<Option<Arc<Content>>, RequestError> {
        let mut held = self.held.lock();
        let export = held.get_mut(&id).ok_or_else(|| {
            RequestError::new(
                Code::BadField,
                "no such export: it was closed, or idle for more than 5 minutes; start a new one",
            )
        })?;
        export.used = Instant::now();
        export.content.clone().transpose()
    }

    /// Releases an export.
    pub fn close(&self, id: u64) {
        let closed = self.held.lock().remove(&id);
        // Dropping the export may delete files, so do it outside the lock.
        drop(closed);
    }
}

/// Closes an export once it has been idle for too long.
async fn close_when_idle(exports: Weak<Exports>, id: u64) {
    loop {
        let Some(exports) = exports.upgrade() else { return };
        let Some(used) = exports.held.lock().get(&id).map(|export| export.used) else { return };
        let idle = exports.idle;
        if used.elapsed() >= idle {
            tracing::info!("closing an export that was idle for 5 minutes");
            return exports.close(id);
        }
        drop(exports);
        tokio::time::sleep_until(used + idle).await;
    }
}

impl Content {
    fn new(shards: Vec<ShardFiles>) -> Content {
        let mut files = Vec::new();
        for (shard, manifest) in shards.iter().map(ShardFiles::manifest).enumerate() {
            files.extend(manifest.segments().iter().enumerate().map(|(position, info)| ExportedFile {
                path: info.path(),
                bytes: info.file_bytes,
                source: ExportedFileSource::Segment { shard, position },
            }));
            let (path, bytes) = (Manifest::path(manifest.shard()), Bytes::from(manifest.to_bytes()));
            files.push(ExportedFile { path, bytes: bytes.len() as u64, source: ExportedFileSource::Manifest(bytes) });
        }
        let places = files.iter().enumerate().map(|(place, file)| (file.path.clone(), place)).collect();
        Content { shards, files, places }
    }

    /// All files of the export.
    pub fn files(&self) -> &[ExportedFile] {
        &self.files
    }

    /// Has a segment's replica send a part of it to an object store. See [`ShardFiles::upload_segment`].
    pub(crate) async fn upload(&self, path: &str, part: UploadPart) -> Result<Option<String>, RequestError> {
        match self.places.get(path).map(|place| &self.files[*place].source) {
            Some(ExportedFileSource::Segment { shard, position }) => {
                self.shards[*shard].upload_segment(*position, part).await
            }
            _ => Err(RequestError::new(Code::BadField, format!("{path} is not a segment of this export"))),
        }
    }

    /// Reads a file at `offset`. The result is short only at the end of the file.
    pub async fn read(&self, path: &str, offset: u64, bytes: usize) -> Result<Bytes, RequestError> {
        let place = self.places.get(path);
        let place = place.ok_or_else(|| RequestError::new(Code::BadField, format!("{path} is not in this export")))?;
        match &self.files[*place].source {
            ExportedFileSource::Manifest(whole) => {
                let rest = whole.slice(offset.min(whole.len() as u64) as usize..);
                Ok(rest.slice(..bytes.min(rest.len())))
            }
            ExportedFileSource::Segment { shard, position } => {
                self.shards[*shard].read_segment(*position, offset, bytes).await.map_err(read_error)
            }
        }
    }
}

/// Keeps the details of a failed read of a local file, since the caller is an administrator.
fn read_error(error: sequencer::Error) -> RequestError {
    match error {
        sequencer::Error::Log(error) => RequestError::new(Code::Internal, error.to_string()),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use skein_test_support::wait_for;

    use super::*;

    #[tokio::test]
    async fn an_idle_export_expires_and_no_longer_counts_towards_the_limit() {
        let exports = Arc::new(Exports { idle: Duration::from_millis(20), held: Mutex::default() });
        for _ in 0..2 * EXPORTS_MAX {
            let begin = async || exports.begin().inspect_err(|fault| assert_eq!(fault.code, Code::Busy)).is_ok();
            wait_for("an export to expire", begin).await;
        }
    }

    #[tokio::test]
    async fn exports_are_limited_in_number_and_closing_one_makes_room() {
        let exports = Arc::new(Exports::default());
        let ids: Vec<_> = (0..EXPORTS_MAX).map(|_| exports.begin().unwrap()).collect();
        assert_eq!(exports.begin().unwrap_err().code, Code::Busy);
        assert!(exports.content(ids[0]).unwrap().is_none(), "its segments are not made");
        exports.close(ids[0]);
        assert_eq!(exports.content(ids[0]).err().unwrap().code, Code::BadField);
        assert!(exports.begin().is_ok());
    }
}
