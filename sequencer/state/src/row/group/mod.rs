//! Group settings: everything about a group besides its name and members. A 1:1 keeps its pins here too.
//!
//! Invariants: a group with default settings stores none, so a send to it only checks an `Option`. Lists of users are
//! bounded and in ascending user order. Mutes are evaluated against log time.

pub(super) mod ban;
pub(super) mod extra;
pub(super) mod links;
pub(super) mod pins;
pub(super) mod room;

use std::collections::BTreeSet;
use std::sync::Arc;

use logstore::id::{SeqId, TimeMs, UserId};
use skein_model::{FIXED_LIMITS, Joining};

use crate::Refusal;
use crate::row::OwnRow;
use crate::row::{ConversationRow, GroupExtra, JoinLink, Pin, Role, Room};

/// A group's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct GroupSettings {
    /// A reference to a picture, interpreted by the application.
    pub avatar: String,
    /// The group's description.
    pub description: String,
    /// Application-defined data. Stored from format level 8.
    #[doc(hidden)]
    pub extra: GroupExtra,
    /// The current announcement. Empty if there is none.
    pub announcement: String,
    /// The join policy for users whom nobody has added.
    pub joining: Joining,
    /// Whether new members see earlier messages.
    pub shows_history: bool,
    /// Whether only the owner and admins may post.
    pub admins_post: bool,
    /// Whether the group is dissolved, so that nobody can write or join.
    pub is_dissolved: bool,
    /// Member limit. 0 means the cluster's limit.
    pub members_max: u32,
    /// Slow mode: minimum seconds between a member's messages. 0 turns it off. The owner and admins are exempt.
    pub slow_seconds: u32,
    /// Whether ordinary members with write permission may also pin messages.
    pub members_pin: bool,
    /// Pinned messages.
    pub pins: Vec<Pin>,
    /// Invite links.
    pub links: Vec<JoinLink>,
    /// The seq_id of the record that set `announcement`. 0 if there is no announcement, or its record is unknown.
    pub announced: SeqId,
    /// The number of members who have confirmed reading the announcement.
    pub confirmed: u32,
    /// The time at which the group-wide mute ends. Until then, only the owner and admins may post.
    pub muted_until: TimeMs,
    /// Individually muted members.
    pub silenced: Vec<Silenced>,
    /// Pending invitations and join requests.
    pub pending: Vec<Pending>,
    /// Who may watch the group. Stored from format level 11.
    #[doc(hidden)]
    pub room: Room,
}

/// A muted member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Silenced {
    /// The muted member. The mute stays in effect if they leave the group and rejoin.
    pub user: UserId,
    /// When the mute ends, measured by the timestamps of the shard's log.
    pub until: TimeMs,
}

/// A pending invitation or join request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Pending {
    /// The user who was invited, or who has asked to join.
    pub user: UserId,
    /// The inviter, or the user themselves for a join request.
    pub by: UserId,
    /// When the invitation or join request was made, by the timestamps of the shard's log.
    pub since: TimeMs,
}

impl Pending {
    /// Whether this is an invitation rather than a join request. An invited user can join at any time.
    pub fn is_invited(&self) -> bool {
        self.by != self.user
    }
}

impl GroupSettings {
    /// Maximum number of individually muted members in a group below format level 11. From that level on, every member
    /// of the largest group can be muted. Each mute takes 16 bytes of the group's row.
    pub const SILENCED_MAX: usize = FIXED_LIMITS.muted_members;
    /// Maximum pending invitations and join requests of a group. That many occupy 24 KiB of its row. At the limit, new
    /// ones are refused until some are resolved or, from format level 8, old enough to lapse.
    pub const PENDING_MAX: usize = FIXED_LIMITS.pending_members;
    /// How long an invitation or join request is safe from lapsing: 30 days, like a friend request.
    const PENDING_KEPT_MS: u64 = 30 * 24 * 3600 * 1000;

    /// The time until which a user is muted, either individually or because the whole group is muted. A time in the
    /// past means that they are not muted.
    pub fn muted_until(&self, user: UserId) -> TimeMs {
        let own = self.silenced.binary_search_by_key(&user, |silenced| silenced.user);
        own.map_or(TimeMs(0), |at| self.silenced[at].until).max(self.muted_until)
    }

    /// Returns the user's pending invitation or join request for this group, if any.
    pub fn pending(&self, user: UserId) -> Option<&Pending> {
        self.pending.binary_search_by_key(&user, |pending| pending.user).ok().map(|at| &self.pending[at])
    }

    /// Whether a user may join without approval.
    pub fn lets_in(&self, user: UserId) -> bool {
        self.joining == Joining::Open || self.pending(user).is_some_and(Pending::is_invited)
    }

    /// Whether all settings have their default values.
    pub fn is_empty(&self) -> bool {
        *self == GroupSettings::default()
    }

