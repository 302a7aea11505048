//! A decoded row of any table.

pub(super) mod codec;

use std::sync::Arc;

use logstore::Lifetime;
use logstore::id::{LogIndex, SeqId};

use crate::Effect;
use crate::row::{
    BanRow, ChangesRow, ClusterMap, ClusterMetadata, ConversationRow, ErasedRow, ExternalIdRow, Figures, Followers,
    InboxRow, MediaPage, MediaRow, MemberRow, NameRow, OutboxHead, PushTokensRow, ReactorsRow, RelationRow, ReportRow,
    SeqPage, ShardRow, UploadsRow, UserRow, UserShardsRow,
};
use crate::table::Weigh;

/// A row of any table. The variants from `Outbox` to `Facts` are never loaded on demand: each is either always in
/// memory (read from disk only at startup) or exists only on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Row {
    /// The value of `Key::Conversation`.
    Conversation(ConversationRow),
    /// The value of `Key::Member`.
    Member(MemberRow),
    /// The value of `Key::Ban`.
    Ban(BanRow),
    /// A user's account row, stored under `Key::User`.
    User(UserRow),
    /// The row stored under `Key::Name`, which maps an account name to its user.
    Name(NameRow),
    /// The value of `Key::ExternalId`.
    ExternalId(ExternalIdRow),
    /// The state row for one user's side of a 1:1 conversation, stored under `Key::Relation`.
    Relation(RelationRow),
    /// The value of `Key::Outbox`.
    Outbox(OutboxHead),
    /// The value of `Key::OutboxPage`.
    OutboxPage(Vec<Effect>),
    /// This shard's progress in applying another shard's cross-shard messages. Stored under `Key::Inbox`.
    Inbox(InboxRow),
    /// The value of `Key::Shard`.
    Shard(Box<ShardRow>),
    /// The value of `Key::Trimmed`: the seq_id of the conversation's first record that was not trimmed.
    Trimmed(SeqId),
    /// The value of `Key::Recalled`, which marks a message as recalled. The value is empty.
    Recalled,
    /// The row which records that a user's messages were erased. It is stored under `Key::Erased`.
    Erased(ErasedRow),
    /// The value of `Key::Place`. That key records that a user has a member row in a conversation, so the value needs
    /// no data.
    Place,
    /// The value of `Key::Figures`: the shard's counters.
    Figures(Figures),
    /// The value of `Key::Facts`: the cluster metadata.
    Facts(ClusterMetadata),
    /// The value of `Key::PushTokens`: a list of device tokens for push notifications.
    PushTokens(PushTokensRow),
    /// The value of `Key::Followers`: how far push notifications and webhooks have read this shard's log.
    Followers(Followers),
    /// The value of `Key::Changes`: the edit and reaction state of a page of consecutive messages.
    Changes(ChangesRow),
    /// The value of `Key::Reactors`: some of the users who reacted to a message.
    Reactors(ReactorsRow),
    /// The state row of an uploaded media file, stored under `Key::Media`.
    Media(MediaRow),
    /// A user's upload quota row, which is stored under `Key::Uploads`.
    Uploads(UploadsRow),
    /// The value of `Key::UserShards`: the other shards on which a user has a conversation.
    UserShards(UserShardsRow),
    /// The value of `Key::SeqPage`.
    #[doc(hidden)]
    SeqPage(SeqPage),
    /// The value of `Key::MediaPage`.
    #[doc(hidden)]
    MediaPage(MediaPage),
    /// The value of `Key::Reports`.
    #[doc(hidden)]
    Reports(ReportRow),
    /// The value of `Key::Lifetimes`: the settings that determine when messages expire.
    Lifetimes(Vec<Lifetime>),
    /// The value of `Key::Redacted`: the index of the log entry that requested the removal of a copy of an erased
    /// user's text.
    Redacted(LogIndex),
    /// The value of `Key::ClusterMap`. It is always in memory.
    ClusterMap(Arc<ClusterMap>),
}

impl Row {
    /// The row's approximate size in memory.
    pub fn bytes(&self) -> usize {
        let heap = match self {
            Row::Conversation(row) => row.heap_bytes(),
            Row::Member(row) => row.heap_bytes(),
            Row::Ban(row) => row.heap_bytes(),
            Row::User(row) => row.heap_bytes(),
            Row::ExternalId(row) => row.heap_bytes(),
            Row::OutboxPage(effects) => size_of_val(&effects[..]),
            Row::Shard(row) => size_of_val(&**row) + size_of_val(&row.own.table[..]) + size_of_val(&row.window[..]),
            Row::Name(_) | Row::Relation(_) | Row::Outbox(_) | Row::Inbox(_) | Row::Place | Row::Figures(_) => 0,
            Row::Facts(facts) => facts.iter().map(|(name, value)| name.len() + value.len()).sum(),
            Row::PushTokens(row) => row.heap_bytes(),
            Row::ClusterMap(map) => size_of_val(map.nodes()) + size_of_val(map.removed()),
            Row::Followers(row) => row.0.len() * Followers::NAME_BYTES_MAX,
            Row::Changes(row) => row.heap_bytes(),
            Row::Reactors(row) => row.heap_bytes(),
            Row::Trimmed(_) | Row::Recalled | Row::Erased(_) | Row::Redacted(_) => 0,
            Row::Media(row) => row.heap_bytes(),
            Row::Uploads(row) => row.heap_bytes(),
            Row::UserShards(row) => row.heap_bytes(),
            Row::SeqPage(row) => row.heap_bytes(),
            Row::MediaPage(row) => row.heap_bytes(),
            Row::Reports(row) => row.heap_bytes(),
            Row::Lifetimes(lifetimes) => size_of_val(&lifetimes[..]),
        };
        size_of::<Row>() + heap
    }
}
