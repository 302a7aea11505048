//! The limit on the number of groups per user.
//!
//! A user's groups are spread over all shards by group id.
//!
//! Invariant: a user at the limit cannot join another group, with one exception: the limit is not checked if the user
//! has very few groups on the new group's shard. In the worst case, a user can therefore exceed the limit by a quarter.

use logstore::id::{ConversationId, ConversationName, UserId};
use sequencer::state::{MemberRow, StateView};

use super::Groups;
use crate::{Code, RequestError};

/// Decides when the group limit check counts a user's groups on all shards: only if the user has at least `limit /
/// shards / FULL_COUNT_THRESHOLD_DIVISOR` groups on this shard. Nearly every user has fewer. Skipping the full count
/// matters because a thousand users can be added at once.
const FULL_COUNT_THRESHOLD_DIVISOR: u64 = 4;

impl Groups {
    /// Fails if joining the group would put any of these users over the limit on groups per user. Users who are already
    /// members always pass the check.
    pub(super) async fn check_group_quota(&self, group: ConversationId, users: &[UserId]) -> Result<(), RequestError> {
        self.core
            .check_shards_with_recheck(self.core.sequencer.shards(), || self.check_local_group_quota(group, users))
            .await
    }

    async fn check_local_group_quota(&self, group: ConversationId, users: &[UserId]) -> Result<(), RequestError> {
        let (most, shards) = (self.core.limits.user_groups, self.core.sequencer.shards());
        let few = most / (FULL_COUNT_THRESHOLD_DIVISOR * shards.len() as u64);
        let busy =
            self.core.shard_of(group).look(|state, _| non_members_with_many_groups(state, group, users, few)).await?;
        if busy.is_empty() {
            return Ok(());
        }
        let mut groups = vec![0_u64; busy.len()];
        for shard in shards {
            let count = |state: &StateView<'_>| {
                busy.iter().map(|user| current_groups_of_user(state, *user).len()).collect::<Vec<_>>()
            };
            let here = shard.look(|state, _| count(state)).await?;
            groups.iter_mut().zip(here).for_each(|(groups, here)| *groups += here as u64);
        }
        match busy.iter().zip(groups).find(|(_, groups)| *groups >= most) {
            None => Ok(()),
            Some((user, _)) => Err(RequestError::new(
                Code::LimitReached,
                format!("user {user} has reached the limit of {most} groups"),
            )),
        }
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
