//! Builds the quotes of a log entry's replies for live delivery.
//!
//! A record is encoded once for all of its recipients, but not all of them may see the message that it quotes. So the
//! entry is delivered from a copy that has each reply twice:
//!
//! ```text
//!   | message | reply, with its quote | message |    the reply, with only the quoted seq_id |
//!    '----------- the entry's records ---------'
//! ```
//!
//! Invariant: a user gets the sender and text of a quote only if the shard's state has shown that they see the original.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{ConversationId, SeqId, UserId};
use logstore::{BodyPlace, RecordHead};
use sequencer::state::{SYSTEM_USER, StateView};
use sequencer::{CommittedRecord, Shard, TailBatch};

use crate::Quote;
use crate::read::quotes::{QuotedVersion, quoted_message, stored_quote, with_bare_quote, with_quote};

/// The number of members looked up per read of the shard's state. The state machine is blocked during each read.
const MEMBERS_PER_READ: usize = 256;

/// A log entry whose replies have their quotes.
pub(super) struct QuotedEntry {
    pub batch: Arc<TailBatch>,
    /// The replies whose quote somebody sees, by their position in the entry.
    replies: BTreeMap<usize, Reply>,
}

/// The two forms of one reply.
pub(super) struct Reply {
    /// The position of the form that has only the quoted seq_id.
    pub bare_position: u32,
    /// The users who get the whole quote, in ascending order.
    readers: Arc<[UserId]>,
}

/// The quote of a message, and the subscribed users who may see it.
type Original = (Quote, Arc<[UserId]>);

impl QuotedEntry {
    /// Returns `None` if the entry has no reply. `members` lists the subscribed members of a conversation.
    pub async fn of(
        shard: &Shard,
        entry: &TailBatch,
        members: &(dyn Fn(ConversationId) -> Vec<UserId> + Sync),
    ) -> Option<QuotedEntry> {
        let (mut batch, mut replies) = (None::<TailBatch>, BTreeMap::new());
        let mut originals = BTreeMap::<(ConversationId, SeqId), Option<Original>>::new();
        for (position, record) in entry.applied.records.iter().enumerate() {
            let (RecordHead { conversation, seq, kind, .. }, body) = (record.head, record.body(&entry.payload));
            if stored_quote(kind, body).is_none() {
                continue;
            }
            let key = quoted_message(seq, kind, body).map(|quoted| (conversation, quoted));
            if let Some(key) = key.filter(|key| !originals.contains_key(key)) {
                originals.insert(key, read_original_or_warn(shard, key, members(conversation)).await);
            }
            let bare = with_body(record, with_bare_quote(kind, body));
            let records = &mut batch.get_or_insert_with(|| entry.clone()).applied.records;
            let Some((quote, readers)) = key.and_then(|key| originals[&key].as_ref()) else {
                records[position] = bare;
                continue;
            };
            records[position] = with_body(record, with_quote(kind, body, quote));
            replies.insert(position, Reply { bare_position: records.len() as u32, readers: Arc::clone(readers) });
            records.push(bare);
        }
        batch.map(|batch| QuotedEntry { batch: Arc::new(batch), replies })
    }

    pub fn reply_at(&self, position: usize) -> Option<&Reply> {
        self.replies.get(&position)
    }
}

impl Reply {
    pub fn shows_quote_to(&self, user: UserId) -> bool {
        self.readers.binary_search(&user).is_ok()
    }
}

async fn read_original_or_warn(shard: &Shard, key: (ConversationId, SeqId), members: Vec<UserId>) -> Option<Original> {
    read_original(shard, key, members).await.unwrap_or_else(|error| {
        tracing::warn!(shard = %shard.id(), %error, "cannot read a quoted message; pushing the reply without its text");
        None
    })
}

/// Reads the newest version of a message. Returns `None` if none of the `members` sees it.
async fn read_original(
    shard: &Shard,
    (conversation, message): (ConversationId, SeqId),
    members: Vec<UserId>,
) -> sequencer::Result<Option<Original>> {
    let (now, mut readers) = (shard.now(), Vec::new());
    let seen_by = |state: &StateView<'_>, user| QuotedVersion::seen_by(state, (conversation, user), message, now);
    let Some(version) = shard.look(|state, _| seen_by(state, SYSTEM_USER)).await? else { return Ok(None) };
    for some in members.chunks(MEMBERS_PER_READ) {
        // A later edit may be applied meanwhile. Its record follows, and corrects the quote.
        let sees = |state: &StateView<'_>, user| seen_by(state, user).is_some_and(|seen| seen >= version);
        let find = |state: &StateView<'_>| Vec::from_iter(some.iter().copied().filter(|user| sees(state, *user)));
        readers.extend(shard.look(|state, _| find(state)).await?);
    }
    if readers.is_empty() {
        return Ok(None);
    }
    readers.sort_unstable();
    Ok(Some((version.read(shard, conversation).await?, readers.into())))
}

/// Copies a record, and gives the copy `body` if there is one.
fn with_body(record: &CommittedRecord, body: Option<Bytes>) -> CommittedRecord {
    let Some(body) = body else { return record.clone() };
    CommittedRecord { head: RecordHead { body: BodyPlace::Made, ..record.head }, made_body: Some(body), ..*record }
}
