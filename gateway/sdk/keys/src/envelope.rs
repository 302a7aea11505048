//! The content of an encrypted message.
//!
//! ```text
//!  0         1        17      29
//!  | version | key id | nonce | ciphertext and tag |
//!
//!                             0        16          80         88
//!                             | device | signature | revision | payload |
//! ```
//!
//! Invariants:
//!
//! - Opening an envelope changes no state, so messages open in any order, and any number of times.
//! - Sealing a message again under the same key gives the same bytes, so the server recognizes a retry.

use aes_gcm::aead::{Aead, Payload};
use aes_gcm::{Aes256Gcm, KeyInit};
use skein_key_formats::primitives::{Fields, VERSION};
use skein_key_formats::require;

use crate::secret::derive;
use crate::{Device, DeviceId, Error, Key, KeyId, Origin, SignedMessage};

/// The version and the key id.
const ASSOCIATED_BYTES: usize = 17;

impl Key {
    /// Signs and encrypts a message, or with a `revision` above 0 an edit. Returns its envelope.
    pub fn seal(&self, device: &Device, origin: Origin, revision: u64, payload: &[u8]) -> Result<Vec<u8>, Error> {
        let (id, key) = (device.id(), self.id());
        self.check_conversation(origin)?;
        origin.check_author(self.devices.get(&id).ok_or(Error::NotIncluded)?)?;
        require(!self.is_shared, "a shared key only opens messages")?;
        let signature = SignedMessage::sign(&device.signer.0, origin, key, revision, payload);
        Ok(self.encrypt([&id.0[..], &signature, &revision.to_be_bytes(), payload].concat()))
    }

    /// Decrypts and verifies a message. The caller must refuse a repeated id, and an older revision.
    pub fn open(&self, origin: Origin, envelope: &[u8]) -> Result<SignedMessage, Error> {
        self.check_conversation(origin)?;
        let plain = self.decrypt(envelope)?;
        let mut fields = Fields::of("message", &plain);
        let device = self.devices.get(&DeviceId(fields.take()?));
        let device = *device.ok_or(Error::BrokenRule("a message is from a device of its key"))?;
        let (signature, revision) = (fields.take()?, u64::from_be_bytes(fields.take()?));
        let message = SignedMessage::new(device, self.id(), signature, revision, fields.rest);
        message.verify(origin).map(|()| message)
    }

    pub(crate) fn encrypt(&self, plain: Vec<u8>) -> Vec<u8> {
        let associated = [&[VERSION][..], &self.id().0].concat();
        let nonce: [u8; 12] = *derive(&*self.secret, "nonce", &plain).first_chunk().expect("a secret has 32 bytes");
        let sealed = self.cipher().encrypt(&nonce.into(), Payload { msg: &plain, aad: &associated });
        [&associated[..], &nonce, &sealed.expect("a message is shorter than AES-GCM's limit of 64 GiB")].concat()
    }

    fn decrypt(&self, envelope: &[u8]) -> Result<Vec<u8>, Error> {
        require(KeyId::of_envelope(envelope)? == self.id(), "a message is opened with its own key")?;
        let mut fields = Fields::of("message", envelope);
        let (associated, nonce) = (fields.take::<ASSOCIATED_BYTES>()?, fields.take::<12>()?);
        let opened = self.cipher().decrypt(&nonce.into(), Payload { msg: fields.rest, aad: &associated });
        opened.map_err(|_| Error::Undecryptable("message"))
    }

    fn cipher(&self) -> Aes256Gcm {
        Aes256Gcm::new((&*derive(&*self.secret, "message", &[])).into())
    }

    fn check_conversation(&self, origin: Origin) -> Result<(), Error> {
        require(origin.conversation == self.header.conversation, "a key is used only in its own conversation")
    }
}
