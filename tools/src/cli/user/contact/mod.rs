//! `skein friend`: friends, friend requests and blocking. Privacy settings are in [`privacy`].

use clap::Subcommand;
use gateway::client::{Connection, Contact, FriendStep, Friendship, WantedContacts};
use logstore::id::UserId;
use serde::Serialize;

use super::identity::Identity;
use super::record::UserNameCache;
use super::target::look_up_user_id;
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::time::log_time;

mod privacy;

/// Manage friends, friend requests and blocked users
#[derive(Subcommand, Debug)]
#[command(after_help = "Examples:\n  \
    skein friend request bob --greeting 'we met at the lake'\n  \
    skein friend accept alice --profile bob\n  \
    skein friend star bob\n  \
    skein friend tag bob lake work\n  \
    skein friend list --tag lake")]
pub enum Command {
    /// List friends, pending requests and blocked users
    List {
        /// Only contacts with this tag
        #[arg(long, value_name = "TAG", default_value = "")]
        tag: String,
        /// Only starred contacts
        #[arg(long)]
        starred: bool,
    },
    /// Send a friend request
    Request {
        /// The user's name
        name: String,
        /// Message to include with the request
        #[arg(long, value_name = "TEXT", default_value = "")]
        greeting: String,
    },
    /// Accept a friend request
    Accept {
        /// The user who sent it
        name: String,
    },
    /// Reject a friend request
    Reject {
        /// The user who sent it
        name: String,
    },
    /// Withdraw a friend request
    Withdraw {
        /// The user you sent it to
        name: String,
    },
    /// End a friendship for both sides
    Remove {
        /// The friend's name
        name: String,
    },
    /// Star a contact
    Star {
        /// The user's name
        name: String,
    },
    /// Remove a contact's star
    Unstar {
        /// The user's name
        name: String,
    },
    /// Replace your private tags for a contact
    Tag {
        /// The user's name
        name: String,
        /// The new tags; omit to remove all
        tags: Vec<String>,
    },
    /// Block a user from sending you messages and requests
    Block {
        /// The user's name
        name: String,
    },
    /// Unblock a user
    Unblock {
        /// The user's name
        name: String,
    },
    /// Set who may message you and who sees your presence
    Policy(privacy::Args),
}

#[derive(Serialize)]
struct ContactRow {
    name: String,
    user: String,
    friendship: &'static str,
    blocked: bool,
    remark: String,
    starred: bool,
    tags: Vec<String>,
    greeting: String,
    since: String,
}

impl Row for ContactRow {
    const COLUMNS: &'static [&'static str] = &["name", "friendship", "blocked", "since", "tags", "greeting"];

    fn cells(&self) -> Vec<String> {
        let blocked = if self.blocked { "yes" } else { "" };
        let star = if self.starred { "* " } else { "" };
        vec![
            format!("{star}{}", self.name),
            self.friendship.into(),
            blocked.into(),
            self.since.clone(),
            self.tags.join(", "),
            self.greeting.clone(),
        ]
    }
}

/// Runs `skein friend`.
pub async fn run(command: Command, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let signed = Identity::of(globals)?.connect().await?;
    let connection = &signed.connection;
    let contacts = match command {
        Command::List { tag, starred } => {
            list_contacts(connection, WantedContacts { blocked: false, starred, tag: &tag }).await?
        }
        Command::Star { name } => vec![connection.star(look_up_user_id(connection, name).await?, true).await?],
        Command::Unstar { name } => vec![connection.star(look_up_user_id(connection, name).await?, false).await?],
        Command::Tag { name, tags } => vec![connection.tag(look_up_user_id(connection, name).await?, tags).await?],
        Command::Request { name, greeting } => change_friendship(connection, name, FriendStep::Ask(greeting)).await?,
        Command::Accept { name } => change_friendship(connection, name, FriendStep::Accept).await?,
        Command::Reject { name } => change_friendship(connection, name, FriendStep::Reject).await?,
        Command::Withdraw { name } => change_friendship(connection, name, FriendStep::Withdraw).await?,
        Command::Remove { name } => change_friendship(connection, name, FriendStep::End).await?,
        Command::Block { name } => vec![connection.block(look_up_user_id(connection, name).await?, true).await?],
        Command::Unblock { name } => vec![connection.block(look_up_user_id(connection, name).await?, false).await?],
        Command::Policy(args) => return privacy::run(args, connection, printer).await,
    };
    let mut names = UserNameCache::default();
    names.fetch_ids(connection, contacts.iter().map(|contact| contact.user).collect()).await?;
    printer.list(&contacts.into_iter().map(|contact| contact_row(contact, &names)).collect::<Vec<_>>())
}

async fn list_contacts(connection: &Connection, wanted: WantedContacts<'_>) -> Result<Vec<Contact>, Failure> {
    let (mut found, mut next) = (Vec::new(), Some(UserId(0)));
    while let Some(after) = next {
        let (contacts, next_after) = connection.contacts(after, wanted).await?;
        found.extend(contacts);
        next = next_after.filter(|next| *next > after);
    }
    Ok(found)
}

async fn change_friendship(connection: &Connection, name: String, step: FriendStep) -> Result<Vec<Contact>, Failure> {
    Ok(vec![connection.befriend(look_up_user_id(connection, name).await?, step).await?])
}

fn contact_row(contact: Contact, names: &UserNameCache) -> ContactRow {
    ContactRow {
        name: names.of(contact.user),
        user: contact.user.to_string(),
        friendship: match contact.friendship {
            Friendship::Nothing => "none",
            Friendship::Asked => "requested",
            Friendship::Invited => "requests",
            Friendship::Friends => "friends",
        },
        blocked: contact.is_blocked,
        remark: contact.remark,
        starred: contact.is_starred,
        tags: contact.tags,
        greeting: contact.greeting,
        since: log_time(contact.since),
    }
}
