//! Open exports. Each pins the segments of one consistent snapshot, so their files remain while they are being copied.
//!
//! Invariants:
//!
//! - At most [`EXPORTS_MAX`] exports are open at a time.
//! - An export that is unused for [`EXPORT_IDLE_TIMEOUT`] is closed, and its segments are released.
//! - Only the files in an export's listing can be read.

use std::sync::{Arc, Weak};
use std::time::Duration;

use fanout::{Code, RequestError};
use hashbrown::HashMap;
use logstore::id::TimeMs;
use logstore::segment::Segment;
use logstore::{Manifest, SegmentSet};
use parking_lot::Mutex;
use sequencer::ConsistentSnapshot;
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
    pub sets: Vec<Arc<SegmentSet>>,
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
    Manifest(Vec<u8>),
    Segment(Arc<Segment>),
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
        let sets = cut.sealed().await;
        let content = sets.map(|sets| Arc::new(Content::new(sets))).map_err(RequestError::from);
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
    fn new(sets: Vec<Arc<SegmentSet>>) -> Content {
        let mut files = Vec::new();
        for set in &sets {
            let segments = set.segments().iter().map(|segment| ExportedFile {
                path: segment.path().to_owned(),
                bytes: segment.info().file_bytes,
                source: ExportedFileSource::Segment(segment.clone()),
            });
            files.extend(segments);
            let (path, bytes) = (Manifest::path(set.manifest().shard()), set.manifest().to_bytes());
            files.push(ExportedFile { path, bytes: bytes.len() as u64, source: ExportedFileSource::Manifest(bytes) });
        }
        let places = files.iter().enumerate().map(|(place, file)| (file.path.clone(), place)).collect();
        Content { sets, files, places }
    }

    /// All files of the export.
    pub fn files(&self) -> &[ExportedFile] {
        &self.files
    }

    /// Reads a file at `offset`. The result is short only at the end of the file. Blocks the thread.
    pub fn read(&self, path: &str, offset: u64, bytes: usize) -> Result<Vec<u8>, RequestError> {
        let place = self.places.get(path);
        let place = place.ok_or_else(|| RequestError::new(Code::BadField, format!("{path} is not in this export")))?;
        let file = &self.files[*place];
        let left = usize::try_from(file.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut buffer = vec![0; bytes.min(left)];
        match &file.source {
            ExportedFileSource::Manifest(whole) => {
                let wanted = whole[offset.min(file.bytes) as usize..].iter();
                buffer.iter_mut().zip(wanted).for_each(|(to, from)| *to = *from);
            }
            ExportedFileSource::Segment(segment) => {
                let read = segment.read_file(offset, &mut buffer);
                let read = read.map_err(|error| RequestError::new(Code::Internal, error.to_string()))?;
                buffer.truncate(read);
            }
        }
        Ok(buffer)
    }
}

/// The timestamp of the last log entry that a shard's segment files cover.
pub fn log_time(set: &SegmentSet) -> TimeMs {
    set.manifest().segments().last().map_or(TimeMs(0), |info| info.log_time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_idle_export_expires_and_no_longer_counts_towards_the_limit() {
        let exports = Arc::new(Exports { idle: Duration::from_millis(20), held: Mutex::default() });
        for _ in 0..2 * EXPORTS_MAX {
            while let Err(fault) = exports.begin() {
                assert_eq!(fault.code, Code::Busy);
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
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
