//! The files of a replica's search index, which the search service writes.
//!
//! Invariants:
//!
//! - The files are written only under a [`SearchFilesLease`], and a replica has not stopped until that is returned. So no
//!   file appears after its replica was deleted.
//! - While a file exists, the replica confirms an erasure only after the holder of the lease has.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::{LogIndex, ShardId};
use logstore::io::Disk;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::shard::Shard;

/// The state that a replica shares with the writer of its search index.
#[derive(Default)]
pub(crate) struct SearchFiles {
    lease: Arc<Mutex<()>>,
    clean_upto: AtomicU64,
}

/// The exclusive right to write a replica's search index. Drop it when the replica stops serving.
pub struct SearchFilesLease {
    shard: Arc<Shard>,
    _guard: OwnedMutexGuard<()>,
}

impl SearchFiles {
    /// Lists the paths of a shard's index and its temporary files.
    pub(crate) fn list(disk: &dyn Disk, shard: ShardId) -> io::Result<Vec<String>> {
        let (dir, index) = (SearchFilesLease::DIRECTORY, SearchFilesLease::path(shard));
        let paths = disk.list(dir)?.into_iter().map(|name| format!("{dir}/{name}"));
        Ok(paths.filter(|path| path.starts_with(&index)).collect())
    }

    /// The log index up to which erased words have left the files.
    pub(crate) fn clean_upto(&self) -> LogIndex {
        LogIndex(self.clean_upto.load(Ordering::Acquire))
    }

    pub(crate) async fn until_lease_returned(&self) {
        drop(self.lease.lock().await);
    }
}

impl SearchFilesLease {
    /// The directory of all indexes, in the data directory.
    pub const DIRECTORY: &str = "search";

    /// The path of a shard's index in the data directory. The paths of its temporary files begin with it.
    pub fn path(shard: ShardId) -> String {
        format!("{}/{:05}.sqlite", SearchFilesLease::DIRECTORY, shard.0)
    }

    /// Takes the lease. Returns `None` if it is taken, or the replica has stopped.
    pub fn take(shard: &Arc<Shard>) -> Option<SearchFilesLease> {
        let guard = shard.core.search_files.lease.clone().try_lock_owned().ok()?;
        (!shard.is_stopped()).then(|| SearchFilesLease { shard: shard.clone(), _guard: guard })
    }

    /// Records that no file holds words of the erasures up to log index `upto`, even after a power loss.
    pub fn confirm_erasures(&self, upto: LogIndex) {
        self.shard.core.search_files.clean_upto.fetch_max(upto.0, Ordering::Release);
    }
}
