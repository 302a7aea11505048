//! The header of an entry of a conversation's key log. The server reads no other part.
//!
//! ```text
//!  0         1            2              18       34       66      98
//!  | version | is restart | conversation | parent | roster | check |
//! ```

use skein_ids::ConversationId;

use crate::Error;
use crate::primitives::{Fields, VERSION, hash};

/// The hash of an entry's header, which names the entry and its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct KeyId(pub [u8; 16]);

/// The header of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Header {
    /// Whether the entry creates a new MLS group.
    pub is_restart: bool,
    /// The conversation.
    pub conversation: ConversationId,
    /// The entry before.
    pub parent: Option<KeyId>,
    /// The [digest](crate::DeviceId::digest) of the roster.
    pub roster: [u8; 32],
    /// Binds the header to one secret and one set of devices.
    pub check: [u8; 32],
}

impl Header {
    /// The length of an encoded header.
    pub const BYTES: usize = 98;

    /// The header of a commit, without its check.
    pub fn new(conversation: ConversationId, parent: Option<KeyId>, roster: [u8; 32]) -> Header {
        Header { is_restart: false, conversation, parent, roster, check: [0; 32] }
    }

    /// The id of the entry and its key.
    pub fn id(&self) -> KeyId {
        KeyId(hash("key", &self.encode()))
    }

    /// The bytes that [`Header::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        [&[VERSION, self.is_restart.into()][..], &self.place(), &self.roster, &self.check].concat()
    }

    /// Reads a header.
    pub fn decode(bytes: &[u8]) -> Result<Header, Error> {
        let mut fields = Fields::versioned("header", bytes)?;
        let [is_restart @ (0 | 1)] = fields.take()? else { return Err(Error::Malformed("header")) };
        Ok(Header {
            is_restart: is_restart == 1,
            conversation: ConversationId::from_bytes(fields.take()?),
            parent: Some(KeyId(fields.take()?)).filter(|parent| parent.0 != [0; 16]),
            roster: fields.take()?,
            check: fields.take_last()?,
        })
    }

    /// The conversation and the parent. In a restart, this is the MLS group's id.
    pub fn place(&self) -> Vec<u8> {
        [self.conversation.to_bytes(), self.parent.map_or([0; 16], |parent| parent.0)].concat()
    }
}
