//! `skein tail`: follows new messages, starting with those missed since the last run.
//!
//! A profile's progress is saved after records are printed. After a kill, a record may be shown twice but is never
//! skipped.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args as ClapArgs;
use gateway::client::{Backlog, Event, HistoryQuery, Progress, Record, Session, SessionOptions, ThreadRoots};
use hashbrown::HashMap;
use logstore::id::{ConversationId, SeqId};
use tokio::time::{Instant, sleep_until};

use super::identity::{Authenticated, Identity};
use super::record::{RecordRow, UserNameCache, print};
use super::send::print_event;
use super::stop::shutdown_signal;
use super::stream_lines::StreamLines;
use super::target::OptionalTarget;
use crate::common::exit::Failure;
use crate::common::output::{Format, GlobalOptions, Printer};

/// Number of recent records shown for a conversation with no saved progress.
const INITIAL_RECORDS_SHOWN: u64 = 200;
/// Interval between saves of progress.
const SAVE_INTERVAL: Duration = Duration::from_millis(500);
/// How long name lookups are retried while the server is unreachable.
const NAME_LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `skein tail`.
#[derive(ClapArgs, Debug)]
#[command(after_help = "\
Examples:
  skein tail
  skein tail --with bob --once -o json
  skein tail --group welcome --from-beginning --limit 100
  SKEIN_TOKEN=$(skein token mint bob --data-dir ./skein-data) skein tail --new -o json

With a saved profile, each record is shown once: the next run continues where the last one stopped. The first
run, and any run with SKEIN_TOKEN, starts with the newest 200 records of each conversation.

A streamed message is printed line by line as it grows. With -o json or -o plain it is two records: a placeholder,
and an edit with the final text.")]
pub struct Args {
    #[command(flatten)]
    target: OptionalTarget,
    /// Start at the first record, ignoring saved progress
    #[arg(long, conflicts_with = "new")]
    from_beginning: bool,
    /// Show only new records
    #[arg(long)]
    new: bool,
    /// Exit after this many records
    #[arg(long, alias = "count", value_name = "N")]
    limit: Option<u64>,
    /// Exit after catching up with the records stored at startup
    #[arg(long)]
    once: bool,
}

/// Runs `skein tail`.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let identity = Identity::of(globals)?;
    let signed = identity.connect().await?;
    let only = match args.target.one() {
        Some(target) => Some(target.find(&signed).await?),
        None => None,
    };
    let saved = identity.progress()?;
    let (backlog, progress) = choose_starting_point(&args, only, &saved, &signed).await?;
    let options = SessionOptions { backlog, progress: progress.clone(), ..SessionOptions::default() };
    let mut session = identity.session(options).await?;
    let shown =
        PrintedRecords { only, noted: if only.is_some() || args.new { saved } else { progress }, dirty_since: None };
    let side = SideConnection { identity: &identity, signed: Some(signed), delivered: HashMap::new() };
    let mut tail = TailPrinter {
        args,
        printer,
        names: UserNameCache::default(),
        side,
        shown,
        streams: StreamLines::default(),
        count: 0,
        unreadable: BTreeSet::new(),
    };
    let result = tokio::select! {
        result = tail.follow(&mut session) => result,
        () = shutdown_signal() => Ok(()),
    };
    let noted = tail.save_progress_and_send_receipts().await;
    result.and(noted)
}

/// Chooses how many earlier records to show, and the sync position to start from.
async fn choose_starting_point(
    args: &Args,
    only: Option<ConversationId>,
    saved: &Progress,
    signed: &Authenticated,
) -> Result<(Backlog, Progress), Failure> {
    let Some(conversation) = only else {
        return Ok(match (args.new, args.from_beginning) {
            (true, _) => (Backlog::Skip, Progress::default()),
            (_, true) => (Backlog::All, Progress::default()),
            _ => (Backlog::Newest, saved.clone()),
        });
    };
    let mut progress = Progress::default();
    // Always query the latest seq_id, so that a conversation that the user is not in gives an error instead of an
    // endless wait.
    let head = head_of(conversation, signed).await?;
    if !args.new {
        let last = match (args.from_beginning, saved.last(conversation)) {
            (true, _) => SeqId(0),
            (false, SeqId(0)) => SeqId(head.0.saturating_sub(INITIAL_RECORDS_SHOWN)),
            (false, last) => last,
        };
        progress.note_record(conversation, last);
    }
    Ok((Backlog::Skip, progress))
}

/// Returns the newest seq_id, or 0 for a 1:1 that does not exist yet because nobody has written in it.
pub async fn head_of(conversation: ConversationId, signed: &Authenticated) -> Result<SeqId, Failure> {
    let query = HistoryQuery { conversation, from: SeqId(0), to: SeqId(0), limit: 1, newest_first: true };
    match signed.connection.history(query).await {
        Ok(page) => Ok(page.head),
        Err(error)
            if error.code() == Some(fanout::Code::NoSuchConversation)
                && super::target::kind(conversation) == "direct" =>
        {
            Ok(SeqId(0))
        }
        Err(error) => Err(error.into()),
    }
}

struct TailPrinter<'a> {
    args: Args,
    printer: &'a mut Printer,
    names: UserNameCache,
    side: SideConnection<'a>,
    shown: PrintedRecords,
    streams: StreamLines,
    count: u64,
    /// The conversations of which the user has been told that they cannot be read.
    unreadable: BTreeSet<ConversationId>,
}

