//! Replays one shard without Raft: applies log entries on top of its segments, and writes a segment at each `Seal`.
//!
//! Invariants: the state equals that of a replica that applied the same entries. Only the entries since the last `Seal`
//! command are in memory. If some data is unreadable, the replay stops, and the segments written so far cover the log
//! up to an earlier `Seal`.

use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{LogId, LogIndex, ShardId};
use logstore::io::Disk;
use logstore::segment::BlockCache;
use logstore::{Entry, EntryKind, SegmentSet};

use super::build::GenerationEntries;
use super::{PendingSeal, restore, task};
use crate::raft::checkpoint::{Checkpoint, Membership};
use crate::raft::membership::decode_membership;
use crate::raft::types::{log_id_from_raft, raft_log_id_of};
use crate::shard::core::{CoreOptions, ShardCore};
use crate::state::{InboxRow, ShardState};
use crate::{BatchBuilder, Command, Error, Result, ShardScale};

/// The size of the block cache. A small cache is enough, because there are no other readers during a replay.
const BLOCK_CACHE_BYTES: u64 = 8 << 20;
/// The size of the cache of state rows during a replay. Applying one log entry can touch a few thousand rows.
const ROW_CACHE_BYTES: usize = 32 << 20;
/// Size of the in-memory buffer of recently applied entries. The size hardly matters here, because nothing reads the
/// buffer during a replay.
const TAIL_BYTES: usize = 1 << 20;
/// No write rate limit, since no other work is waiting for the disk.
const NO_RATE_LIMIT: u64 = u64::MAX;

/// A shard restored from segment files, to which later log entries are applied to bring it to a later point in time.
pub(crate) struct ReplayedShard {
    disk: Arc<dyn Disk>,
    core: Arc<ShardCore>,
    /// The log entries since the last `Seal` command (a flush of the journal to a segment file).
    entries: GenerationEntries,
    membership: Membership,
    last: LogId,
}

impl ReplayedShard {
    /// Opens the shard with the state that its segment files hold. A shard without segments is empty.
    pub(crate) fn open(disk: &Arc<dyn Disk>, shard: ShardId) -> Result<ReplayedShard> {
        let set = SegmentSet::open(disk, shard, &Arc::new(BlockCache::new(BLOCK_CACHE_BYTES)))?;
        let restored = restore::load_shard(disk, shard, set, 0)?;
        let (last, membership) = match restored.checkpoint.clone() {
            Some(checkpoint) => (log_id_from_raft(&checkpoint.sealed), checkpoint.membership),
            None => (LogId::default(), Membership::default()),
        };
        let options = CoreOptions {
            row_cache_bytes: ROW_CACHE_BYTES,
            tail_bytes: TAIL_BYTES,
            seal_bytes: u64::MAX,
            scale: ShardScale::default(),
        };
        let core =
            ShardCore::from_segments(restored.state, restored.sealed, restored.rows, restored.checkpoint, options);
        let entries = GenerationEntries::empty_starting_after_index(shard, last.index);
        let (disk, core) = (disk.clone(), Arc::new(core));
        Ok(ReplayedShard { disk, core, entries, membership, last })
    }

    /// Calls the closure `look` with the part of the shard's state that is always in memory, and returns its result.
    pub(crate) fn read_state<T>(&self, look: impl FnOnce(&ShardState) -> T) -> T {
        look(&self.core.read().0)
    }

    /// The id of the last applied entry.
    pub(crate) fn last(&self) -> LogId {
        self.last
    }

    /// The Raft membership in force at the last applied entry.
    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Applies `command` as a new log entry. The entry reuses the shard's latest log timestamp, so the shard's clock
    /// does not advance.
    pub(crate) fn execute(&mut self, command: &Command) -> Result<()> {
        let mut batch = BatchBuilder::new();
        batch.add(command);
        let payload = batch.finish(self.read_state(ShardState::time));
        let id = LogId { index: self.last.index.next(), ..self.last };
        self.apply(&Entry { id, kind: EntryKind::Normal, payload })
    }

    /// Modifies the shard's state directly, rather than through a logged command. The change is written to a segment
    /// file only if a log entry is applied after it.
    pub(crate) fn change_state(&mut self, change: impl FnOnce(&mut ShardState)) {
        self.core.with_state(change);
    }

    /// Applies the next entry.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<()> {
        let (shard, index) = (self.core.shard(), self.last.index.next());
        if entry.id.index != index {
            return Err(Error::Log(logstore::Error::NoSuchEntry { shard, index }));
        }
        self.last = entry.id;
        let commands = if entry.kind == EntryKind::Normal { entry.payload.clone() } else { Bytes::new() };
        self.entries.push(commands);
        match entry.kind {
            EntryKind::Normal => return self.apply_commands(index, &entry.payload),
            EntryKind::Blank => {}
            EntryKind::Membership => {
                let members = decode_membership(&entry.payload);
                let wrong = || Error::Malformed { shard, index, offset: 0, what: "a membership" };
                self.membership = Membership::new(Some(raft_log_id_of(entry.id)), members.ok_or_else(wrong)?);
            }
        }
        self.core.skip(index);
        Ok(())
    }

    /// Overwrites the shard's inboxes, which track the messages (effects) it has applied from other shards. The change
    /// is attributed to an empty log entry. The next `Seal` command writes the inboxes to a segment.
    pub(crate) fn reset_inboxes(&mut self, inboxes: &[(ShardId, InboxRow)]) -> Result<()> {
        self.change_state(|state| inboxes.iter().for_each(|(from, row)| state.overwrite_effect_inbox(*from, *row)));
        let id = LogId { index: self.last.index.next(), ..self.last };
        self.apply(&Entry { id, kind: EntryKind::Blank, payload: Bytes::new() })
    }

    /// Moves any remaining entries to a segment, by applying an extra `Seal` command that does not advance log time.
    /// Returns the last entry's id.
    pub(crate) fn seal(mut self) -> Result<LogId> {
        if self.entries.after() < self.last.index {
            self.execute(&Command::Seal)?;
        }
        if self.entries.after() == self.last.index {
            Ok(self.last)
        } else {
            Err(Error::Rows {
                shard: self.core.shard(),
                what: "the shard did not accept the Seal command, which writes its log to a segment".into(),
            })
        }
    }

    fn apply_commands(&mut self, index: LogIndex, payload: &Bytes) -> Result<()> {
        self.core.ready_blocking(index, payload)?;
        match self.core.apply(index, payload)?.applied.sealed {
            Some(generation) => self.write_segment(generation),
            None => Ok(()),
        }
    }

    fn write_segment(&mut self, generation: u64) -> Result<()> {
        let checkpoint = Checkpoint { sealed: raft_log_id_of(self.last), membership: self.membership.clone() };
        let frozen = PendingSeal { generation, checkpoint, bytes: 0 };
        self.core.sealing().enqueue_seal(frozen.clone());
        task::seal_entries(&self.core, &self.disk, &self.entries, &frozen, NO_RATE_LIMIT)?;
        self.core.sealing().publish(generation);
        self.entries = GenerationEntries::empty_starting_after_index(self.core.shard(), self.last.index);
        Ok(())
    }
}
