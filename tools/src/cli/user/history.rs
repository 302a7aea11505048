//! `skein history`: prints a conversation's records.

use clap::Args as ClapArgs;
use gateway::client::HistoryQuery;
use logstore::id::SeqId;
use skein_client::{Connection, Record, StreamState};

use super::identity::Identity;
use super::record::{RecordRow, UserNameCache};
use super::target::Target;
use crate::common::exit::Failure;
use crate::common::output::{Format, GlobalOptions, Printer};

/// Number of records fetched per request.
const RECORDS_PER_PAGE: u64 = 500;
/// Number of records shown with `--newest` when `--limit` is not given.
const DEFAULT_LIMIT: u64 = 50;

/// Arguments of `skein history`.
#[derive(ClapArgs, Debug)]
#[command(after_help = "\
Examples:
  skein history --with bob
  skein history --group welcome --from-seq 100 --limit 1000 -o json
  skein history --with bob --newest --limit 20

Shows every record except expired messages. Without expiry, a user who has always been a member sees
contiguous seq_ids.

Fields with -o json: conversation, seq_id, kind (text, membership, ...), server_msg_id, client_msg_id, sender,
sent_at and ordinal. Depending on the kind, also text, content_base64, or actor, joined, left, owner and bans.
The sentences in group, reacted and signal are for people. Programs should read group_change, reaction_change
and signal_event; see docs/json-output.md.")]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// Start at this record [default: the oldest, or with --newest the newest]
    #[arg(long, value_name = "N")]
    from_seq: Option<u64>,
    /// Maximum number of records [default: all, or with --newest 50]
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// List from newest to oldest
    #[arg(long)]
    newest: bool,
}

/// Runs `skein history`.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let identity = Identity::of(globals)?;
    let signed = identity.connect().await?;
    let conversation = args.target.find(&signed).await?;
    let mut names = UserNameCache::default();
    let mut left = args.limit.unwrap_or(if args.newest { DEFAULT_LIMIT } else { u64::MAX });
    let mut from = SeqId(args.from_seq.unwrap_or(u64::from(!args.newest)));
    while left > 0 {
        let query = HistoryQuery {
            conversation,
            from,
            to: SeqId(0),
            limit: left.min(RECORDS_PER_PAGE) as u32,
            newest_first: args.newest,
        };
        let mut page = signed.connection.history(query).await?;
        fill_in_streams(&signed.connection, &mut page.records).await;
        names.fetch_for_records(&signed.connection, &page.records).await?;
        for record in &page.records {
            print_record(printer, &RecordRow::new(record, &names))?;
        }
        printer.flush()?;
        left = left.saturating_sub(page.records.len() as u64);
        match page.next_from {
            Some(next) if next != from => from = next,
            _ => break,
        }
    }
    Ok(())
}

/// Gives open streams their text so far. One that cannot be read keeps its placeholder.
async fn fill_in_streams(connection: &Connection, records: &mut [Record]) {
    for message in records.iter_mut().filter(|record| record.stream_state() == Some(StreamState::Open)) {
        if let Ok(snapshot) = connection.read_stream((message.conversation, message.seq_id)).await {
            snapshot.apply_to(message);
        }
    }
}

fn print_record(printer: &mut Printer, row: &RecordRow) -> Result<(), Failure> {
    match printer.format() {
        Format::Table => printer.line(&row.history_line()),
        _ => printer.row(row),
    }
}
