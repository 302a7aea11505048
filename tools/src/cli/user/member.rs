//! `skein keep`: per-user conversation settings. They apply on all of the user's devices and are invisible to others.

use std::time::Duration;

use clap::Args as ClapArgs;
use gateway::client::NewMarks;
use logstore::id::SeqId;

use super::identity::Identity;
use super::target::{Target, refuse_if_encrypted};
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;

/// Arguments of `skein keep`.
#[derive(ClapArgs)]
#[command(after_help = "\
Examples:
  skein keep --with bob --pinned true
  skein keep --group welcome --mute-for 8h
  skein keep --with bob --clear-upto 120
  skein keep --with bob --hidden true
  skein keep --with bob --draft 'see you at'

`skein conversations --all -o json` shows the current settings.")]
pub struct Args {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    how: SettingsArgs,
}

/// Settings to change. Omitted ones keep their values.
#[derive(ClapArgs)]
#[group(required = true, multiple = true)]
struct SettingsArgs {
    /// Pin the conversation to the top of your list
    #[arg(long, value_name = "BOOL")]
    pinned: Option<bool>,
    /// Archive the conversation
    #[arg(long, value_name = "BOOL")]
    archived: Option<bool>,
    /// Mark the conversation as unread, regardless of your read position
    #[arg(long, value_name = "BOOL")]
    unread: Option<bool>,
    /// Hide the conversation from your list until its next message
    #[arg(long, value_name = "BOOL")]
    hidden: Option<bool>,
    /// Mute the conversation for this long; 0s unmutes
    #[arg(long, value_name = "TIME", value_parser = crate::common::args::duration)]
    mute_for: Option<Duration>,
    /// Clear your view of the conversation's history up to this seq_id
    #[arg(long, value_name = "SEQ")]
    clear_upto: Option<u64>,
    /// Save a draft, which is kept until you send a message; '' clears it
    #[arg(long, value_name = "TEXT")]
    draft: Option<String>,
}

/// Runs `skein keep`.
pub async fn run(args: Args, globals: &GlobalOptions) -> Result<(), Failure> {
    let signed = Identity::of(globals)?.connect().await?;
    let (connection, conversation) = (&signed.connection, args.target.find(&signed).await?);
    let SettingsArgs { pinned, archived, unread, hidden, mute_for, clear_upto, draft } = args.how;
    if draft.as_ref().is_some_and(|text| !text.is_empty()) {
        refuse_if_encrypted(connection, conversation).await?;
    }
    let muted_until = mute_for.map(|time| signed.until(time));
    connection.set_conversation(conversation, NewMarks { pinned, muted_until, archived, unread, hidden }).await?;
    if let Some(upto) = clear_upto {
        connection.clear_conversation(conversation, SeqId(upto)).await?;
    }
    if let Some(draft) = draft {
        connection.set_draft(conversation, &draft).await?;
    }
    Ok(())
}
