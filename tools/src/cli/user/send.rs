//! `skein send`: sends the arguments as one message, or each line of standard input as a separate message.
//!
//! Prints one line per message, in order, once it is durable or refused. After a lost connection it reconnects and
//! resends unacknowledged messages with the same ids, so nothing is stored twice.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use clap::Args as ClapArgs;
use futures::FutureExt;
use gateway::client::{
    Connection, Event, Extras, MessageClock, Outgoing, Quote, SendOutcome, Session, SessionOptions, SessionSender,
    Ticket,
};
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, SeqId};
use serde::Serialize;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::identity::Identity;
use super::media;
use super::target::{Target, users};
use crate::common::exit::Failure;
use crate::common::ids::format_as_uuid;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::stdin::TypedLines;
use crate::common::time::log_time;

/// Maximum number of input lines submitted to the client session in one batch.
const LINES_PER_BATCH: usize = 256;
/// Maximum number of messages whose ack is not yet printed. Input pauses at this limit.
const UNPRINTED_ACKS_MAX: usize = 8192;

/// Arguments of `skein send`.
#[derive(ClapArgs, Debug)]
#[command(after_help = "\
Examples:
  skein send --to bob hello, how are you
  skein send --group welcome 'good morning'
  skein send --to bob --file duck.png 'look, a duck'
  skein send --group welcome --thread 3 'a reply in the thread of message 3'
  ls | skein send --to bob -o json

Prints one line per message, in order, once it is durable or refused.

Exit codes: 0 all messages are durable, 3 at least one was refused, 4 server unreachable.")]
pub struct Args {
    #[command(flatten)]
    to: Recipient,
    /// Message text; if omitted, each line of standard input is sent as a message
    #[arg(value_name = "TEXT")]
    text: Vec<String>,
    /// Use this client_msg_id (a UUIDv7), to retry a send whose outcome is unknown
    #[arg(long, value_name = "UUID", requires = "text")]
    id: Option<Uuid>,
    /// Reply to the message with this seq_id
    #[arg(long, value_name = "SEQ")]
    reply_to: Option<u64>,
    /// Send to the thread of the message with this seq_id
    #[arg(long, value_name = "SEQ", value_parser = clap::value_parser!(u64).range(1..))]
    thread: Option<u64>,
    /// Mention this user; may be repeated
    #[arg(long, value_name = "NAME")]
    mention: Vec<String>,
    /// Mention all members
    #[arg(long)]
    mention_all: bool,
    /// Application-defined data to store with each message
    #[arg(long, value_name = "TEXT")]
    extra: Option<String>,
    /// Upload and attach this file; may be repeated
    #[arg(long, value_name = "FILE", conflicts_with = "id")]
    file: Vec<PathBuf>,
    /// Keep the metadata that says where a photo or video was taken
    #[arg(long, requires = "file")]
    keep_location: bool,
    /// Attach this earlier upload (`skein media put`); may be repeated
    #[arg(long, value_name = "ID")]
    media: Vec<u64>,
    /// How long to keep retrying while disconnected or while the server accepts nothing
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = crate::common::args::duration)]
    retry_for: Duration,
}

/// The destination of a message.
#[derive(ClapArgs, Debug)]
#[group(required = true, multiple = false)]
pub struct Recipient {
    /// Send to this user
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// Send to this group: its id, or its name if that is unique among your groups
    #[arg(long, value_name = "ID")]
    group: Option<String>,
}

impl Recipient {
    /// Converts the recipient to a conversation target.
    pub fn target(&self) -> Target {
        Target { with: self.to.clone(), group: self.group.clone() }
    }
}

#[derive(Serialize)]
struct AckRow {
    conversation: String,
    /// The seq_id assigned to the message, or 0 if the message was refused.
    seq_id: u64,
    server_msg_id: String,
    client_msg_id: String,
    sent_at: String,
    duplicate: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<RefusalDetails>,
}

#[derive(Serialize)]
struct RefusalDetails {
    code: u32,
    name: &'static str,
    message: String,
}

