//! Tests of bot accounts and their API keys in the shard state machine.

use logstore::id::{ConversationId, LogIndex, ShardId, TimeMs, UserId};
use skein_state::state::{AccountStatus, Bot, BotKey, Bots, OutboxRow};
use skein_state::{AccountSeed, BotStep, Command, Effect, Level, Outcome, People, Refusal};

use super::log::{Cluster, START_MS, id_at, refused};

const BOTS_PER_OWNER: u32 = 2;

impl Cluster {
    fn apply_bot_step(&mut self, step: BotStep) -> Outcome {
        self.home(step.home()).one(Command::Bot(Box::new(step)))
    }

    /// Creates an account without a password.
    fn create_passwordless_account(&mut self, name: &str) -> UserId {
        let (seed, request) = (AccountSeed::default(), id_at(START_MS, 1));
        let claim = Command::ClaimName { name: name.into(), looks: Vec::new(), seed, request };
        let Outcome::Claimed { user, .. } = self.at(skein_state::state::name_home(name)).one(claim) else {
            panic!("claimed")
        };
        self.settle();
        user
    }

    fn assign_owner(&mut self, owner: UserId, bot: UserId) -> Outcome {
        let owned = self.apply_bot_step(BotStep::Own { owner, bot, most: BOTS_PER_OWNER });
        self.settle();
        owned
    }

    fn add_key(&mut self, bot: UserId, by: UserId, key: u64) -> Outcome {
        let key = BotKey { key, name: format!("key {key}"), scopes: 3, hash: [key as u8; 32], since: TimeMs(0) };
        self.apply_bot_step(BotStep::AddKey { bot, by, key })
    }

    fn accepts_key(&mut self, bot: UserId, key: u64) -> bool {
        let home = self.home(bot);
        home.state.user(bot).unwrap().is_signed_in(key, 0, home.state.time())
    }

    fn bots_of(&mut self, user: UserId) -> Bots {
        self.home(user).state.user(user).unwrap().person().bots.clone()
    }

    fn set_status(&mut self, user: UserId, standing: AccountStatus) {
        let stand = Command::People(Box::new(People::SetStanding { user, standing }));
        assert_eq!(self.home(user).one(stand), Outcome::Done);
        self.settle();
    }
}

#[test]
fn a_bot_has_an_owner_and_a_key_signs_in_until_it_is_revoked() {
    let mut cluster = Cluster::new(4);
    let (ann, ben, bot) =
        (cluster.account("ann"), cluster.account("ben"), cluster.create_passwordless_account("helper"));
    assert_eq!(cluster.add_key(bot, ann, 7), refused(Refusal::NoSuchUser), "it is no bot yet");
    assert_eq!([cluster.assign_owner(ann, bot), cluster.assign_owner(ann, bot)], [Outcome::Done, Outcome::Done]);
    assert_eq!(cluster.bots_of(ann), Bots::Owns(vec![bot]));
    assert_eq!(cluster.add_key(bot, ben, 7), refused(Refusal::NoSuchUser), "the bot has another owner");
    assert_eq!(cluster.add_key(bot, ann, 7), Outcome::Done);
    assert_eq!(cluster.add_key(bot, UserId(0), 8), Outcome::Done, "an administrator's");
    assert_eq!([7, 8, 9].map(|key| cluster.accepts_key(bot, key)), [true, true, false]);
    let end = |by| BotStep::DropKey { bot, by, key: 7 };
    assert_eq!(cluster.apply_bot_step(end(ben)), refused(Refusal::NoSuchUser));
    assert_eq!([cluster.apply_bot_step(end(ann)), cluster.apply_bot_step(end(ann))], [Outcome::Done, Outcome::Done]);
    assert_eq!([7, 8].map(|key| cluster.accepts_key(bot, key)), [false, true]);
}

#[test]
fn bots_of_a_user_and_keys_of_a_bot_are_bounded() {
    let mut cluster = Cluster::new(1);
    let ann = cluster.account("ann");
    let bots = ["one", "two", "three"].map(|name| cluster.create_passwordless_account(name));
    let owned = bots.map(|bot| cluster.assign_owner(ann, bot));
    assert_eq!(owned, [Outcome::Done, Outcome::Done, refused(Refusal::LimitReached)]);
    for key in 1..=Bot::KEYS_MAX as u64 {
        assert_eq!(cluster.add_key(bots[0], ann, key), Outcome::Done);
    }
    assert_eq!(cluster.add_key(bots[0], ann, 99), refused(Refusal::LimitReached));
    assert_eq!(cluster.add_key(bots[0], ann, 1), Outcome::Done, "it is there already");
}

