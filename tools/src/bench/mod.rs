//! `skein bench`: benchmarks that also check correctness.
//!
//! The load generator shares its machine with the server, so its own cost matters. It uses one thread per process,
//! parses frames in place ([`link`], [`wire`]) and handles all ready sockets in one wakeup ([`poll`]).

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
    /// Measure send throughput and latency
    ///
    /// Every message is checked for order, loss and duplicates.
    Send(send::Args),
    /// Measure how sealing, merging and checkpointing affect send latency
    Background(background::Args),
    /// Measure the cost of replication
    Replication(replication::Args),
    /// Measure delivery to a group with thousands of connected members
    ///
    /// Every delivery is checked.
    Fanout(fanout::Args),
    /// Measure the cost of idle connections
    Connections(connections::Args),
    /// Measure the cost of connecting and catching up
    Attach(attach::Args),
    /// Measure the catch-up of an offline device with thousands of conversations
    Sync(sync::Args),
    /// Kill a gateway and measure the reconnect storm
    Reconnect(reconnect::Args),
    /// Measure message latency while logins overload password hashing
    Logins(logins::Args),
    /// Helper process for the baseline of `bench replication`
    #[command(hide = true)]
    Echo(quorum_floor::Args),
    /// Receiver process of `bench send`
    #[command(hide = true)]
    Receive,
    /// Worker process that holds a crowd's connections
    #[command(hide = true)]
    Crowd,
}

/// Runs the command.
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
