//! Removing a deleted account from its groups.

use logstore::id::UserId;
use sequencer::state::StateView;
use sequencer::{Command, GroupChange};

use super::quota::current_groups_of_user;
use super::{Groups, server_request_id};
use crate::{Code, RequestError};

impl Groups {
    /// Removes a user from all groups, and withdraws their invitations. A group that they owned gets a new owner, or
    /// becomes empty.
    pub(in crate::service) async fn leave_all_groups(&self, user: UserId) -> Result<(), RequestError> {
        for shard in self.core.sequencer.shards() {
            // Advance the shard's log time (the latest timestamp in its log), which does not change while the shard is
            // idle. The request ids below are derived from that time and must differ from earlier ids.
            self.core.execute(shard, Command::Probe).await?;
            self.withdraw_invitations(shard, user).await?;
            let leaves = shard.look(|state, _| changes_to_leave_groups(state, user)).await?;
            for leave in leaves {
                match self.propose_membership_change(leave).await {
                    // The user was removed in the meantime.
                    Err(fault) if fault.code == Code::NotMember => {}
                    left => drop(left?),
                }
            }
        }
        Ok(())
    }
}

fn changes_to_leave_groups(state: &StateView<'_>, user: UserId) -> Vec<GroupChange> {
    let (groups, request) = (current_groups_of_user(state, user).into_iter(), server_request_id(state.time(), user));
    groups.map(|group| GroupChange::new(group, user, request, Vec::new(), vec![user])).collect()
}
