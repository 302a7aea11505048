//! `skein group link|unlink`: invite links.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use gateway::client::GroupLink;
use serde::Serialize;
use uuid::Uuid;

use crate::cli::user::identity::Authenticated;
use crate::cli::user::target::find_group;
use crate::common::exit::Failure;
use crate::common::output::{Printer, Row};
use crate::common::time::log_time;

/// Arguments of `skein group link`.
#[derive(Args, Debug)]
pub struct LinkArgs {
    /// The group's id or name
    #[arg(value_name = "ID")]
    group: String,
    /// How long the link is valid
    #[arg(long = "for", value_name = "TIME", default_value = "7d", value_parser = crate::common::args::duration)]
    lasts: Duration,
    /// Number of users who may join with the link
    #[arg(long, value_name = "N", default_value_t = 1)]
    uses: u32,
}

#[derive(Serialize)]
struct LinkRow {
    /// The link to share. It is shown only once.
    link: String,
    /// Identifies the link in `skein group show` and `unlink`.
    id: String,
    until: String,
    uses: u32,
}

impl Row for LinkRow {
    const COLUMNS: &'static [&'static str] = &["link", "id", "until", "uses"];

    fn cells(&self) -> Vec<String> {
        vec![self.link.clone(), self.id.clone(), self.until.clone(), self.uses.to_string()]
    }
}

/// Creates an invite link to a group, and prints it.
pub async fn make(make: LinkArgs, signed: &Authenticated, printer: &mut Printer) -> Result<(), Failure> {
    let LinkArgs { group, lasts, uses } = make;
    let group = find_group(&signed.connection, &group).await?;
    let (until, request) = (signed.until(lasts), signed.welcome.clock.id());
    let (link, id) = signed.connection.make_link(group, until, uses, request).await?;
    printer.one(&LinkRow { link, id: Uuid::from_u128(id.0).to_string(), until: log_time(until), uses })
}

/// Formats an invite link as one line: its id, remaining uses and expiry time.
pub fn describe(link: &GroupLink) -> String {
    format!("{}: {} uses left, until {}", Uuid::from_u128(link.id.0), link.uses, log_time(link.until))
}

/// Whether `text` is an invite link to a group, rather than a group's id or name.
pub fn is_link(text: &str) -> bool {
    URL_SAFE_NO_PAD.decode(text).is_ok_and(|bytes| bytes.len() == 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_ids_and_names_are_not_mistaken_for_links() {
        assert!(is_link(&URL_SAFE_NO_PAD.encode([7u8; 32])));
        assert!(!["80000000000000000000000000000001", "friends", ""].into_iter().any(is_link));
    }
}
