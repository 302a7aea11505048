//! Follows a replica's log, and adds its messages to the search index.
//!
//! The tail, or the segment directories if the index is further behind, only say which records are new. The records are
//! read as history, which leaves out what has been removed. Unlike a webhook's follower, this one runs on every replica,
//! keeps its position in the index, and takes imported records too.
//!
//! Invariant: every version of a message is indexed, because a former member sees an older one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{ConversationId, ConversationName, LogIndex, SeqId};
use logstore::segment::DirectoryRow;
use logstore::{RecordKind, SegmentSet};
use sequencer::state::EditBody;
use sequencer::{Record, TailStep};
use tokio::time::timeout;

use super::database::{Batch, Database, Result, Version};
use super::replica::ReplicaIndex;
use crate::read::directory::stream_segment_directory_rows;
use crate::scheduling::yielding::yield_now;

/// How long records are collected for one transaction, unless a search is waiting.
const COLLECT_FOR: Duration = Duration::from_millis(250);
/// A log that is idle for this long gives the disk space of SQLite's write-ahead log back.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// A transaction is committed once it has this many versions, or bytes of them.
const BATCH_VERSIONS: usize = 2000;
const BATCH_BYTES: usize = 256 << 10;
/// Maximum number of records in one read. The shard applies no entry while they are being located.
const READ_RECORDS_MAX: usize = 256;

/// A conversation, with the first and last of its new records.
type NewRecords = (ConversationId, SeqId, SeqId);

struct Indexer<'a> {
    index: &'a Arc<ReplicaIndex>,
    /// The log index up to which all records are in the index or in `versions`.
    position: LogIndex,
    /// The log index of the last erasure that was confirmed.
    erased_upto: LogIndex,
    versions: Vec<Version>,
    bytes: usize,
}

/// Indexes the records after `position`, until the replica stops.
pub(super) async fn follow(index: &Arc<ReplicaIndex>, position: LogIndex) -> Result<()> {
    let mut indexer = Indexer { index, position, erased_upto: LogIndex(0), versions: Vec::new(), bytes: 0 };
    indexer.commit().await?;
    while wait_for_entries(index, indexer.position).await? {
        indexer.add_new_entries().await?;
        indexer.commit().await?;
        let _ = timeout(COLLECT_FOR, index.hurry.notified()).await;
    }
    Ok(())
}

/// Waits until an entry after `position` is applied. Returns false if the replica has stopped.
async fn wait_for_entries(index: &Arc<ReplicaIndex>, position: LogIndex) -> Result<bool> {
    let mut tail = index.shard.tail(position);
    if let Ok(step) = timeout(IDLE_AFTER, tail.next()).await {
        return Ok(step.is_some());
    }
    index.with_database(Database::truncate_wal).await?;
    Ok(tail.next().await.is_some())
}

