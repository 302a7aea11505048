//! Groups: their settings, members and bans, and the notices of their changes.

use skein_client::{Ban, BanPage, GroupInfo, GroupPending, Joining, RoomSet, TimeMs, UserId};

use super::{NamedUsers, RoomAudience, UserSummary, media_of_avatar, optional_time, signed, signed_count};

/// A group's settings, as far as the user may see them.
#[derive(Clone, Debug, uniffi::Record)]
pub struct GroupDetails {
    pub name: String,
    pub description: String,
    /// A media id, or the application's own text, such as a URL. Empty if there is no avatar.
    pub avatar: String,
    /// The id for `download`, if the avatar is an uploaded file.
    pub avatar_media: Option<String>,
    pub announcement: String,
    /// The application's own data.
    pub extra: String,
    /// The owner's id.
    pub owner: String,
    pub member_count: i32,
    /// The user's role. Null if they are not a member.
    pub role: Option<GroupRole>,
    pub join_policy: JoinPolicy,
    /// Whether new members see earlier messages.
    pub shows_history: bool,
    pub only_admins_post: bool,
    pub members_can_pin: bool,
    /// The least time between a member's messages. 0 if there is none.
    pub slow_mode_seconds: i32,
    /// All ordinary members are muted if this time is in the future.
    pub muted_until_ms: i64,
    /// The owner and admins see all muted members, and others only themselves.
    pub muted_members: Vec<MutedMember>,
    /// The owner and admins see all invitations and join requests, and others only their own.
    pub pending_members: Vec<PendingMember>,
    pub is_dissolved: bool,
    /// Who may watch the group without joining it. Null if the server is too old for rooms.
    #[uniffi(default = None)]
    pub watching: Option<RoomAudience>,
    #[uniffi(default = false)]
    pub watchers_can_post: bool,
}

/// Changes to a group's settings. Null leaves a setting as it is.
#[derive(Clone, Debug, uniffi::Record)]
pub struct GroupChanges {
    #[uniffi(default = None)]
    pub name: Option<String>,
    #[uniffi(default = None)]
    pub description: Option<String>,
    /// The result of `uploadAvatar`, or the application's own text. An empty text removes the avatar.
    #[uniffi(default = None)]
    pub avatar: Option<String>,
    #[uniffi(default = None)]
    pub extra: Option<String>,
    #[uniffi(default = None)]
    pub join_policy: Option<JoinPolicy>,
    #[uniffi(default = None)]
    pub shows_history: Option<bool>,
    #[uniffi(default = None)]
    pub only_admins_post: Option<bool>,
    #[uniffi(default = None)]
    pub members_can_pin: Option<bool>,
    #[uniffi(default = None)]
    pub slow_mode_seconds: Option<i32>,
    /// Who may watch the group without joining it.
    #[uniffi(default = None)]
    pub watching: Option<RoomAudience>,
    #[uniffi(default = None)]
    pub watchers_can_post: Option<bool>,
}

/// How users can join a group without being added.
#[derive(Clone, Copy, Debug, uniffi::Enum)]
pub enum JoinPolicy {
    ByInvitation,
    /// Users can also ask to join, and an admin decides.
    ByRequest,
    Anyone,
}

/// A member's rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum GroupRole {
    Owner,
    Admin,
    Member,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct GroupMember {
    pub user: UserSummary,
    pub role: GroupRole,
    /// The member's name in this group. Empty if they have none.
    pub nickname: String,
    /// The application's own data.
    pub extra: String,
}

/// A member who may not write for now.
#[derive(Clone, Debug, uniffi::Record)]
pub struct MutedMember {
    /// The user's id.
    pub user: String,
    pub until_ms: i64,
}

/// An open invitation or join request.
#[derive(Clone, Debug, uniffi::Record)]
pub struct PendingMember {
    /// The user's id.
    pub user: String,
    /// The inviter's id. Null for a join request.
    pub invited_by: Option<String>,
    pub since_ms: i64,
}

/// A ban that is in force.
#[derive(Clone, Debug, uniffi::Record)]
pub struct GroupBan {
    /// The banned user's id.
    pub user: String,
    /// Null if a backend or an administrator has imposed the ban.
    pub banned_by: Option<String>,
    pub since_ms: i64,
    /// Null if the ban is permanent.
    pub until_ms: Option<i64>,
    pub reason: String,
}

/// A page of a group's bans. A page before the last can be empty.
#[derive(Clone, Debug, uniffi::Record)]
pub struct GroupBanPage {
    pub bans: Vec<GroupBan>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next_after: Option<String>,
}

