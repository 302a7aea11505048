//! `skein explain`: reports where a message is stored, and who can see it, has received it and was notified of it.

use clap::{ArgGroup, Args};
use gateway::client::Connection;
use gateway::wire::fixed_limits::OPERATOR_PAGE_MAX;
use gateway::wire::operation::Operation;
use gateway::wire::{convert, json, proto};
use logstore::RecordKind;
use logstore::id::{ConversationId, UserId};
use serde::Serialize;

use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::ids::{kind_name, parse_conversation_id};
use crate::common::output::{Format, GlobalOptions, Printer, Row, escape_controls};
use crate::common::time::time;

/// Arguments of `skein explain`.
#[derive(Args)]
#[command(group = ArgGroup::new("where").required(true).args(["conversation", "between"]))]
#[command(after_help = "Examples:\n  \
    skein explain --between alice bob --data-dir ./skein-data\n  \
    skein explain 80000000000000000a3f5c1e9b7d2468 --seq 42 --user carol --data-dir ./skein-data")]
pub struct ExplainArgs {
    /// The conversation's id, as shown by `skein conversations -o json` and on the admin page
    #[arg(value_name = "ID")]
    conversation: Option<String>,
    /// The 1:1 conversation of these two users, instead of an id
    #[arg(long, num_args = 2, value_names = ["NAME", "NAME"], action = clap::ArgAction::Set)]
    between: Vec<String>,
    /// The message's seq_id [default: the newest record]
    #[arg(long, value_name = "SEQ", value_parser = clap::value_parser!(u64).range(1..))]
    seq: Option<u64>,
    /// Explain only this user, who need not be a member
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Serialize)]
struct RecipientRow([String; 6]);

impl Row for RecipientRow {
    const COLUMNS: &'static [&'static str] = &["user", "may see", "delivered", "read", "pushed", "why"];

    fn cells(&self) -> Vec<String> {
        self.0.to_vec()
    }
}

/// Runs `skein explain`.
pub async fn run(args: ExplainArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let given = args.conversation.as_deref().map(parse_conversation_id).transpose()?;
    let (connection, _) = connect(&args.admin, globals).await?;
    let conversation = match (given, &args.between[..]) {
        (Some(conversation), _) => conversation,
        (None, [one, other]) => {
            ConversationId::direct(find_user(&connection, one).await?, find_user(&connection, other).await?)
        }
        (None, _) => return Err(Failure::Usage("give a conversation id, or two names with --between".into())),
    };
    let user = match &args.user {
        Some(name) => find_user(&connection, name).await?.0,
        None => 0,
    };
    let request = proto::ExplainMessage {
        conversation: convert::id_bytes(conversation.0),
        seq_id: args.seq.unwrap_or(0),
        user,
        after: 0,
        limit: OPERATOR_PAGE_MAX as u32,
    };
    let explanation = fetch_all_pages(&connection, request).await?;
    if printer.format() == Format::Json {
        printer.line(&String::from_utf8_lossy(&json::to_bytes("MessageExplanation", &explanation)))?;
        return printer.flush();
    }
    for (label, text) in summary(conversation, &explanation) {
        printer.line(&format!("{label:<9} {}", escape_controls(&text)))?;
    }
    printer.line("")?;
    printer.list(&explanation.recipients.iter().flat_map(recipient_rows).collect::<Vec<_>>())
}

async fn find_user(connection: &Connection, name: &str) -> Result<UserId, Failure> {
    let request = proto::InspectUser { user: 0, name: name.into() };
    let details: proto::UserDetails = connection.call(Operation::InspectUser, &request).await?;
    Ok(UserId(details.account.unwrap_or_default().user))
}

async fn fetch_all_pages(
    connection: &Connection,
    mut request: proto::ExplainMessage,
) -> Result<proto::MessageExplanation, Failure> {
    let mut whole: proto::MessageExplanation = connection.call(Operation::ExplainMessage, &request).await?;
    while whole.next_after != 0 {
        (request.seq_id, request.after) = (whole.seq_id, whole.next_after);
        let page: proto::MessageExplanation = connection.call(Operation::ExplainMessage, &request).await?;
        whole.recipients.extend(page.recipients);
        whole.next_after = page.next_after;
    }
    Ok(whole)
}

/// The labelled lines above the table of recipients.
fn summary(conversation: ConversationId, message: &proto::MessageExplanation) -> Vec<(&'static str, String)> {
    let proto::MessageExplanation { seq_id, head_seq, shard, log_index, .. } = message;
    let mut lines = vec![
        ("message", format!("{seq_id} of {head_seq} in conversation {conversation}")),
        ("state", message.state.clone()),
    ];
    if message.log_index == 0 {
        lines.push(("stored", format!("no longer in shard {shard}; its sender and time are unknown")));
    } else {
        let (kind, sender) =
            (kind_name(RecordKind(message.kind as u8)), user_label(message.sender, &message.sender_name));
        let file = if message.segment.is_empty() { "the journal" } else { &message.segment };
        lines.push(("sent", format!("{kind} from {sender} at {}", time(message.time_ms))));
        lines.extend((message.expires_ms != 0).then(|| ("expires", time(message.expires_ms))));
        lines.push(("stored", format!("shard {shard}, log entry {log_index}, in {file}")));
        lines.extend(message.replicas.iter().map(|replica| ("replica", describe_replica(replica))));
    }
    if message.stale {
        lines.push(("warning", "the node cannot reach the shard's leader, so recent changes may be missing".into()));
    }
    lines
}

fn describe_replica(replica: &proto::MessageReplica) -> String {
    let state = match replica {
        proto::MessageReplica { unreachable, .. } if !unreachable.is_empty() => format!("unknown: {unreachable}"),
        proto::MessageReplica { has_message: true, .. } => "has the message".into(),
        _ => "has not applied the message yet".into(),
    };
    format!("node {}{}: {state}", replica.node, if replica.leading { " (leader)" } else { "" })
}

fn user_label(user: u64, name: &str) -> String {
    match (user, name) {
        (0, _) => "the system".into(),
        (_, "") => format!("user {user}"),
        _ => name.into(),
    }
}

/// Builds the output rows for one recipient of the message. The first row includes the first finding, and each further
/// finding gets its own row.
fn recipient_rows(recipient: &proto::MessageRecipient) -> Vec<RecipientRow> {
    let yes_or_no = |flag: bool| String::from(if flag { "yes" } else { "no" });
    let [sees, delivered, read, pushed] =
        [recipient.may_see, recipient.delivered, recipient.read, recipient.pushed].map(yes_or_no);
    let mut findings = recipient.findings.iter().map(|finding| finding.text.clone());
    let user = user_label(recipient.user, &recipient.name);
    let mut rows = vec![RecipientRow([user, sees, delivered, read, pushed, findings.next().unwrap_or_default()])];
    for text in findings {
        let mut cells: [String; 6] = Default::default();
        cells[5] = text;
        rows.push(RecipientRow(cells));
    }
    rows
}
