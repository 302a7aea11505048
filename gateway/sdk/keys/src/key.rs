//! A conversation's key: one epoch's secret, and the devices that have it.
//!
//! Invariant: the secret and the devices are those to which the header's check binds, and so all holders agree on both.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use skein_ids::{ConversationName, UserId};
use skein_key_formats::primitives::Fields;
use skein_key_formats::require;

use crate::secret::{Secret, derive};
use crate::{Credential, DeviceId, Error, Header, Identity, KeyId, Roster};

/// 250 members, each with 10 devices and a recovery device.
const LEAVES_MAX: usize = 2750;

pub(crate) type Devices = BTreeMap<DeviceId, Credential>;

/// The key of one entry of the key log. A device keeps it for as long as the messages under it.
#[derive(Clone)]
pub struct Key {
    pub(crate) header: Header,
    pub(crate) secret: Secret,
    pub(crate) devices: Devices,
    /// Whether it came from a share, and not from MLS. Anyone could have made such a key up.
    pub(crate) is_shared: bool,
}

impl Key {
    /// Applies the rules for a key's devices, and the header's check.
    pub(crate) fn verify(header: Header, secret: Secret, devices: Devices, is_shared: bool) -> Result<Key, Error> {
        require(header.check == check_of(&secret, &devices), "an entry's check matches its key")?;
        require(devices.len() <= LEAVES_MAX, "a tree has at most 2,750 leaves")?;
        let key = Key { header, secret, devices, is_shared };
        let identities = key.identities();
        require(key.devices().all(|one| identities[&one.user] == one.identity), "a user's devices have one identity")?;
        if let Some(ConversationName::Direct(low, high)) = header.conversation.name() {
            require(identities.keys().all(|user| [low, high].contains(user)), "a 1:1 has only its two users")?;
        }
        Ok(key)
    }

    /// The key's id.
    pub fn id(&self) -> KeyId {
        self.header.id()
    }

    /// The devices that can read the messages under this key.
    pub fn devices(&self) -> impl Iterator<Item = &Credential> {
        self.devices.values()
    }

    /// The users who can read them, and their identities.
    pub fn identities(&self) -> BTreeMap<UserId, Identity> {
        self.devices().map(|device| (device.user, device.identity)).collect()
    }

    /// Whether to send under this key: it was made for this roster, and has all of its usable devices and no other.
    pub fn covers(&self, roster: &Roster) -> Result<bool, Error> {
        let listed = HashSet::<&DeviceId>::from_iter(&roster.devices);
        if self.is_shared || self.header.roster != roster.digest() || !self.devices.keys().all(|id| listed.contains(id))
        {
            return Ok(false);
        }
        if listed.len() == self.devices.len() {
            return Ok(true);
        }
        let packages = roster.check_packages(&roster.devices)?;
        Ok(roster.devices.iter().zip(packages).all(|(id, package)| package.is_err() || self.devices.contains_key(id)))
    }

    /// The bytes to store. They are secret.
    pub fn encode(&self) -> Vec<u8> {
        [&self.header.encode()[..], &[self.is_shared.into()], &self.secret_and_credentials()].concat()
    }

    /// Reads what [`Key::encode`] returned.
    pub fn decode(bytes: &[u8]) -> Result<Key, Error> {
        let mut fields = Fields::of("stored key", bytes);
        let (header, [is_shared]) = (Header::decode(&fields.take::<{ Header::BYTES }>()?)?, fields.take()?);
        let (secret, devices) = read_secret_and_credentials(fields, Credential::decode_stored)?;
        Key::verify(header, secret, devices, is_shared != 0)
    }

    /// Whether the tree has exactly the devices of the roster that the server checked.
    pub(crate) fn has_whole_roster(&self) -> bool {
        DeviceId::digest(self.devices.keys().copied()) == self.header.roster
    }

    pub(crate) fn secret_and_credentials(&self) -> Vec<u8> {
        self.secret.iter().copied().chain(self.devices().flat_map(Credential::encode)).collect()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("id", &self.id()).finish_non_exhaustive()
    }
}

pub(crate) fn check_of(secret: &Secret, devices: &Devices) -> [u8; 32] {
    *derive(&**secret, "check", &DeviceId::digest(devices.keys().copied()))
}

pub(crate) fn read_secret_and_credentials(
    mut fields: Fields<'_>,
    decode: fn(&[u8]) -> Result<Credential, Error>,
) -> Result<(Secret, Devices), Error> {
    let secret = Secret::new(fields.take()?);
    require(fields.rest.len() <= LEAVES_MAX * Credential::BYTES, "a tree has at most 2,750 leaves")?;
    let devices = fields.rest.chunks(Credential::BYTES).map(|bytes| Ok((DeviceId::of(bytes), decode(bytes)?)));
    Ok((secret, devices.collect::<Result<_, Error>>()?))
}
