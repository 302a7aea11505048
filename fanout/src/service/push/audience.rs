//! Finds the users who may need a push notification for a shard's newest messages.
//!
//! Invariants: a message's recipients are the users who were members when it was written, as recorded in the log. Users
//! who have since left are excluded. In a large group, only users mentioned by name are listed at once. A mention of
//! everyone there is returned as it is, and its recipients are listed later, one page at a time.

use std::collections::BTreeSet;

use bytes::Bytes;
use hashbrown::HashMap;
use logstore::BodyPlace;
use logstore::id::{ConversationId, ConversationName, TimeMs, UserId};
use sequencer::state::{MemberRow, StateView};
use sequencer::{Record, Shard};

use super::mention_all::{MentionOfAll, may_notify_everyone};
use super::policy::{self, MemberPushFacts};
use super::queue::PendingPush;
use crate::read::streams::completed_message;
use crate::read::threads::{earlier_repliers, root_sender};
use crate::{Extras, RequestError, ThreadedExtras};

/// The number of members examined each time the shard's state is locked for reading.
pub(super) const MEMBERS_PER_READ: usize = 500;

/// A message and the users it mentions.
#[derive(Clone)]
pub(super) struct MessageWithMentions {
    /// The record that completes the message, without its body.
    record: Record,
    /// The users whom it mentions by name, and those who wrote in its thread.
    named: Vec<u64>,
    mentions_all: bool,
}

/// The candidate notifications for a batch of records.
#[derive(Default)]
pub(super) struct Audience {
    pub calls: Vec<PendingPush>,
    /// The mentions of everyone that notify a large group, oldest first within each group.
    pub mentions_of_all: Vec<MentionOfAll<MessageWithMentions>>,
}

/// The candidate notifications for one page of a large group's members.
pub(super) struct MemberPage {
    pub group: ConversationId,
    pub calls: Vec<PendingPush>,
    /// The id after which the next page starts, or `None` if this is the last.
    pub next_after: Option<UserId>,
}

/// Returns the candidate notifications for these records, skipping records older than `since`. A group with more than
/// `group_members` members counts as large, and only mentions cause notifications in it.
pub(super) async fn pending_pushes(
    shard: &Shard,
    records: Vec<Record>,
    since: TimeMs,
    group_members: u64,
) -> Result<Audience, RequestError> {
    let mut heard: HashMap<ConversationId, Vec<MessageWithMentions>> = HashMap::new();
    for record in records {
        let is_there = record.head.body != BodyPlace::Removed && record.head.time >= since;
        let head = record.head;
        if is_there && let Some(message) = completed_message(record) {
            let Extras { mentions, mentions_all, .. } = Extras::of(message.head.kind, &message.body);
            let named = [mentions, thread_writers(shard, &message).await?].concat();
            let record = Record { head, body: Bytes::new() };
            heard.entry(record.head.conversation).or_default().push(MessageWithMentions {
                record,
                named,
                mentions_all,
            });
        }
    }
    let mut audience = Audience::default();
    for (conversation, heard) in heard {
        collect_pushes_for_conversation(shard, conversation, &heard, group_members, &mut audience).await?;
    }
    Ok(audience)
}

/// Returns the users who wrote in a reply's thread before it. They are notified of it as of a mention by name.
pub(super) async fn thread_writers(shard: &Shard, Record { head, body }: &Record) -> Result<Vec<u64>, RequestError> {
    let Some(root) = ThreadedExtras::root_of(head.kind, body) else { return Ok(Vec::new()) };
    let now = shard.now();
    let mut users = shard.look(|state, _| earlier_repliers(state, head.conversation, (root, head.seq), now)).await?;
    users.extend(Box::pin(root_sender(shard, head.conversation, root)).await);
    users.sort_unstable();
    users.dedup();
    Ok(users)
}

/// Returns the candidate notifications of a mention of everyone for the next members whose ids are above `after`. Omits
/// the members whom the message also names, because [`pending_pushes`] has listed them.
pub(super) async fn page_of_members(
    shard: &Shard,
    mention: MentionOfAll<MessageWithMentions>,
    after: UserId,
) -> Result<MemberPage, RequestError> {
    let MentionOfAll { group, message, oldest, first, .. } = mention;
    let page = shard.look(|state, _| {
        let mut members = state.members_after(group, after, MEMBERS_PER_READ);
        members.users.retain(|user| !message.named.contains(&user.0));
        (pushes_for_users(state, group, &members.users, std::slice::from_ref(&message), false), members.next_after)
    });
    let (calls, next_after) = page.await?;
    let calls = calls.into_iter().map(|call| PendingPush { oldest, first, ..call }).collect();
    Ok(MemberPage { group, calls, next_after })
}

