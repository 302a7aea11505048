//! Effects: the messages that one shard sends to another.

use logstore::id::{ClientMsgId, ConversationId, ShardId, UserId};

use super::{AccountSeed, Befriended, TokenHeld};
use crate::Level;
use crate::codec::{AlwaysSome, Field, ImpliedValue, ListItem, layouts};
use crate::row::{News, PushTokensRow, name_home};

/// A message from one shard to another, delivered through the sending shard's outbox with a sequence number. Applying
/// an effect cannot fail: a refusal is an outcome, not an error.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Creates the account whose name was claimed. Sent to the shard that will store the account.
    CreateAccount {
        /// The new user id, allocated by the shard that stores the name.
        user: UserId,
        /// The account's name.
        name: String,
        /// The key that was reserved for the name: its Unicode confusable skeleton (the form shared by look-alike
        /// names). `None` if that is the same as the name.
        look: Option<String>,
        /// The account's initial data.
        seed: AccountSeed,
    },
    /// Tells the shard that stores a user name that the account for it now exists, which makes the reservation of the
    /// name permanent.
    ConfirmName {
        /// The claimed account name, or its confusable skeleton (the form shared by look-alike names).
        name: String,
        /// The account that claimed the name.
        user: UserId,
    },
    /// Reserves a look-alike form of the account's name, so that no other account can take it. Sent to the shard that
    /// stores the look-alike name.
    HoldName {
        /// A name that looks like the account's name. It is reserved so that no other account can take it.
        name: String,
        /// The account.
        user: UserId,
        /// The id of the request that claimed the account's actual name.
        request: ClientMsgId,
    },
    /// Reports that `initiator` has opened a 1:1 conversation with `peer`. Sent to the shard that stores the account of
    /// `peer`.
    OpenPeer {
        /// The requesting user.
        initiator: UserId,
        /// The other participant in the conversation. The shard that receives this cross-shard message stores that
        /// user's account.
        peer: UserId,
    },
    /// Tells the shard of a 1:1 conversation which participants may send in it. Each of the two shards that store the
    /// participants' accounts sends its own decision. A user may send only if both shards allow it.
    GrantDirect {
        /// The 1:1 conversation.
        conversation: ConversationId,
        /// Of the two users in the 1:1 conversation, the one whose account is stored on the shard that sent this
        /// cross-shard message.
        home_of: UserId,
        /// Whether the 1:1 conversation's participant with the lower user id may send messages, as far as one user's
        /// account is concerned. That user is given in the `home_of` field.
        low_may_send: bool,
        /// Whether the participant in the `home_of` field allows messages from whichever of the two participants has
        /// the higher user id.
        high_may_send: bool,
        /// Whether an account exists for the user id in the field `home_of`.
        exists: bool,
    },
    /// Tells the shard that stores the initiator's account whether the requested peer of a 1:1 conversation exists. If
    /// the peer does not exist, the conversation can be requested again.
    PeerAnswered {
        /// The requesting user.
        initiator: UserId,
        /// The requested peer.
        peer: UserId,
        /// Whether the requested peer's account exists.
        exists: bool,
    },
    /// Notifies a user of a group invitation or join request, or of the response to their own invitation or request.
    /// Sent to the shard that stores their account.
    OfGroup {
        /// The kind of notification.
        news: News,
        /// The recipient.
        user: UserId,
        /// The acting user.
        by: UserId,
        /// The group.
        group: ConversationId,
        /// The group's name.
        name: String,
    },
    /// Reports a change to a friendship. Sent to the shard that stores the account of the friend with the higher user
    /// id.
    Befriended(Box<Befriended>),
    /// Reports that a friendship change was rejected, because the contact list of the user with the higher id is full.
    /// Sent back to the shard that stores the account of the user with the lower id.
    BefriendedInVain(Box<Befriended>),
    /// Tells the shard that stores a push notification token that a user has registered the token.
    TokenClaimed(Box<TokenHeld>),
    /// Reports that a user has unregistered a push token. Sent to the shard that tracks which user holds the token.
    TokenFreed(Box<TokenHeld>),
    /// Says that another user has registered a push token. Sent to the shard that stores the account of the token's
    /// previous user.
    TokenTaken(Box<TokenHeld>),
    /// Sets a bot's owner. Sent to the shard that stores the bot's account.
    BotOwned {
        /// The bot.
        bot: UserId,
        /// Its owner.
        owner: UserId,
        /// Whether the bot is suspended because its owner's account is not active.
        rests: bool,
    },
    /// Tells the shard that stores the owner's account that the bot could not be assigned to that owner, or no longer
    /// belongs to them.
    BotGone {
        /// The bot's account.
        bot: UserId,
        /// The bot's intended or former owner, whose account the receiving shard stores.
        owner: UserId,
    },
    /// Adds a shard to a user's row of the place index. Sent to the shard that stores the user's account.
    Placed {
        /// The user.
        user: UserId,
        /// The shard on which the user has a member row.
        shard: ShardId,
    },
    /// Reports that an account has got or lost an external id. Sent to the shard that stores the id's key.
    ExternalIdChanged {
        /// The id's key in the table of names.
        key: String,
        /// The account.
        user: UserId,
        /// Whether the account has the id now.
        is_held: bool,
    },
    /// Tells a conversation that watched an account that its enrolled devices have changed.
    #[doc(hidden)]
    DevicesChanged {
        /// The conversation.
        conversation: ConversationId,
        /// The account.
        user: UserId,
    },
    /// Tells the shard of a 1:1 conversation whether one of its users has the other as a friend.
    FriendInDirect {
        /// The 1:1 conversation.
        conversation: ConversationId,
        /// The user whose account the sending shard stores.
        user: UserId,
        /// Whether the two are friends.
        is_friend: bool,
    },
}

