//! Tests of opening direct (1:1) conversations across several shards.

use logstore::id::{ConversationId, SeqId, UserId};
use skein_state::state::{DirectRow, Interval, Peer};
use skein_state::{Command, Effect, Outcome, Refusal};

use super::log::{Cluster, START_MS, id_at, refused, send};

fn open_direct_command(initiator: UserId, peer: UserId) -> Command {
    Command::OpenDirect { initiator, peer }
}

#[test]
fn a_direct_conversation_opens_when_both_home_shards_have_granted_it() {
    let mut cluster = Cluster::new(4);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    let conversation = ConversationId::direct(a, b);
    assert_eq!(cluster.home(a).one(open_direct_command(a, b)), Outcome::Done);
    let message = send(conversation, a.0, id_at(START_MS, 1), "x");
    assert_eq!(cluster.at(conversation).one(message.clone()), refused(Refusal::NoSuchConversation));
    while cluster.at(conversation).state.direct_state(conversation).is_none_or(|row| !row.is_open()) {
        assert!(cluster.at(conversation).state.member(conversation, a).is_none());
        assert!(cluster.pump_one());
    }
    cluster.settle();
    let log = cluster.at(conversation);
    assert_eq!(log.state.direct_state(conversation), Some(DirectRow { heard: 3, exists: 3, low: 3, high: 3 }));
    let mut both = [a, b];
    both.sort();
    assert_eq!(log.state.members(conversation).map(|(user, _)| user).collect::<Vec<_>>(), both);
    for user in both {
        let row = log.state.member(conversation, user).unwrap();
        assert_eq!(&row.intervals[..], [Interval { join: SeqId(1), end: None }]);
        assert!(log.state.conversations_of(user).any(|(id, _)| id == conversation));
    }
    assert_eq!(log.stored(message).seq, SeqId(1));
    let intruder = send(conversation, 5, id_at(START_MS, 2), "x");
    assert_eq!(log.one(intruder), refused(Refusal::NotMember));
}

#[test]
fn reopening_a_direct_conversation_from_either_side_emits_nothing() {
    let mut cluster = Cluster::new(4);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    cluster.home(a).one(open_direct_command(a, b));
    cluster.settle();
    for (from, to) in [(a, b), (b, a)] {
        let applied = cluster.home(from).apply(&[open_direct_command(from, to)]);
        assert_eq!((applied.outcomes, applied.outbox_changed), (vec![Outcome::Done], false));
    }
    assert_eq!(cluster.home(a).state.relation(a, b).unwrap().peer, Peer::Known);
    assert_eq!(cluster.home(b).state.relation(b, a).unwrap().peer, Peer::Known);
}

#[test]
fn both_users_may_open_a_direct_conversation_concurrently() {
    let mut cluster = Cluster::new(4);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    cluster.home(a).one(open_direct_command(a, b));
    cluster.home(b).one(open_direct_command(b, a));
    cluster.settle();
    let conversation = ConversationId::direct(a, b);
    assert!(cluster.at(conversation).state.direct_state(conversation).unwrap().is_open());
    assert_eq!(cluster.at(conversation).state.members(conversation).count(), 2);
}

#[test]
fn a_conversation_with_an_unknown_user_is_reported_and_can_be_retried() {
    let mut cluster = Cluster::new(4);
    let a = cluster.account("ada");
    let nobody = UserId(4711);
    let conversation = ConversationId::direct(a, nobody);
    cluster.home(a).one(open_direct_command(a, nobody));
    cluster.settle();
    let row = cluster.at(conversation).state.direct_state(conversation).unwrap();
    assert_eq!((row.heard, row.is_open()), (3, false));
    assert_eq!(row.exists.count_ones(), 1);
    assert_eq!(cluster.home(a).state.relation(a, nobody).unwrap().peer, Peer::Unknown);

    let seed = skein_state::AccountSeed::default();
    let effects = vec![Effect::CreateAccount { user: nobody, name: "late".into(), look: None, seed }];
    let from = logstore::id::ShardId(77);
    cluster.home(nobody).one(Command::Effects { from, incarnation: 1, first: 1, effects });
    cluster.settle();
    cluster.home(a).one(open_direct_command(a, nobody));
    cluster.settle();
    assert!(cluster.at(conversation).state.direct_state(conversation).unwrap().is_open());
    assert_eq!(cluster.home(a).state.relation(a, nobody).unwrap().peer, Peer::Known);
}

#[test]
fn a_conversation_with_oneself_has_one_member_and_one_home_shard() {
    let mut cluster = Cluster::new(4);
    let a = cluster.account("ada");
    cluster.home(a).one(open_direct_command(a, a));
    cluster.settle();
    let conversation = ConversationId::direct(a, a);
    let log = cluster.at(conversation);
    assert_eq!(log.state.members(conversation).count(), 1);
    assert_eq!(log.stored(send(conversation, a.0, id_at(START_MS, 1), "x")).seq, SeqId(1));
}

#[test]
fn opening_a_conversation_requires_an_account_and_its_home_shard() {
    let mut cluster = Cluster::new(4);
    let a = cluster.account("ada");
    let stranger = UserId(99);
    assert_eq!(cluster.home(stranger).one(open_direct_command(stranger, a)), refused(Refusal::NoSuchUser));
    for peer in [UserId(0), UserId(ConversationId::ID_LIMIT)] {
        assert_eq!(cluster.home(a).one(open_direct_command(a, peer)), refused(Refusal::NoSuchUser));
    }
    let elsewhere = cluster.logs.iter_mut().find(|log| !log.state.owns(ConversationId::system(a))).unwrap();
    assert_eq!(elsewhere.one(open_direct_command(a, stranger)), refused(Refusal::WrongShard));
}

#[test]
fn either_home_shard_can_revoke_write_permission() {
    let mut cluster = Cluster::new(1);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    cluster.home(a).one(open_direct_command(a, b));
    cluster.settle();
    let conversation = ConversationId::direct(a, b);
    let (low, high) = (a.min(b), a.max(b));
    let block =
        Effect::GrantDirect { conversation, home_of: low, low_may_send: true, high_may_send: false, exists: true };
    let from = logstore::id::ShardId(77);
    let log = &mut cluster.logs[0];
    log.one(Command::Effects { from, incarnation: 1, first: 1, effects: vec![block] });
    assert_eq!(log.one(send(conversation, high.0, id_at(START_MS, 1), "x")), refused(Refusal::NotAllowed));
    assert_eq!(log.stored(send(conversation, low.0, id_at(START_MS, 2), "x")).seq, SeqId(1));
    assert_eq!(log.state.members(conversation).count(), 2);
}
