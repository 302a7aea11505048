//! A user's status, privacy settings, profile and contacts. This is all of their account data except the name, password
//! and sessions.
//!
//! Invariants: the number of contacts is bounded. Each contact records the log entry that last changed it, so a device
//! can fetch only the changes since its last sync. If the server has dropped contacts that the device may still hold,
//! the device is told so.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use logstore::id::{LogIndex, TimeMs, UserId};
use skein_model::{FIXED_LIMITS, Friendship, WhoMayWrite, WhoSees};

use crate::Level;
use crate::row::{Bots, UserRow};

/// An account's optional data. Accounts with only default values do not store it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Person {
    /// Whether the account may be used.
    pub standing: AccountStatus,
    /// Which users may send direct messages to this user.
    pub policy: WhoMayWrite,
    /// Which users can see this user's presence.
    pub seen_by: WhoSees,
    /// The user's public profile.
    pub profile: Profile,
    /// Friends, friend requests and blocked users.
    pub contacts: BTreeMap<UserId, Contact>,
    /// The index of the last log entry that removed blank contacts (those with no information left) from `contacts`.
    pub forgotten: LogIndex,
    /// The bots that this account owns, or its owner and API keys if it is a bot itself.
    pub bots: Bots,
    /// The bots that are blocked because their owners are, each with its owner. Empty below format level 12.
    pub blocked_bots: BTreeMap<UserId, UserId>,
}

/// A value without `blocked_bots` hashes as it does in releases that lack the field.
impl Hash for Person {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Person { standing, policy, seen_by, profile, contacts, forgotten, bots, blocked_bots } = self;
        (standing, policy, seen_by, profile, contacts, forgotten, bots).hash(hasher);
        if !blocked_bots.is_empty() {
            blocked_bots.hash(hasher);
        }
    }
}

/// An account's status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum AccountStatus {
    /// Active.
    #[default]
    Good,
    /// Disabled by an administrator. Nobody can sign in until it is enabled again.
    Disabled,
    /// The account is permanently deleted. Its name stays reserved, so that nobody else can be mistaken for the
    /// account's former user.
    Deleted,
    /// The account is being deleted. It already appears deleted to everyone, but the server must still check for groups
    /// that the user is in, and for messages that they sent during the deletion.
    Leaving {
        /// Whether the user's messages are erased too.
        erase: bool,
    },
}

impl AccountStatus {
    /// Whether the account exists, that is, has not been deleted.
    pub fn is_there(self) -> bool {
        matches!(self, AccountStatus::Good | AccountStatus::Disabled)
    }
}

/// A user's public profile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Profile {
    /// Display name. Not unique.
    pub nickname: String,
    /// The location of the user's profile picture.
    pub avatar: String,
    /// A short description.
    pub bio: String,
    /// Application-defined data.
    pub extra: String,
}

impl Profile {
    /// Total size in bytes.
    pub fn len(&self) -> usize {
        self.nickname.len() + self.avatar.len() + self.bio.len() + self.extra.len()
    }

    /// Whether all fields are empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A user's data about one other user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Contact {
    /// The state of the friendship between the user and this contact; see [`Contact::friendship_at`].
    pub friendship: Friendship,
    /// Whether the contact is blocked from sending messages and requests.
    pub is_blocked: bool,
    /// The user's private alias for the contact.
    pub remark: String,
    /// Whether the user has starred the contact.
    pub is_starred: bool,
    /// The user's tags for the contact, in ascending order.
    pub tags: Vec<String>,
    /// The text sent with a pending friend request.
    pub greeting: String,
    /// The log time at which `friendship` last changed.
    pub since: TimeMs,
    /// The index of the log entry that last changed this contact.
    pub changed_at: LogIndex,
}

impl Contact {
    /// An unanswered friend request expires after this long.
    pub const REQUEST_MS: u64 = 30 * 24 * 3600 * 1000;
    /// Maximum number of tags per contact.
    pub const TAGS_MAX: usize = FIXED_LIMITS.contact_tags;
    /// Maximum tag length: a word or two. A full set of tags adds about as much to a contact as an alias does.
    pub const TAG_BYTES_MAX: usize = FIXED_LIMITS.tag_bytes;

