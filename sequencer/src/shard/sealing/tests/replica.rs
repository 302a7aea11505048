//! A test replica of one shard, without Raft. Tests feed it a log and decide when it seals and merges.

use std::sync::{Arc, mpsc};

use bytes::Bytes;
use futures::FutureExt;
use logstore::id::{
    Bucket, ClientMsgId, ConnectionId, ConversationId, HistoryId, LogId, LogIndex, NodeId, SegmentOrdinal, ShardId,
    Term, TimeMs, UserId,
};
use logstore::io::faulty::FaultyDisk;
use logstore::segment::{BlockCache, Item, Level, SegmentId};
use logstore::{Entry, EntryKind, Journal, JournalOptions, RecordHead, RecordKind, SegmentSet};

use crate::raft::checkpoint::{Checkpoint, Membership};
use crate::raft::types::raft_log_id_of;
use crate::shard::core::{CoreOptions, ShardCore};
use crate::shard::sealing::compaction::merge;
use crate::shard::sealing::compaction::task::MergeJob;
use crate::shard::sealing::permit::BuildPermits;
use crate::shard::sealing::{RestoredShard, restore, task};
use crate::state::{MergedSpan, ShardState, StateView};
use crate::{BatchBuilder, Command, GroupChange, Outcome, Send, ShardScale};

pub(in crate::shard::sealing) const SHARD: ShardId = ShardId(3);
const START_TIME_MS: u64 = 1_800_000_000_000;
const NO_RATE_LIMIT: u64 = u64::MAX;

/// A log: entries of commands, each with a time.
#[derive(Default)]
pub(in crate::shard::sealing) struct Log {
    pub(in crate::shard::sealing) entries: Vec<Bytes>,
    now: u64,
}

impl Log {
    /// Creates a log that starts with three groups of ten members.
    pub(in crate::shard::sealing) fn new() -> Log {
        let mut log = Log::default();
        let table = vec![(Bucket(0), Bucket(u16::MAX), SHARD)];
        log.push(&[Command::Init { history: HistoryId(1), incarnation: 1, table_epoch: 1, table }]);
        log.push(&[1, 2, 3].map(|number| Command::GroupCreate {
            group: ConversationId::group(number),
            creator: UserId(10),
            request: ClientMsgId(u128::from(number)),
            name: format!("group {number}"),
            members: (10..20).map(UserId).collect(),
        }));
        log
    }

    pub(in crate::shard::sealing) fn push(&mut self, commands: &[Command]) {
        self.now += 1000;
        let mut builder = BatchBuilder::new();
        for command in commands {
            builder.add(command);
        }
        self.entries.push(builder.finish(TimeMs(START_TIME_MS + self.now)));
    }

    /// Adds log entries for one segment: some messages, a member leaving or rejoining, and a final `Seal` command.
    pub(in crate::shard::sealing) fn push_entries_for_one_segment(&mut self, number: u64) {
        for n in 0..4 {
            self.push(&[
                self.send_text_command(1 + n % 3, 10, &format!("{number}.{n}")),
                self.send_text_command(1 + number % 3, 10, "again"),
            ]);
        }
        let (group, request) = (ConversationId::group(1), self.id(99));
        let user = vec![UserId(11 + number % 5)];
        let (add, remove) = if number.is_multiple_of(2) { (user, vec![]) } else { (vec![], user) };
        self.push(&[Command::GroupChange(GroupChange::new(group, UserId(10), request, add, remove))]);
        self.push(&[Command::Seal]);
    }

    pub(in crate::shard::sealing) fn push_merge_command(&mut self, first: u64, last: u64, level: u8) {
        let [first, last] = [first, last].map(SegmentOrdinal);
        self.push(&[Command::Merge { first, last, level: Level(level), drops: SegmentOrdinal(0) }]);
    }

    /// Adds a command that merges or rewrites segments. It drops the data that had been removed as of the `Seal`
    /// command numbered `drops`.
    pub(in crate::shard::sealing) fn push_merge_with_drops(&mut self, first: u64, last: u64, level: u8, drops: u64) {
        let [first, last, drops] = [first, last, drops].map(SegmentOrdinal);
        self.push(&[Command::Merge { first, last, level: Level(level), drops }]);
    }

    /// Advances time without adding an entry.
    pub(in crate::shard::sealing) fn advance_time(&mut self, ms: u64) {
        self.now += ms;
    }

