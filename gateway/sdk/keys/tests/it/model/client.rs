//! A device, as an SDK drives it.

use std::collections::BTreeMap;

use skein_ids::{ClientMsgId, UserId};
use skein_keys::{Device, Entry, Error, Key, KeyId, KeyLog, Origin, Roster};

use super::server::{Accounts, Conversation, Message};
use crate::support::group;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Stage {
    /// Its enrolment has not been answered.
    Enrolling,
    Enrolled,
    /// Its removal has not been answered.
    Leaving,
    Removed,
    /// A restore has lost its enrolment.
    Lost,
}

pub struct Client {
    pub device: Device,
    pub stage: Stage,
    /// The recovery device, until the history has been read.
    pub recovery: Option<Device>,
    pub keys: BTreeMap<KeyId, Key>,
    pub log: KeyLog,
    last_read: Option<KeyId>,
    /// The roster that it last read, until no valid key covers it.
    roster: Option<Roster>,
    /// The message that waits, and the envelope that has no answer yet.
    pub outbox: Option<(ClientMsgId, Option<Vec<u8>>)>,
}

pub fn text_of(id: ClientMsgId) -> Vec<u8> {
    format!("message {}", id.0).into()
}

impl Client {
    pub fn new(device: Device, recovery: Device) -> Client {
        let (keys, last_read, roster, outbox) = Default::default();
        Client {
            device,
            stage: Stage::Enrolling,
            recovery: Some(recovery),
            keys,
            log: KeyLog::new(group()),
            last_read,
            roster,
            outbox,
        }
    }

    pub fn user(&self) -> UserId {
        self.device.credential().user
    }

    /// Loses everything that is not stored.
    pub fn crash(&mut self) {
        self.device = Device::decode(&self.device.encode()).unwrap();
        self.roster = None;
        self.log = KeyLog::decode(&self.log.encode()).unwrap();
        self.keys.values_mut().for_each(|key| *key = Key::decode(&key.encode()).unwrap());
    }

    /// Applies the entries after the last one that it has read, or all if a restore has lost that.
    pub fn read_log(&mut self, chat: &Conversation) {
        let entries = Vec::from_iter(chat.entries_of(self.user()));
        let known = entries.iter().position(|entry| Some(entry.header.id()) == self.last_read);
        for entry in &entries[known.map_or(0, |known| known + 1)..] {
            self.keys.extend(self.log.apply(&self.device, entry).map(|key| (key.id(), key)));
            self.last_read = Some(entry.header.id());
        }
    }

    /// Tries every entry of the log, as a dishonest server would let it.
    pub fn read_all(&mut self, chat: &Conversation) {
        for mut log in [self.log.clone(), KeyLog::new(group())] {
            let keys = chat.log.iter().filter_map(|logged| log.apply(&self.device, &logged.entry).ok());
            self.keys.extend(keys.map(|key| (key.id(), key)));
        }
    }

    /// Reads the history as the recovery device, and forgets that. Returns whether it has found a key.
    pub fn recover(&mut self, chat: &Conversation) -> bool {
        let Some(recovery) = self.recovery.take() else { return false };
        let mut log = KeyLog::new(group());
        let keys = Vec::from_iter(chat.entries_of(self.user()).filter_map(|entry| log.apply(&recovery, entry).ok()));
        self.keys.extend(keys.iter().map(|key| (key.id(), key.clone())));
        !keys.is_empty()
    }

    /// Encrypts the waiting message, or returns the entry that must be stored first.
    pub fn prepare(&mut self, chat: &Conversation, accounts: &Accounts) -> Result<(), Box<Entry>> {
        self.read_log(chat);
        let Some((id, envelope @ None)) = &mut self.outbox else { return Ok(()) };
        let covering = |roster: &mut Roster| {
            let mut valid = chat.valid.iter().rev().filter_map(|(id, _)| self.keys.get(id));
            valid.find(|key| with_packages(roster, accounts, |roster| key.covers(roster)) == Some(true))
        };
        let key =
            self.roster.as_mut().and_then(covering).or_else(|| covering(self.roster.insert(chat.roster(accounts))));
        let Some(key) = key else {
            let roster = self.roster.as_mut().unwrap();
            return Err(with_packages(roster, accounts, |roster| self.log.propose(&self.device, roster))
                .unwrap()
                .into());
        };
        let origin = Origin::new(group(), self.device.credential().user, *id);
        *envelope = Some(key.seal(&self.device, origin, 0, &text_of(*id)).unwrap());
        Ok(())
    }

    pub fn can_read(&self, message: &Message) -> bool {
        let origin = Origin::new(group(), message.sender, message.id);
        let key = self.keys.get(&KeyId::of_envelope(&message.envelope).unwrap());
        key.is_some_and(|key| key.open(origin, &message.envelope).unwrap().payload == text_of(message.id))
    }
}

/// Fetches the packages for which an operation asks. Returns `None` if a device is gone, so that the roster is outdated.
pub fn with_packages<T>(
    roster: &mut Roster,
    accounts: &Accounts,
    mut run: impl FnMut(&Roster) -> Result<T, Error>,
) -> Option<T> {
    loop {
        let missing = match run(roster) {
            Err(Error::MissingPackages(missing)) => missing,
            result => return Some(result.unwrap()),
        };
        for id in missing {
            let listed = accounts.values().flat_map(|account| &account.devices).find(|one| one.id == id)?;
            roster.add_package(id, &listed.package);
        }
    }
}
