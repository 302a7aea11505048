//! Lookups for operators: all groups, and one account with its sessions.

use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::StateView;

use super::users::summarize_account;
use super::{Backend, UserSummary};
use crate::RequestError;
use crate::all_shards::on_all_shards;
use crate::service::{is_user_id, no_such_user};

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
        self.core.catch_up(self.core.all_shards()).await;
        let mut ids = on_all_shards(&self.core.sequencer, |shard| shard.groups_after(after, limit + 1)).await?.concat();
        ids.sort_unstable();
        let has_more = ids.len() > limit;
        ids.truncate(limit);
        let next_after = ids.last().copied().filter(|_| has_more);
        let groups = self.core.map_on_shards(&ids, |id| *id, |state, id| summarize_group(state, *id)).await?;
        Ok((groups.into_iter().flatten().collect(), next_after))
    }

    /// Returns an account, and the number and expiry time of each of its open sessions.
    pub async fn inspect_user(&self, user: UserId) -> Result<(UserSummary, Vec<(u64, TimeMs)>), RequestError> {
        if !is_user_id(user) {
            return Err(no_such_user());
        }
        let (home, now) = (self.core.home_shard_of(user), self.core.clock.now());
        self.core.has_caught_up(home.id()).await;
        let inspect = |state: &StateView<'_>| {
            let open = state.user(user)?.sessions.iter().filter(|session| session.expires > now);
            let sessions: Vec<_> = open.map(|session| (session.session, session.expires)).collect();
            Some((summarize_account(state, user)?, sessions))
        };
        home.look(inspect).await?.ok_or_else(no_such_user)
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
