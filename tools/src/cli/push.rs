//! `skein push`: tests the configured push notification providers.

use std::io::{IsTerminal, stderr};
use std::time::Instant;

use clap::{Args as ClapArgs, Subcommand};
use fanout::push::{Notice, PushTarget, Pushed};
use logstore::id::{ConversationId, SeqId, UserId};
use serde::Serialize;

use crate::cli::config::SourceArgs;
use crate::common::exit::{Failure, Outcome};
use crate::common::log_escape::EscapedFields;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::runtime::block_on;

/// Arguments of `skein push`.
#[derive(ClapArgs)]
#[command(after_help = "Examples:\n  skein push test --provider apple --token 00fc13adff78 --config skein.toml")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Send one notification through a configured provider and print the outcome
    #[command(after_help = "\
Examples:
  skein push test --provider apple --token 00fc13adff78 --config skein.toml
  skein push test --provider mine --token me --title Hello --body 'Lunch?' --config skein.toml -o json

This needs no running node. The command reads the configuration and the provider's keys itself.")]
    Test(TestArgs),
}

#[derive(ClapArgs)]
struct TestArgs {
    /// The provider's name, as in push.providers.NAME
    #[arg(long, value_name = "NAME")]
    provider: String,
    /// The device token that the provider gave the app
    #[arg(long, value_name = "TOKEN")]
    token: String,
    /// Title of the notification
    #[arg(long, value_name = "TEXT", default_value = "Skein")]
    title: String,
    /// Body of the notification
    #[arg(long, value_name = "TEXT", default_value = "Push works")]
    body: String,
    #[command(flatten)]
    sources: SourceArgs,
}

/// Output row for the provider's response to the test notification.
#[derive(Serialize)]
struct OutcomeRow<'a> {
    provider: &'a str,
    outcome: &'static str,
    /// The reason that the provider gave.
    reason: &'a str,
    /// How long to wait before retrying the notification, in milliseconds.
    after_ms: Option<u64>,
    took_ms: u64,
}

impl Row for OutcomeRow<'_> {
    const COLUMNS: &'static [&'static str] = &["provider", "outcome", "reason", "retry after ms", "took ms"];

    fn cells(&self) -> Vec<String> {
        let after = self.after_ms.map(|after| after.to_string()).unwrap_or_default();
        vec![self.provider.into(), self.outcome.into(), self.reason.into(), after, self.took_ms.to_string()]
    }
}

/// Runs `skein push`.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    let Command::Test(args) = args.command;
    // Enable the push module's debug log, which explains connection failures.
    let lines = tracing_subscriber::fmt().with_env_filter("fanout::outbound=debug").with_writer(stderr);
    let lines = lines.with_ansi(stderr().is_terminal());
    let _ = lines.without_time().with_target(false).fmt_fields(EscapedFields).try_init();
    block_on(send_test_notification(args, globals))
}

async fn send_test_notification(args: TestArgs, globals: &GlobalOptions) -> Outcome {
    let config = args.sources.load()?;
    let providers = gateway::node::open_provider(&config, &args.provider)?;
    let provider = providers.as_ref().and_then(|providers| providers.get(&args.provider)).ok_or_else(|| {
        let names: Vec<&str> = config.push.providers.keys().map(String::as_str).collect();
        let names = if names.is_empty() { "none".into() } else { names.join(", ") };
        Failure::Usage(format!("no provider is named {:?}; the configuration has: {names}", args.provider))
    })?;
    let notice = test_notification(&args);
    let began = Instant::now();
    let pushed = provider.push(&notice).await;
    print_outcome(&args.provider, &pushed, began.elapsed().as_millis() as u64, globals)?;
    match pushed {
        Pushed::Accepted => Ok(()),
        Pushed::Unregistered => {
            Err(Failure::Refused(anyhow::anyhow!("the provider does not recognize this device token")))
        }
        Pushed::Refused { .. } => Err(Failure::Refused(anyhow::anyhow!("the provider rejected the notification"))),
        Pushed::Later { .. } => Err(Failure::Unreachable(anyhow::anyhow!("the provider is temporarily unavailable"))),
    }
}

fn test_notification(args: &TestArgs) -> Notice {
    Notice {
        target: PushTarget { provider: args.provider.clone(), token: args.token.clone() },
        user: UserId(0),
        collapse_id: "skein-push-test".into(),
        title: args.title.clone(),
        body: args.body.clone(),
        badge: 1,
        conversation: ConversationId::system(UserId(0)),
        seq: SeqId(0),
        is_mention: false,
        keep_secs: 60,
        extra: String::new(),
    }
}

fn print_outcome(provider: &str, pushed: &Pushed, took_ms: u64, globals: &GlobalOptions) -> Outcome {
    let (outcome, reason, after) = match pushed {
        Pushed::Accepted => ("accepted", "", None),
        Pushed::Unregistered => ("unregistered", "", None),
        Pushed::Later { after } => ("later", "", Some(after)),
        Pushed::Refused { reason } => ("refused", reason.as_str(), None),
    };
    let after_ms = after.map(|after| after.as_millis() as u64);
    Printer::new(globals).one(&OutcomeRow { provider, outcome, reason, after_ms, took_ms })
}
