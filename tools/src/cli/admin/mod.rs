//! Commands that need the admin key.

use std::time::Duration;

use clap::{Args, Subcommand};

use crate::common::exit::Outcome;
use crate::common::output::{GlobalOptions, Printer};
use crate::common::runtime::block_on;

mod account;
mod audit;
mod conversation;
mod erase;
mod explain;
mod import;
mod moderation;
mod service_key;
mod shard;
mod token;
mod webhook;

pub use audit::AuditArgs;
pub use explain::ExplainArgs;
pub use moderation::ModerationArgs;
pub use service_key::ServiceKeyArgs;
pub use webhook::{ReplayFrom, WebhookArgs, read_secret_from_stdin};

/// Arguments of `skein user`.
#[derive(Args)]
#[command(after_help = "Examples:\n  skein user import users.jsonl --data-dir ./skein-data")]
pub struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Subcommand)]
enum UserCommand {
    /// Create accounts from JSON or CSV; existing accounts are kept
    #[command(after_help = "\
Examples:
  skein user import users.jsonl --data-dir ./skein-data
  skein user import users.csv --dry-run --data-dir ./skein-data
  echo '{\"name\": \"erin\"}' | skein user import - --admin-key admin.pem --server 10.0.0.5:7400 -o json

Each line is {\"name\": \"...\", \"password_phc\": \"$argon2id$...\"}. An account without password_phc has no password
and signs in with minted tokens. The hash may also be bcrypt or PBKDF2, and is then replaced at the first login.
With \"issuer\" and \"subject\", the account, new or existing, can also sign in with that issuer's tokens.
\"external_id\" is the id by which a backend knows the user. The file may also be a JSON array, or CSV with these
names in its header row.

The whole file is checked first. If a line is invalid, refused or a duplicate, nothing is changed.")]
    Import(import::Args),
    /// Erase all of a user's messages
    ///
    /// The messages are hidden from readers at once, and then removed from every file.
    #[command(after_help = "Examples:\n  \
        skein user erase alice --data-dir ./skein-data\n  \
        skein user erase alice --no-wait --admin-key admin.pem --server 10.0.0.5:7400\n  \
        skein user erase --status --data-dir ./skein-data -o json")]
    Erase(erase::EraseArgs),
    /// Show whether a user's erasure is done
    #[command(after_help = "Examples:\n  skein user erasure id/7310582961274880 --data-dir ./skein-data")]
    Erasure(account::AccountArgs),
    #[command(flatten)]
    Account(account::Command),
}

/// Arguments of `skein conversation`.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  skein conversation trim 80000000000000000000000000000007 --before 100 --data-dir ./skein-data"
)]
pub struct ConversationArgs {
    #[command(subcommand)]
    command: ConversationCommand,
}

#[derive(Subcommand)]
enum ConversationCommand {
    /// Permanently remove a conversation's oldest records for everyone
    #[command(after_help = "Examples:\n  \
        skein conversation trim 80000000000000000000000000000007 --before 100 --data-dir ./skein-data -o json")]
    Trim(conversation::TrimArgs),
    /// Set how long a conversation keeps its records
    #[command(after_help = "Examples:\n  \
        skein conversation retain 80000000000000000000000000000007 --days 30 --data-dir ./skein-data\n  \
        skein conversation retain 80000000000000000000000000000007 --count 10000 --admin-key admin.pem\n  \
        skein conversation retain 80000000000000000000000000000007 --off --data-dir ./skein-data")]
    Retain(conversation::RetainArgs),
    /// Trim all records that are past their retention now
    #[command(after_help = "Examples:\n  skein conversation sweep --data-dir ./skein-data\n  \
        skein conversation sweep --force --data-dir ./skein-data -o json")]
    Sweep(conversation::SweepArgs),
}

