//! `skein group confirm|confirmed`: read confirmations of a group's announcement.

use clap::Args;
use logstore::id::{ConversationId, UserId};
use serde::Serialize;

use crate::cli::user::identity::Authenticated;
use crate::cli::user::record::UserNameCache;
use crate::cli::user::target::find_group;
use crate::common::exit::Failure;
use crate::common::output::{Printer, Row};

/// Number of users fetched per request.
const USERS_PER_PAGE: u32 = 500;

/// Arguments of `skein group confirmed`.
#[derive(Args, Debug)]
pub struct Confirmed {
    /// The group's id or name
    #[arg(value_name = "ID")]
    group: String,
    /// List the members who have not confirmed
    #[arg(long)]
    without: bool,
}

#[derive(Serialize)]
struct UserRow {
    name: String,
    user: String,
}

impl Row for UserRow {
    const COLUMNS: &'static [&'static str] = &["name", "user"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.user.clone()]
    }
}

/// Confirms that the signed-in user has read the group's current announcement.
pub async fn confirm(signed: &Authenticated, group: ConversationId) -> Result<(), Failure> {
    let announced = signed.connection.group(group).await?.announced;
    Ok(signed.connection.confirm_announcement(group, announced).await?)
}

/// Lists the members who have confirmed the announcement, or those who have not.
pub async fn list(asked: Confirmed, signed: &Authenticated, printer: &mut Printer) -> Result<(), Failure> {
    let connection = &signed.connection;
    let group = find_group(connection, &asked.group).await?;
    let (mut users, mut after): (Vec<UserId>, _) = (Vec::new(), Some(UserId(0)));
    while let Some(from) = after {
        let (some, next) = connection.list_confirmed(group, asked.without, from, USERS_PER_PAGE).await?;
        users.extend(some);
        after = next;
    }
    let mut names = UserNameCache::default();
    names.fetch_ids(connection, users.clone()).await?;
    let row = |user: &UserId| UserRow { name: names.of(*user), user: user.to_string() };
    printer.list(&users.iter().map(row).collect::<Vec<_>>())
}
