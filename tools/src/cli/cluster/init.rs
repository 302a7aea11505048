//! `skein cluster init`: bootstraps a cluster on its first node, or turns a standalone node into a cluster of one.

use std::time::SystemTime;

use clap::Args as ClapArgs;
use gateway::node::{StartError, convert_to_cluster, found_cluster, found_placed_cluster};
use serde::Serialize;

use crate::cli::config::SourceArgs;
use crate::common::exit::Outcome;
use crate::common::output::{Printer, Row};

/// Arguments of `skein cluster init`.
#[derive(ClapArgs)]
pub struct Args {
    /// Initial number of nodes, including this one: without --replicas an odd number up to 9, usually 3
    #[arg(long, value_name = "N", default_value_t = 3)]
    nodes: u16,
    /// Place each shard on this many of the nodes, in distinct zones: 3 or 5 [default: every node holds every shard]
    #[arg(long, value_name = "N", conflicts_with = "keep_data")]
    replicas: Option<u8>,
    /// Number of shards, from 1 to 4096; they can be split later [default: the configuration key `shards`, or else
    /// one for every two worker threads of each node, at least 3]
    #[arg(long, value_name = "N", conflicts_with = "keep_data", value_parser = clap::value_parser!(u16).range(1..=4096))]
    shards: Option<u16>,
    /// Make the stopped standalone node in the data directory a cluster of one, with all its data
    #[arg(long, conflicts_with = "nodes")]
    keep_data: bool,
    #[command(flatten)]
    sources: SourceArgs,
}

/// Output row for the new cluster.
#[derive(Serialize)]
struct ClusterRow {
    cluster: String,
    address: String,
    nodes: u16,
    shards: u16,
    data_dir: String,
}

impl Row for ClusterRow {
    const COLUMNS: &'static [&'static str] = &["cluster", "address", "nodes", "shards", "data"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.cluster.clone(),
            self.address.clone(),
            self.nodes.to_string(),
            self.shards.to_string(),
            self.data_dir.clone(),
        ]
    }
}

/// Runs `skein cluster init`.
pub fn run(args: Args, printer: &mut Printer) -> Outcome {
    let mut config = args.sources.load()?;
    config.shards = args.shards.unwrap_or(config.shards);
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let (plan, nodes, others) = match args.keep_data {
        true => (convert_to_cluster(&config, &now)?, 1, "each new node".to_owned()),
        false => {
            let others = format!("each of the {} others", args.nodes.saturating_sub(1));
            let plan = match args.replicas {
                Some(replicas) => found_placed_cluster(&config, args.nodes, replicas, &now)?,
                None => found_cluster(&config, args.nodes, &now)?,
            };
            (plan, args.nodes, others)
        }
    };
    let address = plan.nodes[0].address.clone();
    eprintln!(
        "skein: next, start this node with the same configuration (skein server), and {others} with --join {address}"
    );
    printer.one(&ClusterRow {
        cluster: format!("{:032x}", plan.cluster.0),
        address,
        nodes,
        shards: plan.table(&config.data_dir).map_err(StartError::from)?.live_count(),
        data_dir: config.data_dir.display().to_string(),
    })
}
