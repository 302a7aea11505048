//! `skein message forward`: forwards several messages to another conversation as one, and formats such messages.

use clap::Args as ClapArgs;
use gateway::client::{Forwarded, ForwardedMessage, Record};
use logstore::RecordKind;
use logstore::id::{SeqId, TimeMs, UserId};
use prost::Message;
use serde::Serialize;

use crate::cli::user::identity::Identity;
use crate::cli::user::record::UserNameCache;
use crate::cli::user::send::Recipient;
use crate::common::exit::Failure;
use crate::common::ids::kind_name;
use crate::common::ids::parse_conversation_id;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::time::log_time;

/// Arguments of `skein message forward`.
#[derive(ClapArgs)]
pub struct Args {
    /// The source conversation's id, as `skein conversations -o json` prints it
    #[arg(value_name = "ID")]
    conversation: String,
    /// The messages' seq_ids, ascending
    #[arg(value_name = "SEQ", required = true)]
    seqs: Vec<u64>,
    #[command(flatten)]
    to: Recipient,
    /// Preview text to show in conversation lists and notifications
    #[arg(long, value_name = "TEXT", default_value = "")]
    preview: String,
}

#[derive(Serialize)]
struct ForwardedMessageRow {
    conversation: String,
    seq_id: u64,
}

impl Row for ForwardedMessageRow {
    const COLUMNS: &'static [&'static str] = &["conversation", "message"];

    fn cells(&self) -> Vec<String> {
        vec![self.conversation.clone(), self.seq_id.to_string()]
    }
}

/// Output row for one of the messages contained in a forwarding message.
#[derive(Serialize)]
pub struct ForwardedRow {
    sender: String,
    sent_at: String,
    kind: String,
    /// The forwarded message's text, or its preview if the content is not text.
    says: String,
    /// Application-defined data.
    #[serde(skip_serializing_if = "String::is_empty")]
    extra: String,
}

/// Runs `skein message forward`.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let from = parse_conversation_id(&args.conversation)?;
    let seqs: Vec<SeqId> = args.seqs.into_iter().map(SeqId).collect();
    let signed = Identity::of(globals)?.connect().await?;
    let to = args.to.target().open_plain(&signed).await?;
    let id = signed.welcome.clock.id();
    let place = signed.connection.forward((from, &seqs), to, id, &args.preview).await?;
    printer.list(&[ForwardedMessageRow { conversation: to.to_string(), seq_id: place.0 }])
}

/// Returns the messages that a record forwards. Empty for other kinds of record.
pub fn forwarded(record: &Record) -> Vec<ForwardedMessage> {
    let is_merged = record.kind == RecordKind::MERGED;
    is_merged.then(|| Forwarded::decode(&record.content[..]).ok()).flatten().unwrap_or_default().messages
}

/// Converts forwarded messages to output rows with sender names.
pub fn rows(messages: Vec<ForwardedMessage>, names: &UserNameCache) -> Vec<ForwardedRow> {
    let row = |message: ForwardedMessage| ForwardedRow {
        sender: names.of(UserId(message.sender)),
        sent_at: log_time(TimeMs(message.sent_at_ms)),
        kind: u8::try_from(message.kind).map_or_else(|_| String::new(), |kind| kind_name(RecordKind(kind))),
        says: match message.kind {
            1 => String::from_utf8_lossy(&message.content).into_owned(),
            _ => message.preview,
        },
        extra: message.extra,
    };
    messages.into_iter().map(row).collect()
}

/// Formats forwarded messages as one line.
pub fn describe(rows: &[ForwardedRow]) -> String {
    let said = rows.iter().map(|row| match row.says.is_empty() {
        true => format!("{}: ({})", row.sender, row.kind),
        false => format!("{}: {}", row.sender, row.says),
    });
    format!("(forwarded) {}", said.collect::<Vec<_>>().join(" / "))
}
