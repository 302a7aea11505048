//! Profiles, friendships, blocking, messaging permissions and signals (notifications in a user's system log).
//!
//! Invariant: a change is in effect by the time it is acknowledged, because the shards of the affected 1:1
//! conversations have already been notified.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{ClientMsgId, ConversationId, ConversationName, LogIndex, SeqId, TimeMs, UserId};
use sequencer::state::{
    AccountStatus, Contact, Friendship, News, Person, Profile, SignalBody, StateView, WhoMayWrite, WhoSees,
};
use sequencer::{Command, ContactChange, FriendStep, MessageName, Outcome, People};
use skein_model::FIXED_LIMITS;
pub use skein_model::{ContactView, WantedContacts};

use super::account::unexpected_outcome_error;
use super::media::avatar;
use super::tags::{TagFilter, normalize_tags};
use super::text_check::TextField;
use super::{ServiceContext, check_request_id, is_user_id, name, no_such_user};
use crate::all_shards::on_all_shards;
use crate::read::summary::peer_of;
use crate::{Code, RequestError};

/// The service for relationships between users.
pub struct Relations {
    pub(super) core: Arc<ServiceContext>,
}

/// A user's public information, such as their id and account name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Card {
    /// The contact's user id.
    pub user: UserId,
    /// The account's name.
    pub name: String,
    /// The user's profile.
    pub profile: Profile,
    /// The bot's owner, if this user is a bot.
    pub bot_of: Option<UserId>,
}

/// A change of a profile. A field that is `None` stays as it is.
#[derive(Clone, Debug, Default)]
pub struct ProfileUpdate {
    /// The name to display.
    pub nickname: Option<String>,
    /// The media id of an upload, or any other text.
    pub avatar: Option<String>,
    /// The user's description of themselves.
    pub bio: Option<String>,
    /// Application-defined data.
    pub extra: Option<String>,
}

impl ProfileUpdate {
    fn keeps_a_field(&self) -> bool {
        [&self.nickname, &self.avatar, &self.bio, &self.extra].iter().any(|field| field.is_none())
    }

    fn applied_to(self, profile: Profile) -> Profile {
        Profile {
            nickname: self.nickname.unwrap_or(profile.nickname),
            avatar: self.avatar.unwrap_or(profile.avatar),
            bio: self.bio.unwrap_or(profile.bio),
            extra: self.extra.unwrap_or(profile.extra),
        }
    }
}

/// A page of a user's contacts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContactPage {
    /// The contacts, sorted by user id.
    pub contacts: Vec<ContactView>,
    /// The cursor for the next page, or `None` if this is the last one.
    pub next_after: Option<UserId>,
    /// The log index to pass as `since` in the next request. Later changes to contacts have a higher index.
    pub as_of: LogIndex,
    /// Whether this is a full list rather than only the changes. A full list does not report removals, so a previously
    /// reported contact that is absent from it may have been removed.
    pub is_whole: bool,
}

/// A page of contacts ends soon after this many bytes. 5,000 friends with short remarks fit in one page.
const PAGE_CONTACTS_BYTES: usize = FIXED_LIMITS.page_contacts_bytes;
/// An upper estimate of the bytes that one contact takes in a page of the contact list, excluding its text fields.
const CONTACT_OVERHEAD_BYTES: usize = 40;
/// The number of 1:1 conversations whose write permissions are refreshed by one command. This yields about 16 KiB of
/// cross-shard messages.
const PERMISSION_UPDATES_PER_COMMAND: usize = 256;
/// The maximum length of the name that an application gives to a signal (a notification in a user's system log).
const SIGNAL_NAME_BYTES: usize = FIXED_LIMITS.signal_name_bytes;

impl Relations {
    pub(super) fn new(core: Arc<ServiceContext>) -> Relations {
        Relations { core }
    }

