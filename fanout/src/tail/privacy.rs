//! Looks up which users must not receive some of a log entry's records and receipts. The result is passed to `Hub`,
//! which computes the recipients but cannot read the shard's state itself.
//!
//! Invariant: if the state needed to decide who may see a receipt cannot be read, the receipt goes only to the devices
//! of the user who sent it.

use logstore::id::{ConversationId, ConversationName, Ordinal, UserId};
use sequencer::state::StateView;
use sequencer::{CommittedRecord, CursorMoved, Sequencer, TailBatch};
use smallvec::{SmallVec, smallvec};

use super::attach::is_group;
use super::quotes::QuotedEntry;
use super::{ShardTail, blocked_mentions};
use crate::read::activity::is_receipt_pushed;
use crate::read::blocks::BlockedUsers;
use crate::read::quotes::may_quote;
use crate::read::summary::peer_of;
use crate::read::unwritten::is_shown_to;

/// The privacy restrictions on who receives the records and receipts of one log entry.
#[derive(Default)]
pub(super) struct RecipientRestrictions {
    /// One item per receipt. `Some` holds a block list, and the receipt goes to all other members who are not on it.
    /// `None` means that the receipt goes only to the user who sent it.
    pub receipts: Vec<Option<BlockedUsers>>,
    /// The receipts that the other members get later, from [`super::remote_receipts`].
    pub remote_receipts: Vec<CursorMoved>,
    /// The positions of the records that only their sender receives, in ascending order.
    pub sender_only: Vec<usize>,
    /// The recipients who have blocked the sender of a message that mentions them or replies to them. Each pair is (the
    /// message's index in the log entry, the recipient). The pairs are in ascending order.
    pub blocked_mentions: Vec<(usize, UserId)>,
    /// The entry with the quotes of its replies, if it has any.
    pub quoted: Option<Box<QuotedEntry>>,
}

impl RecipientRestrictions {
    /// Looks up the privacy restrictions for a log entry. This rarely reads from disk: applying the entry loaded its
    /// conversations into memory, and they are still there unless the dispatcher is far behind.
    ///
    /// Returns `None` once the shard is retired, because it then refuses the lookups. Neither this entry nor a later one
    /// may be delivered: the devices get them when they catch up with the children.
    ///
    /// `members` lists the subscribed members of a conversation.
    pub async fn of(
        tail: &ShardTail,
        batch: &TailBatch,
        members: &(dyn Fn(ConversationId) -> Vec<UserId> + Sync),
    ) -> Option<RecipientRestrictions> {
        let (receipts, remote_receipts) = receipt_restrictions(tail, &batch.applied.cursors).await;
        let sender_only = find_sender_only_records(tail, &batch.applied.records).await;
        let mut found = RecipientRestrictions { receipts, remote_receipts, sender_only, ..Default::default() };
        if batch.applied.records.iter().any(|record| may_quote(record.head.kind)) {
            found.quoted = Box::pin(QuotedEntry::of(&tail.shard, batch, members)).await.map(Box::new);
            let (count, delivered) = (batch.applied.records.len(), found.quoted.as_ref().map_or(batch, |q| &*q.batch));
            let mut blocked = blocked_mentions::find_blocked_mentions(tail, delivered).await;
            blocked.retain(|(position, _)| *position < count);
            found.blocked_mentions = blocked;
        }
        (!tail.shard.is_retired()).then_some(found)
    }

    /// Whether some record does not go to all members of its conversation in the same form.
    pub fn restricts_records(&self) -> bool {
        !self.sender_only.is_empty() || !self.blocked_mentions.is_empty() || self.quoted.is_some()
    }

    /// Whether the message at `position` mentions or replies to anyone who has blocked its sender.
    pub fn has_blocked_mention(&self, position: usize) -> bool {
        self.blocked_mentions.binary_search_by_key(&position, |(at, _)| *at).is_ok()
    }
}

/// Like [`RecipientRestrictions::receipt_restrictions`], but for receipts that are forwarded before they are in the
/// log. This version never waits for a disk read. If the account that it must check is not in memory, the receipt is
/// not forwarded early, and the other members get it only once it is replicated.
pub(super) fn forwarded_receipt_restrictions(
    sequencer: &Sequencer,
    cursors: &[CursorMoved],
) -> Vec<Option<BlockedUsers>> {
    cursors
        .iter()
        .map(|moved| blocked_users_for_receipt(moved, |user| BlockedUsers::in_memory(sequencer, user)))
        .collect()
}

