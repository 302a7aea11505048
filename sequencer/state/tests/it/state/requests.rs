//! Retries of requests that appended no record.

use logstore::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use skein_state::state::{Brought, RequestsRow, ShardState, StateView};
use skein_state::{BanTerms, Command, GroupBan, GroupEdited, Level, Outcome, Refusal};

use super::changes::react;
use super::log::{Log, START_MS, change, edit, id_at, refused, send, users};

/// Builds the command that turns something on or off.
type Switch = fn(ConversationId, bool, ClientMsgId) -> Command;

const MEMBERSHIP: Switch = |group, is_on, id| match is_on {
    true => change(group, 10, &[11], &[], id),
    false => change(group, 10, &[], &[11], id),
};
const PIN: Switch = |group, is_pinned, id| edit(group, 10, GroupEdited::Pinned { seq: SeqId(2), is_pinned }, id);
const ROLE: Switch = |group, admin, id| edit(group, 10, GroupEdited::Roles { admin, users: users(&[11]) }, id);
const BAN: Switch = |group, is_on, request| {
    let terms = is_on.then(|| BanTerms { until: TimeMs(0), reason: String::new() });
    let ban = GroupBan { group, actor: UserId(10), request, checked_upto: 0, users: users(&[11]), terms };
    Command::GroupBan(Box::new(ban))
};
const REACTION: Switch = |group, is_on, id| react(group, 10, 2, ("a", is_on), id);

fn id(n: u64) -> ClientMsgId {
    id_at(START_MS, n)
}

/// A group of `members` users from 10 up, whose second record is a message.
fn group_at(level: Level, members: u64) -> (Log, ConversationId) {
    let mut log = Log::new();
    log.upgrade(level);
    let group = log.group(1, &(10..10 + members).collect::<Vec<_>>());
    log.stored(send(group, 10, id(1), "hello"));
    (log, group)
}

fn appends(log: &mut Log, command: Command) -> bool {
    let applied = log.apply(&[command]);
    assert!(!matches!(applied.outcomes[0], Outcome::Refused(_)), "{:?}", applied.outcomes);
    !applied.records.is_empty()
}

fn restart(log: &mut Log) {
    log.state.keep_frozen();
    log.seal_after(1);
    let rows: Vec<_> = log.state.frozen(1).unwrap().delta().map(|(key, value)| (key, value.unwrap())).collect();
    log.state = ShardState::from_rows(log.state.shard(), rows).unwrap();
}

#[test]
fn a_late_retry_of_a_request_that_changed_nothing_does_not_undo_a_later_change() {
    for switch in [MEMBERSHIP, PIN, ROLE, BAN, REACTION] {
        for is_on in [true, false] {
            let (mut log, group) = group_at(Level::ELEVENTH, 2);
            log.one(switch(group, is_on, id(2)));
            let first = log.apply(&[switch(group, is_on, id(3))]);
            assert!(first.records.is_empty());
            assert!(appends(&mut log, switch(group, !is_on, id(4))));
            restart(&mut log);
            let retry = log.apply(&[switch(group, is_on, id(3))]);
            assert_eq!((retry.outcomes, retry.records.len()), (first.outcomes, 0));
            assert_eq!(log.one(switch(group, !is_on, id(3))), refused(Refusal::IdempotencyConflict));
            assert!(appends(&mut log, switch(group, is_on, id(5))));
        }
    }
}

#[test]
fn a_large_group_recognizes_a_reaction_until_its_user_has_filled_their_row() {
    let (mut log, group) = group_at(Level::ELEVENTH, 201);
    let count = |log: &Log| {
        StateView::new(&log.state, &mut Brought::default()).changes(group, 0).unwrap().messages[0].counts().count()
    };
    log.one(REACTION(group, true, id(100)));
    for n in 1..=RequestsRow::REQUESTS_MAX as u64 {
        log.one(REACTION(group, false, id(100 + n)));
        log.one(REACTION(group, true, id(100)));
        assert_eq!(count(&log), usize::from(n == RequestsRow::REQUESTS_MAX as u64), "after {n} requests");
    }
}

#[test]
fn a_refused_request_is_not_remembered() {
    let (mut log, group) = group_at(Level::ELEVENTH, 2);
    log.one(MEMBERSHIP(group, false, id(2)));
    assert_eq!(log.one(ROLE(group, true, id(3))), refused(Refusal::NotMember));
    log.one(MEMBERSHIP(group, true, id(4)));
    assert!(appends(&mut log, ROLE(group, true, id(3))));
}

#[test]
fn below_level_11_a_replica_applies_the_retry_as_earlier_releases_do() {
    let (mut log, group) = group_at(Level::TENTH, 2);
    assert!(!appends(&mut log, MEMBERSHIP(group, true, id(2))));
    assert!(appends(&mut log, MEMBERSHIP(group, false, id(3))));
    assert!(appends(&mut log, MEMBERSHIP(group, true, id(2))));
}

#[test]
fn a_reaction_from_before_the_upgrade_is_still_recognized() {
    let (mut log, group) = group_at(Level::TENTH, 2);
    assert!(!appends(&mut log, REACTION(group, false, id(2))));
    log.upgrade(Level::ELEVENTH);
    assert!(appends(&mut log, REACTION(group, true, id(3))));
    assert!(!appends(&mut log, REACTION(group, false, id(2))));
}
