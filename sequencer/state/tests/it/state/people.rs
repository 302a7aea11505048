//! Tests of friendships, blocking, privacy policies and signals (notifications in a user's system log).

use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use skein_state::state::{
    AccountStatus, Brought, Contact, Friendship, Key, News, Person, SignalBody, StateView, WhoMayWrite, WhoSees,
};
use skein_state::{
    Applied, Command, ContactChange, CursorMove, FriendStep, GroupEdited, GroupSet, Joining, Level, Outcome, People,
    Refusal, Sessions,
};

use super::log::{Cluster, Log, START_MS, edit, id_at, refused, send};

fn people_command(people: People) -> Command {
    Command::People(Box::new(people))
}

fn block_command(user: UserId, peer: UserId, block: bool) -> Command {
    people_command(People::SetContact { user, peer, change: ContactChange::Block(block) })
}

fn friend_request() -> FriendStep {
    FriendStep::Ask("hello".into())
}

impl Cluster {
    /// Applies a friendship action, such as request or accept, on the shard that decides it: the one that stores the
    /// lower user id. Does not wait for the other user's shard.
    fn apply_friend_step(&mut self, user: UserId, peer: UserId, step: FriendStep) -> Outcome {
        self.home(user.min(peer)).one(people_command(People::Befriend { user, peer, step }))
    }

    fn friendship(&mut self, user: UserId, peer: UserId) -> Friendship {
        let log = self.home(user);
        log.state.user(user).unwrap().person().friendship(peer, log.state.time())
    }

    fn both_friendships(&mut self, user: UserId, peer: UserId) -> [Friendship; 2] {
        [self.friendship(user, peer), self.friendship(peer, user)]
    }

    /// Opens the direct (1:1) conversation between two users.
    fn open_direct_conversation(&mut self, user: UserId, peer: UserId) -> ConversationId {
        self.home(user).one(Command::OpenDirect { initiator: user, peer });
        self.settle();
        ConversationId::direct(user, peer)
    }

    fn send_direct(&mut self, from: UserId, to: UserId, n: u64) -> Outcome {
        let direct = ConversationId::direct(from, to);
        self.at(direct).one(send(direct, from.0, id_at(START_MS, n), "x"))
    }
}

/// Returns the signals (system log notifications) that a log entry produced, and whether each counts as unread.
fn system_notifications_in(applied: &Applied) -> Vec<(ConversationId, News, bool)> {
    let body = |record: &skein_state::CommittedRecord| SignalBody::decode(record.made_body.as_ref().unwrap()).unwrap();
    applied.records.iter().map(|r| (r.head.conversation, body(r).news, r.head.kind == RecordKind::SIGNAL)).collect()
}

fn assert_replay_gives_same_state(cluster: &Cluster) {
    for log in &cluster.logs {
        let mut state = skein_state::state::ShardState::new(log.state.shard());
        for (place, payload) in log.entries.iter().enumerate() {
            state.apply(logstore::id::LogIndex(place as u64 + 1), payload);
        }
        assert_eq!(state.digest(), log.state.digest());
    }
}

#[test]
fn accepting_a_friend_request_records_the_friendship_on_both_home_shards() {
    let mut cluster = Cluster::new(4);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    for (user, peer) in [(a, b), (b, a)] {
        assert_eq!(cluster.apply_friend_step(peer, user, FriendStep::Accept), refused(Refusal::NoSuchRecord));
        assert_eq!(cluster.apply_friend_step(user, peer, friend_request()), Outcome::Done);
        cluster.settle();
        assert_eq!(cluster.both_friendships(user, peer), [Friendship::Asked, Friendship::Invited]);
        assert_eq!(
            cluster.apply_friend_step(user, peer, FriendStep::Accept),
            refused(Refusal::NoSuchRecord),
            "users cannot accept their own requests"
        );
        assert_eq!(cluster.apply_friend_step(peer, user, FriendStep::Accept), Outcome::Done);
        cluster.settle();
        assert_eq!(cluster.both_friendships(user, peer), [Friendship::Friends; 2]);
        assert_eq!(cluster.apply_friend_step(user, peer, FriendStep::Withdraw), refused(Refusal::NoSuchRecord));
        assert_eq!(cluster.apply_friend_step(peer, user, FriendStep::Accept), Outcome::Done, "it is so already");
        cluster.apply_friend_step(user, peer, FriendStep::End);
        cluster.settle();
        assert_eq!(cluster.both_friendships(user, peer), [Friendship::Nothing; 2]);
    }
    assert_replay_gives_same_state(&cluster);
}

