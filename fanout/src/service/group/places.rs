//! How many groups a user may be in.
//!
//! His groups are spread over all shards, by their ids. What always holds: who has as many as he may is let into no other, except where he has
//! hardly any in the shard of that one; so he may have a quarter more, should they be spread as unevenly as can be.

use logstore::id::{ConversationId, ConversationName, UserId};
use sequencer::state::{Look, MemberRow};

use super::Groups;
use crate::{Code, Fault};

/// Who has less than this part of an even share of places in one shard is not counted in the others: that is nearly everybody, and a thousand
/// are added at a time.
const PART_OF_SHARE: u64 = 4;

impl Groups {
    /// Refuses if one of these is to come into a group and has no place for another one. Who is in it already has his place.
    pub(super) async fn check_places(&self, group: ConversationId, users: &[UserId]) -> Result<(), Fault> {
        self.core.confirmed_on(self.core.sequencer.shards(), || self.check_places_here(group, users)).await
    }

    async fn check_places_here(&self, group: ConversationId, users: &[UserId]) -> Result<(), Fault> {
        let (most, shards) = (self.core.limits.user_groups, self.core.sequencer.shards());
        let few = most / (PART_OF_SHARE * shards.len() as u64);
        let busy = self.core.shard_of(group).look(|state, _| newcomers_with(state, group, users, few)).await?;
        if busy.is_empty() {
            return Ok(());
        }
        let mut groups = vec![0_u64; busy.len()];
        for shard in shards {
            let count = |state: &Look<'_>| busy.iter().map(|user| groups_of(state, *user).len()).collect::<Vec<_>>();
            let here = shard.look(|state, _| count(state)).await?;
            groups.iter_mut().zip(here).for_each(|(groups, here)| *groups += here as u64);
        }
        match busy.iter().zip(groups).find(|(_, groups)| *groups >= most) {
            None => Ok(()),
            Some((user, _)) => Err(Fault::new(
                Code::LimitReached,
                format!("user {user} is in {most} groups, as many as anybody may be"),
            )),
        }
    }
}

/// Those of `users` who are not in a group yet and have so many places in its shard, some of which they may have left.
fn newcomers_with(state: &Look<'_>, group: ConversationId, users: &[UserId], places: u64) -> Vec<UserId> {
    let is_in = |user: UserId| state.member(group, user).is_some_and(MemberRow::is_active);
    let has_places = |user: UserId| state.places_of(user).iter().filter(|id| is_group(**id)).count() as u64 >= places;
    users.iter().copied().filter(|user| !is_in(*user) && has_places(*user)).collect()
}

/// The groups of a shard that a user is in.
pub(super) fn groups_of(state: &Look<'_>, user: UserId) -> Vec<ConversationId> {
    let rows = state.conversations_of(user).into_iter();
    let active = rows.filter(|(id, row)| is_group(*id) && row.is_active() && state.conversation(*id).is_some());
    active.map(|(id, _)| id).collect()
}

fn is_group(id: ConversationId) -> bool {
    matches!(id.name(), Some(ConversationName::Group(_)))
}
