//! Profiles, friends, who is blocked, who may write to whom, and signals.
//!
//! What always holds: what is answered is in force: the shards of the 1:1s concerned have heard of it.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{ClientMsgId, ConversationId, ConversationName, LogIndex, SeqId, ShardId, TimeMs, UserId};
use sequencer::state::{Contact, Friendship, Look, Profile, Standing, WhoMayWrite, WhoSees};
use sequencer::{Command, ContactChange, FriendStep, Outcome, People};

use super::account::unexpected;
use super::{Core, check_request, is_user_id, name, no_such_user};
use crate::row::peer_of;
use crate::{Code, Fault};

/// The rules of people among each other.
pub struct Relations {
    core: Arc<Core>,
}

/// What everybody may know of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Card {
    /// Who.
    pub user: UserId,
    /// The account's name.
    pub name: String,
    /// What the user tells of himself.
    pub profile: Profile,
    /// Whose bot it is, if it is one.
    pub bot_of: Option<UserId>,
}

/// Somebody else, as a user sees him.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContactView {
    /// Who.
    pub user: UserId,
    /// Whether they are friends.
    pub friendship: Friendship,
    /// Whether that one is blocked.
    pub is_blocked: bool,
    /// What the user calls him.
    pub remark: String,
    /// Whether he is one of those that matter most to the user.
    pub is_starred: bool,
    /// What the user sorts him under, ascending.
    pub tags: Vec<String>,
    /// What came with an open request.
    pub greeting: String,
    /// Since when they are friends, or one of them wants to be.
    pub since: TimeMs,
}

/// Which of a user's contacts are asked for: all, unless more is said.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WantedContacts<'a> {
    /// Only those that are blocked.
    pub blocked: bool,
    /// Only those that are starred.
    pub starred: bool,
    /// Only those with this tag; empty: whatever they have.
    pub tag: &'a str,
}

impl WantedContacts<'_> {
    /// Whether it asks by what the user has marked. Such a list is always whole: who knows an older one is not told who is in it no more.
    fn asks_for_marked(&self) -> bool {
        self.starred || !self.tag.is_empty()
    }

    fn include(&self, contact: &Contact) -> bool {
        let is_tagged = self.tag.is_empty() || contact.tags.iter().any(|tag| tag == self.tag);
        is_tagged && (contact.is_starred || !self.starred) && (contact.is_blocked || !self.blocked)
    }
}

/// Some of a user's contacts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContactPage {
    /// In order of user id.
    pub contacts: Vec<ContactView>,
    /// `None`: complete.
    pub next_after: Option<UserId>,
    /// To ask from next time: what changes later has a higher index.
    pub as_of: LogIndex,
    /// Contacts that were told before and are not here may be gone: it is a list of all.
    pub is_whole: bool,
}

/// A page of contacts ends soon after this many bytes: five thousand friends with short remarks are one.
pub(super) const PAGE_CONTACTS_BYTES: usize = 512 << 10;
/// What a contact takes of it beside its texts, generously.
const CONTACT_BYTES: usize = 40;
/// 1:1s that are told anew in one command: some 16 KiB of effects.
const GRANTS: usize = 256;
/// Longest name that an application gives a kind of signal.
pub(super) const SIGNAL_NAME_BYTES: usize = 64;

impl Relations {
    pub(super) fn new(core: Arc<Core>) -> Relations {
        Relations { core }
    }

