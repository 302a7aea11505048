//! Checks permissions and visibility under concurrency: 100,000 random actions against the reference in [`rules`].
//!
//! Actions run concurrently, in batches called rounds. The order of the records that they write shows the order in
//! which the server accepted them. The reference model then checks that each action was allowed at that point. If an
//! action wrote no record, there must be some moment in the round at which the model would refuse or ignore it. After
//! the round, every user must have received exactly the expected records. For some users the test also checks reads
//! ([`views`]), [`notifications`] and access to [`media`].
//!
//! `SKEIN_SEEDS=0..1000` selects the seeds. Each seed runs 10,000 actions on a fresh node.

mod media;
mod notifications;
mod rules;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use fanout::service::check_message;
use fanout::{Code, Limits, RequestError};
use logstore::id::{ConnectionId, ConversationId, SeqId, TimeMs, UserId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use sequencer::state::Role;
use sequencer::{GroupEdited, GroupSet, Joining, Level};
use skein_test_support::wait_for;

use crate::world::{World, id_now, outgoing};
use media::Pictures;
use notifications::Phones;
use rules::{Act, Blocks, Rules};

const ACTIONS_PER_SEED: usize = 10_000;
/// The number of actions that run concurrently in one round, spread over about 20 conversations.
const ACTIONS_PER_ROUND: usize = 200;
/// After this many rounds of actions, the test waits for all push notifications and then seals every shard (moves its
/// journal entries to segment files).
const ROUNDS_PER_PUSH_CHECK: usize = 10;
const USER_COUNT: usize = 10;
const GROUP_COUNT: usize = 8;
/// The number of users who have 1:1 conversations with one another.
const USERS_WITH_DIRECT_CONVERSATIONS: usize = 5;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permissions_hold_under_concurrent_operations() {
    for seed in seeds_to_run() {
        let _replay = PrintSeedOnPanic(seed);
        let mut story = Scenario::from_seed(seed).await;
        for round in 1..=ACTIONS_PER_SEED / ACTIONS_PER_ROUND {
            story.run_round(ACTIONS_PER_ROUND).await;
            story.change_owner().await;
            story.check_random_views().await;
            if round % ROUNDS_PER_PUSH_CHECK == 0 {
                story.check_notified_users().await;
                story.world.seal().await;
            }
        }
        story.look_at_everything().await;
        story.world.stop().await;
    }
}

pub fn seeds_to_run() -> std::ops::Range<u64> {
    let Ok(given) = std::env::var("SKEIN_SEEDS") else { return 0..1 };
    let (from, to) = given.split_once("..").expect("SKEIN_SEEDS is FROM..TO");
    from.parse().expect("a number")..to.parse().expect("a number")
}

/// On a panic, prints the command that reruns the failed seed. A rerun has the same actions, but concurrent actions may
/// be ordered differently.
struct PrintSeedOnPanic(u64);

impl Drop for PrintSeedOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let (seed, next) = (self.0, self.0 + 1);
            eprintln!("seed {seed}: SKEIN_SEEDS={seed}..{next} cargo test -p fanout --test it sim");
        }
    }
}

/// A conversation and its expected state.
struct ModelConversation {
    id: ConversationId,
    rules: Rules,
    /// Each user's read cursor.
    read: BTreeMap<UserId, u64>,
}

/// A completed action and its result: the seq_id of the record that it wrote, or 0 if nothing changed.
#[derive(Debug)]
struct CompletedAction {
    by: UserId,
    act: Act,
    answer: Result<SeqId, Code>,
}

/// The records that each user must receive, in order.
type ExpectedRecords = BTreeMap<(UserId, ConversationId), Vec<SeqId>>;

struct Scenario {
    world: Arc<World>,
    chance: SmallRng,
    users: Vec<UserId>,
    /// The connected device of each user who has one.
    devices: BTreeMap<UserId, ConnectionId>,
    /// The connection on which each user sends.
    senders: BTreeMap<UserId, ConnectionId>,
    talks: Vec<ModelConversation>,
    blocks: Blocks,
    phones: Phones,
    pictures: Pictures,
}

