//! `skein log find`: searches segments and the journal for messages by id or sender.
//!
//! Everything is scanned once, and matches are printed as they are found.

use clap::Args as ClapArgs;
use logstore::SegmentSet;
use logstore::id::{ClientMsgId, ServerMsgId, UserId};
use logstore::segment::{Item, SealedRecord};
use uuid::Uuid;

use super::item::ItemRow;
use super::offline::{DataArgs, OfflineDataDir, find_user_by_name};
use super::unsealed::{self, Message};
use crate::common::exit::Failure;
use crate::common::output::Printer;
use crate::common::progress::Progress;

/// Arguments of `find`.
#[derive(ClapArgs)]
pub struct Args {
    #[command(flatten)]
    wanted: FilterArgs,
    /// Maximum number of matches to print
    #[arg(long, value_name = "N", default_value_t = 1000)]
    limit: u64,
    /// Also print message bodies in hex
    #[arg(long)]
    hex: bool,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(ClapArgs)]
#[group(required = true, multiple = false)]
struct FilterArgs {
    /// Find by the sender's message id, a UUID
    #[arg(long, value_name = "UUID")]
    client_msg_id: Option<Uuid>,
    /// Find by the server's message id
    ///
    /// The server assigns this id when it applies a message, so only messages in segment files and imported messages
    /// can be found by it.
    #[arg(long, value_name = "ID")]
    server_msg_id: Option<u64>,
    /// Find by sender: a name or a numeric id
    #[arg(long, value_name = "USER")]
    sender: Option<String>,
}

enum MessageIdFilter {
    Client(ClientMsgId),
    Server(ServerMsgId),
    Sender(UserId),
}

/// Prints the matches. Fails if there are none.
pub fn run(args: Args, printer: &mut Printer) -> Result<(), Failure> {
    let offline = OfflineDataDir::open_for_scan(&args.data)?;
    let sealed = offline.open_all_segment_sets()?;
    let wanted = MessageIdFilter::from_args(args.wanted, &sealed)?;
    let mut found = MatchPrinter { printer, left: args.limit, more: false };
    search_segments(&sealed, &wanted, args.hex, &mut found)?;
    unsealed::visit(&offline, &sealed, |unsealed| {
        if wanted.matches_message(unsealed.message) { found.print_match(|| unsealed.fact(args.hex)) } else { Ok(()) }
    })?;
    found.printer.flush()?;
    if found.more {
        eprintln!("skein: there are more than {} results; see --limit", args.limit);
    }
    if found.left == args.limit && !found.more {
        return Err(Failure::Failed(anyhow::anyhow!("nothing was found in the segments or the journal")));
    }
    Ok(())
}

fn search_segments(
    sealed: &[SegmentSet],
    wanted: &MessageIdFilter,
    hex: bool,
    found: &mut MatchPrinter<'_>,
) -> Result<(), Failure> {
    let segments = || sealed.iter().flat_map(SegmentSet::segments);
    let progress = Progress::begin("records", segments().map(|segment| segment.info().counts.records).sum());
    for segment in segments() {
        for item in segment.items() {
            progress.add(1);
            if let Item::Record(record) = item?
                && wanted.matches_record(&record)
            {
                found.print_match(|| ItemRow::record(segment.path(), &record, hex))?;
            }
        }
    }
    Ok(())
}

struct MatchPrinter<'a> {
    printer: &'a mut Printer,
    left: u64,
    more: bool,
}

impl MatchPrinter<'_> {
    fn print_match(&mut self, fact: impl FnOnce() -> ItemRow) -> Result<(), Failure> {
        match self.left.checked_sub(1) {
            Some(left) => {
                self.left = left;
                self.printer.row(&fact())
            }
            None => {
                self.more = true;
                Ok(())
            }
        }
    }
}

impl MessageIdFilter {
    fn from_args(args: FilterArgs, sealed: &[SegmentSet]) -> Result<MessageIdFilter, Failure> {
        match (args.client_msg_id, args.server_msg_id, args.sender) {
            (Some(id), ..) => Ok(MessageIdFilter::Client(ClientMsgId(id.as_u128()))),
            (_, Some(id), _) => Ok(MessageIdFilter::Server(ServerMsgId(id))),
            (.., Some(sender)) => match sender.parse() {
                Ok(number) => Ok(MessageIdFilter::Sender(UserId(number))),
                Err(_) => find_user_by_name(sealed, &sender).map(MessageIdFilter::Sender),
            },
            _ => Err(Failure::Usage("specify what to find: --client-msg-id, --server-msg-id or --sender".into())),
        }
    }

    fn matches_record(&self, record: &SealedRecord) -> bool {
        match self {
            MessageIdFilter::Client(id) => record.client_msg_id == *id,
            MessageIdFilter::Server(id) => record.server_msg_id == *id,
            MessageIdFilter::Sender(user) => record.sender == *user,
        }
    }

    fn matches_message(&self, message: Message<'_>) -> bool {
        match self {
            MessageIdFilter::Client(id) => message.client_msg_id() == *id,
            MessageIdFilter::Server(id) => message.server_msg_id() == Some(*id),
            MessageIdFilter::Sender(user) => message.sender() == *user,
        }
    }
}
