//! `skein group`: groups and their members.

use clap::Subcommand;
use gateway::client::{Connection, Group, Member, MessageClock};
use logstore::id::ConversationId;
use serde::Serialize;

use super::identity::Identity;
use super::record::UserNameCache;
use super::target::{find_group, resolve_user_ids};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};
use edit::GroupUsersArgs;
pub(super) use edit::joining_name;

mod ban;
mod confirm;
mod content;
mod edit;
mod link;
mod watch;

/// Number of members fetched per request.
const MEMBERS_PER_PAGE: u32 = 500;
/// Maximum users per membership change. Longer lists are split.
const USERS_PER_MEMBERSHIP_CHANGE: usize = 500;

/// Manage groups. ID is a group's id, or its name if that is unique among your groups.
#[derive(Subcommand, Debug)]
#[command(after_help = "Examples:\n  \
    skein group create friends bob carol\n  \
    skein group add friends dave\n  \
    skein group members friends -o json")]
pub enum Command {
    /// Create a group and print its id
    #[command(after_help = "Examples:\n  skein group create friends bob carol\n  skein group create notes -o plain")]
    Create {
        /// The group's name
        name: String,
        /// Initial members besides you
        #[arg(value_name = "MEMBER")]
        members: Vec<String>,
        /// Application-defined data
        #[arg(long, value_name = "TEXT")]
        extra: Option<String>,
    },
    /// Add members
    #[command(after_help = "Examples:\n  skein group add friends dave erin")]
    Add(GroupUsersArgs),
    /// Remove members
    #[command(after_help = "Examples:\n  skein group remove friends dave")]
    Remove(GroupUsersArgs),
    /// Remove users and keep them out; they need not be members
    #[command(
        after_help = "Examples:\n  skein group ban friends dave\n  skein group ban friends dave --for 7d --reason spam --remove-messages 1h"
    )]
    Ban(ban::BanArgs),
    /// Remove a message, a reaction, a nickname or another text, also from the history (owner and admins only)
    #[command(after_help = "Examples:\n  skein group remove-content friends group.nickname --user dave")]
    RemoveContent(content::RemoveContentArgs),
    /// Lift bans
    #[command(after_help = "Examples:\n  skein group unban friends dave")]
    Unban(GroupUsersArgs),
    /// List a group's bans (owner and admins only)
    #[command(after_help = "Examples:\n  skein group bans friends")]
    Bans {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
    },
    /// Leave a group
    #[command(after_help = "Examples:\n  skein group leave friends")]
    Leave {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
    },
    /// Show a group's settings and pending members
    #[command(after_help = "Examples:\n  skein group show friends -o json")]
    Show {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
    },
    /// Follow a room without joining it, starting with its newest records
    #[command(after_help = "\
Examples:
  skein group watch 80000000000000000000000000000001
  skein group watch 80000000000000000000000000000001 --guest --limit 100 -o json

Prints records like `skein tail`. If the room is too fast, the number of skipped records goes to stderr.
The exit code is 3 once the room is closed or you are banned.")]
    Watch(watch::WatchArgs),
    /// Create and print an invite link; it is shown only once
    #[command(after_help = "Examples:\n  skein group link friends --for 2d --uses 10")]
    Link(link::LinkArgs),
    /// Confirm that you have read a group's announcement
    #[command(after_help = "Examples:\n  skein group confirm friends")]
    Confirm {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
    },
    /// List who has confirmed the announcement (owner and admins only)
    #[command(after_help = "Examples:\n  skein group confirmed friends --without")]
    Confirmed(confirm::Confirmed),
    #[command(flatten)]
    Edit(edit::Command),
    /// List a group's members
    #[command(after_help = "Examples:\n  skein group members friends -o plain")]
    Members {
        /// The group's id or name
        #[arg(value_name = "ID")]
        group: String,
    },
}

#[derive(Serialize)]
struct GroupRow {
    conversation: String,
    /// The seq_id of the record that describes the group change, or 0 if nothing changed.
    seq_id: u64,
    changed: Vec<String>,
}

impl Row for GroupRow {
    const COLUMNS: &'static [&'static str] = &["conversation", "seq", "changed"];

    fn cells(&self) -> Vec<String> {
        vec![self.conversation.clone(), self.seq_id.to_string(), self.changed.join(", ")]
    }
}

#[derive(Serialize)]
struct MemberRow {
    name: String,
    user: String,
    /// The member's nickname in this group, if any.
    nickname: String,
    role: &'static str,
    join_seq: u64,
    /// Application-defined data.
    extra: String,
}

impl Row for MemberRow {
    const COLUMNS: &'static [&'static str] = &["name", "nickname", "user", "role", "joined at seq"];

    fn cells(&self) -> Vec<String> {
        let (name, nickname) = (self.name.clone(), self.nickname.clone());
        vec![name, nickname, self.user.clone(), self.role.into(), self.join_seq.to_string()]
    }
}

