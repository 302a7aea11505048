//! A message's signature, and the part of its envelope that is not encrypted.
//!
//! A report carries a signed message:
//!
//! ```text
//!  0            141      157         221        229
//!  | credential | key id | signature | revision | payload |
//! ```

use std::fmt;

use ed25519_dalek::SigningKey;
use skein_ids::{ClientMsgId, ConversationId, UserId};

use crate::primitives::{Fields, sign, verify};
use crate::{Credential, Error, KeyId, require};

/// The bytes that an envelope adds to its payload.
pub const ENVELOPE_OVERHEAD_BYTES: usize = 133;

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

    /// Checks that a device may write as the sender.
    pub fn check_author(&self, device: &Credential) -> Result<(), Error> {
        require(device.user == self.sender, "a message is from a device of its sender")?;
        require(!device.is_recovery(), "a recovery device only reads")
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
    /// Joins the decrypted fields of an envelope. It verifies nothing.
    #[doc(hidden)]
    pub fn new(device: Credential, key: KeyId, signature: [u8; 64], revision: u64, payload: &[u8]) -> SignedMessage {
        SignedMessage { device, key, revision, payload: payload.into(), signature }
    }

    /// Returns the signature of a message. It checks nothing.
    #[doc(hidden)]
    pub fn sign(by: &SigningKey, origin: Origin, key: KeyId, revision: u64, payload: &[u8]) -> [u8; 64] {
        sign(by, "message", &signed_bytes(origin, key, revision, payload))
    }

    /// The bytes that [`SignedMessage::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        [&self.device.encode()[..], &self.key.0, &self.signature, &self.revision.to_be_bytes(), &self.payload].concat()
    }

    /// Reads a signed message, and verifies no signature.
    pub fn decode(bytes: &[u8]) -> Result<SignedMessage, Error> {
        let mut fields = Fields::of("signed message", bytes);
        let device = Credential::decode_stored(&fields.take::<{ Credential::BYTES }>()?)?;
        let (key, signature, revision) = (KeyId(fields.take()?), fields.take()?, u64::from_be_bytes(fields.take()?));
        Ok(SignedMessage::new(device, key, signature, revision, fields.rest))
    }

    /// Checks that the device wrote this as that message. The caller must verify its credential.
    pub fn verify(&self, origin: Origin) -> Result<(), Error> {
        origin.check_author(&self.device)?;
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
        let id = Fields::versioned("message", envelope)?.take().map(KeyId)?;
        (envelope.len() >= ENVELOPE_OVERHEAD_BYTES).then_some(id).ok_or(Error::Malformed("message"))
    }
}

fn signed_bytes(origin: Origin, key: KeyId, revision: u64, payload: &[u8]) -> Vec<u8> {
    let (sender, id) = (origin.sender.0.to_be_bytes(), origin.client_msg_id.0.to_be_bytes());
    [&origin.conversation.to_bytes()[..], &sender, &id, &key.0, &revision.to_be_bytes(), payload].concat()
}
