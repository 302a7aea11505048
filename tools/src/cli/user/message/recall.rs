//! `skein message recall`: removes a message's content for everyone.

use clap::Args as ClapArgs;
use serde::Serialize;

use super::{MessageRef, request_id};
use crate::cli::user::identity::connect_as;
use crate::common::admin::AdminArgs;
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};

/// Arguments of `skein message recall`.
#[derive(ClapArgs)]
pub struct Args {
    #[command(flatten)]
    place: MessageRef,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Serialize)]
struct RecallRow {
    conversation: String,
    seq_id: u64,
    /// The seq_id of the record that recalls (retracts) the message, or 0 if the message's content was already removed.
    recall_seq_id: u64,
}

impl Row for RecallRow {
    const COLUMNS: &'static [&'static str] = &["conversation", "recalled", "recall seq"];

    fn cells(&self) -> Vec<String> {
        let by = if self.recall_seq_id == 0 { "already removed".into() } else { self.recall_seq_id.to_string() };
        vec![self.conversation.clone(), self.seq_id.to_string(), by]
    }
}

/// Runs `skein message recall`.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let message = args.place.parse_ids()?;
    let (connection, _) = connect_as(&args.admin, globals).await?;
    let by = connection.recall(message.0, message.1, request_id(&connection).await?).await?;
    let row = RecallRow { conversation: message.0.to_string(), seq_id: message.1.0, recall_seq_id: by.0 };
    printer.list(&[row])
}
