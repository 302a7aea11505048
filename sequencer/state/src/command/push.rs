//! Commands for the push notification tokens of a user's devices.
//!
//! ```text
//!  the user's home                       the token's shard                 the previous holder's home
//!  Register ──TokenClaimed─────────────▶ new holder ──TokenTaken─────────▶ token removed
//!  Drop ──────TokenFreed───────────────▶ no holder
//! ```

use logstore::id::{TimeMs, UserId};

use crate::codec::{ImpliedValue, layout, layouts};
use crate::row::Token;

/// A change to a user's push tokens, applied on the shard that stores their account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenChange {
    /// Registers a device's token, replacing its previous one.
    Register {
        /// The device's user.
        user: UserId,
        /// The id of the device's sign-in session, or 0 for none. The device gets push notifications for as long as
        /// that session lasts.
        session: u64,
        /// A device id, stable per installation.
        device: String,
        /// The push token.
        token: Token,
        /// The value of [`PushToken::minter`](crate::row::PushToken::minter).
        minter: u32,
    },
    /// Unregisters a device's token.
    Drop {
        /// The device's user.
        user: UserId,
        /// The token to remove.
        which: TokenOf,
    },
}

layouts! {
    TokenChange;
    since FIRST {
        65 => TokenChange::Register { user, session, device, token, minter: ImpliedValue(0) } if *minter == 0;
        66 => TokenChange::Drop { user, which };
    }
    since TWELFTH {
        125 => TokenChange::Register { user, session, device, token, minter };
    }
}

impl TokenChange {
    /// The user whose push notification tokens are changed.
    pub fn user(&self) -> UserId {
        match self {
            TokenChange::Register { user, .. } | TokenChange::Drop { user, .. } => *user,
        }
    }
}

/// Selects one of a user's push tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenOf {
    /// The push token of the device with this name.
    Device(String),
    /// Selects one specific push token, unless it was registered again after the time `upto`.
    Gone {
        /// The token.
        token: Token,
        /// The cutoff time, measured by the timestamps of log entries. A push token that was registered again after
        /// this time is not affected by the command.
        upto: TimeMs,
    },
}

layouts! {
    TokenOf, unknown "a known push token selector";
    since FIRST {
        1 => TokenOf::Device(device);
        2 => TokenOf::Gone { token, upto };
    }
}

/// A user's registration of a push token. It is sent to the shard that tracks which user currently holds that token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TokenHeld {
    /// The user who registered the token.
    pub user: UserId,
    /// The token.
    pub token: Token,
    /// When the push token was registered, according to the log timestamps of the shard that stores the user's account.
    pub since: TimeMs,
}

layout!(TokenHeld { user, token, since });
