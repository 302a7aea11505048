//! Prefetches one user's rows into the CPU cache from several shards at once. Each step is done for all shards before
//! the next step begins.
//!
//! ```text
//!   shard 3    index tags ──▶ conversation ids ──▶ tags of members, of conversations ──▶ the rows
//!   shard 17   index tags ──▶ conversation ids ──▶ tags of members, of conversations ──▶ the rows
//!              one wait       one wait             one wait                              one wait
//! ```
//!
//! The CPU loads eight cache lines almost as fast as one, provided that all are requested within about 300
//! instructions. Each stage of the prefetch therefore runs as its own short loop over the shards.
//!
//! Invariant: nothing here changes state or returns data. It only makes later reads faster.

use std::ops::Deref;

use logstore::id::{ConversationId, UserId};

use crate::state::ShardState;

/// Maximum conversations prefetched into the CPU cache at once. A CPU ignores further prefetches once a few tens of
/// cache lines are pending.
const PREFETCHED_CONVERSATIONS_MAX: usize = 6;

/// A conversation whose rows are being prefetched.
#[derive(Clone, Copy, Default)]
struct PrefetchedConversation {
    /// The index of the conversation's shard in `states`.
    state: usize,
    id: ConversationId,
    member_hash: u64,
    conversation_hash: u64,
}

/// Prefetches into the CPU cache the conversation and member rows of a user's first few conversations in `states`. The
/// callback `beside` lets the caller prefetch its own data at the best moment. It is called for each conversation, with
/// the index of that conversation's shard in `states`.
pub fn prefetch_rows_of(
    user: UserId,
    states: &[impl Deref<Target = ShardState>],
    mut beside: impl FnMut(usize, ConversationId),
) {
    states.iter().for_each(|state| state.index.prefetch_tags(user));
    states.iter().for_each(|state| state.index.prefetch_memberships(user));
    let (mut asked, mut count) = ([PrefetchedConversation::default(); PREFETCHED_CONVERSATIONS_MAX], 0);
    for (at, state) in states.iter().enumerate() {
        for id in state.index.memberships_in_memory(user).take(PREFETCHED_CONVERSATIONS_MAX - count) {
            let (member_hash, conversation_hash) =
                (state.tables.members.hash(&(id, user)), state.tables.conversations.hash(&id));
            asked[count] = PrefetchedConversation { state: at, id, member_hash, conversation_hash };
            count += 1;
        }
    }
    for one in &asked[..count] {
        states[one.state].tables.members.prefetch_tags(one.member_hash);
        states[one.state].tables.conversations.prefetch_tags(one.conversation_hash);
    }
    asked[..count].iter().for_each(|one| beside(one.state, one.id));
    for one in &asked[..count] {
        states[one.state].tables.members.prefetch_row(one.member_hash);
        states[one.state].tables.conversations.prefetch_row(one.conversation_hash);
    }
}
