//! Joining a group without being added: because it is open, by invitation, or by a request that an admin approves.
//!
//! Invariant: a join is an ordinary membership change, which the shard's state machine authorizes. The checks here only
//! select which change to propose.

use logstore::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::{MemberRow, Pending, Role, SYSTEM_USER, StateView};
use sequencer::{GroupChange, GroupEdit, GroupEdited, Level, LinkId};

use super::ban::check_not_banned;
use super::settings::{GroupInfo, info};
use super::{Groups, check_is_group_id, check_request_id, current_members_after};
use crate::service::{has_live_account, no_such_conversation, not_member_error};
use crate::{Code, RequestError};

/// Maximum number of admins notified of a join request. The others find it in the group's log.
const ADMINS_NOTIFIED_MAX: usize = 16;
/// In a group with more members than this, only the owner is notified of a join request, because a stranger's request
/// does not justify scanning so many members for admins.
const ADMIN_SEARCH_MEMBERS_MAX: u32 = 10_000;

impl Groups {
    /// Joins the group if it admits the user, and otherwise requests to join. Returns the record's seq_id and whether
    /// the user is now a member. If they already are one, or have already asked, no record is written.
    pub async fn join(
        &self,
        user: UserId,
        group: ConversationId,
        request: ClientMsgId,
    ) -> Result<(SeqId, bool), RequestError> {
        check_request_id(request)?;
        match self.join_or_ask(user, group, request).await {
            Err(fault) if fault.code == Code::IdempotencyConflict => {
                self.answer_repeated_join(user, group, request).await
            }
            answer => answer,
        }
    }

    /// Answers a join whose id the shard already knows. The command depends on the user's standing, so a retry may
    /// conflict with its own first attempt. This proposes both commands, and the shard applies neither again.
    async fn answer_repeated_join(
        &self,
        user: UserId,
        group: ConversationId,
        request: ClientMsgId,
    ) -> Result<(SeqId, bool), RequestError> {
        match self.change(GroupChange::new(group, user, request, vec![user], Vec::new())).await {
            Err(fault) if fault.code == Code::IdempotencyConflict => {
                self.propose_edit(join_request(user, group, request, Vec::new())).await.map(|seq| (seq, false))
            }
            answer => answer.map(|(seq, ..)| (seq, true)),
        }
    }

    async fn join_or_ask(
        &self,
        user: UserId,
        group: ConversationId,
        request: ClientMsgId,
    ) -> Result<(SeqId, bool), RequestError> {
        let known = self.info_for_joining(user, group).await?;
        if known.role.is_some() {
            return self.remember_join_of_member(user, group, request).await.map(|()| (SeqId(0), true));
        }
        if known.settings.lets_in(user) {
            return match self.add_consenting_members(user, group, vec![user], request).await {
                Err(fault) if fault.code == Code::NotAllowed => {
                    // Another of the user's devices may have joined first.
                    self.info_for_joining(user, group).await?.role.ok_or(fault)?;
                    self.remember_join_of_member(user, group, request).await.map(|()| (SeqId(0), true))
                }
                answer => answer.map(|(seq, joined)| (seq, seq == SeqId(0) || joined == [user])),
            };
        }
        self.core.check_signal_rate(user).await?;
        let admins = match known.settings.pending(user) {
            None => self.admins_to_notify(group, known.member_count).await?,
            Some(_) => Vec::new(),
        };
        self.core.extend_blocks_to(user, &admins).await?;
        self.propose_invitation_or_join_request(join_request(user, group, request, admins))
            .await
            .map(|seq| (seq, false))
    }

    /// Makes the shard remember that a member asked to join, so that a late retry cannot bring them back once they have
    /// left. A permanent refusal is ignored, because the request changes nothing either way.
    pub(super) async fn remember_join_of_member(
        &self,
        user: UserId,
        group: ConversationId,
        request: ClientMsgId,
    ) -> Result<(), RequestError> {
        if self.core.shard_of(group).level() < Level::ELEVENTH {
            return Ok(());
        }
        // No group has this link, so it admits only a member.
        let link = Some(LinkId(0));
        match self.change(GroupChange { link, ..GroupChange::new(group, user, request, vec![user], Vec::new()) }).await
        {
            Err(fault) if !fault.retry_after.is_zero() => Err(fault),
            _ => Ok(()),
        }
    }

