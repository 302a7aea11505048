//! The person behind an account: what a user's home knows beside name, password and sessions.
//!
//! What always holds: contacts are bounded; whatever changes of one notes the entry that did it, so that a device asks only for what
//! has changed since it asked last, and is told when contacts were forgotten that it may still hold.

use std::collections::BTreeMap;

use logstore::id::{LogIndex, TimeMs, UserId};

use super::{Bots, UserRow};

/// What only accounts have that say more of themselves than a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Person {
    /// Whether the account may be used.
    pub standing: Standing,
    /// Who may write to it.
    pub policy: WhoMayWrite,
    /// Who sees whether its user is there.
    pub seen_by: WhoSees,
    /// What it tells everybody.
    pub profile: Profile,
    /// Friends, requests, who is blocked.
    pub contacts: BTreeMap<UserId, Contact>,
    /// The last entry at which contacts of whom nothing was left to say were forgotten.
    pub forgotten: LogIndex,
    /// Its bots, or whose bot it is.
    pub bots: Bots,
}

/// Whether an account may be used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Standing {
    /// It may.
    #[default]
    Good,
    /// An administrator has disabled it: nobody signs in, until it is enabled again.
    Disabled,
    /// It is gone for ever. Its name stays taken, so that nobody is taken for who had it.
    Deleted,
    /// It is gone for everybody, and it is still to be looked whether its user is left in a group, or wrote something meanwhile.
    Leaving {
        /// Whether the messages of its user go, too.
        erase: bool,
    },
}

impl Standing {
    /// Whether there is such an account: it has not been deleted.
    pub fn is_there(self) -> bool {
        matches!(self, Standing::Good | Standing::Disabled)
    }
}

/// Who may write to a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum WhoMayWrite {
    /// Everybody who is not blocked.
    #[default]
    Everyone,
    /// Friends.
    Friends,
    /// Nobody.
    Nobody,
}

/// Who sees whether a user is there; who is blocked never does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum WhoSees {
    /// Whoever may write to him.
    #[default]
    WhoMayWrite,
    /// Friends, whether or not they may write.
    Friends,
    /// Nobody.
    Nobody,
}

/// What a user tells of himself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Profile {
    /// What he wants to be called. Not unique.
    pub nickname: String,
    /// Where his picture is.
    pub avatar: String,
    /// A few words.
    pub bio: String,
    /// Whatever an application wants to keep there.
    pub extra: String,
}

impl Profile {
    /// Bytes of all of it.
    pub fn len(&self) -> usize {
        self.nickname.len() + self.avatar.len() + self.bio.len() + self.extra.len()
    }

    /// Whether it says nothing.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// What a user's home knows of somebody else.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Contact {
    /// Whether they are friends; see [`Contact::friendship_at`].
    pub friendship: Friendship,
    /// Whether that one may neither write nor ask for anything.
    pub is_blocked: bool,
    /// What the user calls him.
    pub remark: String,
    /// Whether he is one of those that matter most to the user.
    pub is_starred: bool,
    /// What the user sorts him under, ascending.
    pub tags: Vec<String>,
    /// What came with an open request.
    pub greeting: String,
    /// Since when the friendship is what it is, log time.
    pub since: TimeMs,
    /// The entry that changed this last.
    pub changed_at: LogIndex,
}

/// Whether two are friends, as one of them sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Friendship {
    /// They are not.
    #[default]
    Nothing,
    /// The user has asked.
    Asked,
    /// The other has asked.
    Invited,
    /// They are.
    Friends,
}

impl Friendship {
    /// What it is to the other.
    pub(super) fn seen_by_the_other(self) -> Friendship {
        match self {
            Friendship::Asked => Friendship::Invited,
            Friendship::Invited => Friendship::Asked,
            same => same,
        }
    }
}

impl Contact {
    /// A request that nobody has answered is over after so long.
    pub const REQUEST_MS: u64 = 30 * 24 * 3600 * 1000;
    /// Most tags of one contact.
    pub const TAGS_MAX: usize = 8;
    /// Longest tag: a word or two. With all of them a contact takes as much again as with a name of his own.
    pub const TAG_BYTES_MAX: usize = 32;

    /// Whether somebody can be sorted under these: few, and ascending.
    pub fn are_tags(tags: &[String]) -> bool {
        tags.len() <= Self::TAGS_MAX && tags.is_sorted_by(|one, next| one < next)
    }

    /// Whether they are friends at this log time: a request may be over.
    pub fn friendship_at(&self, now: TimeMs) -> Friendship {
        let is_request = matches!(self.friendship, Friendship::Asked | Friendship::Invited);
        let is_over = is_request && now.0 > self.since.0.saturating_add(Contact::REQUEST_MS);
        if is_over { Friendship::Nothing } else { self.friendship }
    }

    /// Whether there is nothing to say of him.
    pub fn is_blank(&self, now: TimeMs) -> bool {
        let is_marked = self.is_starred || !self.tags.is_empty() || !self.remark.is_empty();
        self.friendship_at(now) == Friendship::Nothing && !self.is_blocked && !is_marked
    }

