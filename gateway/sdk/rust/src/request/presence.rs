//! Presence and typing: whether users are online, and whether they are writing.

use skein_ids::{ConversationId, UserId};
use skein_model::Presence;
use skein_protocol::convert::presence;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{conversation_id_to_wire, user_ids_to_wire};
use crate::{Connection, Error};

impl Connection {
    /// Returns the presence of `users`. Each must be this user's friend, or have a 1:1 conversation with them that has
    /// had a message.
    pub async fn presence(&self, users: &[UserId]) -> Result<Vec<Presence>, Error> {
        self.request_presence(Operation::AskPresence, users).await
    }

    /// Like [`Connection::presence`], and has changes pushed to this connection for the next five minutes.
    pub async fn watch_presence(&self, users: &[UserId]) -> Result<Vec<Presence>, Error> {
        self.request_presence(Operation::WatchPresence, users).await
    }

    async fn request_presence(&self, operation: Operation, users: &[UserId]) -> Result<Vec<Presence>, Error> {
        let body = proto::AskPresence { users: user_ids_to_wire(users) };
        let known: proto::Presences = self.call(operation, &body).await?;
        Ok(known.presences.iter().map(presence::from_wire).collect())
    }

    /// Tells a conversation's other members that the user is typing. Repeat it every few seconds while they are.
    pub async fn send_typing(&self, conversation: ConversationId) -> Result<(), Error> {
        let body = proto::Typing { conversation: conversation_id_to_wire(conversation), user: 0 };
        self.call::<proto::TypingReply>(Operation::Typing, &body).await.map(drop)
    }

    /// Reports whether this device is in the background.
    pub async fn set_presence(&self, background: bool) -> Result<(), Error> {
        self.call(Operation::SetPresence, &proto::SetPresence { background }).await.map(|proto::SetPresenceReply {}| ())
    }
}
