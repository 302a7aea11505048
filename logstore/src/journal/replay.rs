//! Replays the frames of recovered blocks into per-shard state.

use std::collections::BTreeSet;

use bytes::Bytes;
use hashbrown::HashMap;

use crate::Result;
use crate::id::{LogId, LogIndex, ShardId, Term};

use super::block::BlockKind;
use super::checkpoint::ShardCheckpoint;
use super::frame::{BadFrame, FrameHeader, FrameKind, Frames};
use super::hole::EntriesBeforeOldestFile;
use super::index::{EntryIndex, Location};
use super::position::JournalPosition;
use super::recovery::{QuarantinedFile, corruption};
use super::state::ShardState;
use super::{EntryKind, Vote};

/// The default for a shard's first log index. Used for older journals, whose checkpoints do not record that index.
const FIRST_INDEX: u64 = 1;

/// The state of all shards, as of the last block replayed.
#[derive(Default)]
pub(crate) struct Replay {
    pub(super) shards: HashMap<ShardId, ReplayedShard>,
    blocks: u64,
}

/// The state of one shard, as of the last frame replayed.
#[derive(Default)]
pub(super) struct ReplayedShard {
    pub(super) marks: ShardCheckpoint,
    pub(super) index: EntryIndex,
    /// The shard's entries that are older than the oldest remaining journal file. The `index` field covers only later
    /// entries.
    pub(super) before_oldest: EntriesBeforeOldestFile,
    /// The indexes of the membership entries in the log.
    memberships: BTreeSet<LogIndex>,
}

/// A journal block that passes its checksum, but is inconsistent with the blocks before it.
pub(crate) struct InconsistentBlock {
    pub what: String,
    pub affected: String,
}

impl Replay {
    /// Replays the frames of a block. `at` is the position of the first frame.
    pub fn block(
        &mut self,
        kind: BlockKind,
        at: JournalPosition,
        body: &[u8],
    ) -> std::result::Result<(), InconsistentBlock> {
        let oldest = self.blocks == 0;
        self.blocks += 1;
        for frame in Frames::new(body) {
            let (offset, head, payload) = frame.map_err(bad_frame)?;
            let at = JournalPosition { offset: at.offset + offset as u32, ..at };
            let shard = self.shards.entry(head.shard).or_default();
            match (kind, head.kind) {
                (BlockKind::Checkpoint, FrameKind::Truncate) if oldest => {
                    shard.set_last_log_id_before_oldest_file(head.marker_log_id())
                }
                (BlockKind::Checkpoint, FrameKind::Truncate) => shard.check_last_entry(&head)?,
                _ => shard.frame(&head, payload, at)?,
            }
        }
        Ok(())
    }

    /// Describes which log entries of which shards a corrupt block may have held. For each shard, these are the entries
    /// after the last one replayed and before the first one found in a later block.
    pub fn describe_affected_entries(&self, neighbours: &BadBlockContext) -> String {
        let known = self.shards.keys().chain(neighbours.first_after.keys()).chain(&neighbours.inside);
        let shards: BTreeSet<ShardId> = known.copied().collect();
        let gaps: Vec<_> =
            shards.iter().filter_map(|shard| self.describe_missing_entries(*shard, neighbours)).collect();
        match (gaps.is_empty(), shards.is_empty()) {
            (false, _) => gaps.join(", "),
            (true, false) => {
                "no entries, but a vote or a commit, truncation or purge marker may be lost (Raft metadata only)"
                    .to_owned()
            }
            (true, true) => "unknown".to_owned(),
        }
    }

