//! The bot-related data in an account's row: a bot's owner and API keys, or the bots that a user owns.

use logstore::id::{TimeMs, UserId};
use skein_model::FIXED_LIMITS;

use crate::row::{AccountStatus, UserRow};

/// Whether an account is a bot, owns bots, or neither.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Bots {
    /// The account is not a bot and owns no bots.
    #[default]
    Nothing,
    /// The account owns these bots, oldest first.
    Owns(Vec<UserId>),
    /// The account is a bot.
    Is(Bot),
}

/// A bot's owner and keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Bot {
    /// The user who owns the bot.
    pub owner: UserId,
    /// Whether the bot is suspended because its owner's account is not active.
    pub rests: bool,
    /// The bot's API keys, oldest first.
    pub keys: Vec<BotKey>,
}

/// A bot's API key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BotKey {
    /// The key's id, which also serves as the session id of connections that use the key. Never 0.
    pub key: u64,
    /// The name that the bot's owner gave to this key.
    pub name: String,
    /// The key's permissions as a bit set, which this crate does not interpret.
    pub scopes: u32,
    /// The hash of the API key's secret.
    pub hash: [u8; 32],
    /// The log time at which the key was created.
    pub since: TimeMs,
}

impl Bots {
    /// Hard limit on bots per user, whatever the configuration says. When a user is disabled, a single log entry must
    /// notify all of their bots, so the number must be bounded.
    pub const OWNED_MAX: usize = 1_000;

    /// The ids of the bots that this user owns.
    pub fn owned(&self) -> &[UserId] {
        if let Bots::Owns(bots) = self { bots } else { &[] }
    }

    /// The account's bot data, if it is a bot.
    pub fn bot(&self) -> Option<&Bot> {
        if let Bots::Is(bot) = self { Some(bot) } else { None }
    }

    /// Approximate heap memory owned by this value, in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        let keys = self.bot().map_or(&[][..], |bot| &bot.keys[..]);
        size_of_val(self.owned()) + size_of_val(keys) + keys.iter().map(|key| key.name.len()).sum::<usize>()
    }
}

impl Bot {
    /// Maximum API keys per bot: enough for every program that drives it, with room to rotate each key.
    pub const KEYS_MAX: usize = FIXED_LIMITS.bot_keys;
}

impl UserRow {
    /// Whether the account is a bot that is currently allowed to act.
    pub fn acts_as_bot(&self) -> bool {
        self.person().standing == AccountStatus::Good && self.person().bots.bot().is_some_and(|bot| !bot.rests)
    }

    /// Whether the holder of this key may act as the bot.
    pub fn takes_key(&self, key: u64) -> bool {
        let keys = self.person().bots.bot().map_or(&[][..], |bot| &bot.keys[..]);
        self.acts_as_bot() && keys.iter().any(|known| known.key == key)
    }

    /// Returns this account's bot data with `owner` as its owner, and suspended if `rests` is true. `None` if the
    /// account has another owner, or has a password and is therefore a regular user.
    pub(crate) fn to_bot_owned_by(&self, owner: UserId, rests: bool) -> Option<Bot> {
        match &self.person().bots {
            Bots::Is(bot) if bot.owner == owner => Some(Bot { rests, ..bot.clone() }),
            Bots::Nothing if self.password_phc.is_empty() => Some(Bot { owner, rests, keys: Vec::new() }),
            _ => None,
        }
    }
}