impl Indexer<'_> {
    async fn add_new_entries(&mut self) -> Result<()> {
        let (mut tail, applied) = (self.index.shard.tail(self.position), self.index.shard.applied());
        let (mut ranges, mut upto) = (BTreeMap::new(), self.position);
        while upto < applied
            && let Some(step) = tail.try_next()
        {
            let TailStep::Batches(batches) = step else { return self.catch_up().await };
            for batch in batches {
                for head in batch.applied.imported.iter().chain(&batch.applied.records).map(|record| &record.head) {
                    let (first, last) = ranges.entry(head.conversation).or_insert((head.seq, head.seq));
                    (*first, *last) = (head.seq.min(*first), head.seq.max(*last));
                }
                upto = batch.applied.index;
            }
            yield_now().await;
        }
        for (conversation, (first, last)) in ranges {
            self.add_records((conversation, first, last)).await?;
        }
        self.position = upto;
        Ok(())
    }

    /// Indexes the segments one at a time, so that replaced files are not kept for long, and then the unsealed records.
    async fn catch_up(&mut self) -> Result<()> {
        loop {
            let (sealed, next_end, unsealed, applied) = self.index.shard.read(|state, records| {
                let mut ends = records.sealed().segments().iter().map(|segment| segment.span().upto);
                let next_end = ends.find(|end| *end > self.position);
                let unsealed = if next_end.is_none() { records.stretches_above(self.position) } else { Vec::new() };
                (Arc::clone(records.sealed()), next_end, unsealed, state.applied())
            });
            let Some(end) = next_end else {
                for records in unsealed {
                    self.add_records(records).await?;
                }
                self.position = applied;
                return Ok(());
            };
            self.add_segment(sealed, end).await?;
            self.position = end;
        }
    }

    /// Indexes the segment that ends at log index `end`.
    async fn add_segment(&mut self, sealed: Arc<SegmentSet>, end: LogIndex) -> Result<()> {
        let mut directory = stream_segment_directory_rows(sealed, self.position);
        while let Some(rows) = directory.recv().await.transpose()? {
            if rows.iter().all(|row| row.last_index > end) {
                break;
            }
            let unindexed = move |database: &Database| rows.iter().map(|row| unindexed_part(database, row)).collect();
            for records in self.index.with_database::<Vec<_>>(unindexed).await? {
                self.add_records(records).await?;
            }
        }
        Ok(())
    }

    async fn add_records(&mut self, (conversation, mut next, last): NewRecords) -> Result<()> {
        if matches!(conversation.name(), Some(ConversationName::System(_))) {
            return Ok(());
        }
        while next <= last {
            let records = self.read((conversation, next, last)).await?;
            next = match records.last() {
                Some(record) => record.head.seq.next(),
                None => self.first_untrimmed(conversation).await?.filter(|first| *first > next).unwrap_or(last.next()),
            };
            for record in records {
                if let Some(version) = self.version_in(record).await? {
                    self.bytes += version.body.len();
                    self.versions.push(version);
                }
            }
            if self.versions.len() >= BATCH_VERSIONS || self.bytes >= BATCH_BYTES {
                self.commit().await?;
            }
            yield_now().await;
        }
        Ok(())
    }

    /// Reads the first records of a range. It judges expiry by confirmed time, because messages that a wrong clock has
    /// expired come back.
    async fn read(&self, (conversation, first, last): NewRecords) -> Result<Vec<Record>> {
        let shard = &self.index.shard;
        let now = shard.read(|state, _| state.confirmed_time());
        Ok(shard.history_at(now, conversation, (first, last), READ_RECORDS_MAX, BATCH_BYTES).await?)
    }

    async fn first_untrimmed(&self, conversation: ConversationId) -> Result<Option<SeqId>> {
        Ok(self.index.shard.look(|state, _| Some(state.any_conversation(conversation)?.floor().before)).await?)
    }

    /// Returns the version of a message that a record holds, if any.
    async fn version_in(&self, Record { head, body }: Record) -> Result<Option<Version>> {
        if head.kind != RecordKind::EDIT {
            let is_message = head.kind.is_countable() && !body.is_empty();
            return Ok(is_message.then_some(Version { message: head, record: head.seq, kind: head.kind, body }));
        }
        let Some(EditBody { seq, kind, content }) = EditBody::decode(&body) else { return Ok(None) };
        let message = self.read((head.conversation, seq, seq)).await?.pop().filter(|_| seq < head.seq);
        Ok(message.map(|message| Version {
            message: message.head,
            record: head.seq,
            kind,
            body: body.slice_ref(content),
        }))
    }

    /// Stores the collected versions, and carries out new erasures.
    async fn commit(&mut self) -> Result<()> {
        let (erasures, level) = self.index.shard.read(|state, _| (state.erasures().clone(), state.level()));
        let erasing = erasures.list().iter().map(|erasure| erasure.upto).max().filter(|upto| *upto > self.erased_upto);
        if !self.versions.is_empty() || erasing.is_some() {
            let versions = std::mem::take(&mut self.versions);
            self.bytes = 0;
            self.index.commit(Batch { versions, position: self.position, erasures, level }).await?;
        }
        self.index.publish_position(self.position);
        if let Some(upto) = erasing {
            self.index.compact().await?;
            self.index.lease.confirm_erasures(upto);
            self.erased_upto = upto;
        }
        Ok(())
    }
}

/// Returns a conversation's records in a segment, without those that were indexed before an interruption or a merge.
fn unindexed_part(database: &Database, row: &DirectoryRow) -> Result<NewRecords> {
    let indexed = database.conversation(row.conversation)?.map_or(SeqId(0), |known| known.last_seq);
    Ok((row.conversation, row.first.max(indexed.next()), row.last))
}
