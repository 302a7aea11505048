//! `skein group set|announce|role|...`: group settings, roles, admission and dissolution.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use gateway::client::{Connection, Group, GroupEdited, GroupInfo, GroupSet, Joining, LinkId, RoomSet, Watching};
use logstore::id::{ConversationId, SeqId};
use serde::Serialize;
use uuid::Uuid;

use super::link::{self, is_link};
use crate::cli::user::identity::Authenticated;
use crate::cli::user::record::UserNameCache;
use crate::cli::user::target::{find_group, look_up_user_id, resolve_user_ids};
use crate::common::exit::Failure;
use crate::common::output::{Printer, Row};
use crate::common::time::log_time;

/// Group changes other than adding and removing members.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Change a group's name, description and rules
    #[command(
        after_help = "Examples:\n  skein group set friends --name \"old friends\" --joining requested\n  skein group set friends --slow-mode 30s\n  skein group set friends --watching anyone --watchers-post true"
    )]
    Set(Set),
    /// Set or clear a group's announcement
    #[command(after_help = "Examples:\n  skein group announce friends \"we meet at eight\"")]
    Announce {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
        /// The announcement; omit to clear it
        #[arg(default_value = "")]
        text: String,
    },
    /// Promote members to admin, or demote them
    #[command(after_help = "Examples:\n  skein group role friends admin bob")]
    Role {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
        /// The new role
        role: RoleName,
        /// The users' names
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
    /// Transfer ownership to another member; you become an admin
    #[command(after_help = "Examples:\n  skein group transfer friends bob")]
    Transfer {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
        /// The new owner
        name: String,
    },
    /// Temporarily mute a member, or everyone but the owner and admins
    #[command(after_help = "Examples:\n  skein group mute friends bob --for 1h\n  skein group mute friends --for 0s")]
    Mute {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
        /// The member to mute; omit for everyone
        name: Option<String>,
        /// Duration of the mute; 0s unmutes
        #[arg(long = "for", value_name = "TIME", value_parser = crate::common::args::duration)]
        lasts: Duration,
    },
    /// Set or clear a nickname in a group
    #[command(
        after_help = "Examples:\n  skein group nickname friends Bobby\n  skein group nickname friends --of dave Davy"
    )]
    Nickname {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
        /// The nickname; omit to clear it
        #[arg(default_value = "")]
        nickname: String,
        /// Set this member's nickname instead of yours (owner and admins only)
        #[arg(long, value_name = "NAME")]
        of: Option<String>,
    },
    /// Set or clear a member's application-defined data
    #[command(after_help = "Examples:\n  skein group member-extra friends '{\"seat\": 4}' --of dave")]
    MemberExtra {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
        /// The data; omit to clear it
        #[arg(default_value = "")]
        extra: String,
        /// Set this member's data instead of yours (owner and admins only)
        #[arg(long, value_name = "NAME")]
        of: Option<String>,
    },
    /// Pin a message for all members
    #[command(after_help = "Examples:\n  skein group pin friends 7")]
    Pin(GroupMessage),
    /// Unpin a message
    #[command(after_help = "Examples:\n  skein group unpin friends 7")]
    Unpin(GroupMessage),
    /// Invite users, who may accept or decline
    #[command(after_help = "Examples:\n  skein group invite friends dave")]
    Invite(GroupUsersArgs),
    /// Join a group or ask to join; an invite link admits you at once
    #[command(after_help = "Examples:\n  skein group join 80000000000000000000000000000001")]
    Join {
        /// The group's id or an invite link
        #[arg(value_name = "ID|LINK")]
        group: String,
    },
    /// Revoke an invite link
    #[command(after_help = "Examples:\n  skein group unlink friends 4b3f5a0e-96d1-0c54-7a55-1f0e2b8f7c11")]
    Unlink {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
        /// The link's id, as `skein group show` prints it
        #[arg(value_name = "LINK_ID")]
        link: Uuid,
    },
    /// Decline an invitation, or withdraw your request to join
    #[command(after_help = "Examples:\n  skein group decline 80000000000000000000000000000001")]
    Decline {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
    },
    /// Approve requests to join
    #[command(after_help = "Examples:\n  skein group approve friends dave")]
    Approve(GroupUsersArgs),
    /// Reject requests to join, or withdraw invitations
    #[command(after_help = "Examples:\n  skein group reject friends dave")]
    Reject(GroupUsersArgs),
    /// Dissolve a group
    ///
    /// All members are removed. Former members can still read its history.
    #[command(after_help = "Examples:\n  skein group dissolve friends")]
    Dissolve {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
    },
}

