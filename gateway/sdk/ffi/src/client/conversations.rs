//! The conversation list, and the user's settings for a conversation.

use std::collections::BTreeSet;

use skein_client::{ConversationId, GroupEdited, Interest, NewMarks, SeqId};

use super::SkeinClient;
use crate::convert::{parse_conversation, parse_count, parse_limit, parse_milliseconds, parse_time, parse_user};
use crate::error::SkeinError;
use crate::observe::ConversationListObserver;
use crate::records::{ConversationList, ConversationSummary};

#[uniffi::export]
impl SkeinClient {
    /// Follows the conversation list. A page has up to 1,000 conversations.
    #[uniffi::method(default(page_size = 100))]
    pub fn observe_conversations(&self, page_size: i32) -> Result<ConversationListObserver, SkeinError> {
        Ok(ConversationListObserver::open(&self.device, parse_count("pageSize", page_size, 1..=1000)?))
    }

    /// Returns the top of the conversation list, from the store.
    #[uniffi::method(default(limit = 100))]
    pub async fn conversations(&self, limit: i32) -> Result<ConversationList, SkeinError> {
        let limit = parse_limit(limit)?;
        self.device.read(move |view| view.conversations(limit)).await
    }

    /// Returns one conversation, or null if the store does not have it.
    pub async fn conversation(&self, conversation: String) -> Result<Option<ConversationSummary>, SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        self.device.read(move |view| view.conversation(conversation)).await
    }

    /// Opens the 1:1 conversation with a user, and returns its id.
    pub async fn open_direct(&self, user: String) -> Result<String, SkeinError> {
        let user = parse_user(&user)?;
        let open = self.device.run(|device| async move {
            let client = device.connected_client().await?;
            Ok(client.open_direct_with(user).await?.conversation.to_string())
        });
        open.await
    }

    /// Like `openDirect`, for an account name.
    pub async fn open_direct_by_name(&self, name: String) -> Result<String, SkeinError> {
        let open = self.device.run(|device| async move {
            let client = device.connected_client().await?;
            Ok(client.open_direct(&name).await?.conversation.to_string())
        });
        open.await
    }

    /// Changes the user's settings for a conversation, on all of their devices. Null leaves a setting as it is.
    /// `mutedUntilMs` 0 unmutes. A hidden conversation returns to the list with its next message.
    #[uniffi::method(default(
        is_pinned = None,
        muted_until_ms = None,
        is_archived = None,
        is_marked_unread = None,
        is_hidden = None
    ))]
    pub async fn update_conversation(
        &self,
        conversation: String,
        is_pinned: Option<bool>,
        muted_until_ms: Option<i64>,
        is_archived: Option<bool>,
        is_marked_unread: Option<bool>,
        is_hidden: Option<bool>,
    ) -> Result<(), SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        let muted_until = muted_until_ms.map(|ms| parse_time("mutedUntilMs", ms)).transpose()?;
        let marks = NewMarks {
            pinned: is_pinned,
            muted_until,
            archived: is_archived,
            unread: is_marked_unread,
            hidden: is_hidden,
        };
        self.device
            .request(move |connection| async move { connection.set_conversation(conversation, marks).await })
            .await
    }

    /// Saves a draft for all of the user's devices, until they send a message. An empty text removes it. Call this when
    /// the user pauses or leaves, not for each key. An encrypted conversation refuses a draft, so keep it in the app.
    pub async fn set_draft(&self, conversation: String, text: String) -> Result<(), SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        self.device.request(move |connection| async move { connection.set_draft(conversation, &text).await }).await
    }

    /// Removes all of a conversation's messages for this user only, on all of their devices.
    pub async fn clear_conversation(&self, conversation: String) -> Result<(), SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        self.device
            .request(move |connection| async move { connection.clear_conversation(conversation, SeqId(0)).await })
            .await
    }

    /// Makes a conversation's new messages disappear for everybody after this time. 0 turns that off.
    pub async fn set_message_lifetime(&self, conversation: String, lifetime_ms: i64) -> Result<(), SkeinError> {
        self.edit_group(conversation, GroupEdited::Lifetime(parse_milliseconds("lifetimeMs", lifetime_ms)?)).await
    }

    /// Selects the conversations whose messages arrive live: `only` these or, if that is null, all, but none of
    /// `except`. The others keep their unread counts, and get their messages when a timeline shows them.
    #[uniffi::method(default(only = None, except = []))]
    pub fn set_interest(&self, only: Option<Vec<String>>, except: Vec<String>) -> Result<(), SkeinError> {
        let except = parse_conversations(&except)?;
        let interest = match only {
            Some(only) => Interest::Only(&parse_conversations(&only)? - &except),
            None if except.is_empty() => Interest::All,
            None => Interest::Except(except),
        };
        self.device.control(|client| client.set_interest(interest));
        Ok(())
    }
}

fn parse_conversations(ids: &[String]) -> Result<BTreeSet<ConversationId>, SkeinError> {
    ids.iter().map(String::as_str).map(parse_conversation).collect()
}
