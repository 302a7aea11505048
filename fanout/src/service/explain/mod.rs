//! Explains what happened to a message: where it is stored, and who can see it, has received it and was notified.
//!
//! This module collects the facts, and `findings` draws the conclusions.
//!
//! Invariants: an explanation never includes a message's content. It is built from this node's replicas even if they
//! cannot reach their leaders, and then says so.

mod findings;

use std::sync::Arc;

use logstore::id::{ConversationId, LogIndex, SeqId, ShardId, UserId};
use logstore::{BodyPlace, RecordHead, Records};
use sequencer::Shard;
use sequencer::state::{AccountStatus, ConversationRow, MemberRow, StateView};

use self::findings::{AccountFacts, MessageFacts, UserFacts};
pub use self::findings::{Finding, MessageState, Recipient};
use super::push::worker::PUSH_FOLLOWER_NAME;
use super::{
    ServiceContext, Services, catch_up, is_user_id, no_such_conversation, no_such_user, parse_conversation_id,
};
use crate::read::blocks::BlockedUsers;
use crate::tail::Presence;
use crate::{Code, Extras, RequestError};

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
    /// The segment file that holds the record on this node. `None` if the record is still in the journal, or was
    /// trimmed.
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
    is_in_journal: bool,
    pushed_upto: Option<LogIndex>,
    members: Vec<(UserId, Option<MemberRow>)>,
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
        let is_stale = !catch_up::catch_up(vec![shard]).await.is_empty();
        let view = shard.look(|state, records| view_conversation(state, records, conversation, seq, users)).await??;
        let message = message_facts(core, shard, conversation, &view, self.devices.has_providers()).await?;
        let (head, sender) = (message.head, message.sender());
        let segment = head.filter(|_| !view.is_in_journal).and_then(|head| segment_holding(shard, head.index));
        let sender_name = account_facts(core, sender, sender).await?.map(|account| account.name).unwrap_or_default();
        self.catch_up_on(&view.members.iter().map(|(user, _)| *user).collect::<Vec<_>>()).await;
        let mut users = Vec::with_capacity(view.members.len());
        for (user, member) in view.members {
            users.push(UserFacts { user, member, account: account_facts(core, user, sender).await? });
        }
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
    records: &Records,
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
    Ok(ConversationView {
        row: row.clone(),
        seq,
        is_in_journal: records.get(conversation, seq).is_some(),
        pushed_upto: state.follower(PUSH_FOLLOWER_NAME).map(|follower| follower.upto),
        members: users.into_iter().map(|user| (user, state.member(conversation, user).cloned())).collect(),
        next_after,
    })
}

async fn message_facts(
    core: &ServiceContext,
    shard: &Shard,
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
        Some(_) if row.upkeep.as_ref().is_some_and(|upkeep| upkeep.has_removed(*seq)) => MessageState::Recalled,
        Some(head) if head.has_expired(now) => MessageState::Expired,
        Some(_) => MessageState::Erased,
    };
    Ok(MessageFacts {
        seq: *seq,
        state,
        head,
        mentions: record.map(|record| Extras::of(record.head.kind, &record.body).mentions).unwrap_or_default(),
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

/// The segment file that holds the records of a log entry, or `None` if the entry has not been written to a segment
/// yet.
fn segment_holding(shard: &Shard, index: LogIndex) -> Option<String> {
    let sealed = shard.read(|_, records| Arc::clone(records.sealed()));
    sealed.segments().iter().find(|segment| segment.span().upto >= index).map(|segment| segment.path().to_owned())
}

/// Reads the facts in a user's account that affect the delivery of a message from `sender`. `None` if there is no such
/// account.
async fn account_facts(
    core: &ServiceContext,
    user: UserId,
    sender: UserId,
) -> Result<Option<AccountFacts>, RequestError> {
    let read = |state: &StateView<'_>| {
        let row = state.user(user).filter(|row| row.is_there())?;
        Some(AccountFacts {
            name: row.name.clone(),
            is_disabled: row.person().standing == AccountStatus::Disabled,
            blocks_sender: BlockedUsers::of(state, user).has(sender),
            first_token: state.push_tokens(user).iter().map(|token| token.since).min(),
        })
    };
    Ok(core.home_shard_of(user).look(|state, _| read(state)).await?)
}