#[test]
fn mutual_friend_requests_create_a_friendship_in_any_order() {
    let mut cluster = Cluster::new(4);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    cluster.apply_friend_step(a, b, friend_request());
    cluster.apply_friend_step(b, a, friend_request());
    cluster.settle();
    assert_eq!(cluster.both_friendships(a, b), [Friendship::Friends; 2]);
    cluster.apply_friend_step(a, b, FriendStep::End);
    cluster.apply_friend_step(b, a, friend_request());
    cluster.apply_friend_step(b, a, FriendStep::Withdraw);
    assert_eq!(cluster.apply_friend_step(a, b, FriendStep::Accept), refused(Refusal::NoSuchRecord));
    cluster.apply_friend_step(a, b, friend_request());
    cluster.apply_friend_step(b, a, FriendStep::Reject);
    cluster.settle();
    assert_eq!(cluster.both_friendships(a, b), [Friendship::Nothing; 2]);
}

#[test]
fn a_friend_request_expires() {
    let mut cluster = Cluster::new(1);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    cluster.apply_friend_step(a, b, friend_request());
    cluster.settle();
    cluster.logs[0].now += Contact::REQUEST_MS + 1;
    assert_eq!(cluster.apply_friend_step(b, a, FriendStep::Accept), refused(Refusal::NoSuchRecord));
    cluster.apply_friend_step(a, b, friend_request());
    cluster.settle();
    assert_eq!(cluster.both_friendships(a, b), [Friendship::Asked, Friendship::Invited]);
}

#[test]
fn a_friend_request_is_withdrawn_if_the_other_users_contact_list_is_full() {
    let mut cluster = Cluster::new(1);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    assert!(a < b, "the home of the lower one decides");
    let others = || (1..=Person::INVITED_MAX as u64).map(|n| UserId(b.0 + n));
    let asks: Vec<Command> =
        others().map(|peer| people_command(People::Befriend { user: peer, peer: b, step: friend_request() })).collect();
    assert!(cluster.logs[0].apply(&asks).outcomes.iter().all(|outcome| *outcome == Outcome::Done));
    cluster.settle();
    assert_eq!(cluster.apply_friend_step(a, b, friend_request()), Outcome::Done);
    cluster.settle();
    assert_eq!(cluster.both_friendships(a, b), [Friendship::Nothing; 2]);
    // Although `b` can receive no more friend requests, their contact list still has room for requests that they send.
    cluster.apply_friend_step(b, a, friend_request());
    cluster.apply_friend_step(a, b, friend_request());
    cluster.settle();
    assert_eq!(cluster.both_friendships(a, b), [Friendship::Friends; 2]);
    cluster.apply_friend_step(a, b, FriendStep::End);
    cluster.settle();
    let blocks: Vec<Command> =
        (0..Person::CONTACTS_MAX as u64).map(|n| block_command(b, UserId(b.0 + 1 + n), true)).collect();
    cluster.logs[0].apply(&blocks);
    assert_eq!(cluster.apply_friend_step(b, a, friend_request()), Outcome::Done);
    cluster.settle();
    assert_eq!(cluster.both_friendships(a, b), [Friendship::Nothing; 2], "of a full list nobody is half a friend");
    assert_replay_gives_same_state(&cluster);
}

