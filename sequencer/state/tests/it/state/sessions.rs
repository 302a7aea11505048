//! Sessions at format level 8: minted tokens, devices, eviction by last use, and late retries of a refresh.

use logstore::id::{TimeMs, UserId};
use skein_state::state::{
    Access, AccountStatus, Brought, Credential, PushTokensRow, SessionDevice, SessionRow, SessionUse, StateView,
    UserRow,
};
use skein_state::{Command, Level, Outcome, People, Refusal, Sessions, Token, TokenChange};

use super::log::{Cluster, Log, refused};

const HOUR: u64 = SessionUse::INTERVAL_MS;
const DAY: u64 = 24 * HOUR;

/// One user's shard. Every command takes a second.
struct Account {
    log: Log,
    user: UserId,
}

fn named(name: &str) -> SessionDevice {
    SessionDevice { name: name.into(), ..SessionDevice::default() }
}

impl Account {
    fn at(level: Level) -> Account {
        let mut cluster = Cluster::new(1);
        let user = cluster.account("ann");
        let mut log = cluster.logs.remove(0);
        Level::FIRST.steps_to(level).for_each(|step| assert_eq!(log.one(Command::Level(step)), Outcome::Done));
        Account { log, user }
    }

    fn run(&mut self, command: Command) -> Outcome {
        self.log.now += 1000;
        self.log.apply_after(Some(1000), &[command]).outcomes.remove(0)
    }

    fn wait(&mut self, ms: u64) {
        self.log.now += ms;
        self.log.apply_after(Some(ms), &[Command::Probe]);
    }

    fn change(&mut self, change: People) -> Outcome {
        self.run(Command::People(Box::new(change)))
    }

    fn row(&self) -> &UserRow {
        self.log.state.user(self.user).unwrap()
    }

    fn expiry(&self) -> TimeMs {
        TimeMs(self.log.now + SessionRow::LIFETIME_MS)
    }

    fn sign_in(&mut self, session: u64) -> Credential {
        let (user, expires) = (self.user, self.expiry());
        let open = Command::OpenSession { user, session, refresh_hash: [1; 32], expires, password: None };
        assert_eq!(self.run(open), Outcome::Session);
        Credential::Session(session)
    }

    fn refresh(&mut self, session: u64, presented: u8, next: u8) -> Outcome {
        let (user, expires) = (self.user, self.expiry());
        self.run(Command::RotateSession { user, session, presented: [presented; 32], next: [next; 32], expires })
    }

    fn mint(&self, number: u64) -> Credential {
        let token = Credential::minted_id(TimeMs(self.log.now + DAY), number << 40);
        Credential::Minted { token, sign_outs: self.row().sign_outs }
    }

    fn connect(&mut self, credential: Credential, name: &str) -> Outcome {
        self.change(People::UseSession { user: self.user, credential, follows: 0, device: named(name) })
    }

    fn register(&mut self, session: u64, device: &str) {
        let token = Token { provider: "apns".into(), token: device.into() };
        let change = TokenChange::Register { user: self.user, session, device: device.into(), token, minter: 0 };
        assert_eq!(self.run(Command::Token(Box::new(change))), Outcome::Done);
    }

    fn add_device(&mut self, credential: Credential, name: &str) -> Credential {
        assert_eq!(self.connect(credential, name), Outcome::Done);
        self.register(credential.id(), name);
        credential
    }

    fn sign_out(&mut self, sessions: Sessions) {
        assert_eq!(self.change(People::SignOut { user: self.user, sessions }), Outcome::Done);
    }

    fn accepts(&self, credential: Credential) -> bool {
        self.row().accepts(credential, TimeMs(self.log.now))
    }

    fn is_use_due(&self, credential: Credential, name: &str) -> bool {
        self.row().is_use_due(credential, &named(name), (false, 0), TimeMs(self.log.now))
    }

    fn notified(&self) -> Vec<String> {
        let mut brought = Brought::default();
        let view = StateView::new(&self.log.state, &mut brought);
        view.push_tokens(self.user).into_iter().map(|token| token.device.clone()).collect()
    }

    fn listed(&self) -> Vec<String> {
        let mut brought = Brought::default();
        let sessions = StateView::new(&self.log.state, &mut brought).open_sessions(self.user, TimeMs(self.log.now));
        sessions.into_iter().map(|session| session.device.name).collect()
    }
}

