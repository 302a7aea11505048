//! The search index of one replica, as its indexer, its sweep and searches share it.
//!
//! Invariants: the database runs one job at a time, in order of arrival, on a thread of low priority. Such a thread never
//! takes a lock of the shard, so it cannot hold up the log.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{HistoryId, LogIndex};
use rusqlite::InterruptHandle;
use sequencer::{SearchFilesLease, Shard};
use tokio::sync::{Mutex, Notify, Semaphore, watch};

use super::database::{self, Batch, Database, IndexError, Result};
use super::lookup::{Candidates, Lookup};
use crate::scheduling::background::BackgroundThreads;

const LEADER_RETRY_DELAY: Duration = Duration::from_millis(200);
const METRICS_INTERVAL: Duration = Duration::from_secs(1);

/// The parts that all indexes of a node share.
pub(super) struct IndexContext {
    data_dir: PathBuf,
    history: HistoryId,
    threads: BackgroundThreads,
    /// Lets one index at a time do work that takes as long as its file is large.
    long_work: Semaphore,
}

pub(crate) struct ReplicaIndex {
    pub(super) shard: Arc<Shard>,
    context: Arc<IndexContext>,
    /// `None` until the file is open. It is declared before the lease, so that it is closed first.
    database: Arc<Mutex<Option<Database>>>,
    interrupt: parking_lot::Mutex<Option<InterruptHandle>>,
    /// Held to add entries, and throughout a compaction, which would never end beside new entries.
    writing: Mutex<()>,
    /// The log index up to which a lookup finds all records.
    position: watch::Sender<LogIndex>,
    /// Tells the indexer that a search is waiting for it.
    pub(super) hurry: Notify,
    damage: watch::Sender<String>,
    pub(super) lease: SearchFilesLease,
}

/// Ends an index's running statement when it is dropped, so that its replica can stop.
pub(super) struct InterruptOnDrop<'a>(&'a ReplicaIndex);

impl IndexContext {
    pub fn new(data_dir: PathBuf, history: HistoryId) -> io::Result<IndexContext> {
        let count = tokio::runtime::Handle::current().metrics().num_workers().max(2);
        let threads = BackgroundThreads::start("search", count)?;
        Ok(IndexContext { data_dir, history, threads, long_work: Semaphore::new(1) })
    }
}

impl ReplicaIndex {
    pub(super) fn new(context: Arc<IndexContext>, shard: Arc<Shard>, lease: SearchFilesLease) -> ReplicaIndex {
        let (database, interrupt, writing, position, hurry, damage) = Default::default();
        ReplicaIndex { shard, context, database, interrupt, writing, position, hurry, damage, lease }
    }

    /// Waits until the index has the records up to log index `applied`.
    pub async fn until_reached(&self, applied: LogIndex) {
        let has_reached = |position: &LogIndex| {
            if *position < applied {
                self.hurry.notify_one();
            }
            *position >= applied
        };
        self.position.subscribe().wait_for(has_reached).await.expect("the index owns the sender");
    }

    /// Runs a lookup. The result is incomplete if the index fails, or has not reached log index `applied`.
    pub async fn find(self: &Arc<Self>, lookup: Lookup, applied: LogIndex) -> Candidates {
        let index = Arc::clone(self);
        let found = self.with_database(move |database| {
            let is_current = *index.position.borrow() >= applied;
            lookup.run(database).map(|found| Candidates { is_complete: found.is_complete && is_current, ..found })
        });
        found.await.unwrap_or_else(|error| {
            if error.needs_rebuild() {
                self.damage.send_replace(error.to_string());
            }
            Candidates::default()
        })
    }

    pub(super) async fn until_lookup_finds_damage(&self) -> IndexError {
        let mut damage = self.damage.subscribe();
        damage.changed().await.expect("the index owns the sender");
        IndexError::Unusable(damage.borrow().clone())
    }

