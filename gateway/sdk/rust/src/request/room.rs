//! The settings that make a group a room.

use skein_ids::{ClientMsgId, ConversationId};
use skein_model::{Code, GroupSet, RoomSet};
use skein_protocol::convert::group::{room_from_wire, room_to_wire, set_to_wire};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{conversation_id_to_wire, request_id_to_wire};
use crate::{Connection, Error, Group, GroupInfo, Refusal};

impl Connection {
    /// Sets who may watch a group without joining it, and whether they may post.
    pub async fn set_room(&self, group: ConversationId, room: RoomSet, request: ClientMsgId) -> Result<Group, Error> {
        self.set_group_with_room(group, GroupSet::default(), room, request).await
    }

    /// Like [`Connection::set_room`], and changes other settings in the same request.
    pub async fn set_group_with_room(
        &self,
        group: ConversationId,
        set: GroupSet,
        room: RoomSet,
        request: ClientMsgId,
    ) -> Result<Group, Error> {
        if room != RoomSet::default() {
            self.require_rooms()?;
        }
        let (conversation, request_id) = (conversation_id_to_wire(group), request_id_to_wire(request));
        let body = proto::SetGroup { conversation, set: Some(room_to_wire(room, set_to_wire(set))), request_id };
        self.request_group_change(Operation::SetGroup, &body).await
    }

    /// Like [`Connection::group`], with the settings for watchers. A server without rooms leaves those unset.
    pub async fn group_with_room(&self, group: ConversationId) -> Result<(GroupInfo, RoomSet), Error> {
        let info = self.fetch_group(group).await?;
        let room = info.set.as_ref().map(room_from_wire).transpose();
        Ok((info.try_into()?, room.map_err(|fault| Error::Protocol(fault.to_string()))?.unwrap_or_default()))
    }

    /// Refuses what an older server would ignore.
    pub(crate) fn require_rooms(&self) -> Result<(), Refusal> {
        if self.lacks_rooms() {
            return Err(Refusal::local(Code::NotAllowed, "this server does not support rooms".into()));
        }
        Ok(())
    }
}