    /// Returns the public information of `users`, omitting unknown ones. At most `limits.find_users` may be requested.
    pub async fn cards(&self, users: &[UserId]) -> Result<Vec<Card>, RequestError> {
        let card = |state: &StateView<'_>, user: UserId| {
            let row = state.user(user).filter(|row| row.is_there())?;
            let (person, name) = (row.person(), row.name.clone());
            let bot_of = person.bots.bot().map(|bot| bot.owner);
            Some(Card { user, name, profile: person.profile.clone(), bot_of })
        };
        self.core.map_users_on_home_shards(users, card).await
    }

    /// Replaces a user's whole profile.
    pub async fn set_profile(&self, user: UserId, profile: Profile) -> Result<(), RequestError> {
        let Profile { nickname, avatar, bio, extra } = profile;
        let [nickname, avatar, bio, extra] = [nickname, avatar, bio, extra].map(Some);
        self.update_profile(user, ProfileUpdate { nickname, avatar, bio, extra }).await
    }

    /// Changes the fields that `update` names. The others are read after the hook has answered, and written back.
    pub async fn update_profile(&self, user: UserId, update: ProfileUpdate) -> Result<(), RequestError> {
        let mut profile = update.clone().applied_to(Profile::default());
        check_text_length("a profile", profile.len(), self.core.limits.profile_bytes)?;
        name::check_profile_nickname(&profile.nickname)?;
        if !is_user_id(user) {
            return Err(no_such_user());
        }
        self.core.check_texts(user, None, &profile_texts(&profile)).await?;
        if update.keeps_a_field() {
            let read = |state: &StateView<'_>| state.user(user).map(|row| row.person().profile.clone());
            profile =
                update.applied_to(self.core.home_shard_of(user).read_linearizable(read).await?.unwrap_or_default());
            check_text_length("a profile", profile.len(), self.core.limits.profile_bytes)?;
        }
        let new_avatar = profile.avatar.clone();
        let change = self.core.propose_user_change(user, People::SetProfile { user, profile });
        avatar::set_avatar(&self.core, user, ConversationId::system(user), &new_avatar, change).await
    }

    /// Checks the nickname of an account that is about to be created.
    #[doc(hidden)]
    pub fn check_first_nickname(&self, nickname: &str) -> Result<(), RequestError> {
        check_text_length("a nickname", nickname.len(), self.core.limits.profile_bytes)?;
        name::check_profile_nickname(nickname)
    }

    /// Gives a new account the nickname that its backend has chosen. A retry leaves a profile alone once it is set.
    #[doc(hidden)]
    pub async fn set_first_nickname(&self, user: UserId, nickname: String) -> Result<(), RequestError> {
        if nickname.is_empty() {
            return Ok(());
        }
        let is_blank =
            |state: &StateView<'_>| state.user(user).is_some_and(|row| row.person().profile == Profile::default());
        if !self.core.home_shard_of(user).read_linearizable(is_blank).await? {
            return Ok(());
        }
        let profile = Profile { nickname, ..Profile::default() };
        self.core.propose_user_change(user, People::SetProfile { user, profile }).await
    }

    /// Returns a user's settings for who may message them and who may see their presence.
    pub async fn policy(&self, user: UserId) -> Result<(WhoMayWrite, WhoSees), RequestError> {
        let policy = self.core.home_shard_of(user).read_linearizable(|state| {
            let person = state.user(user)?.person();
            Some((person.policy, person.seen_by))
        });
        policy.await?.ok_or_else(no_such_user)
    }

    /// Sets who may see a user's presence.
    pub async fn set_seen_by(&self, user: UserId, by: WhoSees) -> Result<(), RequestError> {
        self.core.propose_user_change(user, People::SetSeenBy { user, by }).await
    }

    /// Sets who may message a user. The policy is in effect on all shards when this returns.
    pub async fn set_policy(&self, user: UserId, policy: WhoMayWrite) -> Result<(), RequestError> {
        self.core.propose_user_change(user, People::SetPolicy { user, policy }).await?;
        refresh_write_permissions(&self.core, user).await
    }

    /// Disables, re-enables or deletes an account.
    pub async fn set_standing(&self, user: UserId, standing: AccountStatus) -> Result<(), RequestError> {
        self.core.propose_user_change(user, People::SetStanding { user, standing }).await?;
        refresh_write_permissions(&self.core, user).await
    }

    /// Applies a friendship action, such as requesting, accepting or withdrawing, and returns the resulting contact.
    pub async fn befriend(&self, user: UserId, peer: UserId, step: FriendStep) -> Result<ContactView, RequestError> {
        self.check_peer(user, peer)?;
        if let FriendStep::Ask(greeting) = &step {
            check_text_length("a greeting", greeting.len(), self.core.limits.greeting_bytes)?;
            self.core.check_signal_rate(user).await?;
            let texts = [(TextField::FriendGreeting, greeting.as_bytes())];
            self.core.check_texts(user, Some(ConversationId::direct(user, peer)), &texts).await?;
        }
        if matches!(step, FriendStep::Ask(_) | FriendStep::Accept) {
            if !self.core.account_exists(peer).await? {
                return Err(no_such_user());
            }
            self.core.extend_blocks_to(user, &[peer]).await?;
            self.core
                .check_locally_then_linearizably(self.core.home_shard_of(user), || self.check_friend_limit(user, peer))
                .await?;
        }
        if matches!(step, FriendStep::Ask(_)) {
            self.core
                .check_locally_then_linearizably(self.core.home_shard_of(peer), || {
                    self.check_pending_request_limit(user, peer)
                })
                .await?;
        }
        let (low, high) = (ConversationId::system(user.min(peer)), ConversationId::system(user.max(peer)));
        let step = Command::People(Box::new(People::Befriend { user, peer, step }));
        let done = self.core.execute(self.core.shard_of(low), step).await;
        done.map_err(|fault| if fault.code == Code::BadRange { no_friend_request_error() } else { fault })?;
        let direct = ConversationId::direct(user, peer);
        self.core.wait_for_effects(low, &[high, direct]).await?;
        // If the peer has reached a limit, the peer's shard rejects the change. This call also waits for that rejection
        // to arrive.
        self.core.wait_for_effects(high, &[low, direct]).await?;
        self.read_contact(user, peer).await
    }

    /// Sets the user's own name for a contact.
    pub async fn set_remark(&self, user: UserId, peer: UserId, remark: String) -> Result<ContactView, RequestError> {
        check_text_length("a remark", remark.len(), self.core.limits.greeting_bytes)?;
        self.set_contact(user, peer, ContactChange::Remark(remark)).await
    }

    /// Stars or unstars a contact.
    pub async fn star(&self, user: UserId, peer: UserId, starred: bool) -> Result<ContactView, RequestError> {
        self.set_contact(user, peer, ContactChange::Star(starred)).await
    }

    /// Replaces a contact's tags.
    pub async fn tag(&self, user: UserId, peer: UserId, tags: &[String]) -> Result<ContactView, RequestError> {
        self.set_contact(user, peer, ContactChange::Tag(normalize_tags(tags)?)).await
    }

    /// Blocks or unblocks a peer and their bots. The change is in effect when this returns. Blocking also withdraws a
    /// pending friend request to the peer, who could otherwise still accept it.
    pub async fn block(&self, user: UserId, peer: UserId, block: bool) -> Result<ContactView, RequestError> {
        let contact = self.set_contact(user, peer, ContactChange::Block(block)).await?;
        self.core.block_bots_like_owner(user, peer).await?;
        if !block || contact.friendship != Friendship::Asked {
            return Ok(contact);
        }
        match self.befriend(user, peer, FriendStep::Withdraw).await {
            // The peer accepted the friend request before the block was acknowledged, so there is no request left to
            // withdraw.
            Err(fault) if fault.code == Code::NoRequest => self.read_contact(user, peer).await,
            withdrawn => withdrawn,
        }
    }

    async fn set_contact(
        &self,
        user: UserId,
        peer: UserId,
        change: ContactChange,
    ) -> Result<ContactView, RequestError> {
        self.check_peer(user, peer)?;
        if !self.core.account_exists(peer).await? && change != ContactChange::Block(false) {
            return Err(no_such_user());
        }
        self.core.propose_user_change(user, People::SetContact { user, peer, change }).await?;
        let direct = ConversationId::direct(user, peer);
        self.core.wait_for_effects(ConversationId::system(user), &[direct]).await?;
        self.read_contact(user, peer).await
    }

    /// Returns up to `limit` contacts whose user ids are above `after` and that changed after log index `since`. A
    /// `limit` of 0 means as many as fit in a page. If `since` is 0, returns all contacts that hold any data and match
    /// the filter `wanted`.
    pub async fn contacts(
        &self,
        user: UserId,
        since: LogIndex,
        after: UserId,
        limit: usize,
        wanted: WantedContacts<'_>,
    ) -> Result<ContactPage, RequestError> {
        let limit = if limit == 0 { usize::MAX } else { limit };
        let home = self.core.home_shard_of(user);
        let now = home.now();
        let found = home
            .read_linearizable(|state| build_contact_page(state, (user, now), (since, after), limit, wanted))
            .await?;
        found.ok_or_else(no_such_user)
    }

    async fn read_contact(&self, user: UserId, peer: UserId) -> Result<ContactView, RequestError> {
        let home = self.core.home_shard_of(user);
        let seen = home.read_linearizable(|state| {
            let person = state.user(user)?.person();
            let contact = person.contacts.get(&peer).cloned().unwrap_or_default();
            Some(build_contact_view(person, peer, &contact, state.time()))
        });
        seen.await?.ok_or_else(no_such_user)
    }

    /// Sends an application-defined signal to a user. Returns the record's seq_id in the recipient's system log.
    pub async fn signal(
        &self,
        from: UserId,
        to: UserId,
        request: ClientMsgId,
        name: String,
        content: Bytes,
    ) -> Result<SeqId, RequestError> {
        check_text_length("a signal's name", name.len(), SIGNAL_NAME_BYTES as u64)?;
        check_text_length("a signal", content.len(), self.core.limits.signal_bytes)?;
        check_request_id(request)?;
        match () {
            () if name.is_empty() => {
                return Err(RequestError::new(
                    Code::BadField,
                    "name: a signal needs a name (a signal is a notification sent to a user)",
                ));
            }
            () if !is_user_id(to) => return Err(no_such_user()),
            () => self.core.check_signal_rate(from).await?,
        }
        let texts = [(TextField::SignalName, name.as_bytes()), (TextField::SignalContent, &content[..])];
        if let Err(fault) = self.core.check_texts(from, Some(ConversationId::direct(from, to)), &texts).await {
            let sent = MessageName { conversation: ConversationId::system(to), sender: from, id: request };
            let body = SignalBody { news: News::Custom, from, id: request, about: UserId(0), text: name, content };
            let (kind, .., asked) = body.header_fields(&body.encode());
            return self.core.original_seq_id_if_retry(sent, kind, async |_| Ok(Some(asked)), fault).await;
        }
        self.core.extend_blocks_to(from, &[to]).await?;
        let signal = Command::People(Box::new(People::Signal { to, from, request, name, content }));
        match self.core.execute(self.core.home_shard_of(to), signal).await? {
            Outcome::Sent(stored) => Ok(stored.seq),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Returns the seq_id of the first unread notification in a user's system log.
    pub async fn first_unread(&self, user: UserId) -> Result<SeqId, RequestError> {
        let read =
            |state: &StateView<'_>| state.member(ConversationId::system(user), user).map(|member| member.read.next());
        Ok(self.core.home_shard_of(user).read_linearizable(read).await?.unwrap_or_default())
    }

    /// Returns the number of unanswered friend requests a user has received.
    pub async fn open_requests(&self, user: UserId) -> Result<u32, RequestError> {
        let now = self.core.home_shard_of(user).now();
        let open = |state: &StateView<'_>| {
            let person = state.user(user)?.person();
            let waits =
                |peer: &&UserId| person.friendship(**peer, now) == Friendship::Invited && !person.blocks(**peer);
            Some(person.contacts.keys().filter(waits).count() as u32)
        };
        Ok(self.core.home_shard_of(user).read_linearizable(open).await?.unwrap_or_default())
    }

    fn check_peer(&self, user: UserId, peer: UserId) -> Result<(), RequestError> {
        match () {
            () if user == peer => Err(RequestError::new(Code::BadField, "user: must be someone other than yourself")),
            () if !is_user_id(user) || !is_user_id(peer) => Err(no_such_user()),
            () => Ok(()),
        }
    }

    /// Checks that the peer is below the limit on pending friend requests.
    async fn check_pending_request_limit(&self, user: UserId, peer: UserId) -> Result<(), RequestError> {
        let has_place = |state: &StateView<'_>| {
            state.user(peer).is_none_or(|row| row.person().has_place_for(user, state.time(), state.level()))
        };
        let has_place = self.core.home_shard_of(peer).look(has_place).await?;
        let full = || RequestError::new(Code::LimitReached, "this user has too many pending friend requests");
        has_place.then_some(()).ok_or_else(full)
    }

    /// Checks that adding this peer keeps the user within the friend limit.
    async fn check_friend_limit(&self, user: UserId, peer: UserId) -> Result<(), RequestError> {
        let most = self.core.limits.friends as usize;
        let friends = self.core.home_shard_of(user).look(|state| {
            let (row, now) = (state.user(user)?, state.time());
            let others = row.person().contacts.iter().filter(|(other, _)| **other != peer);
            let wanted =
                |contact: &Contact| matches!(contact.friendship_at(now), Friendship::Friends | Friendship::Asked);
            Some(others.filter(|(_, contact)| wanted(contact)).count())
        });
        match friends.await? {
            Some(friends) if friends >= most => Err(RequestError::new(
                Code::LimitReached,
                format!("a user can have at most {most} friends and friend requests"),
            )),
            Some(_) => Ok(()),
            None => Err(no_such_user()),
        }
    }
}

