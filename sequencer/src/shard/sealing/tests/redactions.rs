//! Tests that redactions produce the same segments on every replica, regardless of when each compacts.

use logstore::id::{ConversationId, SeqId, UserId};
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::segment::Item;

use super::replica::{Log, Replica};
use crate::state::Key;
use crate::{Command, GroupEdit, GroupEdited, Level, Redaction};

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
