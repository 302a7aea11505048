//! Tells connected members of text that was removed without a record: by an erasure, or by a moderator.
//!
//! Invariant: a notice names a user or records, and holds no text. It goes only to the members of the conversation.

use std::collections::BTreeMap;

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::Redacted;
use sequencer::state::StateView;

use super::dispatcher::GatewayDeliverySinks;
use super::{Hint, ShardTail};

/// The number of an erased user's conversations that are looked up per read of the shard's state.
const CONVERSATIONS_PER_READ: usize = 256;

/// Says which text of a conversation a device must read again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedactionNotice {
    /// The conversation.
    pub conversation: ConversationId,
    /// The user who was erased, or 0.
    pub user: UserId,
    /// The records that have lost text or reactions, in ascending order.
    pub seqs: Vec<SeqId>,
}

/// Sends the notices for one log entry.
pub(super) async fn announce(tail: &ShardTail, redacted: &[Redacted], sinks: &GatewayDeliverySinks) {
    let send = |notice: RedactionNotice| {
        let listeners = tail.hub.lock().listeners(notice.conversation);
        let hint = Hint::Redacted(notice);
        for (gateway, connections) in listeners {
            sinks.with(gateway, |sink| sink.hint(&hint, &connections));
        }
    };
    let mut records = BTreeMap::<ConversationId, Vec<SeqId>>::new();
    for text in redacted {
        match *text {
            Redacted::Record(conversation, seq) => records.entry(conversation).or_default().push(seq),
            Redacted::User(user) => {
                let places = written_conversations_of(tail, user).await.unwrap_or_else(|error| {
                    tracing::warn!(shard = %tail.id, %error, "cannot announce an erasure; devices will find it later");
                    Vec::new()
                });
                for conversation in places {
                    send(RedactionNotice { conversation, user, seqs: Vec::new() });
                }
            }
        }
    }
    for (conversation, mut seqs) in records {
        seqs.sort_unstable();
        seqs.dedup();
        send(RedactionNotice { conversation, user: UserId(0), seqs });
    }
}

/// Leaves out the 1:1 conversations without a message, of which the peer must not learn.
async fn written_conversations_of(tail: &ShardTail, user: UserId) -> sequencer::Result<Vec<ConversationId>> {
    let is_written = |state: &StateView<'_>, id| state.conversation(id).is_some_and(|row| !row.is_unwritten_direct(id));
    let (places, mut written) = (tail.shard.look(|state, _| state.places_of(user)).await?, Vec::new());
    for some in places.chunks(CONVERSATIONS_PER_READ) {
        let find = |state: &StateView<'_>| Vec::from_iter(some.iter().copied().filter(|id| is_written(state, *id)));
        written.extend(tail.shard.look(|state, _| find(state)).await?);
    }
    Ok(written)
}