    fn describe_missing_entries(&self, shard: ShardId, neighbours: &BadBlockContext) -> Option<String> {
        let known = self.shards.get(&shard);
        let next = known.and_then(|shard| shard.marks.last).map_or(0, |last| last.index.0 + 1);
        let newer = match neighbours.first_after.get(&shard) {
            None => Some(format!("shard {shard} possibly from entry {next} on")),
            Some(after) if after.0 > next => Some(format!("shard {shard} entries {next} to {}", after.0 - 1)),
            Some(_) => None,
        };
        let copies = known.and_then(|shard| shard.before_oldest.first_missing_range()).map(|missing| {
            format!("possibly copies of shard {shard} entries {} to {}", missing.start(), missing.end())
        });
        let gaps: Vec<_> = newer.into_iter().chain(copies).collect();
        (!gaps.is_empty()).then(|| gaps.join(", "))
    }

    /// Returns the state of each shard. Fails if entries that are still needed (not purged) were in an older journal
    /// file that no longer exists.
    pub fn finish(self, aside: &[QuarantinedFile]) -> Result<HashMap<ShardId, ShardState>> {
        let mut states = HashMap::with_capacity(self.shards.len());
        for (id, shard) in self.shards {
            if let Some(gone) = shard.before_oldest.first_missing_range() {
                let affected = format!("shard {id} entries {} to {}", gone.start(), gone.end());
                return Err(match aside.first() {
                    Some(aside) => aside.corruption(&affected),
                    None => corruption(0, 0, "an older journal file is missing", &affected),
                });
            }
            states.insert(id, shard.into_state());
        }
        Ok(states)
    }
}

impl ReplayedShard {
    pub(super) fn frame(
        &mut self,
        head: &FrameHeader,
        payload: &[u8],
        at: JournalPosition,
    ) -> std::result::Result<(), InconsistentBlock> {
        match head.kind {
            FrameKind::Entry if head.copy => self.copy(head, at)?,
            FrameKind::Entry => self.entry(head, at)?,
            FrameKind::Vote => self.marks.save_vote(Vote(Bytes::copy_from_slice(payload))),
            FrameKind::Committed => self.marks.committed = head.marker_log_id(),
            FrameKind::Truncate => self.truncate_after(head.marker_log_id()),
            FrameKind::Purge => self.purge_upto(head.id),
            FrameKind::First => self.marks.first = head.marker_log_id().map(|first| first.index),
            FrameKind::Tombstone => {
                let marks = ShardCheckpoint::deleted(head.deleted_generation());
                *self = ReplayedShard { marks, ..ReplayedShard::default() };
            }
        }
        Ok(())
    }

    pub(super) fn entry(
        &mut self,
        head: &FrameHeader,
        at: JournalPosition,
    ) -> std::result::Result<(), InconsistentBlock> {
        if let Some(last) = self.marks.last.filter(|last| last.index.next() != head.id.index) {
            return Err(InconsistentBlock {
                what: format!("entry {} follows entry {}", head.id.index, last.index),
                affected: format!("shard {}", head.shard),
            });
        }
        self.index.push(head.id.index, Location::at(at, head.id.term, head.len));
        self.marks.append(head.id.index, head.id);
        self.note_if_membership(head);
        Ok(())
    }

    /// Replays a log entry that was copied from an older journal file. Only entries that are still in the log are
    /// copied, so the copy comes after every frame that could have removed the entry. A copy therefore either replaces
    /// an identical entry, or supplies an entry whose original file no longer exists. It never replaces a later entry.
    pub(super) fn copy(
        &mut self,
        head: &FrameHeader,
        at: JournalPosition,
    ) -> std::result::Result<(), InconsistentBlock> {
        let (index, copied) = (head.id.index, Location::at(at, head.id.term, head.len));
        match self.index.get(index) {
            Some(held) if (held.term, held.len) == (copied.term, copied.len) => self.index.replace(index, copied),
            None if self.before_oldest.contains(index) => self.before_oldest.fill(index, copied),
            _ => {
                let (what, affected) =
                    (format!("found a copy of entry {index}, which is not in the shard's log"), head.shard);
                return Err(InconsistentBlock { what, affected: format!("shard {affected}") });
            }
        }
        self.note_if_membership(head);
        Ok(())
    }

    fn note_if_membership(&mut self, head: &FrameHeader) {
        if head.entry_kind() == Some(EntryKind::Membership) {
            self.memberships.insert(head.id.index);
        }
    }

