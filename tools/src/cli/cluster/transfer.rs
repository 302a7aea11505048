//! `skein cluster transfer`: moves shard leadership to another node.

use clap::Args as ClapArgs;
use gateway::client::TransferredLead;
use logstore::id::{NodeId, ShardId};
use serde::Serialize;

use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};

/// Arguments of `skein cluster transfer`.
#[derive(ClapArgs)]
pub struct Args {
    /// Shard to transfer; may be repeated
    #[arg(long = "shard", value_name = "N", required_unless_present = "from", requires = "to")]
    shards: Vec<u16>,
    /// Transfer all shards that this node leads
    #[arg(long, value_name = "NODE", conflicts_with = "shards")]
    from: Option<u64>,
    /// The new leader [default with --from: the other nodes in turn]
    #[arg(long, value_name = "NODE")]
    to: Option<u64>,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Serialize)]
struct LeadershipTransferRow {
    shard: u16,
    from: u64,
    to: u64,
    moved: bool,
    took_ms: f64,
    #[serde(skip_serializing_if = "String::is_empty")]
    why: String,
}

impl Row for LeadershipTransferRow {
    const COLUMNS: &'static [&'static str] = &["shard", "from", "to", "result"];
    const HAS_SPEEDS: bool = true;

    fn cells(&self) -> Vec<String> {
        let result = if self.moved { format!("became leader after {:.1} ms", self.took_ms) } else { self.why.clone() };
        vec![self.shard.to_string(), self.from.to_string(), self.to.to_string(), result]
    }
}

/// Runs `skein cluster transfer`: requests transfers of shard leadership and waits for them to finish.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let (connection, _) = connect(&args.admin, globals).await?;
    let shards: Vec<_> = args.shards.into_iter().map(ShardId).collect();
    let leads = connection.transfer_leads(&shards, args.from.map(NodeId), args.to.map(NodeId)).await?;
    let refused = leads.iter().filter(|lead| lead.took.is_err()).count();
    printer.list(&leads.into_iter().map(transfer_row).collect::<Vec<_>>())?;
    match refused {
        0 => Ok(()),
        count => {
            Err(Failure::Refused(anyhow::anyhow!("{count} leadership transfers failed; nothing else was changed")))
        }
    }
}

fn transfer_row(lead: TransferredLead) -> LeadershipTransferRow {
    let took_ms = lead.took.as_ref().map_or(0.0, |took| took.as_secs_f64() * 1e3);
    LeadershipTransferRow {
        shard: lead.shard.0,
        from: lead.from.0,
        to: lead.to.0,
        moved: lead.took.is_ok(),
        took_ms,
        why: lead.took.err().unwrap_or_default(),
    }
}
