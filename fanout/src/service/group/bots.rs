//! Extends a user's ban or mute to their bots.
//!
//! Invariant: a group's shard does not know who owns a bot. So whichever request comes second, the owner's ban or mute
//! or the bot's entry, looks at the other after its own change is stored, and acts before it is answered.

use logstore::id::{ConversationId, TimeMs, UserId};
use sequencer::state::{MemberRow, Role, SYSTEM_USER, StateView};
use sequencer::{GroupChange, GroupEdit, GroupEdited};

use super::Groups;
use crate::scheduling::concurrent::try_concurrently;
use crate::{Code, RequestError};

/// A bot and its owner.
#[derive(Clone, Copy)]
pub(in crate::service) struct OwnedBot {
    pub bot: UserId,
    pub owner: UserId,
}

impl Groups {
    /// The bots that these users own.
    pub(in crate::service) async fn bots_of(&self, owners: &[UserId]) -> Result<Vec<OwnedBot>, RequestError> {
        self.read_bots(owners, |state, owner| {
            let owned = state.user(owner).map_or(&[][..], |row| row.person().bots.owned());
            owned.iter().map(|&bot| OwnedBot { bot, owner }).collect()
        })
        .await
    }

    /// Those of these users who are bots.
    pub(in crate::service) async fn bots_among(&self, users: &[UserId]) -> Result<Vec<OwnedBot>, RequestError> {
        self.read_bots(users, |state, bot| {
            let known = state.user(bot).and_then(|row| row.person().bots.bot());
            Vec::from_iter(known.map(|known| OwnedBot { bot, owner: known.owner }))
        })
        .await
    }

    /// Few users have or are a bot, so they are first selected with one read for each shard.
    async fn read_bots(
        &self,
        users: &[UserId],
        bots: fn(&StateView<'_>, UserId) -> Vec<OwnedBot>,
    ) -> Result<Vec<OwnedBot>, RequestError> {
        let users = self.core.filter_users_by_account_state(users, |state, user| !bots(state, user).is_empty()).await?;
        let reads: Vec<_> = users.into_iter().map(|user| self.read_bots_at_home(user, bots)).collect();
        Ok(try_concurrently(reads).await?.concat())
    }

    async fn read_bots_at_home(
        &self,
        user: UserId,
        bots: fn(&StateView<'_>, UserId) -> Vec<OwnedBot>,
    ) -> Result<Vec<OwnedBot>, RequestError> {
        Ok(self.core.home_shard_of(user).read_linearizable(|state| bots(state, user)).await?)
    }

    /// Fails if a bot that is not a member yet has an owner who is banned or muted.
    pub(super) async fn check_bots_may_enter(
        &self,
        group: ConversationId,
        bots: &[OwnedBot],
    ) -> Result<(), RequestError> {
        let shard = self.core.shard_of(group);
        let now = shard.now();
        for &OwnedBot { bot, owner } in bots {
            let refusal = |state: &StateView<'_>| match () {
                () if role_of(state, group, bot).is_some() => None,
                () if state.ban(group, owner, now).is_some() => Some((Code::Banned, "banned from")),
                () => (now < mute_of(state, group, owner)).then_some((Code::Muted, "muted in")),
            };
            if let Some((code, how)) = shard.read_linearizable(refusal).await? {
                return Err(RequestError::new(code, format!("the owner of the bot {bot} is {how} this group")));
            }
        }
        Ok(())
    }

    /// Fails if a bot of these users has a role that a ban or mute cannot cover. `highest` is the highest role that it can.
    /// Returns whether `actor` is an admin of the group and any of the bots is a member.
    pub(super) async fn check_bots_are_covered(
        &self,
        (actor, group): (UserId, ConversationId),
        users: &[UserId],
        highest: Role,
    ) -> Result<bool, RequestError> {
        let mut has_bots = false;
        for OwnedBot { bot, owner } in self.bots_of(users).await? {
            // Anyone else learns nothing about the group, and is refused by the state machine.
            let role = |state: &StateView<'_>| {
                let is_admin =
                    actor == SYSTEM_USER || role_of(state, group, actor).is_some_and(|role| role != Role::Member);
                role_of(state, group, bot).filter(|_| is_admin)
            };
            let role = self.core.shard_of(group).read_linearizable(role).await?;
            has_bots |= role.is_some();
            let remedy = match role {
                Some(Role::Owner) => "owns the group: transfer the group first",
                Some(Role::Admin) if highest == Role::Member => "is an admin: make it an ordinary member first",
                _ => continue,
            };
            return Err(RequestError::new(Code::NotAllowed, format!("the bot {bot} of user {owner} {remedy}")));
        }
        Ok(has_bots)
    }

    /// Removes the bots whose owners are banned, and mutes the others for at least as long as their owners. A bot whose
    /// mute ends at `former_mute` was muted with its owner, so its mute is also shortened.
    pub(super) async fn treat_bots_like_owners(
        &self,
        group: ConversationId,
        bots: &[OwnedBot],
        former_mute: TimeMs,
    ) -> Result<(), RequestError> {
        let steps: Vec<_> = bots.iter().map(|bot| self.treat_bot_like_owner(group, *bot, former_mute)).collect();
        try_concurrently(steps).await.map(drop)
    }

    async fn treat_bot_like_owner(
        &self,
        group: ConversationId,
        OwnedBot { bot, owner }: OwnedBot,
        former_mute: TimeMs,
    ) -> Result<(), RequestError> {
        let (shard, request) = (self.core.shard_of(group), self.core.new_request_id());
        let now = shard.now();
        let look = |state: &StateView<'_>| {
            let mutes = [bot, owner].map(|user| mute_of(state, group, user));
            (role_of(state, group, bot), state.ban(group, owner, now).is_some(), mutes)
        };
        let (role, is_banned, [own, until]) = shard.read_linearizable(look).await?;
        if is_banned && matches!(role, Some(Role::Member | Role::Admin)) {
            return self.change(GroupChange::new(group, SYSTEM_USER, request, Vec::new(), vec![bot])).await.map(drop);
        }
        let is_longer = own.max(now) < until && role == Some(Role::Member);
        let is_shorter = until < own && own == former_mute && (role == Some(Role::Member) || until <= now);
        if is_longer || is_shorter {
            let what = GroupEdited::Muted { user: bot, until };
            let edit = GroupEdit { group, actor: SYSTEM_USER, request, checked_upto: 0, what, admins: Vec::new() };
            self.propose_mute(edit).await?;
        }
        Ok(())
    }
}

fn role_of(state: &StateView<'_>, group: ConversationId, user: UserId) -> Option<Role> {
    state.member(group, user).filter(|row| MemberRow::is_active(row)).map(|row| row.role)
}

/// The end of the user's own mute, whatever that of the whole group.
pub(super) fn mute_of(state: &StateView<'_>, group: ConversationId, user: UserId) -> TimeMs {
    let settings = state.conversation(group).and_then(|row| row.settings.as_ref());
    let muted = settings.and_then(|settings| settings.silenced.iter().find(|muted| muted.user == user));
    muted.map_or(TimeMs(0), |muted| muted.until)
}
