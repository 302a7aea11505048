//! The nicknames of senders, for commands that follow conversations without a store.
//!
//! The rule is that of the SDK: a sender's nickname in the group, or else the user's remark for them, or else their
//! profile's nickname. Anybody can choose any nickname, so it is only ever shown after the account name.
//!
//! Invariant: a failed request only leaves a nickname out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use gateway::client::{Connection, ConversationName, GroupEdited, Record};
use logstore::id::{ConversationId, UserId};
use skein_client::WantedContacts;

use super::IDS_PER_REQUEST;

/// A profile of this age is read again when its user writes.
const PROFILE_AGE_MAX: Duration = Duration::from_secs(3);
/// After this time, or with this many names, everything is forgotten and read again as needed.
const CACHE_AGE_MAX: Duration = Duration::from_secs(600);
const CACHED_NAMES_MAX: usize = 50_000;
/// Number of members in a page. It covers most groups.
const PAGE_MEMBERS: u32 = 100;
/// Maximum number of such pages that one batch of records waits for.
const MEMBER_PAGES_MAX: usize = 8;

/// A cache of nicknames. An empty text means that the user has none.
#[derive(Default)]
pub struct Nicknames {
    in_groups: BTreeMap<(ConversationId, UserId), String>,
    remarks: BTreeMap<UserId, String>,
    profiles: BTreeMap<UserId, (String, Instant)>,
    /// When the remarks were read.
    began: Option<Instant>,
}

impl Nicknames {
    /// Returns the nickname of a sender, or an empty text.
    pub fn of(&self, conversation: ConversationId, user: UserId) -> &str {
        let of_profile = self.profiles.get(&user).map(|(name, _)| name);
        let names = [self.in_groups.get(&(conversation, user)), self.remarks.get(&user), of_profile];
        names.into_iter().flatten().find(|name| !name.is_empty()).map_or("", String::as_str)
    }

    /// Fetches the nicknames of the senders of `records`, and applies the changes that the records announce.
    pub async fn update(&mut self, connection: &Connection, records: &[Record]) {
        let is_full = self.in_groups.len() + self.profiles.len() > CACHED_NAMES_MAX;
        if is_full || self.began.is_none_or(|began| began.elapsed() > CACHE_AGE_MAX) {
            *self = Nicknames { began: Some(Instant::now()), ..Nicknames::default() };
            self.fetch_remarks(connection).await;
        }
        let messages = records.iter().filter(|record| record.kind.is_countable() && record.sender != UserId(0));
        let senders: BTreeSet<_> = messages.map(|message| (message.conversation, message.sender)).collect();
        self.fetch_profiles(connection, &senders).await;
        self.fetch_members(connection, &senders).await;
        records.iter().for_each(|record| self.apply(record));
    }

    fn apply(&mut self, record: &Record) {
        if let Some(GroupEdited::Nicknamed { user, name }) = &record.group {
            self.in_groups.insert((record.conversation, *user), name.clone());
        }
        for &user in record.membership.iter().flat_map(|change| &change.left) {
            self.in_groups.remove(&(record.conversation, user));
        }
    }

    async fn fetch_remarks(&mut self, connection: &Connection) {
        let mut next = Some(UserId(0));
        while let Some(after) = next {
            let wanted = WantedContacts { blocked: false, starred: false, tag: "" };
            let Ok((contacts, next_after)) = connection.contacts(after, wanted).await else { return };
            self.remarks.extend(contacts.into_iter().map(|contact| (contact.user, contact.remark)));
            next = next_after;
        }
    }

    async fn fetch_profiles(&mut self, connection: &Connection, senders: &BTreeSet<(ConversationId, UserId)>) {
        let is_due = |user: &UserId| self.profiles.get(user).is_none_or(|(_, read)| read.elapsed() > PROFILE_AGE_MAX);
        let users = Vec::from_iter(senders.iter().map(|&(_, user)| user).filter(is_due).collect::<BTreeSet<_>>());
        for some in users.chunks(IDS_PER_REQUEST) {
            let Ok(profiles) = connection.profiles(some).await else { return };
            for &user in some {
                let nickname = profiles.iter().find(|profile| profile.user == user).map(|one| one.nickname.clone());
                self.profiles.insert(user, (nickname.unwrap_or_default(), Instant::now()));
            }
        }
    }

    /// Reads each unknown sender's entry among the members, with those that follow it.
    async fn fetch_members(&mut self, connection: &Connection, senders: &BTreeSet<(ConversationId, UserId)>) {
        let is_in_group =
            |sender: &&(ConversationId, UserId)| matches!(sender.0.name(), Some(ConversationName::Group(_)));
        let mut unknown = senders.iter().filter(is_in_group);
        for _ in 0..MEMBER_PAGES_MAX {
            let Some(&(group, user)) = unknown.find(|sender| !self.in_groups.contains_key(sender)) else { return };
            self.in_groups.insert((group, user), String::new());
            if let Ok(page) = connection.list_members(group, 0, Some(UserId(user.0 - 1)), PAGE_MEMBERS).await {
                self.in_groups.extend(page.members.into_iter().map(|member| ((group, member.user), member.nickname)));
            }
        }
    }
}