    /// The headers of all records that the log has produced so far.
    pub(in crate::shard::sealing) fn record_headers(&self) -> Vec<RecordHead> {
        let mut state = ShardState::new(SHARD);
        let applied =
            self.entries.iter().zip(1..).flat_map(|(entry, index)| state.apply(LogIndex(index), entry).records);
        applied.map(|record| record.head).collect()
    }

    pub(in crate::shard::sealing) fn id(&self, n: u128) -> ClientMsgId {
        ClientMsgId(
            u128::from(START_TIME_MS + self.now) << 80 | 7 << 76 | u128::from(self.entries.len() as u64) << 8 | n,
        )
    }

    pub(in crate::shard::sealing) fn send_text_command(&self, group: u64, sender: u64, body: &str) -> Command {
        let body = Bytes::copy_from_slice(body.as_bytes());
        Command::Send(Send {
            conversation: ConversationId::group(group),
            sender: UserId(sender),
            origin: ConnectionId(0),
            client_msg_id: self.id(u128::from(group) << 4 | body.len() as u128),
            kind: RecordKind::TEXT,
            body_hash: Send::hash_of(RecordKind::TEXT, &body),
            checked_upto: 0,
            body,
        })
    }
}

/// A test replica of one shard, stored on a simulated disk.
pub(in crate::shard::sealing) struct Replica {
    pub(in crate::shard::sealing) disk: FaultyDisk,
    pub(in crate::shard::sealing) journal: Journal,
    pub(in crate::shard::sealing) core: Arc<ShardCore>,
    turns: BuildPermits,
}

impl Replica {
    /// Opens the shard from its segment files, without replaying the later entries in the journal.
    pub(in crate::shard::sealing) fn open(disk: &FaultyDisk) -> Replica {
        Replica::open_with(disk, 1 << 20)
    }

    /// Like `open`, with a given row cache size.
    pub(in crate::shard::sealing) fn open_with(disk: &FaultyDisk, row_cache_bytes: usize) -> Replica {
        let options = JournalOptions { file_bytes: 1 << 20, ..JournalOptions::default() };
        let journal = Journal::open(disk.handle(), options, Box::new(|_| {})).unwrap();
        let RestoredShard { state, sealed, rows, checkpoint } = restore_from_disk(disk);
        let options =
            CoreOptions { row_cache_bytes, tail_bytes: 1 << 20, seal_bytes: u64::MAX, scale: ShardScale::default() };
        let core = Arc::new(ShardCore::from_segments(state, sealed, rows, checkpoint, options));
        Replica { disk: disk.clone(), journal, core, turns: BuildPermits::new() }
    }

    /// Appends and applies `entries` entries, none of which may be refused.
    pub(in crate::shard::sealing) fn feed(&self, log: &Log, entries: usize) {
        for (index, outcomes) in self.feed_and_collect_outcomes(log, entries) {
            let refused = |outcome: &Outcome| matches!(outcome, Outcome::Refused(_));
            assert!(!outcomes.iter().any(refused), "entry {index}: {outcomes:?}");
        }
    }

    /// Appends and applies all remaining entries, without failing if the state machine refuses a command.
    pub(in crate::shard::sealing) fn apply_log_allowing_refusals(&self, log: &Log) {
        self.feed_and_collect_outcomes(log, usize::MAX);
    }

    fn feed_and_collect_outcomes(&self, log: &Log, entries: usize) -> Vec<(LogIndex, Vec<Outcome>)> {
        let mut outcomes = Vec::new();
        let from = self.core.applied().0 as usize;
        let upto = log.entries.len().min(from.saturating_add(entries));
        let ids =
            (from + 1..=upto).map(|index| LogId { term: Term(1), leader: NodeId(0), index: LogIndex(index as u64) });
        // After a restart, the journal already holds some of the entries to append.
        let held = self.journal.shard_log(SHARD).last.map_or(LogIndex(0), |last| last.index);
        let made = ids.clone().zip(&log.entries[from..]).filter(|(id, _)| id.index > held).map(|(id, payload)| Entry {
            id,
            kind: EntryKind::Normal,
            payload: payload.clone(),
        });
        let (done, wait) = mpsc::channel();
        self.journal.append(SHARD, made.collect(), Box::new(move |result| done.send(result.map_err(drop)).unwrap()));
        wait.recv().unwrap().unwrap();
        for (id, payload) in ids.zip(&log.entries[from..]) {
            self.core.ready_blocking(id.index, payload).unwrap();
            let batch = self.core.apply(id.index, payload).unwrap();
            outcomes.push((id.index, batch.applied.outcomes.clone()));
            if let Some(generation) = batch.applied.sealed {
                let checkpoint = Checkpoint { sealed: raft_log_id_of(id), membership: Membership::default() };
                self.core.queue_generation_for_segment_write(generation, checkpoint);
            }
        }
        outcomes
    }

