//! Between rounds of random actions, compares read results with the reference model: history, the conversation list,
//! members, readers, counts and presence.
//!
//! To check another kind of read, add a `check_...` function, call it from [`Scenario::check_conversation_view`], and add its inputs to
//! the rules. A check that needs more state gets its own file.

use fanout::service::{HistoryQuery, ReadersQuery};
use logstore::BodyPlace;
use skein_test_support::wait_for;

use super::*;

/// The number of newest records that a history check normally reads from a conversation.
const HISTORY_PAGE_RECORDS: usize = 60;

impl Scenario {
    /// Checks what one random user sees of a few conversations, and connects or disconnects a device.
    pub async fn check_random_views(&mut self) {
        let user = self.random_user();
        self.check_conversation_list(user).await;
        self.check_presence(user).await;
        for _ in 0..4 {
            let (user, talk) = (self.random_user(), self.chance.random_range(0..self.talks.len()));
            self.check_conversation_view(user, talk, HISTORY_PAGE_RECORDS).await;
        }
        self.check_read_receipts().await;
        self.check_notifications();
        self.check_pictures().await;
        let user = self.random_user();
        self.disconnect_device(user);
        if self.chance.random_bool(0.8) {
            self.connect_device(user).await;
        }
    }

    pub async fn look_at_everything(&mut self) {
        for user in self.users.clone() {
            self.check_conversation_list(user).await;
            self.check_presence(user).await;
            for talk in 0..self.talks.len() {
                self.check_conversation_view(user, talk, usize::MAX).await;
            }
        }
        self.check_notifications();
        self.look_at_all_pictures().await;
        let looked = (self.phones.notices, self.pictures.granted, self.pictures.refused);
        let is_enough = looked.0 >= 20 && looked.1 >= 5 && looked.2 >= 50;
        assert!(is_enough, "too few to say anything: notices, pictures that somebody got, and did not: {looked:?}");
    }

    /// Checks everything that one user sees of one conversation.
    async fn check_conversation_view(&mut self, user: UserId, talk: usize, records: usize) {
        self.check_history(user, &self.talks[talk], records).await;
        self.check_members(user, &self.talks[talk]).await;
        let seq = self.chance.random_range(0..=self.talks[talk].rules.last);
        self.check_readers(user, &self.talks[talk], seq).await;
    }

    /// Checks that history has exactly the records that the user received, newest first, with the expected senders,
    /// edits and reactions.
    async fn check_history(&self, user: UserId, talk: &ModelConversation, records: usize) {
        let (mut page, mut found) = (Some(SeqId(0)), Vec::new());
        let seen = talk.rules.seen.get(&user);
        while let Some(from) = page.filter(|_| found.len() < records) {
            let query = HistoryQuery {
                conversation: talk.id,
                from,
                to: SeqId(0),
                limit: HISTORY_PAGE_RECORDS,
                newest_first: true,
            };
            let answer = match self.world.services.messages.history(user, query).await {
                Err(fault) => return assert_eq!((fault.code, seen), (Code::NoSuchConversation, None)),
                Ok(answer) => answer,
            };
            found.extend(answer.records.iter().map(|record| {
                let is_said = record.head.kind.is_countable() && record.head.body != BodyPlace::Removed;
                let changes = answer.changes.get(&record.head.seq).cloned().unwrap_or_default();
                let reactions: u32 = changes.reactions.iter().map(|reaction| reaction.count).sum();
                (record.head.seq.0, is_said.then_some(record.head.sender), (changes.edits, reactions))
            }));
            page = answer.next_from;
        }
        let said = |seq: &u64| talk.rules.said.get(seq).copied().filter(|_| !talk.rules.recalled.contains(seq));
        let shown = seen.expect("who reads a conversation is in it, or was").iter().rev();
        let count = if page.is_some() { found.len() } else { usize::MAX };
        let changes = |seq: &u64| said(seq).map_or((0, 0), |_| talk.rules.changes(user, *seq));
        let expected: Vec<_> = shown.map(|seq| (*seq, said(seq), changes(seq))).take(count).collect();
        assert_eq!(found, expected, "{user} in {}", talk.id);
    }

    async fn check_members(&self, user: UserId, talk: &ModelConversation) {
        let roles = &talk.rules.roles;
        let listed = self.world.services.groups.members(user, talk.id, None, None, 0).await;
        let expected = match () {
            () if talk.rules.is_direct || !talk.rules.seen.contains_key(&user) => Err(Code::NoSuchConversation),
            () if !roles.contains_key(&user) => Err(Code::NotMember),
            () => Ok(roles.iter().map(|(user, role)| (*user, *role, SeqId(talk.rules.since[user]))).collect()),
        };
        assert_eq!(listed.map(|page| page.members).map_err(|fault| fault.code), expected, "{user} in {}", talk.id);
    }

