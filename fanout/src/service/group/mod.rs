//! Groups and their members.

mod abandoned;
mod announcement;
mod ban;
mod bot_recovery;
mod bots;
mod dissolve;
mod join;
mod leave;
mod lifetime;
mod link;
mod mute;
mod pending;
mod pin;
mod quota;
mod room;
mod settings;
mod succession;

use std::sync::Arc;

use logstore::id::{ClientMsgId, ConversationId, ConversationName, SeqId, TimeMs, UserId};
use sequencer::state::{GroupSettings, MemberRow, MembersAfter, Role, SYSTEM_USER, StateView};
use sequencer::{Command, GroupChange, Outcome};
use skein_model::FIXED_LIMITS;

use super::account::unexpected_outcome_error;
use super::text_check::TextField;
use super::{
    ServiceContext, check_request_id, has_live_account, is_user_id, name, no_such_conversation, not_member_error,
};
use crate::{Code, RequestError};

pub use announcement::ConfirmedPage;
pub use ban::BansPage;
pub(super) use ban::check_not_banned;
pub(super) use bot_recovery::run_bot_recovery;
pub(super) use bots::OwnedBot;
pub(super) use dissolve::finish_dissolution;
pub use link::NewLink;
pub use pending::Unanswered;
pub(super) use quota::CountGroups;
pub use settings::GroupInfo;
pub(super) use settings::info;

/// A page of a group's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembersPage {
    /// The (user, role, seq_id at which they joined) of each member, in order of user id.
    pub members: Vec<(UserId, Role, SeqId)>,
    /// The group nicknames of the members who have one, in order of user id.
    pub nicknames: Vec<(UserId, String)>,
    /// The application-defined data of the members who have any, in order of user id.
    #[doc(hidden)]
    pub extras: Vec<(UserId, String)>,
    /// The next page's cursor, or `None` if this is the last page.
    pub next_after: Option<UserId>,
    /// Current number of members.
    pub member_count: u32,
}

/// The group service.
pub struct Groups {
    core: Arc<ServiceContext>,
}

/// The default and maximum number of members per page. A page of the maximum size makes a response of about 26 KiB,
/// plus the nicknames and application-defined data.
const PAGE_MEMBERS_DEFAULT: usize = 200;
pub(super) const PAGE_MEMBERS_MAX: usize = FIXED_LIMITS.page_members;

impl Groups {
    pub(super) fn new(core: Arc<ServiceContext>) -> Groups {
        Groups { core }
    }

    /// Creates a group. A retry with the same request id returns the same group. Returns the group, the seq_id of its
    /// first record, and its members.
    pub async fn create(
        &self,
        creator: UserId,
        name: &str,
        members: Vec<UserId>,
        request: ClientMsgId,
    ) -> Result<(ConversationId, SeqId, Vec<UserId>), RequestError> {
        self.create_with_extra(creator, name, "", members, request).await
    }