    /// He is no friend any more: the user calls him nothing, and sorts him nowhere.
    pub(super) fn forget_marks(&mut self) {
        (self.is_starred, self.remark, self.tags) = Default::default();
    }
}

impl Person {
    /// Most contacts, whatever the configuration allows: a row of 1 MB that a Seal writes anew when one of them has changed.
    pub const CONTACTS_MAX: usize = 10_000;
    /// Most requests of others that wait for an answer: strangers do not fill what is for friends.
    pub const INVITED_MAX: usize = 1_000;

    /// Whether somebody may write to this one.
    pub fn admits(&self, peer: UserId) -> bool {
        let may = match self.policy {
            WhoMayWrite::Everyone => true,
            WhoMayWrite::Friends => self.is_friend(peer),
            WhoMayWrite::Nobody => false,
        };
        may && self.is_there_for(peer)
    }

    /// Whether somebody may see whether this one is there.
    pub fn is_seen_by(&self, peer: UserId) -> bool {
        match self.seen_by {
            WhoSees::WhoMayWrite => self.admits(peer),
            WhoSees::Friends => self.is_friend(peer) && self.is_there_for(peer),
            WhoSees::Nobody => false,
        }
    }

    /// Whether somebody is a friend of this one.
    pub fn is_friend(&self, peer: UserId) -> bool {
        self.contacts.get(&peer).is_some_and(|contact| contact.friendship == Friendship::Friends)
    }

    fn is_there_for(&self, peer: UserId) -> bool {
        self.standing.is_there() && !self.contacts.get(&peer).is_some_and(|contact| contact.is_blocked)
    }

    /// Whether somebody is a friend, or is to be one.
    pub fn friendship(&self, peer: UserId, now: TimeMs) -> Friendship {
        self.contacts.get(&peer).map_or(Friendship::Nothing, |contact| contact.friendship_at(now))
    }

    /// Whether there is a place for what comes of it if somebody asks this one for friendship now.
    pub fn has_place_for(&self, asker: UserId, now: TimeMs) -> bool {
        match self.friendship(asker, now) {
            Friendship::Nothing => self.has_place(asker, Friendship::Invited, now),
            Friendship::Asked => self.has_place(asker, Friendship::Friends, now),
            Friendship::Invited | Friendship::Friends => true,
        }
    }

    /// Whether there is a place for this one to become a friend by, or to be asked by.
    pub(super) fn has_place(&self, peer: UserId, becomes: Friendship, now: TimeMs) -> bool {
        let is_full = || self.contacts.values().filter(|contact| !contact.is_blank(now)).count() >= Self::CONTACTS_MAX;
        let invited = |contact: &&Contact| contact.friendship_at(now) == Friendship::Invited;
        let is_crowded = || self.contacts.values().filter(invited).count() >= Self::INVITED_MAX;
        let is_known = self.contacts.get(&peer).is_some_and(|contact| !contact.is_blank(now));
        (is_known || self.contacts.len() < Self::CONTACTS_MAX || !is_full())
            && !(becomes == Friendship::Invited && is_crowded())
    }

    /// A contact that this entry changes; `None` if there is no place for another one.
    pub(super) fn change(&mut self, peer: UserId, now: TimeMs, index: LogIndex) -> Option<&mut Contact> {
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

    /// The same, all of it changed by one entry: of what comes from elsewhere.
    pub fn as_of(mut self, index: LogIndex) -> Person {
        self.contacts.values_mut().for_each(|contact| contact.changed_at = index);
        self.forgotten = index;
        self
    }

    /// What it holds in memory beside itself, about.
    pub fn heap_bytes(&self) -> usize {
        let contact = |contact: &Contact| {
            let tags = contact.tags.iter().map(|tag| size_of_val(tag) + tag.len()).sum::<usize>();
            size_of::<(UserId, Contact)>() + contact.remark.len() + contact.greeting.len() + tags
        };
        self.profile.len() + self.contacts.values().map(contact).sum::<usize>() + self.bots.heap_bytes()
    }
}

/// Who has said nothing of himself.
static PLAIN: Person = Person {
    standing: Standing::Good,
    policy: WhoMayWrite::Everyone,
    seen_by: WhoSees::WhoMayWrite,
    profile: Profile { nickname: String::new(), avatar: String::new(), bio: String::new(), extra: String::new() },
    contacts: BTreeMap::new(),
    forgotten: LogIndex(0),
    bots: Bots::Nothing,
};

impl UserRow {
    /// The person behind it.
    pub fn person(&self) -> &Person {
        self.person.as_deref().unwrap_or(&PLAIN)
    }

    /// Whether there is such an account: it has not been deleted.
    pub fn is_there(&self) -> bool {
        self.person().standing.is_there()
    }

    pub(super) fn person_mut(&mut self) -> &mut Person {
        std::sync::Arc::make_mut(self.person.get_or_insert_default())
    }
}
