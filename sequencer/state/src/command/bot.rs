//! Commands for bots: accounts that are driven by programs and owned by a user.
//!
//! ```text
//!  shard with the owner's account        shard with the bot's account
//!  Own ───────────BotOwned─────────────▶ the account is a bot: AddKey, DropKey
//!      ◀──────────BotGone─────────────── it is not a bot, or no longer one
//! ```
//!
//! Invariant: only a bot's owner and administrators can manage it.

use logstore::id::UserId;

use crate::codec::layouts;
use crate::row::BotKey;

/// A command that creates or manages a bot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BotStep {
    /// Turns a newly created, passwordless account into a bot owned by a user. Applied on the shard that stores the
    /// owner's account.
    Own {
        /// The owner.
        owner: UserId,
        /// The account that becomes a bot.
        bot: UserId,
        /// The maximum number of bots per user, as configured on the proposing node.
        most: u32,
    },
    /// Adds an API key whose holder can act as the bot. Applied on the shard that stores the bot's account.
    AddKey {
        /// The bot.
        bot: UserId,
        /// The requesting user, or 0 for an administrator.
        by: UserId,
        /// The API key. The state machine sets the time from which it is valid.
        key: BotKey,
    },
    /// Revokes an API key. Applied on the shard that stores the bot's account.
    DropKey {
        /// The bot.
        bot: UserId,
        /// The requesting user, or 0 for an administrator.
        by: UserId,
        /// The id of the key to revoke.
        key: u64,
    },
}

layouts! {
    BotStep;
    since FIRST {
        70 => BotStep::Own { owner, bot, most };
        71 => BotStep::AddKey { bot, by, key };
        72 => BotStep::DropKey { bot, by, key };
    }
}

impl BotStep {
    /// The user whose account determines which shard applies this command.
    pub fn home(&self) -> UserId {
        match self {
            BotStep::Own { owner, .. } => *owner,
            BotStep::AddKey { bot, .. } | BotStep::DropKey { bot, .. } => *bot,
        }
    }
}
