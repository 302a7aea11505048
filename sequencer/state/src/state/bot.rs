//! Bots: accounts that are owned by a user and driven by programs with API keys.
//!
//! Invariants: a bot has no password. It has one owner, and is listed in that owner's row. It can act only while the
//! owner's account can. API keys are stored as hashes, and revoking a key signs out everyone who used it.

use logstore::id::{ConversationId, UserId};

use super::ShardState;
use crate::command::BotStep;
use crate::row::{AccountStatus, Bot, BotKey, Bots, is_valid_user_id};
use crate::{Applied, Effect, Level, Outcome, Refusal};

impl ShardState {
    pub(super) fn apply_bot_command(&mut self, step: BotStep, out: &mut Applied) -> Result<Outcome, Refusal> {
        match step {
            BotStep::Own { owner, bot, most } => self.add_owned_bot(owner, bot, most, out),
            BotStep::AddKey { bot, by, key } => self.add_api_key(bot, by, key, out),
            BotStep::DropKey { bot, by, key } => self.revoke_api_key(bot, by, key, out),
        }
    }

    fn add_owned_bot(&mut self, owner: UserId, bot: UserId, most: u32, out: &mut Applied) -> Result<Outcome, Refusal> {
        let person = self.account(owner)?.person();
        let (mut bots, rests) = (person.bots.owned().to_vec(), person.standing != AccountStatus::Good);
        match () {
            () if !is_valid_user_id(bot) || bot == owner => return Err(Refusal::NoSuchUser),
            () if person.bots.bot().is_some() => return Err(Refusal::NotAllowed),
            // If the owner already has this bot, the request is a retry. It succeeds even if the limit on bots has been
            // reached since.
            () if bots.contains(&bot) => return Ok(Outcome::Done),
            () if bots.len() >= Bots::OWNED_MAX.min(most as usize) => return Err(Refusal::LimitReached),
            () => bots.push(bot),
        }
        self.check_room(self.target(ConversationId::system(bot))?)?;
        self.account_mut(owner)?.person_mut().bots = Bots::Owns(bots);
        self.emit(ConversationId::system(bot), Effect::BotOwned { bot, owner, rests }, out);
        Ok(self.notify_own_devices(owner, UserId(0), out))
    }

    /// Runs on the shard that stores the bot's account, and records the bot's owner. `rests` is true if the bot is
    /// suspended.
    pub(super) fn record_bot_owner(&mut self, bot: UserId, owner: UserId, rests: bool, out: &mut Applied) {
        let owned = self.account(bot).ok().and_then(|row| row.to_bot_owned_by(owner, rests));
        let Some(owned) = owned else {
            return self.emit(ConversationId::system(owner), Effect::BotGone { bot, owner }, out);
        };
        if let Ok(row) = self.account_mut(bot) {
            row.person_mut().bots = Bots::Is(owned);
        }
        self.notify_own_devices(bot, UserId(0), out);
    }

    /// Removes a bot from its owner's list of bots. Runs on the shard that stores the owner's account.
    pub(super) fn remove_owned_bot(&mut self, bot: UserId, owner: UserId, out: &mut Applied) {
        let Ok(row) = self.account(owner) else { return };
        let owned = row.person().bots.owned();
        if !owned.contains(&bot) {
            return;
        }
        let left: Vec<UserId> = owned.iter().copied().filter(|other| *other != bot).collect();
        if let Ok(row) = self.account_mut(owner) {
            row.person_mut().bots = if left.is_empty() { Bots::Nothing } else { Bots::Owns(left) };
        }
        self.notify_own_devices(owner, UserId(0), out);
    }

    /// Returns the cross-shard messages (effects) to send when an account's status changes, each with its recipient.
    /// The recipients are the account's bots or, if the account is itself a bot, its owner.
    pub(super) fn bot_status_effects(
        &self,
        user: UserId,
        standing: AccountStatus,
    ) -> Result<Vec<(UserId, Effect)>, Refusal> {
        let bots = &self.account(user)?.person().bots;
        let rests = standing != AccountStatus::Good;
        let owned = bots.owned().iter().map(|&bot| (bot, Effect::BotOwned { bot, owner: user, rests }));
        let own = bots.bot().filter(|_| !standing.is_there());
        let own = own.map(|bot| (bot.owner, Effect::BotGone { bot: user, owner: bot.owner }));
        let news: Vec<(UserId, Effect)> = owned.chain(own).collect();
        for (to, _) in &news {
            self.check_room(self.target(ConversationId::system(*to))?)?;
        }
        Ok(news)
    }

    fn add_api_key(&mut self, bot: UserId, by: UserId, key: BotKey, out: &mut Applied) -> Result<Outcome, Refusal> {
        let since = self.own.time;
        let keys = &mut self.bot_mut(bot, by)?.keys;
        match () {
            () if keys.iter().any(|known| known.key == key.key) => return Ok(Outcome::Done),
            () if keys.len() >= Bot::KEYS_MAX => return Err(Refusal::LimitReached),
            () => keys.push(BotKey { since, ..key }),
        }
        Ok(self.notify_own_devices(bot, UserId(0), out))
    }

    /// Revokes a bot's API key. Connections that use the key are notified of the change, and their credentials are
    /// checked again. From format level 12, the key's encryption devices are removed.
    fn revoke_api_key(&mut self, bot: UserId, by: UserId, key: u64, out: &mut Applied) -> Result<Outcome, Refusal> {
        let keys = &mut self.bot_mut(bot, by)?.keys;
        let before = keys.len();
        keys.retain(|known| known.key != key);
        if keys.len() == before {
            return Ok(Outcome::Done);
        }
        if self.level() >= Level::TWELFTH {
            // A device that has lost its session may be one that the key enrolled earlier.
            let row = self.account(bot)?.clone();
            let keys = row.person().bots.bot().map_or(&[][..], |bot| &bot.keys);
            let is_open = |session| keys.iter().any(|known| known.key == session) || row.last_use_of(session).is_some();
            self.remove_devices(bot, |device| !is_open(device.session), out);
        }
        Ok(self.notify_own_devices(bot, UserId(0), out))
    }

    /// Returns a bot for modification, if `by` is its owner or an administrator (0).
    fn bot_mut(&mut self, bot: UserId, by: UserId) -> Result<&mut Bot, Refusal> {
        let is_his = |bot: &&Bot| by == UserId(0) || by == bot.owner;
        self.account(bot)?.person().bots.bot().filter(is_his).ok_or(Refusal::NoSuchUser)?;
        match &mut self.account_mut(bot)?.person_mut().bots {
            Bots::Is(bot) => Ok(bot),
            _ => Err(Refusal::NoSuchUser),
        }
    }
}
