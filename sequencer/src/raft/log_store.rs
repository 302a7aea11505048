//! openraft's log storage, implemented on the journal that all shards of a node share.
//!
//! Invariants: an entry is readable when `append` returns and durable when its callback fires. A vote, truncation or
//! purge is durable once awaited. Nothing here blocks an async worker.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use logstore::id::{LogId, LogIndex, ShardId};
use logstore::{Completion, Entry, EntryKind, Journal, Vote};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use tokio::sync::oneshot;

use crate::raft::application::Application;
use crate::raft::checkpoint::Checkpoint;
use crate::raft::lost_entries::LostEntries;
use crate::raft::membership::{StoredVote, decode_membership, encode_membership};
use crate::raft::replica_id::stored_generation;
use crate::raft::types::{
    Payload, RaftEntry, RaftLogId, RaftPayload, RaftVote, TypeConfig, log_id_from_raft, log_index_from_raft,
    raft_log_id_of,
};
use crate::runtime;

/// Maximum bytes of entries per read, and hence per request to a follower.
const READ_BYTES_MAX: usize = 1 << 20;

/// One shard's Raft log, stored in the shared journal. Cloning is cheap, and log readers are clones.
#[derive(Clone)]
pub(crate) struct LogStore {
    journal: Journal,
    core: Arc<dyn Application>,
    owed: Arc<LostEntries>,
    /// The replica's generation, which distinguishes it from earlier replicas with the same node id. It is stored with
    /// every vote.
    generation: u32,
    appended_bytes: metrics::Counter,
}

impl LogStore {
    /// Creates the log store for the shard whose state machine is `core`.
    pub(crate) fn new(journal: Journal, core: Arc<dyn Application>) -> LogStore {
        let owed = LostEntries::load(&journal, core.shard());
        core.on_synced(journal.last_index(core.shard()));
        let generation = stored_generation(&journal.shard_log(core.shard())).unwrap_or(0);
        let appended_bytes = metrics::counter!("skein_journal_entry_bytes_total");
        LogStore { journal, core, owed, generation, appended_bytes }
    }

    /// The tracker of entries that this replica acknowledged and has since lost.
    pub(crate) fn lost_entries(&self) -> &Arc<LostEntries> {
        &self.owed
    }

    /// Ensures that the Raft log reaches at least the last entry that the segment files cover (the checkpoint). The log
    /// may be shorter if the node crashed after installing segments from another replica, but before the journal
    /// recorded that.
    pub(crate) async fn align_with_checkpoint(&self, checkpoint: &Checkpoint) -> io::Result<()> {
        let (sealed, last) = (log_id_from_raft(&checkpoint.sealed), self.journal.last_index(self.shard()));
        if last >= sealed.index {
            return Ok(());
        }
        self.run_until_durable(|journal, shard, done| journal.purge(shard, sealed, done)).await
    }

    fn shard(&self) -> ShardId {
        self.core.shard()
    }

    /// Runs one journal operation and waits until it is durable.
    async fn run_until_durable(&self, start: impl FnOnce(&Journal, ShardId, Completion)) -> io::Result<()> {
        run_until_durable(|done| start(&self.journal, self.shard(), done)).await
    }

    /// Clips `range` to the entries that the log holds.
    fn clip_to_stored_range(&self, range: impl RangeBounds<u64>) -> Range<LogIndex> {
        let log = self.journal.shard_log(self.shard());
        let Some((first, last)) = log.first.zip(log.last) else { return LogIndex(1)..LogIndex(1) };
        let (from, to) = to_log_range(range);
        from.max(first)..to.min(last.index.next())
    }

    /// Reads entries from the start of `range`, up to about `bytes_max` bytes in total, and always at least one entry.
    async fn read(&self, range: Range<LogIndex>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        if let Some(entries) = self.journal.read_cached(self.shard(), range.clone(), bytes_max) {
            return Ok(entries);
        }
        let (journal, shard) = (self.journal.clone(), self.shard());
        runtime::blocking(move || journal.read(shard, range, bytes_max)).await?.map_err(io::Error::other)
    }

    /// Streams all log entries in `range`, reading them in batches on demand.
    fn stream(&self, range: Range<LogIndex>) -> impl Stream<Item = io::Result<RaftEntry>> + Send + use<> {
        let walk = EntryCursor { log: self.clone(), rest: range, read: VecDeque::new() };
        stream::unfold(walk, async |mut walk| walk.next().await.map(|item| (item, walk)))
    }
}

/// The state of an entry stream: buffered entries and the unread range.
struct EntryCursor {
    log: LogStore,
    rest: Range<LogIndex>,
    read: VecDeque<Entry>,
}

impl EntryCursor {
    async fn next(&mut self) -> Option<io::Result<RaftEntry>> {
        if self.read.is_empty() && !self.rest.is_empty() {
            match self.log.read(self.rest.clone(), READ_BYTES_MAX).await {
                Ok(entries) => self.buffer_entries(entries),
                Err(error) => return Some(self.end_with_error(error)),
            }
        }
        self.read.pop_front().map(raft_entry)
    }

    fn buffer_entries(&mut self, entries: Vec<Entry>) {
        self.rest.start = entries.last().map_or(self.rest.end, |last| last.id.index.next());
        self.read = entries.into();
    }

