//! Pinned messages in groups.

use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use sequencer::{Command, GroupEdit, GroupEdited, MessageName};

use crate::RequestError;
use crate::service::{Messages, check_request_id, parse_conversation_id};

impl Messages {
    /// Pins or unpins a message in its group. Returns the seq_id of the record of the change, or 0 if nothing changed.
    pub async fn pin(
        &self,
        user: UserId,
        (conversation, seq): (ConversationId, SeqId),
        request: ClientMsgId,
        is_pinned: bool,
    ) -> Result<SeqId, RequestError> {
        parse_conversation_id(conversation)?;
        check_request_id(request)?;
        // Check that the message exists only when pinning it. A message can be unpinned even if it is no longer
        // readable.
        if is_pinned && let Err(fault) = self.read_visible_message(user, conversation, seq).await {
            let change = MessageName { conversation, sender: user, id: request };
            return self.core.original_seq_id_if_retry(change, RecordKind::GROUP_EDITED, fault).await;
        }
        let what = GroupEdited::Pinned { seq, is_pinned };
        let edit = GroupEdit { group: conversation, actor: user, request, checked_upto: 0, what, admins: Vec::new() };
        self.change(conversation, Command::GroupEdit(Box::new(edit))).await
    }
}