#[test]
fn a_blocked_user_cannot_write_or_request_and_cannot_tell_why() {
    let mut cluster = Cluster::new(4);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    let direct = cluster.open_direct_conversation(a, b);
    assert!(matches!(cluster.send_direct(b, a, 1), Outcome::Sent(_)), "before the block");
    assert_eq!(cluster.home(a).one(block_command(a, b, true)), Outcome::Done);
    assert!(matches!(cluster.send_direct(b, a, 2), Outcome::Sent(_)), "ordered before the block has come");
    cluster.settle();
    assert_eq!(cluster.send_direct(b, a, 3), refused(Refusal::NotAllowed));
    assert!(matches!(cluster.send_direct(a, b, 4), Outcome::Sent(_)));
    let before = cluster.home(a).state.conversation(ConversationId::system(a)).unwrap().last_seq;
    assert_eq!(cluster.apply_friend_step(b, a, friend_request()), Outcome::Done, "as if nothing were");
    cluster.settle();
    assert_eq!(cluster.friendship(b, a), Friendship::Asked);
    assert_eq!(cluster.home(a).state.conversation(ConversationId::system(a)).unwrap().last_seq, before);
    cluster.home(a).one(block_command(a, b, false));
    cluster.settle();
    assert!(matches!(cluster.send_direct(b, a, 5), Outcome::Sent(_)));
    assert_eq!(cluster.at(direct).state.conversation(direct).unwrap().last_seq, SeqId(4));
    assert_replay_gives_same_state(&cluster);
}

#[test]
fn contact_tags_keep_the_row_decodable() {
    let mut cluster = Cluster::new(1);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    let mut tag = |tags: &[&str]| {
        let change = ContactChange::Tag(tags.iter().copied().map(str::to_owned).collect());
        cluster.home(a).one(people_command(People::SetContact { user: a, peer: b, change }))
    };
    assert_eq!(tag(&["home", "work"]), Outcome::Done);
    assert_eq!(tag(&["work", "home"]), refused(Refusal::Malformed));
    assert_eq!(tag(&["1", "2", "3", "4", "5", "6", "7", "8", "9"]), refused(Refusal::Malformed));
    assert_eq!(tag(&[]), Outcome::Done);
}

#[test]
fn a_write_policy_applies_to_new_conversations_at_once_and_to_existing_ones_once_propagated() {
    let mut cluster = Cluster::new(4);
    let [a, b, c] = ["ada", "bob", "cyd"].map(|name| cluster.account(name));
    cluster.open_direct_conversation(a, b);
    let friends = people_command(People::SetPolicy { user: a, policy: WhoMayWrite::Friends });
    assert_eq!(cluster.home(a).one(friends), Outcome::Done);
    cluster.open_direct_conversation(c, a);
    assert_eq!(cluster.send_direct(c, a, 1), refused(Refusal::NotAllowed));
    assert!(matches!(cluster.send_direct(b, a, 1), Outcome::Sent(_)));
    cluster.home(a).one(people_command(People::Grant { user: a, peers: vec![b, UserId(0), UserId(77)] }));
    cluster.settle();
    assert_eq!(cluster.send_direct(b, a, 2), refused(Refusal::NotAllowed));
    cluster.apply_friend_step(b, a, friend_request());
    cluster.apply_friend_step(a, b, FriendStep::Accept);
    cluster.settle();
    assert!(matches!(cluster.send_direct(b, a, 3), Outcome::Sent(_)), "friends may");
    cluster.apply_friend_step(b, a, FriendStep::End);
    cluster.settle();
    assert_eq!(cluster.send_direct(b, a, 4), refused(Refusal::NotAllowed), "and who is none any more may not");
}

#[test]
fn a_policy_change_is_unfinished_until_its_latest_value_has_propagated() {
    let mut cluster = Cluster::new(1);
    let a = cluster.account("ada");
    let log = &mut cluster.logs[0];
    let of = ConversationId::system(a);
    let mut set = |policy| {
        log.one(people_command(People::SetPolicy { user: a, policy }));
        log.state.unfinished().begun_at(of).unwrap()
    };
    let (first, second) = (set(WhoMayWrite::Nobody), set(WhoMayWrite::Everyone));
    assert!(first < second);
    log.one(people_command(People::Granted { user: a, upto: first }));
    assert_eq!(log.state.unfinished().begun_at(of), Some(second));
    log.one(people_command(People::Granted { user: a, upto: second }));
    assert_eq!(log.state.unfinished().list(), []);
    let nobody = people_command(People::SetPolicy { user: UserId(7), policy: WhoMayWrite::Nobody });
    assert_eq!(log.one(nobody), refused(Refusal::NoSuchUser));
    assert_eq!(log.state.unfinished().list(), [], "a refused command has changed nothing");
}