    fn end_with_error(&mut self, error: io::Error) -> io::Result<RaftEntry> {
        self.rest.start = self.rest.end;
        Err(error)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<RaftEntry>> {
        let mut entries = std::pin::pin!(self.stream(self.clip_to_stored_range(range)));
        let mut all = Vec::new();
        while let Some(entry) = entries.next().await {
            all.push(entry?);
        }
        Ok(all)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        let entries = self.read(self.clip_to_stored_range(start..end), READ_BYTES_MAX).await?;
        entries.into_iter().map(raft_entry).collect()
    }

    /// Streams entries to the state machine. Entries in memory are returned without waiting.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<RaftEntry>> + OptionalSend {
        self.stream(self.clip_to_stored_range(range))
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        let Some(vote) = self.journal.shard_log(self.shard()).vote else { return Ok(None) };
        let kept = StoredVote::decode(&vote.0);
        kept.map(|kept| Some(kept.vote))
            .ok_or_else(|| invalid_data_error(self.shard(), "cannot decode the stored Raft vote"))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let log = self.journal.shard_log(self.shard());
        let purged = log.purged.map(raft_log_id_of);
        let last = log.last.map(raft_log_id_of);
        Ok(LogState { last_log_id: last.or(purged), last_purged_log_id: purged })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let owed = self.owed.recovery_target_position();
        let vote = Vote(StoredVote { vote: *vote, owed, generation: self.generation }.encode());
        self.run_until_durable(|journal, shard, done| journal.save_vote(shard, vote, done)).await
    }

    /// Saves the committed log id without waiting for a sync. If the saved id is stale, a restarted replica learns the
    /// current commit position after the next election.
    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        self.journal.save_committed(self.shard(), committed.as_ref().map(log_id_from_raft));
        Ok(())
    }

    /// Returns the saved id of the last committed entry, capped at the end of the log. After a crash, the saved id may
    /// be above the last entry that reached the disk.
    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        let log = self.journal.shard_log(self.shard());
        Ok(clamp_committed_to_log_end(log.committed, log.last).map(raft_log_id_of))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().map(journal_entry).collect();
        self.appended_bytes.increment(entries.iter().map(|entry| entry.payload.len() as u64).sum());
        self.core.clone().on_appended(&entries);
        let (core, last) = (self.core.clone(), entries.last().map(|last| last.id.index));
        let synced = move |result: io::Result<()>| {
            if let (Ok(()), Some(last)) = (&result, last) {
                core.on_synced(last);
            }
            callback.io_completed(result);
        };
        self.journal.append(self.shard(), entries, Box::new(synced));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        let last = last.as_ref().map(log_id_from_raft);
        self.core.on_truncated(last.map_or(LogIndex(0), |id| id.index));
        self.run_until_durable(|journal, shard, done| journal.truncate_after(shard, last, done)).await
    }

    async fn purge(&mut self, upto: RaftLogId) -> io::Result<()> {
        let upto = log_id_from_raft(&upto);
        self.run_until_durable(|journal, shard, done| journal.purge(shard, upto, done)).await
    }
}

/// Starts a journal operation and waits until it is durable.
pub(crate) async fn run_until_durable(start: impl FnOnce(Completion)) -> io::Result<()> {
    let (done, wait) = oneshot::channel();
    start(Box::new(move |result| drop(done.send(result))));
    wait.await.map_err(|_| io::Error::other("the journal has stopped"))?
}

/// Limits the committed position to the end of the log: returns whichever of the log ids `committed` and `last` has the
/// lower index.
fn clamp_committed_to_log_end(committed: Option<LogId>, last: Option<LogId>) -> Option<LogId> {
    let (committed, last) = (committed?, last?);
    Some(if committed.index <= last.index { committed } else { last })
}

/// Converts a range of openraft indexes to a half-open range of log indexes.
fn to_log_range(range: impl RangeBounds<u64>) -> (LogIndex, LogIndex) {
    let from = match range.start_bound() {
        Bound::Included(i) => log_index_from_raft(*i),
        Bound::Excluded(i) => log_index_from_raft(*i).next(),
        Bound::Unbounded => LogIndex(1),
    };
    let to = match range.end_bound() {
        Bound::Included(i) => log_index_from_raft(*i).next(),
        Bound::Excluded(i) => log_index_from_raft(*i),
        Bound::Unbounded => LogIndex(u64::MAX),
    };
    (from, to)
}

/// Converts an openraft entry to the journal's entry type.
pub(crate) fn journal_entry(entry: RaftEntry) -> Entry {
    let id = log_id_from_raft(&entry.log_id);
    match entry.payload {
        RaftPayload::Blank => Entry { id, kind: EntryKind::Blank, payload: bytes::Bytes::new() },
        RaftPayload::Normal(Payload(payload)) => Entry { id, kind: EntryKind::Normal, payload },
        RaftPayload::Membership(m) => Entry { id, kind: EntryKind::Membership, payload: encode_membership(&m) },
    }
}

/// Converts a journal entry to openraft's entry type.
pub(crate) fn raft_entry(entry: Entry) -> io::Result<RaftEntry> {
    let payload =
        match entry.kind {
            EntryKind::Blank => RaftPayload::Blank,
            EntryKind::Normal => RaftPayload::Normal(Payload(entry.payload)),
            EntryKind::Membership => RaftPayload::Membership(decode_membership(&entry.payload).ok_or_else(|| {
                io::Error::other(format!("entry {}: cannot decode the Raft membership", entry.id.index))
            })?),
        };
    Ok(RaftEntry { log_id: raft_log_id_of(entry.id), payload })
}

fn invalid_data_error(shard: ShardId, what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("shard {shard}: {what}"))
}