/// Refreshes the write permissions of all of a user's 1:1 conversations. The shard that stores the user's account
/// records unfinished permission changes, and this call completes all those recorded so far.
///
/// This function first waits until all pending cross-shard messages are applied. Otherwise it could miss a 1:1
/// conversation that is being opened: one that has received the old permissions but is not yet listed among the user's
/// conversations. It waits twice, because opening a 1:1 takes two cross-shard hops.
pub(super) async fn refresh_write_permissions(core: &ServiceContext, user: UserId) -> Result<(), RequestError> {
    core.wait_for_all_effects().await?;
    core.wait_for_all_effects().await?;
    let home = core.home_shard_of(user);
    let begun = home.look(|state| unfinished_permission_change(state, user)).await?;
    // Read every shard, because the place index may lag and a conversation that is missed would keep old permissions.
    let peers_of_user = |state: &StateView<'_>| direct_conversation_peers(state, user);
    let peers = on_all_shards(&core.sequencer, |shard| shard.read_linearizable(peers_of_user)).await?.concat();
    for peers in peers.chunks(PERMISSION_UPDATES_PER_COMMAND) {
        core.propose_user_change(user, People::Grant { user, peers: peers.to_vec() }).await?;
    }
    if let Some(upto) = begun {
        core.propose_user_change(user, People::Granted { user, upto }).await?;
    }
    core.wait_for_all_effects_of(ConversationId::system(user)).await
}

