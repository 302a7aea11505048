//! Delivery and read status of a message, computed on demand from the members' cursors.
//!
//! In 1:1 conversations and small groups, read and delivery receipts are pushed to all members. In large groups that
//! would cost one notification per member per message, so the status is queried instead. A member is reported as having
//! received nothing if they have blocked the user who asks. The same applies if the rules of
//! [`activity`](crate::read::activity) hide their receipts.

use logstore::id::{ConversationId, ConversationName, SeqId, UserId};
use sequencer::state::{MemberRow, StateView};
use skein_model::FIXED_LIMITS;

use crate::read::activity::is_receipt_visible;
use crate::read::blocks::BlockedUsers;
use crate::service::{ServiceContext, no_such_conversation, not_member_error};
use crate::{Code, RequestError};

/// The default number of members per page.
const PAGE_SIZE_DEFAULT: usize = 100;
const PAGE_SIZE_MAX: usize = FIXED_LIMITS.page_readers;
/// The number of member rows scanned per lock acquisition.
const ROWS_PER_READ: usize = 1024;

/// A query for a message's readers.
#[derive(Clone, Copy, Debug)]
pub struct ReadersQuery {
    /// The message's conversation.
    pub conversation: ConversationId,
    /// The message's seq_id.
    pub seq: SeqId,
    /// List the members who have not read the message, instead of the members who have.
    pub without: bool,
    /// List only members with ids above this one.
    pub after: UserId,
    /// The maximum number of members to list, or 0 for the default page size.
    pub limit: usize,
}

/// A message's delivery and read counts among the other members who can see it, with one page of those members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadersPage {
    /// The number of other members who can see the message.
    pub members: u32,
    /// The number of other members who have received the message.
    pub delivered: u32,
    /// The number of other members who have read the message.
    pub read: u32,
    /// One page of the members who match the request, in order of user id.
    pub listed: Vec<UserId>,
    /// The cursor for the next page, or `None` if this is the last one.
    pub next_after: Option<UserId>,
}

/// Counts all of a message's readers and lists one page of them.
pub(in crate::service) async fn list_message_readers(
    core: &ServiceContext,
    reader: UserId,
    query: ReadersQuery,
) -> Result<ReadersPage, RequestError> {
    let shard = core.shard_of(query.conversation);
    shard.read_linearizable(|state| check_message_visible(state, reader, &query)).await??;
    let limit = if query.limit == 0 { PAGE_SIZE_DEFAULT } else { query.limit.min(PAGE_SIZE_MAX) };
    let (mut page, mut next) = (ReadersPage::default(), Some(UserId(0)));
    while let Some(after) = next {
        let run = shard.look(|state| {
            let run = state.members_after(query.conversation, after, ROWS_PER_READ);
            let others = run.users.into_iter().filter(|user| *user != reader);
            let seen = others.filter_map(|user| {
                let member = state.member(query.conversation, user)?;
                let cursors = ReceiptStatus::for_message(member, query.seq)?;
                let is_shown = is_receipt_visible(state, query.conversation, user, member.read);
                Some((user, if is_shown { cursors } else { ReceiptStatus::default() }))
            });
            (seen.collect::<Vec<_>>(), run.next_after)
        });
        let (mut seen, after) = run.await?;
        if matches!(query.conversation.name(), Some(ConversationName::Group(_))) {
            hide_receipts_of_blockers(core, reader, &mut seen).await?;
        }
        seen.into_iter().for_each(|(user, cursors)| page.add_member(user, cursors, &query, limit));
        next = after;
    }
    Ok(page)
}

/// Reports the members who have blocked `reader` as having neither received nor read the message. `members` is in
/// ascending order.
async fn hide_receipts_of_blockers(
    core: &ServiceContext,
    reader: UserId,
    members: &mut [(UserId, ReceiptStatus)],
) -> Result<(), RequestError> {
    let reached: Vec<UserId> =
        members.iter().filter(|(_, cursors)| cursors.has_received).map(|(user, _)| *user).collect();
    // Catch up with the shards' leaders first, so that no stale block list is read. A user's block must apply on every
    // node as soon as it is acknowledged.
    let homes: Vec<_> = reached.iter().map(|user| core.home_shard_of(*user)).collect();
    core.catch_up_shards(homes).await?;
    let blocker = |state: &StateView<'_>, user: &UserId| BlockedUsers::of(state, *user).has(reader).then_some(*user);
    let blockers = core.map_on_shards(&reached, |user| ConversationId::system(*user), blocker).await?;
    for blocker in blockers.into_iter().flatten() {
        if let Ok(at) = members.binary_search_by_key(&blocker, |(user, _)| *user) {
            members[at].1 = ReceiptStatus::default();
        }
    }
    Ok(())
}

/// Checks that the requester can see the message. No other permission is needed to query its readers.
fn check_message_visible(state: &StateView<'_>, reader: UserId, query: &ReadersQuery) -> Result<(), RequestError> {
    let member = state.member(query.conversation, reader).ok_or_else(no_such_conversation)?;
    let conversation = state.conversation(query.conversation).ok_or_else(no_such_conversation)?;
    match () {
        () if !member.is_active() => Err(not_member_error()),
        () if query.seq > conversation.last_seq || !member.sees(query.seq) => {
            Err(RequestError::new(Code::BadRange, "no such record"))
        }
        () => Ok(()),
    }
}

/// A member's delivery and read status for a message.
#[derive(Clone, Copy, Default)]
struct ReceiptStatus {
    has_received: bool,
    has_read: bool,
}

impl ReceiptStatus {
    /// Returns whether a member has received and read the message `seq`, or `None` if the member cannot see it.
    fn for_message(row: &MemberRow, seq: SeqId) -> Option<ReceiptStatus> {
        let has_read = row.read >= seq;
        row.sees(seq).then_some(ReceiptStatus { has_received: has_read || row.delivered >= seq, has_read })
    }
}

impl ReadersPage {
    fn add_member(&mut self, user: UserId, cursors: ReceiptStatus, query: &ReadersQuery, limit: usize) {
        self.members += 1;
        self.delivered += u32::from(cursors.has_received);
        self.read += u32::from(cursors.has_read);
        if cursors.has_read == query.without || user <= query.after {
            return;
        }
        if self.listed.len() < limit {
            self.listed.push(user);
        } else {
            self.next_after = self.listed.last().copied();
        }
    }
}