    /// Writes a segment for each applied `Seal` command that does not have one yet.
    pub(in crate::shard::sealing) fn seal(&self) {
        while let Some(frozen) = self.core.sealing().oldest_pending_seal() {
            task::build_segment_for_seal(&self.core, &self.journal, &frozen, NO_RATE_LIMIT).unwrap();
            self.core.sealing().publish(frozen.generation);
        }
    }

    /// Runs all due merges, updating the state store after each.
    pub(in crate::shard::sealing) fn merge(&self) -> crate::Result<()> {
        let mut work = self.merge_job();
        while let Some(span) = self.next_due_merge() {
            let before = work.merge(&span)?;
            work.update_state_store(&before);
        }
        Ok(())
    }

    pub(in crate::shard::sealing) fn next_due_merge(&self) -> Option<MergedSpan> {
        let (state, records) = &*self.core.read();
        merge::next_runnable_merge(state.layout(), records.sealed().manifest())
    }

    pub(in crate::shard::sealing) fn merge_job(&self) -> MergeJob {
        let turn = self.turns.acquire_preemptible_permit().now_or_never().flatten().expect("nobody else has it");
        MergeJob::new(self.core.clone(), self.journal.clone(), turn, NO_RATE_LIMIT)
    }

    pub(in crate::shard::sealing) fn digest(&self) -> u128 {
        self.core.read().0.digest_over_sealed().unwrap()
    }

    pub(in crate::shard::sealing) fn segments(&self) -> Vec<SegmentId> {
        self.core.read().1.sealed().manifest().segments().iter().map(|info| info.id()).collect()
    }

    pub(in crate::shard::sealing) fn sealed_records(&self) -> Vec<Item> {
        sealed_records(self.core.read().1.sealed())
    }
}

/// Restores a shard from its segments and state store.
pub(in crate::shard::sealing) fn restore_from_disk(disk: &FaultyDisk) -> RestoredShard {
    let disk = disk.handle();
    let sealed = SegmentSet::open(&disk, SHARD, &Arc::new(BlockCache::new(4 << 20))).unwrap();
    restore::load_shard(&disk, SHARD, sealed, 1 << 20).unwrap()
}

/// All records, sorted by conversation and seq_id.
pub(in crate::shard::sealing) fn sealed_records(set: &SegmentSet) -> Vec<Item> {
    let mut items: Vec<Item> = set.segments().iter().flat_map(|segment| segment.items()).map(Result::unwrap).collect();
    items.sort_by_key(|item| match item {
        Item::Record(record) => (record.conversation, record.seq),
        Item::Trimmed(range) => (range.conversation, range.first),
    });
    items
}

impl Replica {
    /// Reads the applied state, loading rows on the calling thread.
    pub(in crate::shard::sealing) fn read_state<T>(&self, look: impl Fn(&StateView<'_>) -> T) -> T {
        self.core.read_state_blocking(look).unwrap()
    }

    /// Formats everything that can be queried about these groups and users.
    pub(in crate::shard::sealing) fn describe_state(&self, groups: &[ConversationId], users: &[UserId]) -> String {
        let mut told = String::new();
        for &group in groups {
            told += &self.read_state(|state| format!("{group}: {:?}\n", state.conversation(group)));
            let mut after = Some(UserId(0));
            while let Some(from) = after {
                let (run, rows) = self.read_state(|state| {
                    let run = state.members_after(group, from, 3);
                    let rows =
                        format!("{:?}", run.users.iter().map(|user| state.member(group, *user)).collect::<Vec<_>>());
                    (run, rows)
                });
                run.users.iter().for_each(|user| told += &format!("{user} "));
                told += &rows.replace("[", "").replace("]", "");
                after = run.next_after;
            }
        }
        for &user in users {
            told += &self.read_state(|state| {
                let mut places = state.conversations_of(user);
                places.sort_by_key(|(conversation, _)| *conversation);
                format!("{user}: {places:?} {:?}\n", state.user(user))
            });
        }
        told += &format!("{:?}", self.core.read().0.conversation_count());
        told
    }
}
