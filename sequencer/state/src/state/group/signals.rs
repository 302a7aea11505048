//! Notifications ("signals") about group invitations and join requests, sent to the users who must respond and to the
//! users who await a response.
//!
//! Invariants: nobody is notified of their own action. Applying a command reads only the member rows that it names, so
//! a join request reaches only the admins that the proposing node listed in the command.

use logstore::id::{ConversationId, UserId};

use crate::row::{ConversationRow, GroupSettings, News, Pending, Role};
use crate::state::ShardState;
use crate::{Applied, Effect, GroupEdit, Refusal};

/// A notification to a user about a group.
pub(in crate::state) struct GroupNotification {
    news: News,
    user: UserId,
    by: UserId,
}

impl ShardState {
    /// Checks that the queues of messages to other shards (the outboxes) have room for all these notifications.
    pub(in crate::state) fn check_outbox_capacity_for_signals(
        &self,
        told: &[GroupNotification],
    ) -> Result<(), Refusal> {
        told.iter().try_for_each(|one| self.check_room(self.target(ConversationId::system(one.user))?))
    }

    pub(in crate::state) fn send_group_notifications(
        &mut self,
        told: Vec<GroupNotification>,
        group: ConversationId,
        name: &str,
        out: &mut Applied,
    ) {
        for GroupNotification { news, user, by } in told {
            let told = Effect::OfGroup { news, user, by, group, name: name.to_owned() };
            self.emit(ConversationId::system(user), told, out);
        }
    }

    /// The recipients of a join request: the owner and the admins.
    pub(in crate::state) fn join_approvers(&self, edit: &GroupEdit, owner: UserId) -> Vec<UserId> {
        let is_admin = |user: &UserId| {
            self.member(edit.group, *user).is_some_and(|row| row.is_active() && row.role == Role::Admin)
        };
        edit.admins.iter().copied().filter(is_admin).chain([owner]).collect()
    }
}

impl ConversationRow {
    /// Drops the notifications about accepted or declined invitations if the inviter has left the group. They would
    /// reveal the group's name and who joins it.
    pub(in crate::state) fn drop_signals_to_former_inviters(
        &self,
        mut told: Vec<GroupNotification>,
    ) -> Vec<GroupNotification> {
        told.retain(|signal| {
            let is_outcome = matches!(signal.news, News::InvitationAccepted | News::InvitationDeclined);
            !is_outcome || self.former_inviters().binary_search(&signal.user).is_err()
        });
        told
    }
}

/// Returns the notifications that a change to a group's settings causes. They go to newly invited users, to those who
/// can approve a new join request, to users whose join request was refused, and to inviters whose invitation was
/// declined.
pub(in crate::state) fn signals_for_edit(
    before: &GroupSettings,
    after: &GroupSettings,
    actor: UserId,
    deciders: &[UserId],
) -> Vec<GroupNotification> {
    let mut told = Vec::new();
    let mut tell = |news, user| told.push(GroupNotification { news, user, by: actor });
    for pending in &after.pending {
        match (pending.is_invited(), before.pending(pending.user)) {
            (true, was) if !was.is_some_and(Pending::is_invited) => tell(News::InvitedToGroup, pending.user),
            (false, None) => deciders.iter().for_each(|decider| tell(News::AskedToJoin, *decider)),
            _ => {}
        }
    }
    for over in before.pending.iter().filter(|pending| after.pending(pending.user).is_none()) {
        match (over.is_invited(), over.user == actor) {
            (true, true) => tell(News::InvitationDeclined, over.by),
            (false, false) => tell(News::NotLetIn, over.user),
            _ => {}
        }
    }
    told
}

/// The notifications that a membership change causes. They go to the users who invited the new members, and to new
/// members who had asked to join.
pub(in crate::state) fn signals_for_change(
    settings: Option<&GroupSettings>,
    joined: &[UserId],
    actor: UserId,
) -> Vec<GroupNotification> {
    let Some(settings) = settings else { return Vec::new() };
    let told = |pending: &Pending| {
        let Pending { user, by, .. } = *pending;
        if pending.is_invited() {
            (by != actor).then_some(GroupNotification { news: News::InvitationAccepted, user: by, by: user })
        } else {
            (user != actor).then_some(GroupNotification { news: News::LetIn, user, by: actor })
        }
    };
    joined.iter().filter_map(|user| settings.pending(*user)).filter_map(told).collect()
}

/// The notifications that a ban causes. They go to the banned users who had asked to join.
pub(super) fn signals_for_ban(
    settings: Option<&GroupSettings>,
    banned: &[UserId],
    actor: UserId,
) -> Vec<GroupNotification> {
    let Some(settings) = settings else { return Vec::new() };
    let requests = banned.iter().filter_map(|user| settings.pending(*user)).filter(|pending| !pending.is_invited());
    requests.map(|request| GroupNotification { news: News::NotLetIn, user: request.user, by: actor }).collect()
}
