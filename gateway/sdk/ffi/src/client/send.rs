//! The send queue.
//!
//! Invariant: messages are queued in the order of the calls, even if the application does not wait for each.

use std::sync::Arc;
use std::time::Duration;

use skein_client::store::{NewFile, NewThumbnail, StoreError};
use skein_client::{ConversationId, Outgoing, Quote, RecordKind};
use tokio::sync::oneshot;

use super::SkeinClient;
use crate::convert::{parse_conversation, parse_count, parse_media, parse_milliseconds, parse_seq, parse_users};
use crate::device::Device;
use crate::error::SkeinError;
use crate::observe::Feed;
use crate::records::{ChatMessage, OutgoingFile, OutgoingMessage, QueueChange};
use crate::runtime::{Cancellation, unless_cancelled};
use crate::view::{View, preview_of, shorten};

#[uniffi::export]
impl SkeinClient {
    /// Queues a message, and returns its queue id once it is on disk. The client sends it after the conversation's
    /// earlier messages, now or after a reconnect or restart. The timeline shows it at once, and also shows if the
    /// server refuses it. Cancelling this call does not stop the message.
    pub async fn send(&self, conversation: String, message: OutgoingMessage) -> Result<i64, SkeinError> {
        let (device, conversation) = (self.device.clone(), parse_conversation(&conversation)?);
        let (turn, end_of_turn) = oneshot::channel::<()>();
        let previous = self.last_send.lock().replace(end_of_turn);
        let task = self.spawn_uncancellable(async move {
            let _turn = turn;
            if let Some(previous) = previous {
                // The error is the signal: the previous call drops its end when it is done.
                let _ = previous.await;
            }
            enqueue(device, conversation, message).await
        })?;
        task.await?
    }

    /// Queues a text, like `send`.
    pub async fn send_text(&self, conversation: String, text: String) -> Result<i64, SkeinError> {
        self.send(conversation, OutgoingMessage { text, ..OutgoingMessage::default() }).await
    }

    /// Queues a file, like `send`. The timeline shows the progress of its upload.
    #[uniffi::method(default(caption = ""))]
    pub async fn send_file(
        &self,
        conversation: String,
        file: OutgoingFile,
        caption: String,
    ) -> Result<i64, SkeinError> {
        self.send(conversation, OutgoingMessage { text: caption, files: vec![file], ..OutgoingMessage::default() })
            .await
    }

    /// Queues a refused message again, and returns its new queue id. Returns null if there is no such message.
    pub async fn retry(&self, queue_id: i64) -> Result<Option<i64>, SkeinError> {
        let client = self.device.running_client()?;
        self.device.run(|_| async move { Ok(client.retry(queue_id.into()).await?.map(i64::from)) }).await
    }

    /// Replaces the text or caption of a queued message. A waiting message keeps its place. A refused one is sent
    /// again, as by `retry`.
    pub async fn edit_queued(&self, queue_id: i64, text: String) -> Result<QueueChange, SkeinError> {
        let client = self.device.running_client()?;
        self.device.run(|_| async move { Ok(client.edit_queued(queue_id.into(), &text).await?.into()) }).await
    }

    /// Deletes a queued or refused message with its files.
    pub async fn cancel_queued(&self, queue_id: i64) -> Result<QueueChange, SkeinError> {
        let client = self.device.running_client()?;
        self.device.run(|_| async move { Ok(client.cancel(queue_id.into()).await?.into()) }).await
    }

    /// Like `cancelQueued`, but only for a message that was refused, or whose files are not uploaded yet. Returns
    /// whether it was deleted.
    pub async fn discard(&self, queue_id: i64) -> Result<bool, SkeinError> {
        let client = self.device.running_client()?;
        self.device.run(|_| async move { Ok(client.discard(queue_id.into()).await?) }).await
    }

    /// Lists the queued and refused messages, of one conversation or of all. They stay after the server has ended the
    /// session, and are sent when the same user signs in again.
    #[uniffi::method(default(conversation = None))]
    pub async fn queued_messages(&self, conversation: Option<String>) -> Result<Vec<ChatMessage>, SkeinError> {
        let within = conversation.as_deref().map(parse_conversation).transpose()?;
        self.device.read(move |view| view.queued(within)).await
    }