#[test]
fn users_choose_who_sees_their_presence() {
    let mut cluster = Cluster::new(1);
    let [a, b, c] = ["ada", "bob", "cyd"].map(|name| cluster.account(name));
    cluster.apply_friend_step(b, a, friend_request());
    cluster.apply_friend_step(a, b, friend_request());
    cluster.settle();
    let log = &mut cluster.logs[0];
    let mut seen_after = |command| {
        assert_eq!(log.one(command), Outcome::Done);
        let person = log.state.user(a).unwrap().person();
        [b, c].map(|peer| person.is_seen_by(peer))
    };
    let by = |by| people_command(People::SetSeenBy { user: a, by });
    let write = |policy| people_command(People::SetPolicy { user: a, policy });
    assert_eq!(seen_after(write(WhoMayWrite::Friends)), [true, false], "who may write, if nothing else is said");
    assert_eq!(seen_after(by(WhoSees::Nobody)), [false, false]);
    assert_eq!(seen_after(by(WhoSees::Friends)), [true, false]);
    assert_eq!(seen_after(write(WhoMayWrite::Everyone)), [true, false]);
    assert_eq!(seen_after(write(WhoMayWrite::Nobody)), [true, false], "who may not write sees it, too");
    assert_eq!(seen_after(block_command(a, b, true)), [false, false]);
    let nobody = people_command(People::SetSeenBy { user: UserId(7), by: WhoSees::Friends });
    assert_eq!(log.one(nobody), refused(Refusal::NoSuchUser));
}

#[test]
fn a_friend_request_is_an_unread_record_in_the_recipients_system_log() {
    let mut cluster = Cluster::new(1);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    let log = &mut cluster.logs[0];
    let (of_a, of_b) = (ConversationId::system(a), ConversationId::system(b));
    let applied = log.apply(&[people_command(People::Befriend { user: a, peer: b, step: friend_request() })]);
    assert_eq!(system_notifications_in(&applied), [(of_a, News::Asked, true)]);
    cluster.settle();
    let log = &mut cluster.logs[0];
    let row = log.state.conversation(of_b).unwrap();
    assert_eq!((row.last_seq, row.last_ordinal.0), (SeqId(1), 1));
    assert!(!row.is_hidden() && log.state.member(of_b, b).unwrap().is_active());
    assert_eq!(log.state.conversations_of(b).count(), 1);
    assert_eq!(log.one(send(of_b, a.0, id_at(START_MS, 1), "x")), refused(Refusal::NotAllowed));
    assert_eq!(log.one(send(of_b, b.0, id_at(START_MS, 1), "x")), refused(Refusal::NotAllowed));
    let applied = log.apply(&[people_command(People::SetProfile { user: b, profile: Default::default() })]);
    assert_eq!(system_notifications_in(&applied), [(of_b, News::Changed, false)]);
}

pub fn signal_command(to: UserId, from: UserId, request: ClientMsgId, content: &'static [u8]) -> Command {
    people_command(People::Signal { to, from, request, name: "call".into(), content: content.into() })
}

#[test]
fn a_signal_is_stored_once_and_needs_write_permission() {
    let mut cluster = Cluster::new(1);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    let log = &mut cluster.logs[0];
    let first = log.stored(signal_command(b, a, id_at(START_MS, 1), b"ring"));
    assert_eq!((first.seq, first.duplicate), (SeqId(1), false));
    let again = log.stored(signal_command(b, a, id_at(START_MS, 1), b"ring"));
    assert_eq!((again.seq, again.duplicate), (SeqId(1), true));
    assert_eq!(log.one(signal_command(b, a, id_at(START_MS, 1), b"other")), refused(Refusal::IdempotencyConflict));
    assert_eq!(log.one(signal_command(b, a, id_at(START_MS + 31_000, 2), b"")), refused(Refusal::ClockSkew));
    assert_eq!(log.one(signal_command(UserId(7), a, id_at(START_MS, 2), b"")), refused(Refusal::NoSuchUser));
    log.one(block_command(b, a, true));
    assert_eq!(log.one(signal_command(b, a, id_at(START_MS, 3), b"")), refused(Refusal::NotAllowed));
    assert!(
        log.stored(signal_command(b, a, id_at(START_MS, 1), b"ring")).duplicate,
        "a retry is told what became of it"
    );
    for _ in 0..3 {
        log.seal_after(130_000);
    }
    assert_eq!(log.one(signal_command(b, b, id_at(START_MS, 4), b"")), refused(Refusal::Expired));
    assert_eq!(log.stored(signal_command(b, b, id_at(log.now, 4), b"")).seq, SeqId(3));
}