#[test]
fn recreating_an_owned_bot_succeeds_at_the_bot_limit() {
    const EFFECTS_PER_COMMAND: u64 = 10_000;
    let mut cluster = Cluster::new(1);
    let (ann, bot, next) = (
        cluster.account("ann"),
        cluster.create_passwordless_account("helper"),
        cluster.create_passwordless_account("next"),
    );
    cluster.assign_owner(ann, bot);
    let create = |n: u64| {
        let (name, seed) = (format!("u{n}"), AccountSeed::default());
        Effect::CreateAccount { user: UserId(n), name, look: None, seed }
    };
    // Each incoming cross-shard message (effect) puts a reply in the shard's outbox. The test delivers no replies, so
    // the outbox fills up.
    for first in (1..=OutboxRow::EFFECTS_MAX as u64).step_by(EFFECTS_PER_COMMAND as usize) {
        let effects = (first..first + EFFECTS_PER_COMMAND).map(create).collect();
        cluster.logs[0].one(Command::Effects { from: ShardId(9), incarnation: 1, first, effects });
    }
    let own = |bot| BotStep::Own { owner: ann, bot, most: BOTS_PER_OWNER };
    assert_eq!(cluster.apply_bot_step(own(next)), refused(Refusal::LimitReached));
    assert_eq!(cluster.apply_bot_step(own(bot)), Outcome::Done);
}

#[test]
fn an_account_with_a_password_or_another_owner_cannot_become_a_bot() {
    let mut cluster = Cluster::new(4);
    let (ann, ben, bot) =
        (cluster.account("ann"), cluster.account("ben"), cluster.create_passwordless_account("helper"));
    cluster.assign_owner(ann, bot);
    for taken in [bot, ann] {
        assert_eq!(cluster.assign_owner(ben, taken), Outcome::Done);
        assert_eq!(cluster.bots_of(ben), Bots::Nothing, "its home has said no");
    }
    assert_eq!(cluster.bots_of(ann), Bots::Owns(vec![bot]));
    assert_eq!(cluster.assign_owner(bot, ben), refused(Refusal::NotAllowed), "bots have no bots");
    let password = People::SetPassword { user: bot, password_phc: "phc".into(), keep: 0, old: None };
    assert_eq!(cluster.home(bot).one(Command::People(Box::new(password))), refused(Refusal::NotAllowed));
}

#[test]
fn a_bots_admin_issued_token_is_suspended_with_its_owner() {
    let mut cluster = Cluster::new(4);
    let (ann, bot) = (cluster.account("ann"), cluster.create_passwordless_account("helper"));
    cluster.assign_owner(ann, bot);
    // Key 0 stands for a token that an administrator issued, which is not tied to any session.
    for (standing, acts) in [(AccountStatus::Good, true), (AccountStatus::Disabled, false), (AccountStatus::Good, true)]
    {
        cluster.set_status(ann, standing);
        assert_eq!(cluster.accepts_key(bot, 0), acts, "{standing:?}");
    }
}

#[test]
fn a_bot_acts_only_while_its_owner_can_and_is_unlisted_when_deleted() {
    let mut cluster = Cluster::new(4);
    let (ann, bot) = (cluster.account("ann"), cluster.create_passwordless_account("helper"));
    cluster.assign_owner(ann, bot);
    cluster.add_key(bot, ann, 7);
    for who in [ann, bot] {
        for (standing, acts) in [(AccountStatus::Disabled, false), (AccountStatus::Good, true)] {
            cluster.set_status(who, standing);
            assert_eq!(cluster.accepts_key(bot, 7), acts, "{who} is {standing:?}");
        }
    }
    cluster.set_status(bot, AccountStatus::Deleted);
    assert_eq!((cluster.accepts_key(bot, 7), cluster.bots_of(ann)), (false, Bots::Nothing));
    let other = cluster.create_passwordless_account("other");
    cluster.assign_owner(ann, other);
    cluster.add_key(other, ann, 7);
    cluster.set_status(ann, AccountStatus::Deleted);
    assert!(!cluster.accepts_key(other, 7));
}

#[test]
fn from_level_12_a_shard_keeps_what_is_needed_to_finish_a_deletion() {
    for (level, is_kept) in [(Level::ELEVENTH, false), (Level::TWELFTH, true)] {
        let mut cluster = Cluster::new(1);
        cluster.logs[0].upgrade(level);
        let (ann, bot) = (cluster.account("ann"), cluster.create_passwordless_account("helper"));
        cluster.assign_owner(ann, bot);
        cluster.set_status(ann, AccountStatus::Leaving { erase: false });
        assert_eq!(cluster.bots_of(ann).owned().contains(&bot), is_kept);

        cluster.home(ann).one(Command::People(Box::new(People::Granted { user: ann, upto: LogIndex(1000) })));
        cluster.set_status(ann, AccountStatus::Leaving { erase: true });
        assert_eq!(cluster.home(ann).state.unfinished().begun_at(ConversationId::system(ann)).is_some(), is_kept);
        cluster.set_status(ann, AccountStatus::Deleted);
        assert_eq!(cluster.bots_of(ann), Bots::Nothing);
    }
}
