//! The line mode: prints the records of one conversation, and sends each line of standard input to it.

use std::collections::{HashSet, VecDeque};
use std::io::IsTerminal;
use std::time::Duration;

use gateway::client::{Backlog, Event, Outgoing, Progress, Record, Session, SessionOptions, ThreadRoots, Ticket};
use hashbrown::HashMap;
use logstore::id::{ClientMsgId, ConversationId, SeqId};
use tokio::time::{Instant, sleep_until};

use crate::cli::user::expire::has_disappeared;
use crate::cli::user::identity::Identity;
use crate::cli::user::record::{RecordRow, UserNameCache};
use crate::cli::user::send::print_event;
use crate::cli::user::stop::shutdown_signal;
use crate::cli::user::stream_lines::StreamLines;
use crate::cli::user::tail::{SideConnection, head_of};
use crate::cli::user::target::Target;
use crate::common::exit::Failure;
use crate::common::output::{Format, GlobalOptions, Printer, escape_controls};
use input::Input;

mod input;
mod prompt;

/// Number of earlier messages shown at startup.
const RECENT_MESSAGES_SHOWN: u64 = 20;
/// Maximum number of unacknowledged lines. Input pauses at this limit.
const UNACKED_LINES_MAX: usize = 256;
/// Interval between read receipts.
const RECEIPT_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the chat in line mode (without the full-screen interface) until its input ends.
pub async fn run(target: Target, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let identity = Identity::of(globals)?;
    let signed = identity.connect().await?;
    let conversation = target.open_plain(&signed).await?;
    let head = head_of(conversation, &signed).await?;
    let mut progress = Progress::default();
    progress.note_record(conversation, SeqId(head.0.saturating_sub(RECENT_MESSAGES_SHOWN)));
    let options = SessionOptions { backlog: Backlog::Skip, progress, ..SessionOptions::default() };
    let mut session = identity.session(options).await?;
    let help = if std::io::stdin().is_terminal() { ", /help for help" } else { "" };
    eprintln!("signed in as {}; type a line to send it{help}, /quit to exit", signed.welcome.user.name);
    let mut chat = Chat {
        conversation,
        printer,
        names: UserNameCache::default(),
        side: SideConnection { identity: &identity, signed: Some(signed), delivered: HashMap::new() },
        input: Some(Input::open()?),
        shows_own: !std::io::stdin().is_terminal(),
        typed: HashSet::new(),
        unsettled: VecDeque::new(),
        streams: StreamLines::default(),
        tell_at: None,
    };
    let result = tokio::select! {
        result = chat.run(&mut session) => result,
        () = shutdown_signal() => Ok(()),
    };
    // Restore the terminal before waiting for the server.
    chat.input = None;
    chat.send_read_receipts().await;
    result
}

struct Chat<'a> {
    conversation: ConversationId,
    printer: &'a mut Printer,
    names: UserNameCache,
    side: SideConnection<'a>,
    /// The lines that the user types. `None` once standard input has ended.
    input: Option<Input>,
    /// Whether to print the messages that this chat itself sends. On a terminal they are already visible as typed
    /// input.
    shows_own: bool,
    typed: HashSet<ClientMsgId>,
    unsettled: VecDeque<Ticket>,
    streams: StreamLines,
    tell_at: Option<Instant>,
}

