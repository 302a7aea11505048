//! The code of the `skein` binary: the server, and the command-line tools for operators and users. It is not an API.
//!
//! The commands are in `cli` (run, use and administer a server), `data` (backup, export, import and inspection) and
//! the crate `skein-lab` (demos, benchmarks and fault injection). All three build on the crate `skein-cli-common`, and
//! none of them imports the other two.
//!
//! JSON and tables go to stdout, messages to stderr. Exit codes are in `common::exit`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

// Its print macros replace the standard ones.
#[macro_use]
extern crate skein_cli_common as common;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use cli::{admin, cluster, config, diagnostics, documentation, help, push, server, user};
use common::{exit, open_files, output, variables};
use data::{backup, export, import, log};
use skein_lab::{bench, demo, dev, replay, sizing, torture};

mod allocator;
mod cli;
mod data;
#[cfg(test)]
mod tests;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Skein: an instant-messaging server whose database is a replicated log.
#[derive(Parser)]
#[command(name = "skein", version, propagate_version = true)]
struct Cli {
    #[command(flatten)]
    globals: output::GlobalOptions,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node
    Server(server::Args),
    /// Check or print the configuration
    Config(config::Args),
    /// Check this machine for a node: file limits, ports, disk, fsync time, certificates, clock and versions
    Check(diagnostics::check::Args),
    /// Collect information about a node for a bug report
    Debug(diagnostics::bundle::Args),
    /// Start a dev node, replay and verify a synthetic sample chat, and keep running
    Demo(demo::Args),
    /// Run a local cluster for development
    Dev(dev::Args),
    /// Manage a cluster: certificates, status and leadership
    Cluster(cluster::Args),
    /// Replay a chat file through the client protocol and verify what is stored
    Replay(replay::Args),
    /// Run benchmarks
    Bench(bench::Args),
    /// Size a cluster for a message rate and a number of clients, from measured costs
    Plan(sizing::Args),
    /// Inject faults into test nodes under load and check what clients observed
    Torture(torture::Args),
    /// Manage accounts (requires the admin key)
    #[command(name = "user")]
    AdminUser(admin::UserArgs),
    /// Trim conversations and set retention (requires the admin key)
    Conversation(admin::ConversationArgs),
    /// Mint access tokens (requires the admin key)
    Token(admin::TokenArgs),
    /// Manage the keys of an application's backend (requires the admin key)
    ServiceKey(admin::ServiceKeyArgs),
    /// Manage webhooks (requires the admin key)
    Webhook(admin::WebhookArgs),
    /// List the audit log of administrative actions (requires the admin key)
    Audit(admin::AuditArgs),
    /// Show where a message is stored, who received it, and why a user did not (requires the admin key)
    Explain(admin::ExplainArgs),
    /// Work through users' reports, and remove content (requires the admin key)
    Moderation(admin::ModerationArgs),
    /// Test a push notification provider
    Push(push::Args),
    /// List shards, or flush their journals to segment files (requires the admin key)
    Shard(admin::ShardArgs),
    /// Inspect, verify, rebuild or compact the log on disk
    ///
    /// The ls, show, stats, find, verify and rebuild commands need a stopped node. The compact command needs a running
    /// one.
    Log(log::Args),
    /// Export a consistent snapshot of a running node
    Export(export::Args),
    /// Create, list and restore backups
    Backup(backup::Args),
    /// Import an export, or another system's history, into a data directory or a running cluster
    Import(import::Args),
    /// Print a script that completes commands in a shell
    Completions(documentation::CompletionsArgs),
    /// Write the manual pages
    Man(documentation::ManArgs),
    #[command(flatten)]
    User(user::Command),
}

/// Runs the command given on this process's command line. `version` is the text that `--version` prints.
pub fn run(version: &'static str) -> std::process::ExitCode {
    // Install the crypto provider before any use of TLS. `ring` is the only provider in this build.
    let _ = sequencer::crypto_provider().install_default();
    open_files::raise_limit();
    let matches = variables::with_unusable_env_ignored(command().version(version)).get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let globals = cli.globals;
    let is_local = matches!(
        cli.command,
        Command::Server(_)
            | Command::Config(_)
            | Command::Check(_)
            | Command::Debug(_)
            | Command::Demo(_)
            | Command::Push(_)
    );
    if is_local && has_tls_flag(&matches) {
        return exit::report(Err(exit::Failure::Usage(
            "--tls and --ca are for commands that connect to a node; configure a node's own certificate with --set \
             tls.cert=FILE --set tls.key=FILE"
                .into(),
        )));
    }
    exit::report(match cli.command {
        Command::Server(args) => server::run(args),
        Command::Config(args) => config::run(args, &globals),
        Command::Check(args) => diagnostics::check::run(args, &globals),
        Command::Debug(args) => diagnostics::bundle::run(args, &globals),
        Command::Demo(args) => demo::run(args, &globals),
        Command::Dev(args) => dev::run(args, &globals),
        Command::Cluster(args) => cluster::run(args, &globals),
        Command::Replay(args) => replay::run(args, &globals),
        Command::Bench(args) => bench::run(args, &globals),
        Command::Plan(args) => sizing::run(&args, &globals),
        Command::Torture(args) => torture::run(args, &globals),
        Command::AdminUser(args) => admin::run_user(args, &globals),
        Command::Conversation(args) => admin::run_conversation(args, &globals),
        Command::Token(args) => admin::run_token(args, &globals),
        Command::ServiceKey(args) => admin::run_service_key(args, &globals),
        Command::Webhook(args) => admin::run_webhook(args, &globals),
        Command::Audit(args) => admin::run_audit(args, &globals),
        Command::Explain(args) => admin::run_explain(args, &globals),
        Command::Moderation(args) => admin::run_moderation(args, &globals),
        Command::Push(args) => push::run(args, &globals),
        Command::Shard(args) => admin::run_shard(args, &globals),
        Command::Log(args) => log::run(args, &globals),
        Command::Export(args) => export::run(args, &globals),
        Command::Backup(args) => backup::run(args, &globals),
        Command::Import(args) => import::run(args, &globals),
        Command::Completions(args) => documentation::print_completions(&args, command(), &globals),
        Command::Man(args) => documentation::write_man_pages(&args, command()),
        Command::User(command) => user::run(command, &globals),
    })
}

/// Returns the clap definition of `skein` with all its subcommands.
fn command() -> clap::Command {
    help::with_grouped_help(common::args::with_home_expansion(Cli::command()))
}

/// Whether `--tls` or `--ca` was given on the command line. Environment variables do not count: they may be meant for
/// other commands.
fn has_tls_flag(matches: &clap::ArgMatches) -> bool {
    let typed = |matches: &clap::ArgMatches, id| matches.value_source(id) == Some(ValueSource::CommandLine);
    let levels = std::iter::successors(Some(matches), |matches| matches.subcommand().map(|(_, sub)| sub));
    levels.into_iter().any(|matches| typed(matches, "tls") || typed(matches, "ca"))
}