    /// Like `create`, for a group with application-defined data.
    #[doc(hidden)]
    pub async fn create_with_extra(
        &self,
        creator: UserId,
        name: &str,
        extra: &str,
        members: Vec<UserId>,
        request: ClientMsgId,
    ) -> Result<(ConversationId, SeqId, Vec<UserId>), RequestError> {
        check_request_id(request)?;
        name::check_title(name, &self.core.limits)?;
        settings::check_extra(extra, GroupSettings::EXTRA_BYTES_MAX)?;
        self.core.check_member_addition_rate(creator).await?;
        self.check_actor_may_add(creator, &members).await?;
        self.check_member_limit(0, members.len() + 1)?;
        let group = derive_group_id(creator, request);
        self.check_group_quota(group, &[&members[..], &[creator]].concat()).await?;
        let texts = [(TextField::GroupName, name.as_bytes()), (TextField::GroupExtra, extra.as_bytes())];
        self.check_new_group_with_hook(creator, group, &texts).await?;
        let (name, extra) = (name.to_owned(), extra.to_owned());
        let create = match extra.is_empty() {
            true => Command::GroupCreate { group, creator, request, name, members },
            false => Command::GroupCreateWithExtra { group, creator, request, name, members, extra },
        };
        match self.core.execute(self.core.shard_of(group), create).await? {
            Outcome::Group { seq, added, .. } => {
                self.core.wait_until_indexed(group, &[&added[..], &[creator]].concat()).await;
                Ok((group, seq, added))
            }
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Runs the pre-send hook on a new group's texts. Its verdict does not count if the group exists, because the
    /// request is then a retry and stores nothing.
    async fn check_new_group_with_hook(
        &self,
        creator: UserId,
        group: ConversationId,
        texts: &[(TextField, &[u8])],
    ) -> Result<(), RequestError> {
        let Err(fault) = self.core.check_texts(creator, Some(group), texts).await else { return Ok(()) };
        let exists = |state: &StateView<'_>| state.conversation(group).is_some_and(|row| row.group.is_some());
        if self.core.shard_of(group).read_linearizable(exists).await? { Ok(()) } else { Err(fault) }
    }

    /// Adds members. Returns the record's seq_id and the users added, or 0 and an empty list if all were already
    /// members.
    pub async fn add(
        &self,
        actor: UserId,
        group: ConversationId,
        users: Vec<UserId>,
        request: ClientMsgId,
    ) -> Result<(SeqId, Vec<UserId>), RequestError> {
        self.core.check_member_addition_rate(actor).await?;
        self.check_actor_may_add(actor, &users).await?;
        self.add_consenting_members(actor, group, users, request).await
    }

    /// Adds members who have agreed to join.
    async fn add_consenting_members(
        &self,
        actor: UserId,
        group: ConversationId,
        users: Vec<UserId>,
        request: ClientMsgId,
    ) -> Result<(SeqId, Vec<UserId>), RequestError> {
        self.propose_member_addition(GroupChange::new(group, actor, request, users, Vec::new())).await
    }

    /// Proposes a change that adds members, if the limits allow it.
    async fn propose_member_addition(&self, change: GroupChange) -> Result<(SeqId, Vec<UserId>), RequestError> {
        let group = change.group;
        check_is_group_id(group)?;
        let has_room = |state: &StateView<'_>| {
            self.check_member_limit(
                member_count_of(state, group) as usize,
                count_new_members(state, group, &change.add),
            )
        };
        self.core.check_state_with_fresh_retry(self.core.shard_of(group), has_room).await?;
        self.check_group_quota(group, &change.add).await?;
        let bots = self.bots_among(&change.add).await?;
        self.check_bots_may_enter(group, &bots).await?;
        self.core.check_encrypted_joins(group, &change.add).await?;
        // Other requests may be adding members concurrently, so the state machine checks the limit again when it
        // applies the change.
        let members_max = u32::try_from(self.core.limits.group_members).unwrap_or(u32::MAX);
        let (seq, added, _) = match self.change(GroupChange { members_max, ..change.clone() }).await {
            Err(fault) if fault.code == Code::Banned => {
                return Err(self.ban_error_or(fault, change.actor, group, &change.add).await);
            }
            changed => changed?,
        };
        self.treat_bots_like_owners(group, &bots, TimeMs(0)).await?;
        self.core.wait_until_indexed(group, &added).await;
        Ok((seq, added))
    }

    /// Removes members.
    pub async fn remove(
        &self,
        actor: UserId,
        group: ConversationId,
        users: Vec<UserId>,
        request: ClientMsgId,
    ) -> Result<(SeqId, Vec<UserId>), RequestError> {
        self.check_users_per_change(users.len())?;
        check_is_group_id(group)?;
        let change = GroupChange::new(group, actor, request, Vec::new(), users);
        match self.change(change).await {
            Err(fault) if actor == SYSTEM_USER && fault.code == Code::NotAllowed => {
                Err(RequestError::new(fault.code, "the owner cannot be removed: transfer the group first"))
            }
            changed => changed.map(|(seq, _, removed)| (seq, removed)),
        }
    }

    /// Leaves a group.
    pub async fn leave(
        &self,
        user: UserId,
        group: ConversationId,
        request: ClientMsgId,
    ) -> Result<SeqId, RequestError> {
        check_is_group_id(group)?;
        let change = GroupChange::new(group, user, request, Vec::new(), vec![user]);
        self.change(change).await.map(|(seq, ..)| seq)
    }

    /// Lists a page of the group's current members, optionally only those with one role. Only a member may list them.
    pub async fn members(
        &self,
        reader: UserId,
        group: ConversationId,
        role: Option<Role>,
        after: Option<UserId>,
        limit: usize,
    ) -> Result<MembersPage, RequestError> {
        check_is_group_id(group)?;
        let limit = if limit == 0 { PAGE_MEMBERS_DEFAULT } else { limit.min(PAGE_MEMBERS_MAX) };
        let shard = self.core.shard_of(group);
        let member_count = shard.read_linearizable(|state| visible_member_count(state, reader, group)).await??;
        let (mut members, mut next) = (Vec::new(), Some(after.unwrap_or_default()));
        while let Some(after) = next.filter(|_| members.len() <= limit) {
            let run = shard.look(|state| current_members_after(state, group, after)).await?;
            members.extend(run.members.into_iter().filter(|(_, has, _)| role.is_none_or(|role| role == *has)));
            next = run.next_after;
        }
        let mut page = build_members_page(members, limit, member_count);
        let texts = |state: &StateView<'_>| {
            let nicknames = member_texts(state, group, &page.members, MemberRow::nickname);
            (nicknames, member_texts(state, group, &page.members, MemberRow::extra))
        };
        (page.nicknames, page.extras) = shard.look(texts).await?;
        Ok(page)
    }

