//! Lookups for operators: all groups, and one account with its sessions.

use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::StateView;

use super::users::summarize_account;
use super::{Backend, UserSummary};
use crate::RequestError;
use crate::service::{catch_up, is_user_id, no_such_user};

/// A group, as an operator sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSummary {
    /// The group.
    pub group: ConversationId,
    /// The group's name.
    pub name: String,
    /// The group's owner.
    pub owner: UserId,
    /// The number of current members.
    pub member_count: u32,
    /// The newest record.
    pub head: SeqId,
    /// The time of the newest record.
    pub active: TimeMs,
    /// Whether the group was dissolved.
    pub is_dissolved: bool,
}

impl Backend {
    /// Lists up to `limit` groups above `after`, in order of id. Also returns the cursor of the next page, if any.
    pub async fn list_groups(
        &self,
        after: ConversationId,
        limit: usize,
    ) -> Result<(Vec<GroupSummary>, Option<ConversationId>), RequestError> {
        let shards = self.core.sequencer.shards();
        catch_up::catch_up(shards.iter().collect()).await;
        let mut ids = Vec::new();
        for shard in shards {
            ids.extend(shard.groups_after(after, limit + 1).await?);
        }
        ids.sort_unstable();
        let has_more = ids.len() > limit;
        ids.truncate(limit);
        let next_after = ids.last().copied().filter(|_| has_more);
        let mut groups = Vec::new();
        for (shard, here) in self.core.group_by_shard(ids, |id| *id) {
            let summarize =
                |state: &StateView<'_>| here.iter().filter_map(|id| summarize_group(state, *id)).collect::<Vec<_>>();
            groups.extend(shard.look(|state, _| summarize(state)).await?);
        }
        groups.sort_unstable_by_key(|summary: &GroupSummary| summary.group);
        Ok((groups, next_after))
    }

    /// Returns an account, and the number and expiry time of each of its open sessions.
    pub async fn inspect_user(&self, user: UserId) -> Result<(UserSummary, Vec<(u64, TimeMs)>), RequestError> {
        if !is_user_id(user) {
            return Err(no_such_user());
        }
        let (home, now) = (self.core.home_shard_of(user), self.core.clock.now());
        catch_up::catch_up(vec![home]).await;
        let inspect = |state: &StateView<'_>| {
            let open = state.user(user)?.sessions.iter().filter(|session| session.expires > now);
            let sessions: Vec<_> = open.map(|session| (session.session, session.expires)).collect();
            Some((summarize_account(state, user)?, sessions))
        };
        home.look(|state, _| inspect(state)).await?.ok_or_else(no_such_user)
    }
}

fn summarize_group(state: &StateView<'_>, id: ConversationId) -> Option<GroupSummary> {
    let row = state.conversation(id)?;
    let group = row.group.as_ref()?;
    Some(GroupSummary {
        group: id,
        name: group.name.clone(),
        owner: group.owner,
        member_count: group.member_count,
        head: row.last_seq,
        active: row.last_time,
        is_dissolved: row.settings.as_ref().is_some_and(|settings| settings.is_dissolved),
    })
}