    /// Whether `tags` is a valid list of contact tags: within the limit on their number, and in strictly ascending
    /// order.
    pub fn are_tags(tags: &[String]) -> bool {
        tags.len() <= Self::TAGS_MAX && tags.is_sorted_by(|one, next| one < next)
    }

    /// The friendship state at this log time, with expired requests treated as absent.
    pub fn friendship_at(&self, now: TimeMs) -> Friendship {
        let is_request = matches!(self.friendship, Friendship::Asked | Friendship::Invited);
        let is_over = is_request && now.0 > self.since.0.saturating_add(Contact::REQUEST_MS);
        if is_over { Friendship::Nothing } else { self.friendship }
    }

    /// Whether the contact has nothing worth storing: no friendship or pending request, block, star, tag or remark.
    pub fn is_blank(&self, now: TimeMs) -> bool {
        let is_marked = self.is_starred || !self.tags.is_empty() || !self.remark.is_empty();
        self.friendship_at(now) == Friendship::Nothing && !self.is_blocked && !is_marked
    }

    /// Clears the alias, star and tags when the friendship ends.
    pub(crate) fn clear_friend_settings(&mut self) {
        (self.is_starred, self.remark, self.tags) = Default::default();
    }
}

impl Person {
    /// The greeting of the friend request that `from` has sent to this user. Empty if there is none.
    #[doc(hidden)]
    pub fn greeting_from(&self, from: UserId) -> &str {
        let request = self.contacts.get(&from).filter(|contact| contact.friendship == Friendship::Invited);
        request.map_or("", |contact| &contact.greeting)
    }

    /// Hard limit on a user's contacts, whatever the configuration says. That many contacts form a 1 MB row, which is
    /// written whole to the next segment whenever any of them has changed.
    pub const CONTACTS_MAX: usize = FIXED_LIMITS.contacts;
    /// Maximum pending incoming friend requests, so that strangers cannot fill a user's contact list and leave no room
    /// for friends.
    pub const INVITED_MAX: usize = FIXED_LIMITS.friend_requests;
    /// Maximum number of bots that are blocked with their owners. They add 160 KB to the row.
    pub const BLOCKED_BOTS_MAX: usize = 10_000;

    /// Whether this user has blocked `peer`, or the owner of the bot `peer`.
    pub fn blocks(&self, peer: UserId) -> bool {
        self.contacts.get(&peer).is_some_and(|contact| contact.is_blocked) || self.blocked_bots.contains_key(&peer)
    }

    /// Whether `peer` may send messages to this user.
    pub fn admits(&self, peer: UserId) -> bool {
        let may = match self.policy {
            WhoMayWrite::Everyone => true,
            WhoMayWrite::Friends => self.is_friend(peer),
            WhoMayWrite::Nobody => false,
        };
        may && self.exists_and_does_not_block(peer)
    }

    /// Whether `peer` may see this user's presence.
    pub fn is_seen_by(&self, peer: UserId) -> bool {
        match self.seen_by {
            WhoSees::WhoMayWrite => self.admits(peer),
            WhoSees::Friends => self.is_friend(peer) && self.exists_and_does_not_block(peer),
            WhoSees::Nobody => false,
        }
    }

    /// Whether `peer` is a friend of this user.
    pub fn is_friend(&self, peer: UserId) -> bool {
        self.contacts.get(&peer).is_some_and(|contact| contact.friendship == Friendship::Friends)
    }

    fn exists_and_does_not_block(&self, peer: UserId) -> bool {
        self.standing.is_there() && !self.blocks(peer)
    }

    /// The friendship state with `peer`, including pending requests.
    pub fn friendship(&self, peer: UserId, now: TimeMs) -> Friendship {
        self.contacts.get(&peer).map_or(Friendship::Nothing, |contact| contact.friendship_at(now))
    }

