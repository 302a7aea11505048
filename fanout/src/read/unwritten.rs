//! Decides who can see a 1:1 conversation that has no message yet.
//!
//! Invariant: a 1:1 conversation without messages is visible to a user only after that user has acted on it, for
//! example by opening it.

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::Level;
use sequencer::state::{ConversationRow, MemberRow, StateView};

use crate::read::summary::peer_of;

/// Whether a conversation is shown to one of its members. A 1:1 without a message is shown only to a user who has
/// opened it, or who has settings or a draft in it.
pub(crate) fn is_shown(id: ConversationId, row: &ConversationRow, user: UserId, member: &MemberRow) -> bool {
    let is_own = || member.personal.is_some() || row.draft(user, member).is_some() || peer_of(id, user) == user;
    !row.is_unwritten_direct(id) || member.opened || is_own()
}

/// Like `is_shown`, but looks up the conversation and member rows itself. Returns `false` if the user is not a member.
pub(crate) fn is_shown_to(state: &StateView<'_>, id: ConversationId, user: UserId) -> bool {
    let rows = state.conversation(id).zip(state.member(id, user));
    rows.is_some_and(|(row, member)| is_shown(id, row, user, member))
}

/// Whether one of a 1:1's users must be answered as if it did not exist: it has no record, and they have not opened it.
/// Below format level 3, the state cannot tell who has.
pub(crate) fn is_absent_for(state: &StateView<'_>, direct: ConversationId, user: UserId) -> bool {
    let is_hidden =
        |row: &ConversationRow| row.last_seq == SeqId(0) && !row.is_importing() && !is_shown_to(state, direct, user);
    state.any_conversation(direct).is_none_or(is_hidden) && state.level() >= Level::THIRD
}
