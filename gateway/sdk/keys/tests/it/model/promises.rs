//! The protocol's promises, checked by decrypting every stored message on every device at the end of a run.

use std::collections::BTreeSet;

use skein_ids::UserId;
use skein_keys::{DeviceId, Identity, Key, KeyId};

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
            let client = &mut self.clients[index];
            client.read_log(self.chat.entries_of(client.user()));
            for message in self.chat.messages.clone() {
                let client = &self.clients[index];
                if message.audience.includes(client) && !client.can_read(&message) && !self.share(index, &message) {
                    return Err(format!("device {index} cannot read message {}", message.id.0));
                }
            }
        }
        Ok(())
    }

    /// No device reads anything else, even with the whole key log.
    pub fn check_secrecy(&mut self) -> Result<(), String> {
        for (index, client) in self.clients.iter_mut().enumerate() {
            client.read_log(self.chat.log.iter().map(|(entry, _)| entry));
            let is_leaked = |message: &&Message| message.audience.excludes(client) && client.can_read(message);
            if let Some(message) = self.chat.messages.iter().find(is_leaked) {
                return Err(format!("device {index} can read message {}", message.id.0));
            }
        }
        Ok(())
    }

    /// Only a dishonest member makes this necessary. Returns whether the device can then read the message.
    fn share(&mut self, to: usize, message: &Message) -> bool {
        let id = KeyId::of_envelope(&message.envelope).unwrap();
        let holder =
            self.clients.iter().filter(|client| client.user() != MALLORY).find_map(|client| client.keys.get(&id));
        let Some(key) = holder.filter(|_| self.events.contains(&"bad entry")).cloned() else { return false };
        let (entry, _) = self.chat.log.iter().find(|(entry, _)| entry.header.id() == id).unwrap();
        let client = &mut self.clients[to];
        let mut pin = key.pins().remove(&client.user()).unwrap();
        pin.serials.push(client.device.credential().serial);
        let share = key.share(&client.device.package().unwrap(), &pin).unwrap();
        client.keys.insert(id, Key::from_share(&client.device, entry.header, &share).unwrap());
        self.events.push("share");
        client.can_read(message)
    }
}
