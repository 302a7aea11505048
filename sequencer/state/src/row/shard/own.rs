//! The shard's metadata row: its buckets, log time, id counters and segment layout.
//!
//! Invariants: log time goes back only as the `clock` module allows. Even then ids increase, so no `ServerMsgId` or
//! `UserId` is issued twice.

use logstore::id::{BodyHash, Bucket, HistoryId, NodeId, SeqId, ServerMsgId, ShardId, TimeMs, UserId};

use super::split::SplitState;
use crate::Level;
use crate::row::{
    ClockHistory, EncryptedFilter, Erasures, Layout, OpenCalls, OpenStreams, PlaceIndexStage, ShardTable, Terms,
    Trimmed, Unfinished,
};

/// The state that describes a shard itself, such as its buckets, log time and id counters.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OwnRow {
    /// The shard.
    pub shard: ShardId,
    /// The id of the cluster's data timeline, which a restore changes. `None` until the `Init` command is applied.
    pub history: Option<HistoryId>,
    /// The shard's incarnation number. The sequence numbers of its messages to other shards restart whenever this
    /// number changes. It is 0 until the `Init` command is applied, and then starts at 1.
    pub incarnation: u64,
    /// The version of `table`, which assigns hash buckets to shards.
    pub table_epoch: u64,
    /// The cluster's table that assigns hash buckets to shards, as (first bucket, last bucket, shard).
    pub table: Vec<(Bucket, Bucket, ShardId)>,
    /// The shard's log time: the timestamp of its latest entries.
    pub time: TimeMs,
    /// The steps of the wall clock that the log has seen.
    #[doc(hidden)]
    pub clock: ClockHistory,
    /// The timestamp (ms since the epoch) and counter of the last record id issued.
    pub(crate) last_record: (u64, u16),
    /// The timestamp (ms since the epoch) and counter of the last user id issued.
    pub(crate) last_user: (u64, u16),
    /// The number of countable messages (those that count as unread) that the shard has ever accepted.
    #[doc(hidden)]
    pub stored: u64,
    /// A running hash of all records that the shard has ever accepted, in order.
    pub(crate) accepted: u64,
    /// The segment merges (compactions) that commands in the shard's log have scheduled.
    pub layout: Layout,
    /// The erasures of users' messages that are in progress on this shard.
    pub erasures: Erasures,
    /// Counts of the old messages removed (trimmed) on this shard. The retention job uses them for its daily limit.
    pub trimmed: Trimmed,
    /// The operations that take several commands and have started but not yet finished.
    pub unfinished: Unfinished,
    /// The streamed messages that may still be open.
    #[doc(hidden)]
    pub streams: OpenStreams,
    /// The conversations that have an open call.
    #[doc(hidden)]
    pub calls: OpenCalls,
    /// The conversations that may be encrypted.
    #[doc(hidden)]
    pub encrypted: EncryptedFilter,
    /// The latest terms of the shard's log. A child of a split continues its parent's.
    pub terms: Terms,
    /// The storage format version (level) that the shard uses.
    pub level: Level,
    /// The shard's progress in building the place index, which lists the shards on which each user has a conversation.
    pub place_index: PlaceIndexStage,
    pub(crate) splits: SplitState,
    /// A bitmap of the hash buckets (of conversations and users) that this shard owns.
    owned: Vec<u64>,
}

/// The latest time that fits in the 41-bit millisecond field of a server message id. It falls in the year 2094. Later
/// times are clamped to it.
const TIME_MAX: TimeMs = TimeMs(ServerMsgId::EPOCH_MS + (1 << 41) - 1);

impl OwnRow {
    /// The number of record ids available per millisecond (a 10-bit counter).
    pub(crate) const RECORD_IDS_PER_MS: u16 = 1 << 10;
    /// The number of user ids available per millisecond (a 9-bit counter).
    pub(crate) const USER_IDS_PER_MS: u16 = 1 << 9;

    /// The shard's initial metadata row, before any log entry is applied.
    pub fn new(shard: ShardId) -> OwnRow {
        OwnRow {
            shard,
            history: None,
            incarnation: 0,
            table_epoch: 0,
            table: Vec::new(),
            time: TimeMs(0),
            clock: ClockHistory::default(),
            last_record: (0, 0),
            last_user: (0, 0),
            stored: 0,
            accepted: 0,
            layout: Layout::default(),
            erasures: Erasures::default(),
            trimmed: Trimmed::default(),
            unfinished: Unfinished::default(),
            streams: OpenStreams::default(),
            calls: OpenCalls::default(),
            encrypted: EncryptedFilter::default(),
            terms: Terms::default(),
            level: Level::FIRST,
            place_index: PlaceIndexStage::Off,
            splits: SplitState::default(),
            owned: vec![0; Bucket::COUNT / 64],
        }
    }

