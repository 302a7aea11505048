//! `skein log`: offline inspection of a data directory. Only `compact` talks to a running node instead.
//!
//! Invariants: the offline commands change nothing, except that `rebuild` recreates the state stores. However large the
//! log is, they keep only a few blocks and segment index rows in memory. `verify --deep` also keeps a shard's state in
//! memory, as a node does.

use clap::{Args as ClapArgs, Subcommand};

use crate::common::exit::Outcome;
use crate::common::output::{GlobalOptions, Printer};
use crate::common::runtime::block_on;

mod compact;
mod conversations;
mod find;
mod item;
mod ls;
mod offline;
mod rebuild;
mod show;
mod stats;
mod unsealed;
mod verify;

/// Arguments of `skein log`.
#[derive(ClapArgs)]
#[command(after_help = "\
Examples:
  skein log ls --data-dir ./skein-data
  skein log verify --deep --data-dir ./skein-data

`compact` needs a running node. The other commands need a stopped one, and only `rebuild` changes its files.")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List segment and journal files with a summary of their contents
    #[command(after_help = "Examples:\n  skein log ls --data-dir ./skein-data\n  \
        skein log ls --data-dir ./skein-data -o json | jq 'select(.level == 0)'")]
    Ls(ls::Args),
    /// Show the contents of a file or of a stored conversation
    #[command(after_help = "Examples:\n  skein log show journal/0000000001.journal --data-dir ./skein-data\n  \
        skein log show segments/00000/MANIFEST --data-dir ./skein-data\n  \
        skein log show --with alice bob --from 10 --to 20 --data-dir ./skein-data\n  \
        skein log show 80000000000000000000000000000007 --hex --data-dir ./skein-data -o json")]
    Show(show::Args),
    /// Show statistics for each shard, and the largest conversations
    #[command(after_help = "Examples:\n  skein log stats --data-dir ./skein-data\n  \
        skein log stats --top 100 --data-dir ./skein-data -o json")]
    Stats(stats::Args),
    /// Find messages by id or sender
    #[command(after_help = "Examples:\n  \
        skein log find --client-msg-id 0192f0c1-2b3c-7d4e-8f90-a1b2c3d4e5f6 --data-dir ./skein-data\n  \
        skein log find --server-msg-id 251003452190720 --data-dir ./skein-data -o json\n  \
        skein log find --sender alice --limit 20 --data-dir ./skein-data")]
    Find(find::Args),
    /// Verify every file
    ///
    /// Torn writes are not errors. Corruption is reported with its file and offset, and the exit code is 5.
    #[command(after_help = "Examples:\n  skein log verify --data-dir ./skein-data\n  \
        skein log verify --deep --data-dir ./skein-data -o json || echo 'restore from a copy'")]
    Verify(verify::Args),
    /// Compact a running node's segments
    ///
    /// Drops trimmed, recalled and erased data, and performs the merges that are due.
    #[command(after_help = "\
Examples:
  skein log compact --dry-run --data-dir ./skein-data
  skein log compact --data-dir ./skein-data --timeout 10m -o json

Compaction is requested through the log, so this needs a running node and the admin key. Shards are sealed
first. A dry run does not seal, so it sees only the removals made before the last seal.")]
    Compact(compact::Args),
    /// Discard the state stores and rebuild them from the segments
    #[command(after_help = "Examples:\n  skein log rebuild --data-dir ./skein-data\n  \
        skein log rebuild --data-dir ./skein-data -o json")]
    Rebuild(rebuild::Args),
}

/// Runs `skein log`.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    let mut printer = Printer::new(globals);
    match args.command {
        Command::Ls(args) => ls::run(args, &mut printer),
        Command::Show(args) => show::run(args, &mut printer),
        Command::Stats(args) => stats::run(args, &mut printer),
        Command::Find(args) => find::run(args, &mut printer),
        Command::Verify(args) => verify::run(args, &mut printer),
        Command::Rebuild(args) => rebuild::run(args, &mut printer),
        Command::Compact(args) => block_on(compact::run(args, globals, &mut printer)),
    }
}