    /// Checks that only members who received a message can list its readers, and that only such members are counted.
    async fn check_readers(&self, user: UserId, talk: &ModelConversation, seq: u64) {
        let query = ReadersQuery { conversation: talk.id, seq: SeqId(seq), without: false, after: UserId(0), limit: 0 };
        let answer = self.world.services.receipts.readers(user, query).await;
        let seen = &talk.rules.seen;
        let expected = match seen.get(&user) {
            None => Err(Code::NoSuchConversation),
            Some(_) if !talk.rules.roles.contains_key(&user) => Err(Code::NotMember),
            Some(shown) if !shown.contains(&seq) => Err(Code::BadRange),
            Some(_) => {
                let others = || seen.iter().filter(|(other, shown)| **other != user && shown.contains(&seq));
                let is_hidden =
                    |other: &UserId| self.blocks.contains(&(*other, user)) || talk.rules.is_stranger_to(*other, user);
                let has_read = |other: &UserId| {
                    talk.read.get(other).is_some_and(|read| *read >= seq.max(talk.rules.since[other]))
                        && !is_hidden(other)
                };
                let readers: Vec<UserId> = others().map(|(other, _)| *other).filter(has_read).collect();
                // In this test, delivered cursors never move beyond read cursors.
                Ok((others().count() as u32, [readers.len() as u32; 2], readers))
            }
        };
        assert_eq!(
            answer.map(|page| (page.members, [page.delivered, page.read], page.listed)).map_err(|fault| fault.code),
            expected,
            "{user}, {seq}"
        );
    }

    /// Checks that the conversation list has the user's current and former conversations, each with the expected state.
    async fn check_conversation_list(&self, user: UserId) {
        let rows = self.world.services.conversations.list(user, usize::MAX, &[], true).await.unwrap().items;
        for ModelConversation { id, rules, read } in &self.talks {
            let row = rows.iter().find(|row| row.conversation == *id);
            let row = row.map(|row| (row.active, row.member_count as usize, row.head_seq.0, row.unread));
            let is_unwritten = rules.is_direct && rules.roles.len() == 2 && rules.last == 0;
            let expected = rules.seen.get(&user).filter(|_| !is_unwritten || rules.opener == Some(user)).map(|shown| {
                let is_active = rules.roles.contains_key(&user);
                let members = if is_active { rules.roles.len() } else { 0 };
                let unread = rules.unread(user, read.get(&user).copied().unwrap_or(0));
                (is_active, members, shown.last().copied().unwrap_or(0), unread)
            });
            assert_eq!(row, expected, "{user} in {id}: whether a member, of how many, the newest record, unread");
        }
    }

    async fn check_presence(&self, user: UserId) {
        let admitted = self.world.see(user, &self.users).await;
        let is_stranger = |other: UserId| {
            let direct = self.talks.iter().find(|talk| talk.id == ConversationId::direct(user, other));
            other != user && direct.is_none_or(|talk| talk.rules.is_stranger_to(user, other))
        };
        let sees = |other: &UserId| !self.blocks.contains(&(user, *other)) && !is_stranger(*other);
        let expected = self.users.iter().copied().filter(sees);
        assert_eq!(admitted, expected.collect::<Vec<_>>(), "who sees whether {user} is there");
    }

    /// Advances some read cursors, and checks that the read receipts reach only the reader, and the current members whom
    /// they have not blocked.
    async fn check_read_receipts(&mut self) {
        let mut expected = BTreeSet::new();
        for _ in 0..6 {
            let (user, talk) = (self.random_user(), self.chance.random_range(0..self.talks.len()));
            let (talk, receipts) = (&mut self.talks[talk], &self.world.services.receipts);
            let is_hidden = talk.rules.last == 0 && talk.rules.opener.is_some_and(|opener| opener != user);
            let shown = talk.rules.seen.get(&user).filter(|_| !is_hidden);
            let Some(newest) = shown.map(|shown| shown.last().copied().unwrap_or(0)) else {
                let refused = receipts.read(user, &[(talk.id, SeqId(1))]).await;
                assert_eq!(refused[0].1.code, Code::NotMember);
                continue;
            };
            let ahead = receipts.read(user, &[(talk.id, SeqId(newest + 1))]).await;
            assert_eq!(ahead[0].1.code, Code::CursorAhead);
            let (seq, read) = (self.chance.random_range(0..=newest), talk.read.entry(user).or_default());
            assert_eq!(receipts.read(user, &[(talk.id, SeqId(seq))]).await, []);
            receipts.flush().await;
            if seq > *read {
                *read = seq;
                let is_before_join = seq < talk.rules.since[&user];
                let is_hidden = |told: UserId| {
                    is_before_join || self.blocks.contains(&(user, told)) || talk.rules.is_stranger_to(user, told)
                };
                let told = talk.rules.roles.keys().filter(|told| self.devices.contains_key(told) && !is_hidden(**told));
                expected.extend(told.map(|told| (self.devices[told], talk.id, user, SeqId(seq))));
                expected.extend(self.devices.get(&user).map(|own| (*own, talk.id, user, SeqId(seq))));
            }
        }
        let mut told = BTreeSet::new();
        let mut enough = || {
            let news = self.world.sink.take_cursors().into_iter();
            told.extend(news.map(|(to, moved)| (to, moved.conversation, moved.user, moved.read)));
            (told.len() >= expected.len()).then_some(())
        };
        wait_for("all deliveries", async || enough()).await;
        assert_eq!(told, expected, "who is told how far who has read");
    }
}
