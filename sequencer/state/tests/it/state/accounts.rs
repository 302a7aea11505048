//! Tests of user name claims, accounts and sessions in the shard state machine.

use logstore::id::{ClientMsgId, ConversationId, TimeMs, UserId};
use skein_state::state::{NameRow, PhcMark, SessionRow, UserRow, name_home};
use skein_state::{AccountSeed, Command, Outcome, People, Refusal};

use super::log::{Cluster, Log, START_MS, claim, refused};

#[test]
fn a_claimed_name_becomes_an_account_on_its_home_shard() {
    let mut cluster = Cluster::new(4);
    let user = cluster.account("ada");
    let row = cluster.home(user).state.user(user).unwrap();
    assert_eq!((row.name.as_str(), row.password_phc.as_str()), ("ada", "phc of ada"));
    let again = cluster.at(name_home("ada")).one(claim("ada", 1));
    assert_eq!(again, Outcome::Claimed { user, confirmed: true });
    assert_eq!(cluster.at(name_home("ada")).one(claim("ada", 2)), refused(Refusal::NameTaken));
    let elsewhere = cluster.logs.iter_mut().find(|log| !log.state.owns(name_home("ada"))).unwrap();
    assert_eq!(elsewhere.one(claim("ada", 1)), refused(Refusal::WrongShard));
}

/// Builds a command that claims a user name with the given confusable skeletons (normalized forms that look-alike names
/// share).
fn claim_name_with_lookalike_keys(name: &str, looks: [&str; 2]) -> Command {
    let seed = AccountSeed::default();
    Command::ClaimName { name: name.to_owned(), looks: looks.map(str::to_owned).into(), seed, request: ClientMsgId(7) }
}

#[test]
fn claiming_a_name_also_reserves_the_names_that_look_like_it() {
    let mut cluster = Cluster::new(4);
    let ian = claim_name_with_lookalike_keys("Ian", ["ian", "lan"]);
    let Outcome::Claimed { user, .. } = cluster.at(name_home("ian")).one(ian.clone()) else { panic!("claimed") };
    cluster.settle();
    assert_eq!(cluster.home(user).state.user(user).unwrap().name, "Ian");
    assert_eq!(cluster.at(name_home("ian")).one(ian), Outcome::Claimed { user, confirmed: true });
    for name in ["ian", "lan"] {
        assert_eq!(cluster.at(name_home(name)).one(claim(name, 1)), refused(Refusal::NameTaken), "{name}");
    }
    assert!(cluster.at(name_home("Ian")).state.name("Ian").is_none(), "what is claimed is the look alone");
}

#[test]
fn an_existing_name_is_kept_when_a_confusable_one_is_claimed() {
    let mut cluster = Cluster::new(4);
    let lola = cluster.account("lola");
    cluster.at(name_home("iola")).one(claim_name_with_lookalike_keys("Iola", ["iola", "lola"]));
    cluster.settle();
    assert_eq!(cluster.at(name_home("lola")).state.name("lola").unwrap().user, lola);
    assert!(cluster.at(name_home("iola")).state.name("iola").unwrap().confirmed);
}

#[test]
fn accounts_never_share_an_id() {
    let mut log = Log::new();
    let mut ids: Vec<UserId> = (0..2000)
        .map(|n| match log.one(claim(&format!("name {n}"), n)) {
            Outcome::Claimed { user, .. } => user,
            other => panic!("{other:?}"),
        })
        .collect();
    assert!(ids.iter().all(|user| (1..ConversationId::ID_LIMIT).contains(&user.0)));
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 2000);
}

#[test]
fn a_name_claim_without_an_account_expires_after_ten_minutes() {
    let mut log = Log::new();
    let Outcome::Claimed { user: first, .. } = log.one(claim("ada", 1)) else { panic!("claimed") };
    log.now += NameRow::CLAIM_MS;
    assert_eq!(log.one(claim("ada", 2)), refused(Refusal::NameTaken));
    log.now += 1;
    let Outcome::Claimed { user: second, confirmed: false } = log.one(claim("ada", 2)) else { panic!("claimed") };
    assert_ne!(first, second);
    assert_eq!(log.one(claim("ada", 1)), refused(Refusal::NameTaken));
}

fn open_session_command(user: UserId, session: u64, secret: u8, expires: u64) -> Command {
    Command::OpenSession { user, session, refresh_hash: [secret; 32], expires: TimeMs(expires), password: None }
}

fn rotate_session_command(user: UserId, session: u64, presented: u8, next: u8) -> Command {
    let expires = TimeMs(START_MS + 1_000_000);
    Command::RotateSession { user, session, presented: [presented; 32], next: [next; 32], expires }
}

