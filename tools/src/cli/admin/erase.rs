//! `skein user erase`: removes a user's messages from every file of every node.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use gateway::client::{Connection, Erasure};
use serde::Serialize;

use super::account::{AccountArgs, parse_exact_reference};
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row, escape_controls};
use crate::common::time::log_time;

/// Interval between polls for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The status of a node that is still rewriting its files for an erasure. An erasure that waits for such a node
/// finishes on its own. Any other status needs operator action.
const STATUS_REWRITING_FILES: &str = "cleaning";
/// The warning that, at format level 1, an erasure leaves copies of the user's data behind.
const COPIES_REMAIN_WARNING: &str = "only the user's own messages are erased at this format level. Quotes and forwards of them, and the \
    user's nicknames, reactions, announcements, drafts, profile, friend request greetings and file names remain. To erase these too, \
    run `skein cluster upgrade` and erase the user again";

/// Arguments of `erase`.
#[derive(Args)]
pub struct EraseArgs {
    /// The user's name, id/ID or external/EXTERNAL_ID
    #[arg(value_name = "NAME", required_unless_present = "status", conflicts_with = "status")]
    name: Option<String>,
    /// List pending erasures and what each is waiting for
    #[arg(long)]
    status: bool,
    /// Return once the messages are hidden from readers; files are rewritten later
    #[arg(long, conflicts_with = "status")]
    no_wait: bool,
    /// Maximum time to wait for the files to be rewritten
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = crate::common::args::duration)]
    timeout: Duration,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Serialize)]
struct ErasureRow {
    user: String,
    shard: u16,
    upto_index: u64,
    asked_at: String,
    waits_for: String,
    nodes_pending: Vec<PendingNodeRow>,
}

/// Output row for a node on which an erasure has not finished.
#[derive(Serialize, PartialEq)]
struct PendingNodeRow {
    node: u64,
    reason: String,
}

impl Row for ErasureRow {
    const COLUMNS: &'static [&'static str] = &["user", "shard", "up to", "requested at", "waits for", "nodes pending"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.user.clone(),
            self.shard.to_string(),
            self.upto_index.to_string(),
            self.asked_at.clone(),
            self.waits_for.clone(),
            format_nodes(&self.nodes_pending),
        ]
    }
}

/// The result of an erasure.
#[derive(Serialize)]
struct ErasureResultRow {
    user: String,
    /// Whether the erased user's messages have been removed from every file on every node.
    done: bool,
    shards_pending: usize,
    took_ms: u64,
    nodes_pending: Vec<PendingNodeRow>,
    /// Whether copies of the user's text, such as quotes, remain until the cluster is upgraded and the user is erased
    /// again.
    copies_remain: bool,
}

impl Row for ErasureResultRow {
    const COLUMNS: &'static [&'static str] =
        &["user", "erased from disk", "shards pending", "took ms", "nodes pending", "copies"];
    const HAS_SPEEDS: bool = true;

    fn cells(&self) -> Vec<String> {
        let done = if self.done { "yes" } else { "no" };
        let (shards, took_ms) = (self.shards_pending.to_string(), self.took_ms.to_string());
        let copies = if self.copies_remain { "remain until upgrade" } else { "included" };
        vec![self.user.clone(), done.into(), shards, took_ms, format_nodes(&self.nodes_pending), copies.into()]
    }
}

/// The progress of one user's erasure.
#[derive(Serialize)]
struct ProgressRow {
    user: String,
    done: bool,
    shards_pending: usize,
    nodes_pending: Vec<PendingNodeRow>,
}

impl Row for ProgressRow {
    const COLUMNS: &'static [&'static str] = &["user", "done", "shards pending", "nodes pending"];

    fn cells(&self) -> Vec<String> {
        let done = if self.done { "yes" } else { "no" };
        vec![self.user.clone(), done.into(), self.shards_pending.to_string(), format_nodes(&self.nodes_pending)]
    }
}

/// Runs `skein user erasure`.
pub async fn show_progress(args: AccountArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let (connection, account) = args.connect(globals).await?;
    let erasure = connection.erasure_of(&account).await?;
    printer.list(&[ProgressRow {
        user: erasure.user.to_string(),
        done: erasure.pending.is_empty(),
        shards_pending: erasure.pending.len(),
        nodes_pending: distinct_pending_nodes(&erasure.pending),
    }])
}

