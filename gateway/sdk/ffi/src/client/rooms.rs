//! Watching a room, and posting to it. Its settings are those of a group.

use std::sync::Arc;

use skein_client::Quote;

use super::SkeinClient;
use super::send::compose;
use crate::convert::{parse_conversation, parse_seq};
use crate::error::SkeinError;
use crate::observe::RoomObserver;
use crate::records::{OutgoingMessage, signed};
use crate::runtime::{Cancellation, unless_cancelled};

#[uniffi::export]
impl SkeinClient {
    /// Watches a group without joining it. The observer keeps the newest `limit` messages, up to 500, and stores none.
    #[uniffi::method(default(limit = 200))]
    pub fn observe_room(&self, room: String, limit: i32) -> Result<RoomObserver, SkeinError> {
        RoomObserver::open(&self.device, &room, limit)
    }

    /// Posts to a room as a watcher, and returns the message's `seq` once the server has it. The message is not queued,
    /// so it needs a connection. If that is lost once the `files` are uploaded, the call waits for the next one.
    /// Cancelling it then does not stop the message.
    #[uniffi::method(default(cancellation = None))]
    pub async fn post_to_room(
        &self,
        room: String,
        message: OutgoingMessage,
        cancellation: Option<Arc<Cancellation>>,
    ) -> Result<i64, SkeinError> {
        let (group, mut draft) = (parse_conversation(&room)?, message);
        let root = draft.thread.map(parse_seq).transpose()?.unwrap_or_default();
        // The store does not have the quoted message.
        let quoted = draft.reply_to.take().map(parse_seq).transpose()?;
        let posted = self.device.run(move |device| {
            unless_cancelled(cancellation, async move {
                let client = device.connected_client().await?;
                let (message, files) = device.read(move |view| compose(view, group, draft)).await?;
                let mut message = client.upload_for_room(message, files).await?;
                message.extras.reply_to = quoted.map(|seq| Quote { seq_id: seq.0, ..Quote::default() });
                Ok(signed(client.open_room(group).post(message, root).await?.seq_id.0))
            })
        });
        posted.await
    }
}
