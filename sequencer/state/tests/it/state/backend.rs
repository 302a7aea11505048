//! Service keys, broadcasts and the system user's permissions.

use logstore::id::{ConversationId, UserId};
use skein_state::state::{AccountStatus, Broadcast, ServiceKey};
use skein_state::{BackendStep, Command, GroupEdited, Level, Outcome, People, Refusal};

use super::log::{Cluster, Log, START_MS, change, edit, id_at, refused, send};

fn backend(step: BackendStep) -> Command {
    Command::Backend(Box::new(step))
}

fn add_key(name: &str, hash: u128) -> Command {
    backend(BackendStep::AddServiceKey { name: name.into(), scopes: 1, hash })
}

fn begin(request: u64, finished_upto: u64, text: &str) -> Command {
    backend(BackendStep::BeginBroadcast { request: id_at(START_MS, request), finished_upto, text: text.into() })
}

fn batch(broadcast: u64, users: &[UserId], is_last: bool) -> Command {
    backend(BackendStep::ContinueBroadcast { broadcast, text: "news".into(), users: users.to_vec(), is_last })
}

/// Applies a command, and returns the conversations to which it appended a record.
fn conversations_written_by(log: &mut Log, command: Command) -> Vec<ConversationId> {
    log.apply(&[command]).records.iter().map(|record| record.head.conversation).collect()
}

#[test]
fn the_system_user_has_no_permissions_below_level_4() {
    let mut log = Log::new();
    log.upgrade(Level::THIRD);
    let group = log.group(1, &[10, 11]);
    let commands = [
        send(group, 0, id_at(START_MS, 1), "notice"),
        change(group, 0, &[12], &[11], id_at(START_MS, 2)),
        edit(group, 0, GroupEdited::Announced("rules".into()), id_at(START_MS, 3)),
    ];
    assert_eq!(log.apply(&commands).outcomes, vec![refused(Refusal::NotMember); 3]);
    assert_eq!(log.one(add_key("shop", 1)), refused(Refusal::NeedsUpgrade));
    log.upgrade(Level::FOURTH);
    let senders: Vec<UserId> = log.apply(&commands).records.iter().map(|record| record.head.sender).collect();
    assert_eq!(senders, [UserId(0); 3]);
}

#[test]
fn the_system_user_cannot_leave_a_group_without_an_owner() {
    let mut log = Log::new();
    log.upgrade(Level::FOURTH);
    let group = log.group(1, &[10]);
    assert_eq!(log.one(change(group, 0, &[], &[10], id_at(START_MS, 1))), refused(Refusal::NotAllowed));
    log.one(change(group, 10, &[], &[10], id_at(START_MS, 2)));
    assert_eq!(log.one(change(group, 0, &[11], &[], id_at(START_MS, 3))), refused(Refusal::NoSuchConversation));
}

#[test]
fn service_keys_have_unique_names_and_are_limited() {
    let mut log = Log::new();
    log.upgrade(Level::FOURTH);
    for number in 0..ServiceKey::MAX {
        assert_eq!(log.one(add_key(&format!("key-{number}"), number as u128)), Outcome::Done);
    }
    assert_eq!(log.one(add_key("key-7", 7)), Outcome::Done, "a repeated command");
    assert_eq!(log.one(add_key("key-7", 8)), refused(Refusal::NameTaken));
    assert_eq!(log.one(add_key("another", 99)), refused(Refusal::LimitReached));
    assert_eq!(log.state.facts().service_keys().count(), ServiceKey::MAX);
}

#[test]
fn only_a_finished_broadcast_makes_room_for_a_new_one() {
    let mut log = Log::new();
    log.upgrade(Level::FOURTH);
    for request in 0..Broadcast::MAX as u64 {
        assert_eq!(log.one(begin(request, 0, "the news")), Outcome::Done);
    }
    let ids = |log: &Log| log.state.facts().broadcasts().map(|broadcast| broadcast.id).collect::<Vec<_>>();
    let before = ids(&log);
    assert_eq!(log.one(begin(0, 0, "the news")), Outcome::Done, "a retry");
    assert_eq!(log.one(begin(0, 0, "other news")), refused(Refusal::IdempotencyConflict));
    assert_eq!(log.one(begin(99, before[0] - 1, "more")), refused(Refusal::LimitReached));
    assert_eq!(ids(&log), before);
    assert_eq!(log.one(begin(99, before[0], "more")), Outcome::Done);
    assert_eq!(ids(&log)[..Broadcast::MAX - 1], before[1..]);
}

#[test]
fn repeated_and_overlapping_batches_reach_each_user_once() {
    let mut cluster = Cluster::new(1);
    let users = ["ann", "ben", "cam", "deleted"].map(|name| cluster.account(name));
    let system_logs = users.map(ConversationId::system);
    let log = &mut cluster.logs[0];
    log.upgrade(Level::FOURTH);
    let delete = People::SetStanding { user: users[3], standing: AccountStatus::Deleted };
    assert_eq!(log.one(Command::People(Box::new(delete))), Outcome::Done);

    assert_eq!(conversations_written_by(log, batch(5, &users[..2], false)), system_logs[..2]);
    // Let the first batch expire from the dedup window. Skipping a repeated batch must not depend on that window.
    log.seal_after(1000);
    log.seal_after(3_600_000);
    assert!(conversations_written_by(log, batch(5, &users[..2], false)).is_empty());
    assert_eq!(conversations_written_by(log, batch(5, &users, true)), system_logs[2..3]);
    assert_eq!(conversations_written_by(log, batch(6, &users[..1], false)), system_logs[..1]);
    assert!(conversations_written_by(log, batch(5, &users, true)).is_empty(), "a late batch of the earlier broadcast");
    assert_eq!(log.replayed().facts().broadcast_position().user, users[0]);
}
