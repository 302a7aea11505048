//! `skein bench`: benchmarks that also check correctness.
//!
//! Each subcommand is implemented in the module of the same name. The benchmarks generate load with
//! `load`, verify what arrives with `check`, and print their results with `report`.

use clap::{Args as ClapArgs, Subcommand};

use crate::common::exit::Outcome;
use crate::common::output::GlobalOptions;
use crate::platform::require_linux;

mod arrivals;
mod attach;
mod background;
mod baselines;
mod check;
mod connections;
mod cpu;
mod crowd;
mod fanout;
mod group;
mod helper;
mod logins;
mod machine;
mod memory;
mod priority;
mod quorum_baseline;
mod reader;
mod reconnect;
mod replication;
mod report;
mod room;
mod scale;
mod send;
mod side_load;
mod split;
mod stamp;
mod sync;
mod target;
mod verdict;
mod zipf;

/// Arguments of `skein bench`.
#[derive(ClapArgs)]
#[command(
    after_help = "Examples:\n  skein bench send --connections 16 --batch 64 --rate max --seconds 5\n  skein bench background --rate 20000 --rounds 5\n  skein bench replication\n  skein bench fanout --members 10000"
)]
pub struct Args {
    #[command(subcommand)]
    what: Command,
    /// Run simulated clients at normal instead of idle priority, so that they make progress on a busy machine
    #[arg(long)]
    normal_priority: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Measure send throughput and latency
    ///
    /// Every message is checked for order, loss and duplicates.
    Send(send::Args),
    /// Measure how sealing, merging and checkpointing affect send latency
    Background(background::Args),
    /// Measure the cost of replication
    Replication(replication::Args),
    /// Count the work of each node as a cluster grows
    Scale(scale::Args),
    /// Measure how long a split pauses a shard, and the memory that it takes
    Split(split::Args),
    /// Measure delivery to a group with thousands of connected members
    ///
    /// Every delivery is checked.
    Fanout(fanout::Args),
    /// Measure delivery to a room with tens of thousands of viewers
    ///
    /// Every delivery is checked.
    Room(room::Args),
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
    Echo(quorum_baseline::Args),
    /// Receiver process of `bench send`
    #[command(hide = true)]
    Receive,
    /// Worker process that holds the connections of simulated clients
    #[command(hide = true)]
    Crowd,
}

/// Runs the command.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    require_linux("bench", "epoll and /proc")?;
    priority::set_normal(args.normal_priority);
    match args.what {
        Command::Send(args) => send::run(&args, globals),
        Command::Background(args) => background::run(&args, globals),
        Command::Replication(args) => replication::run(&args, globals),
        Command::Scale(args) => scale::run(&args, globals),
        Command::Split(args) => split::run(&args, globals),
        Command::Fanout(args) => fanout::run(&args, globals),
        Command::Room(args) => room::run(&args, globals),
        Command::Connections(args) => connections::run(&args, globals),
        Command::Attach(args) => attach::run(&args, globals),
        Command::Sync(args) => sync::run(&args, globals),
        Command::Reconnect(args) => reconnect::run(&args, globals),
        Command::Logins(args) => logins::run(&args, globals),
        Command::Echo(args) => Ok(quorum_baseline::run(&args)?),
        Command::Receive => Ok(send::run_receiver()?),
        Command::Crowd => Ok(crowd::run_worker()?),
    }
}