    /// Opens the file unless it is open, and returns its log position.
    pub(super) async fn open(self: &Arc<Self>) -> Result<LogIndex> {
        let position = self.with_slot(|index, slot| match slot {
            Some(database) => database.position(),
            None => slot
                .insert(Database::open(&index.context.data_dir, index.context.history, index.shard.id())?)
                .position(),
        });
        let position = position.await?;
        // After a restart, a follower may have yet to learn that its last entries are committed.
        while position > self.shard.applied() && self.shard.read_barrier().await.is_err() {
            tokio::time::sleep(LEADER_RETRY_DELAY).await;
        }
        if position > self.shard.applied() {
            return Err(IndexError::Unusable("it is ahead of the log".into()));
        }
        Ok(position)
    }

    /// Closes and deletes the file.
    pub(super) async fn delete(self: &Arc<Self>) -> Result<()> {
        self.publish_position(LogIndex(0));
        metrics::counter!("skein_search_rebuilds_total").increment(1);
        let deleted = self.with_slot(|index, slot| {
            *slot = None;
            let disk = logstore::io::real(&index.context.data_dir);
            Ok(database::remove_files(&*disk, &SearchFilesLease::path(index.shard.id()))?)
        });
        deleted.await
    }

    pub(super) async fn commit(self: &Arc<Self>, batch: Batch) -> Result<()> {
        let _writing = self.writing.lock().await;
        self.with_database(|database| database.commit(batch)).await
    }

    pub(super) fn publish_position(&self, position: LogIndex) {
        self.position.send_replace(position);
    }

    /// Removes the words of deleted entries from the files. Lookups go on, except while the file is copied.
    pub(super) async fn compact(self: &Arc<Self>) -> Result<()> {
        if self.with_database(Database::has_deleted).await? {
            let _turn = self.context.long_work.acquire().await;
            let _writing = self.writing.lock().await;
            self.with_database(|database| database.check_space(1)).await?;
            while self.with_database(Database::merge_step).await? {}
            let replaced = self.with_slot(|_, slot| {
                *slot = Some(slot.take().ok_or(IndexError::Closed)?.replace_with_copy()?);
                Ok(())
            });
            replaced.await?;
        }
        self.with_database(Database::truncate_wal).await
    }

    pub(super) async fn verify(self: &Arc<Self>) -> Result<()> {
        let _turn = self.context.long_work.acquire().await;
        self.with_database(Database::verify).await
    }

    pub(super) async fn with_database<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&Database) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.with_slot(|_, slot| job(slot.as_ref().ok_or(IndexError::Closed)?)).await
    }

    async fn with_slot<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&ReplicaIndex, &mut Option<Database>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (mut slot, index) = (Arc::clone(&self.database).lock_owned().await, Arc::clone(self));
        *self.interrupt.lock() = slot.as_ref().map(|database| database.connection.get_interrupt_handle());
        let job = move || {
            let result = job(&index, &mut slot);
            drop(slot);
            result
        };
        self.context.threads.run(job).await?
    }

    pub(super) fn interrupt_on_drop(&self) -> InterruptOnDrop<'_> {
        InterruptOnDrop(self)
    }

    /// Reports for how long the index has been behind its replica. Never returns.
    pub(super) async fn report_metrics(&self) {
        let (gauge, mut awaited) = (self.lag_gauge(), (self.shard.applied(), tokio::time::Instant::now()));
        loop {
            tokio::time::sleep(METRICS_INTERVAL).await;
            if *self.position.borrow() >= awaited.0 {
                awaited = (self.shard.applied(), tokio::time::Instant::now());
            }
            gauge.set(awaited.1.elapsed().as_secs() as f64);
        }
    }

    fn lag_gauge(&self) -> metrics::Gauge {
        metrics::gauge!("skein_search_behind_seconds", "shard" => self.shard.id().0.to_string())
    }
}

impl Drop for InterruptOnDrop<'_> {
    fn drop(&mut self) {
        self.0.lag_gauge().set(0.0);
        if let Some(statement) = self.0.interrupt.lock().take() {
            statement.interrupt();
        }
    }
}