/// Whether deciding who may see a receipt takes a block list from another node.
pub(super) fn needs_remote_blocks(sequencer: &Sequencer, moved: &CursorMoved) -> bool {
    is_group(moved.conversation) && sequencer.handle_of(ConversationId::system(moved.user)).local().is_none()
}

/// Like [`forwarded_receipt_restrictions`], but waits for the accounts.
pub(super) async fn load_receipt_restrictions(
    sequencer: &Sequencer,
    cursors: &[CursorMoved],
) -> Vec<Option<BlockedUsers>> {
    let readers: Vec<UserId> = cursors.iter().map(|moved| moved.user).collect();
    let blocks = BlockedUsers::load_all(sequencer, &readers).await;
    cursors.iter().map(|moved| blocked_users_for_receipt(moved, |user| blocks.get(&user).cloned())).collect()
}

async fn receipt_restrictions(
    tail: &ShardTail,
    cursors: &[CursorMoved],
) -> (Vec<Option<BlockedUsers>>, Vec<CursorMoved>) {
    if cursors.is_empty() {
        return Default::default();
    }
    let are_pushed = |state: &StateView<'_>| -> SmallVec<[bool; 16]> {
        let is_pushed = |moved: &CursorMoved| is_receipt_pushed(state, moved.conversation, moved.user, moved.read);
        cursors.iter().map(|moved| moved.kept.is_none() && is_pushed(moved)).collect()
    };
    let are_pushed = tail.shard.look(|state, _| are_pushed(state)).await.unwrap_or_else(|error| {
        tracing::warn!(
            shard = %tail.id,
            %error,
            "cannot look up receipt recipients; notifying only the readers' own devices"
        );
        smallvec![false; cursors.len()]
    });
    let in_groups = cursors.iter().zip(&are_pushed).filter(|(moved, pushed)| **pushed && is_group(moved.conversation));
    let (mut readers, mut remote) = (Vec::new(), Vec::new());
    for (moved, _) in in_groups {
        if needs_remote_blocks(&tail.sequencer, moved) { remote.push(moved.clone()) } else { readers.push(moved.user) }
    }
    let blocks = BlockedUsers::load_all(&tail.sequencer, &readers).await;
    let others = |(moved, is_pushed): (&CursorMoved, bool)| {
        if is_pushed { blocked_users_for_receipt(moved, |user| blocks.get(&user).cloned()) } else { None }
    };
    (cursors.iter().zip(are_pushed).map(others).collect(), remote)
}

/// Returns the blocked users to whom this receipt must not be sent. For a 1:1 conversation the list is empty, because
/// the conversation's state was already used to decide whether the other user gets the receipt.
fn blocked_users_for_receipt(
    moved: &CursorMoved,
    blocks_of: impl FnOnce(UserId) -> Option<BlockedUsers>,
) -> Option<BlockedUsers> {
    if is_group(moved.conversation) { blocks_of(moved.user) } else { Some(BlockedUsers::default()) }
}

/// Finds the records that must go only to their sender, because they would reveal a 1:1 conversation to the peer before
/// its first message. An example is a change of the message lifetime.
async fn find_sender_only_records(tail: &ShardTail, records: &[CommittedRecord]) -> Vec<usize> {
    let is_early = |CommittedRecord { head, .. }: &CommittedRecord| {
        head.ordinal == Ordinal(0) && matches!(head.conversation.name(), Some(ConversationName::Direct(..)))
    };
    let early: Vec<usize> = (0..records.len()).filter(|at| is_early(&records[*at])).collect();
    if early.is_empty() {
        return early;
    }
    let hidden = |state: &StateView<'_>| -> Vec<usize> {
        let is_hidden = |at: &usize| {
            let head = &records[*at].head;
            !is_shown_to(state, head.conversation, peer_of(head.conversation, head.sender))
        };
        early.iter().copied().filter(is_hidden).collect()
    };
    let hidden = tail.shard.look(|state, _| hidden(state)).await;
    hidden.unwrap_or_else(|error| {
        tracing::warn!(shard = %tail.id, %error, "cannot look up who sees a new 1:1 conversation; notifying only the sender");
        early
    })
}
