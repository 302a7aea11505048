//! Types that describe a member's own state in a conversation.

use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::Kept;
use skein_protocol::convert::member::kept_from_wire;
use skein_protocol::proto;

use crate::Error;
use crate::convert::decode_conversation_id;

/// A member's delivered and read positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The conversation.
    pub conversation: ConversationId,
    /// The member.
    pub user: UserId,
    /// The seq_id up to which the member has received records. 0 if not reported.
    pub delivered: SeqId,
    /// The seq_id up to which the member has read. 0 if not reported.
    pub read: SeqId,
    /// The user's new settings for the conversation. Set only in the user's own receipts, when the settings were
    /// changed on this or another device.
    pub kept: Option<Kept>,
}

impl TryFrom<proto::Receipt> for Receipt {
    type Error = Error;

    fn try_from(receipt: proto::Receipt) -> Result<Receipt, Error> {
        Ok(Receipt {
            conversation: decode_conversation_id(&receipt.conversation)?,
            user: UserId(receipt.user),
            delivered: SeqId(receipt.delivered_seq),
            read: SeqId(receipt.read_seq),
            kept: receipt.kept.map(kept_from_wire),
        })
    }
}