impl Scenario {
    async fn from_seed(seed: u64) -> Scenario {
        // Rate limits are not under test.
        let world = World::with_limits(Limits { user_group_adds: 1_000_000, ..Limits::default() }).await;
        let names: [String; USER_COUNT] = std::array::from_fn(|n| format!("user{n}"));
        let users = world.users(names.each_ref().map(String::as_str)).await.to_vec();
        let mut talks = Vec::new();
        for (n, owner) in users[..GROUP_COUNT].iter().enumerate() {
            let members = &users[n..=n + 2];
            let id = world.group(*owner, members).await;
            talks.push(ModelConversation { id, rules: Rules::of_group(*owner, members), read: BTreeMap::new() });
        }
        for (n, user) in users[..USERS_WITH_DIRECT_CONVERSATIONS].iter().enumerate() {
            for peer in &users[n..USERS_WITH_DIRECT_CONVERSATIONS] {
                let id = world.services.conversations.open_direct(*user, *peer).await.unwrap().conversation;
                let mut rules = Rules::of_direct([*user, *peer]);
                rules.opener = (world.sequencer.level() >= Level::THIRD).then_some(*user);
                rules.knows_strangers = world.sequencer.level() >= Level::TWELFTH;
                talks.push(ModelConversation { id, rules, read: BTreeMap::new() });
            }
        }
        let senders = users.iter().map(|user| (*user, world.connection())).collect();
        let (phones, pictures) = (Phones::of(&world, &users).await, Pictures::of(&world));
        let (world, chance) = (Arc::new(world), SmallRng::seed_from_u64(seed));
        let (devices, blocks) = (BTreeMap::new(), Blocks::new());
        let mut story = Scenario { world, chance, users, devices, senders, talks, blocks, phones, pictures };
        for user in story.users.clone() {
            story.connect_device(user).await;
        }
        story
    }

    fn random_user(&mut self) -> UserId {
        self.users[self.chance.random_range(0..USER_COUNT)]
    }

    /// Runs one round of `acts` concurrent random actions.
    async fn run_round(&mut self, acts: usize) {
        let mut drawn = Vec::new();
        let mut blocks = BTreeMap::new();
        for _ in 0..acts {
            if self.chance.random_range(0..30) == 0 {
                let (user, whom) = (self.random_user(), self.random_user());
                // Allow one block or unblock per pair of users in a round: with two concurrent changes, the test could
                // not know which was applied last.
                blocks.entry((user, whom)).or_insert(!self.blocks.contains(&(user, whom)));
                continue;
            }
            let talk = self.chance.random_range(0..self.talks.len());
            let by = self.random_user();
            drawn.push((talk, by, self.pick_random_action(talk, by)));
        }
        blocks.retain(|(user, whom), _| user != whom);
        self.bring_picture().await;
        self.run_and_check_actions(drawn, blocks).await;
        self.wait_for_picture_references().await;
        self.note_blocks();
    }

    /// Picks a random action, whether or not the user is allowed to perform it. No action changes a group's owner. When
    /// an owner leaves, the server picks the successor before it appends the leave to the log, so that choice would
    /// race with the other actions.
    fn pick_random_action(&mut self, talk: usize, by: UserId) -> Act {
        let (user, on) = (self.random_user(), self.chance.random_bool(0.4));
        let rules = &self.talks[talk].rules;
        let message = rules.said.keys().rev().nth(self.chance.random_range(0..20)).copied();
        match (self.chance.random_range(0..100), message) {
            (0..4, Some(seq)) => Act::Recall(seq),
            (4..10, Some(seq)) => Act::Edit(seq),
            (10..16, Some(seq)) => Act::React(seq, !on),
            _ if rules.is_direct => Act::Say,
            (16..26, _) => Act::Add(user),
            (26..33, _) if user != by => Act::Remove(user),
            (33..37, _) if rules.roles.get(&by) != Some(&Role::Owner) => Act::Remove(by),
            (37..43, _) => Act::Silence(user, on),
            (43..49, _) => Act::Promote(user, !on),
            (49..52, _) => Act::OnlyAdminsWrite(on),
            (52..55, _) => Act::NewcomersSeeAll(on),
            (55..58, _) => Act::AnybodyJoins(on),
            (58..62, _) => Act::Join,
            _ => Act::Say,
        }
    }