impl Row for AckRow {
    const COLUMNS: &'static [&'static str] = &["seq", "server msg id", "client msg id", "sent at", "note"];

    fn cells(&self) -> Vec<String> {
        let note = match (&self.error, self.duplicate) {
            (Some(refused), _) => format!("{}: {}", refused.name, refused.message),
            (None, true) => "stored by an earlier attempt".into(),
            (None, false) => String::new(),
        };
        let seq = self.seq_id.to_string();
        vec![seq, self.server_msg_id.clone(), self.client_msg_id.clone(), self.sent_at.clone(), note]
    }
}

/// Runs `skein send`.
pub async fn run(mut args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let identity = Identity::of(globals)?;
    let signed = identity.connect().await?;
    let conversation = args.to.target().open_plain(&signed).await?;
    for file in &args.file {
        let (media, _) =
            media::upload(&signed, &identity.transfers(globals)?, file, conversation, None, args.keep_location).await?;
        args.media.push(media.0);
    }
    let extras = build_message_extras(&args, &signed.connection).await?;
    let kind = media::kind_from_attachments(&signed.connection, &args.media).await?;
    drop(signed);
    let options = SessionOptions { attach: false, give_up_after: Some(args.retry_for), ..SessionOptions::default() };
    let mut session = identity.session(options).await?;
    let sender = session.sender();
    let (queue, unprinted) = mpsc::channel(UNPRINTED_ACKS_MAX);
    let giving = async {
        let root = SeqId(args.thread.unwrap_or(0));
        let messages = MessageSubmitter { conversation, root, kind, extras, sender, queue };
        // Read from stdin only if there is neither text nor an attachment, because an attachment without text is a
        // valid message.
        if args.text.is_empty() && args.media.is_empty() {
            messages.submit_lines(TypedLines::of(std::io::stdin())).await
        } else {
            messages.submit_single_batch(vec![args.text.join(" ").into_bytes()], args.id).await
        }
    };
    let printing = print_acks(conversation, unprinted, printer);
    let both = async { tokio::try_join!(giving, printing) };
    tokio::select! {
        done = both => fail_if_any_refused(done?.1),
        error = print_events(&mut session) => Err(error),
    }
}

/// Builds the mentions, quote, preview and attachments that every message carries.
async fn build_message_extras(args: &Args, connection: &Connection) -> Result<Extras, Failure> {
    let called = users(connection, &args.mention).await?;
    Ok(Extras {
        mentions: called.iter().map(|user| user.id.0).collect(),
        mentions_all: args.mention_all,
        reply_to: args.reply_to.map(|seq_id| Quote { seq_id, ..Quote::default() }),
        preview: if args.media.is_empty() { String::new() } else { args.text.join(" ") },
        media: args.media.clone(),
        extra: args.extra.clone().unwrap_or_default(),
        ..Extras::default()
    })
}

/// The total number of messages, and how many of them the server refused.
#[derive(Clone, Copy, Default)]
struct SendCounts {
    refused: u64,
    messages: u64,
}

fn fail_if_any_refused(tally: SendCounts) -> Result<(), Failure> {
    match tally.refused {
        0 => Ok(()),
        refused => Err(Failure::Refused(anyhow!("{refused} of {} messages were refused", tally.messages))),
    }
}

/// Submits messages to the client session. For each message it queues a `Ticket`, which is later awaited to print the
/// message's result.
struct MessageSubmitter {
    conversation: ConversationId,
    /// The root of the messages' thread, or 0.
    root: SeqId,
    kind: RecordKind,
    extras: Extras,
    sender: SessionSender,
    queue: mpsc::Sender<(ClientMsgId, Ticket)>,
}

impl MessageSubmitter {
    async fn submit_lines(self, mut input: TypedLines) -> Result<(), Failure> {
        loop {
            let lines = input.next_batch(LINES_PER_BATCH).await?;
            if lines.is_empty() {
                return Ok(());
            }
            self.submit_batch(lines, None).await?;
        }
    }

