//! Contacts, friendships and privacy settings.

use skein_ids::{TimeMs, UserId};

/// An entry in a user's contact list, as seen by the list's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContactView {
    /// The contact's user id.
    pub user: UserId,
    /// The state of the friendship between the user and this contact.
    pub friendship: Friendship,
    /// Whether the contact is blocked.
    pub is_blocked: bool,
    /// The private nickname that the user has given to the contact.
    pub remark: String,
    /// Whether the user has starred the contact.
    pub is_starred: bool,
    /// The tags the user has given the contact, in ascending order.
    pub tags: Vec<String>,
    /// The greeting sent with a pending friend request.
    pub greeting: String,
    /// When the friendship began or the request was made.
    pub since: TimeMs,
}

/// A filter on a user's contacts. The default matches all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WantedContacts<'a> {
    /// Only blocked contacts.
    pub blocked: bool,
    /// Only starred contacts.
    pub starred: bool,
    /// Only contacts with this tag. If empty, tags are ignored.
    pub tag: &'a str,
}

/// The state of a friendship, as one of the two users sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Friendship {
    /// The two users are not friends, and no friend request is pending.
    #[default]
    Nothing,
    /// This user has sent a friend request.
    Asked,
    /// The other user has sent this user a friend request.
    Invited,
    /// Friends.
    Friends,
}

impl Friendship {
    /// Returns this friendship state from the other user's point of view.
    #[inline]
    pub fn seen_by_the_other(self) -> Friendship {
        match self {
            Friendship::Asked => Friendship::Invited,
            Friendship::Invited => Friendship::Asked,
            same => same,
        }
    }
}

/// An action on a friendship.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FriendStep {
    /// Sends a friend request with a greeting. If the other user has already sent one, this accepts it.
    Ask(String),
    /// Accepts the other user's friend request.
    Accept,
    /// Rejects the other user's friend request.
    Reject,
    /// Withdraws the user's own friend request.
    Withdraw,
    /// Ends the friendship on both users' sides.
    End,
}

/// A user's policy on who may send them direct messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum WhoMayWrite {
    /// Allow every user who has not been blocked.
    #[default]
    Everyone,
    /// Friends.
    Friends,
    /// Nobody.
    Nobody,
}

/// A user's policy on who can see their presence. Users whom they have blocked can never see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum WhoSees {
    /// The user's presence is visible to anyone who may send them direct messages.
    #[default]
    WhoMayWrite,
    /// The user's presence is visible to their friends, whether or not those friends may send them direct messages.
    Friends,
    /// Nobody.
    Nobody,
}