    /// Sets the table that assigns each range of hash buckets to a shard.
    pub fn set_table(&mut self, epoch: u64, table: Vec<(Bucket, Bucket, ShardId)>) {
        self.table_epoch = epoch;
        self.table = table;
        self.owned.fill(0);
        for (at, (from, to, _)) in self.table.iter().enumerate().filter(|(_, range)| range.2 == self.shard) {
            // If bucket ranges overlap, the first matching range decides which shard owns the bucket.
            let overlaps = self.table[..at].iter().any(|(first, last, _)| first <= to && from <= last);
            for bucket in (from.0..=to.0).map(Bucket) {
                if !overlaps || self.shard_of(bucket) == Some(self.shard) {
                    self.owned[usize::from(bucket.0 / 64)] |= 1 << (bucket.0 % 64);
                }
            }
        }
    }

    /// This shard's copy of the shard table.
    #[doc(hidden)]
    pub fn shard_table(&self) -> ShardTable {
        self.checked_shard_table().expect("splits are checked when they are applied or decoded")
    }

    pub(crate) fn checked_shard_table(&self) -> Option<ShardTable> {
        let founders = self.table.len().checked_sub(self.splits.parents.len())?;
        ShardTable::from_splits(founders as u16, &self.splits.parents)
    }

    /// Replaces this shard's copy of the shard table.
    #[doc(hidden)]
    pub fn set_shard_table(&mut self, table: &ShardTable) {
        self.set_table(table.epoch(), table.ranges());
        self.splits.parents = table.splits().to_vec();
    }

    /// Whether the shard has been split. Its state then never changes again.
    #[doc(hidden)]
    pub fn is_retired(&self) -> bool {
        !self.splits.child_nodes.is_empty()
    }

    /// The nodes on which the children of a retired shard start.
    #[doc(hidden)]
    pub fn child_nodes(&self) -> &[NodeId] {
        &self.splits.child_nodes
    }

    /// The row that `child` inherits from this one. `table` is the table after the split. The statistics are still the
    /// parent's.
    #[doc(hidden)]
    pub fn for_child(&self, child: ShardId, table: &ShardTable) -> OwnRow {
        let mut row = OwnRow { shard: child, splits: SplitState::default(), ..self.clone() };
        row.set_shard_table(table);
        (row.place_index, row.splits.indexed) = (self.place_index.of_child(), self.splits.indexed);
        row.unfinished = self.unfinished.filtered(|conversation| row.owns(conversation.bucket()));
        row.streams = self.streams.list().iter().copied().filter(|open| row.owns(open.conversation.bucket())).collect();
        row.calls = self.calls.iter().filter(|conversation| row.owns(conversation.bucket())).collect();
        row
    }

    /// Makes a new shard's history, level, time and ids at least as advanced as those of `old`.
    #[doc(hidden)]
    pub fn continue_after(&mut self, old: &OwnRow) {
        if old.incarnation > self.incarnation {
            (self.history, self.incarnation) = (old.history, old.incarnation);
        }
        if old.time > self.time {
            (self.time, self.clock) = (old.time, old.clock.clone());
        }
        self.level = self.level.max(old.level);
        self.last_record = self.last_record.max(old.last_record);
        self.last_user = self.last_user.max(old.last_user);
    }

    /// Marks the buckets `first..=last` as owned, in a copy of the row that has no bucket table.
    pub(crate) fn mark_owned(&mut self, first: Bucket, last: Bucket) {
        for word in first.0 / 64..=last.0 / 64 {
            let (low, high) = (first.0.max(word * 64) % 64, last.0.min(word * 64 + 63) % 64);
            self.owned[usize::from(word)] |= (u64::MAX << low) & (u64::MAX >> (63 - high));
        }
    }

    /// Returns the shard that owns a bucket (a hash range of conversations and users), according to this shard's copy
    /// of the bucket table.
    pub fn shard_of(&self, bucket: Bucket) -> Option<ShardId> {
        let holds = |(from, to, _): &&(Bucket, Bucket, ShardId)| (*from..=*to).contains(&bucket);
        self.table.iter().find(holds).map(|(_, _, shard)| *shard)
    }

    /// Whether this shard owns a bucket (a hash range of conversations and users).
    pub fn owns(&self, bucket: Bucket) -> bool {
        self.owned[usize::from(bucket.0 / 64)] >> (bucket.0 % 64) & 1 == 1
    }

    /// The number of hash buckets that this shard owns. Every conversation hashes to one bucket.
    pub fn buckets_owned(&self) -> u32 {
        self.owned.iter().map(|bits| bits.count_ones()).sum()
    }

