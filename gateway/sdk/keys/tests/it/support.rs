//! Devices in one conversation, without a server.

use skein_ids::{ClientMsgId, ConversationId, UserId};
use skein_keys::{Device, Entry, Key, KeyId, KeyLog, Origin, RecoveryKey, Roster};

pub fn group() -> ConversationId {
    ConversationId::group(1)
}

/// The first device of a new identity.
pub fn device(user: u64) -> Device {
    RecoveryKey::generate().enroll(UserId(user), 1).unwrap()
}

pub fn roster(devices: &[&Device], newest: Option<KeyId>) -> Roster {
    let mut roster = Roster::new(devices.iter().map(|device| device.id()).collect(), newest, newest.is_some());
    devices.iter().for_each(|device| roster.add_package(device.id(), &device.package().unwrap()));
    roster
}

/// The first of the devices makes an entry for all of them, and applies it.
pub fn commit(log: &mut KeyLog, devices: &[&Device], newest: Option<KeyId>) -> (Entry, Key) {
    let entry = log.propose(devices[0], &roster(devices, newest)).unwrap();
    let key = log.apply(devices[0], &entry).unwrap();
    (entry, key)
}

pub fn origin(sender: &Device, id: u128) -> Origin {
    Origin::new(group(), sender.credential().user, ClientMsgId(id))
}