/// Erases a user's messages, or lists pending erasures.
pub async fn run(args: EraseArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let (connection, _) = connect(&args.admin, globals).await?;
    let Some(name) = args.name else {
        let pending = connection.list_erasures().await?;
        return printer.list(&pending.iter().map(erasure_row).collect::<Vec<_>>());
    };
    let began = Instant::now();
    let (mut pending, erases_copies) = match parse_exact_reference(&name)? {
        Some(account) => connection.erase_account(&account).await.map(|begun| (begun.pending, begun.erases_copies))?,
        None => connection.begin_erasure(&name).await.map(|begun| (begun.pending, begun.erases_copies))?,
    };
    if !erases_copies {
        eprintln!("skein: {COPIES_REMAIN_WARNING}");
    }
    if !args.no_wait {
        pending = wait_for_erasures(&connection, pending, began + args.timeout).await?;
    }
    let (done, shards_pending) = (pending.is_empty(), pending.len());
    let took_ms = began.elapsed().as_millis() as u64;
    printer.list(&[ErasureResultRow {
        user: name,
        done,
        shards_pending,
        took_ms,
        nodes_pending: distinct_pending_nodes(&pending),
        copies_remain: !erases_copies,
    }])?;
    if done || args.no_wait {
        return Ok(());
    }
    let is_store_off = pending.iter().any(|erasure| erasure.waits_for == "media_store_off");
    let cause = if is_store_off { "; the user's files cannot be deleted while media.store is off" } else { "" };
    Err(Failure::Failed(anyhow::anyhow!(
        "the erasure did not finish within the timeout: {shards_pending} shards are pending, on {}{cause}; it \
         continues in the background: skein user erase --status",
        format_nodes(&distinct_pending_nodes(&pending))
    )))
}

/// Waits until the server no longer lists the user's erasures, or the deadline passes.
async fn wait_for_erasures(
    connection: &Connection,
    begun: Vec<Erasure>,
    until: Instant,
) -> Result<Vec<Erasure>, Failure> {
    let is_of_these = |erasure: &Erasure| begun.iter().any(|one| one.user == erasure.user);
    let (mut pending, mut absent) = (begun.clone(), Vec::new());
    while !pending.is_empty() && Instant::now() < until {
        tokio::time::sleep(POLL_INTERVAL).await;
        pending = connection.list_erasures().await?.into_iter().filter(is_of_these).collect();
        let now: Vec<PendingNodeRow> =
            distinct_pending_nodes(&pending).into_iter().filter(|node| node.reason != STATUS_REWRITING_FILES).collect();
        if now != absent && !now.is_empty() {
            eprintln!(
                "skein: waiting for {}; the erasure continues if this command is interrupted",
                format_nodes(&now)
            );
        }
        absent = now;
    }
    Ok(pending)
}

/// Returns the distinct nodes on which any of these erasures is pending.
fn distinct_pending_nodes(erasures: &[Erasure]) -> Vec<PendingNodeRow> {
    let nodes = erasures.iter().flat_map(|erasure| &erasure.pending_nodes);
    let mut reasons = BTreeMap::new();
    for pending in nodes {
        let reason = reasons.entry(pending.node).or_insert(STATUS_REWRITING_FILES);
        if *reason == STATUS_REWRITING_FILES {
            *reason = &pending.reason;
        }
    }
    reasons.into_iter().map(|(node, reason)| PendingNodeRow { node, reason: reason.to_owned() }).collect()
}

/// Formats nodes as `node 2 (cleaning), node 3 (unreachable)`.
fn format_nodes(nodes: &[PendingNodeRow]) -> String {
    let names: Vec<_> =
        nodes.iter().map(|row| format!("node {} ({})", row.node, escape_controls(&row.reason))).collect();
    if names.is_empty() { "none".into() } else { names.join(", ") }
}

fn erasure_row(erasure: &Erasure) -> ErasureRow {
    ErasureRow {
        user: erasure.user.to_string(),
        shard: erasure.shard.0,
        upto_index: erasure.upto_index,
        asked_at: log_time(erasure.asked_at),
        waits_for: erasure.waits_for.clone(),
        nodes_pending: distinct_pending_nodes(std::slice::from_ref(erasure)),
    }
}