impl TailPrinter<'_> {
    async fn follow(&mut self, session: &mut Session) -> Result<(), Failure> {
        loop {
            let due = self.shown.dirty_since.map(|since| since + SAVE_INTERVAL);
            let group = tokio::select! {
                group = session.next_group() => group?,
                () = self.streams.wait_until_overdue() => {
                    self.streams.print_overdue(self.printer)?;
                    continue;
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    self.save_progress_and_send_receipts().await?;
                    continue;
                }
            };
            self.warn_of_unreadable(session);
            if self.print_event_batch(group, session.thread_roots()).await? {
                return Ok(());
            }
        }
    }

    fn warn_of_unreadable(&mut self, session: &Session) {
        let unreadable = session.sender().unreadable_conversations();
        for conversation in unreadable.difference(&self.unreadable) {
            eprintln!("skein: the server cannot read the history of {conversation}; its messages follow once it can");
        }
        self.unreadable = unreadable;
    }

    /// Prints a batch of session events. Returns `true` if the command should then exit.
    async fn print_event_batch(&mut self, group: Vec<Event>, roots: &ThreadRoots) -> Result<bool, Failure> {
        let records: Vec<Record> =
            group.iter().filter_map(|event| self.shown.record_to_print(event)).cloned().collect();
        self.side.fetch_for_records(&mut self.names, &records).await?;
        self.side.fetch_nicknames(&mut self.names, &records, self.printer.format()).await;
        let mut is_over = self.args.limit == Some(0);
        for event in &group {
            if is_over {
                break;
            }
            print_event(event);
            if let Some(record) = self.shown.record_to_print(event) {
                let row = RecordRow::new(record, &self.names).in_thread(roots.of(record));
                if !self.streams.absorb(self.printer, record, || row.tail_heading())? {
                    print(self.printer, record, &row)?;
                }
                self.side.delivered.insert(record.conversation, record.seq_id);
                self.count += 1;
            } else if let Event::Stream(snapshot) = event {
                self.streams.print(self.printer, snapshot)?;
            }
            self.shown.update_progress(event);
            is_over = self.args.limit == Some(self.count) || (self.args.once && *event == Event::CaughtUp);
        }
        self.printer.flush()?;
        Ok(is_over)
    }

    /// Saves sync progress locally and sends delivery receipts.
    async fn save_progress_and_send_receipts(&mut self) -> Result<(), Failure> {
        if self.shown.dirty_since.take().is_some() && !self.args.new {
            self.side.identity.save_progress(&self.shown.noted)?;
        }
        self.side.send_delivery_receipts().await;
        Ok(())
    }
}

/// Tracks which records were printed.
struct PrintedRecords {
    only: Option<ConversationId>,
    noted: Progress,
    dirty_since: Option<Instant>,
}

impl PrintedRecords {
    fn record_to_print<'e>(&self, event: &'e Event) -> Option<&'e Record> {
        match event {
            Event::Record(record) if self.only.is_none_or(|only| only == record.conversation) => Some(record),
            _ => None,
        }
    }

    /// Updates the sync progress for an event. When following one conversation, only that conversation's position is
    /// saved, because the session cursor (the device's overall sync position) covers all conversations.
    fn update_progress(&mut self, event: &Event) {
        match (self.only, self.record_to_print(event)) {
            (None, _) => self.noted.note(event),
            (Some(_), Some(record)) => self.noted.note_record(record.conversation, record.seq_id),
            (Some(_), None) => return,
        }
        self.dirty_since.get_or_insert_with(Instant::now);
    }
}

/// A second connection, for requests such as name lookups. Using the session's connection could deadlock: the response
/// could be queued behind events that cannot be printed until that response arrives.
pub struct SideConnection<'a> {
    /// The caller's credentials.
    pub identity: &'a Identity,
    /// The signed-in connection, or `None` if it is not open.
    pub signed: Option<Authenticated>,
    /// Delivery receipts not yet sent.
    pub delivered: HashMap<ConversationId, SeqId>,
}

impl SideConnection<'_> {
    /// Looks up the names needed to display `records`, retrying for a while so that a server restart does not cause a
    /// failure.
    pub async fn fetch_for_records(&mut self, names: &mut UserNameCache, records: &[Record]) -> Result<(), Failure> {
        let give_up_at = Instant::now() + NAME_LOOKUP_TIMEOUT;
        loop {
            let failure = match self.connection().await {
                Ok(signed) => match names.fetch_for_records(&signed.connection, records).await {
                    Ok(()) => return Ok(()),
                    Err(failure) => failure,
                },
                Err(failure) => failure,
            };
            self.signed = None;
            if Instant::now() >= give_up_at || !matches!(failure, Failure::Unreachable(_)) {
                return Err(failure);
            }
            tokio::time::sleep(SAVE_INTERVAL).await;
        }
    }

    /// Looks up the senders' nicknames, if `format` shows them.
    pub async fn fetch_nicknames(&self, names: &mut UserNameCache, records: &[Record], format: Format) {
        if let Some(signed) = self.signed.as_ref().filter(|_| format == Format::Table && !records.is_empty()) {
            names.nicknames.update(&signed.connection, records).await;
        }
    }

    /// Sends delivery receipts. Errors are ignored, because receipts matter only to senders.
    pub async fn send_delivery_receipts(&mut self) {
        if self.delivered.is_empty() {
            return;
        }
        let upto: Vec<_> = self.delivered.drain().collect();
        let Ok(signed) = self.connection().await else { return };
        for some in upto.chunks(500) {
            if signed.connection.delivered(some).await.is_err() {
                self.signed = None;
                return;
            }
        }
    }

    /// Returns the connection, reconnecting if it was closed.
    pub async fn connection(&mut self) -> Result<&Authenticated, Failure> {
        if self.signed.as_ref().is_none_or(|signed| signed.connection.is_closed()) {
            self.signed = Some(self.identity.connect().await?);
        }
        self.signed.as_ref().ok_or_else(|| Failure::Unreachable(anyhow::anyhow!("no connection to the server")))
    }
}
