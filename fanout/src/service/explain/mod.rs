//! Explains what happened to a message: where it is stored, and who can see it, has received it and was notified.
//!
//! This module collects the facts, and `findings` draws the conclusions.
//!
//! Invariants: an explanation never includes a message's content. It is built even if the replicas that it reads cannot
//! reach their leaders, and then says so.

mod findings;

use std::sync::Arc;

use futures::FutureExt;
use logstore::id::{ConversationId, LogIndex, SeqId, ShardId, UserId};
use logstore::{BodyPlace, RecordHead};
use prost::Message;
use sequencer::state::{AccountStatus, ConversationRow, MemberRow, StateView};
use sequencer::{BucketOwner, Sequencer, Shard};

use self::findings::{AccountFacts, MessageFacts, UserFacts};
pub use self::findings::{Finding, MessageState, Recipient};
use super::push::mention_all::may_notify_everyone;
use super::push::worker::PUSH_FOLLOWER_NAME;
use super::{ServiceContext, Services, is_user_id, no_such_conversation, no_such_user, parse_conversation_id};
use crate::query::{self, Answer, Query, QueryKind};
use crate::read::blocks::BlockedUsers;
use crate::read::threads::{earlier_repliers, root_sender};
use crate::tail::Presence;
use crate::{Code, RequestError, ThreadedExtras};

/// Selects the users for whom the delivery of a message is explained.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum ExplanationScope {
    /// Explain what happened to the message for one user, who need not be a member of the conversation.
    One(UserId),
    /// Up to `limit` current and former members whose ids are above `after`.
    Members {
        /// The id of the last user on the previous page. This page starts after that id.
        after: UserId,
        /// The page size.
        limit: usize,
    },
}

/// What the server knows about a message.
#[derive(Debug)]
#[non_exhaustive]
pub struct Explanation {
    /// The message's seq_id.
    pub seq: SeqId,
    /// The seq_id of the conversation's newest record.
    pub newest: SeqId,
    /// Whether the message's body still exists.
    pub state: MessageState,
    /// The message's header. `None` if the record was trimmed.
    pub head: Option<RecordHead>,
    /// The name of the sender's account. Empty if the sender has no account name.
    pub sender_name: String,
    /// The shard that stores the conversation.
    pub shard: ShardId,
    /// The segment file that holds the record on the replica that was read. `None` if the record is still in the
    /// journal, or was trimmed.
    pub segment: Option<String>,
    /// The cursor of the next page of members, if there is one.
    pub next_after: Option<UserId>,
    /// Whether the shard's leader could not be reached, so that recent changes may be missing.
    pub is_stale: bool,
    message: MessageFacts,
    users: Vec<UserFacts>,
}

impl Explanation {
    /// The users whom the explanation covers, in order of id.
    pub fn users(&self) -> Vec<UserId> {
        self.users.iter().map(|facts| facts.user).collect()
    }

    /// Explains what happened to the message for each user. `presences` holds the users' online status across all
    /// nodes.
    pub fn recipients(&self, presences: &[Presence]) -> Vec<Recipient> {
        let presence_of = |user| presences.iter().find(|presence| presence.user == user);
        self.users.iter().map(|facts| findings::explain(&self.message, facts, presence_of(facts.user))).collect()
    }
}

/// A consistent view of a conversation, taken from its shard.
struct ConversationView {
    row: ConversationRow,
    seq: SeqId,
    /// Whether the record was recalled or trimmed.
    is_removed: bool,
    pushed_upto: Option<LogIndex>,
    members: Vec<(UserId, Option<MemberRow>)>,
    /// Those of `members` who are banned now, in ascending order.
    banned: Vec<UserId>,
    next_after: Option<UserId>,
}

impl Services {
    /// Gathers the facts that explain to an operator what happened to record `seq` of a conversation, or to its newest
    /// record if `seq` is 0.
    pub async fn explain(
        &self,
        conversation: ConversationId,
        seq: SeqId,
        users: ExplanationScope,
    ) -> Result<Explanation, RequestError> {
        parse_conversation_id(conversation)?;
        if matches!(users, ExplanationScope::One(user) if !is_user_id(user)) {
            return Err(no_such_user());
        }
        let core = self.removals.core();
        let shard = core.shard_of(conversation);
        let is_stale = !core.has_caught_up(shard.id()).await;
        let view = shard.look(|state| view_conversation(state, conversation, seq, users)).await??;
        let message = message_facts(core, shard, conversation, &view, self.devices.has_providers()).await?;
        let (head, sender) = (message.head, message.sender());
        let segment = match head {
            Some(head) => {
                query::ask_owner(&core.sequencer, conversation, FindSegment { index: head.index.0 }).await?.path
            }
            None => None,
        };
        let account = core.home_shard_of(sender).look(|state| account_facts(state, sender, sender)).await?;
        let sender_name = account.map(|account| account.name).unwrap_or_default();
        let ids: Vec<UserId> = view.members.iter().map(|(user, _)| *user).collect();
        self.catch_up_on(&ids).await;
        let facts = |state: &StateView<'_>, user: &UserId| account_facts(state, *user, sender);
        let accounts = core.map_on_shards(&ids, |user| ConversationId::system(*user), facts).await?;
        let users = view.members.into_iter().zip(accounts);
        let is_banned = |user| view.banned.binary_search(&user).is_ok();
        let users =
            users.map(|((user, member), account)| UserFacts { user, member, is_banned: is_banned(user), account });
        let users = users.collect();
        Ok(Explanation {
            seq: view.seq,
            newest: view.row.last_seq,
            state: message.state,
            head,
            sender_name,
            shard: shard.id(),
            segment,
            next_after: view.next_after,
            is_stale,
            message,
            users,
        })
    }
}