#[test]
fn a_reused_refresh_secret_ends_the_session_permanently() {
    let mut cluster = Cluster::new(1);
    let user = cluster.account("ada");
    let log = &mut cluster.logs[0];
    let over = refused(Refusal::SessionOver);
    assert_eq!(log.one(open_session_command(user, 1, 10, START_MS + 1000)), Outcome::Session);
    assert_eq!(log.one(rotate_session_command(user, 1, 10, 11)), Outcome::Session);
    assert_eq!(log.one(rotate_session_command(user, 1, 11, 12)), Outcome::Session);
    let applied = log.apply(&[rotate_session_command(user, 1, 10, 11)]);
    assert_eq!(applied.outcomes, std::slice::from_ref(&over), "a thief, or the one stolen from, however late");
    assert_eq!(applied.records.len(), 1, "whoever is connected hears of it");
    assert_eq!(log.one(rotate_session_command(user, 1, 12, 13)), over, "now over for both");
    assert_eq!(log.one(open_session_command(user, 1, 10, START_MS + 1000)), Outcome::Session);
    assert_eq!(log.one(rotate_session_command(user, 1, 10, 11)), Outcome::Session);
    assert_eq!(log.one(rotate_session_command(user, 1, 10, 66)), over, "not the exchange that was made");
    assert_eq!(log.one(rotate_session_command(user, 1, 11, 12)), over);
    assert_eq!(log.one(rotate_session_command(user, 2, 12, 13)), over);
    assert_eq!(log.one(rotate_session_command(UserId(5), 1, 12, 13)), refused(Refusal::NoSuchUser));
    assert_eq!(log.one(open_session_command(UserId(5), 1, 12, START_MS)), refused(Refusal::NoSuchUser));
}

#[test]
fn the_last_refresh_token_rotation_can_be_retried_for_a_short_time() {
    let mut cluster = Cluster::new(1);
    let user = cluster.account("ada");
    let log = &mut cluster.logs[0];
    log.one(open_session_command(user, 1, 10, START_MS + 1_000_000));
    assert_eq!(log.one(rotate_session_command(user, 1, 10, 11)), Outcome::Session);
    for _ in 0..2 {
        log.now += SessionRow::REPEAT_MS / 2;
        assert_eq!(log.one(rotate_session_command(user, 1, 10, 11)), Outcome::Session, "its answer was lost");
    }
    log.now += 1;
    assert_eq!(log.one(rotate_session_command(user, 1, 10, 11)), refused(Refusal::SessionOver));
    assert_eq!(log.one(rotate_session_command(user, 1, 11, 12)), refused(Refusal::SessionOver));
}

#[test]
fn a_password_changed_during_verification_opens_no_session() {
    let mut cluster = Cluster::new(1);
    let user = cluster.account("ada");
    let log = &mut cluster.logs[0];
    let with = |phc: &str, session| match open_session_command(user, session, 1, START_MS + 1_000_000) {
        Command::OpenSession { user, session, refresh_hash, expires, .. } => {
            Command::OpenSession { user, session, refresh_hash, expires, password: Some(PhcMark::of(phc)) }
        }
        other => other,
    };
    let change = |old: &str, new: &str| {
        let (password_phc, old) = (new.to_owned(), Some(PhcMark::of(old)));
        Command::People(Box::new(People::SetPassword { user, password_phc, keep: 0, old }))
    };
    assert_eq!(log.one(with("phc of ada", 1)), Outcome::Session);
    assert_eq!(log.one(change("phc of ada", "first")), Outcome::Done);
    assert_eq!(log.one(with("phc of ada", 2)), refused(Refusal::SessionOver));
    assert_eq!(log.one(change("phc of ada", "second")), refused(Refusal::SessionOver));
    let row = log.state.user(user).unwrap();
    assert_eq!((row.password_phc.as_str(), row.sessions.len()), ("first", 0));
    assert_eq!(log.one(with("first", 3)), Outcome::Session);
}

#[test]
fn a_session_expires() {
    let mut cluster = Cluster::new(1);
    let user = cluster.account("ada");
    let log = &mut cluster.logs[0];
    log.one(open_session_command(user, 1, 10, START_MS + 1000));
    log.now += 1000;
    assert_eq!(log.one(rotate_session_command(user, 1, 10, 11)), refused(Refusal::SessionOver));
    assert!(log.state.user(user).unwrap().sessions.is_empty());
}

#[test]
fn the_oldest_session_is_evicted_and_a_renewed_session_counts_as_the_newest() {
    let mut cluster = Cluster::new(1);
    let user = cluster.account("ada");
    let log = &mut cluster.logs[0];
    for session in 0..UserRow::SESSIONS_MAX as u64 {
        log.one(open_session_command(user, session, 1, START_MS + 1000));
    }
    log.one(open_session_command(user, 0, 2, START_MS + 1000));
    log.one(open_session_command(user, 100, 1, START_MS + 1000));
    let sessions: Vec<u64> = log.state.user(user).unwrap().sessions.iter().map(|row| row.session).collect();
    let mut expected: Vec<u64> = (2..UserRow::SESSIONS_MAX as u64).collect();
    expected.extend([0, 100]);
    assert_eq!(sessions, expected);
}
