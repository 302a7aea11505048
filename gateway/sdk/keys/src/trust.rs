//! Pins of each user's identity and devices, and the safety numbers with which users verify them.

use std::collections::BTreeMap;

use skein_ids::UserId;
use skein_key_formats::primitives::hash;

use crate::{Credential, Identity, Key};

/// The identity and the devices that a device expects of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pin {
    /// The identity.
    pub identity: Identity,
    /// Whether the users have compared their [`safety_number`].
    pub is_verified: bool,
    /// The serials of the devices that were last seen.
    pub serials: Vec<u32>,
    /// The highest serial ever seen. A device up to it that is not among `serials` has been signed out.
    pub serial_max: u32,
}

/// The result of comparing a user in a key with their [`Pin`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trust {
    /// The identity is the same.
    Same,
    /// A device that was signed out is back: the server was restored, or is dishonest. Tell the user.
    DeviceReturned,
    /// The identity is another. Tell the user.
    IdentityChanged,
    /// One of those two has happened to a verified user. Send nothing until the user consents.
    NeedsConsent,
}

impl Pin {
    /// An unverified pin of an identity and its devices.
    pub fn new(identity: Identity, serials: Vec<u32>) -> Pin {
        Pin { identity, is_verified: false, serial_max: serials.iter().copied().max().unwrap_or(0), serials }
    }

    /// Compares this with the user's pin in the key under which the device is about to send.
    pub fn compare(&self, seen: &Pin) -> Trust {
        let is_changed = seen.identity != self.identity;
        match is_changed || seen.serials.iter().any(|serial| self.is_signed_out(*serial)) {
            false => Trust::Same,
            true if self.is_verified => Trust::NeedsConsent,
            true if is_changed => Trust::IdentityChanged,
            true => Trust::DeviceReturned,
        }
    }

    /// Takes over what was `seen`, once the user has been told. Another identity is not verified.
    pub fn accept(&mut self, seen: Pin) {
        if seen.identity == self.identity {
            (self.serial_max, self.serials) = (self.serial_max.max(seen.serial_max), seen.serials);
        } else {
            *self = seen;
        }
    }

    /// Whether a device has this identity, and is not known to be signed out.
    pub fn admits(&self, device: &Credential) -> bool {
        device.identity == self.identity && !self.is_signed_out(device.serial)
    }

    fn is_signed_out(&self, serial: u32) -> bool {
        serial <= self.serial_max && !self.serials.contains(&serial)
    }
}

impl Key {
    /// The key's users, each with their identity and devices.
    pub fn pins(&self) -> BTreeMap<UserId, Pin> {
        let mut users = BTreeMap::new();
        for device in self.devices() {
            users.entry(device.user).or_insert((device.identity, Vec::new())).1.push(device.serial);
        }
        users.into_iter().map(|(user, (identity, serials))| (user, Pin::new(identity, serials))).collect()
    }
}

/// The 60 digits, in groups of five, that two users compare. Both get the same.
pub fn safety_number(one: (UserId, Identity), other: (UserId, Identity)) -> String {
    Vec::from_iter([one.min(other), one.max(other)].into_iter().flat_map(fingerprint)).join(" ")
}

fn fingerprint((user, identity): (UserId, Identity)) -> Vec<String> {
    let digest: [u8; 30] = hash("fingerprint", &[&user.0.to_be_bytes()[..], &identity.0].concat());
    let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    digest.chunks(5).map(|bytes| format!("{:05}", number(bytes) % 100_000)).collect()
}
