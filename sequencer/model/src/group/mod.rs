//! Changes to a group other than its membership, and their stored encoding.

mod codec;
mod field;
mod room;

use skein_ids::{SeqId, TimeMs, UserId};

pub use room::{RoomSet, Watching};

/// A change to a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupEdited {
    /// Changes the group's name, profile or rules.
    Set(GroupSet),
    /// Sets the announcement. An empty text clears it.
    Announced(String),
    /// Grants or revokes the admin role.
    Roles {
        /// True to grant the admin role to `users`, false to revoke it.
        admin: bool,
        /// The affected members.
        users: Vec<UserId>,
    },
    /// Makes this user the group's owner. The previous owner becomes an admin.
    Transferred(UserId),
    /// Mutes one member, or all, until a given time. The owner and admins can still write.
    Muted {
        /// The muted member, or 0 for all members.
        user: UserId,
        /// When the mute ends, by the timestamps of the shard's log. A time in the past unmutes.
        until: TimeMs,
    },
    /// Creates an invite link.
    Linked {
        /// The link's id.
        link: LinkId,
        /// When the invite link expires, in log time (the timestamps in the shard's log).
        until: TimeMs,
        /// The maximum number of users who can join through the link.
        uses: u32,
    },
    /// Revokes an invite link.
    Unlinked(LinkId),
    /// Sets a member's nickname in this group.
    Nicknamed {
        /// The member.
        user: UserId,
        /// The nickname, whose length has been validated. An empty nickname restores the user's usual name.
        name: String,
    },
    /// Sets the application-defined data of a member of this group.
    MemberExtra {
        /// The member.
        user: UserId,
        /// The data. An empty text removes it.
        extra: String,
    },
    /// Pins or unpins a message. This change is also valid in a 1:1 conversation.
    Pinned {
        /// The message's seq_id.
        seq: SeqId,
        /// True to pin, false to unpin.
        is_pinned: bool,
    },
    /// Invites these users.
    Invited(Vec<UserId>),
    /// The user who makes this change requests to join the group.
    Asked,
    /// Discards these users' pending invitations and join requests. The users are not added to the group.
    Declined(Vec<UserId>),
    /// Dissolves the group, so that nobody can write to it or join it. The members are removed afterwards.
    Dissolved,
    /// Sets the lifetime of subsequent messages, in milliseconds. 0 means unlimited. This change is also valid in a 1:1
    /// conversation.
    Lifetime(u64),
}

impl GroupEdited {
    /// The users whom this change to the group names.
    pub fn users(&self) -> &[UserId] {
        match self {
            GroupEdited::Roles { users, .. } | GroupEdited::Invited(users) | GroupEdited::Declined(users) => users,
            GroupEdited::Transferred(user) | GroupEdited::Muted { user, .. } | GroupEdited::Nicknamed { user, .. } => {
                std::slice::from_ref(user)
            }
            GroupEdited::MemberExtra { user, .. } => std::slice::from_ref(user),
            GroupEdited::Set(_)
            | GroupEdited::Announced(_)
            | GroupEdited::Pinned { .. }
            | GroupEdited::Linked { .. }
            | GroupEdited::Unlinked(_)
            | GroupEdited::Asked
            | GroupEdited::Dissolved
            | GroupEdited::Lifetime(_) => &[],
        }
    }
}

/// The bans that a membership record imposes or lifts. Their reasons are in no record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BanChange {
    /// The users whose ban changed, in ascending order.
    pub users: Vec<UserId>,
    /// When the bans end, in log time. 0 if they are permanent or lifted.
    pub until: TimeMs,
    /// Whether the bans are lifted rather than imposed.
    pub is_lifted: bool,
}

impl BanChange {
    /// Bans that last until the given time, or for ever if it is 0.
    pub fn imposed(users: Vec<UserId>, until: TimeMs) -> BanChange {
        BanChange { users, until, is_lifted: false }
    }

    /// Bans that are lifted.
    pub fn lifted(users: Vec<UserId>) -> BanChange {
        BanChange { users, until: TimeMs(0), is_lifted: true }
    }
}

/// An update to a group's settings. `None` leaves a setting unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupSet {
    /// The group's name, whose length has been validated.
    pub name: Option<String>,
    /// A reference to the group's picture. Only the client application interprets it.
    pub avatar: Option<String>,
    /// The group's description.
    pub description: Option<String>,
    /// The join policy.
    pub joining: Option<Joining>,
    /// Whether new members see earlier messages.
    pub shows_history: Option<bool>,
    /// Whether only the owner and admins may send messages.
    pub admins_post: Option<bool>,
    /// The maximum number of members. 0 means that the cluster-wide limit applies.
    pub members_max: Option<u32>,
    /// Slow mode: minimum seconds between a member's messages. 0 turns it off.
    pub slow_seconds: Option<u32>,
    /// Whether ordinary members who may write can also pin messages.
    pub members_pin: Option<bool>,
    /// Application-defined data. An empty text removes it.
    pub extra: Option<String>,
}

/// How users can join a group without being added by a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Joining {
    /// Only invited users can join.
    #[default]
    Invited,
    /// Users can also ask to join the group. An admin must approve each request.
    Requested,
    /// Anyone can join.
    Open,
}

/// Identifies an invite link. It is a hash of the link's secret, so the link cannot be derived from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u128);
