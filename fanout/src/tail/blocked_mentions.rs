//! Finds the recipients whom a message mentions or replies to although they have blocked its sender.
//!
//! A gateway flags a mention or reply for clients that receive only a conversation's latest seq_id, not its messages.
//! The gateway does not know who has blocked whom, so each delivery names the recipients for whom the message must not
//! be flagged.
//!
//! Invariants: a message without a mention or a quote causes no lookup and no allocation. If a recipient's block list
//! cannot be loaded, the message is not flagged for them. Their list of conversations still counts it.

use std::collections::BTreeSet;

use logstore::RecordHead;
use logstore::id::UserId;
use prost::Message;
use sequencer::TailBatch;

use super::ShardTail;
use super::attach::is_group;
use crate::extras;
use crate::read::blocks::BlockedUsers;

/// The mention and quote fields of a message's metadata (`Extras`). Decoding only these fields avoids copying any text.
#[derive(Message)]
struct MentionAndQuoteFields {
    #[prost(fixed64, repeated, tag = "2")]
    mentions: Vec<u64>,
    #[prost(bool, tag = "3")]
    mentions_all: bool,
    #[prost(message, optional, tag = "4")]
    reply_to: Option<QuotedSender>,
}

#[derive(Message)]
struct QuotedSender {
    #[prost(fixed64, tag = "2")]
    sender: u64,
}

/// Finds the recipients whom a log entry's group messages mention or reply to, but who have blocked the sender. Returns
/// (index of the record in the entry, recipient) pairs in ascending order.
pub(super) async fn find_blocked_mentions(tail: &ShardTail, batch: &TailBatch) -> Vec<(usize, UserId)> {
    let recipients: BTreeSet<u64> = mentions_in(tail, batch).flat_map(|(_, _, users)| users).collect();
    if recipients.is_empty() {
        return Vec::new();
    }
    // Read the accounts of all messages together, so that the entry waits for other nodes only once.
    let recipients = Vec::from_iter(recipients.into_iter().map(UserId));
    let blocks = BlockedUsers::load_all(&tail.sequencer, &recipients).await;
    let mut found = Vec::new();
    for (position, sender, users) in mentions_in(tail, batch) {
        let has_blocked_sender = |user: &UserId| blocks.get(user).is_none_or(|blocked| blocked.has(sender));
        found.extend(users.into_iter().map(UserId).filter(has_blocked_sender).map(|user| (position, user)));
    }
    found.sort_unstable();
    found.dedup();
    found
}

/// For each group message with metadata in a log entry: its index in the entry, its sender, and the ids of the subscribed
/// users whom it mentions or replies to.
fn mentions_in(tail: &ShardTail, batch: &TailBatch) -> impl Iterator<Item = (usize, UserId, Vec<u64>)> {
    let records = batch.applied.records.iter().enumerate();
    let messages = records.filter(|(_, record)| record.head.kind.has_extras() && is_group(record.head.conversation));
    messages.map(move |(position, record)| {
        let users = mentioned_or_quoted_subscribers(tail, &record.head, record.body(&batch.payload));
        (position, record.head.sender, users)
    })
}

/// The ids of the subscribed users whom a message mentions or replies to.
fn mentioned_or_quoted_subscribers(tail: &ShardTail, head: &RecordHead, body: &[u8]) -> Vec<u64> {
    let Ok(MentionAndQuoteFields { mut mentions, mentions_all, reply_to }) =
        MentionAndQuoteFields::decode(extras::split(head.kind, body).0)
    else {
        return Vec::new();
    };
    let hub = tail.hub.lock();
    if mentions_all {
        return hub.audience().subscribers(head.conversation).iter().map(|member| member.user.0).collect();
    }
    mentions.extend(reply_to.map(|quote| quote.sender));
    mentions.retain(|user| hub.audience().has(UserId(*user)));
    mentions
}
