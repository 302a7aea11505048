//! `skein bench`: measurements with the checker on.
//!
//! The generator shares its machine with the server it measures, so what it costs counts: one thread a process,
//! frames read where they lie ([`link`], [`wire`]), one wake-up for whatever is there ([`poll`]).

use clap::{Args as ClapArgs, Subcommand};

use crate::exit::Outcome;
use crate::output::Globals;

pub mod accounts;
mod arrivals;
mod attach;
mod background;
mod beside;
mod check;
pub mod child;
mod connections;
mod cpu;
mod crowd;
pub mod disk_syncs;
mod fanout;
mod floors;
mod group;
mod half;
pub mod ids;
pub mod latency;
mod link;
pub mod local;
mod logins;
mod machine;
mod memory;
pub mod nodes;
pub mod page;
pub mod poll;
pub mod ports;
mod quorum_floor;
mod reader;
mod reconnect;
mod replication;
mod send;
mod stamp;
mod sync;
mod target;
mod told;
mod verdict;
pub mod wire;
mod zipf;

/// Arguments.
#[derive(ClapArgs)]
#[command(
    after_help = "Examples:\n  skein bench send --connections 16 --batch 64 --rate max --seconds 5\n  skein bench background --rate 20000 --rounds 5\n  skein bench replication\n  skein bench fanout --members 10000"
)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Send and receive messages, every one checked for order, loss and duplicates
    Send(send::Args),
    /// What sealing, merging and checkpointing do to the latency of sends
    Background(background::Args),
    /// What it costs that every message is on several nodes
    Replication(replication::Args),
    /// Messages to one group with thousands of connected members, every delivery checked
    Fanout(fanout::Args),
    /// What a connection costs that says nothing
    Connections(connections::Args),
    /// What it costs to connect and be brought up to date
    Attach(attach::Args),
    /// A device with thousands of conversations that was away catches up
    Sync(sync::Args),
    /// A gateway dies, and all its clients come back at once
    Reconnect(reconnect::Args),
    /// More people sign in than passwords can be checked, and others go on writing
    Logins(logins::Args),
    /// One of the processes that `bench replication` measures its floor with
    #[command(hide = true)]
    Echo(quorum_floor::Args),
    /// The receiving half of `bench send`, which starts it
    #[command(hide = true)]
    Receive,
    /// One of the processes that hold a crowd's connections
    #[command(hide = true)]
    Crowd,
}

/// Runs it.
pub fn run(args: Args, globals: &Globals) -> Outcome {
    match args.what {
        What::Send(args) => send::run(&args, globals),
        What::Background(args) => background::run(&args, globals),
        What::Replication(args) => replication::run(&args, globals),
        What::Fanout(args) => fanout::run(&args, globals),
        What::Connections(args) => connections::run(&args, globals),
        What::Attach(args) => attach::run(&args, globals),
        What::Sync(args) => sync::run(&args, globals),
        What::Reconnect(args) => reconnect::run(&args, globals),
        What::Logins(args) => logins::run(&args, globals),
        What::Echo(args) => Ok(quorum_floor::run(&args)?),
        What::Receive => Ok(send::run_receiver()?),
        What::Crowd => Ok(crowd::run_hall()?),
    }
}
