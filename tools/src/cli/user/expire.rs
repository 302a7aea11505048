//! `skein expire`: makes a conversation's future messages disappear for everyone after a set time.

use std::time::Duration;

use clap::Args as ClapArgs;
use gateway::client::{GroupEdited, Record};
use logstore::id::TimeMs;

use super::identity::Identity;
use super::target::Target;
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::common::time::now_ms;

/// Arguments of `skein expire`.
#[derive(ClapArgs)]
#[command(after_help = "\
Examples:
  skein expire --with bob --after 7d
  skein expire --group welcome --after 1h
  skein expire --with bob --after 0s

`skein conversations -o json` shows the lifetime of messages, and `skein history -o json` shows when each
expires.")]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// Lifetime of each new message; 0s turns expiry off
    #[arg(long, value_name = "TIME", value_parser = crate::common::args::duration)]
    after: Duration,
}

/// Runs `skein expire`.
pub async fn run(args: Args, globals: &GlobalOptions) -> Result<(), Failure> {
    let signed = Identity::of(globals)?.connect().await?;
    let conversation = args.target.open(&signed).await?;
    let what = GroupEdited::Lifetime(args.after.as_millis() as u64);
    signed.connection.edit_group(conversation, what, signed.welcome.clock.id()).await?;
    Ok(())
}

/// Whether a message has expired and should not be displayed.
pub fn has_disappeared(record: &Record) -> bool {
    record.removed && record.expires_at != TimeMs(0) && record.expires_at.0 <= now_ms()
}

/// Formats a message lifetime. Returns an empty string for an unlimited one.
pub fn lifetime(ms: u64) -> String {
    if ms == 0 { String::new() } else { humantime::format_duration(Duration::from_millis(ms)).to_string() }
}