    /// Whether the group settings are valid for storing: at least one differs from its default, and their lists are
    /// sorted and within their size limits.
    pub fn is_sound(&self) -> bool {
        let silenced = self.silenced.windows(2).all(|pair| pair[0].user < pair[1].user);
        let pending = self.pending.windows(2).all(|pair| pair[0].user < pair[1].user);
        let pins = self.pins.windows(2).all(|pair| pair[0].seq < pair[1].seq) && self.pins.len() <= Self::PINS_MAX;
        let links = self.links.windows(2).all(|pair| pair[0].id < pair[1].id);
        let links = links && self.links.len() <= Self::LINKS_MAX && self.links.iter().all(|link| link.uses > 0);
        let fits = self.silenced.len() <= MEMBERS_MAX && self.pending.len() <= Self::PENDING_MAX;
        let fits = fits && self.extra.text().len() <= Self::EXTRA_BYTES_MAX;
        let confirmed = self.announced > SeqId(0) || self.confirmed == 0;
        silenced && pending && pins && links && confirmed && fits && self.room.is_sound() && !self.is_empty()
    }

    /// Heap memory owned by this value, in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        let texts = self.avatar.len() + self.description.len() + self.announcement.len() + self.extra.text().len();
        let people = size_of_val(&self.silenced[..]) + size_of_val(&self.pending[..]);
        texts + people + size_of_val(&self.pins[..]) + size_of_val(&self.links[..])
    }

    /// The maximum number of members that this group may have.
    pub(crate) fn members_max(&self) -> usize {
        if self.members_max == 0 { MEMBERS_MAX } else { self.members_max as usize }
    }

    /// Checks that this user, who has the given role, may send to the group now.
    pub(crate) fn check_may_write(&self, user: UserId, role: Role, now: TimeMs) -> Result<(), Refusal> {
        match role {
            _ if self.is_dissolved => Err(Refusal::Dissolved),
            Role::Owner | Role::Admin => Ok(()),
            Role::Member if self.admins_post => Err(Refusal::AdminsPost),
            Role::Member if now < self.muted_until(user) => Err(Refusal::Muted),
            Role::Member => Ok(()),
        }
    }

    /// Mutes a member, or unmutes them if `until` is in the past. Also drops other mutes that have expired.
    pub(crate) fn mute_member(&mut self, user: UserId, until: TimeMs, own: &OwnRow) -> Result<(), Refusal> {
        let most = if own.level >= crate::Level::ELEVENTH { MEMBERS_MAX } else { Self::SILENCED_MAX };
        let pruning_time = own.pruning_time(self.silenced.len() >= most);
        self.silenced.retain(|silenced| silenced.user != user && pruning_time < silenced.until);
        if until <= own.time {
            return Ok(());
        }
        if self.silenced.len() >= most {
            return Err(Refusal::LimitReached);
        }
        let place = self.silenced.partition_point(|silenced| silenced.user < user);
        self.silenced.insert(place, Silenced { user, until });
        Ok(())
    }

    /// Lets as many of the oldest invitations and join requests lapse as is needed to fit those of `users` in. Recent
    /// ones never lapse, so a flood of requests cannot push them out.
    pub(crate) fn make_room_for_pending(&mut self, users: &BTreeSet<UserId>, now: TimeMs) {
        let added = users.iter().filter(|user| self.pending(**user).is_none()).count();
        let excess = (self.pending.len() + added).saturating_sub(Self::PENDING_MAX);
        if excess == 0 {
            return;
        }
        let is_old = |one: &&Pending| one.since.0.saturating_add(Self::PENDING_KEPT_MS) <= now.0;
        let others = self.pending.iter().filter(|one| !users.contains(&one.user));
        let by_age: BTreeSet<(TimeMs, UserId)> = others.filter(is_old).map(|one| (one.since, one.user)).collect();
        let lapsed: BTreeSet<UserId> = by_age.into_iter().take(excess).map(|(_, user)| user).collect();
        self.pending.retain(|one| !lapsed.contains(&one.user));
    }

    /// Adds a pending invitation or join request. Inviting a user replaces that user's pending join request.
    pub(crate) fn add_invitation_or_join_request(&mut self, pending: Pending) -> Result<(), Refusal> {
        match self.pending.binary_search_by_key(&pending.user, |known| known.user) {
            Ok(at) if pending.is_invited() && !self.pending[at].is_invited() => self.pending[at] = pending,
            Ok(_) => {}
            Err(_) if self.pending.len() >= Self::PENDING_MAX => return Err(Refusal::LimitReached),
            Err(place) => self.pending.insert(place, pending),
        }
        Ok(())
    }
}

impl ConversationRow {
    /// Stores the group's settings. If they all have their default values, stores `None` instead.
    pub(crate) fn set_settings(&mut self, settings: GroupSettings) {
        self.settings = (!settings.is_empty()).then(|| Arc::new(settings));
    }

    /// Removes the pending invitations and requests of users who have joined or been banned, given in ascending order.
    pub(crate) fn remove_pending_joins(&mut self, joined: &[UserId]) {
        let Some(settings) = &self.settings else { return };
        if joined.iter().any(|user| settings.pending(*user).is_some()) {
            let mut settings = GroupSettings::clone(settings);
            settings.pending.retain(|pending| joined.binary_search(&pending.user).is_err());
            self.set_settings(settings);
        }
    }
}

/// Hard limit on a group's members. 100,000 member rows of 128 bytes are the most state that one conversation may add
/// to a shard. A cluster can configure a lower limit, which is sent with each command that adds members.
pub const MEMBERS_MAX: usize = FIXED_LIMITS.imported_members;
