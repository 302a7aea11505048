//! Tests of the prefetch stage, which loads the rows that a log entry needs from disk after the entry is appended and
//! before it is applied.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{collections::BTreeMap, io};

use bytes::Bytes;
use logstore::id::{BodyHash, ConversationId, LogIndex, Ordinal, SeqId, ShardId, TimeMs, UserId};
use skein_state::state::engine::prefetch::Prefetch;
use skein_state::state::engine::row::Row;
use skein_state::state::engine::source::{NothingSealed, Scanned, StateSource};
use skein_state::state::{ConversationRow, GroupRow, Key, MemberRow, Role, ShardState};
use skein_state::{BatchBuilder, Command, Outcome, Refusal};

use super::log::{START_MS, id_at, init, refused, send};

/// A group with one member, stored only on disk.
#[derive(Default)]
struct DiskOnlyGroup {
    rows: BTreeMap<Key, Row>,
    loads: AtomicUsize,
    broken: AtomicBool,
}

impl StateSource for DiskOnlyGroup {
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
        !matches!(key, Key::Shard | Key::Inbox(_) | Key::Outbox(_))
    }
    fn load(&self, key: &Key) -> io::Result<Option<Row>> {
        if self.broken.load(Ordering::Relaxed) {
            return Err(io::Error::other("planned"));
        }
        self.loads.fetch_add(1, Ordering::Relaxed);
        Ok(self.rows.get(key).cloned())
    }
}

const GROUP: ConversationId = ConversationId(2 << 126 | 1);

fn disk_only_group() -> Arc<DiskOnlyGroup> {
    let group = GroupRow {
        name: "sealed".into(),
        owner: UserId(10),
        creator: UserId(10),
        request: id_at(START_MS, 0),
        asked: BodyHash(0),
        member_count: 1,
        created: TimeMs(START_MS),
    };
    let conversation = ConversationRow {
        last_seq: SeqId(41),
        last_ordinal: Ordinal(40),
        last_index: LogIndex(1),
        last_time: TimeMs(START_MS),
        direct: None,
        upkeep: None,
        settings: None,
        group: Some(Box::new(group)),
    };
    let member = MemberRow {
        intervals: [skein_state::state::Interval { join: SeqId(1), end: None }].into_iter().collect(),
        visible_from: SeqId(1),
        role: Role::Owner,
        delivered: SeqId(0),
        read: SeqId(0),
        read_ordinal: Ordinal(0),
        join_ordinal: Ordinal(0),
        left_at: (Ordinal(0), TimeMs(0)),
        changed_at: LogIndex(1),
        woken: SeqId(0),
        personal: None,
        in_group: None,
        opened: false,
    };
    let rows = [
        (Key::Conversation(GROUP), Row::Conversation(conversation)),
        (Key::Member(GROUP, UserId(10)), Row::Member(member)),
    ];
    Arc::new(DiskOnlyGroup { rows: rows.into_iter().collect(), ..DiskOnlyGroup::default() })
}

struct Replica {
    below: Arc<DiskOnlyGroup>,
    state: ShardState,
    prefetch: Prefetch,
}

impl Replica {
    fn new(pinned_bytes_max: usize) -> Replica {
        let below = disk_only_group();
        let mut state = ShardState::above(ShardId(1), below.clone());
        state.apply(LogIndex(1), &encode_entry(&[init(&[(0, u16::MAX, 1)])]));
        let prefetch = Prefetch::new(below.clone(), pinned_bytes_max);
        Replica { below, state, prefetch }
    }

    fn append(&mut self, index: u64, commands: &[Command]) -> Bytes {
        let payload = encode_entry(commands);
        self.prefetch.append(LogIndex(index), &payload, &self.state);
        payload
    }

    /// Runs all pending prefetch jobs and returns how many ran.
    fn run_prefetch_jobs(&mut self) -> usize {
        let mut jobs = 0;
        while let Some(job) = self.prefetch.next_load() {
            self.prefetch.complete(job.run().unwrap(), &mut self.state);
            jobs += 1;
        }
        jobs
    }

    fn is_ready_to_apply(&mut self, index: u64, payload: &Bytes) -> bool {
        self.prefetch.ready(LogIndex(index), payload, &self.state)
    }

    fn apply(&mut self, index: u64, payload: &Bytes) -> Vec<Outcome> {
        assert!(self.is_ready_to_apply(index, payload));
        let applied = self.state.apply(LogIndex(index), payload);
        self.prefetch.applied(LogIndex(index), &mut self.state);
        applied.outcomes
    }
}

fn encode_entry(commands: &[Command]) -> Bytes {
    let mut builder = BatchBuilder::new();
    for command in commands {
        builder.add(command);
    }
    builder.finish(TimeMs(START_MS))
}

fn send_command(sender: u64, n: u64) -> Command {
    send(GROUP, sender, id_at(START_MS, n), "x")
}

#[test]
fn sealed_rows_are_loaded_before_an_entry_is_applied() {
    let mut replica = Replica::new(1 << 20);
    let payload = replica.append(2, &[send_command(10, 1), send_command(11, 2)]);
    assert!(!replica.is_ready_to_apply(2, &payload));
    assert_eq!(replica.run_prefetch_jobs(), 1);
    let outcomes = replica.apply(2, &payload);
    assert!(matches!(outcomes[0], Outcome::Sent(stored) if stored.seq == SeqId(42)), "{outcomes:?}");
    assert_eq!(outcomes[1], refused(Refusal::NotMember), "an absent row is known to be absent");
    assert_eq!(replica.prefetch.pinned_bytes(), 0);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "a state row that was not prefetched")]
