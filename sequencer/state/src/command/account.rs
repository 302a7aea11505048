//! Commands for accounts, contacts and friendships.
//!
//! ```text
//!  home of the lower id              home of the higher id             the 1:1's shard
//!  Befriend ──Befriended───────────▶ the same from the other side
//!      └─────GrantDirect────────────────┼──GrantDirect────▶ who may write from now on
//! ```
//!
//! Invariants: friendship changes are decided only by the home shard (the shard that stores the account) of the user
//! with the lower id. The other user's home shard is only notified. Every other command concerns a single home shard.

use bytes::Bytes;
use logstore::id::{ClientMsgId, LogIndex, TimeMs, UserId};
use skein_model::FriendStep;

use super::ContactChange;
use crate::codec::{AlwaysSome, ImpliedValue, RemainingBytes, layout, layouts};
use crate::row::{AccountStatus, Credential, PhcMark, Profile, SessionDevice, WhoMayWrite, WhoSees};

/// An account or contact command, applied on the shard that stores the user's account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum People {
    /// Ends sessions.
    SignOut {
        /// The account.
        user: UserId,
        /// The sessions to end.
        sessions: Sessions,
    },
    /// Records that a session is in use, and by which device. Gives a minted token a session if it has none. Refused if
    /// the credential has been signed out.
    #[doc(hidden)]
    UseSession {
        /// The account.
        user: UserId,
        /// The token that was presented.
        credential: Credential,
        /// The minted token that this one replaces on its connection, or 0.
        follows: u64,
        /// The device. An empty description keeps the previous one.
        device: SessionDevice,
    },
    /// Changes the password and ends sessions that were opened with the old password.
    SetPassword {
        /// The account.
        user: UserId,
        /// argon2id PHC string.
        password_phc: String,
        /// The id of the one session or minted token that stays valid, or 0 if none does.
        keep: u64,
        /// Identifies the old password that was checked. The command is refused if the password has changed since.
        /// `None` when an administrator sets the password.
        old: Option<PhcMark>,
    },
    /// Replaces a password's hash with another hash of the same password. Ends no session.
    RehashPassword {
        /// The account.
        user: UserId,
        /// argon2id PHC string.
        password_phc: String,
        /// Identifies the hash to replace. The command is refused if the account has another one by now.
        old: PhcMark,
    },
    /// Sets an account's status.
    SetStanding {
        /// The account.
        user: UserId,
        /// The account's new status. A deleted account cannot be restored.
        standing: AccountStatus,
    },
    /// Sets a user's profile.
    SetProfile {
        /// The account.
        user: UserId,
        /// The complete new profile.
        profile: Profile,
    },
    /// Sets who may message a user. Afterwards, [`People::Grant`] commands apply the policy to existing 1:1
    /// conversations. The shard lists the change as unfinished work until it applies [`People::Granted`].
    SetPolicy {
        /// The account.
        user: UserId,
        /// The new policy.
        policy: WhoMayWrite,
    },
    /// Sets who can see a user's presence.
    SetSeenBy {
        /// The account.
        user: UserId,
        /// Who may see the user's presence from now on.
        by: WhoSees,
    },
    /// Stores when some of a shard's users were last connected. Skips a user whose account the shard does not have.
    RecordLastSeen {
        /// Each user with their time.
        users: Vec<(UserId, TimeMs)>,
    },
    /// Resends the user's rules on who may message them to the shards that hold their existing 1:1 conversations.
    Grant {
        /// The user whose messaging permissions are resent. The command runs on the shard that stores their account.
        user: UserId,
        /// The other user in each of the 1:1 conversations.
        peers: Vec<UserId>,
    },
    /// Records that changes to who may message a user have been propagated to all of that user's 1:1 conversations.
    /// Covers the changes up to the log entry `upto`.
    Granted {
        /// The user whose permissions changed. This shard stores their account.
        user: UserId,
        /// The log index up to which (inclusive) the user's permission changes have been sent to the shards of their
        /// 1:1 conversations. Changes in later entries still have to be sent.
        upto: LogIndex,
    },
    /// Changes a user's settings for one contact.
    SetContact {
        /// The account.
        user: UserId,
        /// The contact.
        peer: UserId,
        /// The change.
        change: ContactChange,
    },
    /// Makes a user's block of `owner`, or its end, apply to the owner's bots. Does nothing if `is_blocked` is out of
    /// date, because the request that changed the block sends a command of its own.
    BlockBots {
        /// The account.
        user: UserId,
        /// The owner of the bots.
        owner: UserId,
        /// Whether the user had blocked the owner when the two lists were made.
        is_blocked: bool,
        /// The bots to block.
        added: Vec<UserId>,
        /// The bots that are no longer blocked with their owner.
        removed: Vec<UserId>,
    },
    /// Changes a friendship. Applied on the account shard of whichever of the two users has the lower id.
    Befriend {
        /// The acting user.
        user: UserId,
        /// The other user.
        peer: UserId,
        /// The friendship action to perform.
        step: FriendStep,
    },
    /// Sends an application-defined notification (a signal) to a user. Applied on the shard that stores the recipient's
    /// account.
    Signal {
        /// The recipient.
        to: UserId,
        /// The sender.
        from: UserId,
        /// The notification's idempotency key. It is unique among the notifications with the same `to` and `from`.
        request: ClientMsgId,
        /// The notification's type, defined by the application.
        name: String,
        /// The payload, which the server does not interpret.
        content: Bytes,
    },
}

layouts! {
    People;
    since FIRST {
        40 => People::SignOut { user, sessions };
        41 => People::SetPassword { user, password_phc, keep, old: ImpliedValue(None) } if old.is_none();
        49 => People::SetPassword { user, password_phc, keep, old: AlwaysSome };
        42 => People::SetStanding { user, standing };
        43 => People::SetProfile { user, profile };
        44 => People::SetPolicy { user, policy };
        45 => People::Grant { user, peers };
        46 => People::SetContact { user, peer, change };
        47 => People::Befriend { user, peer, step };
        48 => People::Signal { to, from, request, name, content: RemainingBytes };
        53 => People::Granted { user, upto };
        54 => People::SetSeenBy { user, by };
    }
    since EIGHTH {
        212 => People::RehashPassword { user, password_phc, old };
        220 => People::UseSession { user, credential, follows, device };
    }
    since TWELFTH {
        133 => People::BlockBots { user, owner, is_blocked, added, removed };
        134 => People::RecordLastSeen { users };
    }
}

/// A selection of a user's sessions. From format level 8, an id may also be that of a minted token that has a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sessions {
    /// Only the session with this id.
    One(u64),
    /// All sessions except the one with this id. 0 selects all sessions.
    AllBut(u64),
}

layouts! {
    Sessions, unknown "0 or 1";
    since FIRST {
        0 => Sessions::One(session);
        1 => Sessions::AllBut(session);
    }
}

/// An account's initial data.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct AccountSeed {
    /// The password hash, as in [`UserRow`](crate::state::UserRow). Empty for an account without a password, which can
    /// only use tokens.
    pub password_phc: String,
}

layout!(AccountSeed { password_phc });
