//! `skein cluster`: node certificates, bootstrap, status, membership changes, placement, splits, leadership transfer,
//! settings, scrubs and upgrades.

mod ca;
mod change;
mod init;
mod move_media;
mod placement;
mod recover;
mod scrub;
mod settings;
mod split;
mod status;
mod transfer;
mod upgrade;
mod watch;

use clap::{Args as ClapArgs, Subcommand};

use crate::common::exit::Outcome;
use crate::common::output::{GlobalOptions, Printer};
use crate::common::runtime::block_on;

/// Arguments of `skein cluster`.
#[derive(ClapArgs)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create the certificates with which nodes authenticate each other
    Ca(ca::Args),
    /// Bootstrap a cluster in its first node's data directory
    #[command(after_help = "\
Examples:
  skein cluster init --nodes 3 --config skein.toml
  skein server --config skein.toml                       # on this machine
  skein server --config skein.toml --join 10.0.0.1:7402  # on each other machine
  skein cluster init --nodes 6 --replicas 3 --config skein.toml  # each shard on three of six nodes
  skein cluster init --keep-data --config skein.toml     # on a stopped node that ran alone

The cluster starts once all nodes have joined. With --keep-data it starts at once, and nodes join it later. See docs/operations/cluster.md for all steps, including
certificates.")]
    Init(init::Args),
    /// Show node states, leaders, replica progress and problems
    #[command(after_help = "Examples:\n  skein cluster status --data-dir ./skein-data\n  \
        skein cluster status --server 10.0.0.1:7400 --admin-key admin.pem -o json")]
    Status(status::Args),
    /// Move a node's leaderships and clients to other nodes, for example before maintenance
    #[command(after_help = "\
Examples:
  skein cluster drain 2 --wait --data-dir ./skein-data
  skein cluster drain 2 --cancel --data-dir ./skein-data  # return node 2 to service

A drained node keeps its data and its vote, and stays drained across restarts. The exit code is 3 if the change
is refused. See docs/operations/membership.md.")]
    Drain(change::DrainArgs),
    /// Drain a node, and take it out of the cluster for good
    #[command(after_help = "\
Examples:
  skein cluster remove 2 --dry-run --data-dir ./skein-data
  skein cluster remove 2 --wait --data-dir ./skein-data

Once its data is on the other nodes, the node deletes its replicas and exits, and its id is never used again. A
node that is down can be removed if the others keep a quorum. The exit code is 3 if the change is refused.
See docs/operations/membership.md.")]
    Remove(change::RemoveArgs),
    /// Remove a node once its replacement has caught up, or let it join again with a new disk
    #[command(after_help = "\
Examples:
  skein cluster replace 2 --data-dir ./skein-data                  # then start the replacement with --join
  skein cluster replace 2 --with 4 --wait --data-dir ./skein-data  # node 4 has joined already
  skein cluster replace 2 --data-dir ./skein-data                  # node 2 has lost its disk

A replacement that has the certificate of the replaced node (without TLS: its address) keeps its id. The exit
code is 3 if the change is refused. See docs/operations/membership.md.")]
    Replace(change::ReplaceArgs),
    /// End a node's drain, removal or replacement, and return it to service
    #[command(after_help = "\
Examples:
  skein cluster cancel 2 --wait --data-dir ./skein-data

A removal cannot be cancelled once the node is retiring. The exit code is then 3.")]
    Cancel(change::NodeArgs),
    /// Show how many shards each node holds and leads, and what has yet to move
    #[command(after_help = "Examples:\n  skein cluster placement --data-dir ./skein-data")]
    Placement(placement::ShowArgs),
    /// Place each shard on three or five of the nodes, so that more nodes carry more load
    #[command(after_help = "\
Examples:
  skein cluster set-replicas 3 --dry-run --data-dir ./skein-data
  skein cluster set-replicas 3 --wait --data-dir ./skein-data

The replicas of a shard are placed in distinct zones (cluster.zone). The count can be changed again, but not back
to a replica on every node. The exit code is 3 if the change is refused. See docs/operations/placement.md.")]
    SetReplicas(placement::SetReplicasArgs),
    /// Even out replicas and leaders by their measured load, after nodes have come or gone
    #[command(after_help = "\
Examples:
  skein cluster rebalance --dry-run --data-dir ./skein-data
  skein cluster rebalance --wait --data-dir ./skein-data
  skein cluster rebalance --split --wait --data-dir ./skein-data  # after starting new nodes

A node that joins a cluster with a replica count holds no shards until you run this. Nothing moves if the nodes
are within 10% of each other, or if every node holds every shard. See docs/operations/placement.md.")]
    Rebalance(placement::RebalanceArgs),
    /// Replace a shard with two that share its conversations, while the cluster serves
    #[command(after_help = "\
Examples:
  skein cluster split 3 --wait --data-dir ./skein-data
  skein cluster split --all --dry-run --data-dir ./skein-data
  skein cluster split --all --cancel --data-dir ./skein-data

The new shards stay on the same nodes until you rebalance. Shards cannot be merged in a running cluster. The exit
code is 3 if the split is refused or cancelled. See docs/operations/growing.md.")]
    Split(split::Args),
    /// Move one replica of a shard to another node
    #[command(after_help = "\