/// The entry that began the user's unfinished operation, unless that is a deletion, which has further steps.
fn unfinished_permission_change(state: &StateView<'_>, user: UserId) -> Option<LogIndex> {
    let is_leaving = matches!(state.user(user)?.person().standing, AccountStatus::Leaving { .. });
    state.unfinished().begun_at(ConversationId::system(user)).filter(|_| !is_leaving)
}

/// Returns the users with whom `user` has a 1:1 conversation.
fn direct_conversation_peers(state: &StateView<'_>, user: UserId) -> Vec<UserId> {
    let conversations = state.conversations_of(user).into_iter().map(|(id, _)| id);
    let directs = conversations.filter(|id| matches!(id.name(), Some(ConversationName::Direct(..))));
    directs.map(|id| peer_of(id, user)).collect()
}

fn build_contact_page(
    state: &StateView<'_>,
    (user, now): (UserId, TimeMs),
    (since, after): (LogIndex, UserId),
    limit: usize,
    wanted: WantedContacts<'_>,
) -> Option<ContactPage> {
    let person = state.user(user)?.person();
    // If `since` is ahead of the applied log index, the client got it before a restore from backup. Return the full
    // list then too.
    let is_whole = filters_by_star_or_tag(&wanted) || since <= person.forgotten || since > state.applied();
    let tag = TagFilter::new(wanted.tag);
    let is_asked_for = |contact: &Contact| match () {
        () if is_whole => !contact.is_blank(now) && matches_filter(&wanted, &tag, contact),
        // An expired friend request counts as a change, even though nothing was written when it expired.
        () => contact.changed_at > since || contact.friendship_at(now) != contact.friendship,
    };
    let further = person.contacts.range((Bound::Excluded(after), Bound::Unbounded));
    let mut rest = further.filter(|(_, contact)| is_asked_for(contact));
    let (mut contacts, mut bytes) = (Vec::new(), 0);
    while contacts.len() < limit && bytes < PAGE_CONTACTS_BYTES {
        let Some((peer, contact)) = rest.next() else { break };
        let tags = contact.tags.iter().map(|tag| tag.len() + 2).sum::<usize>();
        bytes += CONTACT_OVERHEAD_BYTES + contact.remark.len() + contact.greeting.len() + tags;
        contacts.push(build_contact_view(person, *peer, contact, now));
    }
    let next_after = rest.next().and(contacts.last()).map(|last| last.user);
    Some(ContactPage { contacts, next_after, as_of: state.applied(), is_whole })
}

