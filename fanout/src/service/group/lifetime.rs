//! Lifetimes of disappearing messages. They are set and recorded in the same way for groups and 1:1 conversations.

use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use sequencer::{GroupEdit, GroupEdited};
use skein_model::FIXED_LIMITS;

use super::{Groups, check_request_id};
use crate::service::message::check_destination_conversation;
use crate::{Code, RequestError};

/// The longest lifetime that disappearing messages can be given: 366 days.
const LIFETIME_SECONDS_MAX: usize = FIXED_LIMITS.lifetime_seconds;
/// The shortest allowed lifetime of a disappearing message. With a shorter one, a message could expire before it is
/// delivered.
const LIFETIME_MS_MIN: u64 = 1000;

impl Groups {
    /// Makes new messages disappear for everyone after `lifetime_ms`, or never if that is 0. A group's owner and admins
    /// may set it, as may either user of a 1:1. Returns the record's seq_id, or 0 if nothing changed.
    pub async fn set_lifetime(
        &self,
        actor: UserId,
        conversation: ConversationId,
        lifetime_ms: u64,
        request: ClientMsgId,
    ) -> Result<SeqId, RequestError> {
        check_request_id(request)?;
        check_destination_conversation(actor, conversation).map_or(Ok(()), Err)?;
        check_lifetime(lifetime_ms)?;
        let what = GroupEdited::Lifetime(lifetime_ms);
        let edit = GroupEdit { group: conversation, actor, request, checked_upto: 0, what, admins: Vec::new() };
        self.propose_edit(edit).await
    }
}

fn check_lifetime(ms: u64) -> Result<(), RequestError> {
    if ms == 0 || (LIFETIME_MS_MIN..=LIFETIME_SECONDS_MAX as u64 * 1000).contains(&ms) {
        return Ok(());
    }
    Err(RequestError::new(
        Code::BadField,
        format!("lifetime_ms: must be 0, or a duration between 1 second and {LIFETIME_SECONDS_MAX} seconds"),
    ))
}