fn view_conversation(
    state: &StateView<'_>,
    conversation: ConversationId,
    seq: SeqId,
    users: ExplanationScope,
) -> Result<ConversationView, RequestError> {
    let row = state.conversation(conversation).ok_or_else(no_such_conversation)?;
    let seq = if seq == SeqId(0) { row.last_seq } else { seq };
    if seq == SeqId(0) || seq > row.last_seq {
        let why = format!(
            "no such message: the conversation has {} records. A send that was refused, for example because the \
             recipient has blocked the sender, is not stored",
            row.last_seq
        );
        return Err(RequestError::new(Code::BadRange, why));
    }
    let (users, next_after) = match users {
        ExplanationScope::One(user) => (vec![user], None),
        ExplanationScope::Members { after, limit } => {
            let page = state.members_after(conversation, after, limit);
            (page.users, page.next_after)
        }
    };
    let is_banned = |user: &UserId| row.group.is_some() && state.ban(conversation, *user, state.time()).is_some();
    Ok(ConversationView {
        row: row.clone(),
        seq,
        is_removed: state.has_removed(conversation, seq),
        pushed_upto: state.follower(PUSH_FOLLOWER_NAME).map(|follower| follower.upto),
        banned: users.iter().copied().filter(is_banned).collect(),
        members: users.into_iter().map(|user| (user, state.member_for_record(conversation, user, seq))).collect(),
        next_after,
    })
}

async fn message_facts(
    core: &ServiceContext,
    shard: BucketOwner<'_>,
    conversation: ConversationId,
    view: &ConversationView,
    has_providers: bool,
) -> Result<MessageFacts, RequestError> {
    let ConversationView { row, seq, .. } = view;
    let is_trimmed = *seq < row.floor().before;
    let record = if is_trimmed { None } else { shard.history(conversation, *seq, *seq, 1, usize::MAX).await?.pop() };
    let (head, now) = (record.as_ref().map(|record| record.head), shard.now());
    let state = match head {
        None => MessageState::Trimmed,
        Some(head) if head.body != BodyPlace::Removed => MessageState::Stored,
        Some(_) if view.is_removed => MessageState::Recalled,
        Some(head) if head.has_expired(now) => MessageState::Expired,
        Some(_) => MessageState::Erased,
    };
    let ThreadedExtras { mut extras, thread, .. } =
        record.map(|record| ThreadedExtras::of(record.head.kind, &record.body)).unwrap_or_default();
    if thread != SeqId(0) {
        extras.mentions.extend(shard.look(|state| earlier_repliers(state, conversation, (thread, *seq), now)).await?);
        extras.mentions.extend(root_sender(&shard, conversation, thread).await);
    }
    let notifies_everyone = match head.filter(|_| extras.mentions_all) {
        Some(head) => shard.look(|state| may_notify_everyone(state, conversation, head.sender)).await?,
        None => false,
    };
    Ok(MessageFacts {
        seq: *seq,
        state,
        head,
        mentions: extras.mentions,
        notifies_everyone,
        is_group: row.group.is_some(),
        is_large_group: row
            .group
            .as_ref()
            .is_some_and(|group| u64::from(group.member_count) > core.limits.push_group_members),
        has_providers,
        pushed_upto: view.pushed_upto,
        now,
    })
}

/// Finds the segment file that holds the records of a log entry.
#[derive(Clone, Message)]
pub(super) struct FindSegment {
    #[prost(uint64, tag = "1")]
    index: u64,
}

#[derive(Message)]
pub(super) struct FoundSegment {
    /// `None` if the entry has not been written to a segment yet.
    #[prost(string, optional, tag = "1")]
    path: Option<String>,
}

impl Query for FindSegment {
    const KIND: QueryKind = QueryKind::SegmentOfEntry;
    type Context = Sequencer;
    type Reply = FoundSegment;

    fn answer<'a>(self, _: &'a Arc<Sequencer>, shard: &'a Shard) -> Answer<'a, FoundSegment> {
        let sealed = shard.read(|_, records| Arc::clone(records.sealed()));
        let segment = sealed.segments().iter().find(|segment| segment.span().upto >= LogIndex(self.index));
        std::future::ready(Ok(FoundSegment { path: segment.map(|segment| segment.path().to_owned()) })).boxed()
    }
}

/// Reads the facts in a user's account that affect the delivery of a message from `sender`. `None` if there is no such
/// account.
fn account_facts(state: &StateView<'_>, user: UserId, sender: UserId) -> Option<AccountFacts> {
    let row = state.user(user).filter(|row| row.is_there())?;
    Some(AccountFacts {
        name: row.name.clone(),
        is_disabled: row.person().standing == AccountStatus::Disabled,
        blocks_sender: BlockedUsers::of(state, user).has(sender),
        first_token: state.push_tokens(user).iter().map(|token| token.since).min(),
    })
}
