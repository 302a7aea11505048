//! Counts the group invitations and join requests that await a user's answer.
//!
//! Invariant: the notifications in the user's system log only indicate which groups to check. The group's state decides
//! whether an invitation or request is pending, regardless of which notifications the user has read. Nothing is pending
//! in an empty group, or for a deleted account.

use std::collections::BTreeSet;

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::Record;
use sequencer::state::{News, Role, SignalBody, StateView};

use super::Groups;
use super::abandoned::settings_if_group_has_members;
use crate::service::HistoryQuery;
use crate::service::message::unedited_history;
use crate::{Code, RequestError};

/// Maximum number of pages of a user's system log to scan. A page has 500 records by default. The log also records the
/// user's own contact changes, so the limit leaves room for two changes to each of 5,000 friends.
const SYSTEM_LOG_PAGES_MAX: usize = 20;

/// The numbers of group invitations and join requests that await a user's answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unanswered {
    /// The number of groups that the user is invited to.
    pub invitations: u32,
    /// Join requests to groups that the user owns or administers.
    pub requests: u32,
}

/// A group, and a user who is invited to it or has asked to join.
type PendingJoin = (ConversationId, UserId);

impl Groups {
    /// Counts the invitations and join requests that await the user's answer, among the recent notifications in their
    /// system log.
    pub async fn unanswered(&self, user: UserId) -> Result<Unanswered, RequestError> {
        let told = self.recent_pending_joins(user).await?;
        let waiting = self
            .core
            .filter_with_linearizable_reads(
                told,
                |(group, _)| *group,
                |state, joiner| awaits_answer_from(state, user, joiner),
            )
            .await?;
        let requesters: Vec<UserId> = waiting.iter().map(|(_, joiner)| *joiner).filter(|one| *one != user).collect();
        let (invitations, requests) = (waiting.len() - requesters.len(), requesters.len());
        let abandoned = self.select_deleted_users(requesters).await?.len();
        Ok(Unanswered { invitations: invitations as u32, requests: (requests - abandoned) as u32 })
    }

    /// The distinct invitations and join requests among the recent notifications in a user's system log.
    async fn recent_pending_joins(&self, user: UserId) -> Result<BTreeSet<PendingJoin>, RequestError> {
        let (conversation, limit) = (ConversationId::system(user), usize::MAX);
        let (mut told, mut from) = (BTreeSet::new(), SeqId(0));
        for _ in 0..SYSTEM_LOG_PAGES_MAX {
            let query = HistoryQuery { conversation, from, to: SeqId(0), limit, newest_first: true };
            let page = match unedited_history(&self.core, user, query).await {
                Err(fault) if fault.code == Code::NoSuchConversation => break,
                page => page?,
            };
            told.extend(page.records.iter().filter_map(|record| parse_pending_join(user, record)));
            let Some(next) = page.next_from else { break };
            from = next;
        }
        Ok(told)
    }
}

fn parse_pending_join(user: UserId, record: &Record) -> Option<PendingJoin> {
    let signal = SignalBody::decode(&record.body)?;
    let joiner = match signal.news {
        News::InvitedToGroup => user,
        News::AskedToJoin => signal.from,
        _ => return None,
    };
    Some((ConversationId::from_bytes(signal.content[..].try_into().ok()?), joiner))
}

/// Whether this pending invitation or join request awaits an answer from `user`. It does if `user` is the one invited,
/// or if it is a join request that `user` may approve or reject.
fn awaits_answer_from(state: &StateView<'_>, user: UserId, (group, joiner): PendingJoin) -> bool {
    let Some(pending) = settings_if_group_has_members(state, group).and_then(|settings| settings.pending(joiner))
    else {
        return false;
    };
    let decides = || state.member(group, user).is_some_and(|row| row.is_active() && row.role != Role::Member);
    if joiner == user { pending.is_invited() } else { !pending.is_invited() && decides() }
}