impl Chat<'_> {
    async fn run(&mut self, session: &mut Session) -> Result<(), Failure> {
        let sender = session.sender();
        while self.input.is_some() || !self.unsettled.is_empty() {
            let may_type = self.input.is_some() && self.unsettled.len() < UNACKED_LINES_MAX;
            let tell_at = self.tell_at;
            tokio::select! {
                group = session.next_group() => self.print_events(group?, session.thread_roots()).await?,
                line = next_line(&mut self.input), if may_type => match line? {
                    Some(line) => {
                        let message = Outgoing::text(self.conversation, line, sender.clock());
                        self.typed.insert(message.client_msg_id);
                        self.unsettled.push_back(sender.send(message).await?);
                    }
                    None => self.input = None,
                },
                outcome = oldest_send_outcome(&mut self.unsettled), if !self.unsettled.is_empty() => {
                    if let Err(refusal) = outcome? {
                        self.hide_prompt()?;
                        eprintln!("skein: not sent: {}", escape_controls(&refusal.to_string()));
                    }
                }
                () = self.streams.wait_until_overdue() => {
                    self.hide_prompt()?;
                    self.streams.print_overdue(self.printer)?;
                }
                () = sleep_until(tell_at.unwrap_or_else(Instant::now)), if tell_at.is_some() => {
                    self.send_read_receipts().await;
                }
            }
        }
        // Show the events that arrived together with the last acknowledgements.
        while let Some(group) = futures::FutureExt::now_or_never(session.next_group()) {
            self.print_events(group?, session.thread_roots()).await?;
        }
        Ok(())
    }

    async fn print_events(&mut self, group: Vec<Event>, roots: &ThreadRoots) -> Result<(), Failure> {
        self.hide_prompt()?;
        group.iter().for_each(print_event);
        let is_here = |record: &&Record| record.conversation == self.conversation;
        let records: Vec<Record> = group.iter().filter_map(record_of).filter(is_here).cloned().collect();
        self.print_records(&records, roots).await?;
        for event in &group {
            if let Event::Stream(snapshot) = event {
                self.streams.print(self.printer, snapshot)?;
            }
        }
        self.printer.flush()
    }

    async fn print_records(&mut self, records: &[Record], roots: &ThreadRoots) -> Result<(), Failure> {
        if records.is_empty() {
            return Ok(());
        }
        self.side.fetch_for_records(&mut self.names, records).await?;
        self.side.fetch_nicknames(&mut self.names, records, self.printer.format()).await;
        for record in records {
            let is_typed = self.typed.remove(&record.client_msg_id);
            if !is_typed || self.shows_own {
                self.print_record(record, roots.of(record))?;
            }
            self.side.delivered.insert(record.conversation, record.seq_id);
        }
        self.tell_at.get_or_insert(Instant::now() + RECEIPT_INTERVAL);
        Ok(())
    }

    fn hide_prompt(&mut self) -> std::io::Result<()> {
        self.input.as_mut().map_or(Ok(()), Input::hide)
    }

    fn print_record(&mut self, record: &Record, root: Option<SeqId>) -> Result<(), Failure> {
        if has_disappeared(record) {
            return Ok(());
        }
        let row = RecordRow::new(record, &self.names).in_thread(root);
        if self.streams.absorb(self.printer, record, || row.chat_heading())? {
            return Ok(());
        }
        match self.printer.format() {
            Format::Table => self.printer.line(&row.chat_line()),
            _ => self.printer.row(&row),
        }
    }

    /// Sends delivered and read receipts. In an interactive chat, everything displayed counts as read.
    async fn send_read_receipts(&mut self) {
        self.tell_at = None;
        let upto: Vec<_> = self.side.delivered.iter().map(|(&conversation, &seq)| (conversation, seq)).collect();
        self.side.send_delivery_receipts().await;
        if let (false, Ok(signed)) = (upto.is_empty(), self.side.connection().await) {
            // Ignore errors: the receipt matters only to other users.
            let _ = signed.connection.read(&upto).await;
        }
    }
}

fn record_of(event: &Event) -> Option<&Record> {
    match event {
        Event::Record(record) => Some(record),
        _ => None,
    }
}

/// Returns the next line to send, or `None` at the end of input.
async fn next_line(input: &mut Option<Input>) -> Result<Option<String>, Failure> {
    let Some(input) = input else { return Ok(None) };
    input.next_message().await
}

/// Waits until the oldest pending message is acknowledged or refused. The message stays in the queue until then.
async fn oldest_send_outcome(unsettled: &mut VecDeque<Ticket>) -> Result<gateway::client::SendOutcome, Failure> {
    match unsettled.front_mut() {
        Some(ticket) => {
            let outcome = ticket.settle().await;
            unsettled.pop_front();
            Ok(outcome?)
        }
        None => std::future::pending().await,
    }
}
