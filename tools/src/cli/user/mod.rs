//! Commands for end users.
//!
//! Each command or feature has a module. They share [`identity`] (the caller's credentials), [`target`] (the conversation
//! to act on) and [`record`] (the output format of messages).

use clap::Subcommand;

use crate::common::exit::Outcome;
use crate::common::output::{GlobalOptions, Printer};
use crate::common::runtime::block_on;

mod account;
mod avatar;
mod bot;
mod call;
mod chat;
mod contact;
mod conversations;
mod device;
mod expire;
mod group;
mod health;
mod history;
mod identity;
mod media;
mod member;
mod message;
mod record;
mod report;
mod search;
mod send;
mod session;
mod stop;
mod stream_lines;
mod tail;
mod target;

pub(super) use account::read_new_password;

/// The `skein` subcommands for end users.
#[derive(Subcommand)]
pub enum Command {
    /// Create an account and sign in
    #[command(after_help = "Examples:\n  \
        skein register alice\n  \
        SKEIN_PASSWORD=correct-horse skein register alice\n  \
        echo correct-horse | skein register bob --password-stdin --profile bob --server 127.0.0.1:7400")]
    Register(account::Register),
    /// Sign in and save the session as a profile
    ///
    /// Use a password, or a token from an issuer that the server trusts.
    #[command(after_help = "Examples:\n  \
        skein login alice\n  \
        echo alice-demo | skein login alice --password-stdin --profile work\n  \
        skein login --external-token-stdin < token.jwt")]
    Login(account::Login),
    /// End a profile's session and delete the profile
    #[command(after_help = "Examples:\n  skein logout\n  skein logout --profile work")]
    Logout {
        /// Delete the profile even if the server cannot be reached; its session then stays valid
        #[arg(long)]
        forget: bool,
    },
    /// Show who is signed in
    #[command(after_help = "Examples:\n  skein whoami\n  skein whoami --profile bob -o json")]
    Whoami,
    /// List the devices that are signed in, and sign them out
    Session {
        #[command(subcommand)]
        command: session::Command,
    },
    /// List saved profiles, or choose the default
    #[command(after_help = "Examples:\n  skein profiles\n  skein profiles --default bob")]
    Profiles {
        /// Make this profile the default
        #[arg(long, value_name = "NAME")]
        default: Option<String>,
    },
    /// Send a message, or one message per line of standard input
    Send(send::Args),
    /// Follow new messages, starting with those missed since the last run
    Tail(tail::Args),
    /// Show a conversation's records
    History(history::Args),
    /// Find messages by their words
    Search(search::Args),
    /// List conversations, pinned ones first, then newest first
    Conversations(conversations::Args),
    /// Pin, mute, archive, hide or clear a conversation, or save a draft
    ///
    /// These settings apply only to you.
    Keep(member::Args),
    /// Make new messages disappear for everyone after a set time
    Expire(expire::Args),
    /// Create and manage groups
    Group {
        #[command(subcommand)]
        command: group::Command,
    },
    /// Manage friends and blocked users
    Friend {
        #[command(subcommand)]
        command: contact::Command,
    },
    /// Manage bots and their API keys
    Bot {
        #[command(subcommand)]
        command: bot::Command,
    },
    /// Register devices for push notifications
    Device {
        #[command(subcommand)]
        command: device::Command,
    },
    /// Upload and download attachments
    Media {
        #[command(subcommand)]
        command: media::Command,
    },
    /// Set and download the pictures of users and groups
    Avatar {
        #[command(subcommand)]
        command: avatar::Command,
    },
    /// Edit, react to, forward and recall messages
    Message {
        #[command(subcommand)]
        command: message::Command,
    },
    /// Report a message, a user or a group to the moderators
    Report {
        #[command(subcommand)]
        command: report::Command,
    },
    /// Chat in the terminal: full-screen, or line by line in one conversation
    Chat(chat::Args),
    /// Call a protocol operation with JSON, or list all operations
    Call(call::Args),
    /// Check that every shard can commit, and report the latency
    Health(health::Args),
}

/// Runs an end-user subcommand.
pub fn run(command: Command, globals: &GlobalOptions) -> Outcome {
    let mut printer = Printer::new(globals);
    block_on(async {
        match command {
            Command::Register(args) => account::register(args, globals, &mut printer).await,
            Command::Login(args) => account::login(args, globals, &mut printer).await,
            Command::Logout { forget } => account::logout(forget, globals).await,
            Command::Whoami => account::whoami(globals, &mut printer).await,
            Command::Session { command } => session::run(command, globals, &mut printer).await,
            Command::Profiles { default } => account::list_profiles(default, &mut printer),
            Command::Send(args) => send::run(args, globals, &mut printer).await,
            Command::Tail(args) => tail::run(args, globals, &mut printer).await,
            Command::History(args) => history::run(args, globals, &mut printer).await,
            Command::Search(args) => search::run(args, globals, &mut printer).await,
            Command::Conversations(args) => conversations::run(args, globals, &mut printer).await,
            Command::Keep(args) => member::run(args, globals).await,
            Command::Expire(args) => expire::run(args, globals).await,
            Command::Group { command } => group::run(command, globals, &mut printer).await,
            Command::Friend { command } => contact::run(command, globals, &mut printer).await,
            Command::Bot { command } => bot::run(command, globals, &mut printer).await,
            Command::Device { command } => device::run(command, globals, &mut printer).await,
            Command::Message { command } => message::run(command, globals, &mut printer).await,
            Command::Media { command } => media::run(command, globals, &mut printer).await,
            Command::Avatar { command } => avatar::run(command, globals, &mut printer).await,
            Command::Report { command } => report::run(command, globals, &mut printer).await,
            Command::Chat(args) => chat::run(args, globals, &mut printer).await,
            Command::Call(args) => call::run(args, globals, &mut printer).await,
            Command::Health(args) => health::run(args, globals, &mut printer).await,
        }
    })
}
