//! Removing a deleted account from its groups. Many leaves are proposed at once, so that they share log entries and syncs.

use logstore::id::UserId;
use sequencer::state::StateView;
use sequencer::{Command, GroupChange, ShardHandle};

use super::quota::current_groups_of_user;
use super::{Groups, server_request_id};
use crate::all_shards::on_all_shards;
use crate::outcome::accepted;
use crate::scheduling::concurrent::try_concurrently;
use crate::{Code, RequestError};

impl Groups {
    /// Removes a user from all groups, and withdraws their invitations. A group that they owned gets a new owner, or
    /// becomes empty.
    pub(in crate::service) async fn leave_all_groups(&self, user: UserId, was_bot: bool) -> Result<(), RequestError> {
        // Visit every shard, because the place index may lag and a group that is missed would keep the user.
        on_all_shards(&self.core.sequencer, |shard| self.leave_groups_on_shard(shard, user, was_bot)).await.map(drop)
    }

    async fn leave_groups_on_shard(
        &self,
        shard: &ShardHandle,
        user: UserId,
        was_bot: bool,
    ) -> Result<(), RequestError> {
        // Advance the shard's log time (the latest timestamp in its log), which does not change while the shard is
        // idle. The request ids below are derived from that time and must differ from earlier ids.
        accepted(shard.execute(Command::Probe).await)?;
        self.withdraw_invitations(shard, user).await?;
        let leaves = shard.look(|state| changes_to_leave_groups(state, user)).await?;
        let leaves: Vec<_> = leaves.into_iter().map(|leave| self.leave_unless_removed(leave, was_bot)).collect();
        try_concurrently(leaves).await.map(drop)
    }

    async fn leave_unless_removed(&self, leave: GroupChange, was_bot: bool) -> Result<(), RequestError> {
        match self.propose_departure(leave, was_bot).await {
            Err(fault) if fault.code == Code::NotMember => Ok(()),
            left => left.map(drop),
        }
    }
}

fn changes_to_leave_groups(state: &StateView<'_>, user: UserId) -> Vec<GroupChange> {
    let (groups, request) = (current_groups_of_user(state, user).into_iter(), server_request_id(state.time(), user));
    groups.map(|group| GroupChange::new(group, user, request, Vec::new(), vec![user])).collect()
}
