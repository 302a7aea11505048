//! The users, devices and requests of one run, and its random steps.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use skein_ids::{ClientMsgId, UserId};
use skein_keys::{Device, RecoveryKey};

use super::client::{Client, Stage, with_packages};
use super::promises::Audience;
use super::server::{Account, Accounts, Commit, Conversation, Listed, Message, Rule};

const STEPS: usize = 400;
const USERS: [UserId; 4] = [UserId(1), UserId(2), UserId(3), UserId(4)];
/// The user who is dishonest in half of the runs, and absent in the others.
pub const MALLORY: UserId = UserId(5);
/// An honest sender needs one entry. The other rounds are for a refused envelope and the send.
const ROUNDS_PER_SEND: usize = 3;

/// The way in which the dishonest member spoils a commit or a restart.
#[derive(Clone, Copy)]
enum Sabotage {
    /// Its Welcome opens for nobody.
    Garbage,
    /// Its tree lacks a user.
    LeaveOut,
    /// Its Welcome fails for the new leaf with this index.
    LockOut(usize),
}

pub struct World {
    chance: StdRng,
    without: Option<Rule>,
    pub accounts: Accounts,
    pub chat: Conversation,
    pub clients: Vec<Client>,
    /// Every recovery key that each user has had.
    pub recovery_keys: BTreeMap<UserId, Vec<RecoveryKey>>,
    commits: Vec<Commit>,
    /// Sends whose sender has stopped waiting.
    late_sends: Vec<Message>,
    /// The shards are backed up one after the other, in either order.
    half_backup: (Option<Accounts>, Option<Conversation>),
    backup: Option<(Accounts, Conversation)>,
    /// Counts messages and enrolments.
    clock: usize,
    pub events: Vec<&'static str>,
}