/// Builds the user's view of a contact. Friend requests from blocked users are hidden.
fn build_contact_view(person: &Person, user: UserId, contact: &Contact, now: TimeMs) -> ContactView {
    let friendship = match contact.friendship_at(now) {
        Friendship::Invited if person.blocks(user) => Friendship::Nothing,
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

fn profile_texts(Profile { nickname, avatar, bio, extra }: &Profile) -> [(TextField, &[u8]); 4] {
    [
        (TextField::ProfileNickname, nickname.as_bytes()),
        (TextField::ProfileAvatar, avatar.as_bytes()),
        (TextField::ProfileBio, bio.as_bytes()),
        (TextField::ProfileExtra, extra.as_bytes()),
    ]
}

pub(super) fn check_text_length(what: &str, len: usize, most: u64) -> Result<(), RequestError> {
    let fits = len as u64 <= most;
    fits.then_some(())
        .ok_or_else(|| RequestError::new(Code::TooLong, format!("{what} is too long: at most {most} bytes")))
}

fn no_friend_request_error() -> RequestError {
    RequestError::new(Code::NoRequest, "the friend request does not exist or is no longer pending")
}

/// Whether the contact filter selects by star or tag. The matching contacts are then always returned in full, because a
/// list of changes would not tell the client which contacts no longer match.
fn filters_by_star_or_tag(wanted: &WantedContacts<'_>) -> bool {
    wanted.starred || !wanted.tag.is_empty()
}

fn matches_filter(wanted: &WantedContacts<'_>, tag: &TagFilter, contact: &Contact) -> bool {
    let is_tagged = wanted.tag.is_empty() || contact.tags.iter().any(|stored| tag.matches(stored));
    is_tagged && (contact.is_starred || !wanted.starred) && (contact.is_blocked || !wanted.blocked)
}