#[test]
fn every_way_of_signing_out_ends_every_kind_of_session_and_spares_the_rest() {
    type Way = fn(UserId, u64, u64) -> People;
    let ways: [(Way, &[&str]); 6] = [
        (|user, phone, _| People::SignOut { user, sessions: Sessions::One(phone) }, &["desk"]),
        (|user, _, desk| People::SignOut { user, sessions: Sessions::AllBut(desk) }, &["desk"]),
        (|user, _, keep| People::SetPassword { user, password_phc: "new".into(), keep, old: None }, &["desk"]),
        (|user, _, _| People::SignOut { user, sessions: Sessions::AllBut(0) }, &[]),
        (|user, _, _| People::SetStanding { user, standing: AccountStatus::Disabled }, &[]),
        (|user, _, _| People::SetStanding { user, standing: AccountStatus::Deleted }, &[]),
    ];
    for (way, left) in ways {
        for minted in [[false, false], [false, true], [true, false], [true, true]] {
            let mut ann = Account::at(Level::EIGHTH);
            let [phone, desk] = [(0, "phone"), (1, "desk")].map(|(at, name)| {
                let credential = if minted[at] { ann.mint(at as u64) } else { ann.sign_in(at as u64 + 1) };
                ann.add_device(credential, name)
            });
            let change = way(ann.user, phone.id(), desk.id());
            let case = format!("{change:?}, minted: {minted:?}");
            assert_eq!(ann.change(change), Outcome::Done, "{case}");
            assert_eq!((ann.accepts(phone), ann.accepts(desk)), (false, !left.is_empty()), "{case}");
            assert_ne!(ann.connect(phone, "phone"), Outcome::Done, "{case}");
            ann.change(People::SetStanding { user: ann.user, standing: AccountStatus::Good });
            assert!(!ann.accepts(phone), "{case}");
            assert_eq!(ann.notified(), left, "{case}");
            assert_eq!(ann.listed(), left, "{case}");
            assert_eq!(ann.log.replayed().user(ann.user), Some(ann.row()), "{case}");
        }
    }
}

#[test]
fn a_renewed_minted_token_signs_out_its_predecessor_and_their_registration() {
    let mut ann = Account::at(Level::EIGHTH);
    let [first, second, unused] = [1, 2, 3].map(|number| ann.mint(number));
    ann.connect(first, "app");
    ann.register(first.id(), "phone");
    ann.change(People::UseSession { user: ann.user, credential: second, follows: first.id(), device: named("") });
    assert_eq!(ann.listed(), ["app"]);
    ann.sign_out(Sessions::One(second.id()));
    assert_eq!([first, second, unused].map(|token| ann.accepts(token)), [false, false, true]);
    assert!(ann.notified().is_empty());
}

#[test]
fn a_device_signs_out_of_its_earlier_registration_but_not_of_a_later_one() {
    let mut ann = Account::at(Level::EIGHTH);
    let (oldest, middle, newest) = (ann.mint(1), ann.mint(2), ann.mint(3));
    ann.connect(oldest, "phone");
    ann.add_device(middle, "phone");
    ann.connect(newest, "phone");
    ann.sign_out(Sessions::One(oldest.id()));
    assert_eq!(ann.notified(), ["phone"]);
    ann.sign_out(Sessions::One(newest.id()));
    assert!(ann.notified().is_empty());
    ann.register(0, "phone");
    ann.sign_out(Sessions::One(middle.id()));
    assert!(ann.notified().is_empty(), "a backend registered it");
}

#[test]
fn notifications_outlast_a_minted_token_until_the_device_is_unused_for_a_sessions_lifetime() {
    let mut ann = Account::at(Level::EIGHTH);
    ann.add_device(ann.mint(1), "phone");
    ann.connect(ann.mint(2), "browser");
    ann.wait(2 * DAY);
    assert_eq!(ann.listed(), ["phone"]);
    for number in 0..100 {
        ann.connect(ann.mint(number), "browser");
    }
    assert_eq!(ann.listed().len(), 1 + UserRow::SESSIONS_MAX);
    ann.wait(27 * DAY);
    assert_eq!(ann.notified(), ["phone"]);
    ann.wait(DAY);
    assert!(ann.notified().is_empty() && ann.listed().is_empty());
}

