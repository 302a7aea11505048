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
//! Invariant: opening an envelope changes no state, so messages open in any order, and any number of times.

use std::fmt;

use aes_gcm::aead::{Aead, Payload};
use aes_gcm::{Aes256Gcm, KeyInit};
use skein_ids::{ClientMsgId, ConversationId, UserId};

use crate::error::require;
use crate::primitives::{Fields, VERSION, derive, random, sign, verify};
use crate::{Credential, Device, DeviceId, Error, Key, KeyId};

/// The version and the key id.
const ASSOCIATED_BYTES: usize = 17;

/// The fields of a message's record that its signature covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Origin {
    /// The conversation.
    pub conversation: ConversationId,
    /// The sender.
    pub sender: UserId,
    /// The message's id, also in an edit of it.
    pub client_msg_id: ClientMsgId,
}

impl Origin {
    /// Names a message.
    pub fn new(conversation: ConversationId, sender: UserId, client_msg_id: ClientMsgId) -> Origin {
        Origin { conversation, sender, client_msg_id }
    }
}

/// A decrypted message with its signature, which can be verified without the key.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SignedMessage {
    /// The device that wrote it.
    pub device: Credential,
    /// The key under which it was sent.
    pub key: KeyId,
    /// 0, or in an edit a higher number than in the version before.
    pub revision: u64,
    /// The kind, content and extras.
    pub payload: Vec<u8>,
    /// The device's signature.
    pub signature: [u8; 64],
}

impl SignedMessage {
    /// Checks that a device of the sender wrote this as that message.
    pub fn verify(&self, origin: Origin) -> Result<(), Error> {
        check_author(&self.device, origin)?;
        let signed = signed_bytes(origin, self.key, self.revision, &self.payload);
        verify(&self.device.device_key, "message", &signed, &self.signature)
    }
}

impl fmt::Debug for SignedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignedMessage").field("device", &self.device).field("key", &self.key).finish_non_exhaustive()
    }
}

impl KeyId {
    /// The key that opens an envelope.
    pub fn of_envelope(envelope: &[u8]) -> Result<KeyId, Error> {
        Fields::versioned("message", envelope)?.take().map(KeyId)
    }
}

impl Key {
    /// Signs and encrypts a message, or with a `revision` above 0 an edit. Returns its envelope.
    pub fn seal(&self, device: &Device, origin: Origin, revision: u64, payload: &[u8]) -> Result<Vec<u8>, Error> {
        let (id, key) = (device.id(), self.id());
        self.check_conversation(origin)?;
        check_author(self.devices.get(&id).ok_or(Error::NotIncluded)?, origin)?;
        require(!self.is_shared, "a shared key only opens messages")?;
        let signature = sign(&device.signer.0, "message", &signed_bytes(origin, key, revision, payload));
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
        let message = SignedMessage { device, key: self.id(), revision, payload: fields.rest.into(), signature };
        message.verify(origin).map(|()| message)
    }

    fn encrypt(&self, plain: Vec<u8>) -> Vec<u8> {
        let (associated, nonce) = ([&[VERSION][..], &self.id().0].concat(), random::<12>());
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

fn check_author(device: &Credential, origin: Origin) -> Result<(), Error> {
    require(device.user == origin.sender, "a message is from a device of its sender")?;
    require(!device.is_recovery(), "a recovery device only reads")
}

fn signed_bytes(origin: Origin, key: KeyId, revision: u64, payload: &[u8]) -> Vec<u8> {
    let (sender, id) = (origin.sender.0.to_be_bytes(), origin.client_msg_id.0.to_be_bytes());
    [&origin.conversation.to_bytes()[..], &sender, &id, &key.0, &revision.to_be_bytes(), payload].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyLog, RecoveryKey, Roster};

    #[test]
    fn a_member_who_has_the_key_cannot_write_as_another() {
        let [ann, ben] = [1, 2].map(|user| RecoveryKey::generate().enroll(UserId(user), 1).unwrap());
        let mut roster = Roster::new(vec![ann.id(), ben.id()], None, false);
        [&ann, &ben].iter().for_each(|device| roster.add_package(device.id(), &device.package().unwrap()));
        let origin = Origin::new(ConversationId::group(1), UserId(1), ClientMsgId(1));
        let mut log = KeyLog::new(origin.conversation);
        let entry = log.propose(&ben, &roster).unwrap();
        let key = log.apply(&ben, &entry).unwrap();

        let signature = sign(&ben.signer.0, "message", &signed_bytes(origin, key.id(), 0, b"forged"));
        let forge = |named: &Device| key.encrypt([&named.id().0[..], &signature, &[0; 8], b"forged"].concat());
        assert_eq!(key.open(origin, &forge(&ann)), Err(Error::BadSignature("message")));
        assert_eq!(key.open(origin, &forge(&ben)), Err(Error::BrokenRule("a message is from a device of its sender")));
        for length in 0..100 {
            assert!(key.open(origin, &key.encrypt(ann.id().0.into_iter().cycle().take(length).collect())).is_err());
        }
    }
}