/// Command-line arguments that name a group and a list of users.
#[derive(Args, Debug)]
pub struct GroupUsersArgs {
    /// The group's id or name
    #[arg(value_name = "ID")]
    pub group: String,
    /// The users' names
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
}

/// Command-line arguments that identify one message in a group.
#[derive(Args, Debug)]
pub struct GroupMessage {
    /// The group's id or name
    #[arg(value_name = "ID")]
    group: String,
    /// The message's seq_id
    seq: u64,
}

/// Settings to change. Omitted ones keep their values.
#[derive(Args, Debug)]
pub struct Set {
    /// The group's id or name
    #[arg(value_name = "ID")]
    group: String,
    /// New name
    #[arg(long)]
    name: Option<String>,
    /// Picture for clients to display: the id of one of your uploads, or any text. See `skein avatar set`
    #[arg(long)]
    avatar: Option<String>,
    /// Description of the group
    #[arg(long)]
    description: Option<String>,
    /// Who may join the group without being added by a member
    #[arg(long)]
    joining: Option<JoiningName>,
    /// Whether new members see earlier messages
    #[arg(long, value_name = "BOOL")]
    shows_history: Option<bool>,
    /// Whether only the owner and admins may post
    #[arg(long, value_name = "BOOL")]
    admins_post: Option<bool>,
    /// Maximum number of members; 0 uses the server's limit
    #[arg(long, value_name = "N")]
    members_max: Option<u32>,
    /// Whether ordinary members may pin messages
    #[arg(long, value_name = "BOOL")]
    members_pin: Option<bool>,
    /// Minimum time between a member's messages; 0s turns it off
    #[arg(long, value_name = "TIME", value_parser = crate::common::args::duration)]
    slow_mode: Option<Duration>,
    /// Application-defined data; an empty text clears it
    #[arg(long, value_name = "TEXT")]
    extra: Option<String>,
    /// Who may watch the group without joining it. See `skein group watch`
    #[arg(long)]
    watching: Option<WatchingName>,
    /// Whether signed-in watchers may post
    #[arg(long, value_name = "BOOL")]
    watchers_post: Option<bool>,
}

/// The roles that can be assigned to a group member.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleName {
    /// May add, remove and mute members
    Admin,
    /// May post
    Member,
}

/// Policies for who may join a group without being added by a member.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoiningName {
    /// Invited users only
    Invited,
    /// Invited users, and users whose request to join an admin approves
    Requested,
    /// Anyone
    Open,
}

/// The audiences of a room.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchingName {
    /// Only members can read the group
    Nobody,
    /// Signed-in users
    Users,
    /// Also guests, if the server admits them
    Anyone,
}

impl From<WatchingName> for Watching {
    fn from(name: WatchingName) -> Watching {
        match name {
            WatchingName::Nobody => Watching::Nobody,
            WatchingName::Users => Watching::Users,
            WatchingName::Anyone => Watching::Anyone,
        }
    }
}

impl From<JoiningName> for Joining {
    fn from(name: JoiningName) -> Joining {
        match name {
            JoiningName::Invited => Joining::Invited,
            JoiningName::Requested => Joining::Requested,
            JoiningName::Open => Joining::Open,
        }
    }
}