async fn collect_pushes_for_conversation(
    shard: &Shard,
    conversation: ConversationId,
    heard: &[MessageWithMentions],
    group_members: u64,
    Audience { calls, mentions_of_all }: &mut Audience,
) -> Result<(), RequestError> {
    let (users, is_large) = match conversation.name() {
        Some(ConversationName::Direct(low, high)) => (vec![low, high], false),
        Some(ConversationName::System(user)) => (vec![user], false),
        Some(ConversationName::Group(_)) if is_large_group(shard, conversation, group_members).await? => {
            mentions_of_all.extend(notifying_mentions_of_all(shard, conversation, heard).await?);
            let named: BTreeSet<u64> = heard.iter().flat_map(|one| one.named.iter().copied()).collect();
            (named.into_iter().map(UserId).collect(), true)
        }
        Some(ConversationName::Group(_)) => return collect_pushes_for_members(shard, conversation, heard, calls).await,
        None => return Ok(()),
    };
    for some in users.chunks(MEMBERS_PER_READ) {
        calls.extend(shard.look(|state, _| pushes_for_users(state, conversation, some, heard, is_large)).await?);
    }
    Ok(())
}

async fn is_large_group(shard: &Shard, group: ConversationId, members: u64) -> Result<bool, RequestError> {
    let count = |state: &StateView<'_>| state.conversation(group)?.group.as_ref().map(|group| group.member_count);
    Ok(shard.look(|state, _| count(state)).await?.is_none_or(|count| u64::from(count) > members))
}

/// Returns the messages that mention everyone and whose senders may notify a large group.
async fn notifying_mentions_of_all(
    shard: &Shard,
    group: ConversationId,
    heard: &[MessageWithMentions],
) -> Result<Vec<MentionOfAll<MessageWithMentions>>, RequestError> {
    let mut mentions = Vec::new();
    for message in heard {
        let head = message.record.head;
        if message.mentions_all && shard.look(|state, _| may_notify_everyone(state, group, head.sender)).await? {
            let (seq, first) = (head.seq, head.index);
            mentions.push(MentionOfAll { group, message: message.clone(), seq, oldest: seq, first });
        }
    }
    Ok(mentions)
}

async fn collect_pushes_for_members(
    shard: &Shard,
    group: ConversationId,
    heard: &[MessageWithMentions],
    calls: &mut Vec<PendingPush>,
) -> Result<(), RequestError> {
    let mut after = Some(UserId(0));
    while let Some(from) = after {
        let page = shard.look(|state, _| {
            let members = state.members_after(group, from, MEMBERS_PER_READ);
            (pushes_for_users(state, group, &members.users, heard, false), members.next_after)
        });
        let (some, next) = page.await?;
        calls.extend(some);
        after = next;
    }
    Ok(())
}

/// Returns a pending push notification for each of `users` who should be notified of at least one of the messages.
fn pushes_for_users(
    state: &StateView<'_>,
    conversation: ConversationId,
    users: &[UserId],
    heard: &[MessageWithMentions],
    in_large_group: bool,
) -> Vec<PendingPush> {
    let call = |&user: &UserId| {
        let row = state.member(conversation, user)?;
        // Skip messages that the user has already received or been notified of. They can appear here because some
        // records are read again after a restart.
        let has = row.read.max(row.delivered).max(row.woken);
        let concern = |one: &&MessageWithMentions| {
            if one.record.head.seq <= has {
                return false;
            }
            let is_named = one.named.contains(&user.0);
            let member = policy_input(row, user, &one.record, state.time());
            policy::should_notify_member(MemberPushFacts { is_named, in_large_group, ..member })
        };
        let concerned = || heard.iter().filter(concern);
        let (first, last) = (concerned().next()?, concerned().next_back()?);
        Some(PendingPush {
            place: (user, conversation),
            seq: last.record.head.seq,
            oldest: first.record.head.seq,
            time: last.record.head.time,
            first: first.record.head.index,
            notified: Vec::new(),
            tries: 0,
        })
    };
    users.iter().filter_map(call).collect()
}

/// Builds the notification policy's input for one member and one message, assuming that the message does not mention
/// the member.
pub(super) fn policy_input(row: &MemberRow, user: UserId, record: &Record, now: TimeMs) -> MemberPushFacts {
    MemberPushFacts {
        is_sender: record.head.sender == user,
        sees: row.is_active() && row.sees(record.head.seq) && row.hidden().binary_search(&record.head.seq).is_err(),
        is_muted: row.marks().muted_until > now,
        is_named: false,
        notifies_everyone: false,
        in_large_group: false,
    }
}
