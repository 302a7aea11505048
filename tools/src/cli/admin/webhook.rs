//! `skein webhook`: manages the webhooks that send events to other servers.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand, ValueEnum};
use gateway::client::{Error, Webhook};
use logstore::id::TimeMs;
use serde::Serialize;

use self::EventCategory::{Groups, Messages, Presence, Reports};
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::stdin;

/// Maximum size of a webhook secret read from a pipe. It is larger than any secret that a server accepts.
const SECRET_BYTES_MAX: u64 = 64 << 10;
/// The events of a new webhook.
const DEFAULT_EVENTS: [EventCategory; 3] = [Messages, Groups, Presence];

/// Arguments of `skein webhook`.
#[derive(Args)]
#[command(after_help = "Examples:\n  \
    openssl rand -base64 32 | skein webhook set archive https://example.org/skein --secret-stdin --data-dir ./skein-data\n  \
    skein webhook list --data-dir ./skein-data\n  \
    skein webhook replay archive --since 2h --data-dir ./skein-data")]
pub struct WebhookArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List webhooks and their delivery positions
    List(AdminArgs),
    /// Create or update a webhook; a new one receives events from now on
    Set(SetArgs),
    /// Remove a webhook
    Remove {
        /// Name of the webhook
        name: String,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Resend a webhook's events from a position or time
    Replay(ReplayArgs),
}

/// Event categories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum EventCategory {
    /// Stored and recalled messages
    Messages,
    /// Group changes
    Groups,
    /// Users coming online and going offline
    Presence,
    /// Users' reports
    Reports,
}

#[derive(Args)]
struct SetArgs {
    /// Name of the webhook
    name: String,
    /// URL that receives the events
    url: String,
    /// Event categories to send [default: those that the webhook has; for a new one, messages,groups,presence]
    #[arg(long, value_enum, value_delimiter = ',')]
    events: Vec<EventCategory>,
    /// Read the signing secret from standard input
    #[arg(long)]
    secret_stdin: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Args)]
struct ReplayArgs {
    /// Name of the webhook
    name: String,
    #[command(flatten)]
    from: ReplayFrom,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Starting point of a webhook replay.
#[derive(Args, Debug)]
pub struct ReplayFrom {
    /// Replay from this log position, copied from a webhook event; affects only that event's shard
    #[arg(long, value_name = "SHARD-ENTRY", required_unless_present = "since", conflicts_with = "since")]
    from: Option<String>,
    /// Replay from this long ago
    #[arg(long, value_name = "TIME", value_parser = crate::common::args::duration)]
    since: Option<Duration>,
}

impl ReplayFrom {
    /// Returns the log position and the time to replay from. The position is empty, or the time is zero, if its option
    /// was not given.
    pub fn position_and_time(self) -> (String, TimeMs) {
        (self.from.unwrap_or_default(), self.since.map_or(TimeMs(0), now_minus))
    }
}

#[derive(Serialize)]
struct WebhookRow {
    name: String,
    url: String,
    events: Vec<&'static str>,
    positions: Vec<String>,
    disabled: bool,
}

impl Row for WebhookRow {
    const COLUMNS: &'static [&'static str] = &["name", "url", "events", "status"];

    fn cells(&self) -> Vec<String> {
        let status = if self.disabled { "disabled" } else { "enabled" };
        vec![self.name.clone(), self.url.clone(), self.events.join(","), status.into()]
    }
}

/// Runs `skein webhook`.
pub async fn run(args: WebhookArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let webhooks = match args.command {
        Command::List(admin) => connect(&admin, globals).await?.0.webhooks().await?,
        Command::Set(args) => set_webhook(args, globals).await?,
        Command::Remove { name, admin } => connect(&admin, globals).await?.0.set_webhook(&name, "", "", None).await?,
        Command::Replay(args) => {
            let (position, since) = args.from.position_and_time();
            let (connection, _) = connect(&args.admin, globals).await?;
            connection.replay_webhook(&args.name, &position, since).await?;
            return Ok(());
        }
    };
    printer.list(&webhooks.into_iter().map(webhook_row).collect::<Vec<_>>())
}

async fn set_webhook(args: SetArgs, globals: &GlobalOptions) -> Result<Vec<Webhook>, Failure> {
    let secret = read_secret_from_stdin(args.secret_stdin)?;
    let (connection, _) = connect(&args.admin, globals).await?;
    let events = if args.events.is_empty() {
        let is_new = connection.webhooks().await?.iter().all(|webhook| webhook.name != args.name);
        is_new.then_some(&DEFAULT_EVENTS[..])
    } else {
        Some(&args.events[..])
    };
    let wants = events.map(|events| [Messages, Groups, Presence, Reports].map(|one| events.contains(&one)));
    match connection.set_webhook(&args.name, &args.url, &secret, wants).await {
        // Let the server decide whether a secret is required: only it knows whether the webhook already exists, in
        // which case the webhook keeps its secret.
        Err(Error::Refused(refusal)) if !args.secret_stdin && refusal.message.contains("no secret") => {
            Err(Failure::Refused(anyhow::anyhow!(
                "{refusal}; a new webhook needs a secret: pipe it in with --secret-stdin"
            )))
        }
        result => Ok(result?),
    }
}

/// Reads the webhook signing secret from standard input if `from_stdin` is set. An empty string means no secret was
/// given.
pub fn read_secret_from_stdin(from_stdin: bool) -> Result<String, Failure> {
    let secret = if from_stdin { stdin::read_stdin_text(SECRET_BYTES_MAX)? } else { String::new() };
    Ok(secret.trim().to_owned())
}

/// Returns the current time minus `time`.
fn now_minus(time: Duration) -> TimeMs {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    TimeMs(now.saturating_sub(time).as_millis() as u64)
}

fn webhook_row(webhook: Webhook) -> WebhookRow {
    let words =
        ["messages", "groups", "presence"].into_iter().zip(webhook.wants).chain([("reports", webhook.wants_reports)]);
    let events = words.filter(|(_, wants)| *wants).map(|(word, _)| word).collect();
    WebhookRow {
        name: webhook.name,
        url: webhook.url,
        events,
        positions: webhook.positions,
        disabled: webhook.disabled,
    }
}