/// Sends the requested group change to the server.
pub async fn make(command: Command, signed: &Authenticated) -> Result<Group, Failure> {
    let (connection, request) = (&signed.connection, signed.welcome.clock.id());
    let (group, what) = match command {
        Command::Set(set) => {
            let group = find_group(connection, &set.group).await?;
            let room = RoomSet::new(set.watching.map(Watching::from), set.watchers_post);
            return Ok(connection.set_group_with_room(group, set.into(), room, request).await?);
        }
        Command::Announce { group, text } => (group, GroupEdited::Announced(text)),
        Command::Role { group, role, names } => (
            group,
            GroupEdited::Roles { admin: role == RoleName::Admin, users: resolve_user_ids(connection, &names).await? },
        ),
        Command::Transfer { group, name } => {
            (group, GroupEdited::Transferred(look_up_user_id(connection, name).await?))
        }
        Command::Mute { group, name, lasts } => {
            let user = resolve_user_ids(connection, name.as_slice()).await?.first().copied().unwrap_or_default();
            (group, GroupEdited::Muted { user, until: signed.until(lasts) })
        }
        Command::Nickname { group, nickname: name, of } => {
            let user = resolve_user_ids(connection, of.as_slice()).await?.first().copied().unwrap_or_default();
            (group, GroupEdited::Nicknamed { user, name })
        }
        Command::MemberExtra { group, extra, of } => {
            let user = resolve_user_ids(connection, of.as_slice()).await?.first().copied().unwrap_or_default();
            (group, GroupEdited::MemberExtra { user, extra })
        }
        Command::Pin(GroupMessage { group, seq }) => (group, GroupEdited::Pinned { seq: SeqId(seq), is_pinned: true }),
        Command::Unpin(GroupMessage { group, seq }) => {
            (group, GroupEdited::Pinned { seq: SeqId(seq), is_pinned: false })
        }
        Command::Invite(whom) => (whom.group, GroupEdited::Invited(resolve_user_ids(connection, &whom.names).await?)),
        Command::Reject(whom) => (whom.group, GroupEdited::Declined(resolve_user_ids(connection, &whom.names).await?)),
        Command::Join { group } if is_link(&group) => return Ok(connection.join_by_link(&group, request).await?),
        Command::Join { group } => (group, GroupEdited::Asked),
        Command::Unlink { group, link } => (group, GroupEdited::Unlinked(LinkId(link.as_u128()))),
        Command::Dissolve { group } => (group, GroupEdited::Dissolved),
        Command::Decline { group } => {
            let group = find_group(connection, &group).await?;
            return Ok(connection.answer_invitation(group, false, request).await?);
        }
        Command::Approve(whom) => {
            let group = find_group(connection, &whom.group).await?;
            return Ok(connection
                .approve_members(group, &resolve_user_ids(connection, &whom.names).await?, request)
                .await?);
        }
    };
    let group = find_group(connection, &group).await?;
    Ok(connection.edit_group(group, what, request).await?)
}

impl From<Set> for GroupSet {
    fn from(set: Set) -> GroupSet {
        GroupSet {
            name: set.name,
            avatar: set.avatar,
            description: set.description,
            joining: set.joining.map(Joining::from),
            shows_history: set.shows_history,
            admins_post: set.admins_post,
            members_max: set.members_max,
            slow_seconds: set.slow_mode.map(|time| u32::try_from(time.as_secs()).unwrap_or(u32::MAX)),
            members_pin: set.members_pin,
            extra: set.extra,
        }
    }
}

