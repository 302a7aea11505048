//! Finds the 1:1 conversation that a request acts on, so that one check hides an empty one from the user who has not
//! opened it.
//!
//! Invariant: the check runs before the handler, so no handler's answer can tell whether the peer has opened the 1:1.
//! Receipts name many conversations, and are checked one by one in their service.

use bytes::{Bytes, BytesMut};
use fanout::{Code, RequestError};
use logstore::id::{ConversationId, ConversationName};
use prost::Message;

use super::Answer;
use crate::backend::local::LocalCore;
use crate::wire::operation::{Operation, Who};
use crate::wire::{convert, proto};

/// The first field of nearly every request about a conversation.
#[derive(Message)]
struct FirstField {
    #[prost(bytes = "bytes", tag = "1")]
    conversation: Bytes,
}

/// Returns the 1:1 conversation that must exist for this request. A malformed request is left to its handler.
pub(super) fn direct_to_check(operation: Operation, body: &Bytes) -> Option<ConversationId> {
    let about = operation.about();
    if about.who != Who::User || !about.refuses.contains(&Code::NoSuchConversation) {
        return None;
    }
    let named = match operation {
        // These open the conversation, or do not need it.
        Operation::OpenStream | Operation::StartCall | Operation::EncryptConversation | Operation::CreateMedia => {
            return None;
        }
        Operation::SearchMessages => proto::SearchMessages::decode(body.clone()).ok()?.conversation,
        Operation::ReportUser => proto::ReportUser::decode(body.clone()).ok()?.conversation,
        _ => FirstField::decode(body.clone()).ok()?.conversation,
    };
    convert::conversation_id(&named).ok().filter(|id| matches!(id.name(), Some(ConversationName::Direct(..))))
}

/// Answers a request whose check has failed. An app can show a chat before its first message, so a read of the whole
/// history gets an empty page. In read-only recovery the conversation may be lost instead.
pub(super) fn answer(core: &LocalCore, operation: Operation, body: Bytes, fault: RequestError) -> Answer {
    let is_whole = |request: proto::History| {
        request.from_seq <= u64::from(!request.newest_first) && request.to_seq == 0 && request.thread == 0
    };
    let is_empty_page = operation == Operation::History
        && fault.code == Code::NoSuchConversation
        && !core.sequencer().is_read_only()
        && proto::History::decode(body).is_ok_and(is_whole);
    if is_empty_page { Ok(BytesMut::new()) } else { Err(fault) }
}
