//! The server's rules. The accounts and the conversation are on different shards, so each method touches only one of them.

use std::collections::{BTreeMap, BTreeSet};

use skein_ids::{ClientMsgId, UserId};
use skein_keys::{DeviceId, Entry, KeyId, Roster};

use super::promises::Audience;

const ENTRIES_PER_USER_AND_CHANGE: usize = 4;

/// A rule that a run can leave out, to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Rule {
    NotifyWatchers,
    CheckCountOfChanges,
    RestartAfterRestore,
    RestartAfterAuthorChanges,
}

#[derive(Clone)]
pub struct Listed {
    pub id: DeviceId,
    pub package: Vec<u8>,
    pub enrolled_at: usize,
}

#[derive(Clone, Default)]
pub struct Account {
    pub devices: Vec<Listed>,
    pub serials: u32,
    is_watched: bool,
    /// The notices that have not reached the conversation.
    pub notices: usize,
}

impl Account {
    pub fn change_devices(&mut self, change: impl FnOnce(&mut Vec<Listed>)) {
        change(&mut self.devices);
        self.notices += usize::from(std::mem::take(&mut self.is_watched));
    }

    fn watch(&mut self, without: Option<Rule>) -> impl Iterator<Item = DeviceId> {
        self.is_watched = without != Some(Rule::NotifyWatchers);
        self.devices.iter().map(|device| device.id)
    }
}

pub type Accounts = BTreeMap<UserId, Account>;

#[derive(Clone)]
pub struct Message {
    pub sender: UserId,
    pub id: ClientMsgId,
    pub envelope: Vec<u8>,
    /// Not the server's: who must and must not read it.
    pub audience: Audience,
}

#[derive(Clone)]
pub struct Logged {
    pub entry: Entry,
    pub author: UserId,
    /// The users of its roster.
    pub users: BTreeSet<UserId>,
}

#[derive(Clone, Default)]
pub struct Conversation {
    pub members: BTreeSet<UserId>,
    pub log: Vec<Logged>,
    pub messages: Vec<Message>,
    /// Each valid key with the user who stored it.
    pub valid: Vec<(KeyId, UserId)>,
    changes: u64,
    must_restart: bool,
}

impl Conversation {
    /// Applies a user's join, departure or notice.
    pub fn change(&mut self, user: UserId, without: Option<Rule>) {
        let is_author = self.since_restart(self.log.len()).iter().any(|logged| logged.author == user);
        self.must_restart |= is_author && without != Some(Rule::RestartAfterAuthorChanges);
        self.invalidate_keys();
    }

    pub fn join_or_leave(&mut self, user: UserId, without: Option<Rule>) {
        if !self.members.insert(user) {
            self.members.remove(&user);
        }
        self.change(user, without);
    }

    pub fn mark_restored(&mut self, without: Option<Rule>) {
        self.must_restart |= without != Some(Rule::RestartAfterRestore);
        self.invalidate_keys();
    }

    fn invalidate_keys(&mut self) {
        self.changes += 1;
        self.valid.clear();
    }

    /// Of the log's first `count` entries, those from the last restart on.
    pub fn since_restart(&self, count: usize) -> &[Logged] {
        let start = self.log[..count].iter().rposition(|logged| logged.entry.header.is_restart);
        &self.log[start.unwrap_or(0)..count]
    }

    pub fn newest(&self) -> Option<KeyId> {
        self.log.last().map(|logged| logged.entry.header.id())
    }

    pub fn accepts_commit(&self) -> bool {
        self.valid.is_empty() && !self.must_restart && !self.log.is_empty()
    }

    pub fn roster(&self, accounts: &Accounts) -> Roster {
        let mut listed = Vec::from_iter(self.members.iter().flat_map(|user| &accounts[user].devices));
        listed.sort_by_key(|device| device.enrolled_at);
        Roster::new(listed.iter().map(|device| device.id).collect(), self.newest(), self.accepts_commit())
    }

    pub fn entries_of(&self, user: UserId) -> impl Iterator<Item = &Entry> {
        self.log.iter().filter(move |logged| logged.users.contains(&user)).map(|logged| &logged.entry)
    }

    /// Returns whether the message is stored, now or by an earlier attempt.
    pub fn send(&mut self, message: Message) -> bool {
        if let Some(stored) = self.messages.iter().find(|stored| stored.id == message.id) {
            return stored.envelope == message.envelope;
        }
        let key = KeyId::of_envelope(&message.envelope).unwrap();
        let is_accepted = self.members.contains(&message.sender) && self.valid.iter().any(|(valid, _)| *valid == key);
        self.messages.extend(is_accepted.then_some(message));
        is_accepted
    }
}

/// A `keys.commit` request, which takes one step on each shard.
#[derive(Clone)]
pub struct Commit {
    pub author: UserId,
    pub entry: Entry,
    /// The count of changes and the members, once they are read.
    read: Option<(u64, BTreeSet<UserId>)>,
    watched: usize,
    devices: Vec<DeviceId>,
}

impl Commit {
    pub fn new(author: UserId, entry: Entry) -> Commit {
        Commit { author, entry, read: None, watched: 0, devices: Vec::new() }
    }

    /// Takes the next step. The last one returns whether the entry was appended.
    pub fn step(&mut self, chat: &mut Conversation, accounts: &mut Accounts, without: Option<Rule>) -> Option<bool> {
        let Some((changes, members)) = &self.read else {
            self.read = Some((chat.changes, chat.members.clone()));
            return None;
        };
        if let Some(user) = members.iter().nth(self.watched) {
            self.devices.extend(accounts.get_mut(user).unwrap().watch(without));
            self.watched += 1;
            return None;
        }
        let header = self.entry.header;
        let is_accepted = (*changes == chat.changes || without == Some(Rule::CheckCountOfChanges))
            && chat.members.contains(&self.author)
            && header.roster == DeviceId::digest(self.devices.iter().copied())
            && header.parent == chat.newest()
            && (header.is_restart || chat.accepts_commit())
            && chat.valid.iter().filter(|(_, author)| *author == self.author).count() < ENTRIES_PER_USER_AND_CHANGE;
        if is_accepted {
            chat.log.push(Logged { entry: self.entry.clone(), author: self.author, users: members.clone() });
            chat.valid.push((header.id(), self.author));
            chat.must_restart = false;
        }
        Some(is_accepted)
    }
}
