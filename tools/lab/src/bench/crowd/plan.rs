//! Messages between the benchmark's main process and its worker processes, which run the simulated clients.

use serde::{Deserialize, Serialize};

use super::viewers::ViewerCounts;
use crate::bench::check::Findings;
use crate::bench::send::plan::Window;
use crate::load::accounts::Account;
use crate::load::endpoint::Endpoint;
use crate::load::wire::Id;

/// Configuration of a worker process: its simulated clients and the group whose messages they receive.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CrowdPlan {
    /// Servers to connect to, round-robin.
    pub servers: Vec<Endpoint>,
    /// The accounts, with one connection each.
    pub members: Vec<Account>,
    /// Total number of clients in the worker processes before this one. It is used as an offset when choosing the
    /// source addresses of this worker's clients.
    pub before: usize,
    /// The id and the latest seq_id of the group that all clients are members of.
    pub group: Option<(Id, u64)>,
    /// If set, the clients watch the group as a room, which this user owns. A client without a token is a guest.
    pub room_owner: Option<u64>,
    /// Whether to simulate a remote client. This limits the socket buffers, so that the kernel holds no more unread
    /// data than it would for a remote machine.
    pub far: bool,
    /// Whether to connect over WebSocket. If set, the server addresses must be those of the HTTP ports.
    pub websocket: bool,
}

/// A command from the parent to the workers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WorkerCommand {
    /// Connect the simulated clients (members) that are not connected yet.
    Connect(ConnectParams),
    /// Disconnect all simulated members. They keep their sync cursors, so that they can resume later.
    Leave,
    /// From now on, disconnected members reconnect after a random delay.
    ComeBack {
        /// The servers to reconnect to.
        servers: Vec<Endpoint>,
        /// The upper bound of the random delay before reconnecting, in milliseconds.
        within_ms: u64,
    },
    /// Stop reading and writing, but keep the connections open.
    StopReading,
    /// The senders are starting. Measure deliveries during the given time window.
    Begin(Window),
    /// Sending has ended. The worker must report once each of its clients has received this many records.
    Finish(u64),
}

/// Parameters of a `Connect` command.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ConnectParams {
    /// Total number of clients that should be connected once the command has finished.
    pub upto: usize,
    /// Maximum number of clients that may be connecting or catching up at the same time.
    pub at_once: usize,
}

/// A message from a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WorkerMessage {
    /// All the simulated clients that the worker process was told to connect are now connected and caught up.
    Here(ConnectProgress),
    /// The number of records that even the slowest of this worker's simulated group members has received.
    Through(u64),
    /// The final report.
    Report(CrowdReport),
}

/// How many simulated clients have connected and caught up, and how long that took.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ConnectProgress {
    /// Number of members that connected.
    pub members: u64,
    /// When the last client was caught up, on the machine's monotonic clock.
    pub last_ns: u64,
    /// Histogram of the time from each client's scheduled connect until it was caught up, as (nanoseconds, count).
    pub took: Vec<(u64, u64)>,
}

/// A worker's findings and measurements.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CrowdReport {
    /// Counts of received messages and delivery faults, with each message counted once per client.
    pub findings: Findings,
    /// Records redelivered after a reconnect, which is allowed.
    pub repeated: u64,
    /// What the viewers of a room were sent.
    pub viewers: ViewerCounts,
    /// Deliveries received during the measurement window. In a room, each push counts as one.
    pub in_window: u64,
    /// Histogram of the latency from a message's scheduled send time to its receipt, as (nanoseconds, count). Covers
    /// the messages scheduled in the measurement window.
    pub receive: Vec<(u64, u64)>,
    /// One pair for each record that all clients have received: when the record was scheduled to be sent, and when the
    /// last client received it.
    pub last: Vec<(u64, u64)>,
}
