//! `skein dev`: a cluster on this machine, and commands that act on its processes while it runs.
//!
//! `cluster` starts a `supervisor`, which owns every process. The other commands reach it through `control`.

mod cluster;
mod control;
mod supervisor;
mod table;

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand};

use crate::common::exit::Outcome;
use crate::common::output::GlobalOptions;
use control::Request;

/// Arguments of `skein dev`.
#[derive(ClapArgs)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a cluster on this machine, with one process per node
    Cluster(cluster::Args),
    /// List the processes of a running dev cluster
    #[command(after_help = "Examples:\n  skein dev list --data-dir ./cluster")]
    List(ClusterArgs),
    /// Stop one process of a dev cluster gracefully and wait for it to exit
    #[command(after_help = "Examples:\n  skein dev stop node-2 --data-dir ./cluster")]
    Stop(ProcessArgs),
    /// Kill one process of a running dev cluster with SIGKILL
    #[command(after_help = "Examples:\n  skein dev kill gateway-1 --data-dir ./cluster")]
    Kill(ProcessArgs),
    /// Restart a stopped or killed process on the same ports
    ///
    /// The command waits until the process is ready, provided that a majority of the nodes is running.
    #[command(after_help = "Examples:\n  skein dev start node-2 --data-dir ./cluster")]
    Start(ProcessArgs),
}

#[derive(ClapArgs)]
struct ClusterArgs {
    /// The directory that was given to `skein dev cluster`
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

#[derive(ClapArgs)]
struct ProcessArgs {
    /// The process to act on: node-N or gateway-N; a plain number N means node-N
    #[arg(value_name = "PROCESS")]
    process: String,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Runs the command.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    let (cluster, request) = match args.command {
        Command::Cluster(args) => return cluster::run(&args, globals),
        Command::List(cluster) => (cluster, Request::List),
        Command::Stop(args) => (args.cluster, Request::Stop(args.process)),
        Command::Kill(args) => (args.cluster, Request::Kill(args.process)),
        Command::Start(args) => (args.cluster, Request::Start(args.process)),
    };
    Ok(table::print(&control::send_request(&cluster.data_dir, request)?, globals.output)?)
}