#[test]
fn revocations_are_bounded_and_no_revoked_token_returns() {
    let mut ann = Account::at(Level::EIGHTH);
    let phone = ann.add_device(ann.mint(0), "phone");
    let tokens: Vec<_> = (1..Access::REVOKED_MAX as u64 + 3).map(|number| ann.mint(number)).collect();
    for token in &tokens {
        let token = Credential::Minted { token: token.id(), sign_outs: ann.row().sign_outs };
        assert_eq!(ann.connect(token, "kiosk"), Outcome::Done);
        ann.sign_out(Sessions::One(token.id()));
    }
    assert!(ann.accepts(phone) && tokens.iter().all(|token| !ann.accepts(*token)));
    assert_eq!(ann.row().access.as_ref().unwrap().revoked.len(), 1);
    ann.wait(2 * DAY);
    ann.connect(ann.mint(0), "phone");
    assert!(ann.row().access.as_ref().unwrap().revoked.is_empty());
}

#[test]
fn use_is_recorded_once_an_hour_and_when_eviction_is_near() {
    let mut ann = Account::at(Level::EIGHTH);
    let phone = ann.sign_in(1);
    assert!(!ann.is_use_due(phone, "") && ann.is_use_due(phone, "phone") && !ann.is_use_due(ann.mint(1), "script"));
    ann.connect(phone, "phone");
    assert!(!ann.is_use_due(phone, "phone") && !ann.is_use_due(phone, "another name"));
    ann.wait(HOUR);
    assert!(ann.is_use_due(phone, ""));
    let mut writes = 0;
    for session in 2..100 {
        ann.sign_in(session);
        if ann.is_use_due(phone, "phone") {
            assert_eq!(ann.connect(phone, "phone"), Outcome::Done);
            writes += 1;
        }
    }
    assert!(ann.accepts(phone) && (2..=5).contains(&writes), "{writes}");
    assert_eq!(ann.row().sessions.len(), UserRow::SESSIONS_MAX);
}

#[test]
fn the_least_recently_used_session_is_evicted_from_level_8() {
    for (level, evicted) in [(Level::SEVENTH, 1), (Level::EIGHTH, 2)] {
        let mut ann = Account::at(level);
        for session in 1..=UserRow::SESSIONS_MAX as u64 {
            ann.sign_in(session);
            ann.register(session, &session.to_string());
        }
        assert_eq!(ann.refresh(1, 1, 2), Outcome::Session);
        ann.sign_in(100);
        for session in [1, 2] {
            assert_eq!(ann.accepts(Credential::Session(session)), session != evicted, "{level}");
            assert_eq!(ann.notified().contains(&session.to_string()), session != evicted, "{level}");
        }
        ann.sign_out(Sessions::AllBut(100));
        assert_eq!(ann.row().access.is_some(), level == Level::EIGHTH);
    }
}

#[test]
fn a_device_in_use_keeps_its_push_token_when_there_are_too_many() {
    let mut ann = Account::at(Level::EIGHTH);
    let (phone, script) = (ann.sign_in(1), ann.sign_in(2));
    ann.add_device(phone, "phone");
    ann.connect(script, "script");
    (0..PushTokensRow::MAX).for_each(|number| ann.register(2, &number.to_string()));
    assert_eq!(ann.notified()[..2], ["phone", "1"]);
    assert_eq!(ann.notified().len(), PushTokensRow::MAX);
}

#[test]
fn a_refresh_can_be_retried_until_its_successor_is_used() {
    let mut ann = Account::at(Level::EIGHTH);
    let phone = ann.sign_in(1);
    ann.add_device(phone, "phone");
    for _ in 0..3 {
        assert_eq!(ann.refresh(1, 1, 2), Outcome::Session);
        ann.wait(20 * DAY);
    }
    assert_eq!(ann.refresh(1, 2, 3), Outcome::Session);
    assert_eq!(ann.refresh(1, 1, 2), refused(Refusal::SessionOver));
    assert!(!ann.accepts(phone) && ann.notified().is_empty() && ann.listed().is_empty());
}