/// Runs the command.
pub async fn run(command: Command, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    if let Command::Watch(args) = &command {
        return watch::run(args, globals, printer).await;
    }
    let identity = Identity::of(globals)?;
    let signed = identity.connect().await?;
    let (connection, clock) = (&signed.connection, signed.welcome.clock);
    let answer = match command {
        Command::Create { name, members, extra } => {
            create_group(connection, clock, &name, &extra.unwrap_or_default(), &members).await?
        }
        Command::Add(whom) => change_members(&whom, connection, clock, MemberChange::Add).await?,
        Command::Remove(whom) => change_members(&whom, connection, clock, MemberChange::Remove).await?,
        Command::Ban(args) => return ban::ban(args, &signed, printer).await,
        Command::RemoveContent(args) => return content::remove(args, connection).await,
        Command::Unban(whom) => change_members(&whom, connection, clock, MemberChange::Unban).await?,
        Command::Bans { group } => {
            let group = find_group(connection, &group).await?;
            return ban::list(&signed, group, printer).await;
        }
        Command::Leave { group } => {
            let group = find_group(connection, &group).await?;
            connection.leave_group(group, clock.id()).await?
        }
        Command::Confirm { group } => {
            let group = find_group(connection, &group).await?;
            return confirm::confirm(&signed, group).await;
        }
        Command::Confirmed(asked) => return confirm::list(asked, &signed, printer).await,
        Command::Link(make) => return link::make(make, &signed, printer).await,
        Command::Watch(_) => unreachable!("a watch has returned above, because a guest has no identity"),
        Command::Edit(edit) => edit::make(edit, &signed).await?,
        Command::Show { group } => {
            let group = find_group(connection, &group).await?;
            return edit::show(connection, group, printer).await;
        }
        Command::Members { group } => {
            let group = find_group(connection, &group).await?;
            return print_members(connection, group, printer).await;
        }
    };
    let mut names = UserNameCache::default();
    names.fetch_ids(connection, answer.changed.clone()).await?;
    printer.one(&GroupRow {
        conversation: answer.conversation.to_string(),
        seq_id: answer.seq_id.0,
        changed: names.of_all(&answer.changed),
    })
}

async fn create_group(
    connection: &Connection,
    clock: MessageClock,
    name: &str,
    extra: &str,
    members: &[String],
) -> Result<Group, Failure> {
    let members = resolve_user_ids(connection, members).await?;
    let (first, more) = members.split_at(members.len().min(USERS_PER_MEMBERSHIP_CHANGE));
    let mut group = connection.create_group_with_extra(name, extra, first, clock.id()).await?;
    for some in more.chunks(USERS_PER_MEMBERSHIP_CHANGE) {
        let added = connection.add_members(group.conversation, some, clock.id()).await?;
        group.changed.extend(added.changed);
    }
    Ok(group)
}

#[derive(Clone, Copy)]
enum MemberChange {
    Add,
    Remove,
    Unban,
}

/// Makes a change for any number of users.
async fn change_members(
    whom: &GroupUsersArgs,
    connection: &Connection,
    clock: MessageClock,
    change: MemberChange,
) -> Result<Group, Failure> {
    let group = find_group(connection, &whom.group).await?;
    let users = resolve_user_ids(connection, &whom.names).await?;
    let mut answer = Group { conversation: group, seq_id: Default::default(), changed: Vec::new() };
    for some in users.chunks(USERS_PER_MEMBERSHIP_CHANGE) {
        let changed = match change {
            MemberChange::Add => connection.add_members(group, some, clock.id()).await?,
            MemberChange::Remove => connection.remove_members(group, some, clock.id()).await?,
            MemberChange::Unban => connection.unban_users(group, some, clock.id()).await?,
        };
        answer.seq_id = changed.seq_id.max(answer.seq_id);
        answer.changed.extend(changed.changed);
    }
    Ok(answer)
}

async fn print_members(connection: &Connection, group: ConversationId, printer: &mut Printer) -> Result<(), Failure> {
    let mut found: Vec<Member> = Vec::new();
    let mut after = None;
    loop {
        let page = connection.list_members(group, 0, after, MEMBERS_PER_PAGE).await?;
        found.extend(page.members);
        match page.next_after {
            Some(next) if Some(next) != after => after = Some(next),
            _ => break,
        }
    }
    let mut names = UserNameCache::default();
    names.fetch_ids(connection, found.iter().map(|member| member.user).collect()).await?;
    let row = |member: &Member| MemberRow {
        name: names.of(member.user),
        user: member.user.to_string(),
        nickname: member.nickname.clone(),
        role: role_name(member.role),
        join_seq: member.join.0,
        extra: member.extra.clone(),
    };
    printer.list(&found.iter().map(row).collect::<Vec<_>>())
}

fn role_name(role: u32) -> &'static str {
    match role {
        1 => "owner",
        2 => "admin",
        3 => "member",
        _ => "unknown",
    }
}