#[test]
fn unread_signals_from_strangers_are_limited_and_friends_can_exceed_the_limit() {
    let mut cluster = Cluster::new(1);
    let [a, friend, stranger] = ["ada", "bob", "cyd"].map(|name| cluster.account(name));
    cluster.apply_friend_step(friend, a, friend_request());
    cluster.apply_friend_step(a, friend, FriendStep::Accept);
    cluster.settle();
    let log = &mut cluster.logs[0];
    let own = ConversationId::system(a);
    let unread = log.state.conversation(own).unwrap().last_ordinal.0;
    let flood: Vec<Command> =
        (unread..10_000).map(|n| signal_command(a, stranger, id_at(START_MS, 100 + n), b"")).collect();
    assert!(log.apply(&flood).outcomes.iter().all(|outcome| matches!(outcome, Outcome::Sent(_))));
    assert_eq!(log.one(signal_command(a, stranger, id_at(START_MS, 1), b"")), refused(Refusal::LimitReached));
    assert!(matches!(log.one(signal_command(a, friend, id_at(START_MS, 1), b"")), Outcome::Sent(_)));
    assert!(matches!(log.one(signal_command(a, a, id_at(START_MS, 1), b"")), Outcome::Sent(_)));
    let row = log.state.conversation(own).unwrap();
    let all = CursorMove {
        conversation: own,
        user: a,
        delivered: SeqId(0),
        read: row.last_seq,
        read_ordinal: row.last_ordinal,
    };
    log.one(Command::MoveCursors(vec![all]));
    assert!(matches!(log.one(signal_command(a, stranger, id_at(START_MS, 1), b"")), Outcome::Sent(_)));
}

#[test]
fn beyond_the_unread_limit_friend_requests_are_listed_but_not_added_to_the_system_log() {
    let mut cluster = Cluster::new(1);
    let [a, stranger] = ["ada", "cyd"].map(|name| cluster.account(name));
    let log = &mut cluster.logs[0];
    let flood: Vec<Command> = (0..10_000).map(|n| signal_command(a, stranger, id_at(START_MS, 100 + n), b"")).collect();
    assert!(log.apply(&flood).outcomes.iter().all(|outcome| matches!(outcome, Outcome::Sent(_))));

    let (strangers_group, own_group) = (log.group(1, &[stranger.0]), log.group(2, &[a.0]));
    let requests = GroupEdited::Set(GroupSet { joining: Some(Joining::Requested), ..GroupSet::default() });
    for (group, actor, what) in [
        (strangers_group, stranger, GroupEdited::Invited(vec![a])),
        (own_group, a, requests),
        (own_group, stranger, GroupEdited::Asked),
    ] {
        assert!(matches!(log.one(edit(group, actor.0, what, id_at(START_MS, 1))), Outcome::Sent(_)));
    }
    for step in [friend_request(), FriendStep::Withdraw, friend_request()] {
        assert_eq!(cluster.apply_friend_step(stranger, a, step), Outcome::Done);
    }
    cluster.settle();
    assert_eq!(cluster.friendship(a, stranger), Friendship::Invited);
    let own = cluster.logs[0].state.conversation(ConversationId::system(a)).unwrap();
    assert_eq!(own.last_seq, SeqId(10_000));
    assert_replay_gives_same_state(&cluster);
}

