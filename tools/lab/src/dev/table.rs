//! The table that lists the processes of a local development cluster.

use serde::{Deserialize, Serialize};

use crate::common::output::Format;

/// The status of one node or gateway process, as a table row.
#[derive(Serialize, Deserialize)]
pub struct Row {
    /// `node-N` or `gateway-N`.
    pub name: String,
    /// The node id, or `None` for a gateway.
    pub node: Option<u64>,
    pub clients: String,
    pub http: String,
    /// The address on which the process listens for other nodes, or `None` if the process is a gateway.
    pub peers: Option<String>,
    pub roles: String,
    /// The process's state: `ready`, `unready` or `down`.
    pub state: String,
    pub shards_led: usize,
    /// The process id, or `None` while the process is down.
    pub pid: Option<u32>,
    pub data_dir: String,
}

/// Prints the rows to stdout.
pub fn print(rows: &[Row], format: Format) -> anyhow::Result<()> {
    if format == Format::Json {
        println!("{}", serde_json::to_string(rows)?);
        return Ok(());
    }
    println!(
        "{:<5} {:<16} {:<16} {:<16} {:<14} {:<7} {:>5} {:>8}  data",
        "node", "clients", "http", "peers", "roles", "state", "leads", "pid"
    );
    for row in rows {
        let (node, peers, pid) =
            (format_or_dash(row.node), format_or_dash(row.peers.as_ref()), format_or_dash(row.pid));
        println!(
            "{:<5} {:<16} {:<16} {:<16} {:<14} {:<7} {:>5} {:>8}  {}",
            node, row.clients, row.http, peers, row.roles, row.state, row.shards_led, pid, row.data_dir
        );
    }
    Ok(())
}

fn format_or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