    /// Advances the shard's log time (the latest timestamp in its log) to an entry's timestamp, if that is later.
    pub fn advance(&mut self, entry: TimeMs) {
        self.time = OwnRow::advance_log_time(self.time, entry);
    }

    /// Moves log time to the timestamp of an entry. If the entry states its idle time, log time may also go back.
    #[doc(hidden)]
    pub fn follow_clock(&mut self, entry: TimeMs, idle_ms: Option<u64>) {
        let Some(idle_ms) = idle_ms else { return self.advance(entry) };
        self.clock.began.get_or_insert(if self.last_record == (0, 0) { self.time } else { TimeMs(0) });
        self.time = self.clock.observe(self.time, entry.min(TIME_MAX), idle_ms);
    }

    /// Log time without the jumps that may still turn out to be wrong. Only this time may decide to delete data.
    #[doc(hidden)]
    pub fn confirmed_time(&self) -> TimeMs {
        TimeMs(self.time.0.saturating_sub(self.clock.unconfirmed_ms()))
    }

    /// The time by which the expired items of a bounded list are removed. A full list cannot wait for confirmation.
    pub(crate) fn pruning_time(&self, is_full: bool) -> TimeMs {
        if is_full { self.time } else { self.confirmed_time() }
    }

    /// Whether a stored time came from a clock that was ahead and has been corrected.
    pub(crate) fn is_undone(&self, stored: TimeMs) -> bool {
        self.clock.is_undone(stored, self.time)
    }

    /// Returns the shard's log time after it applies an entry. `log` is the log time so far, and `entry` is the entry's
    /// timestamp.
    #[doc(hidden)]
    pub fn advance_log_time(log: TimeMs, entry: TimeMs) -> TimeMs {
        log.max(entry.min(TIME_MAX))
    }

    /// Issues the next record id, which consists of a timestamp in milliseconds, the shard id and a counter. The
    /// timestamp is based on the log time, but the id is always greater than the previous id. If the counter overflows,
    /// the id uses the next millisecond.
    pub fn next_server_msg_id(&mut self) -> ServerMsgId {
        let (ms, counter) = advance_id_counter(&mut self.last_record, self.time, OwnRow::RECORD_IDS_PER_MS);
        ServerMsgId::pack(TimeMs(ServerMsgId::EPOCH_MS + ms), self.shard, counter)
    }

    /// Issues the next user id, which has 62 bits: 41 for the time in milliseconds, 12 for the shard and 9 for a
    /// counter. It is never 0, because even the first id is greater than the pair (timestamp 0, counter 0).
    pub fn next_user_id(&mut self) -> UserId {
        let (ms, counter) = advance_id_counter(&mut self.last_user, self.time, OwnRow::USER_IDS_PER_MS);
        UserId((ms & ((1 << 41) - 1)) << 21 | u64::from(self.shard.0 & 0xfff) << 9 | u64::from(counter))
    }

    /// Marks all record ids up to `record` and all user ids up to `user` as used, whichever shard issued them, so that
    /// later ids are higher.
    #[doc(hidden)]
    pub fn reserve_ids_upto(&mut self, record: ServerMsgId, user: UserId) {
        let taken = |ms: u64, per_ms: u16| (ms, per_ms - 1);
        self.last_record = self.last_record.max(taken(record.0 >> 22, OwnRow::RECORD_IDS_PER_MS));
        self.last_user = self.last_user.max(taken(user.0 >> 21, OwnRow::USER_IDS_PER_MS));
    }

    /// Whether this record id is later than the last one that this shard issued, so that the shard could still issue
    /// it.
    pub(crate) fn could_still_issue_id(&self, record: ServerMsgId) -> bool {
        (record.0 >> 22, (record.0 & 0x3ff) as u16) > self.last_record
    }

    /// Adds an accepted record to the shard's chained digest of all accepted records.
    #[inline]
    pub fn note_accepted(&mut self, seq: SeqId, id: ServerMsgId, body_hash: BodyHash, is_countable: bool) {
        self.stored += u64::from(is_countable);
        let mixed = u128::from(self.accepted ^ id.0) * u128::from(body_hash.0 ^ seq.0 ^ 0x9e37_79b9_7f4a_7c15);
        self.accepted =
            (mixed as u64 ^ (mixed >> 64) as u64).wrapping_add(self.accepted.rotate_left(23)).wrapping_add(id.0);
    }
}

/// Advances `last` to the next (timestamp, counter) pair, jumping ahead to `time` if that is later.
fn advance_id_counter(last: &mut (u64, u16), time: TimeMs, counter_limit: u16) -> (u64, u16) {
    let now = (time.0.saturating_sub(ServerMsgId::EPOCH_MS), 0);
    let following = if last.1 + 1 < counter_limit { (last.0, last.1 + 1) } else { (last.0 + 1, 0) };
    *last = now.max(following);
    *last
}
