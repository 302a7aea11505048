//! Opens rooms, which use the client's connection and leave its store alone.

use futures::FutureExt;
use skein_ids::ConversationId;

use super::{Client, SessionConnection};
use crate::{Error, Room};

impl Client {
    /// Opens a room. Nothing of it is stored, and it ends when the client stops. This works while offline too.
    pub fn open_room(&self, group: ConversationId) -> Room {
        let (link, stop) = (self.shared.link.subscribe(), self.shared.stop.clone());
        let connect = move || {
            let (mut link, stop) = (link.clone(), stop.clone());
            let is_open = |link: &Option<SessionConnection>| link.as_ref().is_some_and(|it| !it.connection.is_closed());
            async move {
                let open = stop.run_until_cancelled(link.wait_for(is_open)).await.and_then(|link| link.ok()?.clone());
                let stopped = || Error::Closed { reason: "the client has stopped".into() };
                open.map(|link| (link.sender, link.connection)).ok_or_else(stopped)
            }
            .boxed()
        };
        Room::new(group, Box::new(connect))
    }
}
