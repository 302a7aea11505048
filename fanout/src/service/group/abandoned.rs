//! Handles the group invitations and join requests that deleted accounts leave behind.
//!
//! Invariants:
//!
//! - The invitations that a user sent are withdrawn when their account is deleted.
//! - There is no index of the groups in which a user has a pending invitation or join request. A deleted user's pending
//!   entry therefore stays in the group's row, hidden from readers, until the group reaches its limit on pending
//!   entries.

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::state::{GroupSettings, Pending, Role, StateView};
use sequencer::{GroupEdit, GroupEdited, ShardHandle};

use super::{Groups, server_request_id};
use crate::scheduling::concurrent::try_concurrently;
use crate::service::has_live_account;
use crate::{Code, RequestError};

impl Groups {
    /// Drops the entries of deleted users from a list of invitations and join requests.
    pub(super) async fn drop_pending_joins_of_deleted_users(
        &self,
        pending: &mut Vec<Pending>,
    ) -> Result<(), RequestError> {
        let mut deleted = self.select_deleted_users(pending.iter().map(|pending| pending.user).collect()).await?;
        deleted.sort_unstable();
        pending.retain(|pending| deleted.binary_search(&pending.user).is_err());
        Ok(())
    }

    /// Returns the users in `users` whose accounts have been deleted.
    pub(super) async fn select_deleted_users(&self, users: Vec<UserId>) -> Result<Vec<UserId>, RequestError> {
        self.core.filter_users_by_account_state(&users, |state, user| !has_live_account(state, user)).await
    }

    /// Proposes an invitation or join request. If the group already has too many of them pending, removes those that
    /// belong to deleted users and tries again.
    pub(super) async fn propose_invitation_or_join_request(&self, edit: GroupEdit) -> Result<SeqId, RequestError> {
        match self.propose_edit(edit.clone()).await {
            Err(fault) if fault.code == Code::Banned => {
                let users = if edit.what == GroupEdited::Asked { &[edit.actor][..] } else { edit.what.users() };
                Err(self.ban_error_or(fault, edit.actor, edit.group, users).await)
            }
            Err(fault) if fault.code == Code::LimitReached => {
                match self.remove_deleted_users_entries(edit.group).await? {
                    0 => Err(fault),
                    _ => self.propose_edit(edit).await,
                }
            }
            result => result,
        }
    }

    /// Cancels a group's pending invitations and join requests for users whose accounts were deleted. Each is cancelled
    /// in that user's name. Returns how many were cancelled.
    async fn remove_deleted_users_entries(&self, group: ConversationId) -> Result<usize, RequestError> {
        let shard = self.core.shard_of(group);
        let users = |state: &StateView<'_>| pending_joins(state, group).iter().map(|pending| pending.user).collect();
        let users: Vec<UserId> = shard.look(users).await?;
        let deleted = self.select_deleted_users(users).await?;
        for &user in &deleted {
            self.cancel_pending_joins(group, user, vec![user]).await?;
        }
        Ok(deleted.len())
    }

    /// Withdraws the invitations that a user sent to the groups of one shard, including groups that they have left.
    pub(super) async fn withdraw_invitations(&self, shard: &ShardHandle, user: UserId) -> Result<(), RequestError> {
        let sent = |state: &StateView<'_>| {
            let groups = state.places_of(user).into_iter();
            groups.filter_map(|group| pending_invitations_sent_by(state, group, user)).collect::<Vec<_>>()
        };
        let sent = shard.look(sent).await?;
        let withdrawals: Vec<_> =
            sent.into_iter().map(|(group, actor, invited)| self.cancel_pending_joins(group, actor, invited)).collect();
        try_concurrently(withdrawals).await.map(drop)
    }

    /// Cancels the pending invitations and join requests of `users`, which must not be empty.
    async fn cancel_pending_joins(
        &self,
        group: ConversationId,
        actor: UserId,
        users: Vec<UserId>,
    ) -> Result<(), RequestError> {
        let request = server_request_id(self.core.shard_of(group).now(), users[0]);
        let what = GroupEdited::Declined(users);
        match self.propose_edit(GroupEdit { group, actor, request, checked_upto: 0, what, admins: Vec::new() }).await {
            // Ignore a permanent refusal: the group was dissolved or its owner changed in the meantime. The account
            // deletion job repeats this cleanup later.
            Err(fault) if fault.retry_after.is_zero() && fault.code != Code::Internal => Ok(()),
            ended => ended.map(drop),
        }
    }
}

/// Returns a group's settings, or `None` if the group has no members. Nobody can join an empty group, so any
/// invitations or join requests left in its settings no longer count.
pub(super) fn settings_if_group_has_members<'a>(
    state: &StateView<'a>,
    group: ConversationId,
) -> Option<&'a GroupSettings> {
    let row = state.conversation(group)?;
    row.settings.as_deref().filter(|_| row.group.as_ref().is_some_and(|group| group.member_count > 0))
}

fn pending_joins<'a>(state: &StateView<'a>, group: ConversationId) -> &'a [Pending] {
    settings_if_group_has_members(state, group).map_or(&[], |settings| &settings.pending)
}

/// Finds the pending invitations to `group` that `user` sent. Returns the group, the user in whose name to cancel them,
/// and the invited users. Only admins can cancel other users' invitations, so the group's owner cancels them if `user`
/// is not an admin.
fn pending_invitations_sent_by(
    state: &StateView<'_>,
    group: ConversationId,
    user: UserId,
) -> Option<(ConversationId, UserId, Vec<UserId>)> {
    let sent = pending_joins(state, group).iter().filter(|pending| pending.by == user && pending.is_invited());
    let invited: Vec<UserId> = sent.map(|pending| pending.user).collect();
    if invited.is_empty() {
        return None;
    }
    let owner = state.conversation(group)?.group.as_ref()?.owner;
    let is_admin = state.member(group, user).is_some_and(|row| row.role == Role::Admin);
    Some((group, if is_admin { user } else { owner }, invited))
}
