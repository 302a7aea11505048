//! Random steps in one group, after each of which a member's counts and pages must match a model.
//!
//! `SKEIN_SEEDS=0..100` selects the seeds.

use std::collections::BTreeSet;
use std::time::Duration;

use fanout::Code;
use fanout::service::Outgoing;
use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use skein_test_support::wait_for;

use super::{page_from, reply};
use crate::world::{World, id_now, outgoing};

const LIFETIME: Duration = Duration::from_secs(3600);
const STEPS: usize = 120;

struct Message {
    seq: SeqId,
    sender: UserId,
    root: Option<SeqId>,
    /// Whether it was sent with a lifetime.
    disappears: bool,
    is_gone: bool,
    seen_by: BTreeSet<UserId>,
}

struct Model {
    world: World,
    group: ConversationId,
    /// The first is the owner, who never leaves.
    users: [UserId; 3],
    members: BTreeSet<UserId>,
    messages: Vec<Message>,
    has_lifetime: bool,
    ahead: Duration,
    random: u64,
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_and_pages_match_a_model_under_recalls_expiry_erasure_and_restarts() {
    for seed in crate::sim::seeds_to_run() {
        let mut model = Model::new(seed).await;
        for step in 0..STEPS {
            model.take_step().await;
            if step % 40 == 39 {
                model = model.restarted().await;
            }
            model.check(&format!("seed {seed}, step {step}")).await;
        }
        assert!(model.messages.iter().filter(|message| message.root.is_some()).count() > STEPS / 10);
        model.world.stop().await;
    }
}

impl Model {
    async fn new(seed: u64) -> Model {
        let world = World::with_threads().await;
        let users = world.users(["ann", "ben", "cam"]).await;
        let group = world.group(users[0], &users[1..]).await;
        let (members, messages, ahead) = (users.into(), Vec::new(), Duration::ZERO);
        Model { world, group, users, members, messages, has_lifetime: false, ahead, random: seed }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    /// A request id by the shard's clock, which runs ahead.
    fn id(&self) -> ClientMsgId {
        ClientMsgId(id_now().0 + (self.ahead.as_millis() << 80))
    }

    async fn take_step(&mut self) {
        let user = self.users[self.below(3)];
        let (services, group, owner) = (self.world.services.clone(), self.group, self.users[0]);
        let at = self.below(self.messages.len().max(1));
        let chosen = self.messages.get(at).filter(|message| !message.is_gone).map(|message| message.seq);
        match (self.below(40), chosen) {
            (_, _) if !self.members.contains(&user) => {
                services.groups.add(owner, group, vec![user], self.id()).await.unwrap();
                self.members.insert(user);
            }
            (0..=1, _) if user != owner => {
                services.groups.leave(user, group, self.id()).await.unwrap();
                self.members.remove(&user);
            }
            (2..=5, Some(seq)) => {
                services.removals.recall_as_operator(group, seq, self.id()).await.unwrap();
                self.messages[at].is_gone = true;
            }
            (6..=7, Some(seq)) if self.messages[at].seen_by.remove(&user) => {
                services.conversations.hide(user, group, seq).await.unwrap();
            }
            (8..=9, _) => {
                self.has_lifetime = !self.has_lifetime;
                let ms = if self.has_lifetime { LIFETIME.as_millis() as u64 } else { 0 };
                services.groups.set_lifetime(owner, group, ms, self.id()).await.unwrap();
            }
            (10..=11, _) => {
                self.world.later(2 * LIFETIME).await;
                self.ahead += 2 * LIFETIME;
                self.remove(|message| message.disappears);
            }
            (12..=13, _) => {
                services.removals.erase(user).await.unwrap();
                self.remove(|message| message.sender == user);
            }
            (14, Some(seq)) if at < self.messages.len() / 3 => {
                services.removals.trim(group, seq).await.unwrap();
                self.remove(|message| message.seq < seq);
            }
            (15..=18, _) => self.send(user, None).await,
            _ => {
                let roots = self.roots();
                let root = roots.iter().rev().nth(self.below(3)).copied();
                self.send(user, root).await;
            }
        }
    }

    async fn send(&mut self, sender: UserId, root: Option<SeqId>) {
        let message = root.map_or_else(|| outgoing(self.group, "a root"), |root| reply(self.group, root, "a reply"));
        let sent = self.world.send_one(sender, Outgoing { client_msg_id: self.id(), n: 1, ..message }).await;
        if root.is_some_and(|root| !self.is_open_to(sender, root)) {
            return assert_eq!(sent.unwrap_err().code, Code::BadRange);
        }
        let (disappears, seen_by) = (self.has_lifetime, self.members.clone());
        self.messages.push(Message { seq: sent.unwrap().seq, sender, root, disappears, is_gone: false, seen_by });
    }

    fn remove(&mut self, is_removed: impl Fn(&Message) -> bool) {
        self.messages.iter_mut().for_each(|message| message.is_gone |= is_removed(message));
    }

    /// Finishes the erasures, so that only the rows can leave their replies out, and moves the rows to disk.
    async fn restarted(self) -> Model {
        let removals = &self.world.services.removals;
        wait_for("the erasures to finish", async || removals.pending_erasures().await == Ok(Vec::new())).await;
        self.world.seal().await;
        let world = self.world.restarted().await;
        world.later(self.ahead).await;
        Model { world, ..self }
    }

    fn roots(&self) -> Vec<SeqId> {
        self.messages.iter().filter(|message| message.root.is_none()).map(|message| message.seq).collect()
    }

    fn seen_by(&self, user: UserId) -> impl Iterator<Item = &Message> {
        self.messages.iter().filter(move |message| !message.is_gone && message.seen_by.contains(&user))
    }

    fn is_open_to(&self, user: UserId, root: SeqId) -> bool {
        self.seen_by(user).any(|message| message.root.unwrap_or(message.seq) == root)
    }

    async fn check(&mut self, at: &str) {
        let (user, newest_first) = (self.users[self.below(3)], self.below(2) == 0);
        let query = page_from(self.group, SeqId(0), 500, false);
        let history = self.world.services.messages.history(user, query).await.unwrap();
        for root in self.roots() {
            let replies: Vec<&Message> = self.seen_by(user).filter(|message| message.root == Some(root)).collect();
            let mut expected: Vec<SeqId> = replies.iter().map(|message| message.seq).collect();
            if history.records.iter().any(|record| record.head.seq == root) {
                let summary = history.threads.get(&root).copied().unwrap_or_default();
                let newest = summary.newest.map(|newest| (newest.seq, newest.sender));
                assert_eq!(summary.count, replies.len(), "{at}, root {root}");
                assert_eq!(newest, replies.last().map(|message| (message.seq, message.sender)), "{at}, root {root}");
                assert_eq!(summary.expires.is_some(), replies.iter().any(|message| message.disappears), "{at}");
            }
            if newest_first {
                expected.reverse();
            }
            let expected = if self.is_open_to(user, root) { Ok(expected) } else { Err(Code::BadRange) };
            assert_eq!(self.read_thread(user, root, newest_first).await, expected, "{at}, root {root}");
        }
    }

    async fn read_thread(&self, user: UserId, root: SeqId, newest_first: bool) -> Result<Vec<SeqId>, Code> {
        let (mut seqs, mut from, mut count) = (Vec::new(), Some(SeqId(0)), 0);
        while let Some(start) = from {
            let page = self.world.services.messages.thread(user, root, page_from(self.group, start, 3, newest_first));
            let page = page.await.map_err(|error| error.code)?;
            seqs.extend(page.replies.records.iter().map(|record| record.head.seq));
            (from, count) = (page.replies.next_from, page.summary.count);
        }
        assert_eq!(count, seqs.len());
        Ok(seqs)
    }
}
