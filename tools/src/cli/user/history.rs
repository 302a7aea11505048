//! `skein history`: prints a conversation's records.

use clap::Args as ClapArgs;
use gateway::client::HistoryQuery;
use logstore::id::SeqId;
use skein_client::{Connection, Record, StreamState, ThreadedPage};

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
  skein history --group welcome --thread 3

Shows every record except expired messages. Without expiry, a user who has always been a member sees
contiguous seq_ids.

Fields with -o json: conversation, seq_id, kind (text, membership, ...), server_msg_id, client_msg_id, sender,
sent_at and ordinal. Depending on the kind, also text, content_base64, or actor, joined, left, owner and bans.
A reply has thread, and its root has replies and newest_reply.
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
    /// Show only the message with this seq_id and the replies in its thread
    #[arg(long, value_name = "SEQ", value_parser = clap::value_parser!(u64).range(1..))]
    thread: Option<u64>,
}

/// Runs `skein history`.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let identity = Identity::of(globals)?;
    let signed = identity.connect().await?;
    let conversation = args.target.find(&signed).await?;
    let mut names = UserNameCache::default();
    let mut left = args.limit.unwrap_or(if args.newest { DEFAULT_LIMIT } else { u64::MAX });
    let mut from = SeqId(args.from_seq.unwrap_or(u64::from(!args.newest && args.thread.is_none())));
    while left > 0 {
        let query = HistoryQuery {
            conversation,
            from,
            to: SeqId(0),
            limit: left.min(RECORDS_PER_PAGE) as u32,
            newest_first: args.newest,
        };
        let mut page = match args.thread {
            Some(root) => read_thread(&signed.connection, SeqId(root), query).await?,
            None => signed.connection.history_with_threads(query).await?,
        };
        fill_in_streams(&signed.connection, &mut page.records).await;
        names.fetch_for_records(&signed.connection, &page.records).await?;
        for record in &page.records {
            let row = RecordRow::new(record, &names).in_thread(page.roots.of(record));
            print_record(printer, &row.with_replies(page.summaries.get(&record.seq_id).copied()))?;
        }
        printer.flush()?;
        let counted = page.records.iter().filter(|record| Some(record.seq_id.0) != args.thread);
        left = left.saturating_sub(counted.count() as u64);
        match page.next_from {
            Some(next) if next != from => from = next,
            _ => break,
        }
    }
    Ok(())
}

/// Reads a page of a thread. The first one begins with the root, if the user can see that.
async fn read_thread(connection: &Connection, root: SeqId, query: HistoryQuery) -> Result<ThreadedPage, Failure> {
    let thread = connection.thread(root, query).await?;
    let mut page = ThreadedPage::default();
    thread.replies.records.iter().for_each(|reply| page.roots.insert(reply, root));
    page.summaries.extend(thread.summary.map(|summary| (root, summary)));
    page.records.extend(thread.root.into_iter().chain(thread.replies.records));
    page.next_from = thread.replies.next_from;
    Ok(page)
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
