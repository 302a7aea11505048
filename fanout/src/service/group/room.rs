//! Opening and closing a room.

use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use sequencer::state::{Room, StateView};
use sequencer::{Command, GroupEdited, GroupSet, Level, Outcome, Refusal, RoomEdit};
use skein_model::RoomSet;

use super::{Groups, check_is_group_id, check_request_id};
use crate::RequestError;
use crate::service::account::unexpected_outcome_error;

/// Flips some of a request id's random bits. One request can change a room and the group's other settings, and each of
/// the two records needs an id of its own.
const ROOM_REQUEST_MASK: u128 = 0x726f_6f6d;

impl Groups {
    /// Changes who may watch a group, and its other settings. Those change while the fewest can watch. Returns the
    /// seq_id of the last record, or 0 if nothing changed.
    #[doc(hidden)]
    pub async fn set_with_room(
        &self,
        actor: UserId,
        group: ConversationId,
        (set, room): (GroupSet, RoomSet),
        request: ClientMsgId,
    ) -> Result<SeqId, RequestError> {
        if set == GroupSet::default() {
            return self.set_room(actor, group, room, request).await;
        }
        check_is_group_id(group)?;
        let look = |state: &StateView<'_>| {
            (
                state.level(),
                state.conversation(group).and_then(|row| row.room()).map(Room::watching).unwrap_or_default(),
            )
        };
        let (level, before) = self.core.shard_of(group).read_linearizable(look).await?;
        if level < Level::ELEVENTH {
            return Err(Refusal::NeedsUpgrade.into());
        }
        let set_room = self.set_room(actor, group, room, request);
        let set_others = self.edit(actor, group, GroupEdited::Set(set), request);
        let is_closing = room.watching.is_some_and(|after| after.number() < before.number());
        Ok(if is_closing { set_room.await?.max(set_others.await?) } else { set_others.await?.max(set_room.await?) })
    }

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
