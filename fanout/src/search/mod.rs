//! The search indexes of a node: one SQLite FTS5 file for each replica.
//!
//! ```text
//!   log ──▶ indexer ──▶ database ◀── sweep
//!                          └──▶ lookup ──▶ candidates ──▶ the search service reads them from history
//! ```
//!
//! Invariants:
//!
//! - An index only proposes messages. One that is late or damaged may miss a message, but cannot reveal one.
//! - An index is derived from its replica, and is rebuilt if its file is lost.
//! - Nothing on the path of a message waits for an index.

mod database;
mod indexer;
pub(crate) mod lookup;
pub(crate) mod replica;
mod sweep;
mod terms;
pub(crate) mod text;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use logstore::id::ShardId;
use parking_lot::Mutex;
use sequencer::{DoublingDelay, SearchFilesLease, Sequencer, Shard};

use database::IndexError;
use replica::{IndexContext, ReplicaIndex};

/// The first and the longest wait before a failed index is opened again.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));

/// The indexes of this node's replicas.
pub(crate) struct Indexes {
    context: Arc<IndexContext>,
    replicas: Mutex<BTreeMap<ShardId, Weak<ReplicaIndex>>>,
    sweep_every: Duration,
}

impl Indexes {
    /// Keeps an index for every present and future replica. Removed messages leave it within `drop_within`.
    pub fn start(sequencer: &Sequencer, data_dir: PathBuf, drop_within: Duration) -> io::Result<Arc<Indexes>> {
        let indexes = Arc::new(Indexes {
            context: Arc::new(IndexContext::new(data_dir, sequencer.history())?),
            replicas: Mutex::default(),
            sweep_every: (drop_within / 2).max(Duration::from_secs(1)),
        });
        let shared = Arc::clone(&indexes);
        sequencer.for_each_replica(move |shard| Arc::clone(&shared).maintain(shard));
        Ok(indexes)
    }

    /// Returns the index of a shard's replica on this node.
    pub fn of(&self, shard: ShardId) -> Option<Arc<ReplicaIndex>> {
        self.replicas.lock().get(&shard)?.upgrade()
    }

    async fn maintain(self: Arc<Self>, shard: Arc<Shard>) {
        let Some(lease) = SearchFilesLease::take(&shard) else { return };
        let index = Arc::new(ReplicaIndex::new(Arc::clone(&self.context), Arc::clone(&shard), lease));
        let _interrupt = index.interrupt_on_drop();
        self.replicas.lock().insert(shard.id(), Arc::downgrade(&index));
        tokio::select! {
            () = self.run_with_retries(&index) => {}
            () = index.report_metrics() => {}
        }
    }

    async fn run_with_retries(&self, index: &Arc<ReplicaIndex>) {
        let (shard, mut delay) = (&index.shard, DoublingDelay::new(RETRY_DELAYS.0, RETRY_DELAYS.1));
        while let (began, Err(error)) = (Instant::now(), self.run(index).await) {
            if shard.is_stopped() || shard.is_retired() {
                return;
            }
            // An index that cannot be written must not hold up an erasure.
            let is_erasing = shard.read(|state, _| !state.erasures().list().is_empty());
            let rebuild = error.needs_rebuild() || (is_erasing && !matches!(error, IndexError::Read(_)));
            let file = SearchFilesLease::path(shard.id());
            tracing::warn!(shard = shard.id().0, file, %error, rebuild, "the search index failed; will retry");
            if rebuild && let Err(error) = index.delete().await {
                tracing::error!(shard = shard.id().0, %error, "cannot delete the search index");
            }
            if began.elapsed() > RETRY_DELAYS.1 {
                delay.reset();
            }
            tokio::time::sleep(delay.advance()).await;
        }
    }

    /// Runs an index until it fails or its replica stops.
    async fn run(&self, index: &Arc<ReplicaIndex>) -> Result<(), IndexError> {
        let position = index.open().await?;
        tokio::select! {
            ended = indexer::follow(index, position) => ended,
            failed = sweep::run(index, self.sweep_every) => failed,
            error = index.until_lookup_finds_damage() => Err(error),
        }
    }
}

/// Deletes all search indexes of a data directory. No indexer may be running.
pub fn delete_search_indexes(data_dir: &Path) -> io::Result<()> {
    database::remove_files(&*logstore::io::real(data_dir), SearchFilesLease::DIRECTORY)
}