#[derive(Serialize)]
struct GroupInfoRow {
    conversation: String,
    name: String,
    avatar: String,
    description: String,
    announcement: String,
    /// Number of members who have confirmed the announcement.
    confirmed: u32,
    owner: String,
    members: u32,
    joining: &'static str,
    shows_history: bool,
    admins_post: bool,
    members_max: u32,
    /// Minimum time between a member's messages.
    slow_seconds: u32,
    members_pin: bool,
    watching: &'static str,
    watchers_post: bool,
    /// Application-defined data.
    extra: String,
    /// The seq_ids of pinned messages.
    pinned: Vec<u64>,
    /// Invite links.
    links: Vec<String>,
    dissolved: bool,
    /// Time until which only the owner and admins may post.
    muted_until: String,
    muted: Vec<String>,
    invited: Vec<String>,
    /// Users who have asked to join.
    asking: Vec<String>,
}

impl Row for GroupInfoRow {
    const COLUMNS: &'static [&'static str] = &[
        "conversation",
        "name",
        "owner",
        "members",
        "joining",
        "asking",
        "announcement",
        "pinned",
        "links",
        "watching",
    ];

    fn cells(&self) -> Vec<String> {
        let pinned: Vec<String> = self.pinned.iter().map(u64::to_string).collect();
        vec![
            self.conversation.clone(),
            self.name.clone(),
            self.owner.clone(),
            self.members.to_string(),
            self.joining.into(),
            self.asking.join(", "),
            self.announcement.clone(),
            pinned.join(", "),
            self.links.join(", "),
            format!("{}{}", self.watching, if self.watchers_post { " (watchers post)" } else { "" }),
        ]
    }
}

/// Prints a group's settings.
pub async fn show(connection: &Connection, group: ConversationId, printer: &mut Printer) -> Result<(), Failure> {
    let (info, room) = connection.group_with_room(group).await?;
    let mut names = UserNameCache::default();
    let of_muted = info.muted.iter().map(|(user, _)| *user);
    let mentioned = info.pending.iter().map(|pending| pending.user).chain(of_muted).chain([info.owner]);
    names.fetch_ids(connection, mentioned.collect()).await?;
    printer.one(&group_info_row(group, info, room, &names))
}

/// Returns a join policy's name in output.
pub fn joining_name(joining: Joining) -> &'static str {
    match joining {
        Joining::Invited => "invited",
        Joining::Requested => "requested",
        Joining::Open => "open",
    }
}

fn group_info_row(group: ConversationId, info: GroupInfo, room: RoomSet, names: &UserNameCache) -> GroupInfoRow {
    let pending = |is_invited: bool| {
        let of = info.pending.iter().filter(|pending| pending.invited_by.is_some() == is_invited);
        of.map(|pending| names.of(pending.user)).collect::<Vec<_>>()
    };
    let joining = joining_name(info.set.joining.unwrap_or_default());
    let (invited, asking) = (pending(true), pending(false));
    let set = info.set;
    GroupInfoRow {
        conversation: group.to_string(),
        name: set.name.unwrap_or_default(),
        avatar: set.avatar.unwrap_or_default(),
        description: set.description.unwrap_or_default(),
        announcement: info.announcement,
        confirmed: info.confirmed,
        owner: names.of(info.owner),
        members: info.member_count,
        joining,
        shows_history: set.shows_history.unwrap_or_default(),
        admins_post: set.admins_post.unwrap_or_default(),
        members_max: set.members_max.unwrap_or_default(),
        slow_seconds: set.slow_seconds.unwrap_or_default(),
        members_pin: set.members_pin.unwrap_or_default(),
        watching: match room.watching {
            Some(Watching::Users) => "users",
            Some(Watching::Anyone) => "anyone",
            _ => "nobody",
        },
        watchers_post: room.watchers_post.unwrap_or_default(),
        extra: set.extra.unwrap_or_default(),
        pinned: info.pins.iter().map(|pin| pin.seq.0).collect(),
        links: info.links.iter().map(link::describe).collect(),
        dissolved: info.is_dissolved,
        muted_until: log_time(info.muted_until),
        muted: info.muted.iter().map(|(user, _)| names.of(*user)).collect(),
        invited,
        asking,
    }
}
