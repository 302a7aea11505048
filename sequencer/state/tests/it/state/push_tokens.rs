//! Push notification tokens.

use logstore::id::{ShardId, TimeMs, UserId};
use skein_state::state::{AccountStatus, Brought, PushToken, PushTokensRow, StateView};
use skein_state::{Command, Effect, Outcome, People, Refusal, Sessions, Token, TokenChange, TokenOf};

use super::log::{Cluster, refused};

fn token(token: &str) -> Token {
    Token { provider: "apns".into(), token: token.into() }
}

impl Cluster {
    fn register(&mut self, user: UserId, session: u64, device: &str, name: &str) -> Outcome {
        let change = TokenChange::Register { user, session, device: device.into(), token: token(name), minter: 0 };
        self.home(user).one(Command::Token(Box::new(change)))
    }

    fn drop_token(&mut self, user: UserId, which: TokenOf) {
        let change = TokenChange::Drop { user, which };
        assert_eq!(self.home(user).one(Command::Token(Box::new(change))), Outcome::Done);
    }

    fn open_session(&mut self, user: UserId, session: u64) {
        let log = self.home(user);
        let expires = TimeMs(log.now + 1_000_000);
        let open = Command::OpenSession { user, session, refresh_hash: [1; 32], expires, password: None };
        assert_eq!(log.one(open), Outcome::Session);
    }

    fn users_on_different_shards(&mut self) -> (UserId, UserId) {
        let ann = self.account("ann");
        let home = self.home(ann).state.shard();
        let others = (0..100).map(|n| format!("ben {n}"));
        for name in others {
            let ben = self.account(&name);
            if self.home(ben).state.shard() != home {
                return (ann, ben);
            }
        }
        panic!("four shards are home to somebody each");
    }

    fn active_push_tokens(&mut self, user: UserId) -> Vec<String> {
        let mut brought = Brought::default();
        let look = StateView::new(&self.home(user).state, &mut brought);
        look.push_tokens(user).into_iter().map(|one: &PushToken| one.token.token.clone()).collect()
    }
}

#[test]
fn a_device_has_one_push_token_and_tokens_per_user_are_limited() {
    let mut cluster = Cluster::new(4);
    let ann = cluster.account("ann");
    cluster.register(ann, 0, "phone", "a");
    cluster.register(ann, 0, "tablet", "b");
    cluster.register(ann, 0, "phone", "c");
    assert_eq!(cluster.active_push_tokens(ann), ["b", "c"]);
    (0..PushTokensRow::MAX).for_each(|n| drop(cluster.register(ann, 0, &format!("phone {n}"), &format!("t{n}"))));
    let woken = cluster.active_push_tokens(ann);
    assert_eq!((woken.len(), woken[0].as_str()), (PushTokensRow::MAX, "t0"), "the oldest have given way");
    assert_eq!(cluster.register(UserId(7), 0, "phone", "x"), refused(Refusal::NoSuchUser));
}

#[test]
fn registering_a_push_token_removes_it_from_its_previous_user() {
    let mut cluster = Cluster::new(4);
    let (ann, ben) = (cluster.account("ann"), cluster.account("ben"));
    cluster.register(ann, 0, "phone", "shared");
    cluster.settle();
    cluster.home(ben).now += 1000;
    cluster.register(ben, 0, "phone", "shared");
    cluster.settle();
    assert_eq!((cluster.active_push_tokens(ann).len(), cluster.active_push_tokens(ben).len()), (0, 1));
}

#[test]
fn the_later_registration_of_a_push_token_wins_in_any_delivery_order() {
    let mut cluster = Cluster::new(4);
    let (ann, ben) = cluster.users_on_different_shards();
    cluster.home(ben).now += 1000;
    cluster.register(ben, 0, "phone", "shared");
    cluster.settle();
    // The cross-shard message (effect) from ann's home shard has been in flight during all the steps above.
    cluster.register(ann, 0, "phone", "shared");
    cluster.settle();
    assert_eq!((cluster.active_push_tokens(ann).len(), cluster.active_push_tokens(ben).len()), (0, 1));
}

#[test]
fn a_signed_out_device_is_not_notified() {
    let mut cluster = Cluster::new(4);
    let ann = cluster.account("ann");
    cluster.open_session(ann, 5);
    cluster.register(ann, 5, "phone", "a");
    cluster.register(ann, 0, "without session", "b");
    assert_eq!(cluster.active_push_tokens(ann), ["a", "b"]);
    let sign_out = People::SignOut { user: ann, sessions: Sessions::One(5) };
    cluster.home(ann).one(Command::People(Box::new(sign_out)));
    assert_eq!(cluster.active_push_tokens(ann), ["b"]);
    let sign_all_out = People::SignOut { user: ann, sessions: Sessions::AllBut(0) };
    cluster.home(ann).one(Command::People(Box::new(sign_all_out)));
    assert!(cluster.active_push_tokens(ann).is_empty());
}

#[test]
fn a_device_without_a_session_is_not_notified_once_its_account_was_disabled() {
    let mut cluster = Cluster::new(4);
    let ann = cluster.account("ann");
    cluster.register(ann, 0, "phone", "a");
    for standing in [AccountStatus::Disabled, AccountStatus::Good] {
        let set = People::SetStanding { user: ann, standing };
        assert_eq!(cluster.home(ann).one(Command::People(Box::new(set))), Outcome::Done);
        assert!(cluster.active_push_tokens(ann).is_empty(), "{standing:?}");
    }
}

#[test]
fn deleting_an_account_releases_its_tokens_on_their_shards() {
    let mut cluster = Cluster::new(1);
    let ann = cluster.account("ann");
    cluster.register(ann, 0, "phone", "a");
    cluster.settle();
    let deleted = People::SetStanding { user: ann, standing: AccountStatus::Deleted };
    assert_eq!(cluster.home(ann).one(Command::People(Box::new(deleted))), Outcome::Done);
    let (.., effects) = cluster.home(ann).state.outbox(ShardId(1), 10).unwrap();
    assert!(matches!(&effects[..], [Effect::TokenFreed(held)] if held.user == ann), "{effects:?}");
}

#[test]
fn an_invalid_token_is_dropped_unless_it_was_registered_again() {
    let mut cluster = Cluster::new(4);
    let ann = cluster.account("ann");
    cluster.register(ann, 0, "phone", "a");
    let upto = TimeMs(cluster.home(ann).now);
    cluster.home(ann).now += 10;
    cluster.register(ann, 0, "phone", "a");
    cluster.drop_token(ann, TokenOf::Gone { token: token("a"), upto });
    assert_eq!(cluster.active_push_tokens(ann), ["a"]);
    cluster.drop_token(ann, TokenOf::Gone { token: token("a"), upto: TimeMs(upto.0 + 10) });
    assert!(cluster.active_push_tokens(ann).is_empty());
    cluster.register(ann, 0, "phone", "a");
    cluster.drop_token(ann, TokenOf::Device("phone".into()));
    assert!(cluster.active_push_tokens(ann).is_empty());
}
