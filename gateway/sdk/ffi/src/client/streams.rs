//! Writing streamed messages. Timelines show those of others.

use std::sync::Arc;

use skein_client::{Extras, StreamWriter};

use super::SkeinClient;
use super::send::quote;
use crate::convert::{parse_conversation, parse_seq, parse_users};
use crate::error::SkeinError;
use crate::records::{signed, signed_count};

/// An open message whose text is being written. It survives reconnects, and stays open while nothing is appended.
/// Releasing this object is like `abort`.
#[derive(uniffi::Object)]
pub struct MessageWriter {
    writer: StreamWriter,
}

#[uniffi::export]
impl SkeinClient {
    /// Starts a text message that readers see grow. Only a bot may do so. The arguments are those of `OutgoingMessage`.
    #[uniffi::method(default(reply_to = None, mentions = [], extra = "", thread = None))]
    pub async fn open_stream(
        &self,
        conversation: String,
        reply_to: Option<i64>,
        mentions: Vec<String>,
        extra: String,
        thread: Option<i64>,
    ) -> Result<Arc<MessageWriter>, SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        let mentions = parse_users(&mentions)?.into_iter().map(|user| user.0).collect();
        let thread = thread.map(parse_seq).transpose()?.unwrap_or_default();
        let open = self.device.run(move |device| async move {
            let reply_to =
                device.read(move |view| reply_to.map(|seq| quote(view, conversation, seq)).transpose()).await?;
            let root = device.read(move |view| view.find_root(conversation, thread)).await?;
            let extras = Extras { reply_to, mentions, extra, ..Extras::default() };
            let writer = device.connected_client().await?.open_stream_in_thread(conversation, root, extras).await?;
            Ok(Arc::new(MessageWriter { writer }))
        });
        open.await
    }
}

#[uniffi::export]
impl MessageWriter {
    /// Returns the message's position in its conversation.
    pub fn seq(&self) -> i64 {
        signed(self.writer.seq_id().0)
    }

    /// Returns the number of UTF-8 bytes that can still be appended.
    pub fn remaining_bytes(&self) -> i32 {
        signed_count(self.writer.remaining_bytes() as u64)
    }

    /// Adds whole characters without waiting for the server. Fails if the stream has ended. A text that does not fit is
    /// refused with `too_long`, and the stream stays open.
    pub fn append(&self, text: String) -> Result<(), SkeinError> {
        Ok(self.writer.append(&text)?)
    }

    /// Completes the message, and waits until it is stored. A `text` replaces everything that was appended. After a
    /// refusal with `declined`, the message is removed.
    #[uniffi::method(default(text = None))]
    pub async fn finish(&self, text: Option<String>) -> Result<(), SkeinError> {
        match text {
            Some(text) => Ok(self.writer.finish_with(&text).await?),
            None => Ok(self.writer.finish().await?),
        }
    }

    /// Ends the message as interrupted, with the text so far.
    pub async fn abort(&self) -> Result<(), SkeinError> {
        Ok(self.writer.abort().await?)
    }
}
