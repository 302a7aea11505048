//! Messages in the history: reading and searching them, changing them, and their receipts.

use skein_client::store::Page;
use skein_client::{Extras, Record};

use super::SkeinClient;
use crate::convert::{
    parse_conversation, parse_count, parse_limit, parse_position, parse_seq, parse_user, parse_users,
};
use crate::error::SkeinError;
use crate::observe::TimelineObserver;
use crate::records::{ChatMessage, MessageReaders, signed};
use crate::view::{Window, shorten};

#[uniffi::export]
impl SkeinClient {
    /// Follows a conversation's messages. Meanwhile the client reads its missed messages before those of the others.
    /// A page has up to 200 messages.
    #[uniffi::method(default(page_size = 50))]
    pub fn observe_timeline(&self, conversation: String, page_size: i32) -> Result<TimelineObserver, SkeinError> {
        let page_size = parse_count("pageSize", page_size, 1..=Window::PAGE_SIZE_MAX)?;
        Ok(TimelineObserver::open(&self.device, Window::newest(parse_conversation(&conversation)?, page_size)))
    }

    /// Returns the newest stored messages of a conversation, or those before `beforeSeq`, oldest first. Queued messages
    /// are not included.
    #[uniffi::method(default(before_seq = None, limit = 50))]
    pub async fn messages(
        &self,
        conversation: String,
        before_seq: Option<i64>,
        limit: i32,
    ) -> Result<Vec<ChatMessage>, SkeinError> {
        let (conversation, limit) = (parse_conversation(&conversation)?, parse_limit(limit)?);
        let page = before_seq.map(parse_seq).transpose()?.map_or(Page::Newest, Page::Before);
        self.device.read(move |view| view.messages(&view.store.messages(conversation, page, limit)?)).await
    }

    /// Returns one message, or null if the store does not have it.
    pub async fn message(&self, conversation: String, seq: i64) -> Result<Option<ChatMessage>, SkeinError> {
        let (conversation, seq) = parse_position(&conversation, seq)?;
        let read = self.device.read(move |view| {
            let stored = view.store.message(conversation, seq)?;
            stored.map(|record| view.message(&record)).transpose()
        });
        read.await
    }

    /// Returns the stored messages that have every word of `query`, newest first. A word matches the beginnings of
    /// words, regardless of case and accents. In Chinese, Japanese, Korean and Thai it matches anywhere.
    #[uniffi::method(default(conversation = None, limit = 50))]
    pub async fn search(
        &self,
        query: String,
        conversation: Option<String>,
        limit: i32,
    ) -> Result<Vec<ChatMessage>, SkeinError> {
        let (within, limit) = (conversation.as_deref().map(parse_conversation).transpose()?, parse_limit(limit)?);
        self.device.read(move |view| view.messages(&view.store.search(&query, within, limit)?)).await
    }

    /// Replaces the text or caption of one of the user's stored messages. It keeps its files and its quote, and also
    /// its `mentions` and `extra` unless those are given.
    #[uniffi::method(default(mentions = None, extra = None))]
    pub async fn edit(
        &self,
        conversation: String,
        seq: i64,
        text: String,
        mentions: Option<Vec<String>>,
        extra: Option<String>,
    ) -> Result<(), SkeinError> {
        let position = parse_position(&conversation, seq)?;
        let mentions = mentions.as_deref().map(parse_users).transpose()?;
        let mut extras = extras_after_edit(self.device.read(move |view| view.require_record(position)).await?, &text);
        if let Some(mentions) = mentions {
            extras.mentions = mentions.into_iter().map(|user| user.0).collect();
        }
        let replaces_extra = extra.is_some();
        extras.extra = extra.unwrap_or_default();
        let edit = self.device.request_through_client(move |client| async move {
            if replaces_extra {
                client.edit_replacing_extra(position, text.into(), extras).await
            } else {
                client.edit(position, text.into(), extras).await
            }
        });
        edit.await.map(drop)
    }

    /// Removes a message for everybody. A group's owner and admins can recall any message.
    pub async fn recall(&self, conversation: String, seq: i64) -> Result<(), SkeinError> {
        let (conversation, seq) = parse_position(&conversation, seq)?;
        self.device
            .change(move |connection, id| async move { connection.recall(conversation, seq, id).await })
            .await
            .map(drop)
    }

    /// Removes a message for this user only, on all of their devices.
    pub async fn hide_message(&self, conversation: String, seq: i64) -> Result<(), SkeinError> {
        let (conversation, seq) = parse_position(&conversation, seq)?;
        self.device.request(move |connection| async move { connection.hide(conversation, seq).await }).await
    }

    /// Adds an emoji or a short word to a message.
    pub async fn add_reaction(&self, conversation: String, seq: i64, reaction: String) -> Result<(), SkeinError> {
        self.react(conversation, seq, reaction, false).await
    }

    /// Takes back one of the user's reactions.
    pub async fn remove_reaction(&self, conversation: String, seq: i64, reaction: String) -> Result<(), SkeinError> {
        self.react(conversation, seq, reaction, true).await
    }

    /// Pins or unpins a message for everybody.
    pub async fn set_message_pinned(&self, conversation: String, seq: i64, is_pinned: bool) -> Result<(), SkeinError> {
        let position = parse_position(&conversation, seq)?;
        self.device
            .change(move |connection, id| async move { connection.pin_message(position, id, is_pinned).await })
            .await
            .map(drop)
    }

    /// Returns the `seq` of each pinned message.
    pub async fn pinned_messages(&self, conversation: String) -> Result<Vec<i64>, SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        let pins = self.device.request(move |connection| async move { connection.pins(conversation).await }).await?;
        Ok(pins.into_iter().map(|pin| signed(pin.seq.0)).collect())
    }

    /// Marks a conversation as read up to a message, or else up to its newest. Call it only for what the user has seen.
    /// The server is told when the client is online.
    #[uniffi::method(default(up_to_seq = None))]
    pub async fn mark_read(&self, conversation: String, up_to_seq: Option<i64>) -> Result<(), SkeinError> {
        let (conversation, upto) = parse_position(&conversation, up_to_seq.unwrap_or(i64::MAX))?;
        let client = self.device.running_client()?;
        self.device.run(|_| async move { Ok(client.mark_read(conversation, upto).await?) }).await
    }

    /// Asks the server who has read a message or, with `listsUnread`, who has not.
    #[uniffi::method(default(lists_unread = false, after = None))]
    pub async fn readers(
        &self,
        conversation: String,
        seq: i64,
        lists_unread: bool,
        after: Option<String>,
    ) -> Result<MessageReaders, SkeinError> {
        let (position, after) = (parse_position(&conversation, seq)?, after.as_deref().map(parse_user).transpose()?);
        let page = self
            .device
            .request(move |connection| async move { connection.readers(position, lists_unread, after, 0).await });
        page.await.map(MessageReaders::from)
    }
}

impl SkeinClient {
    async fn react(&self, conversation: String, seq: i64, reaction: String, remove: bool) -> Result<(), SkeinError> {
        let position = parse_position(&conversation, seq)?;
        self.device
            .change(move |connection, id| async move { connection.react(position, id, &reaction, remove).await })
            .await
            .map(drop)
    }
}

/// Returns a message's extras for its next version. A preview that repeats the caption follows the new caption.
fn extras_after_edit(Record { content, mut extras, .. }: Record, text: &str) -> Extras {
    let has_caption = !extras.media.is_empty() || !extras.preview.is_empty();
    if has_caption && content.starts_with(extras.preview.as_bytes()) {
        extras.preview = shorten(text);
    }
    extras
}
