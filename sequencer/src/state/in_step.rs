//! A user's rows on several shards come from memory together.
//!
//! ```text
//!   shard 3    tags of his places ──▶ his places ──▶ tags of members, of conversations ──▶ the rows
//!   shard 17   tags of his places ──▶ his places ──▶ tags of members, of conversations ──▶ the rows
//!              one wait               one wait       one wait                              one wait
//! ```
//!
//! Eight lines that are asked for within some 300 instructions take little longer to come than one: so each step is a short loop of its own.
//!
//! What always holds: nothing here changes state or answers anything; whoever looks afterwards only waits less.

use std::ops::Deref;

use logstore::id::{ConversationId, UserId};

use super::ShardState;

/// Conversations whose rows are asked for at once; a processor drops what it is asked beyond some tens of lines.
const CONVERSATIONS_MAX: usize = 6;

/// A conversation whose rows are on their way.
#[derive(Clone, Copy, Default)]
struct Asked {
    /// Of which of the states.
    state: usize,
    id: ConversationId,
    member_hash: u64,
    conversation_hash: u64,
}

/// Asks memory for a user's first few conversations in these states, and his rows in them. `beside` is told each, with the position of its
/// state, at the moment to ask for more.
pub fn ask_for_rows_of(
    user: UserId,
    states: &[impl Deref<Target = ShardState>],
    mut beside: impl FnMut(usize, ConversationId),
) {
    states.iter().for_each(|state| state.index.ask_for_tags(user));
    states.iter().for_each(|state| state.index.ask_for_places(user));
    let (mut asked, mut count) = ([Asked::default(); CONVERSATIONS_MAX], 0);
    for (at, state) in states.iter().enumerate() {
        for id in state.index.places_in_memory(user).take(CONVERSATIONS_MAX - count) {
            let (member_hash, conversation_hash) = (state.members.hash(&(id, user)), state.conversations.hash(&id));
            asked[count] = Asked { state: at, id, member_hash, conversation_hash };
            count += 1;
        }
    }
    for one in &asked[..count] {
        states[one.state].members.ask_for_tags(one.member_hash);
        states[one.state].conversations.ask_for_tags(one.conversation_hash);
    }
    asked[..count].iter().for_each(|one| beside(one.state, one.id));
    for one in &asked[..count] {
        states[one.state].members.ask_for_row(one.member_hash);
        states[one.state].conversations.ask_for_row(one.conversation_hash);
    }
}
