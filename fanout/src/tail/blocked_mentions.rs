//! Finds the recipients whom a message mentions or replies to although they have blocked its sender.
//!
//! A gateway flags a mention or reply for clients that receive only a conversation's latest seq_id, not its messages.
//! The gateway does not know who has blocked whom, so each delivery names the recipients for whom the message must not
//! be flagged.
//!
//! Invariants: a message without a mention or a quote causes no lookup and no allocation. If a recipient's block list
//! cannot be read, the message is treated as mentioning them.

use logstore::RecordHead;
use logstore::id::UserId;
use prost::Message;
use sequencer::TailBatch;

use super::ShardTail;
use super::attach::is_group;
use super::privacy::wait_briefly;
use crate::extras;
use crate::read::blocks::BlockedUsers;

/// Maximum number of accounts read from disk to check who has blocked a message's sender. It is limited because the
/// shard's deliveries wait for these reads. If a message mentions everyone in a group with more subscribers than this,
/// only the accounts already in memory are checked.
const LOADED_ACCOUNTS_MAX: usize = 128;

const _: () = assert!(
    LOADED_ACCOUNTS_MAX > extras::MENTIONS_MAX,
    "the limit must cover every user that a message mentions by name, plus the quoted sender"
);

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
    let (sequencer, mut found) = (&*tail.sequencer, Vec::new());
    for (position, record) in batch.applied.records.iter().enumerate() {
        let head = &record.head;
        if !head.kind.has_extras() || !is_group(head.conversation) {
            continue;
        }
        let users = mentioned_or_quoted_subscribers(tail, head, record.body(&batch.payload));
        let users: Vec<UserId> = users.into_iter().map(UserId).collect();
        let blocks = match users.len() {
            0 => continue,
            1..=LOADED_ACCOUNTS_MAX => wait_briefly(sequencer, BlockedUsers::load_all(sequencer, &users)).await,
            _ => wait_briefly(sequencer, BlockedUsers::load_all_from_memory(sequencer, &users)).await,
        };
        found
            .extend(blocks.into_iter().filter(|(_, blocks)| blocks.has(head.sender)).map(|(user, _)| (position, user)));
    }
    found.sort_unstable();
    found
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