    /// Returns the details of a group that the user wants to join. A banned user is told of the ban, even by a group that
    /// they cannot see.
    async fn info_for_joining(&self, user: UserId, group: ConversationId) -> Result<GroupInfo, RequestError> {
        check_is_group_id(group)?;
        let shard = self.core.shard_of(group);
        let now = shard.now();
        let look = |state: &StateView<'_>| {
            let known = info(state, user, group, now);
            if known.as_ref().is_none_or(|known| known.role.is_none()) {
                check_not_banned(state, user, group, &[user], now)?;
            }
            known.ok_or_else(no_such_conversation)
        };
        shard.read_linearizable(look).await?
    }

    /// The admins to notify of a join request.
    async fn admins_to_notify(&self, group: ConversationId, member_count: u32) -> Result<Vec<UserId>, RequestError> {
        let (mut admins, mut next) = (Vec::new(), (member_count <= ADMIN_SEARCH_MEMBERS_MAX).then_some(UserId(0)));
        while let Some(after) = next.filter(|_| admins.len() < ADMINS_NOTIFIED_MAX) {
            let run = self.core.shard_of(group).look(|state| current_members_after(state, group, after)).await?;
            let found = run.members.into_iter().filter(|(_, role, _)| *role == Role::Admin);
            admins.extend(found.map(|(user, ..)| user));
            next = run.next_after;
        }
        admins.truncate(ADMINS_NOTIFIED_MAX);
        Ok(admins)
    }

    /// Accepts or declines an invitation. Declining also withdraws the user's own join request.
    pub async fn answer(
        &self,
        user: UserId,
        group: ConversationId,
        accept: bool,
        request: ClientMsgId,
    ) -> Result<(SeqId, bool), RequestError> {
        if !accept {
            return self.edit(user, group, GroupEdited::Declined(vec![user]), request).await.map(|seq| (seq, false));
        }
        let known = self.info_for_joining(user, group).await?;
        if known.role.is_none() && !known.settings.pending(user).is_some_and(Pending::is_invited) {
            return Err(RequestError::new(Code::NotPending, "you have no pending invitation to this group"));
        }
        self.join(user, group, request).await
    }

    /// Approves or declines join requests. Returns the record's seq_id and the users who joined.
    pub async fn approve(
        &self,
        actor: UserId,
        group: ConversationId,
        users: Vec<UserId>,
        accept: bool,
        request: ClientMsgId,
    ) -> Result<(SeqId, Vec<UserId>), RequestError> {
        if !accept {
            return self.edit(actor, group, GroupEdited::Declined(users), request).await.map(|seq| (seq, Vec::new()));
        }
        check_is_group_id(group)?;
        self.check_users_per_change(users.len())?;
        let shard = self.core.shard_of(group);
        let now = shard.now();
        shard.read_linearizable(|state| check_join_requests(state, actor, group, &users, now)).await??;
        if let Some(user) =
            self.core.filter_users_by_account_state(&users, |state, user| !has_live_account(state, user)).await?.first()
        {
            return Err(RequestError::new(
                Code::NotPending,
                format!("user {user} asked to join, but the account no longer exists"),
            ));
        }
        self.add_consenting_members(actor, group, users, request).await
    }
}

fn join_request(user: UserId, group: ConversationId, request: ClientMsgId, admins: Vec<UserId>) -> GroupEdit {
    GroupEdit { group, actor: user, request, checked_upto: 0, what: GroupEdited::Asked, admins }
}

/// Checks that the actor may approve join requests and that all the users have asked to join. Current members also
/// pass, since an earlier attempt may have admitted them.
fn check_join_requests(
    state: &StateView<'_>,
    actor: UserId,
    group: ConversationId,
    users: &[UserId],
    now: TimeMs,
) -> Result<(), RequestError> {
    let known = info(state, actor, group, state.time()).ok_or_else(no_such_conversation)?;
    let is_in = |user: UserId| state.member(group, user).is_some_and(MemberRow::is_active);
    match known.role {
        Some(Role::Owner | Role::Admin) => {}
        Some(Role::Member) => {
            return Err(RequestError::new(Code::NotAllowed, "only the owner and admins can decide join requests"));
        }
        None if actor == SYSTEM_USER => {}
        None => return Err(not_member_error()),
    }
    check_not_banned(state, actor, group, users, now)?;
    let has_asked = |user: UserId| known.settings.pending(user).is_some_and(|pending| !pending.is_invited());
    match users.iter().find(|user| !has_asked(**user) && !is_in(**user)) {
        Some(user) => Err(RequestError::new(Code::NotPending, format!("user {user} has not asked to join"))),
        None => Ok(()),
    }
}