    /// What users tell of themselves; unknown ones are absent. At most `limits.find_users` are asked for.
    pub async fn cards(&self, users: &[UserId]) -> Result<Vec<Card>, Fault> {
        let card = |state: &Look<'_>, user: UserId| {
            let row = state.user(user).filter(|row| row.is_there())?;
            let (person, name) = (row.person(), row.name.clone());
            let bot_of = person.bots.bot().map(|bot| bot.owner);
            Some(Card { user, name, profile: person.profile.clone(), bot_of })
        };
        self.core.told_of(users, card).await
    }

    /// Says what a user tells of himself from now on.
    pub async fn set_profile(&self, user: UserId, profile: Profile) -> Result<(), Fault> {
        check_text("a profile", profile.len(), self.core.limits.profile_bytes)?;
        if !name::is_as_seen(&profile.nickname) {
            return Err(Fault::new(Code::BadField, "nickname: it cannot have characters that are not seen"));
        }
        self.core.people(user, People::SetProfile { user, profile }).await
    }

    /// Those of the pairs (user, other) in which the other one sees whether the user is there: whom he lets, and he himself.
    pub async fn seen(&self, pairs: Vec<(UserId, UserId)>) -> Result<Vec<(UserId, UserId)>, Fault> {
        let is_seen = |state: &Look<'_>, (user, by): (UserId, UserId)| {
            let person = state.user(user).and_then(|row| row.person.as_ref());
            by == user || person.is_none_or(|person| person.is_seen_by(by))
        };
        self.core.those_at(pairs, |(user, _)| ConversationId::system(*user), is_seen).await
    }

    /// Whether a user has blocked somebody.
    pub async fn has_blocked(&self, user: UserId, other: UserId) -> Result<bool, Fault> {
        let has_blocked = |state: &Look<'_>| {
            let person = state.user(user).and_then(|row| row.person.as_ref());
            person.and_then(|person| person.contacts.get(&other)).is_some_and(|contact| contact.is_blocked)
        };
        Ok(self.core.home_of(user).look(|state, _| has_blocked(state)).await?)
    }

    /// Who may write to a user, and who sees whether he is there.
    pub async fn policy(&self, user: UserId) -> Result<(WhoMayWrite, WhoSees), Fault> {
        let policy = self.core.found(self.core.home_of(user), |state| {
            let person = state.user(user)?.person();
            Some((person.policy, person.seen_by))
        });
        policy.await?.ok_or_else(no_such_user)
    }

    /// Says who sees whether a user is there.
    pub async fn set_seen_by(&self, user: UserId, by: WhoSees) -> Result<(), Fault> {
        self.core.people(user, People::SetSeenBy { user, by }).await
    }

    /// Says who may write to a user; in force everywhere when this returns.
    pub async fn set_policy(&self, user: UserId, policy: WhoMayWrite) -> Result<(), Fault> {
        self.core.people(user, People::SetPolicy { user, policy }).await?;
        grant_anew(&self.core, user).await
    }

    /// Disables an account, enables it again, or deletes it.
    pub async fn set_standing(&self, user: UserId, standing: Standing) -> Result<(), Fault> {
        self.core.people(user, People::SetStanding { user, standing }).await?;
        grant_anew(&self.core, user).await
    }

    /// Takes a step to or from a friendship, and gives what has come of it.
    pub async fn befriend(&self, user: UserId, peer: UserId, step: FriendStep) -> Result<ContactView, Fault> {
        self.check_peer(user, peer)?;
        if let FriendStep::Ask(greeting) = &step {
            check_text("a greeting", greeting.len(), self.core.limits.greeting_bytes)?;
            self.core.count_signal(user)?;
        }
        if matches!(step, FriendStep::Ask(_) | FriendStep::Accept) {
            if !self.core.exists(peer).await? {
                return Err(no_such_user());
            }
            self.core.confirmed(self.core.home_of(user), || self.check_friends(user, peer)).await?;
        }
        if matches!(step, FriendStep::Ask(_)) {
            self.core.confirmed(self.core.home_of(peer), || self.check_place(user, peer)).await?;
        }
        let (low, high) = (self.core.home_of(user.min(peer)), self.core.home_of(user.max(peer)));
        let step = Command::People(Box::new(People::Befriend { user, peer, step }));
        let done = self.core.execute(low, step).await;
        done.map_err(|fault| if fault.code == Code::BadRange { no_request() } else { fault })?;
        let direct = self.core.shard_of(ConversationId::direct(user, peer)).id();
        self.core.carried(low, &[high.id(), direct]).await?;
        // Should there have been no place after all, that comes back.
        self.core.carried(high, &[low.id(), direct]).await?;
        self.contact(user, peer).await
    }

    /// Calls a contact by another name.
    pub async fn set_remark(&self, user: UserId, peer: UserId, remark: String) -> Result<ContactView, Fault> {
        check_text("a remark", remark.len(), self.core.limits.greeting_bytes)?;
        self.set_contact(user, peer, ContactChange::Remark(remark)).await
    }

    /// Whether a contact is one of those that matter most to the user.
    pub async fn star(&self, user: UserId, peer: UserId, starred: bool) -> Result<ContactView, Fault> {
        self.set_contact(user, peer, ContactChange::Star(starred)).await
    }

    /// Sorts a contact under these tags, and no others.
    pub async fn tag(&self, user: UserId, peer: UserId, tags: &[String]) -> Result<ContactView, Fault> {
        let most = Contact::TAGS_MAX;
        let tags: BTreeSet<&str> = tags.iter().map(|tag| tag.trim()).collect();
        if tags.len() > most {
            return Err(Fault::new(Code::TooMany, format!("at most {most} tags")));
        }
        for tag in &tags {
            check_text("a tag", tag.len(), Contact::TAG_BYTES_MAX as u64)?;
            if tag.is_empty() || !name::is_as_seen(tag) {
                return Err(Fault::new(Code::BadField, "tags: a tag has characters, and all of them are seen"));
            }
        }
        self.set_contact(user, peer, ContactChange::Tag(tags.into_iter().map(str::to_owned).collect())).await
    }

    /// Blocks somebody, or does so no more; in force when this returns. Who is blocked is not asked for friendship any more: he could accept.
    pub async fn block(&self, user: UserId, peer: UserId, block: bool) -> Result<ContactView, Fault> {
        let contact = self.set_contact(user, peer, ContactChange::Block(block)).await?;
        if !block || contact.friendship != Friendship::Asked {
            return Ok(contact);
        }
        match self.befriend(user, peer, FriendStep::Withdraw).await {
            // He has accepted before the block was answered.
            Err(fault) if fault.code == Code::NoRequest => self.contact(user, peer).await,
            withdrawn => withdrawn,
        }
    }

    async fn set_contact(&self, user: UserId, peer: UserId, change: ContactChange) -> Result<ContactView, Fault> {
        self.check_peer(user, peer)?;
        if !self.core.exists(peer).await? && change != ContactChange::Block(false) {
            return Err(no_such_user());
        }
        self.core.people(user, People::SetContact { user, peer, change }).await?;
        let direct = self.core.shard_of(ConversationId::direct(user, peer)).id();
        self.core.carried(self.core.home_of(user), &[direct]).await?;
        self.contact(user, peer).await
    }

    /// Contacts above `after` that changed after an index, `limit` of them at most (0: as many as a page takes). From 0 on: those of whom
    /// there is something to say, as far as they are wanted.
    pub async fn contacts(
        &self,
        user: UserId,
        since: LogIndex,
        after: UserId,
        limit: usize,
        wanted: WantedContacts<'_>,
    ) -> Result<ContactPage, Fault> {
        let limit = if limit == 0 { usize::MAX } else { limit };
        let home = self.core.home_of(user);
        home.look_fresh(|state, _| page(state, user, (since, after), limit, wanted)).await?.ok_or_else(no_such_user)
    }

    async fn contact(&self, user: UserId, peer: UserId) -> Result<ContactView, Fault> {
        let home = self.core.home_of(user);
        let seen = home.look_fresh(|state, _| {
            let contact = state.user(user)?.person().contacts.get(&peer).cloned().unwrap_or_default();
            Some(view(peer, &contact, state.time()))
        });
        seen.await?.ok_or_else(no_such_user)
    }

    /// Tells a user something that an application has defined; gives the record's place in that one's system log.
    pub async fn signal(
        &self,
        from: UserId,
        to: UserId,
        request: ClientMsgId,
        name: String,
        content: Bytes,
    ) -> Result<SeqId, Fault> {
        check_text("a signal's name", name.len(), SIGNAL_NAME_BYTES as u64)?;
        check_text("a signal", content.len(), self.core.limits.signal_bytes)?;
        check_request(request)?;
        match () {
            () if name.is_empty() => return Err(Fault::new(Code::BadField, "name: a signal says what it is")),
            () if !is_user_id(to) => return Err(no_such_user()),
            () => self.core.count_signal(from)?,
        }
        let signal = Command::People(Box::new(People::Signal { to, from, request, name, content }));
        match self.core.execute(self.core.home_of(to), signal).await? {
            Outcome::Sent(stored) => Ok(stored.seq),
            other => Err(unexpected(&other)),
        }
    }

    /// The first signal that a user has not read.
    pub async fn first_unread(&self, user: UserId) -> Result<SeqId, Fault> {
        let read = |state: &Look<'_>| state.member(ConversationId::system(user), user).map(|member| member.read.next());
        Ok(self.core.home_of(user).look(|state, _| read(state)).await?.unwrap_or_default())
    }

    /// How many others ask a user for friendship and have no answer.
    pub async fn open_requests(&self, user: UserId) -> Result<u32, Fault> {
        let open = |state: &Look<'_>| {
            let (row, now) = (state.user(user)?, state.time());
            let waits = |contact: &&Contact| !contact.is_blocked && contact.friendship_at(now) == Friendship::Invited;
            Some(row.person().contacts.values().filter(waits).count() as u32)
        };
        Ok(self.core.home_of(user).look(|state, _| open(state)).await?.unwrap_or_default())
    }

    fn check_peer(&self, user: UserId, peer: UserId) -> Result<(), Fault> {
        match () {
            () if user == peer => Err(Fault::new(Code::BadField, "user: it is yourself")),
            () if !is_user_id(user) || !is_user_id(peer) => Err(no_such_user()),
            () => Ok(()),
        }
    }

    /// Whether the other one has a place for a request.
    async fn check_place(&self, user: UserId, peer: UserId) -> Result<(), Fault> {
        let has_place =
            |state: &Look<'_>| state.user(peer).is_none_or(|row| row.person().has_place_for(user, state.time()));
        let has_place = self.core.home_of(peer).look(|state, _| has_place(state)).await?;
        let full = || Fault::new(Code::LimitReached, "too many ask this user for friendship and have no answer");
        has_place.then_some(()).ok_or_else(full)
    }

    /// Whether the user has room for this peer among their friends.
    async fn check_friends(&self, user: UserId, peer: UserId) -> Result<(), Fault> {
        let most = self.core.limits.friends as usize;
        let friends = self.core.home_of(user).look(|state, _| {
            let (row, now) = (state.user(user)?, state.time());
            let others = row.person().contacts.iter().filter(|(other, _)| **other != peer);
            let wanted =
                |contact: &Contact| matches!(contact.friendship_at(now), Friendship::Friends | Friendship::Asked);
            Some(others.filter(|(_, contact)| wanted(contact)).count())
        });
        match friends.await? {
            Some(friends) if friends >= most => {
                Err(Fault::new(Code::LimitReached, format!("at most {most} friends and requests")))
            }
            Some(_) => Ok(()),
            None => Err(no_such_user()),
        }
    }
}

