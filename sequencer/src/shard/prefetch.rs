//! Drives a shard's prefetching. While a log entry is being committed, the state rows that it will need are loaded into
//! memory.
//!
//! Invariants: rows are read on blocking threads. An entry is applied only when all its rows are in memory. A failed
//! read is retried while its entry waits. As long as every row is in memory and the dedup window has no sealed ids,
//! the cost is two comparisons per entry.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use logstore::id::LogIndex;
use logstore::{Entry, EntryKind};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::raft::{application, state_machine};
use crate::shard::core::ShardCore;
use crate::state::ShardState;
use crate::store::{LoadJob, Prefetch, StateSource};
use crate::tail::TailBatch;
use crate::{Error, runtime};

/// Maximum bytes of state rows pinned in memory for unapplied entries. Two full entries of sent messages need far less.
const PINNED_BYTES_MAX: usize = 64 << 20;
/// Delay before a failed read is retried.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Loads the state rows that log entries need before they are applied, and notifies the tasks that wait for those rows.
pub(crate) struct RowPrefetcher {
    source: Arc<dyn StateSource>,
    stage: Mutex<PrefetchState>,
    loaded: Notify,
}

struct PrefetchState {
    prefetch: Prefetch,
}

impl RowPrefetcher {
    /// Creates a prefetcher that loads state rows from `source`.
    pub(crate) fn new(source: Arc<dyn StateSource>) -> RowPrefetcher {
        let prefetch = Prefetch::new(source.clone(), PINNED_BYTES_MAX);
        RowPrefetcher { source, stage: Mutex::new(PrefetchState { prefetch }), loaded: Notify::new() }
    }

    /// Whether the leader may append more entries. It may if the state rows that are pinned in memory for entries not
    /// yet applied are within their size limit.
    pub(crate) fn has_room(&self) -> bool {
        self.source.is_empty() || self.stage.lock().prefetch.has_room()
    }

    /// Unpins the rows that were kept in memory for the entry at `index`, which has now been applied.
    pub(crate) fn applied(&self, index: LogIndex, state: &mut ShardState) {
        if !self.source.is_empty() {
            self.stage.lock().prefetch.applied(index, state);
        }
    }

    /// Called when the log was truncated after index `last`. Releases the state rows that were pinned in memory for the
    /// removed entries.
    pub(crate) fn truncated(&self, last: LogIndex, state: &mut ShardState) {
        self.stage.lock().prefetch.truncate(last.next(), state);
    }

    /// Marks the row reads in progress as stale. Called when the state in segment files has changed, after which rows
    /// may be evicted from memory.
    pub(crate) fn sealed_changed(&self) {
        if !self.source.is_empty() {
            self.stage.lock().prefetch.sealed_changed();
        }
    }

    /// The source from which state rows are loaded when they are not in memory.
    pub(crate) fn source(&self) -> &Arc<dyn StateSource> {
        &self.source
    }

    fn next_load(&self) -> Option<LoadJob> {
        self.stage.lock().prefetch.next_load()
    }
}

impl ShardCore {
    /// Starts loading the state rows that newly appended log entries will need. Appending must never wait for the state
    /// lock. So if another entry is being applied under that lock, this does nothing, and [`ShardCore::ready`] loads
    /// the rows later.
    pub(crate) fn prefetch_rows(self: &Arc<Self>, entries: &[Entry]) {
        if self.prefetcher().source.is_empty() {
            return;
        }
        let Some(looked) = self.try_read() else { return };
        if looked.0.is_whole() {
            return;
        }
        let commands = entries.iter().filter(|entry| entry.kind == EntryKind::Normal);
        let mut stage = self.prefetcher().stage.lock();
        commands.for_each(|entry| stage.prefetch.append(entry.id.index, &entry.payload, &looked.0));
        drop((stage, looked));
        self.spawn_loads();
    }

