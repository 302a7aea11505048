//! Retiring a shard, redirecting the effects of the other shards, and the dedup window of its children.

use logstore::id::{ConversationId, HistoryId, NodeId, ShardId, UserId};
use skein_state::row::{InboxRow, ShardTable};
use skein_state::state::engine::row::Row;
use skein_state::state::{Key, ShardState, name_home};
use skein_state::{Command, Effect, Level, Outcome, Refusal, SplitStep, Stored};

use super::log::{Cluster, Log, START_MS, claim, id_at, refused, send};
use super::sealed_ids::Segments;

const PARENT: ShardId = ShardId(0);

#[test]
fn a_shard_retires_only_when_all_its_outboxes_are_empty() {
    for target in [PARENT, ShardId(1)] {
        let with_effect = |name: String| {
            let mut cluster = two_shards();
            cluster.logs[0].now += name.len() as u64;
            cluster.logs[0].one(claim(&name, 1));
            (cluster.logs[0].state.outbox_targets() == [target]).then_some(cluster)
        };
        let mut cluster = (1..60).map(|len| "n".repeat(len)).find_map(with_effect).unwrap();
        assert_eq!(cluster.logs[0].one(retire(1, 2)), refused(Refusal::Retry));
        cluster.settle();
        assert_eq!(cluster.logs[0].apply(&[retire(1, 2), Command::Probe]).outcomes[0], refused(Refusal::Malformed));
        assert_eq!(cluster.logs[0].apply(&[retire(1, 2)]).sealed, Some(1));
    }
}

#[test]
fn a_retired_shard_changes_nothing() {
    let parent = &mut two_shards().logs.remove(0);
    let group = parent.group(group_of(&parent.state.shard_table(), PARENT), &[1, 2]);
    parent.one(retire(1, 2));
    let before = parent.state.own_row().clone();
    parent.now += 1000;
    let effects = vec![Effect::ConfirmName { name: "ann".to_owned(), user: UserId(1) }];
    let delivery = Command::Effects { from: ShardId(1), incarnation: 1, first: 1, effects };
    for command in [send(group, 1, id_at(START_MS, 1), "late"), delivery, Command::Seal, cancel(1), retire(2, 3)] {
        assert_eq!(parent.one(command), refused(Refusal::Retired));
    }
    assert_eq!((parent.state.own_row(), parent.state.inbox(ShardId(1)), parent.state.generation()), (&before, None, 2));
}

#[test]
fn a_late_retirement_is_refused_after_its_cancellation_until_a_new_history_begins() {
    let parent = &mut two_shards().logs.remove(0);
    assert_eq!(parent.one(cancel(5)), Outcome::Done);
    for late in [retire(5, 2), retire(4, 2), retire(6, 3)] {
        assert_eq!(parent.one(late), refused(Refusal::NotAllowed));
    }
    parent.one(Command::BeginHistory { history: HistoryId(8), incarnation: 2 });
    assert_eq!(parent.one(retire(1, 2)), Outcome::Done);
}

#[test]
fn the_effects_that_the_parent_never_applied_go_to_its_children_once_and_in_order() {
    let other = &mut two_shards().logs.remove(1);
    for name in (0..100).map(|n| format!("user {n}")) {
        if other.state.owns(name_home(&name)) {
            other.one(claim(&name, 1));
        }
    }
    let (_, _, queued) = other.state.outbox(PARENT, usize::MAX).unwrap();
    // The parent applied five effects, and only the acknowledgement of two arrived.
    other.one(Command::AckEffects { to: PARENT, incarnation: 1, upto: 2 });
    let set_table = |epoch| {
        Command::Split(SplitStep::SetTable { epoch, parent: PARENT, delivered: InboxRow { incarnation: 1, last: 5 } })
    };
    assert_eq!(other.one(set_table(3)), refused(Refusal::NotAllowed));
    for command in [set_table(2), set_table(2), Command::AckEffects { to: PARENT, incarnation: 1, upto: 5 }] {
        assert_eq!(other.one(command), Outcome::Done);
        let table = other.state.shard_table();
        assert_eq!(other.state.outbox(PARENT, 1), None);
        for child in table.children(PARENT).unwrap() {
            let expected = queued[5..].iter().filter(|effect| table.owner(effect.home().bucket()) == child).cloned();
            assert_eq!(other.state.outbox(child, usize::MAX), Some((1, 1, expected.collect())));
        }
    }
}

