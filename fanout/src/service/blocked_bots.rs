//! Extends a user's block to the bots of the blocked user, from format level 12.
//!
//! Invariant: the shard of a user's account does not know who owns a bot. So a block looks for the owner's bots after it
//! is stored, and a bot's request looks for blocks of its owner before it reaches anyone. One of the two finds the other.

use std::collections::BTreeSet;

use logstore::id::{ConversationId, UserId};
use sequencer::state::StateView;
use sequencer::{Level, People};

use super::{Relations, ServiceContext, is_user_id};
use crate::RequestError;

impl Relations {
    /// Brings these users' blocked bots up to date. This finds the bots that have sent them no request since the block,
    /// and completes a block that was interrupted, imported or made below format level 12.
    pub async fn refresh_blocked_bots(&self, users: &[UserId]) -> Result<(), RequestError> {
        if self.core.sequencer.level() < Level::TWELFTH || self.core.sequencer.is_read_only() {
            return Ok(());
        }
        for &user in users {
            for owner in self.core.owners_with_outdated_bots(user).await? {
                match self.core.block_bots_like_owner(user, owner).await {
                    Err(fault) if fault.is_of_the_moment() => return Err(fault),
                    Err(fault) => tracing::debug!(%user, %fault, "cannot extend a block to bots"),
                    Ok(()) => {}
                }
            }
        }
        Ok(())
    }
}

impl ServiceContext {
    /// If `actor` is a bot, makes those of `users` block it who have blocked its owner.
    pub(super) async fn extend_blocks_to(&self, actor: UserId, users: &[UserId]) -> Result<(), RequestError> {
        let Some(owner) = self.owner_of_bot(actor).await? else { return Ok(()) };
        let is_due = |state: &StateView<'_>, user: UserId| {
            let person = state.user(user).map(|row| row.person());
            person.is_some_and(|person| person.blocks(owner) != person.blocked_bots.contains_key(&actor))
        };
        for user in Box::pin(self.filter_users_by_account_state(users, is_due)).await? {
            Box::pin(self.block_bots_like_owner(user, owner)).await?;
        }
        Ok(())
    }

    /// Makes `user` block the bots of `owner` if they have blocked the owner, and otherwise stop doing so.
    pub(super) async fn block_bots_like_owner(&self, user: UserId, owner: UserId) -> Result<(), RequestError> {
        if self.sequencer.level() < Level::TWELFTH {
            return Ok(());
        }
        // This comes before the list of the owner's bots, so that a bot which is missing from that list is gone for good.
        let stored = |state: &StateView<'_>| {
            let person = state.user(user)?.person();
            let bots = person.blocked_bots.iter().filter(|(_, of)| **of == owner).map(|(bot, _)| *bot);
            Some((person.blocks(owner), BTreeSet::from_iter(bots)))
        };
        let (is_blocked, stored) = self.home_shard_of(user).read_linearizable(stored).await?.unwrap_or_default();
        let wanted = if is_blocked { self.bots_owned_by(owner, user).await? } else { BTreeSet::new() };
        if wanted == stored {
            return Ok(());
        }
        let (added, removed) = (Vec::from_iter(&wanted - &stored), Vec::from_iter(&stored - &wanted));
        let directs = Vec::from_iter(added.iter().chain(&removed).map(|bot| ConversationId::direct(user, *bot)));
        self.propose_user_change(user, People::BlockBots { user, owner, is_blocked, added, removed }).await?;
        self.wait_for_effects(ConversationId::system(user), &directs).await
    }

    /// The users whom `user` has blocked without all their bots, or has unblocked without them.
    async fn owners_with_outdated_bots(&self, user: UserId) -> Result<BTreeSet<UserId>, RequestError> {
        let person = self.home_shard_of(user).look(|state| state.user(user)?.person.clone()).await?;
        let Some(person) = person else { return Ok(BTreeSet::new()) };
        let blocked = Vec::from_iter(person.contacts.iter().filter(|(_, one)| one.is_blocked).map(|(peer, _)| *peer));
        let owns_new_bot = |state: &StateView<'_>, owner: UserId| {
            let owned = state.user(owner)?.person().bots.owned();
            owned.iter().any(|bot| !person.blocked_bots.contains_key(bot)).then_some(owner)
        };
        let mut owners = BTreeSet::from_iter(self.map_users_on_home_shards(&blocked, owns_new_bot).await?);
        owners.extend(person.blocked_bots.values().filter(|owner| !person.blocks(**owner)));
        Ok(owners)
    }

    /// The bots of `owner`, without `except`.
    async fn bots_owned_by(&self, owner: UserId, except: UserId) -> Result<BTreeSet<UserId>, RequestError> {
        let owned = |state: &StateView<'_>| Some(state.user(owner)?.person().bots.owned().to_vec());
        let owned = self.home_shard_of(owner).read_linearizable(owned).await?;
        Ok(owned.into_iter().flatten().filter(|bot| *bot != except).collect())
    }

    pub(super) async fn owner_of_bot(&self, user: UserId) -> Result<Option<UserId>, RequestError> {
        if !is_user_id(user) || self.sequencer.level() < Level::TWELFTH {
            return Ok(None);
        }
        // An account without a password may be a bot of which this replica has not learned yet.
        let known = |state: &StateView<'_>| {
            let row = state.user(user)?;
            let owner = row.person().bots.bot().map(|bot| bot.owner);
            (owner.is_some() || !row.password_phc.is_empty()).then_some(owner)
        };
        Ok(self.find_with_retry_after_catch_up(self.home_shard_of(user), known).await?.flatten())
    }
}