    /// Changes the owner of a random group, while no other action is running.
    async fn change_owner(&mut self) {
        let (talk, to) = (self.chance.random_range(0..GROUP_COUNT), self.random_user());
        let roles = &self.talks[talk].rules.roles;
        let owner = *roles.iter().find(|(_, role)| **role == Role::Owner).expect("a group has an owner").0;
        let leaves = roles.len() > 1 && self.chance.random_bool(0.5);
        let act = if leaves { Act::Remove(owner) } else { Act::Transfer(to) };
        self.run_and_check_actions(vec![(talk, owner, act)], BTreeMap::new()).await;
    }

    /// Runs these actions concurrently and checks their results.
    async fn run_and_check_actions(
        &mut self,
        acts: Vec<(usize, UserId, Act)>,
        blocks: BTreeMap<(UserId, UserId), bool>,
    ) {
        let blocking: Vec<_> =
            blocks.iter().map(|(pair, on)| tokio::spawn(set_user_blocked(self.world.clone(), *pair, *on))).collect();
        let mut under_way = Vec::new();
        for (talk, by, act) in acts {
            under_way.push((talk, by, act, self.start_action(talk, by, act)));
        }
        let mut done: BTreeMap<usize, Vec<CompletedAction>> = BTreeMap::new();
        for (talk, by, act, answer) in under_way {
            let answer = answer.await.unwrap().map_err(|fault| fault.code);
            done.entry(talk).or_default().push(CompletedAction { by, act, answer });
        }
        for blocked in blocking {
            blocked.await.unwrap();
        }
        let before = self.blocks.clone();
        for (pair, on) in blocks {
            if on {
                self.blocks.insert(pair)
            } else {
                self.blocks.remove(&pair)
            };
        }
        let mut heard = ExpectedRecords::new();
        for (talk, done) in done {
            self.pictures.record_sent_messages(talk, &done);
            self.talks[talk].check_actions_against_model(done, [&before, &self.blocks], &mut heard);
        }
        heard.retain(|(user, _), _| self.devices.contains_key(user));
        self.check_deliveries(heard).await;
    }

    /// Starts an action. A user's messages are sent in the order of these calls, and every other kind of action runs as
    /// a separate task.
    fn start_action(&self, talk: usize, by: UserId, act: Act) -> tokio::task::JoinHandle<Result<SeqId, RequestError>> {
        let (world, id) = (self.world.clone(), self.talks[talk].id);
        if act != Act::Say {
            return tokio::spawn(async move { perform_action(&world, id, by, act).await });
        }
        // Like the gateway, refuse an invalid message before it is given a position in the connection's send order.
        if let Some(fault) = check_message(&Limits::default(), by, &outgoing(id, "said")) {
            return tokio::spawn(async { Err(fault) });
        }
        let connection = self.senders[&by];
        let said = world.counted(connection, vec![(id, "said")]).into_iter();
        let sent = world.start_send(by, connection, said.map(|said| self.pictures.attach_to(by, said)).collect());
        tokio::spawn(async move { sent.await.unwrap().remove(0).map(|stored| stored.seq) })
    }

    /// Waits until every user has received the expected records, and checks that nobody received any other record.
    async fn check_deliveries(&self, expected: ExpectedRecords) {
        let owners: BTreeMap<ConnectionId, UserId> =
            self.devices.iter().map(|(user, device)| (*device, *user)).collect();
        let wanted: usize = expected.values().map(Vec::len).sum();
        let (mut heard, mut count) = (ExpectedRecords::new(), 0);
        let mut enough = || {
            for (connection, conversation, seq) in self.world.sink.take() {
                // Ignore connections that have since closed. They may have received records of their user's system log.
                let Some(&user) = owners.get(&connection) else { continue };
                if conversation != ConversationId::system(user) {
                    heard.entry((user, conversation)).or_default().push(seq);
                    count += 1;
                }
            }
            (count >= wanted).then_some(())
        };
        wait_for("all deliveries", async || enough()).await;
        assert_eq!(heard, expected, "what was heard, and what there was to hear");
    }

    /// Connects a device for a user.
    async fn connect_device(&mut self, user: UserId) {
        let connection = self.world.connection();
        self.world.attach(user, connection).await;
        self.devices.insert(user, connection);
    }

    fn disconnect_device(&mut self, user: UserId) {
        if let Some(connection) = self.devices.remove(&user) {
            self.world.detach(connection, user);
        }
    }
}

