//! The limit on the number of groups per user.
//!
//! A user's groups are spread over all shards by group id.
//!
//! Invariant: a user at the limit cannot join another group, with one exception: the limit is not checked if the user
//! has very few groups on the new group's shard. In the worst case, a user can therefore exceed the limit by a quarter.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use logstore::id::{ConversationId, ConversationName, ShardId, UserId};
use prost::Message;
use sequencer::state::{MemberRow, StateView};
use sequencer::{Sequencer, Shard};

use super::Groups;
use crate::query::{self, Answer, Query, QueryKind};
use crate::scheduling::concurrent::try_concurrently;
use crate::{Code, RequestError};

/// Decides when the group limit check counts a user's groups on all shards: only if the user has at least `limit /
/// shards / FULL_COUNT_THRESHOLD_DIVISOR` groups on this shard. Nearly every user has fewer. Skipping the full count
/// matters because a thousand users can be added at once.
const FULL_COUNT_THRESHOLD_DIVISOR: u64 = 4;

impl Groups {
    /// Fails if joining the group would put any of these users over the limit on groups per user. Users who are already
    /// members always pass the check.
    pub(super) async fn check_group_quota(&self, group: ConversationId, users: &[UserId]) -> Result<(), RequestError> {
        let most = self.core.limits.user_groups;
        let few = most / (FULL_COUNT_THRESHOLD_DIVISOR * self.core.sequencer.handles().len() as u64);
        let shard = self.core.shard_of(group);
        let busy = shard.look(|state| non_members_with_many_groups(state, group, users, few)).await?;
        let full = self.users_at_group_limit(busy, false).await?;
        if full.is_empty() {
            return Ok(());
        }
        // The replicas that were read may be behind, so confirm the refusal against current state.
        self.core.catch_up_shards(vec![shard]).await?;
        let full = shard.look(|state| non_members_with_many_groups(state, group, &full, few)).await?;
        match self.users_at_group_limit(full, true).await?.first() {
            None => Ok(()),
            Some(user) => Err(RequestError::new(
                Code::LimitReached,
                format!("user {user} has reached the limit of {most} groups"),
            )),
        }
    }

    /// Counts the groups of `users` on the shards where they have conversations, and returns the users at the limit.
    async fn users_at_group_limit(
        &self,
        mut users: Vec<UserId>,
        is_linearizable: bool,
    ) -> Result<Vec<UserId>, RequestError> {
        let totals = self.core.sequencer.across_splits(|| self.count_groups(&users, is_linearizable)).await?;
        users.retain(|user| totals.get(&user.0).copied().unwrap_or(0) >= self.core.limits.user_groups);
        Ok(users)
    }

    async fn count_groups(&self, users: &[UserId], is_linearizable: bool) -> Result<BTreeMap<u64, u64>, RequestError> {
        let sequencer = &self.core.sequencer;
        let lookups: Vec<_> = users.iter().map(|user| crate::shards_of_user(sequencer, *user)).collect();
        let shards_of_users = try_concurrently(lookups).await?;
        let mut queries: BTreeMap<ShardId, CountGroups> = BTreeMap::new();
        for (user, shards) in users.iter().zip(shards_of_users) {
            for shard in shards {
                let query = queries.entry(shard).or_insert(CountGroups { users: Vec::new(), is_linearizable });
                query.users.push(user.0);
            }
        }
        let mut totals: BTreeMap<u64, u64> = BTreeMap::new();
        for reply in query::ask_each(sequencer, sequencer, Vec::from_iter(queries)).await.into_values() {
            reply?.groups_by_user.into_iter().for_each(|(user, groups)| *totals.entry(user).or_default() += groups);
        }
        Ok(totals)
    }
}

/// Counts the current groups of some users on one shard.
#[derive(Message)]
pub(in crate::service) struct CountGroups {
    #[prost(uint64, repeated, tag = "1")]
    users: Vec<u64>,
    /// Whether the replica must first catch up with its leader.
    #[prost(bool, tag = "2")]
    is_linearizable: bool,
}

#[derive(Message)]
pub(in crate::service) struct GroupCounts {
    #[prost(btree_map = "uint64, uint64", tag = "1")]
    groups_by_user: BTreeMap<u64, u64>,
}

impl Query for CountGroups {
    const KIND: QueryKind = QueryKind::CountGroups;
    type Context = Sequencer;
    type Reply = GroupCounts;

    fn answer<'a>(self, _: &'a Arc<Sequencer>, shard: &'a Shard) -> Answer<'a, GroupCounts> {
        self.count(shard).boxed()
    }
}

impl CountGroups {
    async fn count(self, shard: &Shard) -> Result<GroupCounts, RequestError> {
        if self.is_linearizable {
            shard.read_barrier().await?;
        }
        let count = |state: &StateView<'_>| -> BTreeMap<u64, u64> {
            self.users.iter().map(|&user| (user, current_groups_of_user(state, UserId(user)).len() as u64)).collect()
        };
        Ok(GroupCounts { groups_by_user: shard.look(|state, _| count(state)).await? })
    }
}

/// Returns the users who are not in `group` and have at least `places` groups on its shard, counting groups that they
/// have left.
fn non_members_with_many_groups(
    state: &StateView<'_>,
    group: ConversationId,
    users: &[UserId],
    places: u64,
) -> Vec<UserId> {
    let is_in = |user: UserId| state.member(group, user).is_some_and(MemberRow::is_active);
    let has_places = |user: UserId| state.places_of(user).iter().filter(|id| is_group(**id)).count() as u64 >= places;
    users.iter().copied().filter(|user| !is_in(*user) && has_places(*user)).collect()
}

/// Returns the user's current groups on this shard.
pub(super) fn current_groups_of_user(state: &StateView<'_>, user: UserId) -> Vec<ConversationId> {
    let rows = state.conversations_of(user).into_iter();
    let active = rows.filter(|(id, row)| is_group(*id) && row.is_active() && state.conversation(*id).is_some());
    active.map(|(id, _)| id).collect()
}

fn is_group(id: ConversationId) -> bool {
    matches!(id.name(), Some(ConversationName::Group(_)))
}