#[test]
fn a_disabled_account_cannot_open_sessions_and_a_deleted_one_never_can_again() {
    let mut log = Log::new();
    let standing = |standing| people_command(People::SetStanding { user: UserId(0), standing });
    assert_eq!(log.one(standing(AccountStatus::Disabled)), refused(Refusal::NoSuchUser));
    let mut cluster = Cluster::new(1);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    cluster.apply_friend_step(a, b, friend_request());
    cluster.apply_friend_step(b, a, friend_request());
    cluster.settle();
    let open = |session| Command::OpenSession {
        user: a,
        session,
        refresh_hash: [1; 32],
        expires: TimeMs(START_MS + 1_000_000),
        password: None,
    };
    let set = |standing| people_command(People::SetStanding { user: a, standing });
    let log = &mut cluster.logs[0];
    (1..=3).for_each(|session| assert_eq!(log.one(open(session)), Outcome::Session));
    let sessions = |log: &Log| log.state.user(a).unwrap().sessions.iter().map(|row| row.session).collect::<Vec<_>>();
    log.one(people_command(People::SignOut { user: a, sessions: Sessions::One(2) }));
    assert_eq!(sessions(log), [1, 3]);
    log.one(people_command(People::SetPassword { user: a, password_phc: "new".into(), keep: 3, old: None }));
    assert_eq!(sessions(log), [3]);
    assert_eq!(log.state.user(a).unwrap().password_phc, "new");
    log.one(set(AccountStatus::Disabled));
    assert!(sessions(log).is_empty());
    assert_eq!(log.one(open(4)), refused(Refusal::NotAllowed));
    log.one(set(AccountStatus::Good));
    assert_eq!(log.one(open(4)), Outcome::Session);
    log.one(set(AccountStatus::Deleted));
    assert_eq!(log.one(open(5)), refused(Refusal::NoSuchUser));
    assert_eq!(log.one(set(AccountStatus::Good)), refused(Refusal::NoSuchUser));
    assert!(log.state.name("ada").unwrap().confirmed, "nobody else gets the name");
    assert_eq!(cluster.apply_friend_step(b, a, friend_request()), refused(Refusal::NoSuchUser));
    assert_eq!(cluster.apply_friend_step(b, a, FriendStep::End), Outcome::Done);
    cluster.settle();
    assert_eq!(cluster.friendship(b, a), Friendship::Nothing);
}

#[test]
fn a_refused_change_of_a_deleted_account_puts_its_row_into_the_next_segment() {
    let mut cluster = Cluster::new(1);
    let user = cluster.account("ada");
    let (log, set) = (&mut cluster.logs[0], |standing| people_command(People::SetStanding { user, standing }));
    log.one(set(AccountStatus::Deleted));
    log.state.keep_frozen();
    log.seal_after(1);
    assert_eq!(log.one(set(AccountStatus::Good)), refused(Refusal::NoSuchUser));
    log.seal_after(1);
    let frozen = log.state.frozen(log.state.generation() - 1).unwrap();
    assert!(frozen.delta().any(|(key, _)| Key::decode(&key).unwrap() == Key::User(user)));
}

#[test]
fn a_token_without_a_session_is_valid_until_all_sessions_are_signed_out() {
    let mut cluster = Cluster::new(1);
    let a = cluster.account("ada");
    let log = &mut cluster.logs[0];
    let sign_outs = |log: &Log| log.state.user(a).unwrap().sign_outs;
    let is_good = |log: &Log, made: u64| log.state.user(a).unwrap().is_signed_in(0, made, TimeMs(log.now));
    let all = |keep| people_command(People::SignOut { user: a, sessions: Sessions::AllBut(keep) });
    let password = people_command(People::SetPassword { user: a, password_phc: "new".into(), keep: 3, old: None });
    let [disable, enable] = [AccountStatus::Disabled, AccountStatus::Good]
        .map(|standing| people_command(People::SetStanding { user: a, standing }));
    assert!(is_good(log, 0));
    for command in [all(0), all(7), password, disable] {
        let before = sign_outs(log);
        assert_eq!(log.one(command.clone()), Outcome::Done);
        assert!(!is_good(log, before), "{command:?}");
    }
    assert!(!is_good(log, sign_outs(log)), "nobody acts for a disabled account");
    log.one(enable);
    assert!(is_good(log, sign_outs(log)));
    log.one(people_command(People::SignOut { user: a, sessions: Sessions::One(3) }));
    assert!(is_good(log, sign_outs(log)), "that was one session");
}

