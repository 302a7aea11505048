//! Random steps in one group, after each of which every route must show a reader just what a model allows.
//!
//! `SKEIN_SEEDS=0..100` selects the seeds.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use fanout::Limits;
use fanout::service::{HistoryQuery, Outgoing, SearchRequest};
use logstore::id::{ConversationId, MediaId, SeqId, UserId};
use sequencer::{BanTerms, Level, Record};
use skein_model::Watching;

use super::query;
use crate::media::{Store, picture};
use crate::threads::reply;
use crate::world::{World, id_now};

const STEPS: usize = 100;

/// A text or a file, which a message or an edit has written.
struct Written {
    /// The message.
    seq: SeqId,
    /// The record that has the text: the message, or an edit of it.
    record: SeqId,
    text: String,
    file: Option<MediaId>,
    root: Option<SeqId>,
    seen_as_member: bool,
}

struct Model {
    world: World,
    store: Arc<Store>,
    room: ConversationId,
    owner: UserId,
    user: UserId,
    is_member: bool,
    is_banned: bool,
    open_to_users: Option<SeqId>,
    open_to_guests: Option<SeqId>,
    written: Vec<Written>,
    random: u64,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_sees_only_what_was_written_while_the_room_was_open_to_them() {
    for seed in crate::sim::seeds_to_run() {
        let (mut model, mut shown) = (Model::new(seed).await, 0);
        for step in 0..STEPS {
            model.take_step(step).await;
            let at = format!("seed {seed}, step {step}");
            shown += model.check_watches(&at).await;
            if !model.is_member {
                model.check_requests(&at).await;
            }
        }
        assert!(shown > 0, "seed {seed} never showed a text");
        model.world.stop().await;
    }
}

impl Model {
    async fn new(seed: u64) -> Model {
        let world = World::with_limits(Limits { user_searches: 1000, ..Limits::default() }).await;
        world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
        let [owner, user] = world.users(["ann", "ben"]).await;
        let (store, room) = (world.keep_media(), world.group(owner, &[]).await);
        let (is_member, is_banned, open_to_users, open_to_guests, written) = Default::default();
        Model {
            world,
            store,
            room,
            owner,
            user,
            is_member,
            is_banned,
            open_to_users,
            open_to_guests,
            written,
            random: seed,
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    async fn take_step(&mut self, step: usize) {
        match self.below(16) {
            0..=2 => {
                let watching = [Watching::Nobody, Watching::Users, Watching::Anyone, Watching::Anyone][self.below(4)];
                let seq = self.world.set_room(self.owner, self.room, watching).await;
                self.open_to_users = self.open_to_users.or(Some(seq)).filter(|_| watching != Watching::Nobody);
                self.open_to_guests = self.open_to_guests.or(Some(seq)).filter(|_| watching == Watching::Anyone);
            }
            3 => self.join_or_leave().await,
            4 => self.ban_or_unban().await,
            _ => self.write(format!("word w{step}w")).await,
        }
    }

    async fn join_or_leave(&mut self) {
        let groups = &self.world.services.groups;
        if self.is_member {
            groups.leave(self.user, self.room, id_now()).await.unwrap();
        } else if !self.is_banned {
            groups.add(self.owner, self.room, vec![self.user], id_now()).await.unwrap();
        }
        self.is_member = !self.is_member && !self.is_banned;
        // A member sees the edits of their messages that were made while they were away.
        let seen = BTreeSet::from_iter(self.written.iter().filter(|one| one.seen_as_member).map(|one| one.record));
        for edit in self.written.iter_mut().filter(|_| self.is_member) {
            edit.seen_as_member |= seen.contains(&edit.seq);
        }
    }

    async fn ban_or_unban(&mut self) {
        let (groups, users) = (&self.world.services.groups, vec![self.user]);
        if self.is_banned {
            groups.unban(self.owner, self.room, users, id_now()).await.unwrap();
        } else {
            groups.ban(self.owner, self.room, users, BanTerms::default(), id_now()).await.unwrap();
        }
        (self.is_banned, self.is_member) = (!self.is_banned, false);
    }

    /// Writes a text as a plain message, an edit, a reply in a thread or beside a quote, or else sends a file.
    async fn write(&mut self, text: String) {
        let (kind, pick) = (self.below(5), self.below(self.written.len().max(1)));
        let (world, owner, room, mut file, mut root) = (&self.world, self.owner, self.room, None, None);
        let earlier = self.written.get(pick).filter(|one| one.file.is_none() && one.record == one.seq);
        let (mut edited, mut is_seen) = (None, self.is_member);
        let record = match (kind, earlier) {
            (0, Some(earlier)) => {
                (edited, is_seen) = (Some(earlier.seq), is_seen && self.user_sees(earlier));
                let content = (Bytes::new(), text.clone().into());
                world.services.messages.edit(owner, (room, earlier.seq), id_now(), content).await.unwrap()
            }
            (1, Some(earlier)) => world.answer(owner, room, (earlier.seq, owner, &earlier.text), &text).await,
            (2, Some(earlier)) => {
                let its_root = *root.insert(earlier.root.unwrap_or(earlier.seq));
                world.send_one(owner, reply(room, its_root, &text)).await.unwrap().seq
            }
            (3, _) => {
                let media = *file.insert(world.upload(&self.store, owner, room).await);
                world.send_one(owner, Outgoing { n: 1, ..picture(room, &[media]) }).await.unwrap().seq
            }
            _ => world.say(owner, room, &text).await,
        };
        let seq = edited.unwrap_or(record);
        let seen_as_member = is_seen && (edited.is_none() || earlier.is_some_and(|earlier| earlier.seen_as_member));
        self.written.push(Written { seq, record, text, file, root, seen_as_member });
    }

    fn user_sees(&self, one: &Written) -> bool {
        let since = self.open_to_users.filter(|_| !self.is_banned);
        let has_message = || self.written.iter().any(|message| message.record == one.seq && message.seen_as_member);
        one.seen_as_member || since.is_some_and(|since| one.seq >= since || (one.record >= since && has_message()))
    }

    /// Asserts that `records` have only texts that are allowed, and returns those.
    fn texts_in(&self, records: &[Record], is_allowed: impl Fn(&Written) -> bool, at: &str) -> BTreeSet<SeqId> {
        let bodies: String = records.iter().map(|record| String::from_utf8_lossy(&record.body)).collect();
        let shown: Vec<&Written> = self.written.iter().filter(|one| bodies.contains(&one.text)).collect();
        shown.iter().for_each(|one| assert!(is_allowed(one), "{at}: {} of record {} is shown", one.text, one.record));
        shown.iter().map(|one| one.seq).collect()
    }

    /// Returns the number of messages that were shown.
    async fn check_watches(&self, at: &str) -> usize {
        let mut count = 0;
        let users_since = self.open_to_users.filter(|_| !self.is_banned);
        for (watcher, since) in [(Some(self.user), users_since), (None, self.open_to_guests)] {
            let watched = self
                .world
                .watch(fanout::service::WatchQuery { limit: 200, ..query(self.room, watcher, SeqId(1)) })
                .await;
            assert_eq!(watched.is_ok(), since.is_some(), "{at}: {watcher:?}");
            let Some((watched, since)) = watched.ok().zip(since) else { continue };
            let shown = self.texts_in(&watched.page.records, |one| one.seq >= since, at);
            let expected = self.written.iter().filter(|one| one.seq >= since && one.file.is_none());
            assert_eq!(shown, expected.map(|one| one.seq).collect(), "{at}: {watcher:?}");
            count += shown.len();
        }
        count
    }

    async fn check_requests(&mut self, at: &str) {
        let pick = self.below(self.written.len().max(1));
        let (services, user, conversation) = (&self.world.services, self.user, self.room);
        let all = HistoryQuery { conversation, from: SeqId(0), to: SeqId(0), limit: 200, newest_first: false };
        let history = services.messages.history(user, all).await.map(|page| page.records).unwrap_or_default();
        let messages = self.written.iter().filter(|one| one.record == one.seq && one.file.is_none());
        let expected: BTreeSet<_> = messages.filter(|one| self.user_sees(one)).map(|one| one.seq).collect();
        assert_eq!(self.texts_in(&history, |one| self.user_sees(one), at), expected, "{at}: history");

        let search =
            SearchRequest { query: "word".into(), conversation: Some(conversation), limit: 50, ..Default::default() };
        let hits = services.search.page(user, &search).await.map(|page| page.items).unwrap_or_default();
        let found =
            self.texts_in(&Vec::from_iter(hits.into_iter().map(|hit| hit.record)), |one| self.user_sees(one), at);
        assert!(found.len() >= expected.len().min(50), "{at}: search");

        let Some(one) = self.written.get(pick) else { return };
        let versions = services.messages.versions(user, (conversation, one.seq), SeqId(0)).await;
        let thread = services.messages.thread(user, one.root.unwrap_or(one.seq), all).await;
        let thread = thread.map(|page| [page.root.records, page.replies.records].concat());
        for records in [versions.map(|page| page.versions), thread].into_iter().flatten() {
            self.texts_in(&records, |one| self.user_sees(one), at);
        }
        if let Some(file) = one.file {
            assert_eq!(services.media.get(user, file, None).await.is_ok(), self.user_sees(one), "{at}: a file");
        }
    }
}