    /// Whether this user's contact list has room for the entry that a friend request from `asker` would create.
    pub fn has_place_for(&self, asker: UserId, now: TimeMs, level: Level) -> bool {
        match self.friendship(asker, now) {
            Friendship::Nothing => self.contact_limits_allow(asker, Friendship::Invited, now, level),
            Friendship::Asked => self.contact_limits_allow(asker, Friendship::Friends, now, level),
            Friendship::Invited | Friendship::Friends => true,
        }
    }

    /// Whether this user's contact limits allow the friendship state with `peer` to change to `becomes`. From
    /// format level 12, the requests of blocked users do not count.
    pub(crate) fn contact_limits_allow(&self, peer: UserId, becomes: Friendship, now: TimeMs, level: Level) -> bool {
        let is_full = || self.contacts.values().filter(|contact| !contact.is_blank(now)).count() >= Self::CONTACTS_MAX;
        let counts = |(asker, contact): &(&UserId, &Contact)| {
            contact.friendship_at(now) == Friendship::Invited && (level < Level::TWELFTH || !self.blocks(**asker))
        };
        let is_crowded = || self.contacts.iter().filter(counts).count() >= Self::INVITED_MAX;
        let is_known = self.contacts.get(&peer).is_some_and(|contact| !contact.is_blank(now));
        (is_known || self.contacts.len() < Self::CONTACTS_MAX || !is_full())
            && !(becomes == Friendship::Invited && is_crowded())
    }

    /// Returns a contact for modification, and marks it as changed by the log entry `index`. Creates the contact if
    /// necessary. Returns `None` if the contact list is full.
    pub(crate) fn contact_mut(&mut self, peer: UserId, now: TimeMs, index: LogIndex) -> Option<&mut Contact> {
        if self.contacts.len() >= Self::CONTACTS_MAX && !self.contacts.contains_key(&peer) {
            self.contacts.retain(|_, contact| !contact.is_blank(now));
            self.forgotten = index;
            if self.contacts.len() >= Self::CONTACTS_MAX {
                return None;
            }
        }
        let contact = self.contacts.entry(peer).or_default();
        contact.changed_at = index;
        Some(contact)
    }

    /// Marks all contacts as last changed by the log entry `index`. Used for imported data.
    pub fn as_of(mut self, index: LogIndex) -> Person {
        self.contacts.values_mut().for_each(|contact| contact.changed_at = index);
        self.forgotten = index;
        self
    }

    /// Approximate heap memory owned by this value, in bytes.
    pub fn heap_bytes(&self) -> usize {
        let contact = |contact: &Contact| {
            let tags = contact.tags.iter().map(|tag| size_of_val(tag) + tag.len()).sum::<usize>();
            size_of::<(UserId, Contact)>() + contact.remark.len() + contact.greeting.len() + tags
        };
        let bots = self.bots.heap_bytes() + self.blocked_bots.len() * size_of::<(UserId, UserId)>();
        self.profile.len() + self.contacts.values().map(contact).sum::<usize>() + bots
    }
}

/// The default values for an account whose row stores no `Person` data.
static DEFAULT_PERSON: Person = Person {
    standing: AccountStatus::Good,
    policy: WhoMayWrite::Everyone,
    seen_by: WhoSees::WhoMayWrite,
    profile: Profile { nickname: String::new(), avatar: String::new(), bio: String::new(), extra: String::new() },
    contacts: BTreeMap::new(),
    forgotten: LogIndex(0),
    bots: Bots::Nothing,
    blocked_bots: BTreeMap::new(),
};

impl UserRow {
    /// The account's `Person` data (such as its contacts and privacy settings), or the default values if the account
    /// stores none.
    pub fn person(&self) -> &Person {
        self.person.as_deref().unwrap_or(&DEFAULT_PERSON)
    }

    /// Whether the account exists, that is, has not been deleted.
    pub fn is_there(&self) -> bool {
        self.person().standing.is_there()
    }

    pub(crate) fn person_mut(&mut self) -> &mut Person {
        std::sync::Arc::make_mut(self.person.get_or_insert_default())
    }
}
