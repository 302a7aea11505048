//! The protocol's promises, checked by decrypting every stored message on every device at the end of a run.

use std::collections::BTreeSet;

use skein_ids::UserId;
use skein_keys::{DeviceId, Identity, Key, KeyId, Pin};

use super::client::{Client, Stage};
use super::server::Message;
use super::world::{MALLORY, World};

/// The members, and the changes of devices that had been answered, when a message was stored.
#[derive(Clone, Default)]
pub struct Audience {
    members: BTreeSet<UserId>,
    /// The identities whose enrolment had been answered, and that had not been replaced.
    identities: BTreeSet<Identity>,
    leaving: BTreeSet<DeviceId>,
    removed: BTreeSet<DeviceId>,
}

impl Audience {
    pub fn now(world: &World) -> Audience {
        let at = |stage| world.clients.iter().filter(move |client| client.stage == stage).map(|client| &client.device);
        let settled = world.accounts.iter().filter(|(_, account)| account.notices == 0);
        let settled = settled.map(|(user, _)| world.recovery_key(*user).identity(*user));
        Audience {
            members: world.chat.members.clone(),
            identities: settled.chain(at(Stage::Enrolled).map(|device| device.credential().identity)).collect(),
            leaving: at(Stage::Leaving).map(|device| device.id()).collect(),
            removed: at(Stage::Removed).map(|device| device.id()).collect(),
        }
    }

    fn excludes(&self, client: &Client) -> bool {
        !self.members.contains(&client.user()) || self.removed.contains(&client.device.id())
    }

    fn includes(&self, client: &Client) -> bool {
        let is_entitled = self.identities.contains(&client.device.credential().identity);
        is_entitled && !self.excludes(client) && !self.leaving.contains(&client.device.id())
    }
}

impl World {
    /// Each enrolled device reads all that was stored while its user was a member.
    pub fn check_readers(&mut self) -> Result<(), String> {
        for index in self.honest_clients(Stage::Enrolled) {
            self.clients[index].read_log(&self.chat);
            for message in self.chat.messages.clone() {
                let client = &self.clients[index];
                if message.audience.includes(client) && !client.can_read(&message) && !self.share(index, &message) {
                    return Err(format!("device {index} cannot read message {}", message.id.0));
                }
            }
        }
        Ok(())
    }

    /// No device opens anything else, even with the whole key log. Nor does any recovery device.
    pub fn check_secrecy(&mut self) -> Result<(), String> {
        for (user, keys) in &self.recovery_keys {
            self.clients
                .extend(keys.iter().map(|key| Client::new(key.recovery_device(*user), key.recovery_device(*user))));
        }
        for (index, client) in self.clients.iter_mut().enumerate() {
            client.read_all(&self.chat);
            let is_leaked = |message: &&Message| message.audience.excludes(client) && client.can_read(message);
            if let Some(message) = self.chat.messages.iter().find(is_leaked) {
                return Err(format!("device {index} can read message {}", message.id.0));
            }
        }
        Ok(())
    }

    /// Gets a key from another device. Returns whether that is excusable, and works. It is only if the key descends from
    /// an entry of the dishonest member, who is still there.
    fn share(&mut self, to: usize, message: &Message) -> bool {
        let id = KeyId::of_envelope(&message.envelope).unwrap();
        let index = self.chat.log.iter().position(|logged| logged.entry.header.id() == id).unwrap();
        let (line, logged) = (self.chat.since_restart(index + 1), &self.chat.log[index]);
        if !line.iter().any(|logged| logged.author == MALLORY) || !logged.users.contains(&MALLORY) {
            return false;
        }
        let mut honest = self.clients.iter().filter(|client| client.user() != MALLORY);
        let key = honest.find_map(|client| client.keys.get(&id)).expect("the sender has the key").clone();
        let client = &mut self.clients[to];
        let asking = client.device.credential();
        let share = key.share(&client.device.package().unwrap(), &Pin::new(asking.identity, vec![asking.serial]));
        client.keys.insert(id, Key::from_share(&client.device, logged.entry.header, &share.unwrap()).unwrap());
        self.events.push("share");
        client.can_read(message)
    }
}
