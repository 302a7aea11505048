//! Rules for who sees a member's activity: their read receipts and typing indicators.

use logstore::id::{ConversationId, ConversationName, SeqId, UserId};
use sequencer::state::StateView;

/// In groups with more members than this, read receipts are not pushed to the other members, who fetch them on demand.
const SMALL_GROUP_MEMBERS: u32 = 100;

/// Whether a member's typing indicators are pushed to the other members.
pub(crate) fn is_typing_pushed(state: &StateView<'_>, conversation: ConversationId, user: UserId) -> bool {
    is_small_conversation(state, conversation) && is_activity_visible(state, conversation, user)
}

/// Whether a receipt is pushed to the other members. `read` is the user's read cursor after it.
pub(crate) fn is_receipt_pushed(
    state: &StateView<'_>,
    conversation: ConversationId,
    user: UserId,
    read: SeqId,
) -> bool {
    is_small_conversation(state, conversation) && is_receipt_visible(state, conversation, user, read)
}

/// Whether the other members may see the cursors of `user`, who has read up to `read`. Anyone can put a user into a
/// group, and devices report deliveries by themselves. So a group learns of them only once the user has read in it
/// since they last joined.
pub(crate) fn is_receipt_visible(
    state: &StateView<'_>,
    conversation: ConversationId,
    user: UserId,
    read: SeqId,
) -> bool {
    match conversation.name() {
        Some(ConversationName::Group(_)) => state
            .member(conversation, user)
            .and_then(|member| member.intervals.last())
            .is_some_and(|last| read >= last.join),
        _ => is_activity_visible(state, conversation, user),
    }
}

/// Whether the other members may see `user`'s read receipts and typing indicators. In a 1:1 conversation, they are
/// hidden before the first message, from a stranger, and from a peer who may not write to `user`. In a group, the caller
/// must also apply the user's [blocks](super::blocks).
fn is_activity_visible(state: &StateView<'_>, conversation: ConversationId, user: UserId) -> bool {
    let Some(ConversationName::Direct(low, high)) = conversation.name() else { return true };
    let Some(row) = state.conversation(conversation) else { return true };
    (low == high || !row.is_unwritten_direct(conversation))
        && row.direct.is_none_or(|direct| direct.admits_other(user == low) && !direct.is_with_stranger(user == low))
}

/// Whether a conversation is small enough that read receipts and typing indicators are pushed to its members.
fn is_small_conversation(state: &StateView<'_>, conversation: ConversationId) -> bool {
    match conversation.name() {
        Some(ConversationName::Group(_)) => {
            let group = state.conversation(conversation).and_then(|c| c.group.as_ref());
            group.is_some_and(|g| g.member_count <= SMALL_GROUP_MEMBERS)
        }
        name => name.is_some(),
    }
}