#[test]
fn a_retry_is_recognized_through_two_splits_until_its_id_leaves_the_window() {
    let (mut log, mut rows) = (two_shards().logs.remove(0), Rows::new());
    let table = ShardTable::from_splits(2, &[PARENT, ShardId(3)]).unwrap();
    let group = log.group(group_of(&table, ShardId(4)), &[1, 2]);
    let (mut sent, mut segments) = (Vec::new(), Segments::default());
    for (epoch, child) in [(2, ShardId(3)), (3, ShardId(4))] {
        let message = send(group, 1, id_at(log.now, 1), "once");
        let Outcome::Sent(stored) = segments.one(&mut log, message.clone()) else { panic!("not stored") };
        sent.push((Outcome::Sent(Stored { duplicate: true, ..stored }), message));
        assert_eq!(segments.one(&mut log, retire(1, epoch)), Outcome::Done);
        log = child_of(log, child, &mut rows);
        sent.iter().for_each(|(retried, message)| assert_eq!(segments.one(&mut log, message.clone()), *retried));
        log.now += 70_000;
    }
    let mut is_known_after_probe = |log: &mut Log| {
        segments.one(log, Command::Probe);
        [0, 1].map(|place| segments.one(log, sent[place].1.clone()) == sent[place].0)
    };
    assert_eq!((is_known_after_probe(&mut log), log.state.dedup_expiry().is_some()), ([false, true], true));
    log.now += 70_000;
    assert_eq!((is_known_after_probe(&mut log), log.state.dedup_expiry()), ([false, false], None));
}

type Rows = std::collections::BTreeMap<bytes::Bytes, bytes::Bytes>;

/// Starts a child of a retired shard that has sealed only once. `rows` are those that the parent began with.
fn child_of(parent: Log, child: ShardId, rows: &mut Rows) -> Log {
    let last = parent.state.frozen(parent.state.generation() - 1).unwrap();
    rows.extend(last.delta().map(|(key, value)| (key, value.unwrap())));
    let Ok(Row::Shard(mut row)) = Row::decode(&Key::Shard, &rows[&Key::Shard.encode()]) else { panic!("no shard row") };
    assert_eq!(&row.own, parent.state.own_row());
    row.own = row.own.for_child(child, &parent.state.shard_table());
    rows.insert(Key::Shard.encode(), Row::Shard(row).encode());
    let mut state = ShardState::from_rows(child, &*rows).unwrap();
    state.inherit_window(parent.state.share_window());
    Log { state, ..parent }
}

pub fn two_shards() -> Cluster {
    let table = ShardTable::even(2);
    let start = |shard| {
        let mut log = Log { state: ShardState::new(shard), now: START_MS, entries: Vec::new() };
        log.one(Command::Init { history: HistoryId(7), incarnation: 1, table_epoch: 1, table: table.ranges() });
        log.upgrade(Level::NINTH);
        log
    };
    Cluster { logs: table.live().map(start).collect() }
}

pub fn group_of(table: &ShardTable, shard: ShardId) -> u64 {
    (1..1000).find(|number| table.owner(ConversationId::group(*number).bucket()) == shard).unwrap()
}

pub fn retire(number: u64, epoch: u64) -> Command {
    Command::Split(SplitStep::Retire { number, epoch, nodes: vec![NodeId(1)] })
}

fn cancel(number: u64) -> Command {
    Command::Split(SplitStep::Cancel { number })
}