    /// Waits until the server has stored or refused every queued message, however long that takes. Fails if the client
    /// closes.
    #[uniffi::method(default(cancellation = None))]
    pub async fn wait_until_sent(&self, cancellation: Option<Arc<Cancellation>>) -> Result<(), SkeinError> {
        self.device.run(|device| unless_cancelled(cancellation, wait_until_sent(device))).await
    }
}

async fn enqueue(device: Arc<Device>, to: ConversationId, message: OutgoingMessage) -> Result<i64, SkeinError> {
    let client = device.running_client()?;
    let thread = message.thread.map(parse_seq).transpose()?.unwrap_or_default();
    let (message, files) = device.read(move |view| compose(view, to, message)).await?;
    Ok(client.send_in_thread(message, thread, files).await?.into())
}

async fn wait_until_sent(device: Arc<Device>) -> Result<(), SkeinError> {
    let had_owner = device.user.lock().is_some();
    let has_unsent = Feed::new(&device, None, move |view| {
        let has_unsent = view.has_unsent()?;
        // A sign-out empties the queue before the state says so.
        if had_owner && view.store.user()?.is_none() {
            return Err(StoreError::SignedOut.into());
        }
        Ok(has_unsent)
    });
    loop {
        tokio::select! {
            snapshot = has_unsent.next() => if snapshot? != Some(true) { break },
            _ = device.wait_for_state(|_| false) => break,
        }
    }
    device.running_client().map(drop)
}

/// Checks a message, and translates it for the Rust SDK.
pub(super) fn compose(
    view: &View<'_>,
    to: ConversationId,
    draft: OutgoingMessage,
) -> Result<(Outgoing, Vec<NewFile>), SkeinError> {
    check_content(&draft)?;
    let files = draft.files.into_iter().map(to_new_file).collect::<Result<Vec<NewFile>, SkeinError>>()?;
    let clock = view.store.clock()?;
    let mut message = match files.first() {
        Some(file) => file.message(to, &draft.text, clock),
        None => Outgoing::text(to, draft.text, clock),
    };
    if let Some(data) = draft.data {
        (message.kind, message.content) = (RecordKind::CUSTOM, data.into());
    }
    if let Some(kind) = draft.kind {
        message.kind =
            kind.to_sendable().ok_or_else(|| SkeinError::invalid("kind", "clients cannot send this kind"))?;
    }
    if let Some(preview) = draft.preview {
        message.extras.preview = shorten(&preview);
    }
    for media in &draft.media {
        message.extras.media.push(parse_media(media)?.0);
    }
    message.extras.reply_to = draft.reply_to.map(|seq| quote(view, to, seq)).transpose()?;
    message.extras.mentions = parse_users(&draft.mentions)?.into_iter().map(|user| user.0).collect();
    (message.extras.mentions_all, message.extras.extra) = (draft.mentions_all, draft.extra);
    Ok((message, files))
}

fn check_content(draft: &OutgoingMessage) -> Result<(), SkeinError> {
    match (draft.text.is_empty(), &draft.data) {
        (false, Some(_)) => Err(SkeinError::invalid("message", "has both text and data")),
        (true, None) if draft.files.is_empty() && draft.media.is_empty() => {
            Err(SkeinError::invalid("message", "has no text, data or file"))
        }
        _ => Ok(()),
    }
}

pub(super) fn quote(view: &View<'_>, conversation: ConversationId, seq: i64) -> Result<Quote, SkeinError> {
    let original = view.require_record((conversation, parse_seq(seq)?))?;
    Ok(Quote { seq_id: original.seq_id.0, sender: original.sender.0, preview: preview_of(&original) })
}

fn to_new_file(
    OutgoingFile { path, content_type, name, thumbnail, duration_ms, keep_location }: OutgoingFile,
) -> Result<NewFile, SkeinError> {
    let mut file = NewFile::new(path, content_type);
    file.keep_location = keep_location;
    file.duration = duration_ms.map(|ms| parse_milliseconds("durationMs", ms)).transpose()?.map(Duration::from_millis);
    if let Some(name) = name {
        file.name = name;
    }
    if let Some(thumbnail) = thumbnail {
        let width = parse_count("width", thumbnail.width, 1..=i32::MAX.cast_unsigned())?;
        let height = parse_count("height", thumbnail.height, 1..=i32::MAX.cast_unsigned())?;
        file.thumbnail = Some(NewThumbnail::new(thumbnail.jpeg, width, height)?);
    }
    Ok(file)
}