    /// Applies an entry as soon as all the state rows that it needs are in memory. A row that had to be loaded is
    /// pinned in memory, so each attempt gets further than the last.
    pub(crate) async fn apply_when_ready(
        self: &Arc<Self>,
        index: LogIndex,
        payload: &Bytes,
    ) -> crate::Result<Arc<TailBatch>> {
        let application: Arc<dyn application::Application> = self.clone();
        state_machine::apply_when_ready(&application, index, payload).await
    }

    /// Waits until all the state rows and message ids that the log entry uses are in memory.
    pub(super) async fn ready(self: &Arc<Self>, index: LogIndex, payload: &Bytes) {
        loop {
            let mut loaded = std::pin::pin!(self.prefetcher().loaded.notified());
            loaded.as_mut().enable();
            if self.is_ready(index, payload) {
                return;
            }
            self.spawn_loads();
            let lookups = self.read().0.id_lookups(payload);
            if lookups.is_empty() {
                loaded.await;
            } else if let Err(error) = self.load_ids(lookups).await {
                tracing::error!(shard = self.shard().0, %error, "cannot read message ids from segment files; will retry");
                runtime::sleep(RETRY_AFTER).await;
            }
        }
    }

    /// Whether all state rows needed to apply a log entry are in memory. Starts loading the missing ones.
    fn is_ready(&self, index: LogIndex, payload: &Bytes) -> bool {
        let looked = self.read();
        looked.0.has_rows_in_memory(payload) || self.prefetcher().stage.lock().prefetch.ready(index, payload, &looked.0)
    }

    /// Like [`ShardCore::ready`], on the calling thread. If this fails, the shard is unusable.
    pub(crate) fn ready_blocking(&self, index: LogIndex, payload: &Bytes) -> crate::Result<()> {
        while !self.is_ready(index, payload) {
            while let Some(job) = self.prefetcher().next_load() {
                let loaded = job.run().map_err(|source| Error::SealedState { shard: self.shard(), source })?;
                self.with_state(|state| self.prefetcher().stage.lock().prefetch.complete(loaded, state));
            }
            let lookups = self.read().0.id_lookups(payload);
            self.load_ids_blocking(&lookups)?;
        }
        Ok(())
    }

    /// Starts every pending read of state rows from disk that is ready to run.
    fn spawn_loads(self: &Arc<Self>) {
        while let Some(job) = self.prefetcher().next_load() {
            runtime::spawn_unboxed(self.clone().run_load(job));
        }
    }

    async fn run_load(self: Arc<Self>, job: LoadJob) {
        let read = runtime::blocking_unboxed(move || (job.run(), job)).await;
        match read {
            Ok((Ok(loaded), _)) => {
                self.with_state(|state| self.prefetcher().stage.lock().prefetch.complete(loaded, state));
            }
            Ok((Err(error), job)) => {
                tracing::error!(shard = self.shard().0, %error, "cannot read state rows from segment files; will retry");
                self.repairs().wake();
                runtime::sleep(RETRY_AFTER).await;
                self.prefetcher().stage.lock().prefetch.failed(job);
            }
            // The async runtime is shutting down, so no task is waiting for the result.
            Err(_) => return,
        }
        self.spawn_loads();
        self.prefetcher().loaded.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicU32, Ordering};

    use logstore::id::{Bucket, HistoryId, LogId, NodeId, ShardId, Term, TimeMs, UserId};

    use super::*;
    use crate::state::{Brought, Key, Missing, UserRow};
    use crate::store::{Row, Scanned};
    use crate::{Batch, Command, Outcome, Refusal};

    /// A state source that holds one account row. Every second read of that row fails.
    struct FlakySource {
        reads: AtomicU32,
    }

    impl StateSource for FlakySource {
        fn is_empty(&self) -> bool {
            false
        }

        fn generation(&self) -> u64 {
            1
        }

        fn scan(&self, _prefix: &[u8], _after: Option<&[u8]>, _rows_max: usize) -> io::Result<Scanned> {
            unreachable!("nobody asks who is where")
        }

        fn may_contain(&self, key: &Key) -> bool {
            matches!(key, Key::User(_))
        }