Examples:
  skein cluster move --shard 3 --from 1 --to 4 --wait --data-dir ./skein-data

The exit code is 3 if the move is refused. See docs/operations/placement.md.")]
    Move(placement::MoveArgs),
    /// Move the media files from the nodes' directories to the S3 store
    #[command(after_help = "\
Examples:
  skein cluster move-media --data-dir ./skein-data

First restart each node with the S3 settings. Files stay readable throughout. If the move is interrupted, run the
command again. The exit code is 3 if files may be left on a node. See docs/operations/media.md.")]
    MoveMedia(move_media::Args),
    /// Change limits, abuse controls or the log level on every node and gateway, without a restart
    #[command(after_help = "\
Examples:
  skein cluster set abuse.user_messages=100/10s limits.group_members=2000 --data-dir ./skein-data
  skein cluster set log.level=info,gateway=debug --data-dir ./skein-data

The values win over each process's own configuration, also after a restart, until you unset them. The exit code
is 3 if one is refused, and then none is stored. See docs/operations/configuration.md.")]
    Set(settings::SetArgs),
    /// Let every node and gateway use its own configuration for these keys again
    #[command(after_help = "Examples:\n  skein cluster unset log.level --data-dir ./skein-data")]
    Unset(settings::UnsetArgs),
    /// List the settings that the cluster stores
    #[command(after_help = "Examples:\n  skein cluster settings --all --data-dir ./skein-data")]
    Settings(settings::ListArgs),
    /// Verify all stored files on every node now, and repair the corrupt ones from other nodes
    #[command(after_help = "\
Examples:
  skein cluster scrub --data-dir ./skein-data
  skein cluster scrub --wait --data-dir ./skein-data

A standalone node is scrubbed too, but can only report corrupt segments. The exit code is 3 if a node was not
scrubbed, and with --wait 5 if a corrupt segment is not repaired. See docs/operations/repair.md.")]
    Scrub(scrub::Args),
    /// Transfer leadership of shards to another node and wait for it
    #[command(after_help = "\
Examples:
  skein cluster transfer --shard 3 --to 2 --data-dir ./skein-data
  skein cluster transfer --from 1 --data-dir ./skein-data  # before stopping node 1

A transfer to a node that is unreachable or lagging is refused and changes nothing. The exit code is 3 if any
shard did not move.")]
    Transfer(transfer::Args),
    /// Raise the data format level of a cluster or single node, once every node runs the new build
    #[command(after_help = "\
Examples:
  skein cluster upgrade --dry-run --data-dir ./skein-data
  skein cluster upgrade --data-dir ./skein-data
  skein cluster upgrade --without 3 --data-dir ./skein-data  # if node 3 is down

After the upgrade, older releases refuse the data and there is no rollback. If the upgrade is interrupted, run
it again. The exit code is 3 if it is refused. See docs/operations/upgrade.md for all steps.")]
    Upgrade(upgrade::Args),
    /// Last resort after a lost majority: make the survivors a new cluster, which may lose acknowledged data
    #[command(after_help = "\
Examples:
  skein server --config skein.toml --recover  # on each survivor, and on an empty node for each lost one
  skein cluster recover --config skein.toml --nodes 10.0.0.1:7402,10.0.0.2:7402,10.0.0.3:7402
  skein cluster recover --config skein.toml --with /mnt/data-4  # instead: put all shards on this stopped node

The command states what may be lost, and asks for a typed confirmation. If it is interrupted, run it again.
See docs/operations/lost-majority.md for all steps.")]
    Recover(recover::Args),
}

/// Runs `skein cluster`.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    let mut printer = Printer::new(globals);
    match args.command {
        Command::Ca(args) => ca::run(args, &mut printer),
        Command::Init(args) => init::run(args, &mut printer),
        Command::Recover(args) => recover::run(args, &mut printer),
        Command::Set(args) => block_on(settings::set(args, globals, &mut printer)),
        Command::Unset(args) => block_on(settings::unset(args, globals, &mut printer)),
        Command::Settings(args) => block_on(settings::list(args, globals, &mut printer)),
        Command::Scrub(args) => block_on(scrub::run(args, globals, &mut printer)),
        Command::Status(args) => block_on(status::run(args, globals, &mut printer)),
        Command::Drain(args) => block_on(change::run(args.drain(), globals, &mut printer)),
        Command::Remove(args) => block_on(change::run(args.remove(), globals, &mut printer)),
        Command::Replace(args) => block_on(change::run(args.replace(), globals, &mut printer)),
        Command::Cancel(args) => block_on(change::run(args.cancel(), globals, &mut printer)),
        Command::Placement(args) => block_on(placement::show(args, globals, &mut printer)),
        Command::SetReplicas(args) => block_on(placement::change(args.into(), globals, &mut printer)),
        Command::Rebalance(args) => block_on(placement::rebalance(args, globals, &mut printer)),
        Command::Split(args) => block_on(split::run(args, globals, &mut printer)),
        Command::Move(args) => block_on(placement::change(args.into(), globals, &mut printer)),
        Command::MoveMedia(args) => block_on(move_media::run(args, globals, &mut printer)),
        Command::Transfer(args) => block_on(transfer::run(args, globals, &mut printer)),
        Command::Upgrade(args) => block_on(upgrade::run(args, globals, &mut printer)),
    }
}
