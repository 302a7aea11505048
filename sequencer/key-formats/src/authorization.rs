//! An authorization: a device's signed request to encrypt a conversation. With it, any member can turn encryption on again
//! after a restore has undone it.
//!
//! ```text
//!  0            141          205
//!  | credential | signature |
//! ```

use ed25519_dalek::SigningKey;
use skein_ids::ConversationId;

use crate::primitives::{Fields, sign, verify};
use crate::{Credential, Error};

const LABEL: &str = "encrypt";

/// A device's statement that its user wants a conversation encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Authorization {
    /// The device that has signed it.
    pub device: Credential,
    signature: [u8; 64],
}

impl Authorization {
    /// The length of an encoded authorization.
    pub const BYTES: usize = Credential::BYTES + 64;

    #[doc(hidden)]
    pub fn issue(by: &SigningKey, device: Credential, conversation: ConversationId) -> Authorization {
        Authorization { device, signature: sign(by, LABEL, &conversation.to_bytes()) }
    }

    /// Reads an authorization, and verifies that it is for this conversation.
    pub fn decode(bytes: &[u8], conversation: ConversationId) -> Result<Authorization, Error> {
        let found = Authorization::decode_stored(bytes)?;
        Credential::decode(&found.device.encode())?;
        verify(&found.device.device_key, LABEL, &conversation.to_bytes(), &found.signature).map(|()| found)
    }

    /// Reads an authorization that was verified before it was stored.
    pub fn decode_stored(bytes: &[u8]) -> Result<Authorization, Error> {
        let mut fields = Fields::of("authorization", bytes);
        let device = Credential::decode_stored(&fields.take::<{ Credential::BYTES }>()?)?;
        Ok(Authorization { device, signature: fields.take_last()? })
    }

    /// The bytes that [`Authorization::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        [&self.device.encode()[..], &self.signature].concat()
    }
}
