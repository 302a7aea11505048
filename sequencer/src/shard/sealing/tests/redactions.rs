//! Tests that redactions produce the same segments on every replica, regardless of when each compacts.

use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, UserId};
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::segment::Item;

use super::replica::{Log, Replica};
use crate::shard::sealing::segments_needing_rewrite;
use crate::state::Key;
use crate::{Command, GroupEdit, GroupEdited, Level, Redaction, Send};

const ERASED_USER: UserId = UserId(17);

fn group() -> ConversationId {
    ConversationId::group(2)
}

/// Sets a nickname, and returns the seq_id of the resulting record.
fn set_nickname(log: &mut Log, name: &str) -> SeqId {
    let what = GroupEdited::Nicknamed { user: ERASED_USER, name: name.into() };
    let edit =
        GroupEdit { group: group(), actor: ERASED_USER, request: log.id(7), checked_upto: 0, what, admins: Vec::new() };
    log.push(&[Command::GroupEdit(Box::new(edit))]);
    log.record_headers().last().unwrap().seq
}

fn redact(log: &mut Log, seq: SeqId) {
    let row = Redaction::Row { user: ERASED_USER, key: Key::Member(group(), ERASED_USER), texts: Vec::new() };
    let record = Redaction::Record { conversation: group(), seq, part: 0 };
    log.push(&[row, record].map(|step| Command::Redact(Box::new(step))));
}

/// Whether `text` occurs in any of the replica's records or in any stored version of a state row.
fn stores_text(replica: &Replica, text: &str) -> bool {
    let set = replica.core.read().1.sealed().clone();
    let rows = set.segments().iter().flat_map(|segment| segment.delta_rows()).filter_map(|row| row.unwrap().value);
    let bodies = replica.sealed_records().into_iter().filter_map(|item| match item {
        Item::Record(record) => record.body.kept().cloned(),
        Item::Trimmed(_) => None,
    });
    rows.chain(bodies).any(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes()))
}

#[test]
fn a_replica_that_skips_plans_ends_with_the_same_segments_and_rows() {
    let mut log = Log::new();
    log.push(&[Command::Level(Level::SECOND)]);
    log.push_entries_for_one_segment(1);
    let seq = set_nickname(&mut log, "erased name");
    (2..=3).for_each(|number| log.push_entries_for_one_segment(number));
    redact(&mut log, seq);
    log.push_entries_for_one_segment(4);
    log.push_merge_with_drops(2, 2, 0, 4);
    set_nickname(&mut log, "later name");
    log.push_entries_for_one_segment(5);
    // The first segment holds an older version of the row, without the nickname. That version must not reappear on one
    // replica and not on the other.
    log.push_merge_with_drops(1, 3, 1, 5);
    log.push_merge_with_drops(4, 5, 1, 5);
    log.push_entries_for_one_segment(6);

    let (eager, lazy) = (Replica::open(&FaultyDisk::new()), Replica::open(&FaultyDisk::new()));
    while (eager.core.applied().0 as usize) < log.entries.len() {
        eager.feed(&log, 1);
        eager.seal();
        eager.merge().unwrap();
    }
    lazy.feed(&log, usize::MAX);
    lazy.seal();
    let digest = lazy.digest();
    assert!(stores_text(&lazy, "erased name"));
    lazy.merge().unwrap();
    assert_eq!(eager.segments(), lazy.segments());
    assert!(!stores_text(&lazy, "erased name") && stores_text(&lazy, "later name"));

    lazy.journal.close();
    let restarted = Replica::open(&lazy.disk.crash(Survives::Everything));
    assert_eq!((restarted.digest(), eager.digest()), (digest, digest), "no current row is lost");
    super::filter::assert_replicas_get_equal_children(&log);
}

#[test]
fn the_quoted_texts_of_earlier_levels_leave_the_segments_from_level_12() {
    let mut log = Log::new();
    let Command::Send(plain) = log.send_text_command(1, 10, "") else { unreachable!() };
    // The extras have one field: a quote of record 1 with the text "quoted".
    let body = b"\x0c\x22\x0a\x08\x01\x1a\x06quotedthe reply"[..].into();
    log.push(&[Command::Send(Send { kind: RecordKind::TEXT.with_extras(), body, ..plain })]);
    (2..Level::TWELFTH.0).for_each(|level| log.push(&[Command::Level(Level(level))]));
    (1..=2).for_each(|number| log.push_entries_for_one_segment(number));
    log.push_merge_with_drops(1, 1, 0, 2);
    log.push_entries_for_one_segment(3);
    let catch_up = |replica: &Replica, log: &Log| {
        replica.feed(log, usize::MAX);
        replica.seal();
        replica.merge().unwrap();
        let waiting = segments_needing_rewrite(&replica.core).unwrap();
        (Vec::from_iter(waiting.iter().map(|waiting| waiting.segment.0)), stores_text(replica, "quoted"))
    };
    let (eager, lazy) = (Replica::open(&FaultyDisk::new()), Replica::open(&FaultyDisk::new()));
    assert_eq!(catch_up(&eager, &log), (vec![], true), "a replica of an earlier release would keep the text");

    log.push(&[Command::Level(Level::TWELFTH)]);
    log.push_entries_for_one_segment(4);
    assert_eq!(catch_up(&eager, &log), (vec![1, 2, 3], true));

    (1..=3).for_each(|segment| log.push_merge_with_drops(segment, segment, 0, 4));
    log.push_entries_for_one_segment(5);
    for replica in [&eager, &lazy] {
        assert_eq!(catch_up(replica, &log), (vec![], false));
        assert!(stores_text(replica, "the reply"));
    }
    assert_eq!(eager.segments(), lazy.segments());
}

#[test]
fn a_redaction_changes_nothing_at_format_level_1() {
    let mut log = Log::new();
    let seq = set_nickname(&mut log, "erased name");
    redact(&mut log, seq);
    log.push_entries_for_one_segment(1);
    let replica = Replica::open(&FaultyDisk::new());
    replica.apply_log_allowing_refusals(&log);
    replica.seal();
    assert_eq!(
        replica.read_state(|state| state.member(group(), ERASED_USER).unwrap().nickname().to_owned()),
        "erased name"
    );
    let set = replica.core.read().1.sealed().clone();
    let mut keys = set.segments()[0].delta_rows().map(|row| Key::decode(&row.unwrap().key).unwrap());
    assert!(!keys.any(|key| matches!(key, Key::Redacted(_))));
}