/// Arguments of `skein token`.
#[derive(Args)]
#[command(after_help = "Examples:\n  skein token mint alice --data-dir ./skein-data")]
pub struct TokenArgs {
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Subcommand)]
enum TokenCommand {
    /// Print an access token for a user, and nothing else
    #[command(after_help = "Examples:\n  \
        skein token mint alice --data-dir ./skein-data\n  \
        SKEIN_TOKEN=$(skein token mint alice --data-dir ./skein-data) skein tail --once")]
    Mint(token::Args),
}

/// Arguments of `skein shard`.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  skein shard list --data-dir ./skein-data\n  skein shard seal --all --data-dir ./skein-data"
)]
pub struct ShardArgs {
    #[command(subcommand)]
    command: ShardCommand,
}

#[derive(Subcommand)]
enum ShardCommand {
    /// List the node's shards
    #[command(after_help = "Examples:\n  skein shard list --data-dir ./skein-data\n  \
        skein shard list --admin-key admin.pem --server 10.0.0.5:7400 -o json")]
    List(shard::ListArgs),
    /// Move shards' journal entries into segment files and wait until they are durable
    #[command(after_help = "Examples:\n  skein shard seal --all --data-dir ./skein-data\n  \
        skein shard seal --shard 0 --shard 3 --admin-key admin.pem -o json")]
    Seal(shard::SealArgs),
}

/// Runs `skein audit`.
pub fn run_audit(args: AuditArgs, globals: &GlobalOptions) -> Outcome {
    block_on(audit::run(args, globals, &mut Printer::new(globals)))
}

/// Runs `skein explain`.
pub fn run_explain(args: ExplainArgs, globals: &GlobalOptions) -> Outcome {
    block_on(explain::run(args, globals, &mut Printer::new(globals)))
}

/// Runs `skein moderation`.
pub fn run_moderation(args: ModerationArgs, globals: &GlobalOptions) -> Outcome {
    block_on(moderation::run(args, globals, &mut Printer::new(globals)))
}

/// Runs `skein service-key`.
pub fn run_service_key(args: ServiceKeyArgs, globals: &GlobalOptions) -> Outcome {
    block_on(service_key::run(args, globals, &mut Printer::new(globals)))
}

/// Runs `skein webhook`.
pub fn run_webhook(args: WebhookArgs, globals: &GlobalOptions) -> Outcome {
    block_on(webhook::run(args, globals, &mut Printer::new(globals)))
}

/// Runs `skein user`.
pub fn run_user(args: UserArgs, globals: &GlobalOptions) -> Outcome {
    let mut printer = Printer::new(globals);
    match args.command {
        UserCommand::Import(args) => block_on(import::run(args, globals, &mut printer)),
        UserCommand::Erase(args) => block_on(erase::run(args, globals, &mut printer)),
        UserCommand::Erasure(args) => block_on(erase::show_progress(args, globals, &mut printer)),
        UserCommand::Account(command) => block_on(account::run(command, globals, &mut printer)),
    }
}

/// Runs `skein conversation`.
pub fn run_conversation(args: ConversationArgs, globals: &GlobalOptions) -> Outcome {
    let mut printer = Printer::new(globals);
    match args.command {
        ConversationCommand::Trim(args) => block_on(conversation::trim(args, globals, &mut printer)),
        ConversationCommand::Sweep(args) => block_on(conversation::sweep(args, globals, &mut printer)),
        ConversationCommand::Retain(args) => block_on(conversation::set_retention(args, globals, &mut printer)),
    }
}

/// Runs `skein token`.
pub fn run_token(args: TokenArgs, globals: &GlobalOptions) -> Outcome {
    let mut printer = Printer::new(globals);
    match args.command {
        TokenCommand::Mint(args) => block_on(token::run(args, globals, &mut printer)),
    }
}

/// Runs `skein shard`.
pub fn run_shard(args: ShardArgs, globals: &GlobalOptions) -> Outcome {
    let mut printer = Printer::new(globals);
    match args.command {
        ShardCommand::List(args) => block_on(shard::list(args, globals, &mut printer)),
        ShardCommand::Seal(args) => block_on(shard::seal(args, globals, &mut printer)),
    }
}

/// Default lifetime of a minted token.
const TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 3600);
