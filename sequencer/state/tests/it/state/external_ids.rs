//! External ids, and the replacement of an imported password hash.

use logstore::id::{ClientMsgId, TimeMs, UserId};
use skein_state::state::engine::row::Row;
use skein_state::state::{AccountStatus, Brought, ExternalIdRow, Key, NameRow, PhcMark, StateView, name_home};
use skein_state::{BackendStep, Command, Level, Outcome, People, Refusal};

use super::log::{Cluster, START_MS, refused};

/// A cluster at level 8, with two accounts.
fn two_accounts() -> (Cluster, UserId, UserId) {
    let mut cluster = Cluster::new(4);
    for log in &mut cluster.logs {
        for level in log.state.level().steps_to(Level::EIGHTH) {
            assert_eq!(log.one(Command::Level(level)), Outcome::Done);
        }
    }
    let (ann, ben) = (cluster.account("ann"), cluster.account("ben"));
    (cluster, ann, ben)
}

fn claim(cluster: &mut Cluster, id: &str, user: UserId, stale: UserId) -> Outcome {
    let key = ExternalIdRow::name_key(id);
    cluster.at(name_home(&key)).one(Command::Backend(Box::new(BackendStep::ClaimExternalId { key, user, stale })))
}

fn set(cluster: &mut Cluster, id: &str, user: UserId, replaces: bool) -> Outcome {
    cluster.home(user).one(Command::Backend(Box::new(BackendStep::SetExternalId { user, id: id.into(), replaces })))
}

fn assign(cluster: &mut Cluster, id: &str, user: UserId) {
    assert_eq!([claim(cluster, id, user, UserId(0)), set(cluster, id, user, true)], [Outcome::Done, Outcome::Done]);
}

fn delete(cluster: &mut Cluster, user: UserId) {
    let leave = People::SetStanding { user, standing: AccountStatus::Leaving { erase: false } };
    assert_eq!(cluster.home(user).one(Command::People(Box::new(leave))), Outcome::Done);
}

fn holder(cluster: &mut Cluster, id: &str) -> Option<UserId> {
    let key = ExternalIdRow::name_key(id);
    cluster.at(name_home(&key)).state.name(&key).filter(|row| row.confirmed).map(|row| row.user)
}

fn id_of(cluster: &mut Cluster, user: UserId) -> Option<String> {
    StateView::new(&cluster.home(user).state, &mut Brought::default()).external_id(user).map(str::to_owned)
}

#[test]
fn an_external_id_is_exact_and_is_freed_by_another_id_or_by_deletion() {
    let (mut cluster, ann, ben) = two_accounts();
    assign(&mut cluster, "Ab3X", ann);
    assign(&mut cluster, "aB3x", ben);
    cluster.settle();
    assert_eq!(["Ab3X", "aB3x", "ab3x"].map(|id| holder(&mut cluster, id)), [Some(ann), Some(ben), None]);
    assert_eq!(claim(&mut cluster, "Ab3X", ben, UserId(0)), refused(Refusal::NameTaken));
    assert_eq!(set(&mut cluster, "other", ann, false), refused(Refusal::NameTaken));
    for id in ["", " a", "a\n", &"x".repeat(256)] {
        assert_eq!(set(&mut cluster, id, ann, true), refused(Refusal::Malformed));
    }

    assign(&mut cluster, "other", ann);
    delete(&mut cluster, ben);
    cluster.settle();
    assert_eq!(["Ab3X", "aB3x", "other"].map(|id| holder(&mut cluster, id)), [None, None, Some(ann)]);
    assert_eq!([ann, ben].map(|user| id_of(&mut cluster, user)), [Some("other".into()), None]);
    assert_eq!(set(&mut cluster, "aB3x", ben, true), refused(Refusal::NoSuchUser));
}

#[test]
fn an_unconfirmed_claim_holds_until_it_expires() {
    let (mut cluster, ann, ben) = two_accounts();
    assert_eq!(claim(&mut cluster, "id", ann, UserId(0)), Outcome::Done);
    assert_eq!(claim(&mut cluster, "id", ben, ann), refused(Refusal::NameTaken));
    let log = cluster.at(name_home(&ExternalIdRow::name_key("id")));
    for _ in 0..=NameRow::CLAIM_MS / 1000 {
        log.now += 1000;
        log.one(Command::Probe);
    }
    assert_eq!(claim(&mut cluster, "id", ben, UserId(0)), Outcome::Done);
}

#[test]
fn a_hold_keeps_out_other_holds_until_its_own_request_ends_it() {
    let (mut cluster, ann, _) = two_accounts();
    let hold = |cluster: &mut Cluster, request: u128, holds: bool| {
        let key = ExternalIdRow::name_key("id");
        let log = cluster.at(name_home(&key));
        let step = BackendStep::HoldExternalId { key, request: ClientMsgId(request), stale: UserId(0), holds };
        log.one(Command::Backend(Box::new(step))) == Outcome::Done
    };
    let steps = [(1, true), (1, true), (2, false), (2, true), (1, false), (2, true)];
    let done = steps.map(|(request, holds)| hold(&mut cluster, request, holds));
    assert_eq!(done, [true, true, true, false, true, true]);
    assign(&mut cluster, "id", ann);
    assert!(hold(&mut cluster, 2, false) && !hold(&mut cluster, 3, true));
    cluster.settle();
    assert_eq!(holder(&mut cluster, "id"), Some(ann));
}

#[test]
fn effects_that_arrive_late_do_not_take_an_id_from_its_holder() {
    let (mut cluster, ann, ben) = two_accounts();
    for id in ["first", "second", "first"] {
        assign(&mut cluster, id, ann);
    }
    cluster.settle();
    assert_eq!(["first", "second"].map(|id| holder(&mut cluster, id)), [Some(ann), None]);

    delete(&mut cluster, ann);
    assert_eq!(claim(&mut cluster, "first", ben, ann), Outcome::Done);
    assert_eq!(set(&mut cluster, "first", ben, false), Outcome::Done);
    cluster.settle();
    assert_eq!(holder(&mut cluster, "first"), Some(ben));
}

#[test]
fn the_stored_forms_of_an_external_id_never_change() {
    assert_eq!(
        ExternalIdRow::name_key("Ab3X"),
        "/0/x/a5b679775182b07b8d8a6df74470dee26cf218f8468105f6108a8fdd850e2ed9"
    );
    assert_eq!(Key::ExternalId(UserId(7)).encode()[..], [51, 0, 0, 0, 0, 0, 0, 0, 7]);
    assert_eq!(Row::ExternalId(ExternalIdRow { id: "Ab".into() }).encode()[..], [1, 2, 0, 0, 0, b'A', b'b']);
}

#[test]
fn a_rehash_keeps_the_sessions_and_never_undoes_a_password_change() {
    let (mut cluster, user, _) = two_accounts();
    let log = cluster.home(user);
    let expires = TimeMs(START_MS + 1_000_000);
    log.one(Command::OpenSession { user, session: 1, refresh_hash: [1; 32], expires, password: None });
    let rehash = |new: &str| {
        let step = People::RehashPassword { user, password_phc: new.into(), old: PhcMark::of("phc of ann") };
        Command::People(Box::new(step))
    };
    assert_eq!([log.one(rehash("first")), log.one(rehash("second"))], [Outcome::Done, refused(Refusal::SessionOver)]);
    let row = log.state.user(user).unwrap();
    assert_eq!((row.password_phc.as_str(), row.sessions.len(), row.sign_outs), ("first", 1, 0));
}
