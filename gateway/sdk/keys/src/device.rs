//! A device's private keys.
//!
//! Invariant: they all follow from one seed, so the device can open any Welcome that was ever made for it.

use std::fmt;

use ed25519_dalek::SigningKey;
use openmls::prelude::{BasicCredential, CredentialWithKey, SignatureScheme};
use openmls_traits::signatures::{Signer, SignerError};
use skein_ids::{ConversationId, UserId};
use skein_key_formats::primitives::{Fields, sign};
use zeroize::Zeroizing;

use crate::secret::{Secret, derive};
use crate::{Authorization, Credential, DeviceId, Error};

/// A device of this user, with its private keys.
#[derive(Clone)]
pub struct Device {
    seed: Secret,
    credential: Credential,
    pub(crate) signer: DeviceSigner,
}

/// The device's signature key, in the form that openmls takes.
#[derive(Clone)]
pub(crate) struct DeviceSigner(pub SigningKey);

impl Device {
    pub(crate) fn certify(seed: Secret, identity: &SigningKey, user: UserId, serial: u32) -> Device {
        let signer = DeviceSigner::of(&seed);
        let credential = Credential::issue(identity, user, serial, signer.0.verifying_key().to_bytes());
        Device { seed, credential, signer }
    }

    /// The device's id.
    pub fn id(&self) -> DeviceId {
        self.credential.id()
    }

    /// The device's credential.
    pub fn credential(&self) -> &Credential {
        &self.credential
    }

    /// The signature with which `keys.bind` binds the device to a session.
    pub fn sign_session(&self, session: u64) -> [u8; 64] {
        sign(&self.signer.0, "session", &session.to_be_bytes())
    }

    /// The statement with which `conversation.encrypt` can be repeated in this user's name.
    pub fn authorize(&self, conversation: ConversationId) -> Authorization {
        Authorization::issue(&self.signer.0, self.credential, conversation)
    }

    /// The bytes to store. They are secret.
    pub fn encode(&self) -> Vec<u8> {
        [&self.seed[..], &self.credential.encode()].concat()
    }

    /// Reads what [`Device::encode`] returned.
    pub fn decode(bytes: &[u8]) -> Result<Device, Error> {
        let mut fields = Fields::of("stored device", bytes);
        let (seed, credential) = (Zeroizing::new(fields.take()?), Credential::decode(fields.rest)?);
        let signer = DeviceSigner::of(&seed);
        let is_whole = signer.0.verifying_key().to_bytes() == credential.device_key;
        is_whole.then_some(Device { seed, credential, signer }).ok_or(Error::Malformed("stored device"))
    }

    /// A secret of the device for one purpose, such as the input of `DeriveKeyPair` for one of its HPKE keys.
    pub(crate) fn key_material(&self, label: &str) -> Secret {
        derive(&*self.seed, label, &[])
    }

    pub(crate) fn mls_credential(&self) -> CredentialWithKey {
        let credential = BasicCredential::new(self.credential.encode()).into();
        CredentialWithKey { credential, signature_key: self.credential.device_key.to_vec().into() }
    }
}

impl fmt::Debug for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Device").field("credential", &self.credential).finish_non_exhaustive()
    }
}

impl DeviceSigner {
    fn of(seed: &Secret) -> DeviceSigner {
        DeviceSigner(SigningKey::from_bytes(&derive(&**seed, "signature", &[])))
    }
}

impl Signer for DeviceSigner {
    fn sign(&self, payload: &[u8]) -> Result<Vec<u8>, SignerError> {
        Ok(ed25519_dalek::Signer::sign(&self.0, payload).to_vec())
    }

    fn signature_scheme(&self) -> SignatureScheme {
        SignatureScheme::ED25519
    }
}
