//! Opening and closing a room.

use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use sequencer::{Command, Outcome, RoomEdit};
use skein_model::RoomSet;

use super::{Groups, check_is_group_id, check_request_id};
use crate::RequestError;
use crate::service::account::unexpected_outcome_error;

/// Flips some of a request id's random bits. One request can change a room and the group's other settings, and each of
/// the two records needs an id of its own.
const ROOM_REQUEST_MASK: u128 = 0x726f_6f6d;

impl Groups {
    /// Changes who may watch a group. Returns the record's seq_id, or 0 if nothing changed.
    #[doc(hidden)]
    pub async fn set_room(
        &self,
        actor: UserId,
        group: ConversationId,
        set: RoomSet,
        request: ClientMsgId,
    ) -> Result<SeqId, RequestError> {
        check_request_id(request)?;
        check_is_group_id(group)?;
        let edit = RoomEdit { group, actor, request: ClientMsgId(request.0 ^ ROOM_REQUEST_MASK), checked_upto: 0, set };
        match self.core.execute(self.core.shard_of(group), Command::RoomEdit(Box::new(edit))).await? {
            Outcome::Sent(stored) => Ok(stored.seq),
            Outcome::Done => Ok(SeqId(0)),
            other => Err(unexpected_outcome_error(&other)),
        }
    }
}