fn apply_asserts_that_keys_are_in_memory() {
    let mut replica = Replica::new(1 << 20);
    replica.state.apply(LogIndex(2), &encode_entry(&[send_command(10, 1)]));
}

#[test]
fn a_key_stays_pinned_in_memory_until_the_last_entry_that_uses_it_is_applied() {
    let mut replica = Replica::new(1 << 20);
    let first = replica.append(2, &[send_command(11, 1)]);
    let second = replica.append(3, &[send_command(11, 2)]);
    replica.run_prefetch_jobs();
    assert_eq!(replica.below.loads.load(Ordering::Relaxed), 2, "a pinned key is loaded once");
    replica.apply(2, &first);
    assert!(replica.state.is_near(&Key::Member(GROUP, UserId(11))));
    replica.apply(3, &second);
    assert!(!replica.state.is_near(&Key::Member(GROUP, UserId(11))), "an absence is forgotten");
}

#[test]
fn rows_written_by_apply_stay_in_memory_and_override_rows_on_disk() {
    let mut replica = Replica::new(1 << 20);
    for n in 2..5 {
        let payload = replica.append(n, &[send_command(10, n)]);
        replica.run_prefetch_jobs();
        let outcomes = replica.apply(n, &payload);
        assert!(matches!(outcomes[0], Outcome::Sent(stored) if stored.seq == SeqId(40 + n)), "{outcomes:?}");
    }
    assert!(replica.state.is_near(&Key::Conversation(GROUP)));
    assert!(replica.state.is_near(&Key::Member(GROUP, UserId(10))), "never written, but there is room");
    assert_eq!(replica.below.loads.load(Ordering::Relaxed), 2);
}

#[test]
fn rows_evicted_after_the_append_are_reloaded() {
    let mut replica = Replica::new(1 << 20);
    replica.state.keep_at_most(0);
    let first = replica.append(2, &[send_command(10, 1)]);
    replica.run_prefetch_jobs();
    // The rows that this entry needs are both in memory now, but only because the first entry pins them. They are
    // unpinned once the first entry is applied.
    let second = replica.append(4, &[send_command(10, 2), Command::Seal]);
    replica.apply(2, &first);
    let other = replica.append(3, &[send_command(12, 3)]);
    replica.run_prefetch_jobs();
    replica.apply(3, &other);
    while !replica.is_ready_to_apply(4, &second) {
        assert!(replica.run_prefetch_jobs() > 0);
    }
    let outcomes = replica.apply(4, &second);
    assert!(matches!(outcomes[0], Outcome::Sent(stored) if stored.seq == SeqId(43)), "{outcomes:?}");
}

#[test]
fn truncated_entries_unpin_their_keys() {
    let mut replica = Replica::new(1 << 20);
    let first = replica.append(2, &[send_command(10, 1)]);
    replica.append(3, &[send_command(11, 2)]);
    let job = replica.prefetch.next_load().unwrap();
    replica.run_prefetch_jobs();
    replica.prefetch.truncate(LogIndex(3), &mut replica.state);
    assert!(!replica.state.is_near(&Key::Member(GROUP, UserId(11))));
    let third = replica.append(3, &[send_command(12, 3)]);
    replica.prefetch.complete(job.run().unwrap(), &mut replica.state);
    assert!(replica.is_ready_to_apply(2, &first) && !replica.is_ready_to_apply(3, &third));
    replica.apply(2, &first);
    replica.prefetch.truncate(LogIndex(3), &mut replica.state);
    assert_eq!(replica.prefetch.pinned_bytes(), 0);
}

#[test]
fn beyond_the_prefetch_limit_only_the_first_entry_loads_rows() {
    let mut replica = Replica::new(1);
    let first = replica.append(2, &[send_command(10, 1)]);
    let second = replica.append(3, &[send_command(11, 2)]);
    assert!(!replica.prefetch.has_room());
    assert_eq!(replica.run_prefetch_jobs(), 1);
    assert!(replica.is_ready_to_apply(2, &first) && !replica.is_ready_to_apply(3, &second));
    replica.apply(2, &first);
    assert_eq!(replica.run_prefetch_jobs(), 1);
    replica.apply(3, &second);
}

#[test]
fn a_prefetch_job_that_failed_or_read_too_early_is_run_again() {
    let mut replica = Replica::new(1 << 20);
    let payload = replica.append(2, &[send_command(10, 1)]);
    replica.below.broken.store(true, Ordering::Relaxed);
    let job = replica.prefetch.next_load().unwrap();
    assert!(job.run().is_err());
    replica.prefetch.failed(job);
    replica.below.broken.store(false, Ordering::Relaxed);
    let stale = replica.prefetch.next_load().unwrap().run().unwrap();
    replica.prefetch.sealed_changed();
    replica.prefetch.complete(stale, &mut replica.state);
    assert!(!replica.is_ready_to_apply(2, &payload));
    assert_eq!(replica.run_prefetch_jobs(), 1);
    replica.apply(2, &payload);
}

#[test]
fn before_the_first_seal_every_entry_is_ready_without_prefetching() {
    let mut prefetch = Prefetch::new(Arc::new(NothingSealed), 1);
    let (state, payload) = (ShardState::new(ShardId(1)), encode_entry(&[send_command(10, 1)]));
    prefetch.append(LogIndex(1), &payload, &state);
    assert!(prefetch.ready(LogIndex(1), &payload, &state) && prefetch.next_load().is_none() && prefetch.has_room());
}
