//! `skein message edit|react|versions|reactions`: edits of and reactions to sent messages.

use clap::Args;
use gateway::client::{Extras, HistoryQuery};
use logstore::id::{SeqId, UserId};
use serde::Serialize;

use super::{MessageRef, request_id};
use crate::cli::user::identity::Identity;
use crate::cli::user::record::{RecordRow, UserNameCache};
use crate::cli::user::target::refuse_if_encrypted;
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row, escape_controls};

/// Arguments of `edit`.
#[derive(Args)]
pub struct EditArgs {
    #[command(flatten)]
    place: MessageRef,
    /// The new text
    #[arg(value_name = "TEXT", required = true)]
    text: Vec<String>,
    /// Replace the message's application-defined data; an empty text clears it
    #[arg(long, value_name = "TEXT")]
    extra: Option<String>,
}

/// Arguments of `react_to_message`.
#[derive(Args)]
pub struct React {
    #[command(flatten)]
    place: MessageRef,
    /// An emoji or a short word
    #[arg(value_name = "REACTION")]
    reaction: String,
    /// Remove the reaction
    #[arg(long)]
    remove: bool,
}

#[derive(Serialize)]
struct ChangeRow {
    conversation: String,
    seq_id: u64,
    /// The seq_id of the record of the edit, reaction or pin. 0 if nothing changed, or if a large group publishes the
    /// change later in a batch.
    change_seq_id: u64,
}

impl Row for ChangeRow {
    const COLUMNS: &'static [&'static str] = &["conversation", "message", "change seq"];

    fn cells(&self) -> Vec<String> {
        let by = if self.change_seq_id == 0 { String::new() } else { self.change_seq_id.to_string() };
        vec![self.conversation.clone(), self.seq_id.to_string(), by]
    }
}

#[derive(Serialize)]
struct ReactorRow {
    user: String,
    reactions: Vec<String>,
}

impl Row for ReactorRow {
    const COLUMNS: &'static [&'static str] = &["user", "reactions"];

    fn cells(&self) -> Vec<String> {
        vec![self.user.clone(), escape_controls(&self.reactions.join(" "))]
    }
}

/// Replaces a message's text, keeping its quote and mentions, and by default its application-defined data.
pub async fn edit(args: EditArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let message = args.place.parse_ids()?;
    let connection = Identity::of(globals)?.connect().await?.connection;
    let (conversation, seq) = message;
    refuse_if_encrypted(&connection, conversation).await?;
    let query = HistoryQuery { conversation, from: seq, to: seq, limit: 1, newest_first: false };
    let now = connection.history(query).await?.records.into_iter().next();
    let mut extras = now.map_or_else(Extras::default, |record| Extras { preview: String::new(), ..record.extras });
    let request = request_id(&connection).await?;
    let text = args.text.join(" ").into();
    let by = match args.extra {
        Some(extra) => {
            extras.extra = extra;
            connection.edit_replacing_extra(message, request, text, extras).await?
        }
        None => connection.edit(message, request, text, extras).await?,
    };
    printer.list(&[ChangeRow { conversation: message.0.to_string(), seq_id: message.1.0, change_seq_id: by.0 }])
}

/// Reacts to a message.
pub async fn react_to_message(args: React, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let message = args.place.parse_ids()?;
    let connection = Identity::of(globals)?.connect().await?.connection;
    let request = request_id(&connection).await?;
    let by = connection.react(message, request, &args.reaction, args.remove).await?;
    printer.list(&[ChangeRow { conversation: message.0.to_string(), seq_id: message.1.0, change_seq_id: by.0 }])
}

/// Pins or unpins a message.
pub async fn set_pinned(
    place: &MessageRef,
    is_pinned: bool,
    globals: &GlobalOptions,
    printer: &mut Printer,
) -> Result<(), Failure> {
    let message = place.parse_ids()?;
    let connection = Identity::of(globals)?.connect().await?.connection;
    let by = connection.pin_message(message, request_id(&connection).await?, is_pinned).await?;
    printer.list(&[ChangeRow { conversation: message.0.to_string(), seq_id: message.1.0, change_seq_id: by.0 }])
}

/// Prints the versions of a message.
pub async fn print_message_versions(
    place: &MessageRef,
    globals: &GlobalOptions,
    printer: &mut Printer,
) -> Result<(), Failure> {
    let message = place.parse_ids()?;
    let connection = Identity::of(globals)?.connect().await?.connection;
    let (mut from, mut names, mut rows) = (Some(SeqId(0)), UserNameCache::default(), Vec::new());
    while let Some(next) = from {
        let page = connection.versions(message, next).await?;
        names.fetch_for_records(&connection, &page.records).await?;
        rows.extend(page.records.iter().map(|record| RecordRow::new(record, &names)));
        from = page.next_from;
    }
    printer.list(&rows)
}

/// Shows who has reacted to a message.
pub async fn show_reactions(place: &MessageRef, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let message = place.parse_ids()?;
    let connection = Identity::of(globals)?.connect().await?.connection;
    let (mut after, mut names, mut rows) = (Some(UserId(0)), UserNameCache::default(), Vec::new());
    while let Some(last) = after {
        let (reactors, next) = connection.reactors(message, "", last).await?;
        names.fetch_ids(&connection, reactors.iter().map(|(user, _)| *user).collect()).await?;
        rows.extend(reactors.into_iter().map(|(user, reactions)| ReactorRow { user: names.of(user), reactions }));
        after = next;
    }
    printer.list(&rows)
}
