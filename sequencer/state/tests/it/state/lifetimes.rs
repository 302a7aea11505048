//! Disappearing messages: their lifetimes, and who may set them.

use bytes::Bytes;
use logstore::id::{ConversationId, Ordinal, SeqId, TimeMs, UserId};
use logstore::{Lifetime, RecordHead, RecordKind};
use proptest::prelude::*;
use skein_state::state::engine::row::Row;
use skein_state::state::{Key, Upkeep};
use skein_state::{Command, Edit, GroupEdited, Outcome, Refusal};

use super::changes::react;
use super::log::{Cluster, Log, START_MS, edit, id_at, refused, send};

/// Sets the lifetime of future messages, with a new request id each time.
fn set_lifetime(log: &mut Log, conversation: ConversationId, actor: u64, ms: u64) -> Outcome {
    let request = id_at(log.now, 1 << 30 | log.entries.len() as u64);
    log.one(edit(conversation, actor, GroupEdited::Lifetime(ms), request))
}

fn send_message(log: &mut Log, conversation: ConversationId, sender: u64) -> RecordHead {
    let id = id_at(log.now, log.entries.len() as u64);
    log.apply(&[send(conversation, sender, id, "a")]).records[0].head
}

fn lifetimes(log: &Log, conversation: ConversationId) -> Vec<(u64, u64)> {
    let row = log.state.conversation(conversation).unwrap();
    row.lifetimes().iter().map(|lifetime| (lifetime.from.0, lifetime.ms)).collect()
}

#[test]
fn a_message_has_the_lifetime_that_was_set_before_it() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    let mut ends = vec![send_message(&mut log, group, 11).expires.0];
    for ms in [5_000, 60_000, 0] {
        assert!(matches!(set_lifetime(&mut log, group, 10, ms), Outcome::Sent(_)));
        assert_eq!(set_lifetime(&mut log, group, 10, ms), Outcome::Done, "it is so already");
        ends.push(send_message(&mut log, group, 11).expires.0);
    }
    assert_eq!(ends, [0, START_MS + 5_000, START_MS + 60_000, 0]);
    assert_eq!(lifetimes(&log, group), [(4, 5_000), (6, 60_000), (8, 0)]);
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn group_admins_and_both_users_of_a_direct_conversation_can_set_the_message_lifetime() {
    let mut cluster = Cluster::new(1);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    cluster.home(a).one(Command::OpenDirect { initiator: a, peer: b });
    cluster.settle();
    let (direct, log) = (ConversationId::direct(a, b), cluster.home(a));
    assert!(matches!(set_lifetime(log, direct, a.0, 5_000), Outcome::Sent(_)));
    assert!(matches!(set_lifetime(log, direct, b.0, 6_000), Outcome::Sent(_)));
    assert_eq!(set_lifetime(log, direct, 5, 7_000), refused(Refusal::NotMember));
    let named = edit(direct, a.0, GroupEdited::Announced("news".into()), id_at(START_MS, 1 << 31));
    assert_eq!(log.one(named), refused(Refusal::NoSuchConversation), "nothing else is said of a 1:1");
    let group = log.group(1, &[10, 11]);
    assert_eq!(set_lifetime(log, group, 11, 5_000), refused(Refusal::NotAllowed));
    assert_eq!(set_lifetime(log, group, 12, 5_000), refused(Refusal::NotMember));
    assert!(matches!(set_lifetime(log, group, 10, 5_000), Outcome::Sent(_)));
    assert_eq!(lifetimes(log, direct), [(3, 6_000)], "nobody has said anything before the second");
}

#[test]
fn superseded_lifetimes_are_removed() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    for ms in [5_000, 0, 5_000, 0] {
        set_lifetime(&mut log, group, 10, ms);
    }
    assert_eq!(lifetimes(&log, group), [(6, 0)], "merges have to learn that the others are over");
    set_lifetime(&mut log, group, 10, 5_000);
    send_message(&mut log, group, 10);
    set_lifetime(&mut log, group, 10, 0);
    set_lifetime(&mut log, group, 10, 5_000);
    assert_eq!(lifetimes(&log, group), [(7, 5_000)]);
}

#[test]
fn the_number_of_lifetime_changes_is_limited_until_the_conversation_is_trimmed() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let most = Upkeep::LIFETIMES_MAX as u64;
    for n in 1..most {
        assert!(matches!(set_lifetime(&mut log, group, 10, 5_000 + n), Outcome::Sent(_)), "{n}");
        send_message(&mut log, group, 10);
    }
    assert_eq!(set_lifetime(&mut log, group, 10, 9_000), refused(Refusal::LimitReached));
    assert_eq!(set_lifetime(&mut log, group, 10, 5_000 + most - 1), Outcome::Done, "it is so already");
    assert!(
        matches!(set_lifetime(&mut log, group, 10, 0), Outcome::Sent(_)),
        "nobody is left with messages that disappear"
    );
    send_message(&mut log, group, 10);
    assert_eq!(set_lifetime(&mut log, group, 10, 9_000), refused(Refusal::LimitReached));
    let before = log.state.conversation(group).unwrap().last_seq;
    let trim = Command::Trim { conversation: group, before, ordinal: Ordinal(most - 1), time: TimeMs(START_MS) };
    assert_eq!(log.one(trim), Outcome::Done);
    assert_eq!(lifetimes(&log, group), [(before.0, 0)], "that of the message that is left");
    assert!(matches!(set_lifetime(&mut log, group, 10, 9_000), Outcome::Sent(_)));
}

