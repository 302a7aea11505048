//! `skein log show`: prints the contents of a file or of a stored conversation.

use anyhow::anyhow;
use clap::Args as ClapArgs;
use logstore::id::ConversationId;

use super::offline::{DataArgs, OfflineDataDir, find_user_by_name};
use crate::common::exit::Failure;
use crate::common::ids::parse_id;
use crate::common::output::Printer;

mod conversation;
mod journal;
mod manifest;
mod segment;
mod state;

/// Arguments of `show`.
#[derive(ClapArgs)]
pub struct Args {
    /// A file as `skein log ls` lists it, or a conversation's id (32 hexadecimal digits)
    #[arg(value_name = "FILE|CONVERSATION", required_unless_present = "with", conflicts_with = "with")]
    what: Option<String>,
    /// Show the 1:1 between these two accounts
    #[arg(long, num_args = 2, value_names = ["NAME", "NAME"])]
    with: Vec<String>,
    /// First seq_id (for a conversation) or log index (for a file) to show
    #[arg(long, value_name = "N", default_value_t = 0)]
    from: u64,
    /// Last seq_id or log index to show, inclusive
    #[arg(long, value_name = "N", default_value_t = u64::MAX)]
    to: u64,
    /// Also print bodies, keys and values in hex; account rows contain password hashes
    #[arg(long)]
    hex: bool,
    #[command(flatten)]
    data: DataArgs,
}

/// The range of seq_ids or log indexes to print, and whether to also print raw bytes in hex.
struct ShowOptions {
    from: u64,
    to: u64,
    hex: bool,
}

/// Runs `skein log show`.
pub fn run(args: Args, printer: &mut Printer) -> Result<(), Failure> {
    let offline = OfflineDataDir::open(&args.data)?;
    let part = ShowOptions { from: args.from, to: args.to, hex: args.hex };
    match (&args.what, &args.with[..]) {
        (Some(what), _) => match parse_id(what) {
            Some(id) => conversation::show(&offline, id, &part, printer)?,
            None => show_file(&offline, what, &part, printer)?,
        },
        (None, [one, other]) => {
            let sealed = offline.open_all_segment_sets()?;
            let id = ConversationId::direct(find_user_by_name(&sealed, one)?, find_user_by_name(&sealed, other)?);
            drop(sealed);
            conversation::show(&offline, id, &part, printer)?;
        }
        (None, _) => {
            return Err(Failure::Usage("specify a file, a conversation, or two accounts: --with NAME NAME".into()));
        }
    }
    printer.flush()
}

fn show_file(offline: &OfflineDataDir, typed: &str, part: &ShowOptions, printer: &mut Printer) -> Result<(), Failure> {
    let nothing =
        || anyhow!("{typed} is neither a file of the data directory nor a conversation; `skein log ls` lists them");
    let path = offline.file(typed).ok_or_else(nothing)?;
    match path.rsplit(['/', '.']).next() {
        Some("MANIFEST") => manifest::show(offline, &path, printer),
        Some("segment") => segment::show(offline, &path, part, printer),
        Some("journal") => journal::show(offline, &path, part, printer),
        _ => Err(anyhow!("{path} is not a journal, segment or manifest file; `skein log ls` lists them").into()),
    }
}

impl ShowOptions {
    fn contains(&self, number: u64) -> bool {
        (self.from..=self.to).contains(&number)
    }
}
