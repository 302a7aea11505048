//! A reporter's copy of an encrypted message.
//!
//! Invariant: a copy is verified only if a device of one of the sender's identities has signed it as that message.

use logstore::RecordKind;
use logstore::id::ConversationId;
use prost::Message;
use sequencer::Record;
use sequencer::state::{Report, ReportedContent, StateView};
use skein_key_formats::{Credential, Origin, SignedMessage};

use super::Moderation;
use crate::{Code, ForwardedMessage, RequestError};

/// The field that follows the `ForwardedMessage` of a report's copy, if its content is a payload from the reporter.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[doc(hidden)]
pub struct DisclosedCopy {
    /// Whether the sender's signature holds.
    #[prost(bool, optional, tag = "15")]
    pub is_verified: Option<bool>,
}

impl Moderation<'_> {
    /// Puts the reporter's plaintext in the place of the envelope in the `copy` of a message's newest version.
    pub(super) async fn disclose(
        self,
        message: &Record,
        copy: ReportedContent,
        signed: SignedMessage,
    ) -> Result<ReportedContent, RequestError> {
        if message.head.kind.plain() != RecordKind::ENCRYPTED {
            return Err(RequestError::new(Code::BadField, "signed_message: the message is not encrypted"));
        }
        let mark = DisclosedCopy { is_verified: Some(self.is_signed_by_sender(message, &signed).await?) };
        let stored = ForwardedMessage::decode(copy.body.clone()).unwrap_or_default();
        let disclosed = ForwardedMessage { content: signed.payload.into(), ..stored };
        let copy = ReportedContent { body: [disclosed.encode_to_vec(), mark.encode_to_vec()].concat().into(), ..copy };
        let most = Report::CONTENT_BYTES_MAX;
        let too_long = || RequestError::new(Code::TooLong, format!("signed_message is too long: at most {most} bytes"));
        (copy.encoded_len() <= most).then_some(copy).ok_or_else(too_long)
    }

    async fn is_signed_by_sender(
        self,
        Record { head, .. }: &Record,
        signed: &SignedMessage,
    ) -> Result<bool, RequestError> {
        let is_senders = |state: &StateView<'_>| {
            state.identity(head.sender).is_some_and(|row| row.identities.contains(&signed.device.identity))
        };
        let home = self.core.shard_of(ConversationId::system(head.sender));
        Ok(Credential::decode(&signed.device.encode()).is_ok()
            && signed.verify(Origin::new(head.conversation, head.sender, head.client_msg_id)).is_ok()
            && home.read_linearizable(is_senders).await?)
    }
}