impl World {
    /// Returns the events of the run, or the promise that it has broken.
    pub fn run(seed: u64, without: Option<Rule>) -> Result<Vec<&'static str>, String> {
        let mut world = World::new(seed, without);
        (0..STEPS).for_each(|_| world.step());
        world.finish()
    }

    /// A run that chance rarely makes: the dishonest member stores a restart that fails for one leaf, and leaves.
    pub fn run_lock_out(without: Option<Rule>) -> Result<Vec<&'static str>, String> {
        let mut world = World::new(1, without);
        world.answer_changes();
        world.store_bad_entry(Sabotage::LockOut(0));
        world.finish_commits();
        world.chat.join_or_leave(MALLORY, without);
        world.send_without_faults(1)?;
        world.finish()
    }

    fn finish(mut self) -> Result<Vec<&'static str>, String> {
        self.settle()?;
        self.check_readers()?;
        self.check_secrecy()?;
        Ok(self.events)
    }

    fn new(seed: u64, without: Option<Rule>) -> World {
        let (accounts, chat, clients, recovery_keys, commits, late_sends, half_backup, backup, events) =
            Default::default();
        let chance = StdRng::seed_from_u64(seed);
        let mut world = World {
            chance,
            without,
            accounts,
            chat,
            clients,
            recovery_keys,
            commits,
            late_sends,
            half_backup,
            backup,
            clock: 0,
            events,
        };
        for user in USERS.into_iter().chain((seed % 2 == 1).then_some(MALLORY)) {
            world.accounts.insert(user, Account::default());
            world.replace_identity(user);
            world.chat.join_or_leave(user, without);
        }
        world
    }

    fn step(&mut self) {
        let user = *Vec::from_iter(self.accounts.keys().copied()).choose(&mut self.chance).unwrap();
        let client = self.honest_clients(Stage::Enrolled).choose(&mut self.chance).copied();
        match (self.chance.random_range(0..200), client) {
            (0..70, Some(client)) => self.write(client),
            (70..135, _) => self.step_commit(),
            (135..150, _) => self.deliver_notice(user),
            (150..156, _) => self.deliver_late_send(),
            (156..160, Some(client)) => self.clients[client].crash(),
            (160..168, Some(client)) => self.recover(client),
            (168..176, _) if self.chat.members.len() > 2 || !self.chat.members.contains(&user) => {
                self.chat.join_or_leave(user, self.without);
            }
            (176..182, _) => self.enroll(user),
            (182..186, Some(client)) => self.sign_out(client),
            (186, _) => self.replace_identity(user),
            (187..192, _) => self.back_up(),
            (192..194, _) => self.restore(),
            (194.., _) => self.sabotage(),
            _ => {}
        }
        self.answer_changes();
    }

    /// Ends all faults. Each member's device must then be able to send.
    fn settle(&mut self) -> Result<(), String> {
        for user in Vec::from_iter(self.accounts.keys().copied()) {
            (0..self.accounts[&user].notices).for_each(|_| self.deliver_notice(user));
            self.enroll(user);
            self.deliver_notice(user);
        }
        self.answer_changes();
        for index in self.honest_clients(Stage::Enrolled) {
            self.recover(index);
            self.sabotage();
            self.send_without_faults(index)?;
        }
        Ok(())
    }

    fn send_without_faults(&mut self, index: usize) -> Result<(), String> {
        let mut rounds = 0..ROUNDS_PER_SEND;
        while self.chat.members.contains(&self.clients[index].user()) && !self.try_send(index, false) {
            rounds.next().ok_or(format!("device {index} is blocked"))?;
            self.finish_commits();
        }
        Ok(())
    }

    fn finish_commits(&mut self) {
        while !self.commits.is_empty() {
            self.step_commit();
        }
    }

    pub fn honest_clients(&self, stage: Stage) -> Vec<usize> {
        let is_wanted = |client: &Client| client.stage == stage && client.user() != MALLORY;
        (0..self.clients.len()).filter(|index| is_wanted(&self.clients[*index])).collect()
    }

    /// The key of the account's present identity.
    pub fn recovery_key(&self, user: UserId) -> &RecoveryKey {
        let present = |key: &&RecoveryKey| key.recovery_device(user).id() == self.accounts[&user].devices[0].id;
        self.recovery_keys[&user].iter().rfind(present).unwrap()
    }

    fn tick(&mut self) -> usize {
        self.clock += 1;
        self.clock
    }

    fn write(&mut self, index: usize) {
        let loses_reply = self.chance.random_bool(0.15);
        if self.chat.members.contains(&self.clients[index].user()) {
            self.try_send(index, loses_reply);
        }
    }

    /// Makes one attempt at the device's waiting message, or at a new one. Returns whether it is stored.
    fn try_send(&mut self, index: usize, loses_reply: bool) -> bool {
        let (new_id, audience) = (ClientMsgId(self.tick() as u128), Audience::now(self));
        let (is_slow, client) = (self.chance.random_bool(0.2), &mut self.clients[index]);
        let had_envelope = client.outbox.get_or_insert((new_id, None)).1.is_some();
        if let Err(entry) = client.prepare(&self.chat, &self.accounts) {
            self.commits.push(Commit::new(client.user(), *entry));
            return false;
        }
        let (id, envelope) = client.outbox.clone().unwrap();
        let message = Message { sender: client.user(), id, envelope: envelope.unwrap(), audience };
        if loses_reply && (is_slow || !had_envelope) {
            self.late_sends.push(message);
            return false;
        }
        let is_stored = self.chat.send(message);
        if !loses_reply {
            client.outbox = (!is_stored).then_some((id, None));
        }
        self.events.push(if is_stored { "message" } else { "stale message" });
        is_stored
    }

    fn deliver_late_send(&mut self) {
        if let Some(message) = self.late_sends.pop() {
            self.chat.send(Message { audience: Audience::now(self), ..message });
        }
    }

    /// Takes a few steps of one request, and sometimes repeats one that has been answered.
    fn step_commit(&mut self) {
        if self.commits.is_empty() {
            return;
        }
        let (index, steps) = (self.chance.random_range(0..self.commits.len()), self.chance.random_range(1..12));
        let commit = &mut self.commits[index];
        let Some(is_accepted) = (0..steps).find_map(|_| commit.step(&mut self.chat, &mut self.accounts, self.without))
        else {
            return;
        };
        let commit = self.commits.swap_remove(index);
        self.events.push(match (is_accepted, commit.entry.header.is_restart) {
            (false, _) if self.chat.log.iter().any(|logged| logged.entry == commit.entry) => "repeated entry",
            (false, _) => "lost race",
            (true, false) => "commit",
            (true, true) => "restart",
        });
        self.commits.extend(self.chance.random_bool(0.1).then(|| Commit::new(commit.author, commit.entry)));
    }

    fn deliver_notice(&mut self, user: UserId) {
        let account = self.accounts.get_mut(&user).unwrap();
        if account.notices > 0 {
            account.notices -= 1;
            self.chat.change(user, self.without);
        }
    }

    /// Answers the enrolments and sign-outs of the accounts whose notices have all arrived.
    fn answer_changes(&mut self) {
        for client in self.clients.iter_mut().filter(|client| self.accounts[&client.user()].notices == 0) {
            client.stage = match client.stage {
                Stage::Enrolling => Stage::Enrolled,
                Stage::Leaving => Stage::Removed,
                stage => stage,
            };
        }
    }

    fn list(&mut self, device: &Device) {
        let user = device.credential().user;
        let is_junk = user == MALLORY && device.credential().serial > 1 && self.chance.random_bool(0.3);
        let package = if is_junk { b"junk".into() } else { device.package().unwrap() };
        let listed = Listed { id: device.id(), package, enrolled_at: self.tick() };
        self.accounts.get_mut(&user).unwrap().change_devices(|devices| devices.push(listed));
    }

    fn enroll(&mut self, user: UserId) {
        let serial = self.accounts[&user].serials + 1;
        let key = self.recovery_key(user);
        let client = Client::new(key.enroll(user, serial).unwrap(), key.recovery_device(user));
        self.accounts.get_mut(&user).unwrap().serials = serial;
        self.list(&client.device);
        self.clients.push(client);
    }

    fn recover(&mut self, index: usize) {
        self.events.extend(self.clients[index].recover(&self.chat).then_some("recovery"));
    }

    /// A device is signed out only after its recovery, as the threat model assumes.
    fn sign_out(&mut self, index: usize) {
        let client = &mut self.clients[index];
        if client.stage == Stage::Enrolled {
            client.recover(&self.chat);
        }
        client.stage = Stage::Leaving;
        let account = self.accounts.get_mut(&client.user()).unwrap();
        account.change_devices(|devices| devices.retain(|listed| listed.id != client.device.id()));
    }

    fn replace_identity(&mut self, user: UserId) {
        let is_listed =
            |client: &Client| client.user() == user && matches!(client.stage, Stage::Enrolling | Stage::Enrolled);
        for index in Vec::from_iter((0..self.clients.len()).filter(|index| is_listed(&self.clients[*index]))) {
            self.sign_out(index);
        }
        let key = RecoveryKey::generate();
        self.accounts.get_mut(&user).unwrap().change_devices(Vec::clear);
        self.list(&key.recovery_device(user));
        self.recovery_keys.entry(user).or_default().push(key);
        self.enroll(user);
    }

    fn back_up(&mut self) {
        match &mut self.half_backup {
            (accounts @ None, chat) if chat.is_some() || self.chance.random() => {
                *accounts = Some(self.accounts.clone())
            }
            (_, chat) => *chat = Some(self.chat.clone()),
        }
        if let (Some(_), Some(_)) = &self.half_backup {
            self.backup = self.half_backup.0.take().zip(self.half_backup.1.take());
        }
    }

    fn restore(&mut self) {
        let Some(backup) = self.backup.clone() else { return };
        (self.accounts, self.chat) = backup;
        (self.commits, self.late_sends, self.half_backup) = Default::default();
        self.chat.mark_restored(self.without);
        for client in &mut self.clients {
            let is_listed = self.accounts[&client.user()].devices.iter().any(|listed| listed.id == client.device.id());
            client.stage = if is_listed { Stage::Enrolling } else { Stage::Lost };
        }
        self.events.push("restore");
    }

    fn sabotage(&mut self) {
        use Sabotage::{Garbage, LeaveOut, LockOut};
        let sabotage = *[Garbage, LeaveOut, LockOut(0), LockOut(1), LockOut(2)].choose(&mut self.chance).unwrap();
        self.store_bad_entry(sabotage);
    }

    fn store_bad_entry(&mut self, sabotage: Sabotage) {
        let is_usable = |client: &&mut Client| client.user() == MALLORY && client.stage == Stage::Enrolled;
        let Some(mallory) = self.clients.iter_mut().find(is_usable) else { return };
        if !self.chat.members.contains(&MALLORY) {
            return;
        }
        mallory.read_log(&self.chat);
        let mut propose = |chat: &Conversation| {
            let mut roster = chat.roster(&self.accounts);
            with_packages(&mut roster, &self.accounts, |roster| mallory.log.propose(&mallory.device, roster)).unwrap()
        };
        let mut entry = propose(&self.chat);
        match sabotage {
            Sabotage::Garbage => entry.welcome.fill(0),
            Sabotage::LeaveOut => {
                let (mut fewer, digest) = (self.chat.clone(), entry.header.roster);
                fewer.members.pop_first();
                entry = propose(&fewer);
                entry.header.roster = digest;
            }
            // Each new leaf has 118 bytes of the Welcome, which end with its encrypted secrets.
            Sabotage::LockOut(leaf) => entry.welcome.get_mut(118 * (leaf + 1)).into_iter().for_each(|byte| *byte ^= 1),
        }
        self.commits.push(Commit::new(MALLORY, entry));
        self.events.push("bad entry");
    }
}