    async fn change(&self, change: GroupChange) -> Result<(SeqId, Vec<UserId>, Vec<UserId>), RequestError> {
        check_request_id(change.request)?;
        match self.propose_membership_change(change).await? {
            Outcome::Group { seq, added, removed } => Ok((seq, added, removed)),
            Outcome::Done => Ok((SeqId(0), Vec::new(), Vec::new())),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Checks that all the users exist and that the actor may write to them, which is required to add or invite them.
    /// The error does not reveal whether the cause is a block.
    async fn check_actor_may_add(&self, actor: UserId, users: &[UserId]) -> Result<(), RequestError> {
        self.check_users_per_change(users.len())?;
        self.core.extend_blocks_to(actor, users).await?;
        let refuses = |state: &StateView<'_>, user: UserId| {
            user != actor && actor != SYSTEM_USER && state.user(user).is_some_and(|row| !row.person().admits(actor))
        };
        let out = self
            .core
            .filter_users_by_account_state(users, |state, user| !has_live_account(state, user) || refuses(state, user))
            .await?;
        let no_user = users.iter().copied().find(|user| !is_user_id(*user));
        let missing =
            self.core.filter_users_by_account_state(&out, |state, user| !has_live_account(state, user)).await?;
        match (no_user.or(missing.first().copied()), out.first()) {
            (Some(user), _) => Err(RequestError::new(Code::NoSuchUser, format!("no such user: {user}"))),
            (None, Some(user)) => Err(RequestError::new(
                Code::NotAllowed,
                format!("the privacy settings of user {user} do not allow you to add them"),
            )),
            (None, None) => Ok(()),
        }
    }

    fn check_users_per_change(&self, users: usize) -> Result<(), RequestError> {
        let most = self.core.limits.change_users;
        let fits = users as u64 <= most;
        fits.then_some(())
            .ok_or_else(|| RequestError::new(Code::TooMany, format!("too many users: at most {most} per change")))
    }

    /// Checks that adding `more` new members keeps a group within the member limit. A request that adds nobody new
    /// passes even if the group is full, because it may be a retry.
    fn check_member_limit(&self, members: usize, more: usize) -> Result<(), RequestError> {
        let most = self.core.limits.group_members;
        let fits = more == 0 || (members + more) as u64 <= most;
        fits.then_some(())
            .ok_or_else(|| RequestError::new(Code::LimitReached, format!("a group can have at most {most} members")))
    }
}

/// Derives a new group's id from 62 bits of a hash of the creator and the request id. A retry therefore gets the same
/// id, and nobody can guess the id of another user's group.
fn derive_group_id(creator: UserId, request: ClientMsgId) -> ConversationId {
    let mut hasher = blake3::Hasher::new_derive_key("skein group 1");
    hasher.update(&creator.0.to_le_bytes()).update(&request.0.to_le_bytes());
    let mut number = [0; 8];
    hasher.finalize_xof().fill(&mut number);
    ConversationId::group(u64::from_le_bytes(number) & (ConversationId::ID_LIMIT - 1))
}

/// Derives the request id for a group change that the server itself initiates, from the current time and the affected
/// user.
pub(super) fn server_request_id(now: TimeMs, about: UserId) -> ClientMsgId {
    ClientMsgId(u128::from(now.0) << 80 | 7 << 76 | 2 << 62 | u128::from(about.0))
}

fn check_is_group_id(id: ConversationId) -> Result<(), RequestError> {
    match id.name() {
        Some(ConversationName::Group(_)) => Ok(()),
        _ => Err(RequestError::new(Code::NoSuchConversation, "no such group")),
    }
}

/// The member count, if the reader may see it.
fn visible_member_count(state: &StateView<'_>, reader: UserId, group: ConversationId) -> Result<u32, RequestError> {
    if reader == SYSTEM_USER {
        return state.conversation(group).map(|_| member_count_of(state, group)).ok_or_else(no_such_conversation);
    }
    let row = state.member(group, reader).ok_or_else(no_such_conversation)?;
    if row.is_active() { Ok(member_count_of(state, group)) } else { Err(not_member_error()) }
}

/// Number of member rows read under one lock.
const ROWS_PER_READ: usize = 1024;

/// A batch of a group's members, and the cursor for reading the next batch.
pub(super) struct MemberBatch {
    pub members: Vec<(UserId, Role, SeqId)>,
    pub next_after: Option<UserId>,
}

pub(super) fn current_members_after(state: &StateView<'_>, group: ConversationId, after: UserId) -> MemberBatch {
    let MembersAfter { users, next_after } = state.members_after(group, after, ROWS_PER_READ);
    let rows = users.into_iter().filter_map(|user| Some((user, state.member(group, user)?)));
    let active = rows.filter(|(_, row)| row.is_active());
    let joined = |row: &MemberRow| row.intervals.last().map_or(SeqId(0), |i| i.join);
    MemberBatch { members: active.map(|(user, row)| (user, row.role, joined(row))).collect(), next_after }
}

fn build_members_page(mut members: Vec<(UserId, Role, SeqId)>, limit: usize, member_count: u32) -> MembersPage {
    let more = members.len() > limit;
    members.truncate(limit);
    let next_after = members.last().filter(|_| more).map(|(user, ..)| *user);
    MembersPage { members, nicknames: Vec::new(), extras: Vec::new(), next_after, member_count }
}

/// The text in one field of these members' rows, for each member who has one.
fn member_texts(
    state: &StateView<'_>,
    group: ConversationId,
    members: &[(UserId, Role, SeqId)],
    field: fn(&MemberRow) -> &str,
) -> Vec<(UserId, String)> {
    let rows = members.iter().filter_map(|(user, ..)| Some((*user, field(state.member(group, *user)?))));
    rows.filter(|(_, text)| !text.is_empty()).map(|(user, text)| (user, text.to_owned())).collect()
}

fn member_count_of(state: &StateView<'_>, group: ConversationId) -> u32 {
    state.conversation(group).and_then(|row| row.group.as_ref()).map_or(0, |g| g.member_count)
}

/// Number of these users who are not members yet.
fn count_new_members(state: &StateView<'_>, group: ConversationId, users: &[UserId]) -> usize {
    users.iter().filter(|user| !state.member(group, **user).is_some_and(MemberRow::is_active)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_id_depends_on_creator_and_request() {
        let request = ClientMsgId(7);
        assert_eq!(derive_group_id(UserId(1), request), derive_group_id(UserId(1), request));
        assert_ne!(derive_group_id(UserId(1), request), derive_group_id(UserId(2), request));
        assert_ne!(derive_group_id(UserId(1), request), derive_group_id(UserId(1), ClientMsgId(8)));
        assert_eq!(check_is_group_id(derive_group_id(UserId(1), request)), Ok(()));
    }
}
