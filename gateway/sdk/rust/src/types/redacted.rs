//! The notice of text that was removed without a record.

use skein_ids::{ConversationId, SeqId, UserId};
use skein_protocol::proto;

use crate::Error;
use crate::convert::decode_conversation_id;

/// An erasure or a moderator has removed text of a conversation. Read again what you have of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redacted {
    /// The conversation.
    pub conversation: ConversationId,
    /// An erased user, whose messages and nickname are gone.
    pub user: Option<UserId>,
    /// The records that have lost text or reactions.
    pub seq_ids: Vec<SeqId>,
}

impl TryFrom<proto::Redacted> for Redacted {
    type Error = Error;

    fn try_from(wire: proto::Redacted) -> Result<Redacted, Error> {
        Ok(Redacted {
            conversation: decode_conversation_id(&wire.conversation)?,
            user: (wire.user != 0).then_some(UserId(wire.user)),
            seq_ids: wire.seq_ids.into_iter().map(SeqId).collect(),
        })
    }
}