layouts! {
    Effect, unknown "a known kind of cross-shard effect";
    since FIRST {
        1 => Effect::CreateAccount { user, name, seed, look: ImpliedValue(None) } if look.is_none();
        6 => Effect::CreateAccount { user, name, seed, look: AlwaysSome };
        2 => Effect::ConfirmName { user, name };
        3 => Effect::OpenPeer { initiator, peer };
        4 => Effect::GrantDirect { conversation, home_of, low_may_send, high_may_send, exists };
        5 => Effect::PeerAnswered { initiator, peer, exists };
        7 => Effect::HoldName { user, request, name };
        10 => Effect::Befriended(change);
        11 => Effect::BefriendedInVain(change);
        20 => Effect::OfGroup { news: ImpliedValue(News::InvitedToGroup), user, by, group, name }
            if *news == News::InvitedToGroup;
        21 => Effect::OfGroup { news, user, by, group, name };
        32 => Effect::TokenClaimed(registration);
        33 => Effect::TokenFreed(registration);
        34 => Effect::TokenTaken(registration);
        40 => Effect::BotOwned { bot, owner, rests };
        41 => Effect::BotGone { bot, owner };
    }
    since SIXTH {
        166 => Effect::Placed { user, shard };
    }
    since EIGHTH {
        214 => Effect::ExternalIdChanged { user, is_held, key };
    }
    since ELEVENTH {
        105 => Effect::DevicesChanged { conversation, user };
    }
    since TWELFTH {
        135 => Effect::FriendInDirect { conversation, user, is_friend };
    }
}

impl ListItem for Effect {
    /// The minimum encoded size: a tag, a user id and a shard id.
    const LEN_MIN: usize = 11;
}

impl Effect {
    /// The conversation whose bucket determines the shard that receives this effect.
    #[doc(hidden)]
    pub fn home(&self) -> ConversationId {
        match self {
            Effect::CreateAccount { user, .. }
            | Effect::OpenPeer { peer: user, .. }
            | Effect::PeerAnswered { initiator: user, .. }
            | Effect::OfGroup { user, .. }
            | Effect::BotOwned { bot: user, .. }
            | Effect::BotGone { owner: user, .. }
            | Effect::Placed { user, .. } => ConversationId::system(*user),
            Effect::ConfirmName { name, .. }
            | Effect::HoldName { name, .. }
            | Effect::ExternalIdChanged { key: name, .. } => name_home(name),
            Effect::GrantDirect { conversation, .. }
            | Effect::FriendInDirect { conversation, .. }
            | Effect::DevicesChanged { conversation, .. } => *conversation,
            Effect::Befriended(change) | Effect::BefriendedInVain(change) => ConversationId::system(change.user),
            Effect::TokenClaimed(held) | Effect::TokenFreed(held) => PushTokensRow::place(&held.token),
            Effect::TokenTaken(held) => ConversationId::system(held.user),
        }
    }

    /// The lowest format level (version of the stored formats) at which a shard accepts this cross-shard message. The
    /// message stays in the sender's outbox until the target shard has reached that level.
    pub fn level(&self) -> Level {
        self.min_level()
    }
}
