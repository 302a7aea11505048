//! `skein message`: operations on sent messages.

use std::time::SystemTime;

use clap::{Args, Subcommand};
use gateway::client::{Connection, MessageClock};
use logstore::id::{ClientMsgId, ConversationId, SeqId};

use crate::common::exit::Failure;
use crate::common::ids::parse_conversation_id;
use crate::common::output::{GlobalOptions, Printer};

mod changes;
pub mod forward;
mod pins;
mod recall;

/// Edit, react to, pin, forward and recall messages
#[derive(Subcommand)]
pub enum Command {
    /// Remove a message's content for everyone; the message keeps its seq_id
    #[command(after_help = "\
Examples:
  skein message recall 80000000000000000000000000000007 12
  # As the administrator:
  skein message recall 80000000000000000000000000000007 12 --data-dir ./skein-data")]
    Recall(recall::Args),
    /// Edit one of your messages; earlier versions stay readable
    #[command(after_help = "Examples:\n  skein message edit 80000000000000000000000000000007 12 see you at nine")]
    Edit(changes::EditArgs),
    /// Add or remove a reaction
    #[command(after_help = "Examples:\n  skein message react 80000000000000000000000000000007 12 🎉\n  \
        skein message react 80000000000000000000000000000007 12 🎉 --remove")]
    React(changes::React),
    /// Forward messages to another conversation as one message
    #[command(after_help = "Examples:\n  \
        skein message forward 80000000000000000000000000000007 12 13 15 --to bob --preview 'about the lake'")]
    Forward(forward::Args),
    /// Show the versions of a message, oldest first
    #[command(after_help = "Examples:\n  skein message versions 80000000000000000000000000000007 12")]
    Versions(MessageRef),
    /// Show who has reacted to a message, and with what
    #[command(after_help = "Examples:\n  skein message reactions 80000000000000000000000000000007 12")]
    Reactions(MessageRef),
    /// Pin a message for everyone in a group or a 1:1
    #[command(after_help = "Examples:\n  skein message pin 80000000000000000000000000000007 12")]
    Pin(MessageRef),
    /// Unpin a message
    #[command(after_help = "Examples:\n  skein message unpin 80000000000000000000000000000007 12")]
    Unpin(MessageRef),
    /// List the pinned messages of a group or a 1:1
    #[command(after_help = "Examples:\n  skein message pins 80000000000000000000000000000007")]
    Pins {
        /// The conversation's id, as `skein conversations -o json` prints it
        #[arg(value_name = "ID")]
        conversation: String,
    },
}

/// Identifies a message.
#[derive(Args)]
pub struct MessageRef {
    /// The conversation's id, as `skein conversations -o json` prints it
    #[arg(value_name = "ID")]
    conversation: String,
    /// The message's seq_id
    #[arg(value_name = "SEQ")]
    seq: u64,
}

impl MessageRef {
    /// Parses the conversation id and the seq_id.
    pub fn parse_ids(&self) -> Result<(ConversationId, SeqId), Failure> {
        Ok((parse_conversation_id(&self.conversation)?, SeqId(self.seq)))
    }
}

/// Runs `skein message`.
pub async fn run(command: Command, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    match command {
        Command::Recall(args) => recall::run(args, globals, printer).await,
        Command::Edit(args) => changes::edit(args, globals, printer).await,
        Command::React(args) => changes::react_to_message(args, globals, printer).await,
        Command::Forward(args) => forward::run(args, globals, printer).await,
        Command::Versions(place) => changes::print_message_versions(&place, globals, printer).await,
        Command::Reactions(place) => changes::show_reactions(&place, globals, printer).await,
        Command::Pin(place) => changes::set_pinned(&place, true, globals, printer).await,
        Command::Unpin(place) => changes::set_pinned(&place, false, globals, printer).await,
        Command::Pins { conversation } => pins::run(&conversation, globals, printer).await,
    }
}

/// Creates a request id whose timestamp comes from the server's clock.
pub async fn request_id(connection: &Connection) -> Result<ClientMsgId, Failure> {
    Ok(MessageClock::new(connection.ping().await?, SystemTime::now()).id())
}