/// Has all 1:1s of a user told who may write there. Nothing of what his home has listed as unfinished by now is left to do then.
///
/// One that is being opened now may have been told what held before and not be found among the user's yet. So all that shards ask
/// of each other is waited for first, twice, for opening one takes two steps.
pub(super) async fn grant_anew(core: &Core, user: UserId) -> Result<(), Fault> {
    let shards = core.sequencer.shards();
    let all: Vec<ShardId> = shards.iter().map(|shard| shard.id()).collect();
    for shard in shards.iter().chain(shards) {
        core.carried(shard, &all).await?;
    }
    let begun = core.home_of(user).read(|state, _| state.unfinished().begun_at(ConversationId::system(user)));
    let mut peers = Vec::new();
    for shard in shards {
        peers.extend(shard.look_fresh(|state, _| peers_in(state, user)).await?);
    }
    for peers in peers.chunks(GRANTS) {
        core.people(user, People::Grant { user, peers: peers.to_vec() }).await?;
    }
    if let Some(upto) = begun {
        core.people(user, People::Granted { user, upto }).await?;
    }
    core.carried(core.home_of(user), &all).await
}

/// With whom a user has 1:1s.
fn peers_in(state: &Look<'_>, user: UserId) -> Vec<UserId> {
    let conversations = state.conversations_of(user).into_iter().map(|(id, _)| id);
    let directs = conversations.filter(|id| matches!(id.name(), Some(ConversationName::Direct(..))));
    directs.map(|id| peer_of(id, user)).collect()
}