    fn truncate_after(&mut self, last: Option<LogId>) {
        let from = last.map_or(LogIndex(0), |last| last.index.next());
        self.marks.truncate_after(last);
        self.index.truncate_from(from);
        self.before_oldest.truncate_from(from);
        self.memberships.split_off(&from);
    }

    fn purge_upto(&mut self, upto: LogId) {
        self.marks.purge_upto(upto);
        self.index.purge_upto(upto.index);
        self.before_oldest.purge_upto(upto.index);
        self.memberships.retain(|index| *index > upto.index);
    }

    /// Records the shard's last log entry that precedes the oldest journal file, as given by that file's checkpoint
    /// block.
    pub(super) fn set_last_log_id_before_oldest_file(&mut self, last: Option<LogId>) {
        let purged = self.marks.purged.map(|purged| purged.index.0.saturating_add(1));
        let first = purged.or(self.marks.first.map(|first| first.0)).unwrap_or(FIRST_INDEX);
        let end = last.map_or(0, |last| last.index.0.saturating_add(1));
        self.before_oldest = EntriesBeforeOldestFile::new(first..end);
        self.marks.last = last.or(self.marks.purged);
    }

    /// The term of an entry, if it is in the replayed log.
    pub(super) fn term_of(&self, index: LogIndex) -> Option<Term> {
        self.index.get(index).map(|location| location.term)
    }

    /// Converts the shard's state as rebuilt by replay into the form that a running journal uses.
    pub(super) fn into_state(self) -> ShardState {
        let ShardCheckpoint { vote, committed, purged, last, tombstone, .. } = self.marks;
        let index = self.before_oldest.into_index(self.index);
        ShardState {
            vote,
            committed,
            purged,
            last,
            index,
            tombstone,
            memberships: self.memberships,
            ..Default::default()
        }
    }

    /// Checks a later file's checkpoint against the replay so far. Both must give the same last entry for the shard.
    fn check_last_entry(&self, stated: &FrameHeader) -> std::result::Result<(), InconsistentBlock> {
        if stated.marker_log_id() == self.marks.last {
            return Ok(());
        }
        let index = |id: Option<LogId>| id.map_or("none".to_owned(), |id| id.index.to_string());
        Err(InconsistentBlock {
            what: format!(
                "the checkpoint gives {} as the last entry, but the preceding files give {}",
                index(stated.marker_log_id()),
                index(self.marks.last)
            ),
            affected: format!("shard {}", stated.shard),
        })
    }
}

/// Information about a corrupt journal block, gathered from its intact frames and from the blocks after it.
#[derive(Default)]
pub(crate) struct BadBlockContext {
    /// For each shard, the index of its first log entry in the journal blocks that follow the corrupt block.
    first_after: HashMap<ShardId, LogIndex>,
    /// The shards that have intact frames inside the corrupt journal block.
    inside: Vec<ShardId>,
}

impl BadBlockContext {
    /// Scans the body of the corrupt block, and remembers which shards have an intact frame in it.
    pub fn inside(&mut self, body: &[u8]) {
        let frames = Frames::new(body).filter_map(|frame| FrameHeader::decode_verified(&body[frame.ok()?.0..]).ok());
        self.inside.extend(frames.map(|(head, _)| head.shard));
    }

    /// Scans a valid block that follows the corrupt block, and remembers the index of each shard's first entry after
    /// the corruption.
    pub fn after(&mut self, body: &[u8]) {
        for (_, head, _) in Frames::new(body).filter_map(|frame| frame.ok()) {
            if head.kind == FrameKind::Entry && !head.copy {
                self.first_after.entry(head.shard).or_insert(head.id.index);
            }
        }
    }
}

pub(super) fn bad_frame(bad: BadFrame) -> InconsistentBlock {
    InconsistentBlock { what: format!("a frame cannot be read ({bad:?})"), affected: "unknown".to_owned() }
}