#[test]
fn a_deleted_account_is_hidden_from_everyone_and_retains_what_the_deletion_asked_to_keep() {
    let mut cluster = Cluster::new(1);
    let a = cluster.account("ada");
    let log = &mut cluster.logs[0];
    let set = |standing| people_command(People::SetStanding { user: a, standing });
    let standing = |log: &Log| log.state.user(a).unwrap().person().standing;
    let [keeps, erases] = [false, true].map(|erase| AccountStatus::Leaving { erase });
    assert_eq!(log.one(set(keeps)), Outcome::Done);
    assert!(!log.state.user(a).unwrap().is_there());
    for (asked, is) in
        [(erases, erases), (keeps, erases), (AccountStatus::Deleted, AccountStatus::Deleted), (keeps, keeps)]
    {
        assert_eq!(log.one(set(asked)), Outcome::Done);
        assert_eq!(standing(log), is);
    }
    for back in [AccountStatus::Good, AccountStatus::Disabled] {
        assert_eq!(log.one(set(back)), refused(Refusal::NoSuchUser));
    }
    assert_replay_gives_same_state(&cluster);
}

#[test]
fn a_deleted_account_leaves_all_contact_lists() {
    use Friendship::{Asked, Friends, Invited, Nothing};
    let mut cluster = Cluster::new(4);
    let mut users: Vec<UserId> = (0..7).map(|n| cluster.account(&format!("user {n}"))).collect();
    users.sort_unstable();
    // The user to be deleted has the middle id. They get friends, sent requests and received requests, with peers of
    // both lower and higher ids.
    let gone = users[3];
    for (n, &peer) in users.iter().enumerate().filter(|(_, peer)| **peer != gone) {
        if n % 3 != 1 {
            cluster.apply_friend_step(gone, peer, friend_request());
        }
        if n % 3 != 2 {
            cluster.apply_friend_step(peer, gone, friend_request());
        }
    }
    cluster.settle();
    let others = || users.iter().copied().filter(|user| *user != gone);
    let seen: Vec<Friendship> = others().map(|user| cluster.friendship(user, gone)).collect();
    assert_eq!(seen, [Friends, Asked, Invited, Asked, Invited, Friends]);
    // One user accepts while the other's account is being deleted.
    let late = users[2];
    cluster.home(gone).one(people_command(People::SetStanding { user: gone, standing: AccountStatus::Deleted }));
    cluster.apply_friend_step(late, gone, FriendStep::Accept);
    cluster.settle();
    assert_eq!(others().map(|user| cluster.friendship(user, gone)).collect::<Vec<_>>(), [Nothing; 6]);
    assert_replay_gives_same_state(&cluster);
}

#[test]
fn a_full_contact_list_refuses_new_contacts_and_drops_empty_entries() {
    let mut cluster = Cluster::new(1);
    let a = cluster.account("ada");
    let log = &mut cluster.logs[0];
    let peers = || (0..Person::CONTACTS_MAX as u64).map(|n| UserId(a.0 + 1 + n));
    let blocks: Vec<Command> = peers().map(|peer| block_command(a, peer, true)).collect();
    log.apply(&blocks);
    let another = UserId(1);
    assert_eq!(log.one(block_command(a, another, true)), refused(Refusal::LimitReached));
    let first = peers().next().unwrap();
    assert_eq!(log.one(block_command(a, first, false)), Outcome::Done);
    assert_eq!(log.one(block_command(a, another, true)), Outcome::Done);
    let person = log.state.user(a).unwrap().person();
    assert_eq!((person.contacts.len(), person.forgotten), (Person::CONTACTS_MAX, log.state.applied()));
    assert!(!person.contacts.contains_key(&first));
}

#[test]
fn from_level_12_the_requests_of_blocked_users_leave_room_for_others() {
    for (level, expected) in [(Level::ELEVENTH, Friendship::Nothing), (Level::TWELFTH, Friendship::Invited)] {
        let mut cluster = Cluster::new(1);
        cluster.logs[0].upgrade(level);
        let (a, b) = (cluster.account("ada"), cluster.account("bob"));
        let (a, b) = (a.min(b), a.max(b));
        let ask = |n| people_command(People::Befriend { user: UserId(b.0 + n), peer: b, step: friend_request() });
        cluster.logs[0].apply(&Vec::from_iter((1..=Person::INVITED_MAX as u64).map(ask)));
        assert_eq!(cluster.logs[0].one(block_command(b, UserId(b.0 + 1), true)), Outcome::Done);
        cluster.apply_friend_step(a, b, friend_request());
        cluster.settle();
        assert_eq!(cluster.friendship(b, a), expected);
    }
}