#[test]
fn a_message_can_be_edited_only_while_the_lifetime_is_unchanged() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let change = |log: &mut Log, message: RecordHead| {
        let (conversation, actor, request) = (group, UserId(10), id_at(START_MS, 1 << 31 | log.entries.len() as u64));
        let (until, kind, content) = (TimeMs(0), RecordKind::TEXT, Bytes::from_static(b"b"));
        let edit = Edit { conversation, actor, request, checked_upto: 0, until, seq: message.seq, kind, content };
        matches!(log.one(Command::Edit(Box::new(edit))), Outcome::Sent(_))
    };
    let lasting = send_message(&mut log, group, 10);
    set_lifetime(&mut log, group, 10, 5_000);
    let passing = send_message(&mut log, group, 10);
    assert_eq!([change(&mut log, lasting), change(&mut log, passing)], [false, true]);
    set_lifetime(&mut log, group, 10, 0);
    assert_eq!([change(&mut log, lasting), change(&mut log, passing)], [true, false]);
}

#[test]
fn reaction_records_last_as_long_as_their_message() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let end_of = |log: &mut Log, message: RecordHead, text: &str| {
        let request = id_at(START_MS, 1 << 31 | log.entries.len() as u64);
        log.apply(&[react(group, 10, message.seq.0, (text, true), request)]).records[0].head.expires
    };
    let lasting = send_message(&mut log, group, 10);
    set_lifetime(&mut log, group, 10, 5_000);
    let passing = send_message(&mut log, group, 10);
    let end = TimeMs(START_MS + 5_000);
    assert_eq!([end_of(&mut log, lasting, "a"), end_of(&mut log, passing, "a")], [TimeMs(0), end]);
    set_lifetime(&mut log, group, 10, 0);
    assert_eq!([end_of(&mut log, lasting, "b"), end_of(&mut log, passing, "b")], [TimeMs(0), end]);
}

#[test]
fn an_expired_message_does_not_count_towards_the_pin_limit() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let lasting = send_message(&mut log, group, 10).seq;
    set_lifetime(&mut log, group, 10, 5_000);
    let passing = send_message(&mut log, group, 10).seq;
    let pinned_after = |log: &mut Log, seq, is_pinned| {
        let request = id_at(START_MS, 1 << 31 | log.entries.len() as u64);
        let outcome = log.one(edit(group, 10, GroupEdited::Pinned { seq, is_pinned }, request));
        assert!(matches!(outcome, Outcome::Sent(_)), "{outcome:?}");
        let settings = log.state.conversation(group).unwrap().settings.as_ref().unwrap();
        settings.pins.iter().map(|pin| pin.seq).collect::<Vec<_>>()
    };
    assert_eq!(pinned_after(&mut log, passing, true), [passing]);
    log.now = START_MS + 4_999;
    assert_eq!(pinned_after(&mut log, lasting, true), [lasting, passing]);
    assert_eq!(pinned_after(&mut log, lasting, false), [passing]);
    log.now = START_MS + 5_000;
    assert_eq!(pinned_after(&mut log, lasting, true), [lasting]);
}

#[test]
fn a_seal_records_lifetimes_for_compaction() {
    let mut log = Log::new();
    let groups = [3, 1, 2].map(|number| log.group(number, &[10]));
    log.state.keep_frozen();
    set_lifetime(&mut log, groups[0], 10, 5_000);
    set_lifetime(&mut log, groups[1], 10, 6_000);
    log.seal_after(1);
    let frozen = log.state.frozen(log.state.generation() - 1).unwrap();
    let rows: Vec<(Bytes, Option<Bytes>)> = frozen.delta().collect();
    assert!(rows.is_sorted_by(|one, next| one.0 < next.0));
    let read = |(key, value): &(Bytes, Option<Bytes>)| {
        let key = Key::decode(key).unwrap();
        matches!(key, Key::Lifetimes(_)).then(|| (key.clone(), Row::decode(&key, value.as_ref().unwrap()).unwrap()))
    };
    let note = |group, ms| (Key::Lifetimes(group), Row::Lifetimes(vec![Lifetime { from: SeqId(3), ms }]));
    let noted: Vec<_> = rows.iter().filter_map(read).collect();
    assert_eq!(noted, [note(groups[1], 6_000), note(groups[0], 5_000)]);
}

proptest! {
    #[test]
    fn later_settings_do_not_change_when_a_message_expires(
        steps in prop::collection::vec(prop::option::of(0..4u64), 1..60),
    ) {
        let mut log = Log::new();
        let group = log.group(1, &[10]);
        let (mut lifetime_ms, mut said) = (0, Vec::new());
        for step in steps {
            log.now += 7;
            match step {
                Some(seconds) => {
                    lifetime_ms = seconds * 1000;
                    set_lifetime(&mut log, group, 10, lifetime_ms);
                }
                None => {
                    let head = send_message(&mut log, group, 10);
                    let end = if lifetime_ms == 0 { 0 } else { log.now + lifetime_ms };
                    prop_assert_eq!(head.expires, TimeMs(end));
                    said.push(head);
                }
            }
        }
        let row = log.state.conversation(group).unwrap();
        for head in said {
            prop_assert_eq!(row.expires(head.kind, head.seq, head.time), head.expires);
        }
    }
}
