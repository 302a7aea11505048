//! Interests, which select the conversations whose messages a device receives live.

use std::collections::BTreeSet;

use skein_ids::{ConversationId, Ordinal, SeqId};
use skein_protocol::proto;

use crate::Error;
use crate::convert::{conversation_id_to_wire, decode_conversation_id};

/// The conversations whose messages a device receives live. For the others, it receives only a [`Head`], and the
/// records that mention the user or are not messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Interest {
    /// All conversations.
    #[default]
    All,
    /// All conversations except these.
    Except(BTreeSet<ConversationId>),
    /// Only these conversations.
    Only(BTreeSet<ConversationId>),
}

impl Interest {
    /// Whether the messages of `conversation` are received live.
    pub fn includes(&self, conversation: ConversationId) -> bool {
        match self {
            Interest::All => true,
            Interest::Except(listed) => !listed.contains(&conversation),
            Interest::Only(listed) => listed.contains(&conversation),
        }
    }

    pub(crate) fn to_wire(&self) -> proto::SetInterest {
        let (passive, listed) = match self {
            Interest::All => return proto::SetInterest::default(),
            Interest::Except(listed) => (false, listed),
            Interest::Only(listed) => (true, listed),
        };
        proto::SetInterest { passive, except: listed.iter().copied().map(conversation_id_to_wire).collect() }
    }
}

/// The newest record of a conversation that the device's [`Interest`] does not include.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Head {
    /// The conversation.
    pub conversation: ConversationId,
    /// The seq_id of the newest record.
    pub seq_id: SeqId,
    /// The number of countable messages (those that count as unread) up to that record.
    pub ordinal: Ordinal,
}

impl TryFrom<proto::Head> for Head {
    type Error = Error;

    fn try_from(head: proto::Head) -> Result<Head, Error> {
        let conversation = decode_conversation_id(&head.conversation)?;
        Ok(Head { conversation, seq_id: SeqId(head.seq_id), ordinal: Ordinal(head.ordinal) })
    }
}
