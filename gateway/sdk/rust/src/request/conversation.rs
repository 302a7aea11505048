//! Conversations: opening a 1:1, the conversation list, history and retention.

use std::time::Duration;

use bytes::Bytes;
use skein_ids::{ConversationId, SeqId, ShardId, UserId};
use skein_model::Retention;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{conversation_id_to_wire, shard_id, try_convert_all};
use crate::{Connection, Conversation, Error, HistoryPage, HistoryQuery, Interest};

/// A page of the user's conversations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConversationPage {
    /// The page's conversations: pinned before unpinned, and newest first within each set.
    pub conversations: Vec<Conversation>,
    /// The next page's cursor. Empty if this is the last page.
    pub next_after: Bytes,
    /// Slots (shards) that are currently unreachable or unreadable. Their conversations may be missing or stale.
    pub missing_slots: Vec<u32>,
}

/// The result of a retention sweep on one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SweptShard {
    /// The shard.
    pub shard: ShardId,
    /// Number of trims performed. A trim removes the oldest records of one conversation.
    pub trims: u64,
    /// Messages removed.
    pub messages: u64,
    /// Whether the sweep left some expired records in place because it reached the daily limit on removals.
    pub held_back: bool,
    /// Whether the pass that removes expired records finished. If `false`, it ran out of time.
    pub complete: bool,
}

impl TryFrom<proto::SweptShard> for SweptShard {
    type Error = Error;

    fn try_from(swept: proto::SweptShard) -> Result<SweptShard, Error> {
        let proto::SweptShard { shard, trims, messages, held_back, complete } = swept;
        Ok(SweptShard { shard: shard_id(shard)?, trims, messages, held_back, complete })
    }
}

impl Connection {
    /// Returns the 1:1 conversation with a user, creating it if needed.
    pub async fn open_direct(&self, user: UserId) -> Result<Conversation, Error> {
        let body = proto::OpenDirect { user: user.0, name: String::new() };
        self.request_direct(&body).await
    }

    /// Returns the 1:1 conversation with the named user, creating it if needed.
    pub async fn open_direct_named(&self, name: &str) -> Result<Conversation, Error> {
        let body = proto::OpenDirect { user: 0, name: name.into() };
        self.request_direct(&body).await
    }

    async fn request_direct(&self, body: &proto::OpenDirect) -> Result<Conversation, Error> {
        let row: proto::Conversation = self.call(Operation::OpenDirect, body).await?;
        self.note_rows(std::slice::from_ref(&row));
        row.try_into()
    }

    /// Lists a page of the user's conversations. `with_left` includes those they have left or have hidden until the
    /// next message.
    pub async fn list_conversations(
        &self,
        limit: u32,
        after: Bytes,
        with_left: bool,
    ) -> Result<ConversationPage, Error> {
        let body = proto::ListConversations { limit, after, with_left };
        let list: proto::ConversationList = self.call(Operation::ListConversations, &body).await?;
        let proto::ConversationList { conversations, next_after, missing_slots } = list;
        self.note_rows(&conversations);
        Ok(ConversationPage { conversations: try_convert_all(conversations)?, next_after, missing_slots })
    }

    /// Selects the conversations whose messages this connection receives live.
    pub async fn set_interest(&self, interest: &Interest) -> Result<(), Error> {
        self.call::<proto::SetInterestReply>(Operation::SetInterest, &interest.to_wire()).await.map(drop)
    }

    /// Reads a page of history.
    pub async fn history(&self, query: HistoryQuery) -> Result<HistoryPage, Error> {
        self.call::<proto::HistoryReply>(Operation::History, &query.to_wire()).await?.try_into()
    }

    /// Removes a conversation's records before `before`. Returns the conversation's new first seq_id and the number of
    /// messages removed.
    pub async fn trim(&self, conversation: ConversationId, before: SeqId) -> Result<(SeqId, u64), Error> {
        let body = proto::Trim { conversation: conversation_id_to_wire(conversation), before_seq: before.0 };
        let done: proto::TrimReply = self.call(Operation::Trim, &body).await?;
        Ok((SeqId(done.before_seq), done.messages))
    }

    /// Sets a conversation's retention. `None` selects the server's configured default.
    pub async fn retain(&self, conversation: ConversationId, retention: Option<Retention>) -> Result<(), Error> {
        let by_default = retention.is_none();
        let Retention { age_ms, records } = retention.unwrap_or_default();
        let body = proto::Retain { conversation: conversation_id_to_wire(conversation), by_default, age_ms, records };
        self.call::<proto::RetainReply>(Operation::Retain, &body).await.map(drop)
    }

    /// Removes records that are older than their retention policy allows. `within` limits how long the server works on
    /// this. If `force` is set, the server ignores its limit on how many records it may remove.
    pub async fn sweep(&self, force: bool, within: Duration) -> Result<Vec<SweptShard>, Error> {
        let body = proto::Sweep { force, within_ms: within.as_millis() as u64 };
        try_convert_all(self.call::<proto::SweptShards>(Operation::Sweep, &body).await?.shards)
    }
}