impl ModelConversation {
    /// Checks one round of actions against the reference model. The model must allow each resulting record at its
    /// seq_id. If an action wrote no record, its result must match the model's state at some moment of the round.
    fn check_actions_against_model(
        &mut self,
        done: Vec<CompletedAction>,
        blocks: [&Blocks; 2],
        heard: &mut ExpectedRecords,
    ) {
        let is_right =
            |rules: &Rules, done: &CompletedAction| blocks.iter().any(|blocks| done.matches_model(rules, blocks));
        let (mut made, mut rest) = (BTreeMap::new(), Vec::new());
        for done in done {
            match done.answer {
                Ok(seq) if seq > SeqId(0) => assert!(made.insert(seq.0, done).is_none(), "two acts made record {seq}"),
                _ => rest.push(done),
            }
        }
        rest.retain(|done| !is_right(&self.rules, done));
        for (seq, done) in made {
            assert_eq!(seq, self.rules.last + 1, "no place is left out: {done:?}");
            assert!(is_right(&self.rules, &done), "{done:?} was taken as record {seq} of {}", self.id);
            for user in self.rules.apply(done.by, done.act) {
                heard.entry((user, self.id)).or_default().push(SeqId(seq));
            }
            rest.retain(|done| !is_right(&self.rules, done));
        }
        assert!(rest.is_empty(), "at no moment of their round in {} was this the answer: {rest:?}", self.id);
    }
}

impl CompletedAction {
    fn matches_model(&self, rules: &Rules, blocks: &Blocks) -> bool {
        match (self.act, rules.expected_outcome(self.by, self.act, blocks), self.answer) {
            // Accept any error code: the service checks the target message before membership, so a non-member may get
            // an error saying that the message does not exist or is not theirs.
            (Act::Recall(_) | Act::Edit(_) | Act::React(..), Err(_), Err(_)) => true,
            // Joining a group that is not open to everyone fails with `NoSuchConversation`, or with `NotMember` if the
            // group stopped being open during the request.
            (Act::Join, Err(Code::NotMember), Err(Code::NoSuchConversation)) => true,
            (_, Err(expected), Err(code)) => expected == code,
            (_, Ok(makes_record), Ok(seq)) => makes_record == (seq > SeqId(0)),
            _ => false,
        }
    }
}

async fn set_user_blocked(world: Arc<World>, (user, whom): (UserId, UserId), on: bool) {
    assert_eq!(world.services.relations.block(user, whom, on).await.unwrap().is_blocked, on);
}

async fn perform_action(world: &World, id: ConversationId, by: UserId, act: Act) -> Result<SeqId, RequestError> {
    let (groups, messages, request) = (&world.services.groups, &world.services.messages, id_now());
    let set = |set| GroupEdited::Set(set);
    let what = match act {
        Act::Say => unreachable!("messages have their own way"),
        Act::Recall(seq) => return world.services.removals.recall(by, id, SeqId(seq), request).await,
        Act::Edit(seq) => {
            let new = (Bytes::new(), Bytes::from_static(b"said better"));
            return messages.edit(by, (id, SeqId(seq)), request, new).await;
        }
        Act::React(seq, on) => return messages.react(by, (id, SeqId(seq)), request, "+1", on).await,
        Act::Add(user) => return groups.add(by, id, vec![user], request).await.map(|(seq, _)| seq),
        Act::Join => return groups.join(by, id, request).await.map(|(seq, _)| seq),
        Act::Remove(user) if user == by => return groups.leave(by, id, request).await,
        Act::Remove(user) => return groups.remove(by, id, vec![user], request).await.map(|(seq, _)| seq),
        Act::Silence(user, on) => GroupEdited::Muted { user, until: TimeMs(if on { u64::MAX } else { 0 }) },
        Act::Promote(user, admin) => GroupEdited::Roles { admin, users: vec![user] },
        Act::Transfer(user) => GroupEdited::Transferred(user),
        Act::OnlyAdminsWrite(on) => set(GroupSet { admins_post: Some(on), ..GroupSet::default() }),
        Act::NewcomersSeeAll(on) => set(GroupSet { shows_history: Some(on), ..GroupSet::default() }),
        Act::AnybodyJoins(on) => {
            set(GroupSet { joining: Some(if on { Joining::Open } else { Joining::Invited }), ..GroupSet::default() })
        }
    };
    groups.edit(by, id, what, request).await
}
