//! Contact-related types used in commands and cross-shard messages (effects): friendships, blocks, remarks and tags.

use logstore::id::UserId;
use skein_model::FriendStep;

use crate::codec::{layout, layouts};
use crate::row::News;

/// A change to a user's settings for one contact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContactChange {
    /// Sets a private alias for a friend. An empty one clears it.
    Remark(String),
    /// Blocks or unblocks the contact. A blocked user can send neither messages nor requests.
    Block(bool),
    /// Stars or unstars the contact.
    Star(bool),
    /// Replaces the contact's tags with this list, which is sorted in ascending order.
    Tag(Vec<String>),
}

layouts! {
    ContactChange, unknown "a known kind of contact change";
    since FIRST {
        1 => ContactChange::Remark(remark);
        2 => ContactChange::Block(is_blocked);
        3 => ContactChange::Star(is_starred);
        4 => ContactChange::Tag(tags);
    }
}

/// A change to the friendship between two users, from the side of the user whose account this shard stores.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Befriended {
    /// The user whose account this shard stores.
    pub user: UserId,
    /// The other user.
    pub peer: UserId,
    /// The user who made the change: `user` or `peer`.
    pub by: UserId,
    /// The kind of change to the friendship.
    pub news: News,
    /// The text that the user sends along with a friend request.
    pub greeting: String,
}

layout!(Befriended { user, peer, by, news, greeting });

layouts! {
    FriendStep, unknown "a known friendship action";
    since FIRST {
        1 => FriendStep::Ask(greeting);
        2 => FriendStep::Accept;
        3 => FriendStep::Reject;
        4 => FriendStep::Withdraw;
        5 => FriendStep::End;
    }
}
