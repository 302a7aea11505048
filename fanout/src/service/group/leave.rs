//! Removing a deleted account from its groups.

use logstore::id::UserId;
use sequencer::state::StateView;
use sequencer::{Command, GroupChange, ShardHandle};

use super::quota::current_groups_of_user;
use super::{Groups, server_request_id};
use crate::all_shards::on_all_shards;
use crate::outcome::accepted;
use crate::{Code, RequestError};

impl Groups {
    /// Removes a user from all groups, and withdraws their invitations. A group that they owned gets a new owner, or
    /// becomes empty.
    pub(in crate::service) async fn leave_all_groups(&self, user: UserId) -> Result<(), RequestError> {
        // Visit every shard, because the place index may lag and a group that is missed would keep the user.
        on_all_shards(&self.core.sequencer, |shard| self.leave_groups_on_shard(shard, user)).await.map(drop)
    }

    async fn leave_groups_on_shard(&self, shard: &ShardHandle, user: UserId) -> Result<(), RequestError> {
        // Advance the shard's log time (the latest timestamp in its log), which does not change while the shard is
        // idle. The request ids below are derived from that time and must differ from earlier ids.
        accepted(shard.execute(Command::Probe).await)?;
        self.withdraw_invitations(shard, user).await?;
        let leaves = shard.look(|state| changes_to_leave_groups(state, user)).await?;
        for leave in leaves {
            match self.propose_membership_change(leave).await {
                // The user was removed in the meantime.
                Err(fault) if fault.code == Code::NotMember => {}
                left => drop(left?),
            }
        }
        Ok(())
    }
}

fn changes_to_leave_groups(state: &StateView<'_>, user: UserId) -> Vec<GroupChange> {
    let (groups, request) = (current_groups_of_user(state, user).into_iter(), server_request_id(state.time(), user));
    groups.map(|group| GroupChange::new(group, user, request, Vec::new(), vec![user])).collect()
}