#[test]
fn bots_are_blocked_and_unblocked_only_as_their_owner_is() {
    let mut cluster = Cluster::new(4);
    cluster.logs.iter_mut().for_each(|log| log.upgrade(Level::TWELFTH));
    let (user, owner, bot) = (cluster.account("ada"), cluster.account("bob"), cluster.account("bot"));
    cluster.open_direct_conversation(bot, user);
    let bots = |is_blocked| {
        let (added, removed) = if is_blocked { (vec![bot], vec![]) } else { (vec![], vec![bot]) };
        people_command(People::BlockBots { user, owner, is_blocked, added, removed })
    };
    let steps = [
        (bots(true), true),
        (block_command(user, owner, true), true),
        (bots(true), false),
        (bots(false), false),
        (block_command(user, owner, false), false),
        (bots(false), true),
    ];
    for (n, (command, may_write)) in (1..).zip(steps) {
        assert_eq!(cluster.home(user).one(command), Outcome::Done);
        cluster.settle();
        assert_eq!(matches!(cluster.send_direct(bot, user, n), Outcome::Sent(_)), may_write, "step {n}");
    }
    assert_replay_gives_same_state(&cluster);
}

#[test]
fn a_last_seen_time_only_advances_and_goes_with_the_account() {
    let mut cluster = Cluster::new(1);
    cluster.logs[0].upgrade(Level::TWELFTH);
    let (user, log) = (cluster.account("ada"), &mut cluster.logs[0]);
    let record =
        |at| people_command(People::RecordLastSeen { users: vec![(UserId(7), TimeMs(at)), (user, TimeMs(at))] });
    let delete = people_command(People::SetStanding { user, standing: AccountStatus::Deleted });
    let steps = [(record(5), 5), (record(4), 5), (record(u64::MAX), log.now), (delete, 0), (record(6), 0)];
    for (command, expected) in steps {
        assert_eq!(log.one(command), Outcome::Done);
        let mut brought = Brought::default();
        let state = StateView::new(&log.state, &mut brought);
        assert_eq!([state.last_seen(user), state.last_seen(UserId(7))], [TimeMs(expected), TimeMs(0)]);
    }
}

#[test]
fn only_a_users_own_message_or_friendship_makes_the_other_more_than_a_stranger() {
    let mut cluster = Cluster::new(4);
    cluster.logs.iter_mut().for_each(|log| log.upgrade(Level::TWELFTH));
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    let (a, b) = (a.min(b), a.max(b));
    let direct = cluster.open_direct_conversation(a, b);
    let flags = |cluster: &mut Cluster| {
        cluster.settle();
        let row = cluster.at(direct).state.direct_state(direct).unwrap();
        ([row.low, row.high], [row.is_with_stranger(true), row.is_with_stranger(false)])
    };
    assert_eq!(flags(&mut cluster), ([7, 7], [true, true]));
    assert!(matches!(cluster.send_direct(a, b, 1), Outcome::Sent(_)));
    cluster.apply_friend_step(a, b, friend_request());
    assert_eq!(flags(&mut cluster), ([3, 7], [false, true]));
    cluster.apply_friend_step(b, a, FriendStep::Accept);
    assert_eq!(flags(&mut cluster), ([3, 15], [false, false]));
    cluster.apply_friend_step(b, a, FriendStep::End);
    cluster.home(a).one(block_command(a, b, true));
    cluster.settle();
    assert_eq!(cluster.send_direct(b, a, 2), refused(Refusal::NotAllowed));
    cluster.home(a).one(block_command(a, b, false));
    assert_eq!(flags(&mut cluster), ([3, 7], [false, true]), "a refused message does not count");
    assert!(matches!(cluster.send_direct(b, a, 3), Outcome::Sent(_)));
    assert_eq!(flags(&mut cluster), ([3, 3], [false, false]));
    assert_replay_gives_same_state(&cluster);
}
