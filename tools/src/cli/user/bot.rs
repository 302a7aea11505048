//! `skein bot`: manages bots, the accounts that programs use.

use clap::{Args, Subcommand};
use gateway::client::{Bot, BotWebhook, Connection};
use gateway::wire::scope::Scope;
use serde::Serialize;

use super::identity::Identity;
use super::target::look_up_user_id;
use crate::cli::admin::{ReplayFrom, read_secret_from_stdin};
use crate::common::exit::Failure;
use crate::common::output::{Format, GlobalOptions, Printer, Row};
use crate::common::time::log_time;

/// Manage your bots
#[derive(Subcommand, Debug)]
#[command(after_help = "\
Examples:
  skein bot create helper
  skein bot key helper --scope read,send
  SKEIN_TOKEN=skbot_... skein send --to alice hello
  skein bot list
  skein bot webhook helper https://example.org/events
  skein bot replay helper --since 2h
  skein bot revoke helper 1234567890123456789
  skein bot remove helper

A key's scopes are: read (receive and read messages), send (send messages), groups (create and change groups)
and people (profile, friends and blocks). A program can use a key wherever a token is accepted.")]
pub enum Command {
    /// Create a bot: an account without a password, owned by you
    Create {
        /// The bot's account name
        name: String,
    },
    /// List your bots and their keys
    List,
    /// Create and print an API key; the server cannot show it again
    #[command(after_help = "Examples:\n  skein bot key helper --scope read,send --as builds\n  \
        SKEIN_TOKEN=$(skein bot key helper --scope send) skein send --to alice hello")]
    Key {
        /// The bot's name
        name: String,
        /// Scopes that the key grants, separated by commas
        #[arg(long = "scope", value_name = "SCOPE", required = true, value_delimiter = ',',
            value_parser = Scope::ALL.map(Scope::name))]
        scopes: Vec<String>,
        /// A label for the key
        #[arg(long = "as", value_name = "LABEL")]
        called: Option<String>,
    },
    /// Revoke a key and sign out everyone who uses it
    Revoke {
        /// The bot's name
        name: String,
        /// The key's number, as `skein bot list` shows it
        key: u64,
    },
    /// Set the webhook that receives a bot's messages
    ///
    /// If the server generates the signing secret, it is printed.
    #[command(after_help = "\
Examples:
  skein bot webhook helper https://example.org/events
  skein bot webhook helper --remove")]
    Webhook(Webhook),
    /// Resend a bot's webhook events from a position or time
    Replay {
        /// The bot's name
        name: String,
        #[command(flatten)]
        from: ReplayFrom,
    },
    /// Delete a bot permanently
    Remove {
        /// The bot's name
        name: String,
        /// Also erase its messages
        #[arg(long)]
        erase: bool,
    },
}

/// Arguments of `skein bot webhook`.
#[derive(Args, Debug)]
pub struct Webhook {
    /// The bot's name
    name: String,
    /// URL that receives the events
    #[arg(required_unless_present = "remove")]
    url: Option<String>,
    /// Read the signing secret from standard input
    #[arg(long)]
    secret_stdin: bool,
    /// Remove the webhook
    #[arg(long, conflicts_with_all = ["url", "secret_stdin"])]
    remove: bool,
}

#[derive(Serialize)]
struct WebhookRow {
    url: String,
    secret: String,
}

impl Row for WebhookRow {
    const COLUMNS: &'static [&'static str] = &["url", "secret"];

    fn cells(&self) -> Vec<String> {
        vec![self.url.clone(), self.secret.clone()]
    }
}

/// Output row for one key, or for a bot without keys.
#[derive(Serialize)]
struct BotRow {
    bot: String,
    user: String,
    key: String,
    called: String,
    scopes: Vec<String>,
    since: String,
    /// URL of the bot's webhook.
    webhook: String,
}

impl Row for BotRow {
    const COLUMNS: &'static [&'static str] = &["bot", "user", "key", "called", "scopes", "since", "webhook"];

    fn cells(&self) -> Vec<String> {
        let BotRow { bot, user, key, called, scopes, since, webhook } = self;
        let scopes = scopes.join(",");
        [bot, user, key, called, &scopes, since, webhook].map(String::clone).into()
    }
}

/// Runs the command, then prints the current bots or the new key.
pub async fn run(command: Command, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let signed = Identity::of(globals)?.connect().await?;
    let connection = &signed.connection;
    match command {
        Command::List => {}
        Command::Create { name } => drop(connection.create_bot(&name, signed.welcome.clock.id()).await?),
        Command::Key { name, scopes, called } => {
            let (bot, called) = (look_up_user_id(connection, name).await?, called.unwrap_or_default());
            let made = connection.add_bot_key(bot, &called, &scopes).await?;
            return print_key(made, printer);
        }
        Command::Revoke { name, key } => {
            connection.revoke_bot_key(look_up_user_id(connection, name).await?, key).await?
        }
        Command::Webhook(webhook) => {
            let BotWebhook { url, secret, positions: _ } = set_webhook(connection, webhook).await?;
            if !secret.is_empty() {
                return printer.one(&WebhookRow { url, secret });
            }
        }
        Command::Replay { name, from } => {
            let (bot, (position, since)) = (look_up_user_id(connection, name).await?, from.position_and_time());
            return Ok(connection.replay_bot_webhook(bot, &position, since).await?);
        }
        Command::Remove { name, erase } => {
            connection.remove_bot(look_up_user_id(connection, name).await?, erase).await?
        }
    }
    printer.list(&connection.bots().await?.into_iter().flat_map(rows_for_bot).collect::<Vec<_>>())
}

async fn set_webhook(connection: &Connection, webhook: Webhook) -> Result<BotWebhook, Failure> {
    let secret = read_secret_from_stdin(webhook.secret_stdin)?;
    let (bot, url) = (look_up_user_id(connection, webhook.name).await?, webhook.url.unwrap_or_default());
    Ok(connection.set_bot_webhook(bot, &url, &secret).await?)
}

/// Prints only the key, so that a shell can capture it.
fn print_key((key, api_key): (u64, String), printer: &mut Printer) -> Result<(), Failure> {
    match printer.format() {
        Format::Json => printer.line(&serde_json::json!({"key": key.to_string(), "api_key": api_key}).to_string())?,
        _ => printer.line(&api_key)?,
    }
    printer.flush()
}

fn rows_for_bot(bot: Bot) -> Vec<BotRow> {
    let Bot { user, name, keys, webhook, owner: _ } = bot;
    let row = |key: String, called: String, scopes: Vec<String>, since: String| BotRow {
        bot: name.clone(),
        user: user.to_string(),
        key,
        called,
        scopes,
        since,
        webhook: webhook.clone(),
    };
    if keys.is_empty() {
        return vec![row(String::new(), String::new(), Vec::new(), String::new())];
    }
    keys.into_iter().map(|key| row(key.key.to_string(), key.name, key.scopes, log_time(key.since))).collect()
}