/// A change to a conversation, for the application to put into words.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Enum)]
pub enum GroupNotice {
    /// Users have joined or were added, or have left or were removed. `newOwner` is set if the owner has left.
    MembersChanged {
        joined: NamedUsers,
        left: NamedUsers,
        new_owner: Option<UserSummary>,
    },
    Banned {
        users: NamedUsers,
    },
    Unbanned {
        users: NamedUsers,
    },
    Invited {
        users: NamedUsers,
    },
    JoinRequested,
    /// Invitations or join requests were declined or withdrawn.
    Declined {
        users: NamedUsers,
    },
    /// The group's settings have changed. `name` is set if the group was renamed.
    SettingsChanged {
        name: Option<String>,
    },
    Announced {
        text: String,
    },
    RolesChanged {
        users: NamedUsers,
        is_admin: bool,
    },
    OwnerChanged {
        owner: UserSummary,
    },
    /// A member was muted, or all members if `user` is null. A time in the past unmutes.
    Muted {
        user: Option<UserSummary>,
        until_ms: i64,
    },
    PinChanged {
        seq: i64,
        is_pinned: bool,
    },
    /// New messages disappear after this time, or stay if it is 0.
    LifetimeChanged {
        lifetime_ms: i64,
    },
    Dissolved,
    /// A change that timelines usually leave out, such as a member's nickname or a join link.
    Other,
}

impl GroupRole {
    /// Returns `None` for the number of somebody who is not a member.
    pub(crate) fn from_number(role: u32) -> Option<GroupRole> {
        match role {
            0 => None,
            1 => Some(GroupRole::Owner),
            2 => Some(GroupRole::Admin),
            _ => Some(GroupRole::Member),
        }
    }
}

impl From<(GroupInfo, RoomSet)> for GroupDetails {
    fn from((info, room): (GroupInfo, RoomSet)) -> GroupDetails {
        let avatar = info.set.avatar.unwrap_or_default();
        let muted = |(user, until): (UserId, TimeMs)| MutedMember { user: user.to_string(), until_ms: signed(until.0) };
        GroupDetails {
            name: info.set.name.unwrap_or_default(),
            description: info.set.description.unwrap_or_default(),
            avatar_media: media_of_avatar(&avatar),
            avatar,
            announcement: info.announcement,
            extra: info.set.extra.unwrap_or_default(),
            owner: info.owner.to_string(),
            member_count: signed_count(info.member_count),
            role: GroupRole::from_number(info.role),
            join_policy: info.set.joining.unwrap_or_default().into(),
            shows_history: info.set.shows_history.unwrap_or_default(),
            only_admins_post: info.set.admins_post.unwrap_or_default(),
            members_can_pin: info.set.members_pin.unwrap_or_default(),
            slow_mode_seconds: signed_count(info.set.slow_seconds.unwrap_or_default()),
            muted_until_ms: signed(info.muted_until.0),
            muted_members: info.muted.into_iter().map(muted).collect(),
            pending_members: info.pending.into_iter().map(PendingMember::from).collect(),
            is_dissolved: info.is_dissolved,
            watching: room.watching.map(RoomAudience::from),
            watchers_can_post: room.watchers_post.unwrap_or_default(),
        }
    }
}

impl From<Joining> for JoinPolicy {
    fn from(joining: Joining) -> JoinPolicy {
        match joining {
            Joining::Invited => JoinPolicy::ByInvitation,
            Joining::Requested => JoinPolicy::ByRequest,
            Joining::Open => JoinPolicy::Anyone,
        }
    }
}

impl From<JoinPolicy> for Joining {
    fn from(policy: JoinPolicy) -> Joining {
        match policy {
            JoinPolicy::ByInvitation => Joining::Invited,
            JoinPolicy::ByRequest => Joining::Requested,
            JoinPolicy::Anyone => Joining::Open,
        }
    }
}

impl From<GroupPending> for PendingMember {
    fn from(GroupPending { user, invited_by, since }: GroupPending) -> PendingMember {
        let invited_by = invited_by.map(|inviter| inviter.to_string());
        PendingMember { user: user.to_string(), invited_by, since_ms: signed(since.0) }
    }
}

impl From<Ban> for GroupBan {
    fn from(ban: Ban) -> GroupBan {
        GroupBan {
            user: ban.user.to_string(),
            banned_by: (ban.by != UserId(0)).then(|| ban.by.to_string()),
            since_ms: signed(ban.since.0),
            until_ms: optional_time(ban.until),
            reason: ban.reason,
        }
    }
}

impl From<BanPage> for GroupBanPage {
    fn from(page: BanPage) -> GroupBanPage {
        let next_after = page.next_after.map(|user| user.to_string());
        GroupBanPage { bans: page.bans.into_iter().map(GroupBan::from).collect(), next_after }
    }
}