fn page(
    state: &Look<'_>,
    user: UserId,
    (since, after): (LogIndex, UserId),
    limit: usize,
    wanted: WantedContacts<'_>,
) -> Option<ContactPage> {
    let (person, now) = (state.user(user)?.person(), state.time());
    // What is yet to come was said in a history that is over.
    let is_whole = wanted.asks_for_marked() || since <= person.forgotten || since > state.applied();
    let is_asked_for = |contact: &Contact| match () {
        () if is_whole => !contact.is_blank(now) && wanted.include(contact),
        // A request that is over has changed since, though nothing was written of it.
        () => contact.changed_at > since || contact.friendship_at(now) != contact.friendship,
    };
    let further = person.contacts.range((Bound::Excluded(after), Bound::Unbounded));
    let mut rest = further.filter(|(_, contact)| is_asked_for(contact));
    let (mut contacts, mut bytes) = (Vec::new(), 0);
    while contacts.len() < limit && bytes < PAGE_CONTACTS_BYTES {
        let Some((peer, contact)) = rest.next() else { break };
        let tags = contact.tags.iter().map(|tag| tag.len() + 2).sum::<usize>();
        bytes += CONTACT_BYTES + contact.remark.len() + contact.greeting.len() + tags;
        contacts.push(view(*peer, contact, now));
    }
    let next_after = rest.next().and(contacts.last()).map(|last| last.user);
    Some(ContactPage { contacts, next_after, as_of: state.applied(), is_whole })
}

/// Of who is blocked it is not shown what he asks for.
fn view(user: UserId, contact: &Contact, now: TimeMs) -> ContactView {
    let friendship = match contact.friendship_at(now) {
        Friendship::Invited if contact.is_blocked => Friendship::Nothing,
        friendship => friendship,
    };
    let is_request = matches!(friendship, Friendship::Asked | Friendship::Invited);
    ContactView {
        user,
        friendship,
        is_blocked: contact.is_blocked,
        remark: contact.remark.clone(),
        is_starred: contact.is_starred,
        tags: contact.tags.clone(),
        greeting: if is_request { contact.greeting.clone() } else { String::new() },
        since: contact.since,
    }
}

fn check_text(what: &str, len: usize, most: u64) -> Result<(), Fault> {
    let fits = len as u64 <= most;
    fits.then_some(()).ok_or_else(|| Fault::new(Code::TooLong, format!("{what} has at most {most} bytes")))
}

fn no_request() -> Fault {
    Fault::new(Code::NoRequest, "nobody has asked for that, or the request is over")
}
