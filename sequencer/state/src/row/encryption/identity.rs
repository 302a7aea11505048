//! An account's identity, its enrolled devices, and the conversations that watch them.
//!
//! Invariant: all devices belong to the newest identity, and their serials are below `next_serial`.

use bytes::Bytes;
use logstore::id::{ConversationId, TimeMs, UserId};
use skein_key_formats::{Credential as DeviceCredential, DeviceId, Identity};
use skein_model::FIXED_LIMITS;

use crate::codec::{ListItem, SizedBytes, layout};

/// An account's public keys, on the shard that stores the account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct IdentityRow {
    /// The present identity, after some earlier ones against which reports are verified.
    pub identities: Vec<Identity>,
    /// The highest serial that a device has had.
    pub last_serial: u32,
    /// The recovery device and then the others, in the order of their enrolment.
    pub devices: Vec<EnrolledDevice>,
    /// The conversations to notify when the devices change, oldest first.
    pub watchers: Vec<ConversationId>,
}

layout!(IdentityRow { identities, last_serial, devices, watchers });

/// A device for which conversations' keys are made.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct EnrolledDevice {
    pub keys: DeviceKeys,
    pub enrolled: TimeMs,
    /// The session to which it is bound, or 0.
    pub session: u64,
    /// When it was last bound.
    pub bound: TimeMs,
}

layout!(EnrolledDevice { keys, enrolled, session, bound });

impl ListItem for EnrolledDevice {
    const LEN_MIN: usize = DeviceCredential::BYTES;
}

/// A device's published keys. The proposer has verified the credential.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct DeviceKeys {
    pub credential: DeviceCredential,
    /// The MLS key package, which the server does not read.
    pub package: Bytes,
}

layout!(DeviceKeys { credential, package: SizedBytes });

impl IdentityRow {
    /// Each device enlarges every tree of its user's conversations. The recovery device does not count.
    pub const DEVICES_MAX: usize = FIXED_LIMITS.enrolled_devices;
    /// A package with suite 1's keys and a credential has about 450 bytes.
    pub const PACKAGE_BYTES_MAX: usize = FIXED_LIMITS.key_package_bytes;
    pub(crate) const IDENTITIES_MAX: usize = 16;
    /// A full list takes 16 KiB.
    pub(crate) const WATCHERS_MAX: usize = 1024;

    pub fn identity(&self) -> Option<Identity> {
        self.identities.last().copied()
    }

    pub fn next_serial(&self) -> u32 {
        self.last_serial.saturating_add(1)
    }

    /// Whether a row from outside the cluster could be this user's.
    pub fn is_sound(&self, user: UserId) -> bool {
        let fits = |(at, device): (usize, &EnrolledDevice)| {
            let DeviceKeys { credential, package } = &device.keys;
            (credential.user, Some(credential.identity), credential.is_recovery()) == (user, self.identity(), at == 0)
                && credential.serial <= self.last_serial
                && package.len() <= IdentityRow::PACKAGE_BYTES_MAX
        };
        self.identities.len() <= IdentityRow::IDENTITIES_MAX
            && self.devices.len() <= IdentityRow::DEVICES_MAX + 1
            && self.devices.is_empty() == self.identities.is_empty()
            && self.devices.iter().enumerate().all(fits)
    }

    pub fn device(&self, id: DeviceId) -> Option<&EnrolledDevice> {
        self.devices.iter().find(|device| device.id() == id)
    }
}

impl EnrolledDevice {
    pub fn id(&self) -> DeviceId {
        self.keys.credential.id()
    }

    pub fn is_recovery(&self) -> bool {
        self.keys.credential.is_recovery()
    }
}
