//! A credential: an identity's signed statement that a device is its own.
//!
//! ```text
//!  0         1      9        13         45           77          141
//!  | version | user | serial | identity | device key | signature |
//! ```

use ed25519_dalek::SigningKey;
use skein_ids::UserId;

use crate::primitives::{Fields, VERSION, hash, sign, verify};
use crate::{DeviceId, Error};

/// The public key of a user's identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Identity(pub [u8; 32]);

impl DeviceId {
    /// The digest of a set of devices.
    pub fn digest(ids: impl IntoIterator<Item = DeviceId>) -> [u8; 32] {
        let mut ids = Vec::from_iter(ids.into_iter().map(|id| id.0));
        ids.sort_unstable();
        hash("devices", ids.as_flattened())
    }

    /// The id of an encoded credential.
    pub fn of(credential: &[u8]) -> DeviceId {
        DeviceId(hash("device", credential))
    }
}

/// A device's credential, whose signature has been verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Credential {
    /// The device's user.
    pub user: UserId,
    /// The number of the enrolment among the account's, or 0 for a recovery device.
    pub serial: u32,
    /// The identity that has signed it.
    pub identity: Identity,
    /// The device's public signature key.
    pub device_key: [u8; 32],
    signature: [u8; 64],
}

impl Credential {
    /// The length of an encoded credential.
    pub const BYTES: usize = 141;
    /// The serial of a recovery device.
    pub const RECOVERY_SERIAL: u32 = 0;

    #[doc(hidden)]
    pub fn issue(by: &SigningKey, user: UserId, serial: u32, device_key: [u8; 32]) -> Credential {
        let identity = Identity(by.verifying_key().to_bytes());
        let unsigned = Credential { user, serial, identity, device_key, signature: [0; 64] };
        Credential { signature: sign(by, "credential", &unsigned.signed_bytes()), ..unsigned }
    }

    /// Reads a credential, and verifies its signature.
    pub fn decode(bytes: &[u8]) -> Result<Credential, Error> {
        let credential = Credential::decode_stored(bytes)?;
        verify(&credential.identity.0, "credential", &credential.signed_bytes(), &credential.signature)?;
        Ok(credential)
    }

    /// Reads a credential that was verified before it was stored.
    pub fn decode_stored(bytes: &[u8]) -> Result<Credential, Error> {
        let mut fields = Fields::versioned("credential", bytes)?;
        Ok(Credential {
            user: UserId(u64::from_be_bytes(fields.take()?)),
            serial: u32::from_be_bytes(fields.take()?),
            identity: Identity(fields.take()?),
            device_key: fields.take()?,
            signature: fields.take_last()?,
        })
    }

    /// The bytes that [`Credential::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        [&self.signed_bytes()[..], &self.signature].concat()
    }

    /// The device's id.
    pub fn id(&self) -> DeviceId {
        DeviceId::of(&self.encode())
    }

    /// Whether this is the identity's recovery device, which only reads.
    pub fn is_recovery(&self) -> bool {
        self.serial == Credential::RECOVERY_SERIAL
    }

    /// Checks that this device has signed a session's id.
    pub fn verify_session(&self, session: u64, signature: &[u8]) -> Result<(), Error> {
        let signature = Fields::of("signature", signature).take_last()?;
        verify(&self.device_key, "session", &session.to_be_bytes(), &signature)
    }

    fn signed_bytes(&self) -> Vec<u8> {
        [&[VERSION][..], &self.user.0.to_be_bytes(), &self.serial.to_be_bytes(), &self.identity.0, &self.device_key]
            .concat()
    }
}