        fn load(&self, key: &Key) -> io::Result<Option<Row>> {
            std::thread::sleep(Duration::from_millis(5));
            if self.reads.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
                return Err(io::Error::other("a sector that reads at the second try"));
            }
            let row = UserRow {
                person: None,
                access: None,
                name: "below".to_string(),
                password_phc: String::new(),
                created: TimeMs(1),
                sessions: Vec::new(),
                sign_outs: 0,
            };
            Ok((*key == Key::User(UserId(7))).then_some(Row::User(row)))
        }
    }

    fn payload(command: Command) -> Bytes {
        Batch { time: TimeMs(1_800_000_000_000), commands: vec![command] }.encode()
    }

    fn open_session(user: u64) -> Bytes {
        let expires = TimeMs(1_900_000_000_000);
        let (user, refresh_hash) = (UserId(user), [0; 32]);
        payload(Command::OpenSession { user, session: 1, refresh_hash, expires, password: None })
    }

    fn entry(index: u64, payload: &Bytes) -> Entry {
        let id = LogId { term: Term(1), leader: NodeId(0), index: LogIndex(index) };
        Entry { id, kind: EntryKind::Normal, payload: payload.clone() }
    }

    /// Creates a shard whose state source is a `FlakySource`, and returns the source, the shard and its first entry.
    fn shard_with_flaky_source() -> (Arc<FlakySource>, Arc<ShardCore>, Bytes) {
        let source = Arc::new(FlakySource { reads: AtomicU32::new(0) });
        let core = Arc::new(ShardCore::new(ShardId(0), source.clone(), 1 << 20, 1 << 20));
        let table = vec![(Bucket(0), Bucket(u16::MAX), ShardId(0))];
        (source, core, payload(Command::Init { history: HistoryId(1), incarnation: 1, table_epoch: 1, table }))
    }

    #[tokio::test]
    async fn a_row_evicted_just_before_apply_is_loaded_again() {
        let ((_, core, init), known) = (shard_with_flaky_source(), open_session(7));
        core.apply_when_ready(LogIndex(1), &init).await.unwrap();
        // The row is loaded for a later entry, which a new leader truncates.
        core.ready(LogIndex(3), &known).await;
        assert!(core.is_ready(LogIndex(2), &known));
        core.with_state(|state| state.keep_at_most(0));
        core.truncated(LogIndex(2));
        assert!(core.try_apply(LogIndex(2), &known).is_none());
        assert_eq!(core.apply_when_ready(LogIndex(2), &known).await.unwrap().applied.outcomes, [Outcome::Session]);
    }

    #[tokio::test]
    async fn an_entry_waits_for_its_rows_even_when_reads_fail() {
        let (source, core, init) = shard_with_flaky_source();
        let (known, unknown) = (open_session(7), open_session(8));
        core.prefetch_rows(&[entry(1, &init), entry(2, &known)]);
        let mut outcomes = Vec::new();
        // The third entry is read from the log, as after a restart, so its rows were not prefetched when it was
        // appended.
        for (index, payload) in [(1, &init), (2, &known), (3, &unknown)] {
            outcomes.extend(core.apply_when_ready(LogIndex(index), payload).await.unwrap().applied.outcomes.clone());
        }
        assert_eq!(outcomes, [Outcome::Done, Outcome::Session, Outcome::Refused(Refusal::NoSuchUser)]);
        assert_eq!(source.reads.load(Ordering::Relaxed), 4);
        assert_eq!(core.prefetcher().stage.lock().prefetch.pinned_bytes(), 0);
    }

    #[test]
    fn rows_loaded_for_a_read_are_cached_unless_a_newer_row_may_have_been_evicted() {
        for (released, is_kept) in [(1, true), (2, false)] {
            let (key, below) = (Key::User(UserId(7)), Arc::new(FlakySource { reads: AtomicU32::new(1) }));
            let (mut state, mut brought) = (ShardState::above(ShardId(0), below.clone()), Brought::default());
            brought.bring(Missing { rows: vec![key.clone()], ..Missing::default() }, &*below).unwrap();
            state.release_published(released);
            state.cache_loaded_rows(brought);
            assert_eq!(state.is_near(&key), is_kept);
        }
    }
}