    async fn submit_single_batch(self, texts: Vec<Vec<u8>>, id: Option<Uuid>) -> Result<(), Failure> {
        self.submit_batch(texts, id).await
    }

    async fn submit_batch(&self, texts: Vec<Vec<u8>>, id: Option<Uuid>) -> Result<(), Failure> {
        let clock = self.sender.clock();
        let messages: Vec<_> = texts.into_iter().map(|text| (self.build_message(text, id, clock), self.root)).collect();
        let ids: Vec<_> = messages.iter().map(|(message, _)| message.client_msg_id).collect();
        let tickets = self.sender.send_all_in_threads(messages).await?;
        for each in ids.into_iter().zip(tickets) {
            if self.queue.send(each).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    fn build_message(&self, text: Vec<u8>, id: Option<Uuid>, clock: MessageClock) -> Outgoing {
        Outgoing {
            conversation: self.conversation,
            client_msg_id: id.map_or_else(|| clock.id(), |id| ClientMsgId(id.as_u128())),
            kind: self.kind,
            // Do not check the text for invalid UTF-8 here. The server refuses each such message individually.
            content: Bytes::from(text),
            extras: self.extras.clone(),
        }
    }
}

async fn print_acks(
    conversation: ConversationId,
    mut unprinted: mpsc::Receiver<(ClientMsgId, Ticket)>,
    printer: &mut Printer,
) -> Result<SendCounts, Failure> {
    let mut tally = SendCounts::default();
    while let Some((id, mut ticket)) = unprinted.recv().await {
        let settled = match ticket.settle().now_or_never() {
            Some(settled) => settled,
            None => {
                // Flush the results printed so far before waiting for the next acknowledgement.
                printer.flush()?;
                ticket.settled().await
            }
        };
        let Ok(outcome) = settled else {
            // The session has ended. Its event stream reports the reason.
            return std::future::pending().await;
        };
        tally.messages += 1;
        if let Err(refusal) = &outcome {
            tally.refused += 1;
            eprintln!("skein: message {}: {refusal}", tally.messages);
        }
        printer.row(&ack_row(conversation, id, outcome))?;
        if unprinted.is_empty() {
            printer.flush()?;
        }
    }
    printer.flush()?;
    Ok(tally)
}

fn ack_row(conversation: ConversationId, id: ClientMsgId, outcome: SendOutcome) -> AckRow {
    let (stored, refusal) = match outcome {
        Ok(stored) => (Some(stored), None),
        Err(refusal) => (None, Some(refusal)),
    };
    AckRow {
        conversation: conversation.to_string(),
        seq_id: stored.map_or(0, |stored| stored.seq_id.0),
        server_msg_id: stored.map_or_else(String::new, |stored| stored.server_msg_id.to_string()),
        client_msg_id: format_as_uuid(id),
        sent_at: stored.map_or_else(String::new, |stored| log_time(stored.time)),
        duplicate: stored.is_some_and(|stored| stored.duplicate),
        error: refusal.map(|r| RefusalDetails { code: r.number, name: r.name(), message: r.message }),
    }
}

/// Reports connection events on stderr until the session ends.
pub async fn print_events(session: &mut Session) -> Failure {
    loop {
        match session.next().await {
            Ok(event) => print_event(&event),
            Err(error) => return error.into(),
        }
    }
}

/// Prints an event on stderr if it matters to a waiting user.
pub fn print_event(event: &Event) {
    match event {
        Event::Offline { error, retry_in } => {
            eprintln!("skein: {error}; trying again in {} ms", retry_in.as_millis());
        }
        Event::Stalled(refusal) => eprintln!("skein: the server is not accepting messages: {refusal}; trying again"),
        Event::Draining { reason } => eprintln!("skein: the server is about to stop: {reason}"),
        Event::Reset { .. } => eprintln!("skein: the server was restored to an earlier state"),
        _ => {}
    }
}
