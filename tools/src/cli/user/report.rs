//! `skein report`: reports a message, a user or a group to the moderators.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use gateway::client::ReportReason;
use logstore::id::SeqId;
use serde::Serialize;

use super::identity::Identity;
use super::message::MessageRef;
use super::target::{find_group, look_up_user_id};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};

/// Report a message, a user or a group to the moderators
#[derive(Subcommand)]
pub enum Command {
    /// Report a message
    #[command(after_help = "Examples:\n  skein report message 80000000000000000000000000000007 12 --reason spam")]
    Message {
        #[command(flatten)]
        place: MessageRef,
        #[command(flatten)]
        why: Why,
    },
    /// Report a user, with their profile and the greeting of their friend request
    #[command(after_help = "Examples:\n  skein report user mallory --reason fraud --text 'asks for my password'\n  \
        skein report user mallory --reason hate --group flock --seq 12")]
    User {
        /// The user's name
        name: String,
        /// Also report the user's nickname in this conversation: its id, or a group's name
        #[arg(long, value_name = "ID")]
        group: Option<String>,
        /// Also report the user's reactions to this message of that conversation
        #[arg(long, value_name = "SEQ", requires = "group")]
        seq: Option<u64>,
        #[command(flatten)]
        why: Why,
    },
    /// Report a group, with its name, description, announcement and avatar
    #[command(after_help = "Examples:\n  skein report group flock --reason illegal")]
    Group {
        /// The group's id, or its name if that is unique among your groups
        group: String,
        #[command(flatten)]
        why: Why,
    },
}

/// The reason for a report.
#[derive(Args)]
pub struct Why {
    /// The category
    #[arg(long, value_parser = PossibleValuesParser::new(ReportReason::names()).try_map(|name| ReportReason::parse("reason", &name)))]
    reason: ReportReason,
    /// An explanation for the moderators
    #[arg(long)]
    text: Option<String>,
}

impl Why {
    fn text(&self) -> &str {
        self.text.as_deref().unwrap_or_default()
    }
}

#[derive(Serialize)]
struct ReportedRow {
    duplicate: bool,
}

impl Row for ReportedRow {
    const COLUMNS: &'static [&'static str] = &["report"];

    fn cells(&self) -> Vec<String> {
        vec![if self.duplicate { "already filed" } else { "filed" }.into()]
    }
}

/// Runs `skein report`.
pub async fn run(command: Command, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let connection = Identity::of(globals)?.connect().await?.connection;
    let is_new = match command {
        Command::Message { place, why } => {
            let (conversation, seq) = place.parse_ids()?;
            connection.report_message(conversation, seq, why.reason, why.text()).await?
        }
        Command::User { name, group, seq, why } => {
            let user = look_up_user_id(&connection, name).await?;
            let seen_at = match group {
                Some(group) => Some((find_group(&connection, &group).await?, SeqId(seq.unwrap_or(0)))),
                None => None,
            };
            connection.report_user(user, seen_at, why.reason, why.text()).await?
        }
        Command::Group { group, why } => {
            connection.report_group(find_group(&connection, &group).await?, why.reason, why.text()).await?
        }
    };
    printer.one(&ReportedRow { duplicate: !is_new })
}
