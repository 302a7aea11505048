//! Tests of the replicated positions of log followers (consumers of a shard's log, such as webhooks and push
//! notifications).

use logstore::id::{LogIndex, SeqId, UserId};
use skein_state::state::{Follower, Followers};
use skein_state::{Command, Follow, Outcome, Refusal, Woken};

use super::log::{Log, refused};

fn start_follower_command(name: &str, after: Option<u64>) -> Command {
    Command::Follow(Follow::From { name: name.into(), after: after.map(LogIndex) })
}

fn advance_follower_command(name: &str, begun: u64, upto: u64) -> Command {
    Command::Follow(Follow::Reached { name: name.into(), begun: LogIndex(begun), upto: LogIndex(upto) })
}

fn follower_at(upto: u64, begun: u64) -> Option<Follower> {
    Some(Follower { upto: LogIndex(upto), begun: LogIndex(begun) })
}

#[test]
fn a_log_followers_position_only_advances_unless_it_is_rewound() {
    let mut log = Log::new();
    (0..9).for_each(|_| drop(log.one(Command::Probe)));
    assert_eq!(log.one(start_follower_command("push", Some(3))), Outcome::Done);
    assert_eq!(log.state.follower("push"), follower_at(3, 11));
    log.one(advance_follower_command("push", 11, 7));
    log.one(advance_follower_command("push", 11, 5));
    assert_eq!(log.state.follower("push"), follower_at(7, 11));
    log.one(start_follower_command("push", Some(1)));
    log.one(advance_follower_command("push", 11, 9));
    assert_eq!(log.state.follower("push"), follower_at(1, 14), "what it said before it was sent back does not count");
    log.one(start_follower_command("push", None));
    assert_eq!(log.state.follower("push"), None);
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn the_position_and_number_of_log_followers_are_limited() {
    let mut log = Log::new();
    log.one(start_follower_command("far", Some(1_000_000)));
    assert_eq!(log.state.follower("far"), follower_at(2, 2));
    assert_eq!(log.one(start_follower_command("", Some(0))), refused(Refusal::LimitReached));
    (1..Followers::MAX)
        .for_each(|n| assert_eq!(log.one(start_follower_command(&format!("{n}"), Some(0))), Outcome::Done));
    assert_eq!(log.one(start_follower_command("one more", Some(0))), refused(Refusal::LimitReached));
}

#[test]
fn the_next_leader_knows_which_notifications_were_sent() {
    let mut log = Log::new();
    let group = log.group(7, &[10, 11]);
    for (user, seq) in [(11, 4), (11, 2), (12, 9)] {
        let woken = Woken { conversation: group, user: UserId(user), seq: SeqId(seq) };
        assert_eq!(log.one(Command::Follow(Follow::Woken(vec![woken]))), Outcome::Done);
    }
    let state = log.replayed();
    assert_eq!(state.member(group, UserId(11)).unwrap().woken, SeqId(4), "never for less than before");
    assert!(state.member(group, UserId(12)).is_none(), "who is no member is not made one");
    assert_eq!(state.digest(), log.state.digest());
}
